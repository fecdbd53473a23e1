//! A cache of `authenticate` responses. Most credentials are presented many times before their
//! session changes, and for those requests the node only has to check that nothing has changed.

use bytes::Bytes;
use curfew_crypto::tokens::Minted;
use curfew_model::domain::{Keyring, PolicyInForce, Session, SessionId, Timestamp};
use curfew_state::{SessionRow, State};
use curfew_verifier::seen::{Kept, Seen};
use std::sync::Arc;

/// Cache capacity for credentials that have been used. This is about 90 MB with typical sessions.
const KEPT_MAX: usize = 65_536;
/// Cache capacity for newly issued session tokens, most of which go unused for minutes.
const NEW_KEPT_MAX: usize = 8_192;
/// Maximum combined size of a cached response and its credential, which bounds the cache at 200 MB.
const BYTES_MAX: usize = 2_560;
/// The number of shards in a full sweep. One is swept per second.
const SWEEP_PARTS: usize = 32;

pub(crate) struct KeptResponses {
    used: Seen<KeptResponse>,
    new: Seen<KeptResponse>,
}

/// A response and the data needed to check that it is still valid.
pub(crate) struct KeptResponse {
    /// A JWT, or the hash of a session token.
    credential: Box<str>,
    pub(crate) session_id: SessionId,
    /// The application that created the session.
    pub(crate) client_id: Box<str>,
    pub(crate) body: Bytes,
    row: SessionRow,
    terms: ResponseTerms,
    until: Timestamp,
}

/// The inputs to a response other than its session and the time. Every change replaces the `Arc`,
/// so they can be compared by pointer.
pub(crate) struct ResponseTerms {
    policy: Arc<PolicyInForce>,
    keyring: Arc<Keyring>,
}

/// A successful response to insert into the cache.
pub(crate) struct NewResponse<'a> {
    pub(crate) credential: &'a str,
    /// When the credential expires, assuming that its session stays active.
    pub(crate) until: Timestamp,
    pub(crate) session: &'a Session,
    /// `None` for an anonymous session.
    pub(crate) minted: Option<&'a Minted>,
    pub(crate) body: &'a Bytes,
}

impl ResponseTerms {
    /// Captures the policy and keyring. Call this before validating the credential, so that a
    /// concurrent change invalidates the entry.
    pub(crate) fn current(state: &State) -> Self {
        Self {
            policy: state.policy_in_force().clone(),
            keyring: state.keyring().clone(),
        }
    }

    fn are_current_in(&self, state: &State) -> bool {
        Arc::ptr_eq(&self.policy, state.policy_in_force())
            && Arc::ptr_eq(&self.keyring, state.keyring())
    }
}

impl Default for KeptResponses {
    fn default() -> Self {
        Self {
            used: Seen::new(KEPT_MAX),
            new: Seen::new(NEW_KEPT_MAX),
        }
    }
}

impl KeptResponses {
    /// Returns the cached response for `credential` if it is still valid.
    pub(crate) fn find(
        &self,
        state: &State,
        credential: &str,
        now: Timestamp,
    ) -> Option<Arc<KeptResponse>> {
        let good = |kept: &Seen<KeptResponse>| {
            kept.find(credential)?
                .as_ref()
                .filter(|response| response.is_good(state, now))
                .cloned()
        };
        good(&self.used).or_else(|| good(&self.new))
    }

    /// Evicts expired responses from one shard. Otherwise, memory use would grow for hours until
    /// every slot is full.
    pub(crate) fn sweep(&self, part: usize, now: Timestamp) {
        for kept in [&self.used, &self.new] {
            kept.sweep_part(part, SWEEP_PARTS, now.unix_seconds());
        }
    }

    pub(crate) fn keep(&self, state: &State, terms: ResponseTerms, response: &NewResponse<'_>) {
        keep(&self.used, state, terms, response);
    }

    /// Caches the response for a newly issued session token.
    pub(crate) fn keep_new(&self, state: &State, terms: ResponseTerms, response: &NewResponse<'_>) {
        keep(&self.new, state, terms, response);
    }
}

fn keep(
    kept: &Seen<KeptResponse>,
    state: &State,
    terms: ResponseTerms,
    response: &NewResponse<'_>,
) {
    let NewResponse {
        credential,
        session,
        minted,
        body,
        ..
    } = *response;
    // The response changes when the session expires, is due for a touch, or needs a new JWT.
    let noted_again = session.last_seen_at.plus_ms(session.touch_interval_ms());
    let until = response
        .until
        .min(session.deadline().at)
        .min(noted_again)
        .min(minted.map_or(Timestamp(u64::MAX), Minted::serves_until));
    if body.len() + credential.len() > BYTES_MAX {
        return;
    }
    // If no row matches, the response contains data that isn't stored yet, such as a newer
    // last-seen time.
    let Some(row) = state.row_of(session) else {
        return;
    };
    let (session_id, client_id) = (session.id, session.client_id.as_str().into());
    kept.put(Arc::new(KeptResponse {
        credential: credential.into(),
        session_id,
        client_id,
        body: body.clone(),
        row,
        terms,
        until,
    }));
}

impl KeptResponse {
    fn is_good(&self, state: &State, now: Timestamp) -> bool {
        now < self.until && self.terms.are_current_in(state) && state.is_unchanged(&self.row)
    }
}

impl Kept for KeptResponse {
    fn jwt(&self) -> &str {
        &self.credential
    }

    /// A full cache evicts the response that expires first.
    fn priority(&self) -> u64 {
        self.until.unix_seconds()
    }
}
