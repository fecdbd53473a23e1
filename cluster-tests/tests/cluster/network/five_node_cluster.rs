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
use cluster_tests::conditions::wait_until;
use cluster_tests::machines::{VirtualNetwork, combined_output};
use cluster_tests::machines::{voters, wait_reachable};
use serde_json::Value;

const NEW_ADDRESS: &str = "10.74.2.99";

#[test]
fn five_node_cluster_survives_network_faults() {
    let mut machines = match VirtualNetwork::start(5) {
        Ok(machines) => machines.with_relaxed_timers(),
        Err(reason) => return test_support::skip(&reason),
    };
    let binary_path = binary::with_faults();
    let serve_args = ["serve", "--advertise", &VirtualNetwork::address(1)];
    machines.spawn(1, binary_path, &serve_args);
    let invitation = cluster_tests::machines::create_invitation(&machines, 3);
    (2..=4).for_each(|machine| machines.join(machine, &invitation, ""));
    wait_for_voters(&machines, 1, 4);

    (2..=4).for_each(|machine| machines.copy_root_key(machine));
    // This invitation lists all four members.
    let invitation = cluster_tests::machines::create_invitation(&machines, 1);
    machines.stop(1);
    machines.join(5, &invitation, "");
    wait_for_voters(&machines, 2, 5);
    machines.spawn(1, binary_path, &serve_args);
    (1..=5).for_each(|machine| wait_reachable(&machines, 2, machine));

    machines.stop(1);
    machines.stop(5);
    wait_until("three of five keep serving", || {
        try_start_session(&machines, 2)
    });
    machines.spawn(1, binary_path, &serve_args);
    machines.spawn(5, binary_path, &["join"]);
    (1..=5).for_each(|machine| wait_reachable(&machines, 2, machine));

    let leader = wait_until("a leader is known", || {
        machines
            .members(2)?
            .iter()
            .find(|member| member["role"] == "leader")
            .map(machine_for_member)
            .ok_or_else(|| "none".to_owned())
    });
    let (muted, follower) = match leader {
        2 => (3, 4),
        3 => (4, 2),
        _ => (2, 3),
    };
    machines.set_blackhole(muted, leader, true);
    wait_until("the muted node is stale", || {
        check_freshness(&machines, muted, false)
    });
    wait_until("the others keep serving", || {
        try_start_session(&machines, follower)
    });
    machines.set_blackhole(muted, leader, false);
    wait_until("the node that can send again is fresh", || {
        check_freshness(&machines, muted, true)
    });

    // The machines joined concurrently, so node IDs may not match machine numbers.
    let members = machines.members(leader).expect("a status");
    let id = members
        .iter()
        .find(|member| machine_for_member(member) == follower)
        .and_then(|member| member["node_id"].as_u64())
        .expect("a member");
    machines.stop(follower);
    machines.change_address(follower, NEW_ADDRESS);
    machines.spawn(
        follower,
        binary_path,
        &["serve", "--advertise", NEW_ADDRESS],
    );
    wait_until("the moved node serves", || {
        try_start_session(&machines, follower)
    });
    wait_reachable(&machines, leader, id);
    let peer = |member: &Value| (member["node_id"] == id).then(|| member["peer"].clone());
    let peers: Vec<_> = machines
        .members(leader)
        .expect("a status")
        .iter()
        .filter_map(peer)
        .collect();
    assert_eq!(peers, [format!("{NEW_ADDRESS}:7402")]);
}

fn machine_for_member(member: &Value) -> u64 {
    let peer = member["peer"].as_str().expect("an address");
    (1..=5)
        .find(|machine| peer == format!("{}:7402", VirtualNetwork::address(*machine)))
        .expect("one of the five")
}

fn wait_for_voters(machines: &VirtualNetwork, machine: u64, count: u64) {
    wait_until(&format!("all {count} nodes vote"), || {
        match voters(machines, machine) {
            Ok(voters) if voters.len() as u64 == count => Ok(()),
            other => Err(format!("{other:?}\n{}", machines.log(count))),
        }
    });
}

fn try_start_session(machines: &VirtualNetwork, machine: u64) -> Result<(), String> {
    let output = machines.curfew(machine, &["session", "start", "ada"]);
    if output.status.success() {
        Ok(())
    } else {
        Err(combined_output(&output))
    }
}

/// Probes with an unknown token: a fresh node returns `session_not_found`, and a stale node returns
/// `node_stale`.
fn check_freshness(
    machines: &VirtualNetwork,
    machine: u64,
    expect_fresh: bool,
) -> Result<(), String> {
    std::fs::write(
        machines.home(machine).join("token"),
        "cft_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA",
    )
    .expect("the file is writable");
    let output = combined_output(&machines.curfew(
        machine,
        &["session", "authenticate", "--token-file", "token"],
    ));
    if output.contains(if expect_fresh {
        "session_not_found"
    } else {
        "node_stale"
    }) {
        Ok(())
    } else {
        Err(output)
    }
}
