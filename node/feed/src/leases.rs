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

/// The default limit on tracked closed streams. Beyond it, some leases are forgotten, so confirming
/// a revocation has to wait until they must have expired.
pub const CLOSED_STREAMS_MAX: usize = 16_384;
/// The limit on tracked closed streams of unbounded verifiers, which accept JWTs while stale. If it
/// is exceeded, the entry that expires first is evicted, and reports are incomplete until it would
/// have expired. Confirmations never wait for these streams.
pub(crate) const CLOSED_UNBOUNDED_MAX: usize = 4_096;
/// The row limit of a report, applied separately to bounded and unbounded verifiers. It does not
/// affect the totals.
pub(crate) const ROWS_MAX: usize = 16;

/// Returns the maximum lease duration for a given `max_staleness`, allowing for drift in both
/// clocks.
pub fn lease_ms(max_staleness_ms: u64) -> u64 {
    max_staleness_ms.saturating_add(max_staleness_ms.div_ceil(1_000_000 / (2 * DRIFT_PPM)))
}

/// The verifiers that may hold a lease from this node.
#[derive(Debug)]
pub struct Leases {
    started_at: BootTime,
    closed_max: usize,
    open: HashMap<String, LeaseHolder>,
    /// The number of open streams per acknowledged index.
    acked: BTreeMap<LogIndex, usize>,
    /// Closed streams of verifiers that don't accept JWTs while stale, ordered by lease expiry.
    closed_bounded: BTreeMap<ExpiryKey, LeaseHolder>,
    /// Disconnected verifiers that keep accepting JWTs while stale, ordered by the end of their
    /// acceptance period.
    closed_unbounded: BTreeMap<ExpiryKey, LeaseHolder>,
    close_count: u64,
    /// `closed_unbounded` is incomplete until this time because of an eviction.
    unbounded_incomplete_until: BootTime,
    /// `closed_bounded` is incomplete until this time because of an eviction.
    bounded_incomplete_until: BootTime,
}

/// A lease's expiry time, with a sequence number to break ties.
type ExpiryKey = (BootTime, u64);

#[derive(Clone, Debug)]
struct LeaseHolder {
    key_name: String,
    accept_seconds: Option<u64>,
    acked: LogIndex,
    opened_at: BootTime,
}

/// Whether every verifier has applied an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AckStatus {
    /// No current or former subscriber can still accept the revoked session.
    Complete,
    /// A verifier with an open stream has not acknowledged the entry.
    AwaitingAcks,
    /// A disconnected or unknown verifier may hold a lease until this time. Check again then,
    /// because new streams may have opened.
    WaitUntil(BootTime),
}

/// The reason a node cannot account for every lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IncompleteReason {
    /// The node started so recently that leases granted before the restart may still be valid.
    RecentlyStarted,
    /// Too many streams closed at once, so some of their leases were evicted from the table.
    Evicted,
}

/// The status of a verifier that has not acknowledged a revocation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum UnackedReason {
    /// The stream is still open.
    Unresponsive,
    /// The stream has closed, but the lease may still be valid.
    Disconnected,
    /// The stream has closed, and the lease expired during the confirmation.
    Expired,
}

/// Verifiers with a missing acknowledgment, grouped by API key and reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnackedVerifiers {
    pub key_name: String,
    pub reason: UnackedReason,
    /// How long the verifiers accept JWTs while stale. If set, waiting for their leases to expire
    /// is not enough.
    pub accept_seconds: Option<u64>,
    pub verifiers: u64,
}

/// Which verifiers have applied a revocation so far. Each is in only one of the four totals.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AckReport {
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
    pub incomplete_reason: Option<IncompleteReason>,
    /// How long this node has been tracking unbounded verifiers, or 0 if an eviction has left the
    /// list incomplete.
    pub unbounded_tracked_ms: u64,
    /// The published index when this process first became fresh, or `LogIndex::MAX` until then. The
    /// node cannot have published a higher index before it restarted.
    pub caught_up_index: LogIndex,
    /// The verifiers that have not acknowledged, grouped by API key and limited by `ROWS_MAX`.
    pub rows: Vec<UnackedVerifiers>,
}

impl Leases {
    /// Creates an empty table. `started_at` is the process start time.
    pub fn new(started_at: BootTime, closed_max: usize) -> Self {
        let open = HashMap::new();
        let acked = BTreeMap::new();
        let closed_bounded = BTreeMap::new();
        let closed_unbounded = BTreeMap::new();
        let never = BootTime(0);
        Self {
            started_at,
            closed_max,
            open,
            acked,
            closed_bounded,
            closed_unbounded,
            close_count: 0,
            unbounded_incomplete_until: never,
            bounded_incomplete_until: never,
        }
    }

    /// Registers a verifier's stream. `start_index` is the index that the verifier has already
    /// applied, or 0 if this node cannot resume from its position.
    pub fn open(
        &mut self,
        subscriber: &str,
        key_name: &str,
        mode: StaleMode,
        start_index: LogIndex,
        now: BootTime,
    ) {
        let accept_seconds = if let StaleMode::Accept { seconds } = mode {
            Some(seconds)
        } else {
            None
        };
        *self.acked.entry(start_index).or_default() += 1;
        self.open.insert(
            subscriber.to_owned(),
            LeaseHolder {
                key_name: key_name.to_owned(),
                accept_seconds,
                acked: start_index,
                opened_at: now,
            },
        );
    }

    /// Counts the connected verifiers as `(bounded, unbounded)`.
    pub fn verifier_counts(&self) -> (u64, u64) {
        let unbounded = self
            .open
            .values()
            .filter(|holder| holder.accept_seconds.is_some())
            .count();
        ((self.open.len() - unbounded) as u64, unbounded as u64)
    }

    /// Advances a verifier's acknowledged index, ignoring lower values. Returns the previous index,
    /// or `None` if the stream is not open.
    pub fn ack(&mut self, subscriber: &str, index: LogIndex) -> Option<LogIndex> {
        let holder = self.open.get_mut(subscriber)?;
        let previous = holder.acked;
        if index > previous {
            holder.acked = index;
            decrement_count(&mut self.acked, previous);
            *self.acked.entry(index).or_default() += 1;
        }
        Some(previous)
    }

    /// Marks a stream as closed. The verifier's lease can no longer be renewed, so it expires at
    /// most one lease duration after `now`. `max_staleness_ms` must be the largest bound in effect.
    pub fn close(&mut self, subscriber: &str, now: BootTime, max_staleness_ms: u64) {
        let Some(holder) = self.open.remove(subscriber) else {
            return;
        };
        decrement_count(&mut self.acked, holder.acked);
        self.close_count += 1;
        let lease_ms = lease_ms(max_staleness_ms);
        let accept_ms = holder
            .accept_seconds
            .map(|seconds| self::lease_ms(seconds.saturating_mul(1000)));
        let expiry = (
            now.plus_ms(lease_ms.saturating_add(accept_ms.unwrap_or(0))),
            self.close_count,
        );
        if accept_ms.is_some() {
            prune_expired(&mut self.closed_unbounded, now, 0);
            self.closed_unbounded.insert(expiry, holder);
            if let Some(evicted_expiry) =
                evict_if_over_limit(&mut self.closed_unbounded, CLOSED_UNBOUNDED_MAX)
            {
                self.unbounded_incomplete_until =
                    self.unbounded_incomplete_until.max(evicted_expiry);
            }
        } else {
            // Retain expired leases for one more lease duration, so that confirmations in progress
            // can still report them.
            prune_expired(&mut self.closed_bounded, now, lease_ms);
            self.closed_bounded.insert(expiry, holder);
            if let Some(evicted_expiry) =
                evict_if_over_limit(&mut self.closed_bounded, self.closed_max)
            {
                self.bounded_incomplete_until = self.bounded_incomplete_until.max(evicted_expiry);
            }
        }
    }

    /// Returns the lowest index acknowledged on any open stream, or `LogIndex::MAX` if none is
    /// open. Callers waiting for acknowledgments only need to wake when this changes.
    pub fn min_acked(&self) -> LogIndex {
        self.acked.keys().next().copied().unwrap_or(LogIndex::MAX)
    }

    /// Checks whether any verifier may still accept a session revoked at or before
    /// `required_index`, the last revocation that the confirmation covers. `max_staleness_ms` must
    /// be the largest bound in effect.
    pub fn ack_status(
        &self,
        required_index: LogIndex,
        now: BootTime,
        max_staleness_ms: u64,
    ) -> AckStatus {
        if self.min_acked() < required_index {
            return AckStatus::AwaitingAcks;
        }
        let last_unacked_expiry = leases_expiring_after(&self.closed_bounded, now)
            .rfind(|(_, holder)| holder.acked < required_index)
            .map(|(expiry, _)| expiry.0);
        let incomplete_until = self.incomplete_until(max_staleness_ms);
        match last_unacked_expiry.max((incomplete_until > now).then_some(incomplete_until)) {
            Some(until) => AckStatus::WaitUntil(until),
            None => AckStatus::Complete,
        }
    }

    /// Like [`Self::ack_status`], but includes verifier counts and API key names.
    pub fn report(
        &self,
        required_index: LogIndex,
        requested_at: BootTime,
        now: BootTime,
        max_staleness_ms: u64,
    ) -> AckReport {
        let open = self
            .open
            .values()
            .map(|holder| (UnackedReason::Unresponsive, holder));
        let closed_reason = |expiry: &ExpiryKey| {
            if expiry.0 > now {
                UnackedReason::Disconnected
            } else {
                UnackedReason::Expired
            }
        };
        let closed_bounded = leases_expiring_after(&self.closed_bounded, requested_at)
            .map(|(expiry, holder)| (closed_reason(expiry), holder));
        let closed_unbounded = leases_expiring_after(&self.closed_unbounded, now)
            .map(|(_, holder)| (UnackedReason::Disconnected, holder));
        let mut report = AckReport {
            complete: self.ack_status(required_index, now, max_staleness_ms) == AckStatus::Complete,
            ..AckReport::default()
        };
        report.incomplete_reason = self.incomplete_reason(now, max_staleness_ms);
        report.unbounded_tracked_ms = if self.unbounded_incomplete_until > now {
            0
        } else {
            now.ms_since(self.started_at)
        };
        let mut rows: BTreeMap<(&str, UnackedReason, Option<u64>), u64> = BTreeMap::new();
        for (reason, holder) in open.chain(closed_bounded).chain(closed_unbounded) {
            if holder.acked >= required_index {
                // A verifier that connected after the request is already counted under its previous
                // stream.
                report.acked += u64::from(holder.opened_at <= requested_at);
                continue;
            }
            match (holder.accept_seconds, reason) {
                (Some(_), _) => report.unbounded += 1,
                (None, UnackedReason::Expired) => report.expired += 1,
                (None, UnackedReason::Unresponsive | UnackedReason::Disconnected) => {
                    report.waiting += 1
                }
            }
            *rows
                .entry((&holder.key_name, reason, holder.accept_seconds))
                .or_default() += 1;
        }
        let to_row = |((key_name, reason, accept_seconds), verifiers): (
            (&str, UnackedReason, Option<u64>),
            u64,
        )| {
            UnackedVerifiers {
                key_name: key_name.to_owned(),
                reason,
                accept_seconds,
                verifiers,
            }
        };
        // Unbounded verifiers keep accepting the revoked session even after their lease expires.
        // List them first, with a separate row limit, so that other rows cannot crowd them out.
        let (unbounded, bounded): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .partition(|((_, _, accept_seconds), _)| accept_seconds.is_some());
        report.rows = [unbounded, bounded]
            .into_iter()
            .flat_map(|rows| rows.into_iter().take(ROWS_MAX))
            .map(to_row)
            .collect();
        report
    }

    /// Returns the time until which leases missing from the table may still be valid.
    fn incomplete_until(&self, max_staleness_ms: u64) -> BootTime {
        self.started_at
            .plus_ms(lease_ms(max_staleness_ms))
            .max(self.bounded_incomplete_until)
    }

    fn incomplete_reason(&self, now: BootTime, max_staleness_ms: u64) -> Option<IncompleteReason> {
        if self.started_at.plus_ms(lease_ms(max_staleness_ms)) > now {
            Some(IncompleteReason::RecentlyStarted)
        } else {
            (self.bounded_incomplete_until > now).then_some(IncompleteReason::Evicted)
        }
    }
}

fn leases_expiring_after(
    leases: &BTreeMap<ExpiryKey, LeaseHolder>,
    time: BootTime,
) -> impl DoubleEndedIterator<Item = (&ExpiryKey, &LeaseHolder)> {
    leases.range((Excluded((time, u64::MAX)), Unbounded))
}

fn decrement_count(counts: &mut BTreeMap<LogIndex, usize>, index: LogIndex) {
    if let Some(count) = counts.get_mut(&index) {
        *count -= 1;
        if *count == 0 {
            counts.remove(&index);
        }
    }
}

/// Removes the leases that expired at least `retention_ms` ago.
fn prune_expired(leases: &mut BTreeMap<ExpiryKey, LeaseHolder>, now: BootTime, retention_ms: u64) {
    while leases
        .first_key_value()
        .is_some_and(|(expiry, _)| expiry.0.plus_ms(retention_ms) <= now)
    {
        leases.pop_first();
    }
}

/// If there are more than `max` leases, evicts the one that expires first and returns its expiry.
fn evict_if_over_limit(
    leases: &mut BTreeMap<ExpiryKey, LeaseHolder>,
    max: usize,
) -> Option<BootTime> {
    if leases.len() <= max {
        None
    } else {
        leases.pop_first().map(|(expiry, _)| expiry.0)
    }
}

// The replicated state also records previous policies, but in cluster time, which an operator or a
// majority of clocks can change. Leases are measured on boot clocks, so each node separately tracks
// when the leases granted under each previous bound expire.

/// Maximum number of previous `max_staleness` values to track. Beyond that, the two oldest are
/// merged, keeping the larger value and the later expiry.
const PREVIOUS_BOUNDS_MAX: usize = 16;

/// The current `max_staleness`, and previous values that a lease may still rely on.
#[derive(Clone, Debug)]
pub struct StalenessBounds {
    current_ms: u64,
    /// Previous bounds, oldest first, each paired with the expiry of its last lease.
    previous: Vec<(u64, BootTime)>,
}

impl StalenessBounds {
    pub fn new(max_staleness_ms: u64) -> Self {
        Self {
            current_ms: max_staleness_ms,
            previous: Vec::new(),
        }
    }

    /// Replaces the current bound as of `now`.
    pub fn update(&mut self, max_staleness_ms: u64, now: BootTime) {
        self.previous.retain(|(_, until)| *until > now);
        if max_staleness_ms == self.current_ms {
            return;
        }
        self.previous
            .push((self.current_ms, now.plus_ms(lease_ms(self.current_ms))));
        self.current_ms = max_staleness_ms;
        if self.previous.len() > PREVIOUS_BOUNDS_MAX {
            let (ms, until) = self.previous.remove(0);
            self.previous[0] = (self.previous[0].0.max(ms), self.previous[0].1.max(until));
        }
    }

    /// Returns the largest `max_staleness` whose leases may be valid at `now`, in milliseconds.
    pub fn effective_bound(&self, now: BootTime) -> u64 {
        self.previous
            .iter()
            .filter(|(_, until)| *until > now)
            .map(|(ms, _)| *ms)
            .fold(self.current_ms, u64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> BootTime {
        BootTime(ms * 1000)
    }

    #[test]
    fn previous_bound_applies_until_its_leases_expire() {
        let mut staleness_bounds = StalenessBounds::new(10_000);
        staleness_bounds.update(10_000, at(4_000));
        staleness_bounds.update(2_000, at(5_000));
        assert_eq!(
            (
                staleness_bounds.effective_bound(at(5_000)),
                staleness_bounds.effective_bound(at(15_009)),
                staleness_bounds.effective_bound(at(15_010))
            ),
            (10_000, 10_000, 2_000)
        );
        staleness_bounds.update(30_000, at(6_000));
        assert_eq!(staleness_bounds.effective_bound(at(6_000)), 30_000);
    }

    #[test]
    fn history_overflow_preserves_largest_bound() {
        let mut staleness_bounds = StalenessBounds::new(60_000);
        for n in 1..=100 {
            staleness_bounds.update(2_000 + n, at(n));
        }
        assert!(staleness_bounds.previous.len() <= PREVIOUS_BOUNDS_MAX);
        assert_eq!(staleness_bounds.effective_bound(at(60_000)), 60_000);
    }
}
