//! Tests for full disks, using a small tmpfs as the data directory.

use crate::tools::findings::shell_succeeds;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{has_finding, wait_finding_cleared, wait_for, wait_for_finding};
use cluster_tests::redis_client::{RedisClient, RedisReply};
use cluster_tests::{binary, clock};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::PermissionsExt as _;

#[test]
fn full_disk_rejects_growth_but_accepts_deletions() {
    let cluster = TestCluster::prepare(ClusterPlan::new("full_disk", 1).redis(&[]));
    if !try_mount_small_disk(&cluster, 1) {
        return;
    }
    cluster.start(1);
    cluster.wait_all_fresh();
    resize_disk(&cluster, 1, 1_000);
    wait_finding_cleared(&cluster, 1, "all_disks_full");
    let client = cluster.client("operator");
    let shop = client.admin_write(
        1,
        "POST",
        "/admin/v1/applications",
        Some(&json!({"name": "shop"})),
    );
    let key = shop.expect_applied("a new application").json_string("/key");
    cluster.run_command(&["applications", "fields", "shop", "--plain", "p:*"]);
    let run = |command: &str| {
        let args: Vec<_> = command.split(' ').collect();
        RedisClient::log_in(cluster.redis(1), &key).request_with_retry(&args)
    };
    let session = client.start_with_retry(1, "ada");
    for command in [
        "SET sess:a 1 EX 3600",
        "SET sess:b 1 EX 3600",
        "HSET sess:hash a 1 b 2",
        "EXPIRE sess:hash 3600",
        "SET p:a 1",
        "SET p:b 1",
        "SET p:lock 1 EX 3600",
        "SET sess:viewed 1 EX 3600",
        r#"SET sess:login {"cookie":{},"passport":{"user":"bob"}}"#,
        r#"SET sess:unidentified {"cookie":{},"patron":"cy"}"#,
        "HSET p:hash a 1 b 2",
        &format!("SET sess:big {} EX 3600", "x".repeat(60_000)),
    ] {
        assert!(!matches!(run(command), RedisReply::Error(_)), "{command}");
    }

    resize_disk(&cluster, 1, 60);
    wait_for_finding(&cluster, 1, "all_disks_full");
    for command in [
        "SET sess:new 1 EX 3600",
        "SET sess:new 1 GET EX 3600",
        "HSET sess:new a 1",
        "HSET sess:hash c 3",
        "HINCRBY sess:hash a 100",
        "SET p:new 1",
        "INCR p:new",
        "HSET p:hash c 3",
    ] {
        let reply = run(command);
        assert!(
            matches!(&reply, RedisReply::Error(error) if error.starts_with("OOM")),
            "{command}: {reply:?}"
        );
    }
    for command in [
        "HDEL sess:hash a",
        "HDEL p:hash a",
        "EXPIRE p:a 600",
        "DEL p:a",
        "DEL sess:a",
        "DEL sess:hash",
    ] {
        assert_eq!(run(command), RedisReply::Integer(1), "{command}");
    }
    for command in ["GETDEL sess:b", "GETDEL p:b"] {
        assert_eq!(
            run(command),
            RedisReply::Bulk(Some("1".into())),
            "{command}"
        );
    }

    // Each of these writes shortens the value but adds 60 kB to the log.
    let rejection = (55_000..60_000).rev().find_map(|length| {
        match run(&format!("SET sess:big {} EX 3600", "x".repeat(length))) {
            RedisReply::Error(error) => Some(error),
            _ => None,
        }
    });
    assert!(
        rejection
            .as_ref()
            .is_some_and(|error| error.starts_with("OOM")),
        "{rejection:?}"
    );

    // Use up the space above the reserve, including any that the node frees in the meantime.
    let is_rejected = |command: &str| matches!(run(command), RedisReply::Error(error) if error.starts_with("OOM"));
    let filler = format!(
        "/proc/{}/root{}/filler",
        cluster.pid(1),
        cluster.data_dir(1).display()
    );
    let mut filler = fs::File::create(filler).expect("a file on the node's disk");
    let mut leave_free = |bytes: u64| {
        wait_for("the node sees the remaining space", || {
            let disk = rustix::fs::fstatvfs(&filler).expect("the free space");
            let length = filler.seek(SeekFrom::End(0)).expect("a seekable file");
            let free = disk.f_bavail * disk.f_frsize;
            if free > bytes {
                io::copy(&mut io::repeat(0).take(free - bytes), &mut filler).expect("written");
            } else {
                filler
                    .set_len(length.saturating_sub(bytes - free))
                    .expect("truncated");
            }
            let measured = cluster.metric(1, "curfew_store_free_bytes") as u64;
            (measured.abs_diff(bytes) < 32 << 10).then_some(())
        });
    };
    // The writes above have used part of the reserve.
    resize_disk(&cluster, 1, 62);
    leave_free(7 << 20);
    assert!(is_rejected("PERSIST sess:viewed"));
    assert!(!is_rejected(r#"SET sess:unidentified {"cookie":{}}"#));

    leave_free(128 << 10);
    assert!(
        is_rejected("DEL sess:big"),
        "an exhausted reserve must not crash the node"
    );
    for command in [
        "EXPIRE sess:viewed 1",
        "EXPIRE sess:viewed 1 LT",
        "GETEX sess:viewed EX 1",
        "SET sess:viewed 1 EX 1",
    ] {
        assert!(is_rejected(command), "{command} was silently dropped");
    }

    leave_free(2 << 20);
    let expiry = run("PEXPIRETIME sess:viewed");
    let value = || RedisReply::Bulk(Some("1".into()));
    for (command, expected) in [
        ("GET sess:viewed", value()),
        ("GETEX sess:viewed EX 7200", value()),
        ("GETEX p:lock EX 7200", value()),
        ("EXPIRE sess:viewed 7200", RedisReply::Integer(1)),
        ("EXPIRE sess:viewed 7200 GT", RedisReply::Integer(1)),
    ] {
        assert_eq!(run(command), expected, "{command}");
    }
    assert!(!is_rejected("SET sess:viewed 1 EX 7200"));
    assert!(is_rejected("PERSIST sess:viewed"));
    assert!(is_rejected("EXPIRE p:lock 7200"));
    assert_eq!(run("PEXPIRETIME sess:viewed"), expiry);

    let rejections = || cluster.metric(1, "curfew_redis_refusals_total");
    let before = rejections();
    run("EXPIRE sess:viewed 7200");
    assert!(rejections() > before);

    assert_eq!(run("EXPIRE sess:viewed 600"), RedisReply::Integer(1));
    assert!(matches!(
        run("TTL sess:viewed"),
        RedisReply::Integer(..=600)
    ));
    let logout = r#"{"cookie":{},"passport":{},"flash":"logged-out"}"#;
    run(&format!("SET sess:login {logout}"));
    assert_eq!(run("GET sess:login"), RedisReply::Bulk(Some(logout.into())));
    assert_eq!(run("DEL sess:big"), RedisReply::Integer(1));
    assert_eq!(
        client
            .revoke(1, &session)
            .expect_applied("a revocation")
            .count,
        1
    );

    // A shutdown requests a checkpoint, which would fit but must leave the reserve alone.
    cluster.terminate(1);
    let log = cluster.log(1);
    assert!(log.contains("the changes stay in the log"), "{log}");
}

#[test]
fn full_disk_on_another_member_is_reported() {
    let cluster = TestCluster::prepare(ClusterPlan::new("findings-disk", 3));
    if !try_mount_small_disk(&cluster, 3) {
        return;
    }
    cluster.start_all();
    cluster.wait_all_fresh();
    let finding = wait_for_finding(&cluster, 1, "disk_full");
    assert_eq!(finding["title"], "Node 3 has a full disk");
    let status = cluster.run_command(&["cluster", "status", "--json"]);
    let status: Value = serde_json::from_str(&status).expect("JSON");
    assert_eq!(status["members"][2]["failing"], json!(["disk"]));
    resize_disk(&cluster, 3, 100_000);
    wait_for_finding(&cluster, 1, "healthy");
}

#[test]
fn disk_findings_clear_when_space_is_freed() {
    let cluster = TestCluster::prepare(ClusterPlan::new("findings-disks", 1));
    if !try_mount_small_disk(&cluster, 1) {
        return;
    }
    cluster.start(1);
    wait_for_finding(&cluster, 1, "all_disks_full");
    let start_us = clock::now_us();
    // The forecast needs a minute of samples.
    wait_for("the node sees its disk fill", || {
        resize_disk(&cluster, 1, 3_000 - (clock::now_us() - start_us) / 100_000);
        has_finding(&cluster, 1, "disk_filling").then_some(())
    });
    assert!(!has_finding(&cluster, 1, "all_disks_full"));
    resize_disk(&cluster, 1, 1_000_000);
    wait_for_finding(&cluster, 1, "healthy");
}

/// Gives a node a dedicated 60 MB disk, which is below a leader's minimum free space. Returns
/// whether the current user has permission to do so.
pub(super) fn try_mount_small_disk(cluster: &TestCluster, node: u64) -> bool {
    const UNSHARE: &str = "unshare --user --map-root-user --mount";
    if !shell_succeeds(&format!("{UNSHARE} mount -t tmpfs tmpfs /mnt")) {
        test_support::skip("this user may not mount a tmpfs in a namespace");
        return false;
    }
    // The last argument is the data directory.
    let wrapper = format!(
        "#!/bin/sh\nmkdir -p \"$5\"\nexec {UNSHARE} sh -c 'mount -t tmpfs -o size=60m,mode=700 tmpfs \"$5\" && exec \"$0\" \"$@\"' '{}' \"$@\"\n",
        binary::with_faults().display()
    );
    let script = cluster.config_file(node).with_file_name("on-small-disk");
    fs::write(&script, wrapper).expect("the file is writable");
    fs::set_permissions(&script, Permissions::from_mode(0o700)).expect("an executable script");
    cluster.set_binary(node, &script);
    true
}

pub(super) fn resize_disk(cluster: &TestCluster, node: u64, megabytes: u64) {
    let pid = cluster.pid(node);
    let disk = cluster.data_dir(node).display();
    assert!(shell_succeeds(&format!(
        "nsenter --target {pid} --user --mount --preserve-credentials mount --options-mode ignore -o remount,size={megabytes}m '{disk}'"
    )));
}
