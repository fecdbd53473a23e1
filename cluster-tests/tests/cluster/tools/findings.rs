//! Each membership finding appears and clears with its cause. `doctor.rs` covers the other findings
//! and how the commands display them.

use cluster_tests::binary;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{finding_begins, finding_ends, wait_for};
use cluster_tests::proxy::LinkState;
use serde_json::json;
use std::fs::{self};
use std::process::Command;

const HOUR_MS: i64 = 3_600_000;
/// A peer protocol version that predates the cluster CA.
const EARLIER: u64 = 20;

fn restart(cluster: &TestCluster, node: u64) {
    cluster.kill(node);
    cluster.start(node);
    wait_for("the node is ready", || {
        cluster.readyz(node).filter(|it| it.status == 200)
    });
}

#[test]
fn findings_of_a_start_and_an_upgrade_end() {
    let cluster = TestCluster::planned(ClusterPlan::new("findings-start", 3));
    cluster.sets(2, "CURFEW__NODE__TLS", "true");
    cluster.speaks(3, EARLIER);
    cluster.sets(3, "CURFEW__NODE__DISABLED_TASKS", "[\"expire\"]");
    cluster.start(1);
    finding_begins(&cluster, 1, "not_formed");
    cluster.start(2);
    cluster.start(3);
    finding_ends(&cluster, 1, "not_formed");

    let of_the_upgrade = ["upgrade_unfinished", "certificate_missing"];
    for name in of_the_upgrade {
        finding_begins(&cluster, 1, name);
    }
    cluster.speaks_newest(3);
    restart(&cluster, 3);
    finding_begins(&cluster, 1, "tasks_disabled");
    for name in of_the_upgrade {
        finding_ends(&cluster, 1, name);
    }

    cluster.sets(3, "CURFEW__NODE__DISABLED_TASKS", "[]");
    cluster.sets(3, "CURFEW__NODE__SHUTDOWN_DELAY_SECONDS", "60");
    restart(&cluster, 3);
    finding_begins(&cluster, 1, "healthy");
    assert!(succeeds(&format!("kill {}", cluster.pid(3))));
    finding_begins(&cluster, 1, "node_stopping");
    restart(&cluster, 3);
    finding_begins(&cluster, 1, "healthy");
}

#[test]
fn findings_of_the_network_end() {
    let cluster = TestCluster::formed("findings-network", 3);
    for name in ["no_leader", "node_behind", "no_majority"] {
        let (leader, node) = (cluster.all_fresh(), cluster.a_follower());
        let third = 6 - leader - node;
        match name {
            "no_leader" => cluster.set_links(node, leader, LinkState::Reset),
            "node_behind" => cluster.set_link(node, leader, LinkState::Reset),
            _ => cluster.cut_off(node),
        }
        let asked = if name == "node_behind" { third } else { node };
        finding_begins(&cluster, asked, name);
        cluster.heal();
        finding_begins(&cluster, asked, "healthy");
    }
}

#[test]
fn few_voters_ends_with_the_third_voter() {
    let cluster = TestCluster::formed_as(ClusterPlan::new("findings-voters", 1).spares(2));
    for spare in [2, 3] {
        cluster.start(spare);
        cluster_tests::facts::add_member(&cluster, 1, spare);
        finding_begins(&cluster, 1, "few_voters");
        let path = format!("/admin/v1/cluster/members/{spare}/promote");
        wait_for("the node votes", || {
            cluster
                .client("test")
                .admin(1, "POST", &path, Some(&json!({})))
                .ok()
        });
    }
    finding_ends(&cluster, 1, "few_voters");
}

#[test]
fn findings_of_the_time_end() {
    let cluster = TestCluster::planned(ClusterPlan::new("findings-time", 1));
    let backups = cluster.config_file(1).with_file_name("findings-backups");
    fs::create_dir(&backups).expect("a folder");
    cluster.sets(1, "CURFEW__BACKUP__DIRECTORY", &backups.to_string_lossy());
    cluster.synchronise_wall_clock(1, -30 * HOUR_MS);
    cluster.start(1);
    finding_begins(&cluster, 1, "backup_made");
    let differs = || {
        cluster
            .run_command(&["doctor", "--json"])
            .contains("clock_differs")
    };
    assert!(differs());

    fs::rename(&backups, backups.with_extension("away")).expect("moved");
    cluster.synchronise_wall_clock(1, 0);
    finding_begins(&cluster, 1, "clock_wrong");
    let data_dir = cluster.data_dir(1).to_string_lossy();
    cluster.run_command(&["recover", "clock", "--accept", "--data-dir", &data_dir]);
    finding_ends(&cluster, 1, "clock_wrong");
    finding_begins(&cluster, 1, "backup_late");
    assert!(!differs());
    cluster.run_command(&["backup", "--out", &cluster.spare_file("backup")]);
    finding_ends(&cluster, 1, "backup_late");
}

pub(crate) fn succeeds(line: &str) -> bool {
    let child = binary::start(Command::new("sh").args(["-c", line]));
    child
        .and_then(|mut it| it.wait())
        .is_ok_and(|it| it.success())
}
