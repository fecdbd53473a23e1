//! Applies commands to the replicated state. The result is deterministic: it depends only on the
//! state, the entry's index and timestamp, and the command.

mod api_key;
mod application;
mod audit;
mod ca;
mod clock_recovery;
mod cluster;
mod compromise;
mod declaration;
mod deduplication;
mod invitation;
mod policy;
mod provider;
mod reseal;
mod restore;
pub(crate) mod sessions;
mod signing_keys;
mod stored;
mod webhook;

pub use deduplication::IdempotencyMatch;
pub(crate) use policy::PolicyHistory;
pub use restore::{INDEX_GAP, NewCluster, SessionRestoreMode};

use super::limits::{IDEMPOTENT_WRITES_PRUNED_PER_ENTRY, OUTCOMES_PRUNED_PER_ENTRY};
use super::rows::{ClusterTime, StoredOutcome};
use super::{ApplyResult, State};
use curfew_model::command::{COMMAND_ID_TTL_MS, Command, Outcome, Rejection, Request};
use curfew_model::domain::{LogIndex, Timestamp};
use curfew_model::paging::page_size;
use deduplication::{CommandMeta, CommandResult};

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
    pub fn apply(&mut self, index: LogIndex, at: Timestamp, request: Request) -> ApplyResult {
        self.advance(index);
        let before = self.history_time();
        let entry = Entry {
            index,
            at: self.resolve_entry_time(at, &request.command),
        };
        let (index, outcome) = self.apply_request(entry, request);
        let after = self.history_time();
        self.record_recent_time(after);
        assert!(
            before <= after,
            "entry {} moves cluster time backward without a recovery (G5)",
            entry.index
        );
        assert!(index <= entry.index, "an outcome is newer than the log");
        self.assert_counts();
        let (rows, events) = self.ledger.take();
        ApplyResult {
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

    /// Advances cluster time and returns it. `RecoverClock` leaves the time unchanged, because its
    /// own timestamp comes from the faulty clock. So do the commands that only mark the history,
    /// because timelines and archive files must record the time of the last real change.
    fn resolve_entry_time(&mut self, at: Timestamp, command: &Command) -> Timestamp {
        if matches!(
            command,
            Command::RecoverClock(_) | Command::BeginTimeline(_) | Command::ConfirmArchive
        ) {
            self.last_applied_at()
        } else {
            self.advance_time(at)
        }
    }

    /// Advances cluster time, never moving it backward, and prunes expired outcomes.
    fn advance_time(&mut self, at: Timestamp) -> Timestamp {
        // `plus_ms(0)` clamps the timestamp to the latest representable value.
        let at = at.plus_ms(0).max(self.last_applied_at());
        let previous = self.tables.time.singleton();
        // Entries in the same batch share a timestamp, so the row often needs no update.
        if previous.is_none_or(|previous| previous.last_at != at) {
            let time = ClusterTime {
                last_at: at,
                ..previous.map_or_else(ClusterTime::default, |time| ClusterTime::clone(time))
            };
            self.tables.time.put(time, &mut self.ledger);
        }
        self.advance_activity(at);
        self.prune_outcomes(at, page_size(OUTCOMES_PRUNED_PER_ENTRY));
        self.prune_idempotent_writes(at, page_size(IDEMPOTENT_WRITES_PRUNED_PER_ENTRY));
        at
    }

    /// Returns the outcome and the index of the entry that produced it. If the command has already
    /// been applied, this is the index of the earlier entry.
    fn apply_request(&mut self, entry: Entry, request: Request) -> (LogIndex, Outcome) {
        let with_index = |outcome| (entry.index, outcome);
        let is_init = matches!(request.command, Command::Init(_));
        if is_init == self.cluster().is_some() {
            return with_index(Outcome::Rejected(Rejection::WrongPhase));
        }
        if request
            .sequence_id
            .is_some_and(|sequence_id| !self.consume_sequence_id(entry.index, sequence_id))
        {
            return with_index(Outcome::Rejected(Rejection::SequenceIdClosed));
        }
        let is_clock_recovery = matches!(request.command, Command::RecoverClock(_));
        if !is_clock_recovery && entry.at.ms_since(request.created_at) > COMMAND_ID_TTL_MS {
            return with_index(Outcome::Rejected(Rejection::CommandTooOld));
        }
        let meta = CommandMeta {
            id: request.id,
            created_at: request.created_at,
            should_store_outcome: deduplication::needs_stored_outcome(&request),
        };
        match request.idempotency {
            None => self.dispatch(entry, meta, request.command),
            Some(idempotency) => self.apply_idempotent(entry, meta, idempotency, request.command),
        }
    }

    fn dispatch(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        command: Command,
    ) -> (LogIndex, Outcome) {
        let with_index = |outcome| (entry.index, outcome);
        let count_outcome =
            |result: Result<u64, Rejection>| result.map_or_else(Outcome::Rejected, Outcome::Count);
        match command {
            Command::Init(init) => with_index(self.init(entry, init)),
            Command::Start(start) => self.start_session(entry, start).map_or_else(
                |rejection| with_index(Outcome::Rejected(rejection)),
                |session| (session.rev, Outcome::Session(session)),
            ),
            Command::Patch(patch) => {
                self.apply_once(entry, meta, |state| state.patch(entry, patch))
            }
            Command::Extend(extend) => {
                self.apply_once(entry, meta, |state| state.extend(entry, &extend))
            }
            Command::Refresh(refresh) => {
                self.apply_once(entry, meta, |state| state.refresh(entry, refresh))
            }
            Command::Touch(touch) => with_index(self.touch(entry, &touch)),
            Command::Expire(expire) => {
                with_index(self.batch_revocations(entry, |state| state.expire(entry, &expire)))
            }
            Command::Revoke(revoke) => {
                self.apply_once(entry, meta, |state| state.revoke(entry, revoke))
            }
            Command::FinalizeEndings(finalize) => with_index(
                self.batch_revocations(entry, |state| state.finalize_revocations(entry, &finalize)),
            ),
            Command::DeleteExpired(delete) => with_index(self.delete_expired(entry, &delete)),
            Command::RetireNode(retire) => {
                self.apply_once(entry, meta, |state| state.retire_node(&retire))
            }
            Command::ResetRoot(reset) => {
                self.apply_once(entry, meta, |state| Ok(state.reset_root(&reset)))
            }
            Command::RotateSigningKey(rotate) => {
                self.apply_once(entry, meta, |state| state.rotate_key(entry, rotate))
            }
            Command::WithdrawSigningKey(withdraw) => {
                self.apply_once(entry, meta, |state| state.withdraw_key(entry, withdraw))
            }
            Command::RetireSigningKeys(retire) => {
                self.apply_once(entry, meta, |state| state.retire_keys(entry, retire))
            }
            Command::RewrapSigningKeys(rewrap) => {
                self.apply_once(entry, meta, |state| state.rewrap_keys(rewrap))
            }
            Command::ChangeCa(change) => {
                self.apply_once(entry, meta, |state| state.change_ca(change))
            }
            Command::Reseal(reseal) => with_index(Outcome::Count(self.reseal(reseal))),
            Command::SetPolicy(set) => {
                self.apply_once(entry, meta, |state| state.set_policy(entry, set))
            }
            Command::CreateApiKey(create) => {
                self.apply_once(entry, meta, |state| state.create_api_key(entry, create))
            }
            Command::RotateApiKey(rotate) => {
                self.apply_once(entry, meta, |state| state.rotate_api_key(entry, &rotate))
            }
            Command::RevokeApiKey(revoke) => {
                self.apply_once(entry, meta, |state| state.revoke_api_key(&revoke))
            }
            Command::NoteApiKeys(command) => with_index(self.record_api_key_uses(entry, &command)),
            Command::RecoverClock(recover) => self.recover_clock(entry, meta, recover),
            Command::NoteAccepting(command) => {
                with_index(self.record_stale_acceptance(entry, command))
            }
            Command::Note(number) => with_index(Outcome::Count(number)),
            Command::SetIssuer(set) => {
                self.apply_once(entry, meta, |state| state.set_issuer(entry, set))
            }
            Command::SetJwtTyp(set) => {
                self.apply_once(entry, meta, |state| state.set_jwt_typ(entry, set))
            }
            Command::CreateInvitation(create) => {
                self.apply_once(entry, meta, |state| state.create_invitation(entry, create))
            }
            Command::UseInvitation(command) => {
                self.apply_once(entry, meta, |state| state.use_invitation(entry, command))
            }
            Command::RevokeInvitation(id) => {
                self.apply_once(entry, meta, |state| state.revoke_invitation(id))
            }
            Command::Audit(records) => {
                self.apply_once(entry, meta, |state| Ok(state.append_audit(records)))
            }
            Command::BoundSessionBytes(average) => with_index(self.limit_session_bytes(average)),
            Command::SetMemory(bytes) => with_index(self.set_voter_memory(bytes)),
            Command::NoteClosedKey(key) => with_index(self.announce_closed_key(key)),
            Command::ShareAuditLog => with_index(self.enable_fair_audit_pruning()),
            Command::BeginTimeline(id) => with_index(self.begin_timeline(id)),
            Command::ConfirmArchive => with_index(self.confirm_archive()),
            Command::RaiseLevel(level) => with_index(self.raise_format_level(level)),
            Command::StoreSession(put) => self.save_session_once(entry, meta, put),
            Command::EndStoredSession(end) => self.apply_once(entry, meta, |state| {
                state.check_write_age(entry, meta)?;
                state.delete_stored_session(entry, end)
            }),
            Command::RenewStoredSession(renew) => with_index(
                self.check_write_age(entry, meta)
                    .map_or_else(Outcome::Rejected, |()| {
                        self.renew_stored_session(entry, renew)
                    }),
            ),
            Command::Transaction(writes) => self.apply_once(entry, meta, |state| {
                state.apply_transaction(entry, meta, writes)
            }),
            Command::WritePlain(write) => self.apply_once(entry, meta, |state| {
                state.check_write_age(entry, meta)?;
                let number = state.apply_non_session_write(entry, write)?.cast_unsigned();
                Ok(CommandResult::applied(StoredOutcome::Count(number)))
            }),
            Command::MoveKeys(step) => with_index(count_outcome(self.move_keys(entry, step))),
            Command::NoteSessionRead(token) => {
                with_index(self.record_key_read(entry, &token, None))
            }
            Command::NoteApplicationRead(read) => {
                with_index(self.record_key_read(entry, &read.token, Some(&read.client_id)))
            }
            Command::AddApplication(add) => {
                self.apply_once(entry, meta, |state| state.add_application(entry, add))
            }
            Command::Declare(declare) => {
                self.apply_once(entry, meta, |state| state.declare(entry, declare))
            }
            Command::RemoveApplication(name) => {
                self.apply_once(entry, meta, |state| state.remove_application(&name))
            }
            Command::AddProvider(provider) => {
                self.apply_once(entry, meta, |state| state.add_provider(entry, *provider))
            }
            Command::RemoveProvider(name) => {
                self.apply_once(entry, meta, |state| state.remove_provider(&name))
            }
            Command::LogOut(logout) => {
                with_index(count_outcome(self.apply_provider_logout(entry, logout)))
            }
            Command::ContinueLogout => with_index(count_outcome(self.continue_logout(entry))),
            Command::NoteProvider(command) => {
                with_index(self.record_provider_status(entry, command))
            }
            Command::ChangeWebhook(change) => {
                self.apply_once(entry, meta, |state| state.change_webhook(entry, change))
            }
            Command::NoteDelivery(command) => with_index(self.record_delivery(entry, command)),
            Command::SetFields(set) => {
                self.apply_once(entry, meta, |state| state.set_fields(entry, set))
            }
            Command::Reread(reread) => with_index(
                self.batch_revocations(entry, |state| state.apply_reindex_batch(entry, reread)),
            ),
            Command::OpenImport(open) => {
                self.apply_once(entry, meta, |state| state.open_import(entry, &open))
            }
            Command::Exclude(exclude) => with_index(self.apply_exclusions(entry, &exclude)),
            Command::DropVisitors(revs) => with_index(self.remove_anonymous_sessions(entry, &revs)),
            Command::PutData(put) => self.apply_once(entry, meta, |state| {
                state.check_write_age(entry, meta)?;
                state.put_data(entry, put)
            }),
            Command::KeepReceipt(receipt) => with_index(self.store_receipt(*receipt)),
            Command::SetAuditEntriesMax(set) => {
                self.apply_once(entry, meta, |state| state.set_audit_entries_max(entry, set))
            }
            Command::SetSettings(set) => {
                self.apply_once(entry, meta, |state| state.set_settings(entry, set))
            }
            Command::RevokeExposed(revoke) => {
                self.apply_once(entry, meta, |state| state.revoke_exposed(entry, revoke))
            }
        }
    }
}
