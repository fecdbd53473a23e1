//! A cache of `authenticate` responses. Most credentials are presented many times before their
//! session changes, and for those requests the node only has to check that nothing has changed.

use bytes::Bytes;
use curfew_crypto::tokens::Minted;
use curfew_model::domain::{Keyring, PolicyInForce, Session, SessionId, Timestamp};
use curfew_state::{SessionRow, State};
use curfew_verifier::seen::{Kept, Seen};
use std::sync::Arc;

/// How many responses to credentials a node keeps. With usual sessions, they need 90 MB.
const KEPT_MAX: usize = 65_536;
/// How many it keeps for session tokens that were not used yet. Most of them are not used within
/// minutes.
const NEW_KEPT_MAX: usize = 8_192;
/// The most bytes of a response and its credential. Longer ones are not kept, so all together need
/// at most 200 MB.
const BYTES_MAX: usize = 2_560;
/// In how many parts a node looks for outdated responses, one each second.
const SWEEP_PARTS: usize = 32;

/// The responses that this node keeps.
pub(crate) struct KeptResponses {
    used: Seen<KeptResponse>,
    new: Seen<KeptResponse>,
}

/// A response, and all that it depends on.
pub(crate) struct KeptResponse {
    /// A JWT, or the hash of a session token.
    credential: Box<str>,
    pub(crate) session_id: SessionId,
    /// The application that started the session.
    pub(crate) client_id: Box<str>,
    pub(crate) body: Bytes,
    row: SessionRow,
    terms: ResponseTerms,
    /// From this moment on, the response would differ.
    until: Timestamp,
}

/// What a response depends on besides its session and the time. Any change replaces one of these
/// records.
pub(crate) struct ResponseTerms {
    policy: Arc<PolicyInForce>,
    keyring: Arc<Keyring>,
}

/// A response to a good credential.
pub(crate) struct NewResponse<'a> {
    pub(crate) credential: &'a str,
    /// Until when the credential is valid, if its session stays active.
    pub(crate) until: Timestamp,
    pub(crate) session: &'a Session,
    /// `None`: the visitor has not logged in.
    pub(crate) minted: Option<&'a Minted>,
    pub(crate) body: &'a Bytes,
}

impl ResponseTerms {
    /// The current records. Take them before the credential is checked: a change during the check
    /// then replaces one of them.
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
    /// The last response to this credential, if it would be the same now.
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

    /// Frees the outdated responses of one part. Otherwise memory would grow for hours, until all slots are full.
    pub(crate) fn sweep(&self, part: usize, now: Timestamp) {
        for kept in [&self.used, &self.new] {
            kept.sweep_part(part, SWEEP_PARTS, now.unix_seconds());
        }
    }

    /// Keeps a response.
    pub(crate) fn keep(&self, state: &State, terms: ResponseTerms, response: &NewResponse<'_>) {
        keep(&self.used, state, terms, response);
    }

    /// Keeps the response to a session token that was just made.
    pub(crate) fn keep_new(&self, state: &State, terms: ResponseTerms, response: &NewResponse<'_>) {
        keep(&self.new, state, terms, response);
    }
}

/// Keeps a response, if it would be the same for a while.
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
    // At this moment, the response changes: the session expires, the node must note again that the
    // session was seen, or the session gets a new JWT.
    let noted_again = session.last_seen_at.plus_ms(session.touch_interval_ms());
    let until = response
        .until
        .min(session.deadline().at)
        .min(noted_again)
        .min(minted.map_or(Timestamp(u64::MAX), Minted::serves_until));
    if body.len() + credential.len() > BYTES_MAX {
        return;
    }
    // Without a matching row, the response shows something that the record lacks, such as a later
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

    /// A full set replaces the response that is good for the shortest time.
    fn priority(&self) -> u64 {
        self.until.unix_seconds()
    }
}
