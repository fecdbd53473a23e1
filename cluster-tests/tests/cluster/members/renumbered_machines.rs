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
use cluster_tests::facts::wait_until;
use cluster_tests::machines::{NetworkMachines, said_by};
use cluster_tests::machines::{reachable, said, voters};

const MISTYPED: &str = "10.74.2.77";

#[test]
fn renumbered_machines_keep_their_sessions() {
    let mut machines = match NetworkMachines::start(3) {
        Ok(machines) => machines.with_relaxed_timers(),
        Err(why) => return test_support::skip(&why),
    };
    let node = binary::with_faults();
    let old = NetworkMachines::address(1);
    machines.serve(1, node, &["serve", "--advertise", &old]);
    let invitation = cluster_tests::machines::invitation(&machines, 2);
    (2..=3).for_each(|machine| machines.join(machine, &invitation, ""));
    wait_until("all three vote", || match voters(&machines, 1) {
        Ok(voters) if voters.len() == 3 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    (2..=3).for_each(|machine| machines.share_root_key(machine));
    let token = machines.curfew(1, &["session", "start", "ada"]);
    (1..=3).for_each(|machine| {
        std::fs::write(machines.home(machine).join("token"), &token.stdout).expect("written")
    });

    machines.stop(1);
    machines.serve(1, node, &["serve", "--advertise", MISTYPED]);
    is_active(&machines, 1);
    said(
        &machines,
        1,
        &format!("cannot reach node 1 at {MISTYPED}:7402"),
    );
    assert_eq!(
        machines
            .log(1)
            .lines()
            .filter(|line| line.contains(MISTYPED))
            .count(),
        1,
        "{}",
        machines.log(1)
    );
    assert_eq!(addresses(&machines, 2)[0], format!("{old}:7402"));

    machines.stop(1);
    machines.serve(1, node, &["serve"]);
    said(&machines, 1, "is loopback");
    assert_eq!(addresses(&machines, 2)[0], format!("{old}:7402"));
    let refused = said_by(&machines.curfew(1, &["config", "check"]));
    assert!(
        refused.contains("node.advertise") && refused.contains(&old),
        "{refused}"
    );

    (1..=3).for_each(|machine| machines.stop(machine));
    let new = |machine: u64| format!("10.74.2.{}", 10 + machine);
    (1..=3).for_each(|machine| machines.renumber(machine, &new(machine)));
    for machine in 1..=3 {
        machines.serve(
            machine,
            node,
            &[
                "serve",
                "--advertise",
                &new(machine),
                "--members",
                &new(machine % 3 + 1),
            ],
        );
    }
    (1..=3).for_each(|machine| is_active(&machines, machine));
    (1..=3).for_each(|id| reachable(&machines, 1, id));
    wait_until("the members have the new addresses", || {
        let mut seen = addresses(&machines, 1);
        // Machines 2 and 3 joined concurrently, so their IDs may be in either order.
        seen.sort();
        if seen == [1, 2, 3].map(|machine| format!("{}:7402", new(machine))) {
            Ok(())
        } else {
            Err(format!("{seen:?}"))
        }
    });
}

fn is_active(machines: &NetworkMachines, machine: u64) {
    wait_until(
        &format!("the session is active on machine {machine}"),
        || {
            let seen = machines.curfew(
                machine,
                &["session", "authenticate", "--token-file", "token"],
            );
            if seen.status.success() {
                Ok(())
            } else {
                Err(format!("{}\n{}", said_by(&seen), machines.log(machine)))
            }
        },
    );
}

/// Returns the members' peer addresses, ordered by node ID.
fn addresses(machines: &NetworkMachines, machine: u64) -> Vec<String> {
    let members = machines.members(machine).expect("a status");
    members
        .iter()
        .filter_map(|member| member["peer"].as_str().map(str::to_owned))
        .collect()
}
