//! Plain values are no sessions, so they have no column. These stories show what the rows mean for them.

use super::procedures::{SECOND_SECRET, THIRD_SECRET, replace_secret, restart_with, restore};
use super::stage::Stage;
use super::ways::Way;
use cluster_tests::cluster::FIRST_SECRET;
use cluster_tests::redis_client::RedisAnswer::{self, List, Number, Value, Word};

fn with_plain_keys(row: &str, nodes: u64) -> Stage {
    let stage = Stage::new(row, nodes);
    stage
        .cluster
        .run_command(&["applications", "fields", "shop", "--plain", "p:*"]);
    stage
}

fn ask(stage: &Stage, node: u64, command: &str) -> RedisAnswer {
    let words: Vec<_> = command.split(' ').collect();
    stage.via(Way::Redis, node).redis().ask_surely(&words)
}

#[test]
fn lock_and_counter_outlive_the_leader() {
    let stage = with_plain_keys("plain-leader", 3);
    let (leader, follower) = stage.roles();
    assert_eq!(
        ask(&stage, leader, "SET p:lock ann NX PX 600000"),
        Word("OK".to_owned())
    );
    assert_eq!(ask(&stage, follower, "INCR p:count"), Number(1));
    assert_eq!(ask(&stage, leader, "INCR p:count"), Number(2));
    assert_eq!(ask(&stage, leader, "HSET p:hash name ann"), Number(1));
    stage.cluster.kill(leader);
    let others = stage.cluster.running();
    stage.cluster.fresh(&others);
    for node in others {
        assert_eq!(
            ask(&stage, node, "SET p:lock bob NX PX 600000"),
            Value(None)
        );
        assert_eq!(ask(&stage, node, "GET p:count"), Value(Some("2".into())));
        assert_eq!(
            ask(&stage, node, "HGET p:hash name"),
            Value(Some("ann".into()))
        );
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
