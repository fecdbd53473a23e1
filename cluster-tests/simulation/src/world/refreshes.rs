//! Clients with rotating refresh tokens. Checks that an honest client never triggers reuse
//! detection, and that two clients can't keep sharing a session.
//!
//! A run is much shorter than the 10 minutes after which a token rotates. These clients therefore
//! use an accelerated clock ([`client_ms`]), and present each token with its age on that clock.

use super::hosts::Hosts;
use super::invariants::require;
use super::node::Node;
use super::plan::Plan;
use super::reads;
use super::recorder::{self, session_id};
use super::writes::{self, FIRST_ROTATING_USER, token_hash};
use crate::history::{CallNumber, Endpoint, NewSession, Request, Response, RevokeScope, Verdict};
use curfew_crypto::tokens::RefreshToken;
use curfew_model::command::{Command, Outcome, Refresh};
use curfew_model::domain::{
    EndCause, HashedRefreshToken, ROTATION_AGE_MIN_MS, RefreshAction, Session, Timestamp,
};
use curfew_platform::random;
use simulated_machine::network::now_ms;
use simulated_machine::rng::{below, log_uniform, one_in, pick};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

const FALSE_REUSE_DETECTION: &str = "rotation: an honest client was accused of reuse";
const UNDETECTED_SHARING: &str = "rotation: two clients kept access to one session";

/// The documented time within which concurrent refreshes must finish, on the clients' clock.
const REQUEST_MAX_MS: u64 = 180_000;
/// New logins stop while this many sessions are in use.
const SESSIONS_MAX: usize = 3;
/// A refresh uses this prefix and its send time as its API key name, so that a revocation identifies
/// the request that caused it even if the response is lost.
const SENT_AT_PREFIX: &str = "refresh sent at ";

thread_local! {
    /// The clients of each session: first the owner, and then an attacker if the token was copied.
    static SESSIONS: RefCell<BTreeMap<CallNumber, Vec<Client>>> = RefCell::default();
}

/// A device whose tabs share one stored token and don't coordinate their refreshes.
struct Client {
    token: Token,
    /// Rotated tokens in transit to the client, keyed by arrival time.
    responses: BTreeMap<u64, Token>,
    /// Set once two clients share the session.
    compromise: Option<Compromise>,
    /// The age that this client claims for every token, if it forges timestamps.
    forged_age_ms: Option<u64>,
}

#[derive(Clone, Copy)]
struct Compromise {
    /// The generation of the copied token.
    generation: u64,
    /// When the other client rotated for the second time, which must lock this client out.
    superseded_at_ms: Option<u64>,
}

#[derive(Clone)]
struct Token {
    value: Arc<RefreshToken>,
    issued_ms: u64,
    /// The number of rotations that led to this token.
    generation: u64,
}

struct RefreshRequest {
    session: CallNumber,
    /// An index into the session's clients.
    client: usize,
    token: Token,
    /// The token's age on the clients' clock.
    age_ms: u64,
    sent_ms: u64,
}

impl Client {
    fn new(token: Token) -> Self {
        Self {
            token,
            responses: BTreeMap::new(),
            compromise: None,
            forged_age_ms: None,
        }
    }

    /// Returns an attacker who has a copy of this client's token.
    fn steal_token(&mut self) -> Self {
        recorder::count_event("refresh tokens stolen");
        self.compromise = Some(Compromise {
            generation: self.token.generation,
            superseded_at_ms: None,
        });
        Self {
            compromise: self.compromise,
            forged_age_ms: one_in(2).then(|| below(2 * ROTATION_AGE_MIN_MS)),
            ..Self::new(self.token.clone())
        }
    }

    fn receive_response(&mut self) {
        if let Some(successor) = self.responses.remove(&now_ms()) {
            if successor.generation == self.token.generation {
                recorder::count_event("refresh tokens overwritten by a racing tab");
            }
            self.token = successor;
        }
    }

    fn claimed_age_ms(&self, plan: &Plan) -> u64 {
        let age_ms = client_ms(plan, now_ms() - self.token.issued_ms);
        self.forged_age_ms.unwrap_or(age_ms)
    }
}

/// Runs the clients for one millisecond.
pub(super) fn tick(plan: &Plan, hosts: &Hosts) {
    let random_node = || pick(&hosts.nodes).expect("there are nodes");
    SESSIONS.with_borrow_mut(|sessions| {
        if sessions.len() < SESSIONS_MAX && one_in(timeout_ms(plan)) {
            random_node().call(log_in);
        }
        for (&session, clients) in sessions {
            if clients.len() == 1 && one_in(30 * timeout_ms(plan)) {
                let attacker = clients[0].steal_token();
                clients.push(attacker);
            }
            for (index, client) in clients.iter_mut().enumerate() {
                client.receive_response();
                if one_in(timeout_ms(plan) / 4) {
                    let request = RefreshRequest {
                        session,
                        client: index,
                        token: client.token.clone(),
                        age_ms: client.claimed_age_ms(plan),
                        sent_ms: now_ms(),
                    };
                    random_node().call(async move |node| {
                        refresh(&node, &request).await;
                        check_session_end(&node, session);
                    });
                }
            }
        }
    });
}

/// Returns [`REQUEST_MAX_MS`] in simulated time, long enough for a write's two round trips.
fn timeout_ms(plan: &Plan) -> u64 {
    300 + 5 * plan.one_way_ms.end()
}

/// Converts a simulated duration to the clients' clock.
fn client_ms(plan: &Plan, simulated_ms: u64) -> u64 {
    simulated_ms * REQUEST_MAX_MS / timeout_ms(plan)
}

/// Starts a session that the main workload can also read, update, and revoke.
async fn log_in(node: Arc<Node>) {
    let session = recorder::with(|recorder| recorder.history.calls.len());
    let params = NewSession {
        user: Some(FIRST_ROTATING_USER + session as u64),
        ..NewSession::default()
    };
    writes::write(node.clone(), Request::Start(params)).await;
    if recorder::with(|recorder| recorder.history.calls[session].is_acknowledged()) {
        let owner = Client::new(Token {
            value: Arc::new(RefreshToken::first(random::bytes(), node.cluster.now())),
            issued_ms: now_ms(),
            generation: 0,
        });
        SESSIONS.with_borrow_mut(|sessions| sessions.insert(session, vec![owner]));
    }
}

/// Mirrors the session service's refresh logic. Returns `None` if the client gets no JWT.
async fn refresh(node: &Node, request: &RefreshRequest) -> Option<()> {
    let read = reads::authenticate(node, request.session, false).await;
    matches!(read, Response::Verdict(Verdict::Active, _)).then_some(())?;
    let now = node.cluster.now();
    let token = HashedRefreshToken {
        secret: token_hash(request.session),
        issued_at: Timestamp(now.0 - request.age_ms),
        ..request.token.value.hashed()
    };
    let action = |session: &Session| {
        session
            .rotation
            .expect("the session rotates")
            .action(&token, now)
    };
    let session = node.cluster.view().read().session_by_token(&token.secret);
    let mut session = session.expect("the read found the session");
    if let local @ (RefreshAction::Rotate | RefreshAction::Revoke) = action(&session) {
        session = propose(node, request, token).await?;
        if local == RefreshAction::Revoke {
            recorder::count_event("refreshes that looked like reuse to a lagging node");
        }
    }
    let successor = (action(&session) == RefreshAction::IssueSuccessor).then(|| Token {
        value: Arc::new(request.token.value.successor(random::bytes(), now)),
        issued_ms: now_ms(),
        generation: request.token.generation + 1,
    });
    recorder::count_event("refreshes accepted");
    SESSIONS.with_borrow_mut(|sessions| {
        if let Some(clients) = sessions.get_mut(&request.session) {
            check_access(node, request, &clients[request.client], successor.is_some());
            if let Some(successor) = successor {
                send_successor(&node.plan, request, clients, successor);
            }
        }
    });
    Some(())
}

/// Proposes a refresh and records it as a revocation unless the token is known to have been
/// accepted. The history checker then verifies that detected reuse reaches every node, feed, and
/// verifier.
async fn propose(
    node: &Node,
    request: &RefreshRequest,
    token: HashedRefreshToken,
) -> Option<Arc<Session>> {
    let revocation = Request::Revoke(RevokeScope::Session(request.session));
    let call = recorder::begin_call(Endpoint::Node(node.id.into()), revocation);
    let caller = format!("{SENT_AT_PREFIX}{}", request.sent_ms);
    let command = Command::Refresh(Refresh { token, caller });
    let result = node.cluster.propose(random::command_id(), command).await;
    let session = recorder::with(|recorder| match &result.as_ref().ok()?.outcome {
        Outcome::Session(session) => {
            recorder.history.calls[call].request = Request::Other("Refresh");
            Some(session.clone())
        }
        _ => {
            recorder.targets.push(request.session);
            None
        }
    });
    recorder::end_call(call, writes::to_response(&result));
    session
}

/// Delays or loses the response. A client ignores a response that arrives after its timeout.
fn send_successor(plan: &Plan, request: &RefreshRequest, clients: &mut [Client], successor: Token) {
    if let Some(Client {
        compromise: Some(compromise),
        ..
    }) = clients.get_mut(1 - request.client)
        && successor.generation >= compromise.generation + 2
    {
        compromise.superseded_at_ms.get_or_insert(now_ms());
    }
    let arrival_ms = now_ms() + log_uniform(1..=timeout_ms(plan));
    if one_in(4) || arrival_ms > request.sent_ms + timeout_ms(plan) {
        recorder::count_event("refresh responses lost");
    } else {
        clients[request.client]
            .responses
            .insert(arrival_ms, successor);
    }
}

/// Checks an accepted refresh. Old tokens must rotate. If a token was copied and either client has
/// since rotated twice, the other client must be rejected within `max_staleness`.
fn check_access(node: &Node, request: &RefreshRequest, client: &Client, has_successor: bool) {
    let RefreshRequest {
        session,
        sent_ms,
        age_ms,
        ..
    } = *request;
    if let Some(superseded_at_ms) = client
        .compromise
        .and_then(|compromise| compromise.superseded_at_ms)
    {
        let deadline_ms = superseded_at_ms + node.plan.policies.max_staleness_ms.end();
        require(sent_ms <= deadline_ms, UNDETECTED_SHARING, node, || {
            format!(
                "session {session} accepted a refresh sent at {sent_ms} ms, \
                 although its other client had rotated twice by {superseded_at_ms} ms"
            )
        });
    }
    // The factor leaves a margin for clock errors.
    let must_rotate = age_ms >= 2 * ROTATION_AGE_MIN_MS
        && client.compromise.is_none()
        && now_ms() <= sent_ms + timeout_ms(&node.plan);
    require(
        has_successor || !must_rotate,
        "rotation: an old token got no successor",
        node,
        || format!("the token of session {session} was {age_ms} ms old"),
    );
}

/// Stops the clients of an ended session. A revocation for reuse is correct only if a token was
/// copied or a request took longer than [`REQUEST_MAX_MS`].
fn check_session_end(node: &Node, session: CallNumber) -> Option<()> {
    let record = node.cluster.view().read().session(&session_id(session))?;
    let end = record.ended.as_ref()?;
    let clients = SESSIONS.with_borrow_mut(|sessions| sessions.remove(&session))?;
    let EndCause::Revoked(revoked) = &end.cause else {
        return None;
    };
    let sent_ms: u64 = revoked
        .by
        .strip_prefix(SENT_AT_PREFIX)?
        .parse()
        .expect("a time follows the prefix");
    if clients[0].compromise.is_some() {
        recorder::count_event("refresh token thefts detected");
    } else {
        let deadline_ms = sent_ms + timeout_ms(&node.plan);
        let is_late =
            recorder::with(|recorder| recorder.applied.index_before(deadline_ms)) < end.index;
        require(is_late, FALSE_REUSE_DETECTION, node, || {
            format!(
                "the owner's refresh at {sent_ms} ms revoked session {session} in entry {}",
                end.index
            )
        });
        recorder::count_event("refreshes so slow that they looked like reuse");
    }
    Some(())
}
