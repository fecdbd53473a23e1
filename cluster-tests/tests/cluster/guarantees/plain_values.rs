//! Tests the guarantees for non-session keys, which have no column in the matrix.

use super::procedures::{SECOND_SECRET, THIRD_SECRET, replace_secret, restart_with, restore};
use super::stage::Stage;
use super::ways::Way;
use cluster_tests::cluster::FIRST_SECRET;
use cluster_tests::facts::wait_for;
use cluster_tests::redis_client::RedisAnswer::{self, List, Number, Value, Word};

fn with_plain_keys(row: &str, nodes: u64) -> Stage {
    let stage = Stage::new(row, nodes);
    stage
        .cluster
        .run_command(&["applications", "fields", "shop", "--plain", "p:*"]);
    stage
}

/// Retries an idempotent command until it gets a final reply.
fn ask(stage: &Stage, node: u64, command: &str) -> RedisAnswer {
    wait_for(command, || try_ask(stage, node, command))
}

/// Returns `None` if the command was not applied, or if its outcome is unknown.
fn try_ask(stage: &Stage, node: u64, command: &str) -> Option<RedisAnswer> {
    let words: Vec<_> = command.split(' ').collect();
    let reply = stage.via(Way::Redis, node).redis().ask(&words).ok();
    reply
        .filter(|reply| !matches!(reply, RedisAnswer::Error(error) if error.starts_with("LOADING")))
}

#[test]
fn lock_and_counter_outlive_the_leader() {
    let stage = with_plain_keys("plain-leader", 3);
    let (leader, follower) = stage.roles();
    // A write with an unknown outcome cannot be repeated, so each attempt uses new keys.
    let mut attempts = 0..;
    let prefix = wait_for("all writes are acknowledged", || {
        let prefix = format!("p:{}", attempts.next()?);
        for (node, command, expected) in [
            (
                leader,
                "SET KEY:lock ann NX PX 600000",
                Word("OK".to_owned()),
            ),
            (follower, "INCR KEY:count", Number(1)),
            (leader, "INCR KEY:count", Number(2)),
            (leader, "HSET KEY:hash name ann", Number(1)),
        ] {
            let reply = try_ask(&stage, node, &command.replace("KEY", &prefix))?;
            assert_eq!(reply, expected, "{command}");
        }
        Some(prefix)
    });

    stage.cluster.kill(leader);
    let others = stage.cluster.running();
    stage.cluster.fresh(&others);
    for node in others {
        for (command, expected) in [
            ("SET KEY:lock bob NX PX 600000", Value(None)),
            ("GET KEY:count", Value(Some("2".into()))),
            ("HGET KEY:hash name", Value(Some("ann".into()))),
        ] {
            assert_eq!(
                ask(&stage, node, &command.replace("KEY", &prefix)),
                expected,
                "{command}"
            );
        }
    }
}

#[test]
fn restore_and_theft_drop_only_lifetimes() {
    let mut stage = with_plain_keys("plain-procedures", 1);
    let store = |stage: &Stage| {
        for command in ["SET p:account ann", "SET p:token once EX 600"] {
            assert_eq!(ask(stage, 1, command), Word("OK".to_owned()));
        }
    };
    let only_the_account = List(Some(vec![Value(Some("p:account".into()))]));
    store(&stage);
    restart_with(&stage.cluster, &[SECOND_SECRET, FIRST_SECRET]);
    stage.cluster.run_command(&["secret", "rewrap"]);
    restart_with(&stage.cluster, &[SECOND_SECRET]);
    assert_eq!(ask(&stage, 1, "KEYS p:a*"), only_the_account);
    assert_eq!(ask(&stage, 1, "EXISTS p:token"), Number(1));

    let backup = stage.cluster.spare_file("backup");
    stage.cluster.run_command(&["backup", "--out", &backup]);
    restore(&mut stage, &[&backup, "--accept-resurrection"]);
    assert_eq!(ask(&stage, 1, "KEYS p:*"), only_the_account);

    store(&stage);
    replace_secret(
        &mut stage,
        [THIRD_SECRET, SECOND_SECRET],
        &["--keep-sessions"],
    );
    assert_eq!(ask(&stage, 1, "KEYS p:*"), only_the_account);
}
