//! One pass over the keys of the Redis.

use super::super::error::CliError;
use super::super::meter::Meter;
use super::super::show::clean;
use super::redis::{Redis, Reply};
use super::send::{Item, NodeAccess};
use curfew_api::types::ImportResult;
use curfew_base::clock::{BootTime, Clock};
use curfew_base::tokens::hash_of_key;
use curfew_core::domain::TokenHash;
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Mutex, PoisonError};
use std::{mem, thread};

/// How many keys the Redis looks at for one reply.
const SCAN_COUNT: &[u8] = b"1000";
/// The most sessions of a batch, and the most bytes of their values.
const BATCH_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// How many batches are under way at once.
const SENDERS: usize = 4;
/// If more keys than this vanish in one pass, and more than half of all, the Redis has probably lost
/// its data.
const VANISHED_MAX: usize = 100;
/// A new expiry is sent if it is later by more than this part of the lifetime. A session here lives
/// longer by a tenth.
const RENEWED_PART: u64 = 20;
/// How much later it must be in any case, milliseconds.
const RENEWED_MIN_MS: u64 = 1_000;

/// How many values are asked for at once. They may have a megabyte each.
const VALUES_AT_ONCE: usize = 200;

/// What was last read under a key, and what has become of it.
struct Known {
    value: u64,
    /// When the key expires, milliseconds since the import began.
    ends_ms: u64,
    pass: u32,
    became: ImportResult,
}

/// The import of one command.
pub(super) struct Import {
    redis: Redis,
    node: NodeAccess,
    pattern: String,
    clock: Clock,
    began: BootTime,
    known: HashMap<TokenHash, Known>,
    passes: u32,
    /// The keys that are not in `known`.
    counts: Counts,
}

type Sent = Result<(Vec<Item>, Vec<ImportResult>, Option<String>), CliError>;

impl Import {
    pub(super) fn new(redis: Redis, node: NodeAccess, pattern: String) -> Self {
        let clock = Clock::system();
        Self {
            redis,
            node,
            pattern,
            began: clock.boot(),
            clock,
            known: HashMap::new(),
            passes: 0,
            counts: Counts::default(),
        }
    }

    /// Reads all keys, and sends what is new. A login that the node does not know yet may be older
    /// than the revocations after `read_after`. Returns how many sessions have changed at the Redis.
    pub(super) fn pass(&mut self, read_after: &str, meter: &Meter) -> Result<u64, CliError> {
        self.passes += 1;
        self.counts.other_types.clear();
        let (batches, waiting) = mpsc::sync_channel::<Vec<Item>>(SENDERS);
        let (waiting, has_failed) = (Mutex::new(waiting), AtomicBool::new(false));
        let node = self.node.clone();
        let activity = thread::scope(|scope| {
            let (report, reports) = mpsc::channel();
            for _ in 0..SENDERS {
                let (sender, report) = (node.sender(), report.clone());
                let (waiting, has_failed) = (&waiting, &has_failed);
                scope.spawn(move || {
                    while let Some(items) = next(waiting) {
                        // After a failure, only take the batches, so that the reader does not wait.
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
            let read = self.read(&batches, &reports, meter);
            drop(batches);
            reports.iter().try_for_each(|sent| self.note(sent, meter))?;
            read
        })?;
        Ok(activity + self.vanished()?)
    }

    /// What has become of all keys.
    pub(super) fn finish(mut self) -> Counts {
        for known in self.known.values() {
            self.counts.add(known.became);
        }
        self.counts
    }

    fn read(
        &mut self,
        batches: &SyncSender<Vec<Item>>,
        reports: &Receiver<Sent>,
        meter: &Meter,
    ) -> Result<u64, CliError> {
        let (mut cursor, mut activity) = (b"0".to_vec(), 0);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        loop {
            let (next, keys) = self.scan(&cursor)?;
            for keys in keys.chunks(VALUES_AT_ONCE) {
                for item in self.values(keys)? {
                    if !self.is_news(&item) {
                        continue;
                    }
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
            if next == b"0" {
                let _ = batches.send(batch);
                return Ok(activity);
            }
            cursor = next;
        }
    }

    fn scan(&mut self, cursor: &[u8]) -> Result<(Vec<u8>, Vec<Vec<u8>>), CliError> {
        let pattern = self.pattern.as_bytes();
        let words: [&[u8]; 6] = [b"SCAN", cursor, b"MATCH", pattern, b"COUNT", SCAN_COUNT];
        let text = |reply: Reply| {
            let Reply::Text(text) = reply else {
                return None;
            };
            Some(text)
        };
        let page = match self.redis.ask(&words)? {
            Reply::List(mut page) if page.len() == 2 => match (page.pop(), page.pop()) {
                (Some(Reply::List(keys)), Some(Reply::Text(next))) => Some((next, keys)),
                _ => None,
            },
            _ => None,
        };
        let (next, keys) = page.ok_or_else(|| {
            CliError::Failed("the Redis does not answer SCAN as expected".to_owned())
        })?;
        Ok((next, keys.into_iter().filter_map(text).collect()))
    }

    /// The values under these keys, with their lifetimes. Counts what is no session.
    fn values(&mut self, keys: &[Vec<u8>]) -> Result<Vec<Item>, CliError> {
        let words: Vec<[&[u8]; 2]> = keys
            .iter()
            .flat_map(|key| [[&b"GET"[..], key], [b"PTTL", key]])
            .collect();
        let commands: Vec<&[&[u8]]> = words.iter().map(|words| &words[..]).collect();
        let read_at = self.clock.boot();
        let mut replies = self.redis.ask_all(&commands)?.into_iter();
        let (mut items, mut others) = (Vec::new(), Vec::new());
        for key in keys {
            let ttl_ms = |reply| match reply {
                Some(Reply::Number(ms)) => u64::try_from(ms).ok(),
                _ => None,
            };
            match (replies.next(), ttl_ms(replies.next())) {
                (Some(Reply::Text(value)), ttl_ms) => items.push(Item {
                    token: hash_of_key(key),
                    key: key.clone(),
                    value,
                    ttl_ms,
                    read_at,
                }),
                (Some(Reply::Error(said)), _) if said.starts_with("WRONGTYPE") => others.push(key),
                (Some(Reply::Error(said)), _) => {
                    return Err(CliError::Refused(format!(
                        "the Redis refuses GET: {}",
                        clean(&said)
                    )));
                }
                (Some(Reply::Long(_)), _) => self.counts.too_long += u64::from(self.passes == 1),
                // It has expired since.
                _ => {}
            }
        }
        for key in others {
            if let Reply::Text(name) = self.redis.ask(&[b"TYPE", key])? {
                let name = String::from_utf8_lossy(&name).into_owned();
                *self.counts.other_types.entry(name).or_default() += 1;
            }
        }
        Ok(items)
    }

    /// Whether a node must hear of this. Notes what was read.
    fn is_news(&mut self, item: &Item) -> bool {
        let mut hasher = DefaultHasher::new();
        item.value.hash(&mut hasher);
        let (value, pass) = (hasher.finish(), self.passes);
        let now_ms = self.clock.boot().ms_since(self.began);
        let ends_ms = item
            .ttl_ms
            .map_or(u64::MAX, |ttl_ms| now_ms.saturating_add(ttl_ms));
        let spare_ms = RENEWED_MIN_MS + item.ttl_ms.unwrap_or(0) / RENEWED_PART;
        let known = self.known.entry(item.token).or_insert(Known {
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
                    // The next pass tries again.
                    known.value = !known.value;
                }
            }
        }
        self.counts.error = error.or(self.counts.error.take());
        meter.at(self.known.len() as u64, String::new());
        Ok(())
    }

    /// Ends the sessions whose keys were deleted at the Redis. Returns how many keys that are.
    fn vanished(&mut self) -> Result<u64, CliError> {
        let now_ms = self.clock.boot().ms_since(self.began);
        let all = self.known.len();
        let (pass, counts) = (self.passes, &mut self.counts);
        let mut deleted = Vec::new();
        self.known.retain(|token, known| {
            if known.pass == pass {
                return true;
            }
            // An expired session may live on here: it may have been renewed.
            if known.ends_ms > now_ms {
                deleted.push(*token);
            }
            counts.add(known.became);
            false
        });
        if deleted.len() > VANISHED_MAX && deleted.len() > all / 2 {
            return Err(CliError::Failed(format!(
                "{} of {all} sessions have vanished from the Redis at once. If it has lost its data, the sessions here are all there is: none of \
                 them was ended. If everybody was logged out there, do the same here with `curfew session revoke`",
                deleted.len()
            )));
        }
        let sender = self.node.sender();
        for keys in deleted.chunks(BATCH_MAX) {
            self.counts.removed += sender.removed(keys)?;
        }
        Ok(deleted.len() as u64)
    }
}

impl Counts {
    fn add(&mut self, became: ImportResult) {
        let count = match became {
            ImportResult::Stored => &mut self.stored,
            ImportResult::Unchanged => &mut self.unchanged,
            ImportResult::EndedHere => &mut self.ended_here,
            ImportResult::ChangedHere => &mut self.changed_here,
            ImportResult::Revoked => &mut self.revoked,
            ImportResult::Refused | ImportResult::Retry => &mut self.refused,
        };
        *count += 1;
    }
}

fn next(waiting: &Mutex<Receiver<Vec<Item>>>) -> Option<Vec<Item>> {
    let waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
    waiting.recv().ok()
}

/// What has become of the keys so far.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Counts {
    pub(super) stored: u64,
    pub(super) unchanged: u64,
    pub(super) ended_here: u64,
    pub(super) changed_here: u64,
    pub(super) revoked: u64,
    pub(super) refused: u64,
    pub(super) too_long: u64,
    pub(super) removed: u64,
    /// Keys that hold no text, by their type.
    pub(super) other_types: BTreeMap<String, u64>,
    /// Why the first session was refused.
    pub(super) error: Option<String>,
}
