//! Generates random client requests. Clients use every node, including paused and removed ones, and
//! mostly query sessions that have just ended.

use super::hosts::Hosts;
use super::node::Node;
use super::notes::{self, Notes, recent};
use super::plan::Plan;
use super::writes::{propose_other, write};
use super::{duties, reads};
use crate::history::{CallNumber, NewSession, Reach, Request, Response, StoredKey};
use curfew_model::command::{Command, DeleteExpired};
use curfew_platform::clock::wait::sleep;
use simulated_machine::chance::{below, one_in, pick, within};
use simulated_machine::network::{Host, now_ms};
use std::sync::Arc;
use std::time::Duration;

const STORED_KEYS: u64 = 6;
/// Maximum number of concurrent calls per node.
const CALLS_UNDER_WAY_MAX: usize = 300;
/// Maximum number of calls queued on a paused node. They run first when it resumes.
const PAUSED_CALLS_MAX: usize = 20;

/// Issues the calls for the current millisecond.
pub(super) fn tick(plan: &Plan, hosts: &Hosts) {
    let verifier = pick(&hosts.verifiers).expect("there are verifiers");
    if (verifier.machine.is_running() || one_in(100))
        && let Some(jwt) = notes::with(|notes| {
            let session = session_to_read(notes)?;
            pick(notes.jwts.get(&session)?).cloned()
        })
    {
        verifier.verify(jwt);
    }
    let host = pick(&hosts.nodes).expect("there are nodes");
    let calls_max = match host.machine.is_running() {
        true => CALLS_UNDER_WAY_MAX,
        false => PAUSED_CALLS_MAX,
    };
    if host.calls_under_way() >= calls_max || !host.machine.is_running() && !one_in(50) {
        return;
    }
    if one_in(plan.write_every_ms) {
        match notes::with(|notes| any_write(plan, notes)) {
            Some(request) => host.call(|node| write(node, request)),
            None => host.call(duties::administer),
        }
    } else if one_in(50) {
        host.call(|node| reads::load(node, any_key(plan)));
    } else if let Some(session) = notes::with(|notes| session_to_read(notes)) {
        host.call(|node| reads::read(node, session, one_in(12)));
    }
}

/// Rarely picks a nonexistent session, because reading one forces a read barrier.
fn session_to_read(notes: &Notes) -> Option<CallNumber> {
    let session = match one_in(2) {
        true => recent(&notes.targets)?,
        false => recent(&notes.starts)?.0,
    };
    let exists = notes.history.calls[session].index().is_some();
    (exists || one_in(8)).then_some(session)
}

/// Returns a random write, or `None` if an admin command should be sent instead.
fn any_write(plan: &Plan, notes: &mut Notes) -> Option<Request> {
    let (user, key) = (below(plan.users), any_key(plan));
    let (session, its) = recent(&notes.starts).unwrap_or_default();
    let request = match below(115) {
        _ if notes.starts.is_empty() => Request::Start(NewSession::default()),
        0..40 => Request::Start(new_session(user, session, its)),
        40..54 => Request::Revoke(Reach::Session(session)),
        54..59 => Request::Revoke(Reach::User(its.user?, None)),
        59..61 => Request::Revoke(Reach::User(its.user?, Some(session))),
        61..64 => Request::Revoke(Reach::Linked(user, now_ms() / 1000)),
        64 if one_in(4) => Request::Revoke(Reach::SigningKey(notes.kids.len().checked_sub(1)?)),
        64 => match notes.history.calls[session].response {
            Response::Done { session, .. } => Request::Revoke(Reach::Before(session?.started_at)),
            _ => return None,
        },
        65..71 => Request::Change(session),
        // The checker's rules for stored sessions assume that they don't expire.
        71..91 if plan.policies.has_short_lifetimes => return None,
        71..85 => Request::Save(key),
        85..88 => Request::Remove(key),
        88..91 => Request::Move(key, any_key(plan)),
        91..96 => Request::Count,
        96..100 => Request::Lock,
        100..103 => Request::Unlock,
        _ => return None,
    };
    if matches!(request, Request::Revoke(_) | Request::Change(_)) {
        notes.targets.push(session);
    }
    Some(request)
}

/// Generates parameters for a new session, which may retry, replace, or refer to an earlier one.
fn new_session(user: u64, other: CallNumber, its: NewSession) -> NewSession {
    let mut new = NewSession {
        user: Some(user),
        ..NewSession::default()
    };
    match below(10) {
        _ if its.retries.is_some() && one_in(2) => new = its,
        0 => new.user = None,
        1 => new.ttl_ms = Some(within(500..=30_000)),
        2 if its.ttl_ms.is_none() => new.actor = Some(other),
        3 => new.earlier = Some(other),
        4 | 5 => new.linked_at = Some((now_ms() / 1000).saturating_sub(below(3))),
        // Placeholder that `write` replaces with the actual call number.
        6 => new.retries = Some(CallNumber::MAX),
        _ => {}
    }
    new
}

fn any_key(plan: &Plan) -> StoredKey {
    let number = below(STORED_KEYS);
    let user = number % plan.users;
    StoredKey {
        number,
        user,
        session: None,
    }
}

/// Spawns a task on each node that retries until one write succeeds.
pub(super) fn write_everywhere(hosts: &Hosts) {
    notes::with(|notes| notes.have_written.clear());
    for host in &hosts.nodes {
        let node = host.started();
        host.machine.spawn(async { write_once(node.await).await });
    }
}

async fn write_once(node: Arc<Node>) {
    write(node.clone(), Request::Start(NewSession::default())).await;
    while !propose_other(&node, Command::DeleteExpired(DeleteExpired { max: 0 })).await
        || node.cluster.barrier().await.is_err()
    {
        sleep(Duration::from_millis(100)).await;
    }
    notes::with(|notes| notes.have_written.insert(node.id));
}

/// Whether [`write_on_all_nodes`] has completed on every member that is still in service.
pub(super) fn have_written_everywhere(hosts: &Hosts) -> bool {
    let has_written = |id| notes::with(|notes| notes.have_written.contains(&id));
    let is_done = |id| has_written(id) || hosts.nodes[usize::from(id) - 1].is_out_of_service();
    let leader = hosts.leader().filter(|leader| has_written(leader.id));
    leader.is_some_and(|leader| {
        let mut members = leader.cluster.member_addresses().into_keys();
        members.all(|id| is_done(id as Host))
    })
}

/// Reads back every session and stored key to expose lost or late writes.
pub(super) fn read_everything(plan: &Plan, hosts: &Hosts) {
    let (starts, members) = notes::with(|notes| (notes.starts.clone(), notes.have_written.clone()));
    let members: Vec<_> = members.into_iter().collect();
    let any_member = || &hosts.nodes[usize::from(*pick(&members).expect("a node has written")) - 1];
    for (session, _) in starts {
        any_member().call(|node| reads::read(node, session, true));
    }
    for number in 0..STORED_KEYS {
        let user = number % plan.users;
        any_member().call(|node| {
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
