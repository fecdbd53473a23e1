//! Queues the calls that this node has handled but not yet written to the audit log. The
//! maintenance actor flushes the queue once per second.

use super::proposer::Proposer;
use curfew_consensus::propose::{NotApplied, ProposeError};
use curfew_model::command::{Command, Outcome};
use curfew_model::domain::{AuditRecord, CommandId, Timestamp};
use curfew_platform::random;
use curfew_state::AUDIT_BATCH_MAX;
use curfew_telemetry::names;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;

/// The maximum number of queued revocations. Any more are dropped and counted. Admin changes are
/// always queued.
const QUEUE_MAX: usize = 10_000;
/// Maximum number of distinct rejections, and of distinct reads, to track. Beyond this, calls from
/// different clients are merged.
const AGGREGATES_MAX: usize = 200;
/// The `client` value of a record that merges several clients.
const MULTIPLE_CLIENTS: &str = "several";
/// Minimum time between entries for identical reads or rejections. Calls in between are only
/// counted, so neither a dashboard nor a flood of invalid keys can fill the audit log.
const AGGREGATION_WINDOW_MS: u64 = 600_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AuditKind {
    /// An admin change, which is written immediately.
    Change,
    Revocation,
    /// The start of an impersonation session. Other session starts are not audited.
    Impersonation,
    /// An admin read. Identical reads are aggregated.
    Read,
    /// A call rejected because of its API key or scope. Identical rejections are aggregated.
    Rejection,
}

#[derive(Default)]
pub(super) struct AuditQueue {
    pending: Mutex<PendingRecords>,
    /// The in-flight or failed batch. Retries reuse its command ID so that the cluster can
    /// deduplicate them.
    batch: tokio::sync::Mutex<Option<(CommandId, Vec<AuditRecord>)>>,
}

#[derive(Default)]
struct PendingRecords {
    records: Vec<AuditRecord>,
    /// Reads and rejections, keyed by the record with its time, request ID, and count cleared.
    aggregates: BTreeMap<(AuditKind, AuditRecord), CallAggregate>,
    /// Whether all records should be flushed immediately.
    is_urgent: bool,
}

/// Identical calls counted since their last audit entry.
#[derive(Default)]
struct CallAggregate {
    count: u64,
    last_at: Timestamp,
    last_request_id: String,
    written_at: Option<Timestamp>,
}

impl AuditQueue {
    /// Queues a record. Returns whether the queue should be flushed immediately.
    pub(super) fn add(&self, kind: AuditKind, record: AuditRecord) -> bool {
        let mut pending = self.lock();
        let has_capacity = match kind {
            AuditKind::Change => {
                pending.is_urgent = true;
                true
            }
            AuditKind::Revocation | AuditKind::Impersonation => pending.records.len() < QUEUE_MAX,
            AuditKind::Read | AuditKind::Rejection => return pending.aggregate(kind, record),
        };
        if has_capacity {
            pending.records.push(record);
        } else {
            count_dropped_record();
        }
        pending.is_urgent
    }

    /// Makes the next [`Self::flush`] write everything, including calls that are still being
    /// aggregated.
    pub(super) fn request_full_flush(&self) {
        self.lock().is_urgent = true;
    }

    /// Writes pending records in batches and returns whether it succeeded. After a failure, the
    /// next flush retries the batch. Only one flush runs at a time.
    pub(super) async fn flush(&self, proposer: &dyn Proposer) -> bool {
        let mut batch = self.batch.lock().await;
        loop {
            if batch.is_none() {
                let retains_entries = proposer.view().read().audit_chain().entries_max > 0;
                let records = self.lock().take_batch(proposer.now(), retains_entries);
                *batch = (!records.is_empty()).then(|| (random::command_id(), records));
            }
            let Some((id, records)) = &*batch else {
                // If audit retention is disabled, a batch of only revocations ends up empty, but
                // the next batch may still contain admin changes.
                if self.lock().has_more() {
                    continue;
                } else {
                    return true;
                }
            };
            let reason = match proposer
                .propose(*id, Command::Audit(records.clone()))
                .await
                .map(|applied| applied.outcome)
            {
                Ok(Outcome::Rejected(rejection)) => format!("{rejection:?}"),
                // The leader rejects a batch only if it records no change. Retrying it would block
                // the records of later revocations.
                Err(ProposeError::NotApplied(NotApplied::DiskFull)) => {
                    metrics::counter!(names::AUDIT_DROPPED_TOTAL).increment(records.len() as u64);
                    *batch = None;
                    continue;
                }
                Err(error) => error.to_string(),
                Ok(_) => {
                    *batch = None;
                    if self.lock().has_more() {
                        continue;
                    } else {
                        return true;
                    }
                }
            };
            tracing::debug!(
                reason,
                calls = records.len(),
                "calls were not written to the audit log; the node will try again"
            );
            return false;
        }
    }

    fn lock(&self) -> MutexGuard<'_, PendingRecords> {
        self.pending.lock()
    }
}

impl PendingRecords {
    /// Counts a read or rejection. Returns whether the queue should be flushed immediately.
    fn aggregate(&mut self, kind: AuditKind, record: AuditRecord) -> bool {
        let last_at = record.at;
        let last_request_id = record.request_id;
        let count = record.count;
        let mut key = (
            kind,
            AuditRecord {
                at: Timestamp::default(),
                request_id: String::new(),
                count: 0,
                ..record
            },
        );
        let distinct_count = self
            .aggregates
            .keys()
            .filter(|(entry_kind, _)| *entry_kind == kind)
            .count();
        if distinct_count >= AGGREGATES_MAX && !self.aggregates.contains_key(&key) {
            key.1.client = MULTIPLE_CLIENTS.to_owned();
            if kind == AuditKind::Rejection {
                key.1.key_name = "-".to_owned();
                key.1.key_id = None;
            }
            if distinct_count >= 2 * AGGREGATES_MAX && !self.aggregates.contains_key(&key) {
                count_dropped_record();
                return self.is_urgent;
            }
        }
        let aggregate = self.aggregates.entry(key).or_default();
        *aggregate = CallAggregate {
            count: aggregate.count + count,
            last_at,
            last_request_id,
            written_at: aggregate.written_at,
        };
        self.is_urgent
    }

    /// Takes the next batch, oldest records first. If audit retention is disabled, only admin calls
    /// are included, so that the audit chain still counts them.
    fn take_batch(&mut self, now: Timestamp, retains_entries: bool) -> Vec<AuditRecord> {
        let is_within_window =
            |at: Timestamp| at <= now && now.ms_since(at) < AGGREGATION_WINDOW_MS;
        let mut batch = Vec::new();
        for ((_, record), aggregate) in &mut self.aggregates {
            if aggregate.count > 0
                && (self.is_urgent || !aggregate.written_at.is_some_and(is_within_window))
            {
                let at = aggregate.last_at;
                let count = std::mem::take(&mut aggregate.count);
                batch.push(AuditRecord {
                    at,
                    request_id: std::mem::take(&mut aggregate.last_request_id),
                    count,
                    ..record.clone()
                });
                aggregate.written_at = Some(now);
            }
        }
        self.aggregates.retain(|_, aggregate| {
            aggregate.count > 0 || aggregate.written_at.is_some_and(is_within_window)
        });
        let take_count = AUDIT_BATCH_MAX
            .saturating_sub(batch.len())
            .min(self.records.len());
        batch.extend(self.records.drain(..take_count));
        self.is_urgent &= !self.records.is_empty();
        batch.retain(|record| retains_entries || record.path.starts_with("/admin/"));
        batch.sort_by_key(|record| record.at);
        batch
    }

    /// Returns whether another batch should be written immediately.
    fn has_more(&self) -> bool {
        self.is_urgent || self.records.len() >= AUDIT_BATCH_MAX
    }
}

pub(super) fn count_dropped_record() {
    metrics::counter!(names::AUDIT_DROPPED_TOTAL).increment(1);
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_767_261_600_000);

    fn record(n: u64) -> AuditRecord {
        AuditRecord {
            at: NOW.plus_ms(n),
            key_name: "-".to_owned(),
            key_id: None,
            client: "127.0.0.1".to_owned(),
            method: "GET".to_owned(),
            path: "/admin/v1/policy".to_owned(),
            target: None,
            reason: None,
            request_id: format!("r-{n}"),
            status: 401,
            code: Some("api_key_invalid".to_owned()),
            count: 1,
        }
    }

    fn take_batch(queue: &AuditQueue, now: Timestamp) -> Vec<AuditRecord> {
        queue.lock().take_batch(now, true)
    }

    #[test]
    fn identical_rejections_are_aggregated() {
        let queue = AuditQueue::default();
        for n in 0..50 {
            assert!(!queue.add(AuditKind::Rejection, record(n)));
        }
        queue.add(
            AuditKind::Rejection,
            AuditRecord {
                client: "::1".to_owned(),
                ..record(7)
            },
        );
        let first = take_batch(&queue, NOW);
        assert_eq!(
            first
                .iter()
                .map(|record| (record.client.as_str(), record.count, record.at))
                .collect::<Vec<_>>(),
            [
                ("::1", 1, NOW.plus_ms(7)),
                ("127.0.0.1", 50, NOW.plus_ms(49))
            ]
        );
        assert_eq!(first[1].request_id, "r-49");

        queue.add(AuditKind::Rejection, record(60));
        queue.add(AuditKind::Rejection, record(61));
        assert_eq!(
            take_batch(&queue, NOW.plus_ms(AGGREGATION_WINDOW_MS - 1)),
            [],
            "the aggregation window is still open"
        );
        assert_eq!(
            take_batch(&queue, NOW.plus_ms(AGGREGATION_WINDOW_MS)),
            [AuditRecord {
                count: 2,
                ..record(61)
            }]
        );
        assert_eq!(
            take_batch(&queue, NOW.plus_ms(2 * AGGREGATION_WINDOW_MS)),
            []
        );
        assert!(queue.lock().aggregates.is_empty());
    }

    #[test]
    fn admin_change_flushes_all_pending_records() {
        let queue = AuditQueue::default();
        queue.add(AuditKind::Read, record(1));
        take_batch(&queue, NOW);
        queue.add(AuditKind::Read, record(2));
        assert!(!queue.add(AuditKind::Revocation, record(3)));
        assert!(queue.add(AuditKind::Change, record(4)));
        assert_eq!(take_batch(&queue, NOW), [record(2), record(3), record(4)]);
        assert!(!queue.lock().has_more());
    }

    #[test]
    fn full_queue_still_accepts_admin_changes() {
        let queue = AuditQueue::default();
        for n in 0..QUEUE_MAX as u64 + 5 {
            queue.add(AuditKind::Revocation, record(n));
            queue.add(
                AuditKind::Rejection,
                AuditRecord {
                    client: n.to_string(),
                    ..record(n)
                },
            );
        }
        assert_eq!(queue.lock().records.len(), QUEUE_MAX);
        assert_eq!(
            queue.lock().aggregates.len(),
            AGGREGATES_MAX + 1,
            "excess clients share one record"
        );
        queue.add(AuditKind::Read, record(1));
        assert_eq!(
            queue.lock().aggregates.len(),
            AGGREGATES_MAX + 2,
            "reads have a separate limit"
        );
        assert!(queue.add(AuditKind::Change, record(0)));
        let mut written = Vec::new();
        while queue.lock().has_more() {
            let batch = take_batch(&queue, NOW);
            assert!(batch.len() <= AUDIT_BATCH_MAX);
            written.extend(batch);
        }
        let merged = written
            .iter()
            .find(|record| record.client == MULTIPLE_CLIENTS)
            .expect("excess clients are recorded");
        assert_eq!(merged.count, (QUEUE_MAX + 5 - AGGREGATES_MAX) as u64);
        assert_eq!(written.len(), QUEUE_MAX + AGGREGATES_MAX + 3);
    }

    #[test]
    fn only_admin_calls_are_written_when_retention_is_disabled() {
        let queue = AuditQueue::default();
        queue.add(
            AuditKind::Revocation,
            AuditRecord {
                path: "/v1/sessions/revoke".to_owned(),
                ..record(1)
            },
        );
        queue.add(AuditKind::Change, record(2));
        assert_eq!(queue.lock().take_batch(NOW, false), [record(2)]);
    }
}
