//! A single import pass over the Redis keys.

use super::super::Console;
use super::super::args::MissingSessionsAction;
use super::super::error::CliError;
use super::counts::ImportCounts;
use super::scanner::SourceStore;
use super::sender::{ImportItem, ImportTarget};
use super::values::SourceValue;
use crate::cli::terminal::progress_bar::ProgressMeter;
use curfew_crypto::tokens::hash_session_key;
use curfew_http::types::ImportResult;
use curfew_model::domain::TokenHash;
use curfew_platform::clock::{BootTime, Clock};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::{mem, thread};

const BATCH_SESSIONS_MAX: usize = 500;
const BATCH_MAX_BYTES: usize = 1 << 20;
const SENDER_THREADS: usize = 4;
/// Redis has probably lost data if more than this many keys, and more than half of one master's
/// share, disappear in a single pass.
const VANISHED_MAX: usize = 100;
/// Replaces [`VANISHED_MAX`] if Redis failed during the pass.
const VANISHED_AFTER_FAILURE_MAX: usize = 10;
/// A renewal is sent only if it extends the TTL by more than 1/32, as a node would skip it.
const RENEWAL_THRESHOLD_DIVISOR: u64 = 32;
/// A fixed amount added to the renewal threshold.
const RENEWAL_MIN_MS: u64 = 1_000;

/// A key's last observed state and import result.
struct KnownKey {
    value_hash: u64,
    /// Measured from the start of the import.
    expires_at_ms: u64,
    last_seen_pass: u32,
    result: ImportResult,
}

pub(super) struct Importer {
    store: SourceStore,
    node: ImportTarget,
    /// The value of `--vanished`, which applies only to the first pass.
    on_vanished: Option<MissingSessionsAction>,
    clock: Clock,
    started_at: BootTime,
    known_keys: HashMap<TokenHash, KnownKey>,
    /// Keys in this pass that cannot be imported.
    skipped: HashSet<TokenHash>,
    /// How many of those are hashes with expiring fields.
    expiring_hashes: u64,
    passes: u32,
    /// Results for keys that are not in `known_keys`.
    counts: ImportCounts,
}

type BatchResult = Result<(Vec<ImportItem>, Vec<ImportResult>, Option<String>), CliError>;

impl Importer {
    pub(super) fn new(
        store: SourceStore,
        node: ImportTarget,
        on_vanished: Option<MissingSessionsAction>,
    ) -> Self {
        let clock = Clock::system();
        Self {
            store,
            node,
            on_vanished,
            skipped: HashSet::new(),
            started_at: clock.boot(),
            clock,
            known_keys: HashMap::new(),
            expiring_hashes: 0,
            passes: 0,
            counts: ImportCounts::default(),
        }
    }

    /// Reads all keys, sends the new and changed ones, and returns the number of changes.
    /// Revocations after `read_after` also apply to newly imported sessions.
    pub(super) fn run_pass(
        &mut self,
        console: &mut Console<'_>,
        read_after: &str,
        meter: &ProgressMeter,
    ) -> Result<u64, CliError> {
        let previous_keys = match self.passes {
            0 => self.node.list_imported()?.tokens,
            _ => HashSet::new(),
        };
        let expected = self.known_keys.len() + previous_keys.len();
        self.passes += 1;
        self.skipped.clear();
        self.counts.other_types.clear();
        self.counts.too_long = 0;
        self.expiring_hashes = 0;
        let changes = self.copy_sessions(console, read_after, meter)?;
        let mut deleted = self.prune_missing_keys();
        if self.passes == 1 {
            deleted.extend(self.deleted_between_runs(console, &previous_keys)?);
        }
        self.revoke_deleted(console, &deleted, expected)?;
        Ok(changes + deleted.len() as u64)
    }

    pub(super) fn rejection_reason(&self) -> Option<&str> {
        self.counts.error.as_deref()
    }

    /// Returns the final counts.
    pub(super) fn finish(mut self) -> ImportCounts {
        for known in self.known_keys.values() {
            self.counts.add(known.result);
        }
        self.counts.rejected += self.expiring_hashes;
        self.counts
    }

    fn copy_sessions(
        &mut self,
        console: &mut Console<'_>,
        read_after: &str,
        meter: &ProgressMeter,
    ) -> Result<u64, CliError> {
        let (batch_tx, batch_rx) = mpsc::sync_channel::<Vec<ImportItem>>(SENDER_THREADS);
        let batch_rx = Mutex::new(batch_rx);
        let has_failed = AtomicBool::new(false);
        let node = self.node.clone();
        thread::scope(|scope| {
            let (result_tx, result_rx) = mpsc::channel();
            for _ in 0..SENDER_THREADS {
                let sender = node.sender();
                let result_tx = result_tx.clone();
                let batch_rx = &batch_rx;
                let has_failed = &has_failed;
                scope.spawn(move || {
                    while let Some(items) = next_batch(batch_rx) {
                        // After a failure, keep draining batches so that the reader doesn't block.
                        if has_failed.load(Ordering::Relaxed) {
                            continue;
                        }
                        let outcome = sender.send_sessions(read_after, &items);
                        has_failed.fetch_or(outcome.is_err(), Ordering::Relaxed);
                        let _ =
                            result_tx.send(outcome.map(|(results, error)| (items, results, error)));
                    }
                });
            }
            drop(result_tx);
            let read_result = self.read_batches(console, &batch_tx, &result_rx, meter);
            drop(batch_tx);
            result_rx
                .iter()
                .try_for_each(|outcome| self.record_batch_result(outcome, meter))?;
            read_result
        })
    }

    fn read_batches(
        &mut self,
        console: &mut Console<'_>,
        batch_tx: &SyncSender<Vec<ImportItem>>,
        result_rx: &Receiver<BatchResult>,
        meter: &ProgressMeter,
    ) -> Result<u64, CliError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut changes = 0;
        self.store.begin_pass();
        loop {
            let Some(page) = self.store.next_page(console)? else {
                let _ = batch_tx.send(batch);
                return Ok(changes);
            };
            for (key, value) in page {
                let Some(item) = self
                    .prepare_item(key, value)
                    .filter(|item| self.track_change(item))
                else {
                    continue;
                };
                changes += 1;
                bytes += item.value.len();
                batch.push(item);
                if batch.len() >= BATCH_SESSIONS_MAX || bytes >= BATCH_MAX_BYTES {
                    bytes = 0;
                    let _ = batch_tx.send(mem::take(&mut batch));
                }
            }
            result_rx
                .try_iter()
                .try_for_each(|outcome| self.record_batch_result(outcome, meter))?;
        }
    }

    /// Returns the session stored under a key. Values that aren't sessions are only counted.
    fn prepare_item(&mut self, key: Vec<u8>, value: SourceValue) -> Option<ImportItem> {
        let token = hash_session_key(&key);
        // A pass may find a key twice. Two values in concurrent batches could arrive in the wrong order.
        if self
            .known_keys
            .get(&token)
            .is_some_and(|known| known.last_seen_pass == self.passes)
        {
            return None;
        }
        match value {
            SourceValue::Importable {
                value,
                ttl_ms,
                read_at,
            } => {
                return Some(ImportItem {
                    token,
                    key,
                    value,
                    ttl_ms,
                    read_at,
                });
            }
            _ if !self.skipped.insert(token) => {}
            SourceValue::TooLong => self.counts.too_long += 1,
            SourceValue::ExpiringFields => {
                self.expiring_hashes += 1;
                let reason = "it is a hash whose fields have their own expiration times, which Curfew doesn't support";
                self.counts.error.get_or_insert_with(|| reason.to_owned());
            }
            SourceValue::UnsupportedType(name) => {
                *self.counts.other_types.entry(name).or_default() += 1
            }
        }
        None
    }

    /// Records `item` and returns whether it has changed enough to be sent.
    fn track_change(&mut self, item: &ImportItem) -> bool {
        let mut hasher = DefaultHasher::new();
        item.value.hash(&mut hasher);
        let value = hasher.finish();
        let last_seen_pass = self.passes;
        let now_ms = self.clock.boot().ms_since(self.started_at);
        let expires_at_ms = item
            .ttl_ms
            .map_or(u64::MAX, |ttl_ms| now_ms.saturating_add(ttl_ms));
        let threshold_ms = RENEWAL_MIN_MS + item.ttl_ms.unwrap_or(0) / RENEWAL_THRESHOLD_DIVISOR;
        let known = self.known_keys.entry(item.token).or_insert(KnownKey {
            value_hash: !value,
            expires_at_ms,
            last_seen_pass,
            result: ImportResult::Retry,
        });
        known.last_seen_pass = last_seen_pass;
        let has_changed = known.value_hash != value
            || expires_at_ms > known.expires_at_ms.saturating_add(threshold_ms);
        if !has_changed || known.result == ImportResult::Revoked {
            return false;
        }
        known.value_hash = value;
        known.expires_at_ms = expires_at_ms;
        true
    }

    fn record_batch_result(
        &mut self,
        outcome: BatchResult,
        meter: &ProgressMeter,
    ) -> Result<(), CliError> {
        let (items, results, error) = outcome?;
        for (item, result) in items.iter().zip(results) {
            if let Some(known) = self.known_keys.get_mut(&item.token) {
                known.result = result;
                if result == ImportResult::Refused {
                    // Invalidate the hash so that the next pass retries the key.
                    known.value_hash = !known.value_hash;
                }
            }
        }
        self.counts.error = error.or(self.counts.error.take());
        meter.update(self.known_keys.len() as u64, String::new());
        Ok(())
    }

    /// Removes the keys that this pass did not find, and returns those that had not expired.
    fn prune_missing_keys(&mut self) -> Vec<TokenHash> {
        let now_ms = self.clock.boot().ms_since(self.started_at);
        let pass = self.passes;
        let counts = &mut self.counts;
        let mut deleted = Vec::new();
        self.known_keys.retain(|token, known| {
            if known.last_seen_pass == pass {
                return true;
            }
            // A key that expired in Redis may have been renewed in Curfew.
            if known.expires_at_ms > now_ms {
                deleted.push(*token);
            }
            counts.add(known.result);
            false
        });
        deleted
    }

    /// Returns previously imported keys that the first pass did not find. Queries the node again to
    /// exclude keys that expired during the pass.
    fn deleted_between_runs(
        &mut self,
        console: &mut Console<'_>,
        previous_keys: &HashSet<TokenHash>,
    ) -> Result<Vec<TokenHash>, CliError> {
        let imported = self.node.list_imported()?;
        self.counts.not_checked = imported.other_source_count;
        if imported.other_source_count > 0 {
            console.eprint(&format!(
                "warning: {} imported sessions are not checked for a logout: they came from a \
                 different address, database, or pattern, or were imported while a node ran an \
                 earlier release. To check them, repeat the command that imported them",
                imported.other_source_count
            ));
        }
        let expected = previous_keys.intersection(&imported.tokens);
        Ok(expected
            .filter(|token| !self.known_keys.contains_key(token))
            .copied()
            .collect())
    }

    /// Revokes the sessions of deleted keys, unless Redis seems to have lost its data.
    fn revoke_deleted(
        &mut self,
        console: &mut Console<'_>,
        deleted: &[TokenHash],
        expected: usize,
    ) -> Result<(), CliError> {
        let count = deleted.len();
        let decision = self.on_vanished.take();
        let limit = if self.store.has_failed() {
            VANISHED_AFTER_FAILURE_MAX
        } else {
            VANISHED_MAX
        };
        if count > limit.max(expected / self.store.master_count() / 2) {
            let summary =
                format!("{count} of {expected} sessions have disappeared from Redis at once");
            match decision {
                Some(MissingSessionsAction::End) => {}
                Some(MissingSessionsAction::Keep) => {
                    console.eprint(&format!("warning: {summary}; they remain active in Curfew"));
                    self.counts.not_checked += count as u64;
                    return Ok(());
                }
                None => {
                    return Err(CliError::Failed(format!(
                        "{summary}, and none of them was revoked in Curfew. If Redis lost its data, \
                         run the command again with --vanished keep. If the users were logged out \
                         in Redis, run it with --vanished end"
                    )));
                }
            }
        }
        let sender = self.node.sender();
        for keys in deleted.chunks(BATCH_SESSIONS_MAX) {
            self.counts.removed += sender.send_deletions(keys)?;
        }
        Ok(())
    }
}

fn next_batch(batch_rx: &Mutex<Receiver<Vec<ImportItem>>>) -> Option<Vec<ImportItem>> {
    let batch_rx = batch_rx.lock();
    batch_rx.recv().ok()
}
