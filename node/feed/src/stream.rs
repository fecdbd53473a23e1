//! A single subscriber's stream of feed events.

use super::cursor::StreamCursor;
use super::frame::{self, RevocationFrames};
use super::freshness::FreshnessFields;
use super::hub::{Hub, RingRead};
use super::ring::{RingItem, RingOffset};
use super::subscribers::Subscriber;
use super::subscribers::{SubscribeError, Subscription};
use bytes::Bytes;
use curfew_model::domain::LogIndex;
use curfew_model::paging::page_size;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

/// Maximum number of log entries to read from the state at a time.
pub(crate) const PAGE_ENTRIES: usize = 500;
const RING_BATCH_SIZE: usize = 64;
/// How long a client may be ahead of this node before it gets a `resync`, in milliseconds. The time
/// is measured by counting heartbeats.
const AHEAD_MAX_MS: u64 = 5_000;

/// The frames for one subscriber, in order. Dropping the stream unsubscribes.
pub struct Stream {
    hub: Hub,
    subscriber: Arc<Subscriber>,
    cursor: StreamCursor,
    /// The cached result of [`Hub::min_fresh_index`].
    min_fresh_index: Option<LogIndex>,
    /// Frames that are ready to send. Holds about one page at most.
    ready: VecDeque<Bytes>,
}

impl Hub {
    /// Opens a stream.
    pub fn subscribe(&self, subscription: Subscription) -> Result<Stream, SubscribeError> {
        let start = self.register_subscriber(subscription)?;
        Ok(Stream {
            hub: self.clone(),
            subscriber: start.subscriber,
            cursor: start.cursor,
            min_fresh_index: start.min_fresh_index,
            ready: start.initial_frames.into_iter().flatten().collect(),
        })
    }
}

impl Stream {
    #[cfg(test)]
    pub fn subscriber_id(&self) -> &str {
        &self.subscriber.id
    }

    /// Makes the stream send `resync`, for example because the client claims a position that this
    /// cluster's log has never reached.
    pub fn force_resync(&mut self) {
        self.cursor.needs_resync = true;
    }

    /// Returns the next Server-Sent Event, or `None` if the node is shutting down or the stream's
    /// API key is no longer valid. After `Pending`, wait on [`Hub::signals`] before calling this
    /// again.
    pub fn try_next(&mut self) -> Poll<Option<Bytes>> {
        loop {
            if self.subscriber.is_closed() {
                return Poll::Ready(None);
            }
            if let Some(frame) = self.ready.pop_front() {
                return Poll::Ready(Some(frame));
            }
            match self.refill() {
                RefillOutcome::Progress => {}
                RefillOutcome::Idle => return Poll::Pending,
                RefillOutcome::Closed => return Poll::Ready(None),
            }
        }
    }

    #[cfg(test)]
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        let mut signals = self.hub.signals();
        loop {
            if let Poll::Ready(frame) = self.try_next() {
                return frame;
            }
            signals.next().await?;
        }
    }

    fn refill(&mut self) -> RefillOutcome {
        if self.hub.is_closed() {
            return RefillOutcome::Closed;
        }
        if self.cursor.needs_resync {
            self.resync();
        } else if let Some(end_index) = self.cursor.backlog {
            self.read_backlog(end_index);
        } else {
            return self.read_ring();
        }
        RefillOutcome::Progress
    }

    /// Reads one page of retained revocations from the state without holding the hub's lock.
    /// Concurrent deletions are detected through `revocations_floor`.
    fn read_backlog(&mut self, end_index: LogIndex) {
        let after = self.cursor.position;
        let page = {
            let state = self.hub.view().read();
            if state.revocations_floor() > after {
                None
            } else {
                Some(state.revocations_after(after, end_index, page_size(PAGE_ENTRIES)))
            }
        };
        let Some(page) = page else {
            self.cursor.needs_resync = true;
            return;
        };
        for entry in &page {
            self.push_entry(
                entry.index,
                &RevocationFrames::new(self.cursor.cluster, entry),
            );
        }
        if page.len() < page_size(PAGE_ENTRIES) {
            assert!(
                end_index >= self.cursor.position,
                "the stream is past the end of its backlog (G8)"
            );
            self.cursor.position = end_index;
            self.cursor.backlog = None;
            self.send_pending_confirm();
        }
    }

    fn push_entry(&mut self, index: LogIndex, frames: &RevocationFrames) {
        assert!(
            index > self.cursor.position,
            "stream indexes must be strictly increasing (G8)"
        );
        self.cursor.position = index;
        self.ready
            .push_back(frames.frame_for_users(self.subscriber.users));
    }

    fn read_ring(&mut self) -> RefillOutcome {
        match self
            .hub
            .read_ring(self.cursor.ring_offset, page_size(RING_BATCH_SIZE))
        {
            RingRead::Items(items) if items.is_empty() => return RefillOutcome::Idle,
            RingRead::Items(items) => self.process_items(items),
            RingRead::Lagged(last_published, head) => self.catch_up(last_published, head),
        }
        self.subscriber.set_ring_offset(self.cursor.ring_offset);
        RefillOutcome::Progress
    }

    /// Processes ring items, stopping early if one requires a resync or a backlog read.
    fn process_items(&mut self, items: Vec<RingItem>) {
        for item in items {
            self.cursor.ring_offset += 1;
            match self.mask_freshness(item) {
                RingItem::Revocation(index, frame) if index > self.cursor.position => {
                    self.push_entry(index, &frame);
                }
                RingItem::Revocation(..) => {}
                RingItem::Heartbeat(index, frame) if index >= self.cursor.position => {
                    self.cursor.position = index;
                    self.ready.push_back(frame.with_id());
                }
                RingItem::Heartbeat(_, frame) => {
                    self.ready.push_back(frame.without_id());
                    self.resync_if_ahead_too_long();
                }
                RingItem::SigningKeys(frame) | RingItem::Confirm(frame) => {
                    self.ready.push_back(frame.with_id())
                }
                RingItem::ClockRollback => self.cursor.needs_resync = true,
                RingItem::SnapshotInstalled(end_index) => {
                    self.cursor.backlog = (end_index > self.cursor.position).then_some(end_index)
                }
            }
            if self.cursor.needs_resync || self.cursor.backlog.is_some() {
                return;
            }
        }
    }

    /// Clears a heartbeat's `fresh` flag if this subscriber must not rely on it yet.
    fn mask_freshness(&mut self, item: RingItem) -> RingItem {
        let RingItem::Heartbeat(index, _) = item else {
            return item;
        };
        self.min_fresh_index = self.min_fresh_index.or_else(|| {
            self.hub
                .min_fresh_index(&self.subscriber.key_name, self.subscriber.verifier)
        });
        if self.cursor.can_report_fresh(self.min_fresh_index, index) {
            return item;
        }
        RingItem::Heartbeat(
            index,
            frame::heartbeat(
                self.cursor.cluster,
                &FreshnessFields {
                    index,
                    fresh: false,
                    ..self.hub.freshness_fields()
                },
            ),
        )
    }

    fn resync_if_ahead_too_long(&mut self) {
        self.cursor.heartbeats_while_ahead += 1;
        let waited_ms = self
            .cursor
            .heartbeats_while_ahead
            .saturating_mul(self.hub.heartbeat_ms());
        self.cursor.needs_resync = waited_ms >= AHEAD_MAX_MS;
    }

    /// Recovers from falling behind the ring by reading the missed revocations from the state.
    fn catch_up(&mut self, last_published: LogIndex, head: RingOffset) {
        self.cursor.backlog = (last_published > self.cursor.position).then_some(last_published);
        self.cursor.ring_offset = head;
        self.ready.push_back(frame::keys().with_id());
        // The dropped items may include a `confirm` frame, which must be sent after any backlog.
        self.cursor.pending_confirm = self.hub.pending_confirm_index();
        if self.cursor.backlog.is_none() {
            self.send_pending_confirm();
        }
    }

    fn send_pending_confirm(&mut self) {
        self.ready.extend(
            self.cursor
                .pending_confirm
                .take()
                .map(|index| frame::confirm(index).with_id()),
        );
    }

    fn resync(&mut self) {
        let (last_published, head) = self.hub.resync();
        let cluster = self.cursor.cluster;
        self.cursor = StreamCursor {
            cluster,
            position: last_published,
            backlog: None,
            ring_offset: head,
            needs_resync: false,
            heartbeats_while_ahead: 0,
            pending_confirm: self.hub.pending_confirm_index(),
        };
        self.subscriber.set_ring_offset(head);
        self.ready.push_back(frame::resync(cluster, last_published));
        // The skipped items may include `keys` and `confirm` frames.
        self.ready.push_back(frame::keys().with_id());
        self.send_pending_confirm();
    }
}

enum RefillOutcome {
    /// The stream made progress, so the caller should try again.
    Progress,
    /// There is nothing to send.
    Idle,
    /// The node is shutting down.
    Closed,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.hub.unsubscribe(&self.subscriber);
    }
}
