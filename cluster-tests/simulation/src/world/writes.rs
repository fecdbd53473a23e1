//! Translates client requests into the commands that the session service would propose.

use super::faults::corruption;
use super::invariants::{check_retention, check_start_time};
use super::machine::START_WALL_MS;
use super::node::Node;
use super::non_session_keys;
use super::policy::{LIFETIME_MIN_MS, LONG_LIFETIME_MS};
use super::reads::{issue_jwt_if_needed, key_hash, observe_session};
use super::recorder::{self, session_id, session_number};
use crate::history::{CallNumber, Endpoint, NewSession, Request, Response, RevokeScope, StoredKey};
use curfew_consensus::propose::{CommittedWrite, NotApplied, ProposeError};
use curfew_consensus::raft::ConfirmTarget;
use curfew_crypto::tokens;
use curfew_model::command::{
    Action, Command, EndStoredSession, ImpersonationRequest, Operation, Outcome, Patch,
    PreviousLogin, PutCondition, Reach, RemoveCondition, RequestGuard, RequestedLifetime, Revoke,
    SaveOutcome, Selection, Selector, SessionChange, Start, StoreSession, StoredVersion,
    StoredWrite, Transaction, UserSelector, WithdrawSigningKey, WriteMetadata,
};
use curfew_model::domain::{
    Alg, Blob, Factor, Idempotency, Provider, ProviderLogout, ProviderUrls, SessionWriter,
    SigningKeyRecord, SigningKeyState, Timestamp, TokenHash,
};
use curfew_platform::random;
use curfew_state::State;
use history_checker::probes::KeyRead;
use simulated_machine::network::now_ms;
use simulated_machine::rng::one_in;
use std::sync::Arc;
use tokio::sync::watch;

/// The application that owns the stored sessions and the identity provider.
pub(super) const WEB_APP: &str = "web";
/// An application with separate users, which may be added during the run.
pub(super) const SHOP_APP: &str = "shop";
pub(super) const OPERATOR_NAME: &str = "simulator";
/// Users from this number up get rotating refresh tokens.
pub(super) const FIRST_ROTATING_USER: u64 = 1_000;
/// When every user last entered a one-time password, which is a day before the run.
pub(super) const OTP_AT: Timestamp = Timestamp(START_WALL_MS - 86_400_000);

pub(super) fn provider() -> Provider {
    Provider {
        name: "login".to_owned(),
        issuer: "https://login.test".to_owned(),
        client_id: WEB_APP.to_owned(),
        application: WEB_APP.to_owned(),
        sub_is_user: false,
        id_token_fields: Vec::new(),
        signals: None,
        created_by: OPERATOR_NAME.to_owned(),
        urls: ProviderUrls::default(),
        max_session_lifetime_ms: None,
    }
}

pub(super) fn generate_next_key(node: &Node, alg: Alg) -> SigningKeyRecord {
    let now = node.cluster.now();
    let state = SigningKeyState::Next;
    tokens::generate_signing_key(&node.secrets, now, state, random::bytes(), alg)
}

/// Proposes a command that the history checker doesn't model. Returns whether it was applied.
pub(super) async fn propose_opaque(node: &Node, command: Command) -> bool {
    let name = match &command {
        Command::SetPolicy(change) if change.next.is_some() => "ReplaceNextKey",
        _ => command.variant(),
    };
    let call = recorder::begin_call(Endpoint::Node(node.id.into()), Request::Other(name));
    non_session_keys::record_ttl_write(call, &command);
    let response = to_response(&node.cluster.propose(random::command_id(), command).await);
    recorder::end_call(call, response);
    matches!(response, Response::Applied { .. })
}

/// Proposes the command for a request, and sometimes waits for cluster-wide confirmation.
pub(super) async fn write(node: Arc<Node>, request: Request) {
    let endpoint = Endpoint::Node(node.id.into());
    let start_ms = now_ms();
    let call = recorder::begin_call(endpoint, request);
    let mut idempotency = None;
    if let Request::Start(params) = request {
        let params = NewSession {
            first_attempt: params.first_attempt.map(|first| first.min(call)),
            ttl_ms: uses_short_defaults(&node, params)
                .then_some(LIFETIME_MIN_MS)
                .or(params.ttl_ms),
            ..params
        };
        recorder::with(|recorder| {
            recorder.history.calls[call].request = Request::Start(params);
            recorder.starts.push((call, params));
        });
        idempotency = params.first_attempt.map(|first| Idempotency {
            application: String::new(),
            scope: token_hash(first).0,
            body: [0; 32],
            sealed: None,
        });
    }
    let Some(command) = build_command(&node, call, request) else {
        return recorder::end_call(call, Response::Rejected);
    };
    let revoked_jwts = match request {
        Request::Revoke(RevokeScope::Session(session)) => {
            recorder::with(|recorder| recorder.jwts.get(&session).cloned())
        }
        _ => None,
    };
    let proposal = node
        .cluster
        .propose_idempotent(random::command_id(), command, idempotency);
    let result = proposal.await;
    let response = to_response(&result);
    if node.plan.has_small_pages
        && matches!(request, Request::Revoke(RevokeScope::Linked(..)))
        && let Response::Applied { index, .. } = response
    {
        // Confirming the first entry would not cover the later batches.
        let is_finished = finish_logout(&node, index).await;
        return recorder::end_call(
            call,
            if is_finished {
                response
            } else {
                Response::Unknown
            },
        );
    }
    if let (
        Request::Revoke(RevokeScope::Tag(_)) | Request::ChangeTag(_),
        Response::Applied { .. },
        Ok(first),
    ) = (request, response, &result)
    {
        let Some(last) = finish_operation(&node, first).await else {
            return recorder::end_call(call, Response::Unknown);
        };
        recorder::end_call(call, response);
        if one_in(3) {
            confirm(&node, call, &last).await;
        }
        return;
    }
    recorder::end_call(call, response);
    if matches!(result, Err(ProposeError::NotApplied(NotApplied::DiskFull))) {
        recorder::with_probes(|probes| probes.disk_rejections.insert(call));
    }
    let Ok(committed) = result else { return };
    for jwt in revoked_jwts.iter().flatten() {
        check_retention(&node, committed.index, jwt);
    }
    match (request, &committed.outcome) {
        (Request::Start(_), Outcome::Session(session)) => {
            check_start_time(&node, start_ms, session);
            issue_jwt_if_needed(&node, call, session);
        }
        (_, Outcome::Rejected(_)) => {}
        (Request::Revoke(_) | Request::Change(_), _) if one_in(3) => {
            confirm(&node, call, &committed).await;
        }
        _ => {}
    }
}

/// Revokes the remaining batches of a provider logout before responding, as the session service
/// does. Returns whether the logout at `index` is known to be complete.
async fn finish_logout(node: &Node, index: u64) -> bool {
    while node.cluster.view().read().has_unfinished_logouts() {
        if !propose_opaque(node, Command::ContinueLogout).await {
            return false;
        }
        recorder::count_event("provider logouts continued");
    }
    node.cluster.view().read().last_applied() >= index
}

/// Proposes an operation's remaining batches. Returns a write at or after the last one.
async fn finish_operation(node: &Node, first: &CommittedWrite) -> Option<CommittedWrite> {
    let mut last = first.clone();
    loop {
        if node.cluster.last_applied() < last.index {
            node.cluster.barrier().await.ok()?;
        }
        let finished = node.cluster.view().read().operation(first.index)?.finished;
        if finished.is_some_and(|(index, _)| index <= last.index) {
            return Some(last);
        }
        let command = Command::ContinueOperation(first.index);
        let proposal = node.cluster.propose(random::command_id(), command);
        last = proposal.await.ok()?;
        recorder::count_event("operations continued");
    }
}

async fn confirm(node: &Node, write: CallNumber, committed: &CommittedWrite) -> Option<()> {
    let call = recorder::begin_call(Endpoint::Node(node.id.into()), Request::Confirm(write));
    let target = ConfirmTarget::from_write(committed);
    let permit = node.cluster.acquire_confirm_permit().await?;
    let confirmation = node
        .cluster
        .confirm(target, permit, watch::Sender::default());
    if confirmation.await?.completed_early {
        recorder::count_event("early confirmations");
    }
    recorder::end_call(call, Response::Confirmed);
    Some(())
}

pub(super) fn to_response(result: &Result<CommittedWrite, ProposeError>) -> Response {
    let CommittedWrite { index, outcome, .. } = match result {
        Ok(committed) => committed,
        Err(ProposeError::NotApplied(_)) => return Response::Unavailable,
        Err(ProposeError::Unknown) => return Response::Unknown,
    };
    let (count, session) = match outcome {
        Outcome::Rejected(_) => return Response::Rejected,
        Outcome::Replayed(original) => {
            let session = original
                .session
                .as_ref()
                .map(|session| session_number(session.id));
            return session.map_or(Response::Rejected, Response::Replayed);
        }
        Outcome::Done | Outcome::Rebased(_) => (0, None),
        Outcome::Count(count) if SaveOutcome::decode(*count) == SaveOutcome::Refused => {
            return Response::Rejected;
        }
        Outcome::Count(count) => (*count, None),
        Outcome::Session(session) => (0, Some(observe_session(session))),
    };
    Response::Applied {
        index: *index,
        count,
        session,
    }
}

/// Returns `None` if the request refers to a session, provider, or key that doesn't exist yet.
fn build_command(node: &Node, call: CallNumber, request: Request) -> Option<Command> {
    let now = node.cluster.now();
    let state = node.cluster.view().read();
    Some(match request {
        Request::Start(params) => Command::Start(build_start(node, call, params)),
        Request::Change(session) => {
            let current = state.session(&session_id(session))?;
            // Replacing the token must end the older JWTs by itself. The hash stays the same, so
            // that other calls still find the session. Only even sessions start impersonations.
            let replaces_token =
                !session.is_multiple_of(2) && current.rotation.is_none() && one_in(2);
            Command::Patch(Patch {
                session_id: current.id,
                expected_version: current.version,
                attributes: None,
                claims: Some(format!(r#"{{"change":{call}}}"#)),
                add_factor: replaces_token.then(|| factor("pwd", now)),
                token: replaces_token.then_some(current.token),
                revoke_old_jwts: !replaces_token,
                tags: None,
                limits: Default::default(),
                request: None,
            })
        }
        Request::ChangeTag(tag) => {
            let claims = Some(format!(r#"{{"change":{call}}}"#));
            let limits = Default::default();
            build_operation(tag, Action::Change(SessionChange { claims, limits }))
        }
        Request::Revoke(scope) => build_revocation(node, &state, call, scope)?,
        Request::Save(key) => Command::StoreSession(build_save(&state, call, key)),
        Request::Remove(key) => Command::EndStoredSession(build_removal(key)),
        Request::Move(from, to) => {
            let current = state.active_session_by_token(&key_hash(from), now);
            let version = current.and_then(|session| {
                Some(StoredVersion::new(
                    &session,
                    state.session_data(session.rev)?.version,
                ))
            });
            non_session_keys::record_watch(call, &state, version);
            Command::Transaction(Transaction {
                read_set: vec![(key_hash(from), version)],
                writes: vec![
                    StoredWrite::End(build_removal(from)),
                    StoredWrite::Store(build_save(&state, call, to)),
                ],
                rebasable: None,
            })
        }
        Request::Increment | Request::Lock | Request::Unlock => {
            non_session_keys::build_command(node, &state, call, request)
        }
        _ => unreachable!("{request:?} does not map to a command"),
    })
}

/// Whether the policy's default lifetimes make a session expire during the run. The history then
/// contains only a lower bound for the session's TTL.
pub(super) fn uses_short_defaults(node: &Node, params: NewSession) -> bool {
    node.plan.policies.has_short_lifetimes && (params.ttl_ms.is_some() || params.user.is_none())
}

pub(super) fn build_start(node: &Node, call: CallNumber, params: NewSession) -> Start {
    let has_explicit_lifetimes = !uses_short_defaults(node, params);
    let long_ms = node
        .plan
        .policies
        .has_short_lifetimes
        .then_some(LONG_LIFETIME_MS);
    let user_id = params.user.map(user_id);
    let link = (user_id.as_deref().zip(params.linked_at))
        .map(|(sub, seconds)| provider().link(sub, None, provider_timestamp(seconds)));
    Start {
        session_id: session_id(call),
        token: token_hash(call),
        user_id,
        client_id: if link.is_none() && one_in(4) {
            SHOP_APP
        } else {
            WEB_APP
        }
        .to_owned(),
        ttl_ms: params.ttl_ms.or(long_ms).filter(|_| has_explicit_lifetimes),
        idle_timeout_ms: long_ms.filter(|_| has_explicit_lifetimes),
        attributes: corruption::attributes(call),
        claims: "{}".to_owned(),
        factors: vec![factor("otp", OTP_AT), factor("pwd", node.cluster.now())],
        audience: vec!["curfew".to_owned()],
        has_custom_token: false,
        anonymous_token: None,
        data: None,
        actor: params.actor.map(|actor| ImpersonationRequest {
            session_id: session_id(actor),
            reason: "support".to_owned(),
        }),
        previous_login: params.replaces.map(|earlier| PreviousLogin {
            token: token_hash(earlier),
            allow_any_application: true,
            inherit_data: false,
        }),
        link,
        rotation: params.user >= Some(FIRST_ROTATING_USER),
        sessions_per_user_max: None,
        restrictions: Default::default(),
        browser: None,
        is_provisional: false,
        tags: params.tag.map(tag_name).into_iter().collect(),
        max_age_ms: None,
        request: (params.follows).map(|after| RequestGuard {
            id: [0; 16],
            after,
            started_at: None,
        }),
        sessions_per_user_tag: None,
        data_changes: None,
    }
}

fn build_operation(tag: u64, action: Action) -> Command {
    Command::StartOperation(Box::new(Operation {
        selection: Selection {
            tag: Some(tag_name(tag)),
            ..Selection::all(Reach::All)
        },
        action,
        by: OPERATOR_NAME.to_owned(),
        request: None,
        replacement: None,
    }))
}

fn build_revocation(
    node: &Node,
    state: &State,
    call: CallNumber,
    scope: RevokeScope,
) -> Option<Command> {
    let selector = match scope {
        RevokeScope::Session(session) if one_in(2) => Selector::Token(token_hash(session)),
        RevokeScope::Session(session) => Selector::SessionId(session_id(session)),
        RevokeScope::User(user, except) => Selector::User(UserSelector {
            user_id: user_id(user),
            except_session_id: except.map(session_id),
        }),
        RevokeScope::Before(ms) => Selector::IssuedBefore(Timestamp(ms)),
        RevokeScope::Linked(user, seconds) => {
            return Some(Command::LogOut(ProviderLogout {
                provider: state.provider(&provider().name)?.index,
                subjects: provider().logout_subjects(Some(&user_id(user)), None),
                issued_at: provider_timestamp(seconds),
                unlinked: None,
                reason: "logout".to_owned(),
                sid: None,
                is_signal: false,
            }));
        }
        // The reason lets the checker see which operation ended a session.
        RevokeScope::Tag(tag) => {
            return Some(build_operation(tag, Action::Revoke(Some(call.to_string()))));
        }
        RevokeScope::SigningKey(key) => {
            return Some(Command::WithdrawSigningKey(WithdrawSigningKey {
                generation: state.keyring().generation,
                kid: recorder::with(|recorder| recorder.kids.get(key).cloned())?,
                next: generate_next_key(node, state.policy().jwt_alg),
                reason: None,
            }));
        }
    };
    Some(Command::Revoke(Revoke {
        selector,
        reason: None,
        revoked_by: OPERATOR_NAME.to_owned(),
        request_id: None,
    }))
}

/// Builds a save from a client that read the key from this node's possibly stale state.
fn build_save(state: &State, call: CallNumber, key: StoredKey) -> StoreSession {
    let newest = state.session_by_token(&key_hash(key));
    let read_rev = newest
        .filter(|session| session.ended.is_none())
        .map(|session| session.rev);
    let key_read = KeyRead {
        index: read_rev.unwrap_or(state.last_applied()),
        was_present: read_rev.is_some(),
    };
    recorder::with_probes(|probes| probes.save_reads.insert(call, key_read));
    StoreSession {
        session_id: session_id(call),
        token: key_hash(key),
        user_id: Some(user_id(key.user)),
        client_id: WEB_APP.to_owned(),
        lifetime: RequestedLifetime::Unspecified,
        data: Blob(call.to_le_bytes().into()),
        encrypted_key: None,
        condition: PutCondition::Always,
        writer: SessionWriter::ReadsBeforeWrite,
        last_read: read_rev.unwrap_or(state.last_applied() + 1),
        metadata: WriteMetadata {
            fields_version: state.fields_version(WEB_APP),
            ..WriteMetadata::default()
        },
    }
}

fn build_removal(key: StoredKey) -> EndStoredSession {
    EndStoredSession {
        token: key_hash(key),
        condition: RemoveCondition::Always,
        client_id: WEB_APP.to_owned(),
        revoked_by: OPERATOR_NAME.to_owned(),
    }
}

fn factor(method: &str, at: Timestamp) -> Factor {
    let method = method.to_owned();
    Factor { method, at }
}

fn user_id(user: u64) -> String {
    format!("user-{user}")
}

fn tag_name(tag: u64) -> String {
    format!("org:{tag}")
}

pub(super) fn token_hash(session: CallNumber) -> TokenHash {
    let mut hash = [0; 32];
    hash[..16].copy_from_slice(&session_id(session).0);
    TokenHash(hash)
}

/// Converts seconds since the start of the run to a timestamp. The provider's clock has no skew.
fn provider_timestamp(seconds: u64) -> Timestamp {
    Timestamp(START_WALL_MS + seconds * 1000)
}
