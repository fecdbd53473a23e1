//! A cache of `authenticate` responses. Most credentials are presented many times before their
//! session changes, and for those requests the node only has to check that nothing has changed.

use bytes::Bytes;
use curfew_crypto::tokens::MintedJwt;
use curfew_model::domain::{ActivePolicy, Keyring, Session, SessionId, Timestamp};
use curfew_platform::memory;
use curfew_service::credential::SessionCredential;
use curfew_state::{SessionRow, State};
use curfew_verifier::seen::Seen;
use std::sync::Arc;

/// Cache capacity for credentials that have been used. This is about 90 MB with typical sessions.
const USED_ENTRIES_MAX: usize = 65_536;
/// Cache capacity for newly issued session tokens, most of which go unused for minutes.
const NEW_ENTRIES_MAX: usize = 8_192;
/// Maximum combined size of a cached response and its credential, which bounds the cache at 200 MB.
const ENTRY_MAX_BYTES: usize = 2_560;
/// The number of shards in a full sweep. One is swept per second.
const SWEEP_SHARDS: usize = 32;

pub(crate) struct ResponseCache {
    used: Seen<CachedResponse>,
    new: Seen<CachedResponse>,
}

/// A response and the data needed to check that it is still valid.
pub(crate) struct CachedResponse {
    /// Includes the kind of credential, so that a token's hash is never accepted as a JWT.
    credential: SessionCredential,
    pub(crate) session_id: SessionId,
    /// The application that created the session.
    pub(crate) client_id: Box<str>,
    pub(crate) body: Bytes,
    row: SessionRow,
    dependencies: ResponseDependencies,
    valid_until: Timestamp,
}

/// The inputs to a response other than its session and the time. Every change replaces the `Arc`,
/// so they can be compared by pointer.
pub(crate) struct ResponseDependencies {
    policy: Arc<ActivePolicy>,
    keyring: Arc<Keyring>,
}

/// A successful response to insert into the cache.
pub(crate) struct CacheCandidate<'a> {
    pub(crate) credential: &'a SessionCredential,
    /// When the credential expires, assuming that its session stays active.
    pub(crate) valid_until: Timestamp,
    pub(crate) session: &'a Session,
    /// `None` for an anonymous session.
    pub(crate) jwt: Option<&'a MintedJwt>,
    pub(crate) body: &'a Bytes,
}

impl ResponseDependencies {
    /// Captures the policy and keyring. Call this before validating the credential, so that a
    /// concurrent change invalidates the entry.
    pub(crate) fn capture(state: &State) -> Self {
        Self {
            policy: state.active_policy().clone(),
            keyring: state.keyring().clone(),
        }
    }

    fn are_current(&self, state: &State) -> bool {
        Arc::ptr_eq(&self.policy, state.active_policy())
            && Arc::ptr_eq(&self.keyring, state.keyring())
    }
}

impl Default for ResponseCache {
    fn default() -> Self {
        Self {
            used: Seen::new(memory::scale(USED_ENTRIES_MAX)),
            new: Seen::new(memory::scale(NEW_ENTRIES_MAX)),
        }
    }
}

impl ResponseCache {
    /// Returns the cached response for `credential` if it is still valid.
    pub(crate) fn get(
        &self,
        state: &State,
        credential: &SessionCredential,
        now: Timestamp,
    ) -> Option<Arc<CachedResponse>> {
        let lookup = |cache: &Seen<CachedResponse>| {
            cache
                .find_by_key(key(credential), |entry| entry.credential == *credential)?
                .as_ref()
                .filter(|response| response.is_valid(state, now))
                .cloned()
        };
        lookup(&self.used).or_else(|| lookup(&self.new))
    }

    /// Evicts expired responses from one shard. Otherwise, memory use would grow for hours until
    /// every slot is full.
    pub(crate) fn sweep(&self, shard: usize, now: Timestamp) {
        for cache in [&self.used, &self.new] {
            cache.sweep_part(shard, SWEEP_SHARDS, now.unix_seconds());
        }
    }

    pub(crate) fn insert(
        &self,
        state: &State,
        dependencies: ResponseDependencies,
        response: &CacheCandidate<'_>,
    ) {
        insert_if_cacheable(&self.used, state, dependencies, response);
    }

    /// Caches the response for a newly issued session token.
    pub(crate) fn insert_for_new_token(
        &self,
        state: &State,
        dependencies: ResponseDependencies,
        response: &CacheCandidate<'_>,
    ) {
        insert_if_cacheable(&self.new, state, dependencies, response);
    }
}

fn insert_if_cacheable(
    cache: &Seen<CachedResponse>,
    state: &State,
    dependencies: ResponseDependencies,
    response: &CacheCandidate<'_>,
) {
    let CacheCandidate {
        credential,
        session,
        jwt,
        body,
        ..
    } = *response;
    // The response changes when the session expires, is due for a touch, or needs a new JWT.
    let next_touch_at = session.last_seen_at.plus_ms(session.touch_interval_ms());
    let valid_until = response
        .valid_until
        .min(session.deadline().at)
        .min(next_touch_at)
        .min(jwt.map_or(Timestamp(u64::MAX), MintedJwt::reusable_until));
    if body.len() + key(credential).len() > ENTRY_MAX_BYTES {
        return;
    }
    // If no row matches, the response contains data that isn't stored yet, such as a newer
    // last-seen time.
    let Some(row) = state.session_row(session) else {
        return;
    };
    let session_id = session.id;
    let client_id = session.client_id.as_str().into();
    let entry = Arc::new(CachedResponse {
        credential: credential.clone(),
        session_id,
        client_id,
        body: body.clone(),
        row,
        dependencies,
        valid_until,
    });
    // A full cache evicts the response that expires first.
    cache.put_by_key(key(credential), valid_until.unix_seconds(), entry);
}

impl CachedResponse {
    fn is_valid(&self, state: &State, now: Timestamp) -> bool {
        now < self.valid_until
            && self.dependencies.are_current(state)
            && state.is_unchanged(&self.row)
    }
}

fn key(credential: &SessionCredential) -> &[u8] {
    match credential {
        SessionCredential::Token(hash) => &hash.0,
        SessionCredential::Jwt(jwt) => jwt.as_bytes(),
    }
}
