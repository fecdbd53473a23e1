//! A single subscriber's stream of feed events.

use super::cursor::StreamCursor;
use super::frame;
use super::freshness_fields::FreshnessFields;
use super::hub::{Hub, Look};
use super::ring::{Place, RingItem};
use super::subscribers::Subscriber;
use super::subscribers::{SubscribeError, Subscription};
use crate::machine::page_size;
use bytes::Bytes;
use curfew_model::domain::{LogIndex, RevocationEntry};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

/// Maximum number of log entries to read from the state at a time.
pub(super) const PAGE_ENTRIES: usize = 500;
const LOOK_ITEMS: usize = 64;
/// How long a client may be ahead of this node before it gets a `resync`, in milliseconds. The time
/// is measured by counting heartbeats.
const AHEAD_MAX_MS: u64 = 5_000;

/// The frames for one subscriber, in order. Dropping the stream unsubscribes.
pub struct Stream {
    hub: Hub,
    me: Arc<Subscriber>,
    course: StreamCursor,
    /// The cached result of [`Hub::min_fresh_index`].
    fresh_from: Option<LogIndex>,
    /// Frames that are ready to send. Holds about one page at most.
    ready: VecDeque<Bytes>,
}

impl Hub {
    /// Opens a stream.
    ///
    /// # Errors
    /// See [`SubscribeError`].
    pub fn subscribe(&self, subscription: Subscription) -> Result<Stream, SubscribeError> {
        let start = self.admit(subscription)?;
        Ok(Stream {
            hub: self.clone(),
            me: start.me,
            course: start.course,
            fresh_from: start.fresh_from,
            ready: start.first.into_iter().flatten().collect(),
        })
    }
}

impl Stream {
    #[cfg(test)]
    #[must_use]
    pub(crate) fn subscriber(&self) -> &str {
        &self.me.id
    }

    /// Makes the stream send `resync`. Used when the client claims a position that this cluster's
    /// log has never reached.
    pub fn lead_back(&mut self) {
        self.course.lost = true;
    }

    /// Returns the next Server-Sent Event, or `None` if the node is shutting down or the stream's
    /// API key is no longer valid. After `Pending`, wait on [`Hub::signals`] before calling this
    /// again.
    pub fn try_next(&mut self) -> Poll<Option<Bytes>> {
        loop {
            if self.me.is_ended() {
                return Poll::Ready(None);
            }
            if let Some(frame) = self.ready.pop_front() {
                return Poll::Ready(Some(frame));
            }
            match self.refill() {
                Refill::Again => {}
                Refill::Nothing => return Poll::Pending,
                Refill::Closed => return Poll::Ready(None),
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

    fn refill(&mut self) -> Refill {
        if self.hub.is_closed() {
            return Refill::Closed;
        }
        if self.course.lost {
            self.resync();
        } else if let Some(upto) = self.course.backlog {
            self.read_state(upto);
        } else {
            return self.read_ring();
        }
        Refill::Again
    }

    /// Reads one page of retained revocations from the state without holding the hub's lock.
    /// Concurrent deletions are detected through `revocations_floor`.
    fn read_state(&mut self, upto: LogIndex) {
        let after = self.course.position;
        let page = {
            let state = self.hub.view().read();
            if state.revocations_floor() > after {
                None
            } else {
                Some(state.revocations_after(after, upto, page_size(PAGE_ENTRIES)))
            }
        };
        let Some(page) = page else {
            return self.course.lost = true;
        };
        let changes = self.me.knows_changes;
        for entry in page.iter().filter(|entry| changes || !entry.is_change()) {
            self.push_entry(entry);
        }
        if page.len() < page_size(PAGE_ENTRIES) {
            assert!(
                upto >= self.course.position,
                "a backlog ends before its stream (G8)"
            );
            self.course.position = upto;
            self.course.backlog = None;
            self.tell_confirm();
        }
    }

    fn push_entry(&mut self, entry: &RevocationEntry) {
        assert!(
            entry.index > self.course.position,
            "a stream goes back, or repeats an entry (G8)"
        );
        self.course.position = entry.index;
        let seen = self.me.users.map(|users| entry.seen_by(users));
        let frame = frame::revocation(self.course.cluster, seen.as_ref().unwrap_or(entry));
        self.ready.push_back(frame.with_id());
    }

    fn read_ring(&mut self) -> Refill {
        match self
            .hub
            .items_from(self.course.place, page_size(LOOK_ITEMS))
        {
            Look::Items(items) if items.is_empty() => return Refill::Nothing,
            Look::Items(items) => self.take(items),
            Look::Overtaken(reported, head) => self.catch_up(reported, head),
        }
        self.me.read_up_to(self.course.place);
        Refill::Again
    }

    /// Processes ring items, stopping early if one requires a resync or a backlog read.
    fn take(&mut self, items: Vec<RingItem>) {
        for item in items {
            self.course.place += 1;
            match self.guarded(item) {
                RingItem::Change(..) if !self.me.knows_changes => {}
                RingItem::Revocation(index, frame) | RingItem::Change(index, frame)
                    if index > self.course.position =>
                {
                    self.course.position = index;
                    self.ready.push_back(frame.seen_by(self.me.users));
                }
                RingItem::Revocation(..) | RingItem::Change(..) => {}
                RingItem::Heartbeat(index, frame) if index >= self.course.position => {
                    self.course.position = index;
                    self.ready.push_back(frame.with_id());
                }
                RingItem::Heartbeat(_, frame) => {
                    self.ready.push_back(frame.without_id());
                    self.count_beat_ahead();
                }
                RingItem::SigningKeys(frame) | RingItem::Confirm(frame) => {
                    self.ready.push_back(frame.with_id())
                }
                RingItem::SetBack => self.course.lost = true,
                RingItem::Installed(upto) => {
                    self.course.backlog = (upto > self.course.position).then_some(upto)
                }
            }
            if self.course.lost || self.course.backlog.is_some() {
                return;
            }
        }
    }

    /// Clears a heartbeat's `fresh` flag if this subscriber must not rely on it yet.
    fn guarded(&mut self, item: RingItem) -> RingItem {
        let RingItem::Heartbeat(index, _) = item else {
            return item;
        };
        self.fresh_from = self
            .fresh_from
            .or_else(|| self.hub.fresh_from(&self.me.key_name, self.me.verifier));
        if self.course.may_hear_fresh(self.fresh_from, index) {
            return item;
        }
        RingItem::Heartbeat(
            index,
            frame::heartbeat(
                self.course.cluster,
                &FreshnessFields {
                    index,
                    fresh: false,
                    ..self.hub.freshness_fields()
                },
            ),
        )
    }

    fn count_beat_ahead(&mut self) {
        self.course.beats_ahead += 1;
        let waited_ms = self
            .course
            .beats_ahead
            .saturating_mul(self.hub.heartbeat_ms());
        self.course.lost = waited_ms >= AHEAD_MAX_MS;
    }

    /// Recovers from falling behind the ring by reading the missed revocations from the state.
    fn catch_up(&mut self, reported: LogIndex, head: Place) {
        self.course.backlog = (reported > self.course.position).then_some(reported);
        self.course.place = head;
        self.ready.push_back(frame::keys().with_id());
        // The dropped items may include a `confirm` frame, which must be sent after any backlog.
        self.course.confirm = self.hub.confirming();
        if self.course.backlog.is_none() {
            self.tell_confirm();
        }
    }

    fn tell_confirm(&mut self) {
        self.ready.extend(
            self.course
                .confirm
                .take()
                .map(|index| frame::confirm(index).with_id()),
        );
    }

    fn resync(&mut self) {
        let (reported, head) = self.hub.resync();
        let cluster = self.course.cluster;
        self.course = StreamCursor {
            cluster,
            position: reported,
            backlog: None,
            place: head,
            lost: false,
            beats_ahead: 0,
            confirm: self.hub.confirming(),
        };
        self.me.read_up_to(head);
        self.ready.push_back(frame::resync(cluster, reported));
        // The skipped items may include `keys` and `confirm` frames.
        self.ready.push_back(frame::keys().with_id());
        self.tell_confirm();
    }
}

enum Refill {
    /// The stream made progress, so the caller should try again.
    Again,
    /// There is nothing to send.
    Nothing,
    /// The node is shutting down.
    Closed,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.hub.leave(&self.me);
    }
}
