//! G1, G2: a five-machine cluster survives network faults.
//!
//! 1. Machines 2, 3, and 4 join machine 1 concurrently. Machine 1, the leader, is then killed just
//!    as machine 5 joins, and the next leader admits machine 5.
//! 2. Machine 1 returns. Two of the five are killed, the other three keep serving, and the two
//!    return.
//! 3. A follower can receive from the leader but cannot send to it. It reports that it is stale,
//!    and becomes fresh once it can send again.
//! 4. A machine changes its address. Its node notifies the others on its next start, and they reach
//!    it at the new address.

use cluster_tests::binary;
use cluster_tests::facts::wait_until;
use cluster_tests::machines::{NetworkMachines, said_by};
use cluster_tests::machines::{reachable, voters};
use serde_json::Value;

const NEW_ADDRESS: &str = "10.74.2.99";

#[test]
fn five_machines_survive_their_network() {
    let mut machines = match NetworkMachines::start(5) {
        Ok(machines) => machines.with_relaxed_timers(),
        Err(why) => return test_support::skip(&why),
    };
    let node = binary::with_faults();
    let first = ["serve", "--advertise", &NetworkMachines::address(1)];
    machines.serve(1, node, &first);
    let invitation = cluster_tests::machines::invitation(&machines, 3);
    (2..=4).for_each(|machine| machines.join(machine, &invitation, ""));
    all_vote(&machines, 1, 4);

    (2..=4).for_each(|machine| machines.share_root_key(machine));
    // This invitation lists all four members.
    let invitation = cluster_tests::machines::invitation(&machines, 1);
    machines.stop(1);
    machines.join(5, &invitation, "");
    all_vote(&machines, 2, 5);
    machines.serve(1, node, &first);
    (1..=5).for_each(|machine| reachable(&machines, 2, machine));

    machines.stop(1);
    machines.stop(5);
    wait_until("three of five go on", || starts_a_session(&machines, 2));
    machines.serve(1, node, &first);
    machines.serve(5, node, &["join"]);
    (1..=5).for_each(|machine| reachable(&machines, 2, machine));

    let leader = wait_until("a leader is known", || {
        machines
            .members(2)?
            .iter()
            .find(|member| member["role"] == "leader")
            .map(machine_of)
            .ok_or_else(|| "none".to_owned())
    });
    let (mute, other) = match leader {
        2 => (3, 4),
        3 => (4, 2),
        _ => (2, 3),
    };
    machines.mute(mute, leader, true);
    wait_until("the muted node is stale", || {
        is_ready(&machines, mute, false)
    });
    wait_until("the others go on", || starts_a_session(&machines, other));
    machines.mute(mute, leader, false);
    wait_until("the node that can send again is fresh", || {
        is_ready(&machines, mute, true)
    });

    // The machines joined concurrently, so node IDs may not match machine numbers.
    let members = machines.members(leader).expect("a status");
    let id = members
        .iter()
        .find(|member| machine_of(member) == other)
        .and_then(|member| member["node_id"].as_u64())
        .expect("a member");
    machines.stop(other);
    machines.renumber(other, NEW_ADDRESS);
    machines.serve(other, node, &["serve", "--advertise", NEW_ADDRESS]);
    wait_until("the moved node serves", || {
        starts_a_session(&machines, other)
    });
    reachable(&machines, leader, id);
    let peer = |member: &Value| (member["node_id"] == id).then(|| member["peer"].clone());
    let peers: Vec<_> = machines
        .members(leader)
        .expect("a status")
        .iter()
        .filter_map(peer)
        .collect();
    assert_eq!(peers, [format!("{NEW_ADDRESS}:7402")]);
}

fn machine_of(member: &Value) -> u64 {
    let peer = member["peer"].as_str().expect("an address");
    (1..=5)
        .find(|machine| peer == format!("{}:7402", NetworkMachines::address(*machine)))
        .expect("one of the five")
}

fn all_vote(machines: &NetworkMachines, asked: u64, count: u64) {
    wait_until(&format!("all {count} nodes vote"), || {
        match voters(machines, asked) {
            Ok(voters) if voters.len() as u64 == count => Ok(()),
            other => Err(format!("{other:?}\n{}", machines.log(count))),
        }
    });
}

fn starts_a_session(machines: &NetworkMachines, machine: u64) -> Result<(), String> {
    let started = machines.curfew(machine, &["session", "start", "ada"]);
    if started.status.success() {
        Ok(())
    } else {
        Err(said_by(&started))
    }
}

/// Probes with an unknown token: a fresh node returns `session_not_found`, and a stale node returns
/// `node_stale`.
fn is_ready(machines: &NetworkMachines, machine: u64, expected: bool) -> Result<(), String> {
    std::fs::write(
        machines.home(machine).join("token"),
        "cft_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA",
    )
    .expect("written");
    let said = said_by(&machines.curfew(
        machine,
        &["session", "authenticate", "--token-file", "token"],
    ));
    if said.contains(if expected {
        "session_not_found"
    } else {
        "node_stale"
    }) {
        Ok(())
    } else {
        Err(said)
    }
}
