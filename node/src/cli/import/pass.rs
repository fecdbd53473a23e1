//! A single import pass over the Redis keys.

use super::super::Console;
use super::super::args::Vanished;
use super::super::error::CliError;
use super::counts::ImportCounts;
use super::send::{ImportItem, NodeAccess};
use super::store::SourceStore;
use super::values::SourceValue;
use crate::cli::terminal::meter::Meter;
use curfew_crypto::tokens::hash_of_key;
use curfew_http::types::ImportResult;
use curfew_model::domain::TokenHash;
use curfew_platform::clock::{BootTime, Clock};
use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Mutex, PoisonError};
use std::{mem, thread};

const BATCH_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 1 << 20;
const SENDERS: usize = 4;
/// Redis has probably lost data if more than this many keys, and more than half of one master's
/// share, disappear in a single pass.
const VANISHED_MAX: usize = 100;
/// Replaces [`VANISHED_MAX`] if Redis failed during the pass.
const VANISHED_AFTER_FAILURE_MAX: usize = 10;
/// A renewal is sent only if it extends the TTL by more than 1/20. Curfew's 10% margin covers
/// smaller ones.
const RENEWED_PART: u64 = 20;
/// A fixed amount added to the renewal threshold.
const RENEWED_MIN_MS: u64 = 1_000;

/// A key's last observed state and import result.
struct KnownKey {
    value: u64,
    /// Measured from the start of the import.
    ends_ms: u64,
    pass: u32,
    became: ImportResult,
}

pub(super) struct RunningImport {
    store: SourceStore,
    node: NodeAccess,
    /// The value of `--vanished`, which applies only to the first pass.
    decision: Option<Vanished>,
    clock: Clock,
    began: BootTime,
    known: HashMap<TokenHash, KnownKey>,
    /// Keys in this pass that cannot be imported.
    skipped: HashSet<TokenHash>,
    passes: u32,
    /// Results for keys that are not in `known_keys`.
    counts: ImportCounts,
}

type Sent = Result<(Vec<ImportItem>, Vec<ImportResult>, Option<String>), CliError>;

impl RunningImport {
    pub(super) fn new(store: SourceStore, node: NodeAccess, decision: Option<Vanished>) -> Self {
        let clock = Clock::system();
        Self {
            store,
            node,
            decision,
            skipped: HashSet::new(),
            began: clock.boot(),
            clock,
            known: HashMap::new(),
            passes: 0,
            counts: ImportCounts::default(),
        }
    }

    /// Reads all keys, sends the new and changed ones, and returns the number of changes.
    /// Revocations after `read_after` also apply to newly imported sessions.
    pub(super) fn pass(
        &mut self,
        console: &mut Console<'_>,
        read_after: &str,
        meter: &Meter,
    ) -> Result<u64, CliError> {
        let earlier = match self.passes {
            0 => self.node.imported()?.tokens,
            _ => HashSet::new(),
        };
        let expected = self.known.len() + earlier.len();
        self.passes += 1;
        self.skipped.clear();
        self.counts.other_types.clear();
        self.counts.too_long = 0;
        let activity = self.copy(console, read_after, meter)?;
        let mut deleted = self.forget_vanished();
        if self.passes == 1 {
            deleted.extend(self.deleted_between_runs(console, &earlier)?);
        }
        self.end_sessions(console, &deleted, expected)?;
        Ok(activity + deleted.len() as u64)
    }

    pub(super) fn refusal(&self) -> Option<&str> {
        self.counts.error.as_deref()
    }

    /// Returns the final counts.
    pub(super) fn finish(mut self) -> ImportCounts {
        for known in self.known.values() {
            self.counts.add(known.became);
        }
        self.counts
    }

    fn copy(
        &mut self,
        console: &mut Console<'_>,
        read_after: &str,
        meter: &Meter,
    ) -> Result<u64, CliError> {
        let (batches, waiting) = mpsc::sync_channel::<Vec<ImportItem>>(SENDERS);
        let (waiting, has_failed) = (Mutex::new(waiting), AtomicBool::new(false));
        let node = self.node.clone();
        thread::scope(|scope| {
            let (report, reports) = mpsc::channel();
            for _ in 0..SENDERS {
                let (sender, report) = (node.sender(), report.clone());
                let (waiting, has_failed) = (&waiting, &has_failed);
                scope.spawn(move || {
                    while let Some(items) = next(waiting) {
                        // After a failure, keep draining batches so that the reader doesn't block.
                        if has_failed.load(Ordering::Relaxed) {
                            continue;
                        }
                        let sent = sender.sessions(read_after, &items);
                        has_failed.fetch_or(sent.is_err(), Ordering::Relaxed);
                        let _ = report.send(sent.map(|(became, error)| (items, became, error)));
                    }
                });
            }
            drop(report);
            let read = self.read(console, &batches, &reports, meter);
            drop(batches);
            reports.iter().try_for_each(|sent| self.note(sent, meter))?;
            read
        })
    }

    fn read(
        &mut self,
        console: &mut Console<'_>,
        batches: &SyncSender<Vec<ImportItem>>,
        reports: &Receiver<Sent>,
        meter: &Meter,
    ) -> Result<u64, CliError> {
        let (mut batch, mut bytes, mut activity) = (Vec::new(), 0, 0);
        self.store.begin_pass();
        loop {
            let Some(page) = self.store.next_page(console)? else {
                let _ = batches.send(batch);
                return Ok(activity);
            };
            for (key, value) in page {
                let Some(item) = self.session(key, value).filter(|it| self.is_news(it)) else {
                    continue;
                };
                activity += 1;
                bytes += item.value.len();
                batch.push(item);
                if batch.len() >= BATCH_MAX || bytes >= BATCH_BYTES_MAX {
                    bytes = 0;
                    let _ = batches.send(mem::take(&mut batch));
                }
            }
            reports
                .try_iter()
                .try_for_each(|sent| self.note(sent, meter))?;
        }
    }

    /// Returns the session stored under a key. Values that aren't sessions are only counted.
    fn session(&mut self, key: Vec<u8>, value: SourceValue) -> Option<ImportItem> {
        let token = hash_of_key(&key);
        // A pass may find a key twice. Two values in concurrent batches could arrive in the wrong order.
        if self
            .known
            .get(&token)
            .is_some_and(|it| it.pass == self.passes)
        {
            return None;
        }
        match value {
            SourceValue::Text {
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
            SourceValue::OfType(name) => *self.counts.other_types.entry(name).or_default() += 1,
        }
        None
    }

    /// Records `item` and returns whether it has changed enough to be sent.
    fn is_news(&mut self, item: &ImportItem) -> bool {
        let mut hasher = DefaultHasher::new();
        item.value.hash(&mut hasher);
        let (value, pass) = (hasher.finish(), self.passes);
        let now_ms = self.clock.boot().ms_since(self.began);
        let ends_ms = item
            .ttl_ms
            .map_or(u64::MAX, |ttl_ms| now_ms.saturating_add(ttl_ms));
        let spare_ms = RENEWED_MIN_MS + item.ttl_ms.unwrap_or(0) / RENEWED_PART;
        let known = self.known.entry(item.token).or_insert(KnownKey {
            value: !value,
            ends_ms,
            pass,
            became: ImportResult::Retry,
        });
        known.pass = pass;
        let is_news = known.value != value || ends_ms > known.ends_ms.saturating_add(spare_ms);
        if !is_news || known.became == ImportResult::Revoked {
            return false;
        }
        (known.value, known.ends_ms) = (value, ends_ms);
        true
    }

    fn note(&mut self, sent: Sent, meter: &Meter) -> Result<(), CliError> {
        let (items, became, error) = sent?;
        for (item, became) in items.iter().zip(became) {
            if let Some(known) = self.known.get_mut(&item.token) {
                known.became = became;
                if became == ImportResult::Refused {
                    // Invalidate the hash so that the next pass retries the key.
                    known.value = !known.value;
                }
            }
        }
        self.counts.error = error.or(self.counts.error.take());
        meter.at(self.known.len() as u64, String::new());
        Ok(())
    }

    /// Removes the keys that this pass did not find, and returns those that had not expired.
    fn forget_vanished(&mut self) -> Vec<TokenHash> {
        let now_ms = self.clock.boot().ms_since(self.began);
        let (pass, counts) = (self.passes, &mut self.counts);
        let mut deleted = Vec::new();
        self.known.retain(|token, known| {
            if known.pass == pass {
                return true;
            }
            // A key that expired in Redis may have been renewed in Curfew.
            if known.ends_ms > now_ms {
                deleted.push(*token);
            }
            counts.add(known.became);
            false
        });
        deleted
    }

    /// Returns previously imported keys that the first pass did not find. Queries the node again to
    /// exclude keys that expired during the pass.
    fn deleted_between_runs(
        &mut self,
        console: &mut Console<'_>,
        earlier: &HashSet<TokenHash>,
    ) -> Result<Vec<TokenHash>, CliError> {
        let imported = self.node.imported()?;
        self.counts.not_checked = imported.of_other_sources;
        if imported.of_other_sources > 0 {
            console.note(&format!(
                "warning: {} imported sessions are not checked for a logout: they came from a \
                 different address, database, or pattern, or were imported while a node ran an \
                 earlier release. To check them, repeat the command that imported them",
                imported.of_other_sources
            ));
        }
        let expected = earlier.intersection(&imported.tokens);
        Ok(expected
            .filter(|it| !self.known.contains_key(it))
            .copied()
            .collect())
    }

    /// Revokes the sessions of deleted keys, unless Redis seems to have lost its data.
    fn end_sessions(
        &mut self,
        console: &mut Console<'_>,
        deleted: &[TokenHash],
        expected: usize,
    ) -> Result<(), CliError> {
        let (count, decision) = (deleted.len(), self.decision.take());
        let most = if self.store.has_failed() {
            VANISHED_AFTER_FAILURE_MAX
        } else {
            VANISHED_MAX
        };
        if count > most.max(expected / self.store.masters() / 2) {
            let fact =
                format!("{count} of {expected} sessions have disappeared from Redis at once");
            match decision {
                Some(Vanished::End) => {}
                Some(Vanished::Keep) => {
                    console.note(&format!("warning: {fact}; they remain active in Curfew"));
                    self.counts.not_checked += count as u64;
                    return Ok(());
                }
                None => {
                    return Err(CliError::Failed(format!(
                        "{fact}, and none of them was revoked in Curfew. If Redis lost its data, \
                         run the command again with --vanished keep. If the users were logged out \
                         in Redis, run it with --vanished end"
                    )));
                }
            }
        }
        let sender = self.node.sender();
        for keys in deleted.chunks(BATCH_MAX) {
            self.counts.removed += sender.removed(keys)?;
        }
        Ok(())
    }
}

fn next(waiting: &Mutex<Receiver<Vec<ImportItem>>>) -> Option<Vec<ImportItem>> {
    let waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
    waiting.recv().ok()
}
