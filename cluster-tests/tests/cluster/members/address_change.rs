//! G1: an incorrect address does not lock a node out, and a cluster survives all of its machines
//! changing addresses.
//!
//! 1. Three machines form a cluster, and a session is created.
//! 2. The node on machine 1 starts with a mistyped address. The cluster keeps the old address, so
//!    the node continues to serve and logs the mistake in one line.
//! 3. The node starts without an address. The cluster still keeps the old one, and `config check`
//!    rejects the settings.
//! 4. All three machines stop and get new addresses. Each node starts with its own new address and
//!    that of one other machine. The session is still active, and the members have the new
//!    addresses.

use cluster_tests::binary;
use cluster_tests::conditions::wait_until;
use cluster_tests::machines::{VirtualNetwork, combined_output};
use cluster_tests::machines::{voters, wait_for_log, wait_reachable};

const MISTYPED_ADDRESS: &str = "10.74.2.77";

#[test]
fn cluster_survives_all_addresses_changing() {
    let mut machines = match VirtualNetwork::start(3) {
        Ok(machines) => machines.with_relaxed_timers(),
        Err(reason) => return test_support::skip(&reason),
    };
    let binary_path = binary::with_faults();
    let old_address = VirtualNetwork::address(1);
    machines.spawn(1, binary_path, &["serve", "--advertise", &old_address]);
    let invitation = cluster_tests::machines::create_invitation(&machines, 2);
    (2..=3).for_each(|machine| machines.join(machine, &invitation, ""));
    wait_until("all three vote", || match voters(&machines, 1) {
        Ok(voters) if voters.len() == 3 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    (2..=3).for_each(|machine| machines.copy_root_key(machine));
    let token = machines.curfew(1, &["session", "start", "ada"]);
    (1..=3).for_each(|machine| {
        std::fs::write(machines.home(machine).join("token"), &token.stdout)
            .expect("the file is writable")
    });

    machines.stop(1);
    machines.spawn(1, binary_path, &["serve", "--advertise", MISTYPED_ADDRESS]);
    wait_for_active_session(&machines, 1);
    wait_for_log(
        &machines,
        1,
        &format!("cannot reach node 1 at {MISTYPED_ADDRESS}:7402"),
    );
    assert_eq!(
        machines
            .log(1)
            .lines()
            .filter(|line| line.contains(MISTYPED_ADDRESS))
            .count(),
        1,
        "{}",
        machines.log(1)
    );
    assert_eq!(
        peer_addresses(&machines, 2)[0],
        format!("{old_address}:7402")
    );

    machines.stop(1);
    machines.spawn(1, binary_path, &["serve"]);
    wait_for_log(&machines, 1, "is loopback");
    assert_eq!(
        peer_addresses(&machines, 2)[0],
        format!("{old_address}:7402")
    );
    let output = combined_output(&machines.curfew(1, &["config", "check"]));
    assert!(
        output.contains("node.advertise") && output.contains(&old_address),
        "{output}"
    );

    (1..=3).for_each(|machine| machines.stop(machine));
    let new_address = |machine: u64| format!("10.74.2.{}", 10 + machine);
    (1..=3).for_each(|machine| machines.change_address(machine, &new_address(machine)));
    for machine in 1..=3 {
        machines.spawn(
            machine,
            binary_path,
            &[
                "serve",
                "--advertise",
                &new_address(machine),
                "--members",
                &new_address(machine % 3 + 1),
            ],
        );
    }
    (1..=3).for_each(|machine| wait_for_active_session(&machines, machine));
    (1..=3).for_each(|id| wait_reachable(&machines, 1, id));
    wait_until("the members have the new addresses", || {
        let mut addresses = peer_addresses(&machines, 1);
        // Machines 2 and 3 joined concurrently, so their IDs may be in either order.
        addresses.sort();
        if addresses == [1, 2, 3].map(|machine| format!("{}:7402", new_address(machine))) {
            Ok(())
        } else {
            Err(format!("{addresses:?}"))
        }
    });
}

fn wait_for_active_session(machines: &VirtualNetwork, machine: u64) {
    wait_until(
        &format!("the session is active on machine {machine}"),
        || {
            let output = machines.curfew(
                machine,
                &["session", "authenticate", "--token-file", "token"],
            );
            if output.status.success() {
                Ok(())
            } else {
                Err(format!(
                    "{}\n{}",
                    combined_output(&output),
                    machines.log(machine)
                ))
            }
        },
    );
}

/// Returns the members' peer addresses, ordered by node ID.
fn peer_addresses(machines: &VirtualNetwork, machine: u64) -> Vec<String> {
    let members = machines.members(machine).expect("a status");
    members
        .iter()
        .filter_map(|member| member["peer"].as_str().map(str::to_owned))
        .collect()
}
