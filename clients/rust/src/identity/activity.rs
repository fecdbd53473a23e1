//! Reports the requests that carry only a JWT, so that they also reset the idle timeout.

use super::cache::{Cache, TokenHash};
use super::jwt::Jwt;
use super::schedule::{self, DueTime};
use crate::{Client, ErrorKind};
use curfew_verifier::Verifier;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const SHARDS: usize = 32;
const SESSIONS_PER_SHARD_MAX: usize = 4_096;

pub(super) struct BearerActivity {
    client: Client,
    verifier: Verifier,
    /// Sharded by session ID, because verifying a JWT takes no other lock.
    due: [Mutex<Cache<Arc<DueTime>>>; SHARDS],
    /// Set if the API key lacks `sessions:read`.
    is_disabled: AtomicBool,
}

impl BearerActivity {
    pub(super) fn new(client: Client, verifier: Verifier) -> Self {
        Self {
            client,
            verifier,
            due: std::array::from_fn(|_| Mutex::new(Cache::new(SESSIONS_PER_SHARD_MAX))),
            is_disabled: AtomicBool::new(false),
        }
    }

    fn claim(&self, jwt: &Jwt, now_ms: u64) -> Option<Arc<DueTime>> {
        if self.is_disabled.load(Ordering::Relaxed) {
            return None;
        }
        let id = jwt.claims.session_id.0;
        let mut key = TokenHash::default();
        key[..id.len()].copy_from_slice(&id);
        let mut shard = self.due[usize::from(id[0]) % SHARDS].lock();
        if let Some(due) = shard.get(&key) {
            return due.claim(now_ms).then(|| due.clone());
        }
        let due = Arc::new(DueTime::default());
        due.set(schedule::first_touch_ms(&jwt.claims));
        shard.insert(key, due.clone(), 1);
        due.claim(now_ms).then_some(due)
    }

    pub(super) fn report(self: &Arc<Self>, jwt: &Jwt, now_ms: u64) {
        let Some(due) = self.claim(jwt, now_ms) else {
            return;
        };
        let (activity, body) = (self.clone(), json!({"session_jwt": jwt.encoded}));
        self.client.spawn(async move {
            let due_ms = match activity.client.check(body).await {
                Ok(response) => schedule::next_touch_ms(&response.session),
                Err(error) => {
                    log::debug!(target: "curfew_sessions", "cannot report activity: {error}");
                    if error.code() == "insufficient_scope" {
                        activity.is_disabled.store(true, Ordering::Relaxed);
                    }
                    // The API key may have no access to the application that owns the session.
                    let is_temporary =
                        error.kind != ErrorKind::Invalid && error.code() != "session_not_found";
                    is_temporary.then_some(now_ms)
                }
            };
            let due_ms = due_ms.unwrap_or(now_ms + schedule::DEFAULT_TOUCH_INTERVAL_MS);
            due.set(schedule::throttle(
                due_ms,
                activity.verifier.core().now_ms(),
            ));
        });
    }
}
