//! G1, G2: the three commands in docs/getting-started.md form a cluster from three empty machines.
//!
//! 1. Machine 1 runs `curfew serve --advertise` and creates an invitation for two nodes.
//! 2. Machine 2 joins. It replicates the data but does not vote, because two voters tolerate no
//!    more failures than one.
//! 3. Machine 3 joins, and all three become voters within 30 s.
//! 4. Machine 4 tries the invitation and gets an error that it is used up. No extra member remains.
//! 5. Neither the invitation secret nor the cluster secret crossed machine 2's link in plaintext.
//! 6. Machine 2 is killed and reruns `curfew join`. It rejoins as the same node without an
//!    invitation.
//! 7. Machine 1 is killed, and the other two keep serving.

use cluster_tests::binary;
use cluster_tests::clock::now_us;
use cluster_tests::conditions::wait_until;
use cluster_tests::machines::{VirtualNetwork, combined_output, contains_text};
use cluster_tests::machines::{voters, wait_for_log};
use std::time::Duration;

/// The documented time for all three nodes to become voters.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn getting_started_commands_form_a_cluster() {
    let mut machines = match VirtualNetwork::start(4) {
        Ok(machines) => machines,
        Err(reason) => return test_support::skip(&reason),
    };
    machines.start_capture(2);
    let node_binary = binary::with_faults();
    let start_us = now_us();
    machines.spawn(
        1,
        node_binary,
        &["serve", "--advertise", &VirtualNetwork::address(1)],
    );
    let invitation = cluster_tests::machines::create_invitation(&machines, 2);
    machines.join(2, &invitation, "");
    wait_for_log(&machines, 1, "promoted to voter together with a third node");
    assert_eq!(voters(&machines, 1), Ok(vec![1]));

    let third_join_us = now_us();
    machines.join(3, &invitation, "");
    cluster_tests::conditions::wait_with_timeout(
        "all three nodes are voters",
        PROMOTION_TIMEOUT,
        || match voters(&machines, 1) {
            Ok(voters) if voters == [1, 2, 3] => Ok(()),
            other => Err(format!("{other:?}\n{}", machines.log(3))),
        },
    );
    let ms_since = |time_us: u64| now_us().saturating_sub(time_us) / 1_000;
    println!(
        "three voters {} ms after the third command, {} ms after the first",
        ms_since(third_join_us),
        ms_since(start_us)
    );

    machines.join(4, &invitation, "");
    wait_for_log(&machines, 4, "the invitation has been used");
    assert_eq!(machines.members(1).map(|members| members.len()), Ok(3));

    let capture = machines.finish_capture(1);
    let secret = std::fs::read_to_string(machines.home(2).join("curfew-data/cluster.secret"))
        .expect("node 2 was given the cluster secret");
    assert_eq!(
        secret,
        std::fs::read_to_string(machines.home(1).join("curfew-data/cluster.secret"))
            .expect("node 1 generated the cluster secret")
    );
    for needle in [secret.trim(), &invitation[invitation.len() / 2..]] {
        assert!(
            !contains_text(&capture, needle),
            "a secret was sent in plaintext"
        );
    }

    machines.stop(2);
    machines.spawn(2, node_binary, &["join"]);
    cluster_tests::machines::wait_reachable(&machines, 1, 2);
    machines.copy_root_key(3);
    machines.stop(1);
    wait_until("the other two nodes keep serving", || {
        let output = machines.curfew(3, &["session", "start", "ada"]);
        if output.status.success() {
            Ok(())
        } else {
            Err(combined_output(&output))
        }
    });
}
