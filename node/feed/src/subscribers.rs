//! Subscription parameters and the registry of open streams, which enforces the per-node and
//! per-API-key limits.

use super::ring::RingOffset;
use curfew_model::domain::{Position, SecretHash, UserGroup};
use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Per-stream state shared with the hub.
#[derive(Debug)]
pub(crate) struct Subscriber {
    /// A random ID that only the subscriber knows.
    pub(crate) id: String,
    pub(crate) key_name: String,
    key: SecretHash,
    pub(crate) verifier: Option<StaleMode>,
    pub(crate) users: Option<UserGroup>,
    ring_offset: AtomicU64,
    closed: AtomicBool,
}

impl Subscriber {
    pub(crate) fn new(id: String, subscription: &Subscription, ring_offset: RingOffset) -> Self {
        let Subscription {
            key_name,
            key,
            verifier,
            ..
        } = subscription;
        let ring_offset = AtomicU64::new(ring_offset);
        let closed = AtomicBool::new(false);
        Self {
            id,
            key_name: key_name.clone(),
            key: *key,
            verifier: *verifier,
            users: subscription.users,
            ring_offset,
            closed,
        }
    }

    pub(crate) fn set_ring_offset(&self, ring_offset: RingOffset) {
        self.ring_offset.store(ring_offset, Ordering::Relaxed);
    }

    /// Returns how far the stream has read in the ring.
    pub(crate) fn ring_offset(&self) -> RingOffset {
        self.ring_offset.load(Ordering::Relaxed)
    }

    /// Returns whether the stream was closed because its API key is no longer valid.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Returns whether this is a verifier that accepts JWTs while stale, in which case the bound on
    /// revocation delay does not apply.
    pub(crate) fn is_unbounded(&self) -> bool {
        matches!(self.verifier, Some(StaleMode::Accept { .. }))
    }
}

#[derive(Debug)]
pub(crate) struct StreamRegistry {
    subscribers: HashMap<String, Arc<Subscriber>>,
    count_by_key_name: HashMap<String, usize>,
    count_by_key_hash: HashMap<SecretHash, usize>,
    subscribers_max: usize,
    streams_per_key_max: usize,
}

impl StreamRegistry {
    pub(crate) fn new(subscribers_max: usize, streams_per_key_max: usize) -> Self {
        Self {
            subscribers: HashMap::new(),
            count_by_key_name: HashMap::new(),
            count_by_key_hash: HashMap::new(),
            subscribers_max,
            streams_per_key_max,
        }
    }

    /// Checks whether this API key may open another stream.
    pub(crate) fn check_capacity(&self, key_name: &str) -> Result<(), SubscribeError> {
        if self.subscribers.len() >= self.subscribers_max {
            return Err(SubscribeError::NodeLimitReached(self.subscribers_max));
        }
        if self
            .count_by_key_name
            .get(key_name)
            .is_some_and(|streams| *streams >= self.streams_per_key_max)
        {
            return Err(SubscribeError::ApiKeyLimitReached(self.streams_per_key_max));
        }
        Ok(())
    }

    pub(crate) fn insert(&mut self, subscriber: Arc<Subscriber>) {
        *self
            .count_by_key_name
            .entry(subscriber.key_name.clone())
            .or_default() += 1;
        *self.count_by_key_hash.entry(subscriber.key).or_default() += 1;
        self.subscribers.insert(subscriber.id.clone(), subscriber);
    }

    pub(crate) fn remove(&mut self, subscriber: &Subscriber) {
        if self.subscribers.remove(&subscriber.id).is_some() {
            decrement_count(&mut self.count_by_key_name, &subscriber.key_name);
            decrement_count(&mut self.count_by_key_hash, &subscriber.key);
        }
    }

    /// Returns the distinct API keys that have open streams.
    pub(crate) fn keys(&self) -> Vec<SecretHash> {
        self.count_by_key_hash.keys().copied().collect()
    }

    /// Marks the streams of these API keys as closed. Each stream unregisters itself when dropped.
    pub(crate) fn close_streams(&self, keys: &HashSet<SecretHash>) {
        for subscriber in self
            .subscribers
            .values()
            .filter(|subscriber| keys.contains(&subscriber.key))
        {
            subscriber.closed.store(true, Ordering::Release);
        }
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Arc<Subscriber>> {
        self.subscribers.get(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Subscriber>> {
        self.subscribers.values()
    }

    pub(crate) fn len(&self) -> usize {
        self.subscribers.len()
    }
}

fn decrement_count<K: Hash + Eq + Clone>(counts: &mut HashMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

/// What a verifier does while it is stale, that is, while it cannot prove that its data is fresh.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StaleMode {
    /// Reject every JWT.
    FailClosed,
    /// Check each JWT with a node.
    Ask,
    /// Keep accepting JWTs for a limited time. The bound on revocation delay does not apply.
    Accept { seconds: u64 },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subscription {
    /// Resume after this position; `None` sends only new revocations.
    pub after: Option<Position>,
    /// The name of the subscriber's API key.
    pub key_name: String,
    /// The API key's hash. The stream closes when the key becomes invalid.
    pub key: SecretHash,
    /// The stale mode, if the subscriber is a verifier that acknowledges revocations.
    pub verifier: Option<StaleMode>,
    /// The users visible to the subscriber, or `None` for all users.
    pub users: Option<UserGroup>,
    /// A nonce that `hello` echoes. The caller must limit its length.
    pub nonce: Option<String>,
}

/// The reason a subscription was rejected. The messages are written for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SubscribeError {
    #[error("the cluster has not formed")]
    NotFormed,
    #[error("this node is shutting down")]
    Draining,
    #[error("this node has reached its limit of {0} streams")]
    NodeLimitReached(usize),
    #[error("this API key has reached its limit of {0} streams on this node")]
    ApiKeyLimitReached(usize),
}

/// The reason an acknowledgment was rejected. The messages are written for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AckError {
    /// There is no such stream, or it belongs to another API key.
    #[error("this API key has no open stream with this subscriber id")]
    UnknownSubscriber,
    /// The index has not been published yet, so no subscriber can have applied it.
    #[error("index {acked} was acknowledged, but {last_published} is the last published index")]
    UnpublishedIndex { acked: u64, last_published: u64 },
}
