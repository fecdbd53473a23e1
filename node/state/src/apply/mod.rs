//! Applies commands to the replicated state. The result is deterministic: it depends only on the
//! state, the entry's index and timestamp, and the command.

mod api_key;
mod application;
mod audit;
mod ca;
mod cluster;
mod invitation;
mod keys;
mod policy;
mod provider;
mod recover;
mod remember;
mod reseal;
mod restore;
pub(crate) mod sessions;
mod stolen;
mod stored;
mod webhook;

pub(crate) use policy::Replaced;
pub use remember::IdempotentEnding;
pub use restore::{INDEX_GAP, NewCluster, OldSessions};

use super::bounds::{FORGOTTEN_PER_ENTRY, KEYED_FORGOTTEN_PER_ENTRY};
use super::rows::{ClusterTime, StoredOutcome};
use super::{Applied, State};
use curfew_model::command::{COMMAND_ID_LIFE_MS, Command, Outcome, Refusal, Request};
use curfew_model::domain::{LogIndex, Timestamp};
use remember::{CommandResult, Drawn};

/// The index and timestamp of a command in the log.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) index: LogIndex,
    /// Cluster time: the leader's timestamp, but never earlier than that of the previous entry.
    pub(crate) at: Timestamp,
}

impl State {
    /// Applies one command. `at` is the leader's timestamp. If it is earlier than the previous
    /// entry's timestamp, the previous timestamp is used instead.
    ///
    /// # Panics
    /// If `index` is not greater than the last applied index, because applying an entry twice would
    /// make this node's state diverge from the others. Also panics if the command violates a state
    /// invariant, which indicates a bug.
    pub fn apply(&mut self, index: LogIndex, at: Timestamp, request: Request) -> Applied {
        self.advance(index);
        let before = (self.recoveries(), self.last_at());
        let entry = Entry {
            index,
            at: self.time_of(at, &request.command),
        };
        let (index, outcome) = self.decide(entry, request);
        assert!(
            before <= (self.recoveries(), self.last_at()),
            "entry {} sets cluster time back without a recovery (G5)",
            entry.index
        );
        assert!(index <= entry.index, "an outcome is newer than the log");
        self.assert_counts();
        let (rows, events) = self.ledger.take();
        Applied {
            index,
            outcome,
            rows,
            events,
        }
    }

    /// Records an entry that contains no command.
    ///
    /// # Panics
    /// Same as [`State::apply`].
    pub fn skip(&mut self, index: LogIndex) {
        // The log begins at index 0, but `last_applied` is already 0 before the first entry, so
        // index 0 cannot advance it.
        if index > 0 {
            self.advance(index);
        }
    }

    fn advance(&mut self, index: LogIndex) {
        assert!(
            index > self.last_applied,
            "entry {index} comes after entry {} was applied",
            self.last_applied
        );
        self.last_applied = index;
    }

    /// Determines the entry's cluster time. `RecoverClock` is stamped with the incorrect time that
    /// it is meant to fix, so it never advances cluster time, whether or not it succeeds.
    fn time_of(&mut self, at: Timestamp, command: &Command) -> Timestamp {
        if matches!(command, Command::RecoverClock(_)) {
            self.last_at()
        } else {
            self.pass(at)
        }
    }

    /// Advances cluster time, never moving it backward, and prunes expired outcomes.
    fn pass(&mut self, at: Timestamp) -> Timestamp {
        // `plus_ms(0)` clamps the timestamp to the latest representable value.
        let at = at.plus_ms(0).max(self.last_at());
        let before = self.tables.time.only();
        // Entries in the same batch share a timestamp, so the row often needs no update.
        if before.is_none_or(|before| before.last_at != at) {
            let time = ClusterTime {
                last_at: at,
                ..before.map_or_else(ClusterTime::default, |time| ClusterTime::clone(time))
            };
            self.tables.time.put(time, &mut self.ledger);
        }
        self.step_activity(at);
        self.forget_outcomes(at, FORGOTTEN_PER_ENTRY);
        self.forget_keyed(at, KEYED_FORGOTTEN_PER_ENTRY);
        at
    }

    /// Returns the outcome and the index of the entry that produced it. If the command has already
    /// been applied, this is the index of the earlier entry.
    fn decide(&mut self, entry: Entry, request: Request) -> (LogIndex, Outcome) {
        let here = |outcome| (entry.index, outcome);
        let is_init = matches!(request.command, Command::Init(_));
        if is_init == self.cluster().is_some() {
            return here(Outcome::Refused(Refusal::WrongPhase(())));
        }
        if request
            .sequence_id
            .is_some_and(|sequence_id| !self.use_sequence_id(entry.index, sequence_id))
        {
            return here(Outcome::Refused(Refusal::SequenceIdClosed(())));
        }
        let by_any_clock = matches!(request.command, Command::RecoverClock(_));
        if !by_any_clock && entry.at.ms_since(request.drawn_at) > COMMAND_ID_LIFE_MS {
            return here(Outcome::Refused(Refusal::CommandTooOld(())));
        }
        let drawn = Drawn {
            id: request.id,
            at: request.drawn_at,
            is_remembered: remember::is_remembered(&request),
        };
        match request.idempotency {
            None => self.act(entry, drawn, request.command),
            Some(idempotency) => self.keyed(entry, drawn, idempotency, request.command),
        }
    }

    fn act(&mut self, entry: Entry, drawn: Drawn, command: Command) -> (LogIndex, Outcome) {
        let here = |outcome| (entry.index, outcome);
        let counted =
            |done: Result<u64, Refusal>| done.map_or_else(Outcome::Refused, Outcome::Count);
        match command {
            Command::Init(init) => here(self.init(entry, init)),
            Command::Start(start) => self.start(entry, start).map_or_else(
                |refusal| here(Outcome::Refused(refusal)),
                |session| (session.rev, Outcome::Session(session)),
            ),
            Command::Patch(patch) => self.once(entry, drawn, |state| state.patch(entry, patch)),
            Command::Extend(extend) => {
                self.once(entry, drawn, |state| state.extend(entry, &extend))
            }
            Command::Refresh(refresh) => {
                self.once(entry, drawn, |state| state.refresh(entry, refresh))
            }
            Command::Touch(touch) => here(self.touch(entry, &touch)),
            Command::Expire(expire) => here(self.expire(entry, &expire)),
            Command::Revoke(revoke) => self.once(entry, drawn, |state| state.revoke(entry, revoke)),
            Command::FinalizeEndings(reap) => here(self.finalize_endings(entry, &reap)),
            Command::DeleteExpired(trim) => here(self.delete_expired(entry, &trim)),
            Command::RetireNode(retire) => {
                self.once(entry, drawn, |state| state.retire_node(&retire))
            }
            Command::ResetRoot(reset) => {
                self.once(entry, drawn, |state| Ok(state.reset_root(&reset)))
            }
            Command::RotateSigningKey(rotate) => {
                self.once(entry, drawn, |state| state.rotate_key(entry, rotate))
            }
            Command::WithdrawSigningKey(withdraw) => {
                self.once(entry, drawn, |state| state.withdraw_key(entry, withdraw))
            }
            Command::RetireSigningKeys(retire) => {
                self.once(entry, drawn, |state| state.retire_keys(entry, retire))
            }
            Command::RewrapSigningKeys(rewrap) => {
                self.once(entry, drawn, |state| state.rewrap_keys(rewrap))
            }
            Command::ChangeCa(change) => self.once(entry, drawn, |state| state.change_ca(change)),
            Command::Reseal(reseal) => here(Outcome::Count(self.reseal(reseal))),
            Command::SetPolicy(set) => {
                self.once(entry, drawn, |state| state.set_policy(entry, set))
            }
            Command::CreateApiKey(create) => {
                self.once(entry, drawn, |state| state.create_api_key(entry, create))
            }
            Command::RotateApiKey(rotate) => {
                self.once(entry, drawn, |state| state.rotate_api_key(entry, &rotate))
            }
            Command::RevokeApiKey(revoke) => {
                self.once(entry, drawn, |state| state.revoke_api_key(&revoke))
            }
            Command::NoteApiKeys(note) => here(self.note_api_keys(entry, &note)),
            Command::RecoverClock(recover) => self.recover_clock(entry, drawn, recover),
            Command::NoteAccepting(note) => here(self.note_accepting(entry, note)),
            Command::Note(number) => here(Outcome::Count(number)),
            Command::SetIssuer(set) => {
                self.once(entry, drawn, |state| state.set_issuer(entry, set))
            }
            Command::SetJwtTyp(set) => {
                self.once(entry, drawn, |state| state.set_jwt_typ(entry, set))
            }
            Command::CreateInvitation(create) => {
                self.once(entry, drawn, |state| state.create_invitation(entry, create))
            }
            Command::UseInvitation(used) => {
                self.once(entry, drawn, |state| state.use_invitation(entry, used))
            }
            Command::RevokeInvitation(id) => {
                self.once(entry, drawn, |state| state.revoke_invitation(id))
            }
            Command::Audit(records) => {
                self.once(entry, drawn, |state| Ok(state.append_audit(records)))
            }
            Command::BoundSessionBytes(average) => here(self.bound_session_bytes(average)),
            Command::ShareAuditLog(()) => here(self.share_audit_log()),
            Command::RaiseLevel(level) => here(self.raise_level(level)),
            Command::StoreSession(put) => self.put_under_key(entry, drawn, put),
            Command::EndStoredSession(end) => self.once(entry, drawn, |state| {
                state.must_be_recent(entry, drawn)?;
                state.remove_key(entry, end)
            }),
            Command::RenewStoredSession(renew) => here(
                self.must_be_recent(entry, drawn)
                    .map_or_else(Outcome::Refused, |()| self.renew_key(entry, renew)),
            ),
            Command::Transaction(writes) => {
                self.once(entry, drawn, |state| state.transact(entry, drawn, writes))
            }
            Command::WritePlain(write) => self.once(entry, drawn, |state| {
                state.must_be_recent(entry, drawn)?;
                let number = state.write_plain(entry, write)?.cast_unsigned();
                Ok(CommandResult::once(StoredOutcome::Count(number)))
            }),
            Command::MoveKeys(step) => here(counted(self.move_keys(entry, step))),
            Command::NoteSessionRead(token) => here(self.note_key_read(entry, &token, None)),
            Command::NoteApplicationRead(read) => {
                here(self.note_key_read(entry, &read.token, Some(&read.client_id)))
            }
            Command::AddApplication(add) => {
                self.once(entry, drawn, |state| state.add_application(entry, add))
            }
            Command::RemoveApplication(name) => {
                self.once(entry, drawn, |state| state.remove_application(&name))
            }
            Command::AddProvider(provider) => {
                self.once(entry, drawn, |state| state.add_provider(entry, *provider))
            }
            Command::RemoveProvider(name) => {
                self.once(entry, drawn, |state| state.remove_provider(&name))
            }
            Command::LogOut(logout) => here(counted(self.log_out(entry, logout))),
            Command::ContinueLogout(()) => here(counted(self.continue_logout(entry))),
            Command::NoteProvider(note) => here(self.note_provider(entry, note)),
            Command::ChangeWebhook(change) => {
                self.once(entry, drawn, |state| state.change_webhook(entry, change))
            }
            Command::NoteDelivery(note) => here(self.note_delivery(entry, note)),
            Command::SetFields(set) => {
                self.once(entry, drawn, |state| state.set_fields(entry, set))
            }
            Command::Reread(reread) => {
                here(self.gather_revocations(entry, |state| state.reread(entry, reread)))
            }
            Command::OpenImport(open) => {
                self.once(entry, drawn, |state| state.open_import(entry, &open))
            }
            Command::Exclude(exclude) => here(self.exclude_listed(entry, &exclude)),
            Command::DropVisitors(revs) => here(self.drop_visitors(entry, &revs)),
            Command::PutData(put) => self.once(entry, drawn, |state| {
                state.must_be_recent(entry, drawn)?;
                state.put_data(entry, put)
            }),
            Command::KeepReceipt(receipt) => here(self.keep_receipt(*receipt)),
            Command::SetAuditEntriesMax(set) => self.once(entry, drawn, |state| {
                state.set_audit_entries_max(entry, set)
            }),
            Command::SetSettings(set) => {
                self.once(entry, drawn, |state| state.set_settings(entry, set))
            }
            Command::RevokeExposed(end) => {
                self.once(entry, drawn, |state| state.end_stolen(entry, end))
            }
        }
    }
}
