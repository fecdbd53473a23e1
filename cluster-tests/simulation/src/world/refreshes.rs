//! Clients with rotating refresh tokens. Checks that an honest client never triggers reuse
//! detection, and that two clients can't keep sharing a session.
//!
//! A run is much shorter than the 10 minutes after which a token rotates. These clients therefore
//! use an accelerated clock ([`client_ms`]), and present each token with its age on that clock.

use super::hosts::Hosts;
use super::invariants::require;
use super::node::Node;
use super::notes::{self, session_id};
use super::plan::Plan;
use super::reads;
use super::writes::{self, FIRST_ROTATING_USER, token_hash};
use crate::history::{CallNumber, NewSession, Place, Reach, Request, Response, Verdict};
use curfew_crypto::tokens::RefreshToken;
use curfew_model::command::{Command, Outcome, Refresh};
use curfew_model::domain::{
    Cause, HashedRefreshToken, ROTATION_AGE_MIN_MS, RefreshAction, Session, Timestamp,
};
use curfew_platform::random;
use simulated_machine::chance::{below, magnitude, one_in, pick};
use simulated_machine::network::now_ms;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

const FALSE_ALARM: &str = "rotation: an honest client was accused of reuse";
const ACCESS_KEPT: &str = "rotation: two clients kept access to one session";

/// The documented time within which concurrent refreshes must finish, on the clients' clock.
const REQUEST_MAX_MS: u64 = 180_000;
/// New logins stop while this many sessions are in use.
const SESSIONS_MAX: usize = 3;
/// A refresh uses this prefix and its send time as its API key name, so that a revocation identifies
/// the request that caused it even if the response is lost.
const SENT_AT: &str = "refresh sent at ";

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
    theft: Option<Theft>,
    /// The age that this client claims for every token, if it forges timestamps.
    forged_age_ms: Option<u64>,
}

#[derive(Clone, Copy)]
struct Theft {
    /// The generation of the copied token.
    generation: u64,
    /// When the other client rotated for the second time, which must lock this client out.
    outpaced_ms: Option<u64>,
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
            theft: None,
            forged_age_ms: None,
        }
    }

    /// Returns an attacker who has a copy of this client's token.
    fn steal_token(&mut self) -> Self {
        notes::reach("refresh tokens stolen");
        self.theft = Some(Theft {
            generation: self.token.generation,
            outpaced_ms: None,
        });
        Self {
            theft: self.theft,
            forged_age_ms: one_in(2).then(|| below(2 * ROTATION_AGE_MIN_MS)),
            ..Self::new(self.token.clone())
        }
    }

    fn receive_response(&mut self) {
        if let Some(successor) = self.responses.remove(&now_ms()) {
            if successor.generation == self.token.generation {
                notes::reach("refresh tokens overwritten by a racing tab");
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
    let any_node = || pick(&hosts.nodes).expect("there are nodes");
    SESSIONS.with_borrow_mut(|sessions| {
        if sessions.len() < SESSIONS_MAX && one_in(timeout_ms(plan)) {
            any_node().call(log_in);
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
                    any_node().call(async move |node| {
                        refresh(&node, &request).await;
                        check_ending(&node, session);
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
    let session = notes::with(|notes| notes.history.calls.len());
    let new = NewSession {
        user: Some(FIRST_ROTATING_USER + session as u64),
        ..NewSession::default()
    };
    writes::write(node.clone(), Request::Start(new)).await;
    if notes::with(|notes| notes.history.calls[session].is_acknowledged()) {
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
            notes::reach("refreshes that looked like reuse to a lagging node");
        }
    }
    let successor = (action(&session) == RefreshAction::IssueSuccessor).then(|| Token {
        value: Arc::new(request.token.value.successor(random::bytes(), now)),
        issued_ms: now_ms(),
        generation: request.token.generation + 1,
    });
    notes::reach("refreshes accepted");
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
    let revocation = Request::Revoke(Reach::Session(request.session));
    let call = notes::begin_call(Place::Node(node.id.into()), revocation);
    let by = format!("{SENT_AT}{}", request.sent_ms);
    let command = Command::Refresh(Refresh { token, by });
    let result = node.cluster.propose(random::command_id(), command).await;
    let session = notes::with(|notes| match &result.as_ref().ok()?.outcome {
        Outcome::Session(session) => {
            notes.history.calls[call].request = Request::Other("Refresh");
            Some(session.clone())
        }
        _ => {
            notes.targets.push(request.session);
            None
        }
    });
    notes::end_call(call, writes::response(&result));
    session
}

/// Delays or loses the response. A client ignores a response that arrives after its timeout.
fn send_successor(plan: &Plan, request: &RefreshRequest, clients: &mut [Client], successor: Token) {
    if let Some(Client {
        theft: Some(theft), ..
    }) = clients.get_mut(1 - request.client)
        && successor.generation >= theft.generation + 2
    {
        theft.outpaced_ms.get_or_insert(now_ms());
    }
    let arrival_ms = now_ms() + magnitude(1..=timeout_ms(plan));
    if one_in(4) || arrival_ms > request.sent_ms + timeout_ms(plan) {
        notes::reach("refresh responses lost");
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
    if let Some(outpaced_ms) = client.theft.and_then(|theft| theft.outpaced_ms) {
        let deadline_ms = outpaced_ms + node.plan.policies.max_staleness_ms.end();
        require(sent_ms <= deadline_ms, ACCESS_KEPT, node, || {
            format!(
                "session {session} accepted a refresh sent at {sent_ms} ms, \
                 although its other client had rotated twice by {outpaced_ms} ms"
            )
        });
    }
    // The factor leaves a margin for clock errors.
    let must_rotate = age_ms >= 2 * ROTATION_AGE_MIN_MS
        && client.theft.is_none()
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
fn check_ending(node: &Node, session: CallNumber) -> Option<()> {
    let record = node.cluster.view().read().session(&session_id(session))?;
    let ending = record.ended.as_ref()?;
    let clients = SESSIONS.with_borrow_mut(|sessions| sessions.remove(&session))?;
    let Cause::Revoked(revoked) = &ending.cause else {
        return None;
    };
    let sent_ms: u64 = revoked
        .by
        .strip_prefix(SENT_AT)?
        .parse()
        .expect("a time follows the prefix");
    if clients[0].theft.is_some() {
        notes::reach("refresh token thefts detected");
    } else {
        let deadline_ms = sent_ms + timeout_ms(&node.plan);
        let is_late = notes::with(|notes| notes.applied.before(deadline_ms)) < ending.index;
        require(is_late, FALSE_ALARM, node, || {
            format!(
                "the owner's refresh at {sent_ms} ms revoked session {session} in entry {}",
                ending.index
            )
        });
        notes::reach("refreshes so slow that they looked like reuse");
    }
    Some(())
}
