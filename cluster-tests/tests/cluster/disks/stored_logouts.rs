//! Three nodes write revocation log files alongside their backups in a shared directory.
//!
//! 1. Four users log in, and a backup is taken.
//! 2. A follower is killed, a user logs out, and the follower restarts.
//! 3. The leader is partitioned, and a user logs out through the other nodes. The partitioned
//!    node's files do not claim to cover any later time.
//! 4. A restore includes both logouts, with or without the killed node's files.

use cluster_tests::binary;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{holds_for, wait_until};
use cluster_tests::machines::said_by;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::time::Duration;

const LAG: &str = "curfew_backup_lag_seconds";

/// How many sessions a restore would keep with the backups of a place, and the parts of these nodes.
fn kept_with(cluster: &TestCluster, place: &Path, nodes: &[u64]) -> Result<u64, String> {
    let copy = place.with_extension("copy");
    let _ = fs::remove_dir_all(&copy);
    for folder in ["", "revocations"] {
        fs::create_dir(copy.join(folder)).expect("a folder");
        for entry in fs::read_dir(place.join(folder)).expect("a folder") {
            let name = entry
                .expect("an entry")
                .file_name()
                .into_string()
                .expect("text");
            let is_meant = nodes.iter().any(|node| name.contains(&format!("-{node}-")));
            if name == "by-hand.backup" || name.ends_with("ended") && is_meant {
                fs::copy(
                    place.join(folder).join(&name),
                    copy.join(folder).join(&name),
                )
                .expect("a copy");
            }
        }
    }
    let mut check = cluster.command(&["backup", "check", &copy.to_string_lossy(), "--json"]);
    let output = binary::start(&mut check).and_then(std::process::Child::wait_with_output);
    let output = output.expect("the command can be run");
    let facts: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    facts["sessions_that_stay"]
        .as_u64()
        .ok_or_else(|| said_by(&output))
}

#[test]
fn loss_of_one_writer_leaves_no_gap() {
    let cluster = TestCluster::planned(ClusterPlan::new("stored_logouts", 3));
    let place = cluster.config_file(1).with_file_name("backups");
    fs::create_dir(&place).expect("a folder");
    (1..=3).for_each(|id| cluster.sets(id, "CURFEW__BACKUP__DIRECTORY", &place.to_string_lossy()));
    cluster.start_all();
    let leader = cluster.all_fresh();
    wait_until("each node has made a backup", || {
        let lacks = (1..=3).find(|id| !cluster.log(*id).contains("a backup was made"));
        lacks.map_or(Ok(()), |id| Err(cluster.log(id)))
    });
    let client = cluster.client("test");
    let sessions = ["ada", "bob", "cai", "dan"].map(|user| client.start_with_retry(leader, user));
    cluster.run_command(&[
        "backup",
        "--out",
        &place.join("by-hand.backup").to_string_lossy(),
    ]);
    let wait_for = |nodes: &[u64], sessions: u64| {
        wait_until(
            &format!("the parts of {nodes:?} keep {sessions} sessions"),
            || {
                let kept = kept_with(&cluster, &place, nodes)?;
                (kept == sessions)
                    .then_some(())
                    .ok_or(format!("they keep {kept}"))
            },
        );
    };

    let killed = cluster.a_follower();
    let others = |id: u64| (1..=3).filter(|other| *other != id).collect::<Vec<_>>();
    cluster.kill(killed);
    client.revoke_with_retry(others(killed)[0], &sessions[0]);
    wait_for(&others(killed), 3);
    cluster.start(killed);

    let cut_off = cluster.all_fresh();
    wait_for(&[1, 2, 3], 3);
    cluster.cut_off(cut_off);
    let leader = cluster.fresh(&others(cut_off));
    client.revoke_with_retry(leader, &sessions[1]);
    wait_until("the node that is cut off lags", || {
        let lag = cluster.metric(cut_off, LAG);
        (lag > 7.0).then_some(()).ok_or(format!("{lag} s"))
    });
    holds_for("it claims no later time", Duration::from_secs(5), || {
        cluster.metric(cut_off, LAG) > 7.0
    });
    wait_for(&others(cut_off), 2);

    cluster.heal();
    cluster.all_fresh();
    for nodes in [vec![1, 2, 3], others(killed)] {
        wait_for(&nodes, 2);
    }
}

#[test]
fn end_of_an_upgrade_brings_a_backup() {
    let cluster = TestCluster::planned(ClusterPlan::new("backup_after_upgrade", 3));
    let place = cluster.config_file(1).with_file_name("backups");
    fs::create_dir(&place).expect("a folder");
    cluster.sets(1, "CURFEW__BACKUP__DIRECTORY", &place.to_string_lossy());
    cluster.speaks(3, 21);
    cluster.start_all();
    cluster.all_fresh();
    let wait_for_level = |level: u32| {
        // The header of a backup is not encrypted.
        let in_header = format!("level {level}\"");
        wait_until(&format!("a backup has level {level}"), || {
            let files = fs::read_dir(&place).expect("a folder").flatten();
            let mut contents = files.filter_map(|it| fs::read(it.path()).ok());
            let has_it = contents.any(|it| String::from_utf8_lossy(&it).contains(&in_header));
            has_it.then_some(()).ok_or_else(|| cluster.log(1))
        });
    };
    wait_for_level(21);
    cluster.kill(3);
    cluster.speaks_newest(3);
    cluster.start(3);
    wait_for_level(22);
}
