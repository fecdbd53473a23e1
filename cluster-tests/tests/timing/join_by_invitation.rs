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
use cluster_tests::facts::wait_until;
use cluster_tests::machines::{NetworkMachines, holds, said_by};
use cluster_tests::machines::{said, voters};
use std::time::Duration;

/// The documented time for all three nodes to become voters.
const ALL_VOTE_MAX: Duration = Duration::from_secs(30);

#[test]
fn three_commands_make_a_cluster() {
    let mut machines = match NetworkMachines::start(4) {
        Ok(machines) => machines,
        Err(why) => return test_support::skip(&why),
    };
    machines.capture(2);
    let node = binary::with_faults();
    let begun = now_us();
    machines.serve(
        1,
        node,
        &["serve", "--advertise", &NetworkMachines::address(1)],
    );
    let invitation = cluster_tests::machines::invitation(&machines, 2);
    machines.join(2, &invitation, "");
    said(&machines, 1, "promoted to voter together with a third node");
    assert_eq!(voters(&machines, 1), Ok(vec![1]));

    let third = now_us();
    machines.join(3, &invitation, "");
    cluster_tests::facts::wait_until_within("all three vote", ALL_VOTE_MAX, || {
        match voters(&machines, 1) {
            Ok(voters) if voters == [1, 2, 3] => Ok(()),
            other => Err(format!("{other:?}\n{}", machines.log(3))),
        }
    });
    let ms_since = |moment: u64| now_us().saturating_sub(moment) / 1_000;
    println!(
        "three voters {} ms after the third command, {} ms after the first",
        ms_since(third),
        ms_since(begun)
    );

    machines.join(4, &invitation, "");
    said(&machines, 4, "the invitation has been used");
    assert_eq!(machines.members(1).map(|members| members.len()), Ok(3));

    let bytes = machines.captured(1);
    let secret = std::fs::read_to_string(machines.home(2).join("curfew-data/cluster.secret"))
        .expect("node 2 was given the cluster secret");
    assert_eq!(
        secret,
        std::fs::read_to_string(machines.home(1).join("curfew-data/cluster.secret"))
            .expect("node 1 made it")
    );
    for needle in [secret.trim(), &invitation[invitation.len() / 2..]] {
        assert!(
            !holds(&bytes, needle),
            "a secret went over the wire as it is"
        );
    }

    machines.stop(2);
    machines.serve(2, node, &["join"]);
    cluster_tests::machines::reachable(&machines, 1, 2);
    machines.share_root_key(3);
    machines.stop(1);
    wait_until("the other two go on", || {
        let started = machines.curfew(3, &["session", "start", "ada"]);
        if started.status.success() {
            Ok(())
        } else {
            Err(said_by(&started))
        }
    });
}
