//! Applies commands to the replicated state. The result is deterministic: it depends only on the
//! state, the entry's index and timestamp, and the command.

mod api_key;
mod application;
mod audit;
mod ca;
mod clock_recovery;
mod cluster;
mod compromise;
mod configuration;
mod deduplication;
mod invitation;
mod policy;
mod provider;
mod reseal;
mod restore;
pub(crate) mod sessions;
mod signing_keys;
pub(crate) mod stored;
mod webhook;

pub use deduplication::IdempotencyMatch;
pub(crate) use policy::PolicyHistory;
pub use restore::{INDEX_GAP, NewCluster, SessionRestoreMode};

use super::limits::{IDEMPOTENT_WRITES_PRUNED_PER_ENTRY, OUTCOMES_PRUNED_PER_ENTRY};
use super::rows::{ClusterTime, StoredOutcome};
use super::{ApplyResult, State};
use curfew_model::command::{COMMAND_ID_TTL_MS, Command, Outcome, Rejection, Request};
use curfew_model::command_rules::Deduplication;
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
            should_store_outcome: request.sequence_id.is_none()
                || request.command.rules().deduplication == Deduplication::AlwaysStored,
        };
        match request.idempotency {
            None => self.apply_once(entry, meta, request.command),
            Some(idempotency) => self.apply_idempotent(entry, meta, idempotency, request.command),
        }
    }

    /// Passes a command to its handler.
    fn dispatch(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        command: Command,
    ) -> Result<CommandResult, Rejection> {
        let unrecorded = |outcome| Ok(CommandResult::Unrecorded(outcome));
        let count = |count| unrecorded(Outcome::Count(count));
        let at_index = |result| Ok(CommandResult::AtIndex(result));
        match command {
            Command::Init(init) => unrecorded(self.init(entry, init)),
            Command::Start(start) => {
                let session = self.start_session(entry, start)?;
                at_index((session.rev, Outcome::Session(session)))
            }
            Command::Patch(patch) => self.patch(entry, patch),
            Command::Extend(extend) => self.extend(entry, &extend),
            Command::Refresh(refresh) => self.refresh(entry, refresh),
            Command::Touch(touch) => unrecorded(self.touch(entry, &touch)),
            Command::Expire(expire) => {
                unrecorded(self.batch_revocations(entry, |state| state.expire(entry, &expire)))
            }
            Command::Revoke(revoke) => self.revoke(entry, revoke),
            Command::StartOperation(operation) => self.start_operation(entry, *operation),
            Command::ContinueOperation(index) => count(self.continue_operation(entry, index)),
            Command::FinalizeEndings(finalize) => unrecorded(
                self.batch_revocations(entry, |state| state.finalize_revocations(entry, &finalize)),
            ),
            Command::DeleteExpired(delete) => unrecorded(self.delete_expired(entry, &delete)),
            Command::RetireNode(retire) => self.retire_node(&retire),
            Command::ResetRoot(reset) => Ok(self.reset_root(&reset)),
            Command::RotateSigningKey(rotate) => self.rotate_key(entry, rotate),
            Command::WithdrawSigningKey(withdraw) => self.withdraw_key(entry, withdraw),
            Command::RetireSigningKeys(retire) => self.retire_keys(entry, retire),
            Command::RewrapSigningKeys(rewrap) => self.rewrap_keys(rewrap),
            Command::ChangeCa(change) => self.change_ca(change),
            Command::Reseal(reseal) => count(self.reseal(reseal)),
            Command::SetPolicy(set) => self.set_policy(entry, set),
            Command::CreateApiKey(create) => self.create_api_key(entry, create),
            Command::RotateApiKey(rotate) => self.rotate_api_key(entry, &rotate),
            Command::RevokeApiKey(revoke) => self.revoke_api_key(&revoke),
            Command::ResumeApiKey(id) => self.resume_api_key(id),
            Command::NoteApiKeys(command) => unrecorded(self.record_api_key_uses(entry, &command)),
            Command::RecoverClock(recover) => at_index(self.recover_clock(entry, meta, recover)),
            Command::NoteAccepting(note) => unrecorded(self.record_stale_acceptance(entry, note)),
            Command::Note(number) => count(number),
            Command::SetIssuer(set) => self.set_issuer(entry, set),
            Command::SetJwtTyp(set) => self.set_jwt_typ(entry, set),
            Command::CreateInvitation(create) => self.create_invitation(entry, create),
            Command::UseInvitation(command) => self.use_invitation(entry, command),
            Command::RevokeInvitation(id) => self.revoke_invitation(id),
            Command::Audit(records) => Ok(self.append_audit(records)),
            Command::BoundSessionBytes(average) => unrecorded(self.limit_session_bytes(average)),
            Command::SetMemory(bytes) => unrecorded(self.set_voter_memory(bytes)),
            Command::NoteClosedKey(key) => unrecorded(self.announce_closed_key(key)),
            Command::ShareAuditLog => unrecorded(self.enable_fair_audit_pruning()),
            Command::BeginTimeline(id) => unrecorded(self.begin_timeline(id)),
            Command::ConfirmArchive => unrecorded(self.confirm_archive()),
            Command::RaiseLevel(level) => unrecorded(self.raise_format_level(level)),
            Command::StoreSession(put) => at_index(self.save_session_once(entry, meta, put)),
            Command::EndStoredSession(end) => {
                self.check_write_age(entry, meta)?;
                self.delete_stored_session(entry, end)
            }
            Command::RenewStoredSession(renew) => {
                self.check_write_age(entry, meta)?;
                unrecorded(self.renew_stored_session(entry, renew))
            }
            Command::Transaction(writes) => self.apply_transaction(entry, meta, writes),
            Command::WritePlain(write) => {
                self.check_write_age(entry, meta)?;
                let number = self.apply_non_session_write(entry, write)?.cast_unsigned();
                Ok(CommandResult::applied(StoredOutcome::Count(number)))
            }
            Command::MoveKeys(step) => count(self.move_keys(entry, step)?),
            Command::NoteSessionRead(token) => {
                unrecorded(self.record_key_read(entry, &token, None))
            }
            Command::NoteApplicationRead(read) => {
                unrecorded(self.record_key_read(entry, &read.token, Some(&read.client_id)))
            }
            Command::AddApplication(add) => self.add_application(entry, add),
            Command::Configure(configure) => self.configure(entry, meta, &configure),
            Command::Declare(declare) => self.declare(entry, declare),
            Command::RemoveApplication(name) => self.remove_application(&name),
            Command::AddProvider(provider) => self.add_provider(entry, *provider),
            Command::RemoveProvider(name) => self.remove_provider(&name),
            Command::LogOut(logout) => count(self.apply_provider_logout(entry, logout)?),
            Command::ContinueLogout => count(self.continue_logout(entry)?),
            Command::NoteProvider(note) => unrecorded(self.record_provider_status(entry, note)),
            Command::ChangeWebhook(change) => self.change_webhook(entry, change),
            Command::NoteDelivery(note) => unrecorded(self.record_delivery(entry, note)),
            Command::SetFields(set) => self.set_fields(entry, set),
            Command::Reread(reread) => unrecorded(
                self.batch_revocations(entry, |state| state.apply_reindex_batch(entry, reread)),
            ),
            Command::OpenImport(open) => self.open_import(entry, &open),
            Command::Exclude(exclude) => unrecorded(self.apply_exclusions(entry, &exclude)),
            Command::DropVisitors(revs) => unrecorded(self.remove_anonymous_sessions(entry, &revs)),
            Command::PutData(put) => {
                self.check_write_age(entry, meta)?;
                self.put_data(entry, put)
            }
            Command::KeepReceipt(receipt) => unrecorded(self.store_receipt(*receipt)),
            Command::SetAuditEntriesMax(set) => self.set_audit_entries_max(entry, set),
            Command::SetSettings(set) => self.set_settings(entry, set),
            Command::RevokeExposed(revoke) => self.revoke_exposed(entry, revoke),
        }
    }
}
