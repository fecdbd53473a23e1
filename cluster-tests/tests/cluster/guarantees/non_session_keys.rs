//! Tests the guarantees for non-session keys, which have no column in the matrix.

use super::entry_points::EntryPoint;
use super::fixture::Fixture;
use super::procedures::{
    SECOND_SECRET, THIRD_SECRET, replace_secret, restart_with_secrets, restore,
};
use cluster_tests::cluster::INITIAL_SECRET;
use cluster_tests::conditions::wait_for;
use cluster_tests::redis_client::RedisReply::{self, Array, Bulk, Integer, Simple};

fn fixture_with_non_session_keys(row: &str, nodes: u64) -> Fixture {
    let fixture = Fixture::new(row, nodes);
    fixture
        .cluster
        .run_command(&["applications", "fields", "shop", "--plain", "p:*"]);
    fixture
}

/// Retries an idempotent command until it gets a final reply.
fn request(fixture: &Fixture, node: u64, command: &str) -> RedisReply {
    wait_for(command, || try_request(fixture, node, command))
}

/// Returns `None` if the command was not applied, or if its outcome is unknown.
fn try_request(fixture: &Fixture, node: u64, command: &str) -> Option<RedisReply> {
    let args: Vec<_> = command.split(' ').collect();
    let reply = fixture
        .client(EntryPoint::Redis, node)
        .redis()
        .request(&args)
        .ok();
    reply.filter(|reply| !matches!(reply, RedisReply::Error(error) if error.starts_with("LOADING")))
}

#[test]
fn lock_and_counter_survive_failover() {
    let fixture = fixture_with_non_session_keys("plain-leader", 3);
    let (leader, follower) = fixture.leader_and_follower();
    // A write with an unknown outcome cannot be repeated, so each attempt uses new keys.
    let mut attempts = 0..;
    let prefix = wait_for("all writes are acknowledged", || {
        let prefix = format!("p:{}", attempts.next()?);
        for (node, command, expected) in [
            (
                leader,
                "SET KEY:lock ann NX PX 600000",
                Simple("OK".to_owned()),
            ),
            (follower, "INCR KEY:count", Integer(1)),
            (leader, "INCR KEY:count", Integer(2)),
            (leader, "HSET KEY:hash name ann", Integer(1)),
        ] {
            let reply = try_request(&fixture, node, &command.replace("KEY", &prefix))?;
            assert_eq!(reply, expected, "{command}");
        }
        Some(prefix)
    });

    fixture.cluster.kill(leader);
    let others = fixture.cluster.running();
    fixture.cluster.wait_fresh(&others);
    for node in others {
        for (command, expected) in [
            ("SET KEY:lock bob NX PX 600000", Bulk(None)),
            ("GET KEY:count", Bulk(Some("2".into()))),
            ("HGET KEY:hash name", Bulk(Some("ann".into()))),
        ] {
            assert_eq!(
                request(&fixture, node, &command.replace("KEY", &prefix)),
                expected,
                "{command}"
            );
        }
    }
}

#[test]
fn restore_and_secret_replacement_drop_only_keys_with_ttl() {
    let mut fixture = fixture_with_non_session_keys("plain-procedures", 1);
    let store = |fixture: &Fixture| {
        for command in ["SET p:account ann", "SET p:token once EX 600"] {
            assert_eq!(request(fixture, 1, command), Simple("OK".to_owned()));
        }
    };
    let account_key_only = Array(Some(vec![Bulk(Some("p:account".into()))]));
    store(&fixture);
    restart_with_secrets(&fixture.cluster, &[SECOND_SECRET, INITIAL_SECRET]);
    fixture.cluster.run_command(&["secret", "rewrap"]);
    restart_with_secrets(&fixture.cluster, &[SECOND_SECRET]);
    assert_eq!(request(&fixture, 1, "KEYS p:a*"), account_key_only);
    assert_eq!(request(&fixture, 1, "EXISTS p:token"), Integer(1));

    let backup = fixture.cluster.scratch_path("backup");
    fixture.cluster.run_command(&["backup", "--out", &backup]);
    restore(&mut fixture, &[&backup, "--accept-resurrection"]);
    assert_eq!(request(&fixture, 1, "KEYS p:*"), account_key_only);

    store(&fixture);
    replace_secret(
        &mut fixture,
        [THIRD_SECRET, SECOND_SECRET],
        &["--keep-sessions"],
    );
    assert_eq!(request(&fixture, 1, "KEYS p:*"), account_key_only);
}
