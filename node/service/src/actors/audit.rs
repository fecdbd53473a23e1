//! Queues the calls that this node has handled but not yet written to the audit log. The
//! maintenance actor flushes the queue once per second.

use super::proposer::Proposer;
use curfew_consensus::propose::{NotDone, ProposeError};
use curfew_model::command::{Command, Outcome};
use curfew_model::domain::{AuditRecord, CommandId, Timestamp};
use curfew_platform::random;
use curfew_state::AUDIT_BATCH_MAX;
use curfew_telemetry::names;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

const LOG_TARGET: &str = "curfew_api::actors::audit";

/// The maximum number of queued revocations. Any more are dropped and counted. Admin changes are
/// always queued.
const WAITING_MAX: usize = 10_000;
/// Maximum number of distinct rejections, and of distinct reads, to track. Beyond this, calls from
/// different clients are merged.
const REPEATED_MAX: usize = 200;
/// The `client` value of a record that merges several clients.
const SEVERAL: &str = "several";
/// Minimum time between entries for identical reads or rejections. Calls in between are only
/// counted, so neither a dashboard nor a flood of invalid keys can fill the audit log.
const REPEATED_MS: u64 = 600_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Audited {
    /// An admin change, which is written immediately.
    Change,
    Revocation,
    /// The start of an impersonation session. Other session starts are not audited.
    Start,
    /// An admin read. Identical reads are aggregated.
    Read,
    /// A call rejected because of its API key or scope. Identical rejections are aggregated.
    Refusal,
}

#[derive(Default)]
pub(super) struct AuditQueue {
    waiting: Mutex<WaitingCalls>,
    /// The in-flight or failed batch. Retries reuse its command ID so that the cluster can
    /// deduplicate them.
    batch: tokio::sync::Mutex<Option<(CommandId, Vec<AuditRecord>)>>,
}

#[derive(Default)]
struct WaitingCalls {
    records: Vec<AuditRecord>,
    /// Reads and rejections, keyed by the record with its time, request ID, and count cleared.
    repeated: BTreeMap<(Audited, AuditRecord), Repeated>,
    /// Whether all records should be flushed immediately.
    is_urgent: bool,
}

/// Identical calls counted since their last audit entry.
#[derive(Default)]
struct Repeated {
    count: u64,
    last_at: Timestamp,
    last_request_id: String,
    written_at: Option<Timestamp>,
}

impl AuditQueue {
    /// Queues a record. Returns whether the queue should be flushed immediately.
    pub(super) fn add(&self, kind: Audited, record: AuditRecord) -> bool {
        let mut waiting = self.lock();
        let has_room = match kind {
            Audited::Change => {
                waiting.is_urgent = true;
                true
            }
            Audited::Revocation | Audited::Start => waiting.records.len() < WAITING_MAX,
            Audited::Read | Audited::Refusal => return waiting.count(kind, record),
        };
        if has_room {
            waiting.records.push(record);
        } else {
            dropped();
        }
        waiting.is_urgent
    }

    /// Makes the next [`Self::flush`] write everything, including calls that are still being
    /// aggregated.
    pub(super) fn hurry(&self) {
        self.lock().is_urgent = true;
    }

    /// Writes pending records in batches and returns whether it succeeded. After a failure, the
    /// next flush retries the batch. Only one flush runs at a time.
    pub(super) async fn write(&self, proposer: &dyn Proposer) -> bool {
        let mut batch = self.batch.lock().await;
        loop {
            if batch.is_none() {
                let keeps_entries = proposer.view().read().audit_chain().entries_max > 0;
                let records = self.lock().batch(proposer.now(), keeps_entries);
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
                .map(|done| done.outcome)
            {
                Ok(Outcome::Refused(refusal)) => format!("{refusal:?}"),
                // The leader rejects a batch only if it records no change. Retrying it would block
                // the records of later revocations.
                Err(ProposeError::NotDone(NotDone::DiskFull)) => {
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
                target: LOG_TARGET,
                reason,
                calls = records.len(),
                "calls were not written to the audit log; the node will try again"
            );
            return false;
        }
    }

    fn lock(&self) -> MutexGuard<'_, WaitingCalls> {
        self.waiting
            .lock()
            .expect("nothing panics while it holds the waiting calls")
    }
}

impl WaitingCalls {
    /// Counts a read or rejection. Returns whether the queue should be flushed immediately.
    fn count(&mut self, kind: Audited, record: AuditRecord) -> bool {
        let (last_at, last_request_id, count) = (record.at, record.request_id, record.count);
        let mut key = (
            kind,
            AuditRecord {
                at: Timestamp::default(),
                request_id: String::new(),
                count: 0,
                ..record
            },
        );
        let different = self
            .repeated
            .keys()
            .filter(|(known, _)| *known == kind)
            .count();
        if different >= REPEATED_MAX && !self.repeated.contains_key(&key) {
            key.1.client = SEVERAL.to_owned();
            if kind == Audited::Refusal {
                (key.1.key_name, key.1.key_id) = ("-".to_owned(), None);
            }
            if different >= 2 * REPEATED_MAX && !self.repeated.contains_key(&key) {
                dropped();
                return self.is_urgent;
            }
        }
        let repeated = self.repeated.entry(key).or_default();
        *repeated = Repeated {
            count: repeated.count + count,
            last_at,
            last_request_id,
            written_at: repeated.written_at,
        };
        self.is_urgent
    }

    /// Takes the next batch, oldest records first. If audit retention is disabled, only admin calls
    /// are included, so that the audit chain still counts them.
    fn batch(&mut self, now: Timestamp, keeps_entries: bool) -> Vec<AuditRecord> {
        let is_past = |at: Timestamp| at <= now && now.ms_since(at) < REPEATED_MS;
        let mut batch = Vec::new();
        for ((_, record), repeated) in &mut self.repeated {
            if repeated.count > 0 && (self.is_urgent || !repeated.written_at.is_some_and(is_past)) {
                let (at, count) = (repeated.last_at, std::mem::take(&mut repeated.count));
                batch.push(AuditRecord {
                    at,
                    request_id: std::mem::take(&mut repeated.last_request_id),
                    count,
                    ..record.clone()
                });
                repeated.written_at = Some(now);
            }
        }
        self.repeated
            .retain(|_, repeated| repeated.count > 0 || repeated.written_at.is_some_and(is_past));
        let room = AUDIT_BATCH_MAX
            .saturating_sub(batch.len())
            .min(self.records.len());
        batch.extend(self.records.drain(..room));
        self.is_urgent &= !self.records.is_empty();
        batch.retain(|record| keeps_entries || record.path.starts_with("/admin/"));
        batch.sort_by_key(|record| record.at);
        batch
    }

    /// Returns whether another batch should be written immediately.
    fn has_more(&self) -> bool {
        self.is_urgent || self.records.len() >= AUDIT_BATCH_MAX
    }
}

pub(super) fn dropped() {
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

    fn batch(queue: &AuditQueue, now: Timestamp) -> Vec<AuditRecord> {
        queue.lock().batch(now, true)
    }

    #[test]
    fn equal_refusals_are_one_record_with_a_count() {
        let queue = AuditQueue::default();
        for n in 0..50 {
            assert!(!queue.add(Audited::Refusal, record(n)));
        }
        queue.add(
            Audited::Refusal,
            AuditRecord {
                client: "::1".to_owned(),
                ..record(7)
            },
        );
        let first = batch(&queue, NOW);
        assert_eq!(
            first
                .iter()
                .map(|it| (it.client.as_str(), it.count, it.at))
                .collect::<Vec<_>>(),
            [
                ("::1", 1, NOW.plus_ms(7)),
                ("127.0.0.1", 50, NOW.plus_ms(49))
            ]
        );
        assert_eq!(first[1].request_id, "r-49");

        queue.add(Audited::Refusal, record(60));
        queue.add(Audited::Refusal, record(61));
        assert_eq!(
            batch(&queue, NOW.plus_ms(REPEATED_MS - 1)),
            [],
            "they are still counted"
        );
        assert_eq!(
            batch(&queue, NOW.plus_ms(REPEATED_MS)),
            [AuditRecord {
                count: 2,
                ..record(61)
            }]
        );
        assert_eq!(batch(&queue, NOW.plus_ms(2 * REPEATED_MS)), []);
        assert!(queue.lock().repeated.is_empty());
    }

    #[test]
    fn change_by_an_admin_takes_everything_along() {
        let queue = AuditQueue::default();
        queue.add(Audited::Read, record(1));
        batch(&queue, NOW);
        queue.add(Audited::Read, record(2));
        assert!(!queue.add(Audited::Revocation, record(3)));
        assert!(queue.add(Audited::Change, record(4)));
        assert_eq!(batch(&queue, NOW), [record(2), record(3), record(4)]);
        assert!(!queue.lock().has_more());
    }

    #[test]
    fn full_queue_still_takes_changes_by_admins() {
        let queue = AuditQueue::default();
        for n in 0..WAITING_MAX as u64 + 5 {
            queue.add(Audited::Revocation, record(n));
            queue.add(
                Audited::Refusal,
                AuditRecord {
                    client: n.to_string(),
                    ..record(n)
                },
            );
        }
        assert_eq!(queue.lock().records.len(), WAITING_MAX);
        assert_eq!(
            queue.lock().repeated.len(),
            REPEATED_MAX + 1,
            "the others are one record"
        );
        queue.add(Audited::Read, record(1));
        assert_eq!(
            queue.lock().repeated.len(),
            REPEATED_MAX + 2,
            "refusals leave room for reads"
        );
        assert!(queue.add(Audited::Change, record(0)));
        let mut written = Vec::new();
        while queue.lock().has_more() {
            let batch = batch(&queue, NOW);
            assert!(batch.len() <= AUDIT_BATCH_MAX);
            written.extend(batch);
        }
        let others = written
            .iter()
            .find(|record| record.client == SEVERAL)
            .expect("the others are recorded");
        assert_eq!(others.count, (WAITING_MAX + 5 - REPEATED_MAX) as u64);
        assert_eq!(written.len(), WAITING_MAX + REPEATED_MAX + 3);
    }

    #[test]
    fn empty_audit_log_takes_only_admin_calls() {
        let queue = AuditQueue::default();
        queue.add(
            Audited::Revocation,
            AuditRecord {
                path: "/v1/sessions/revoke".to_owned(),
                ..record(1)
            },
        );
        queue.add(Audited::Change, record(2));
        assert_eq!(queue.lock().batch(NOW, false), [record(2)]);
    }
}
