//! Each membership finding appears and clears with its cause. `doctor.rs` covers the other findings
//! and how the commands display them.

use cluster_tests::binary;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{wait_finding_cleared, wait_for, wait_for_finding};
use cluster_tests::proxy::LinkState;
use serde_json::json;
use std::fs::{self};
use std::process::Command;

const HOUR_MS: i64 = 3_600_000;

fn restart(cluster: &TestCluster, node: u64) {
    cluster.kill(node);
    cluster.start(node);
    wait_for("the node is ready", || {
        cluster
            .readyz(node)
            .filter(|response| response.status == 200)
    });
}

#[test]
fn startup_and_upgrade_findings_appear_and_clear() {
    let cluster = TestCluster::prepare(ClusterPlan::new("findings-start", 3));
    cluster.set_env(2, "CURFEW__NODE__TLS", "true");
    cluster.use_previous_protocol(3);
    cluster.set_env(3, "CURFEW__NODE__DISABLED_TASKS", "[\"expire\"]");
    cluster.start(1);
    wait_for_finding(&cluster, 1, "not_formed");
    cluster.start(2);
    cluster.start(3);
    wait_finding_cleared(&cluster, 1, "not_formed");

    let upgrade_findings = ["upgrade_unfinished", "certificate_missing"];
    for name in upgrade_findings {
        wait_for_finding(&cluster, 1, name);
    }
    cluster.clear_protocol_limit(3);
    restart(&cluster, 3);
    wait_for_finding(&cluster, 1, "tasks_disabled");
    for name in upgrade_findings {
        wait_finding_cleared(&cluster, 1, name);
    }

    cluster.set_env(3, "CURFEW__NODE__DISABLED_TASKS", "[]");
    cluster.set_env(3, "CURFEW__NODE__SHUTDOWN_DELAY_SECONDS", "60");
    restart(&cluster, 3);
    wait_for_finding(&cluster, 1, "healthy");
    assert!(shell_succeeds(&format!("kill {}", cluster.pid(3))));
    wait_for_finding(&cluster, 1, "node_stopping");
    restart(&cluster, 3);
    wait_for_finding(&cluster, 1, "healthy");
}

#[test]
fn network_findings_clear_when_partition_heals() {
    let cluster = TestCluster::launch("findings-network", 3);
    for name in ["no_leader", "node_behind", "no_majority"] {
        let leader = cluster.wait_all_fresh();
        let node = cluster.any_follower();
        let third = 6 - leader - node;
        match name {
            "no_leader" => cluster.set_links(node, leader, LinkState::Reset),
            "node_behind" => cluster.set_link(node, leader, LinkState::Reset),
            _ => cluster.isolate(node),
        }
        let observer = if name == "node_behind" { third } else { node };
        wait_for_finding(&cluster, observer, name);
        cluster.heal();
        wait_for_finding(&cluster, observer, "healthy");
    }
}

#[test]
fn few_voters_finding_clears_with_third_voter() {
    let cluster = TestCluster::launch_with(ClusterPlan::new("findings-voters", 1).spares(2));
    for spare in [2, 3] {
        cluster.start(spare);
        cluster_tests::conditions::add_member(&cluster, 1, spare);
        wait_for_finding(&cluster, 1, "few_voters");
        let path = format!("/admin/v1/cluster/members/{spare}/promote");
        wait_for("the node is promoted", || {
            cluster
                .client("test")
                .admin_write(1, "POST", &path, Some(&json!({})))
                .ok()
        });
    }
    wait_finding_cleared(&cluster, 1, "few_voters");
}

#[test]
fn clock_and_late_backup_findings_appear_and_clear() {
    let cluster = TestCluster::prepare(ClusterPlan::new("findings-time", 1));
    let backups = cluster.config_file(1).with_file_name("findings-backups");
    fs::create_dir(&backups).expect("the directory is created");
    cluster.set_env(1, "CURFEW__BACKUP__DIRECTORY", &backups.to_string_lossy());
    cluster.synchronize_wall_clock(1, -30 * HOUR_MS);
    cluster.start(1);
    wait_for_finding(&cluster, 1, "backup_made");
    let reports_clock_skew = || {
        cluster
            .run_command(&["doctor", "--json"])
            .contains("clock_differs")
    };
    assert!(reports_clock_skew());

    fs::rename(&backups, backups.with_extension("away")).expect("the directory is moved");
    cluster.synchronize_wall_clock(1, 0);
    wait_for_finding(&cluster, 1, "clock_wrong");
    let data_dir = cluster.data_dir(1).to_string_lossy();
    cluster.run_command(&["recover", "clock", "--accept", "--data-dir", &data_dir]);
    wait_finding_cleared(&cluster, 1, "clock_wrong");
    wait_for_finding(&cluster, 1, "backup_late");
    assert!(!reports_clock_skew());
    cluster.run_command(&["backup", "--out", &cluster.scratch_path("backup")]);
    wait_finding_cleared(&cluster, 1, "backup_late");
}

pub(crate) fn shell_succeeds(command: &str) -> bool {
    let child = binary::spawn(Command::new("sh").args(["-c", command]));
    child
        .and_then(|mut child| child.wait())
        .is_ok_and(|status| status.success())
}
