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

/// The default limit on tracked closed streams. If it is exceeded, the lease table is temporarily
/// incomplete and confirmations wait for the timer.
pub const GONE_MAX: usize = 16_384;
/// The limit on tracked closed streams of unbounded verifiers, which accept JWTs while stale. If it
/// is exceeded, the entry that expires first is evicted, and reports are incomplete until it would
/// have expired. Confirmations never wait for these streams.
pub(crate) const ACCEPTING_MAX: usize = 4_096;
/// The row limit of a report, applied separately to bounded and unbounded verifiers. It does not
/// affect the totals.
pub(crate) const ROWS_MAX: usize = 16;

/// Returns the maximum lease duration for a given `max_staleness`, allowing for drift in both
/// clocks.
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
    /// Closed streams of bounded verifiers, ordered by lease expiry.
    gone: BTreeMap<LeaseEnd, LeaseHolder>,
    /// Closed streams of unbounded verifiers, ordered by when they stop accepting JWTs.
    accepting: BTreeMap<LeaseEnd, LeaseHolder>,
    closed: u64,
    /// `closed_unbounded` is incomplete until this time because of an eviction.
    accepting_forgotten_until: BootTime,
    /// `closed_bounded` is incomplete until this time because of an eviction.
    forgotten_until: BootTime,
}

/// A lease's expiry time, with a sequence number to break ties.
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
    /// No current or former subscriber can still accept the revoked session.
    Complete,
    /// A verifier with an open stream has not acknowledged the entry.
    Acks,
    /// A disconnected or unknown verifier may hold a lease until this time. Check again then,
    /// because new streams may have opened.
    Until(BootTime),
}

/// The reason a node cannot account for every lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseCountUnknown {
    /// The node started so recently that leases granted before the restart may still be valid.
    Young,
    /// Too many streams closed at once, so some of their leases were evicted from the table.
    Forgotten,
}

/// The status of a verifier that has not acknowledged a revocation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Why {
    /// The stream is still open.
    Silent,
    /// The stream has closed, but the lease may still be valid.
    Gone,
    /// The stream has closed, and the lease expired during the confirmation.
    Expired,
}

/// Verifiers with a missing acknowledgment, grouped by API key and reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WaitingVerifiers {
    pub key_name: String,
    pub why: Why,
    /// How long the verifiers accept JWTs while stale. If set, waiting for their leases to expire
    /// is not enough.
    pub accept_seconds: Option<u64>,
    pub verifiers: u64,
}

/// The progress of a confirmation. Each verifier is counted in only one of the four totals.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// True if no verifiers remain to wait for.
    pub complete: bool,
    /// Verifiers that have applied the entry.
    pub acked: u64,
    /// Verifiers that may accept the revoked session until their lease expires.
    pub waiting: u64,
    /// Verifiers whose lease expired during the confirmation.
    pub expired: u64,
    /// Verifiers that have not acknowledged and keep accepting JWTs after their lease expires.
    pub unbounded: u64,
    /// Set if the totals may be missing some verifiers.
    pub doubt: Option<LeaseCountUnknown>,
    /// How long this node has been tracking unbounded verifiers, or 0 if an eviction has left the
    /// list incomplete.
    pub accepting_known_ms: u64,
    /// The published index when this process first became fresh, or `LogIndex::MAX` until then. The
    /// node cannot have published a higher index before it restarted.
    pub caught_up: LogIndex,
    /// The verifiers that have not acknowledged, grouped by API key and limited by `ROWS_MAX`.
    pub rows: Vec<WaitingVerifiers>,
}

impl Leases {
    /// Creates an empty table. `started_at` is the process start time.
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

    /// Registers a verifier's stream. `start_index` is the index that the verifier has already
    /// applied, or 0 if this node cannot resume from its position.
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

    /// Counts the connected verifiers as `(bounded, unbounded)`.
    #[must_use]
    pub(crate) fn followers(&self) -> (u64, u64) {
        let accepting = self
            .open
            .values()
            .filter(|holder| holder.accept_seconds.is_some())
            .count();
        ((self.open.len() - accepting) as u64, accepting as u64)
    }

    /// Advances a verifier's acknowledged index, ignoring lower values. Returns the previous index,
    /// or `None` if the stream is not open.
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

    /// Marks a stream as closed. The verifier's lease can no longer be renewed, so it expires at
    /// most one lease duration after `now`. `max_staleness_ms` must be the largest bound in effect.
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
            // Retain expired leases for one more lease duration, so that confirmations in progress
            // can still report them.
            sweep(&mut self.gone, now, lease_ms);
            self.gone.insert(ends, holder);
            if let Some(dropped) = drop_first(&mut self.gone, self.gone_max) {
                self.forgotten_until = self.forgotten_until.max(dropped);
            }
        }
    }

    /// Returns the lowest index acknowledged on any open stream, or `LogIndex::MAX` if none is
    /// open. Callers waiting for acknowledgments only need to wake when this changes.
    #[must_use]
    pub(crate) fn lowest(&self) -> LogIndex {
        self.acked.keys().next().copied().unwrap_or(LogIndex::MAX)
    }

    /// Checks whether any verifier may still accept a session revoked at or before
    /// `required_index`, the last revocation that the confirmation covers. `max_staleness_ms` must
    /// be the largest bound in effect.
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

    /// Like [`Self::ack_status`], but includes verifier counts and API key names.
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
                // A verifier that connected after the request is already counted under its previous
                // stream.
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
        // List unbounded verifiers first, with a separate limit, because waiting does not stop them
        // from accepting the session.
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

    /// Returns the time until which leases missing from the table may still be valid.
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

/// Removes the leases that expired at least `retention_ms` ago.
fn sweep(gone: &mut BTreeMap<LeaseEnd, LeaseHolder>, now: BootTime, keep_ms: u64) {
    while gone
        .first_key_value()
        .is_some_and(|(ends, _)| ends.0.plus_ms(keep_ms) <= now)
    {
        gone.pop_first();
    }
}

/// If there are more than `max` leases, evicts the one that expires first and returns its expiry.
fn drop_first(gone: &mut BTreeMap<LeaseEnd, LeaseHolder>, max: usize) -> Option<BootTime> {
    if gone.len() <= max {
        None
    } else {
        gone.pop_first().map(|(ends, _)| ends.0)
    }
}

// The replicated state also records previous policies, but in cluster time, which an operator or a
// majority of clocks can change. Leases are measured on boot clocks, so each node separately tracks
// when the leases granted under each previous bound expire.

/// Maximum number of previous bounds to track. Beyond that, the two oldest are merged, keeping the
/// larger bound and the later expiry.
const PAST_MAX: usize = 16;

/// The current `max_staleness`, and previous values that a lease may still rely on.
#[derive(Clone, Debug)]
pub struct StalenessBounds {
    present_ms: u64,
    /// Previous bounds, oldest first, each paired with the expiry of its last lease.
    past: Vec<(u64, BootTime)>,
}

impl StalenessBounds {
    #[must_use]
    pub fn new(max_staleness_ms: u64) -> Self {
        Self {
            present_ms: max_staleness_ms,
            past: Vec::new(),
        }
    }

    /// Replaces the current bound as of `now`.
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

    /// Returns the largest bound that a lease may rely on at `now`, in milliseconds.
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
