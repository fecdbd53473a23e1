//! The leader runs one task per webhook, so an unresponsive receiver does not delay the others.
//!
//! A task sends messages sequentially and commits its cursor later. A new leader resumes from the
//! committed cursor, so a receiver may get a message twice, but first deliveries are always in
//! order.

use super::message::{NextDelivery, OutgoingMessage, SendError};
use crate::outbound::OutboundError;
use crate::service::Service;
use crate::write::propose_as_node;
use curfew_model::command::{Command, NoteDelivery, PeriodicTask, SWEEP_ENTRY_MAX};
use curfew_model::domain::{LogIndex, Webhook};
use curfew_platform::clock::wait::{self, Deadline};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinHandle;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a task commits its cursor. It commits sooner if its progress would not fit in one log
/// entry.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the node stops.
pub async fn send_while_leading(node: Weak<Service>) {
    // Tasks are keyed by `changed_at`, so updating a webhook restarts its task and cancels any
    // backoff.
    let mut tasks = BTreeMap::<LogIndex, JoinHandle<Option<()>>>::new();
    while let Some(node) = node.upgrade() {
        let mut active: Vec<_> = node.cluster.view().read().webhooks().cloned().collect();
        active.retain(|webhook| webhook.is_active() && !node.is_draining() && may_send(&node));
        tasks.retain(|changed_at, task| {
            let should_keep = !task.is_finished()
                && active
                    .iter()
                    .any(|webhook| webhook.changed_at == *changed_at);
            if !should_keep {
                task.abort();
            }
            should_keep
        });
        for webhook in active {
            tasks.entry(webhook.changed_at).or_insert_with(|| {
                let sender = WebhookSender::new(node.clone(), webhook);
                tokio::task::spawn_local(sender.run())
            });
        }
        drop(node);
        wait::sleep(CHECK_INTERVAL).await;
    }
    tasks.values().for_each(JoinHandle::abort);
}

fn may_send(service: &Service) -> bool {
    service.actors.is_task_enabled(PeriodicTask::SendWebhooks)
        && service.cluster.is_leader()
        && service.cluster.freshness().fresh
}

/// Returns a quarter of the outage's duration or the receiver's `Retry-After`, whichever is longer,
/// clamped to between 1 s and 5 minutes. Delivery therefore resumes quickly after a short outage.
fn retry_delay(failing_ms: u64, error: &SendError) -> Duration {
    let retry_after_ms = match error {
        SendError::Request(OutboundError::RetryAfter { seconds, .. }) => {
            seconds.saturating_mul(1_000)
        }
        _ => 0,
    };
    Duration::from_millis((failing_ms / 4).max(retry_after_ms).clamp(1_000, 300_000))
}

struct WebhookSender {
    service: Arc<Service>,
    webhook: Arc<Webhook>,
    progress: NoteDelivery,
    /// IDs of the current entry's messages that the receiver has accepted.
    delivered_ids: Vec<String>,
    /// The number of deliveries since the last commit.
    uncommitted: u64,
    next_commit: Deadline,
}

impl WebhookSender {
    fn new(service: Arc<Service>, webhook: Arc<Webhook>) -> Self {
        Self {
            progress: NoteDelivery {
                webhook: webhook.index,
                cursor: webhook.cursor,
                ..NoteDelivery::default()
            },
            service,
            webhook,
            delivered_ids: Vec::new(),
            uncommitted: 0,
            next_commit: Deadline::after(Duration::ZERO),
        }
    }

    /// Runs until this node may no longer send, or a commit fails.
    async fn run(mut self) -> Option<()> {
        let service = self.service.clone();
        let mut failing_since = None;
        loop {
            // Subscribe before checking, so that no revocation is missed.
            let next_revocation = service.actors.next_revocation();
            match self.next_batch()? {
                None => drop(wait::timeout(CHECK_INTERVAL, next_revocation).await),
                Some((messages, progress)) => match self.send(messages).await {
                    Ok(()) => {
                        self.progress = progress;
                        failing_since = None;
                        self.uncommitted += 1;
                    }
                    Err(error) => {
                        let now = service.clock.boot();
                        if failing_since.is_none() {
                            tracing::warn!(webhook = self.webhook.name, %error, "webhook delivery is failing");
                        }
                        let failing_ms = now.ms_since(*failing_since.get_or_insert(now));
                        let delay = retry_delay(failing_ms, &error);
                        self.commit(Some(error)).await?;
                        wait::sleep(delay).await;
                    }
                },
            }
            let is_due = self.uncommitted > 0 && self.next_commit.has_passed();
            if is_due || self.uncommitted == SWEEP_ENTRY_MAX {
                self.commit(None).await?;
            }
        }
    }

    /// Returns the next messages, if any, and the progress after their delivery. An outer `None`
    /// stops the task.
    #[expect(clippy::option_option, reason = "the outer `None` stops `run`")]
    fn next_batch(&mut self) -> Option<Option<(Vec<OutgoingMessage>, NoteDelivery)>> {
        let cluster = may_send(&self.service).then(|| self.service.cluster.cluster_id())??;
        let now = self.service.cluster.now();
        let state = self.service.cluster.view().read();
        let webhook = state.webhook(&self.webhook.name);
        self.webhook = webhook
            .filter(|webhook| webhook.index == self.progress.webhook && webhook.is_active())?
            .clone();
        let next = OutgoingMessage::next((cluster, now), &state, &self.webhook, &self.progress);
        Some(next.map(|(step, messages)| {
            let mut progress = self.progress.clone();
            match step {
                NextDelivery::Gap(through) => progress.dropped_through = Some(through),
                NextDelivery::Entry(index) => progress.cursor = index,
            }
            (messages, progress)
        }))
    }

    /// Skips messages that were already accepted. Otherwise a rate-limited receiver might never get
    /// the last one.
    async fn send(&mut self, mut messages: Vec<OutgoingMessage>) -> Result<(), SendError> {
        messages.retain(|message| !self.delivered_ids.contains(&message.id));
        for message in messages {
            let id = message.id.clone();
            message.send(&self.service, &self.webhook).await?;
            self.delivered_ids.push(id);
        }
        self.delivered_ids.clear();
        Ok(())
    }

    async fn commit(&mut self, error: Option<SendError>) -> Option<()> {
        let cluster = &self.service.cluster;
        let report = NoteDelivery {
            is_gone: matches!(error, Some(SendError::Request(OutboundError::Status(410)))),
            error: error.map(|error| format!("node {}: {error}", cluster.node_id())),
            ..self.progress.clone()
        };
        let result = propose_as_node(cluster, Command::NoteDelivery(report)).await;
        self.uncommitted = 0;
        self.next_commit = Deadline::after(COMMIT_INTERVAL);
        result
            .inspect_err(|error| tracing::debug!(%error, "the cursor of a webhook was not stored"))
            .ok()
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_can_only_increase_delay() {
        let delay = |failing_ms, seconds| {
            let error = OutboundError::RetryAfter {
                status: 429,
                seconds,
            };
            retry_delay(failing_ms, &error.into()).as_secs()
        };
        assert_eq!((delay(0, 0), delay(0, 7), delay(80_000, 7)), (1, 7, 20));
        assert_eq!(delay(0, u64::MAX), 300);
    }
}
