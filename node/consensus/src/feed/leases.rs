//! Tracks the leases of verifiers that follow this node's streams, or did so recently, to determine
//! which of them may still accept a revoked session (G4).
//!
//! A stream's heartbeats renew the verifier's lease. While the stream is open, acknowledgments show
//! what the verifier has applied. Once it has closed, no acknowledgment can arrive, so the verifier
//! is counted until its last possible lease has expired. A confirmation completes early only if
//! every lease is accounted for; otherwise, it waits for the timer.
//!
//! This code is pure: time and policy are arguments. Each node is responsible only for its own
//! streams.

use super::subscribers::StaleMode;
use curfew_model::domain::LogIndex;
use curfew_platform::clock::{BootTime, DRIFT_PPM};
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Excluded, Unbounded};

/// Default number of closed streams to remember. Beyond that, the node cannot list all leases for a
/// while, and confirmations wait for the timer.
pub const GONE_MAX: usize = 16_384;
/// Number of closed streams to remember whose verifiers accept while stale. Beyond that, the stream
/// whose time ends first is dropped, and for a while the node cannot list all such verifiers. No
/// confirmation waits for them.
pub(crate) const ACCEPTING_MAX: usize = 4_096;
/// Maximum number of rows in a report, separately for bounded and unbounded verifiers; the totals
/// include all.
pub(crate) const ROWS_MAX: usize = 16;

/// The longest time that a lease under this `max_staleness` can last, milliseconds, including the
/// allowed drift of both clocks.
#[must_use]
pub fn lease_ms(max_staleness_ms: u64) -> u64 {
    max_staleness_ms.saturating_add(max_staleness_ms.div_ceil(1_000_000 / (2 * DRIFT_PPM)))
}

/// The verifiers that may hold a lease from this node.
#[derive(Debug)]
pub struct Leases {
    started: BootTime,
    gone_max: usize,
    open: HashMap<String, LeaseHolder>,
    /// The number of open streams per acknowledged index.
    acked: BTreeMap<LogIndex, usize>,
    /// Closed streams, by the end of their last lease.
    gone: BTreeMap<LeaseEnd, LeaseHolder>,
    /// Closed streams of verifiers that accept while stale, by the time when they stop accepting.
    accepting: BTreeMap<LeaseEnd, LeaseHolder>,
    closed: u64,
    /// Until this time `accepting` is incomplete, because an entry was dropped for lack of room.
    accepting_forgotten_until: BootTime,
    /// Until this time `gone` is incomplete, because an entry was dropped for lack of room.
    forgotten_until: BootTime,
}

/// The end of a lease, and a number that makes equal ends distinct.
type LeaseEnd = (BootTime, u64);

#[derive(Clone, Debug)]
struct LeaseHolder {
    key_name: String,
    accept_seconds: Option<u64>,
    acked: LogIndex,
    opened: BootTime,
}

/// Whether every verifier has applied an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AckStatus {
    /// No verifier that followed this node can accept the revoked session any more.
    Complete,
    /// A verifier with an open stream has not acknowledged the entry.
    Acks,
    /// The status is unknown until this time, because new streams may still open.
    Until(BootTime),
}

/// Why a node cannot list all leases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseCountUnknown {
    /// The process is younger than a lease: its predecessor may have given leases that have not
    /// expired.
    Young,
    /// More streams closed at once than the node remembers.
    Forgotten,
}

/// Why a verifier does not count as having acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Why {
    /// Its stream is open, but it has not acknowledged.
    Silent,
    /// Its stream has closed, and its last lease may still be valid.
    Gone,
    /// Its stream has closed, and its last lease expired during the confirmation.
    Expired,
}

/// The verifiers of one API key that have not acknowledged for the same reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WaitingVerifiers {
    /// The name of their API key.
    pub key_name: String,
    /// Why they have not acknowledged.
    pub why: Why,
    /// How long they accept while stale, seconds. No wait covers these verifiers.
    pub accept_seconds: Option<u64>,
    /// The number of verifiers.
    pub verifiers: u64,
}

/// The state of a confirmation. Each verifier counts in exactly one of the four numbers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Whether there is no verifier to wait for.
    pub complete: bool,
    /// Verifiers that have applied the entry.
    pub acked: u64,
    /// Verifiers that may accept the revoked session until their lease expires.
    pub waiting: u64,
    /// Verifiers whose lease expired during the confirmation.
    pub expired: u64,
    /// Verifiers that have not acknowledged and accept while stale: no wait is long enough.
    pub unbounded: u64,
    /// Why there may be more verifiers.
    pub doubt: Option<LeaseCountUnknown>,
    /// For how long this node has known all verifiers that accept while stale, milliseconds; 0
    /// while some are forgotten.
    pub accepting_known_ms: u64,
    /// The published index when this process first became fresh. No earlier process on this node
    /// had published more. The highest possible index until then.
    pub caught_up: LogIndex,
    /// The verifiers that have not acknowledged, by API key; at most `ROWS_MAX` rows of either
    /// kind.
    pub rows: Vec<WaitingVerifiers>,
}

impl Leases {
    /// Creates the leases of a process that started at `started`.
    #[must_use]
    pub fn new(started: BootTime, gone_max: usize) -> Self {
        let (open, acked, gone, accepting) = (
            HashMap::new(),
            BTreeMap::new(),
            BTreeMap::new(),
            BTreeMap::new(),
        );
        let never = BootTime(0);
        Self {
            started,
            gone_max,
            open,
            acked,
            gone,
            accepting,
            closed: 0,
            accepting_forgotten_until: never,
            forgotten_until: never,
        }
    }

    /// Adds the open stream of a verifier. Its start position says that the verifier has applied
    /// everything up to `has`; 0 if this node cannot use that position.
    pub fn open(
        &mut self,
        subscriber: &str,
        key_name: &str,
        mode: StaleMode,
        has: LogIndex,
        now: BootTime,
    ) {
        let accept_seconds = if let StaleMode::Accept { seconds } = mode {
            Some(seconds)
        } else {
            None
        };
        *self.acked.entry(has).or_default() += 1;
        self.open.insert(
            subscriber.to_owned(),
            LeaseHolder {
                key_name: key_name.to_owned(),
                accept_seconds,
                acked: has,
                opened: now,
            },
        );
    }

    /// The number of verifiers with an open stream: first those that refuse or ask while stale,
    /// then those that accept.
    #[must_use]
    pub(crate) fn followers(&self) -> (u64, u64) {
        let accepting = self
            .open
            .values()
            .filter(|holder| holder.accept_seconds.is_some())
            .count();
        ((self.open.len() - accepting) as u64, accepting as u64)
    }

    /// Records that a verifier has applied everything up to `index`; a lower index changes nothing.
    /// Returns the previous index, or `None` if it has no open stream.
    pub fn ack(&mut self, subscriber: &str, index: LogIndex) -> Option<LogIndex> {
        let holder = self.open.get_mut(subscriber)?;
        let before = holder.acked;
        if index > before {
            holder.acked = index;
            one_less(&mut self.acked, before);
            *self.acked.entry(index).or_default() += 1;
        }
        Some(before)
    }

    /// Moves a stream to the closed ones. All writes to it were before `now`, so the verifier can
    /// be fresh for at most one lease after `now`, under the largest `max_staleness` in force.
    pub fn close(&mut self, subscriber: &str, now: BootTime, max_staleness_ms: u64) {
        let Some(holder) = self.open.remove(subscriber) else {
            return;
        };
        one_less(&mut self.acked, holder.acked);
        self.closed += 1;
        let lease_ms = lease_ms(max_staleness_ms);
        let accept_ms = holder
            .accept_seconds
            .map(|seconds| self::lease_ms(seconds.saturating_mul(1000)));
        let ends = (
            now.plus_ms(lease_ms.saturating_add(accept_ms.unwrap_or(0))),
            self.closed,
        );
        if accept_ms.is_some() {
            sweep(&mut self.accepting, now, 0);
            self.accepting.insert(ends, holder);
            if let Some(dropped) = drop_first(&mut self.accepting, ACCEPTING_MAX) {
                self.accepting_forgotten_until = self.accepting_forgotten_until.max(dropped);
            }
        } else {
            // Keep an expired lease for one more lease time: a confirmation that started before its
            // end reports it.
            sweep(&mut self.gone, now, lease_ms);
            self.gone.insert(ends, holder);
            if let Some(dropped) = drop_first(&mut self.gone, self.gone_max) {
                self.forgotten_until = self.forgotten_until.max(dropped);
            }
        }
    }

    /// The lowest index that an open stream has acknowledged; the highest possible index if no
    /// stream is open. While it does not change, no wait for acknowledgements can end.
    #[must_use]
    pub(crate) fn lowest(&self) -> LogIndex {
        self.acked.keys().next().copied().unwrap_or(LogIndex::MAX)
    }

    /// Whether a verifier may accept at `now` a session that was revoked up to `needed`. `needed`
    /// is the last log entry with revocations that the confirmation covers; `max_staleness_ms` is
    /// the largest bound in force.
    #[must_use]
    pub fn ack_status(&self, needed: LogIndex, now: BootTime, max_staleness_ms: u64) -> AckStatus {
        if self.lowest() < needed {
            return AckStatus::Acks;
        }
        let lacking = ending_after(&self.gone, now)
            .rfind(|(_, holder)| holder.acked < needed)
            .map(|(ends, _)| ends.0);
        let known_from = self.known_from(max_staleness_ms);
        match lacking.max((known_from > now).then_some(known_from)) {
            Some(until) => AckStatus::Until(until),
            None => AckStatus::Complete,
        }
    }

    /// Like [`Self::ack_status`], with numbers and names, for a confirmation that started at
    /// `asked`.
    #[must_use]
    pub(crate) fn report(
        &self,
        needed: LogIndex,
        asked: BootTime,
        now: BootTime,
        max_staleness_ms: u64,
    ) -> Report {
        let open = self.open.values().map(|holder| (Why::Silent, holder));
        let why = |ends: &LeaseEnd| {
            if ends.0 > now {
                Why::Gone
            } else {
                Why::Expired
            }
        };
        let gone = ending_after(&self.gone, asked).map(|(ends, holder)| (why(ends), holder));
        let accepting = ending_after(&self.accepting, now).map(|(_, holder)| (Why::Gone, holder));
        let mut report = Report {
            complete: self.ack_status(needed, now, max_staleness_ms) == AckStatus::Complete,
            ..Report::default()
        };
        report.doubt = self.doubt(now, max_staleness_ms);
        report.accepting_known_ms = if self.accepting_forgotten_until > now {
            0
        } else {
            now.ms_since(self.started)
        };
        let mut rows: BTreeMap<(&str, Why, Option<u64>), u64> = BTreeMap::new();
        for (why, holder) in open.chain(gone).chain(accepting) {
            if holder.acked >= needed {
                // A verifier that connected after `asked` already counts by its earlier stream.
                report.acked += u64::from(holder.opened <= asked);
                continue;
            }
            match (holder.accept_seconds, why) {
                (Some(_), _) => report.unbounded += 1,
                (None, Why::Expired) => report.expired += 1,
                (None, Why::Silent | Why::Gone) => report.waiting += 1,
            }
            *rows
                .entry((&holder.key_name, why, holder.accept_seconds))
                .or_default() += 1;
        }
        let row =
            |((key_name, why, accept_seconds), verifiers): ((&str, Why, Option<u64>), u64)| {
                WaitingVerifiers {
                    key_name: key_name.to_owned(),
                    why,
                    accept_seconds,
                    verifiers,
                }
            };
        // Put the unbounded verifiers first and give them their own limit, because no wait covers
        // them.
        let (unbounded, others): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .partition(|((_, _, accept_seconds), _)| accept_seconds.is_some());
        report.rows = [unbounded, others]
            .into_iter()
            .flat_map(|rows| rows.into_iter().take(ROWS_MAX))
            .map(row)
            .collect();
        report
    }

    /// The time from which on every lease is known.
    fn known_from(&self, max_staleness_ms: u64) -> BootTime {
        self.started
            .plus_ms(lease_ms(max_staleness_ms))
            .max(self.forgotten_until)
    }

    fn doubt(&self, now: BootTime, max_staleness_ms: u64) -> Option<LeaseCountUnknown> {
        if self.started.plus_ms(lease_ms(max_staleness_ms)) > now {
            Some(LeaseCountUnknown::Young)
        } else {
            (self.forgotten_until > now).then_some(LeaseCountUnknown::Forgotten)
        }
    }
}

/// The entries that end after `moment`.
fn ending_after(
    gone: &BTreeMap<LeaseEnd, LeaseHolder>,
    moment: BootTime,
) -> impl DoubleEndedIterator<Item = (&LeaseEnd, &LeaseHolder)> {
    gone.range((Excluded((moment, u64::MAX)), Unbounded))
}

fn one_less(counts: &mut BTreeMap<LogIndex, usize>, index: LogIndex) {
    if let Some(count) = counts.get_mut(&index) {
        *count -= 1;
        if *count == 0 {
            counts.remove(&index);
        }
    }
}

/// Drops the entries that ended at least `keep_ms` ago.
fn sweep(gone: &mut BTreeMap<LeaseEnd, LeaseHolder>, now: BootTime, keep_ms: u64) {
    while gone
        .first_key_value()
        .is_some_and(|(ends, _)| ends.0.plus_ms(keep_ms) <= now)
    {
        gone.pop_first();
    }
}

/// If there are more than `max` entries, drops the one that ends first and returns its end.
fn drop_first(gone: &mut BTreeMap<LeaseEnd, LeaseHolder>, max: usize) -> Option<BootTime> {
    if gone.len() <= max {
        None
    } else {
        gone.pop_first().map(|(ends, _)| ends.0)
    }
}

// The replicated state also remembers earlier policies, but by cluster time, which an operator or a
// majority of clocks can change. A lease under an earlier, larger bound lasts by boot clocks. So
// this node records for each earlier bound when the last lease under it ends.

/// Number of earlier bounds that are kept apart. Beyond that, the two oldest are merged into the
/// larger bound and the later end.
const PAST_MAX: usize = 16;

/// The bound in force, and the earlier bounds that a lease may still rely on.
#[derive(Clone, Debug)]
pub struct StalenessBounds {
    present_ms: u64,
    /// Earlier bounds, oldest first, each with the end of the last lease under it.
    past: Vec<(u64, BootTime)>,
}

impl StalenessBounds {
    /// Starts with the bound in force at the start of the process.
    #[must_use]
    pub fn new(max_staleness_ms: u64) -> Self {
        Self {
            present_ms: max_staleness_ms,
            past: Vec::new(),
        }
    }

    /// Records the bound in force; the previous one ends `now`.
    pub fn note(&mut self, max_staleness_ms: u64, now: BootTime) {
        self.past.retain(|(_, until)| *until > now);
        if max_staleness_ms == self.present_ms {
            return;
        }
        self.past
            .push((self.present_ms, now.plus_ms(lease_ms(self.present_ms))));
        self.present_ms = max_staleness_ms;
        if self.past.len() > PAST_MAX {
            let (ms, until) = self.past.remove(0);
            self.past[0] = (self.past[0].0.max(ms), self.past[0].1.max(until));
        }
    }

    /// The largest bound that a lease may rely on at `now`, in milliseconds.
    #[must_use]
    pub fn at(&self, now: BootTime) -> u64 {
        self.past
            .iter()
            .filter(|(_, until)| *until > now)
            .map(|(ms, _)| *ms)
            .fold(self.present_ms, u64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> BootTime {
        BootTime(ms * 1000)
    }

    #[test]
    fn earlier_bound_counts_until_its_leases_end() {
        let mut staleness_bounds = StalenessBounds::new(10_000);
        staleness_bounds.note(10_000, at(4_000));
        staleness_bounds.note(2_000, at(5_000));
        assert_eq!(
            (
                staleness_bounds.at(at(5_000)),
                staleness_bounds.at(at(15_009)),
                staleness_bounds.at(at(15_010))
            ),
            (10_000, 10_000, 2_000)
        );
        staleness_bounds.note(30_000, at(6_000));
        assert_eq!(staleness_bounds.at(at(6_000)), 30_000);
    }

    #[test]
    fn many_changes_are_bounded_and_none_is_forgotten() {
        let mut staleness_bounds = StalenessBounds::new(60_000);
        for n in 1..=100 {
            staleness_bounds.note(2_000 + n, at(n));
        }
        assert!(staleness_bounds.past.len() <= PAST_MAX);
        assert_eq!(staleness_bounds.at(at(60_000)), 60_000);
    }
}
