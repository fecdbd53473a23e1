//! Generates random client requests. Clients use every node, including paused and removed ones, and
//! mostly query sessions that have just ended.

use super::hosts::Hosts;
use super::node::Node;
use super::plan::Plan;
use super::recorder::{self, Recorder, pick_recent};
use super::writes::{propose_opaque, write};
use super::{login_fields, maintenance, reads};
use crate::history::{CallNumber, NewSession, Request, Response, RevokeScope, StoredKey};
use curfew_model::command::{Command, DeleteExpired};
use curfew_platform::clock::wait::sleep;
use simulated_machine::network::{Host, now_ms};
use simulated_machine::rng::{below, one_in, pick, uniform};
use std::sync::Arc;
use std::time::Duration;

pub(super) const STORED_KEYS: u64 = 6;
const TAGS: u64 = 2;
/// Maximum number of concurrent calls per node.
const CALLS_IN_FLIGHT_MAX: usize = 300;
/// Maximum number of calls queued on a paused node. They run first when it resumes.
const PAUSED_CALLS_MAX: usize = 20;

/// Issues the calls for the current millisecond.
pub(super) fn tick(plan: &Plan, hosts: &Hosts) {
    let verifier = pick(&hosts.verifiers).expect("there are verifiers");
    if (verifier.machine.is_running() || one_in(100))
        && let Some(jwt) = recorder::with(|recorder| {
            let session = pick_session_to_read(recorder)?;
            pick(recorder.jwts.get(&session)?).cloned()
        })
    {
        verifier.verify(jwt);
    }
    let host = pick(&hosts.nodes).expect("there are nodes");
    let calls_max = if host.machine.is_running() {
        CALLS_IN_FLIGHT_MAX
    } else {
        PAUSED_CALLS_MAX
    };
    if host.calls_in_flight() >= calls_max || !host.machine.is_running() && !one_in(50) {
        return;
    }
    if one_in(plan.write_interval_ms) {
        match recorder::with(|recorder| random_write(plan, recorder)) {
            Some(request) => host.call(|node| write(node, request)),
            None if one_in(2) => host.call(login_fields::send_random_command),
            None => host.call(maintenance::propose_random_command),
        }
    } else if one_in(50) {
        host.call(|node| reads::load(node, random_key(plan)));
    } else if let Some(session) = recorder::with(|recorder| pick_session_to_read(recorder)) {
        host.call(|node| reads::read(node, session, one_in(12)));
    }
}

/// Rarely picks a nonexistent session, because reading one forces a read barrier.
fn pick_session_to_read(recorder: &Recorder) -> Option<CallNumber> {
    let session = if one_in(2) {
        pick_recent(&recorder.targets)?
    } else {
        pick_recent(&recorder.starts)?.0
    };
    let exists = recorder.history.calls[session].index().is_some();
    (exists || one_in(8)).then_some(session)
}

/// Returns a random write, or `None` if a command that the history checker doesn't model should be sent instead.
fn random_write(plan: &Plan, recorder: &mut Recorder) -> Option<Request> {
    let user = below(plan.users);
    let key = random_key(plan);
    let (session, params) = pick_recent(&recorder.starts).unwrap_or_default();
    let request = match below(133) {
        _ if recorder.starts.is_empty() => Request::Start(NewSession::default()),
        0..40 => {
            let index = recorder.history.calls[session].index();
            Request::Start(random_session(user, session, params, index))
        }
        40..54 => Request::Revoke(RevokeScope::Session(session)),
        54..59 => Request::Revoke(RevokeScope::User(params.user?, None)),
        59..61 => Request::Revoke(RevokeScope::User(params.user?, Some(session))),
        61..64 => Request::Revoke(RevokeScope::Linked(user, now_ms() / 1000)),
        64 if one_in(4) => {
            Request::Revoke(RevokeScope::SigningKey(recorder.kids.len().checked_sub(1)?))
        }
        64 => match recorder.history.calls[session].response {
            Response::Applied { session, .. } => {
                Request::Revoke(RevokeScope::Before(session?.started_at))
            }
            _ => return None,
        },
        65..71 => Request::Change(session),
        // The checker's rules for stored sessions assume that they don't expire.
        71..91 if plan.policies.has_short_lifetimes => return None,
        71..85 => Request::Save(key),
        85..88 => Request::Remove(key),
        88..91 => Request::Move(key, random_key(plan)),
        91..96 => Request::Increment,
        96..100 => Request::Lock,
        100..103 => Request::Unlock,
        103..107 => Request::Revoke(RevokeScope::Tag(params.tag?)),
        107..109 => Request::ChangeTag(params.tag?),
        _ => return None,
    };
    if matches!(
        request,
        Request::Revoke(_) | Request::Change(_) | Request::ChangeTag(_)
    ) {
        recorder.targets.push(session);
    }
    Some(request)
}

/// Generates parameters for a new session, which may retry, replace, or refer to an earlier one.
fn random_session(
    user: u64,
    earlier: CallNumber,
    earlier_params: NewSession,
    earlier_index: Option<u64>,
) -> NewSession {
    let mut params = NewSession {
        user: Some(user),
        tag: one_in(2).then(|| below(TAGS)),
        follows: earlier_index.filter(|_| one_in(4)),
        ..NewSession::default()
    };
    match below(10) {
        _ if earlier_params.first_attempt.is_some() && one_in(2) => params = earlier_params,
        0 => params = NewSession::default(),
        1 => params.ttl_ms = Some(uniform(500..=30_000)),
        2 if earlier_params.ttl_ms.is_none() && earlier.is_multiple_of(2) => {
            params.actor = Some(earlier)
        }
        3 => params.replaces = Some(earlier),
        4 | 5 => params.linked_at = Some((now_ms() / 1000).saturating_sub(below(3))),
        // Placeholder that `write` replaces with the actual call number.
        6 => params.first_attempt = Some(CallNumber::MAX),
        _ => {}
    }
    params
}

fn random_key(plan: &Plan) -> StoredKey {
    let number = below(STORED_KEYS);
    let user = number % plan.users;
    StoredKey {
        number,
        user,
        session: None,
    }
}

/// Spawns a task on each node that retries until one write succeeds.
pub(super) fn write_on_all_nodes(hosts: &Hosts) {
    recorder::with(|recorder| recorder.recovered_nodes.clear());
    for host in &hosts.nodes {
        let node = host.wait_started();
        host.machine
            .spawn(async { write_until_applied(node.await).await });
    }
}

async fn write_until_applied(node: Arc<Node>) {
    write(node.clone(), Request::Start(NewSession::default())).await;
    while !propose_opaque(&node, Command::DeleteExpired(DeleteExpired { max: 0 })).await
        || node.cluster.barrier().await.is_err()
    {
        sleep(Duration::from_millis(100)).await;
    }
    recorder::with(|recorder| recorder.recovered_nodes.insert(node.id));
}

/// Whether [`write_on_all_nodes`] has completed on every member that is still in service.
pub(super) fn all_members_have_written(hosts: &Hosts) -> bool {
    let has_written = |id| recorder::with(|recorder| recorder.recovered_nodes.contains(&id));
    let is_done = |id| has_written(id) || hosts.nodes[usize::from(id) - 1].is_out_of_service();
    let leader = hosts.leader().filter(|leader| has_written(leader.id));
    leader.is_some_and(|leader| {
        let mut members = leader.cluster.member_addresses().into_keys();
        members.all(|id| is_done(id as Host))
    })
}

/// Reads back every session and stored key to expose lost or late writes.
pub(super) fn read_all_sessions(plan: &Plan, hosts: &Hosts) {
    let (starts, members) =
        recorder::with(|recorder| (recorder.starts.clone(), recorder.recovered_nodes.clone()));
    let members: Vec<_> = members.into_iter().collect();
    let random_member =
        || &hosts.nodes[usize::from(*pick(&members).expect("a node has written")) - 1];
    for (session, _) in starts {
        random_member().call(|node| reads::read(node, session, true));
    }
    for number in 0..STORED_KEYS {
        let user = number % plan.users;
        random_member().call(|node| {
            reads::load(
                node,
                StoredKey {
                    number,
                    user,
                    session: None,
                },
            )
        });
    }
}
