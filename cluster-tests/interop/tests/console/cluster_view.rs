//! The console's view of the cluster, and the live receipt of a revocation.
//!
//! 1. Node 3 runs an earlier release. All members report their freshness, and the others list node
//!    3 as needing an upgrade until it has been upgraded.
//! 2. The leader is killed. Every other node lists the new leader first among the recent leaders.
//! 3. In a browser, a node is paused and a user's sessions are revoked. The receipt first shows
//!    which nodes reject them and how quickly, and then that the paused node's lease has expired.
//! 4. The console's node is partitioned. The page reports this instead of showing outdated health.
//!    A reload keeps the operator signed in, and the page recovers when the node is back.
//! 5. All sessions are revoked, including the console's. The receipt stays visible above the
//!    sign-in form.

use super::helpers::{click_danger_button, close_dialog, open_view, type_confirmation_number};
use cluster_tests::browser::Browser;
use cluster_tests::browser::accessibility::PageChecker;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::wait_until;
use serde_json::{Value, json};

fn cluster_status(cluster: &TestCluster, node: u64) -> Value {
    let response = cluster
        .client("test")
        .admin_request(node, "GET", "/admin/v1/cluster", None)
        .expect("a response");
    assert_eq!(response.status, 200, "{:?}", response.body);
    response.body
}

#[track_caller]
fn wait_for_freshness(cluster: &TestCluster, expected: &Value) {
    for node in 1..=3 {
        wait_until(
            &format!("node {node} shows how fresh the members are"),
            || {
                let status = cluster_status(cluster, node);
                let fresh: Vec<&Value> = status["members"]
                    .as_array()
                    .expect("members")
                    .iter()
                    .map(|member| &member["fresh"])
                    .collect();
                // A node always knows its own freshness.
                let entries = expected.as_array().expect("a list").iter().enumerate();
                let is_expected = entries.clone().all(|(index, expected)| {
                    fresh[index] == expected || index as u64 + 1 == node && fresh[index] == true
                });
                if is_expected {
                    Ok(())
                } else {
                    Err(format!("{fresh:?}"))
                }
            },
        );
    }
}

#[track_caller]
fn wait_for_outdated_members(cluster: &TestCluster, expected: &Value) {
    for node in [1, 2] {
        wait_until("the node lists the outdated members", || {
            let status = cluster_status(cluster, node);
            let outdated = &status["earlier_releases"];
            if outdated == expected {
                Ok(())
            } else {
                Err(outdated.to_string())
            }
        });
    }
}

#[test]
fn status_reports_freshness_outdated_members_and_leaders() {
    let cluster = TestCluster::prepare(ClusterPlan::new("cluster_view", 3).production_timers());
    cluster.use_previous_protocol(3);
    cluster.start_all();
    cluster.wait_all_fresh();
    wait_for_freshness(&cluster, &json!([true, true, true]));
    wait_for_outdated_members(&cluster, &json!([3]));
    let client = cluster.client("test");
    let session = client.start_with_retry(3, "ada");
    client.revoke_with_retry(1, &session);

    cluster.clear_protocol_limit(3);
    cluster.terminate(3);
    cluster.start(3);
    cluster.wait_all_fresh();
    wait_for_freshness(&cluster, &json!([true, true, true]));
    wait_for_outdated_members(&cluster, &Value::Null);

    let killed = cluster.wait_leader();
    cluster.kill(killed);
    let others: Vec<u64> = (1..=3).filter(|node| *node != killed).collect();
    cluster.wait_fresh(&others);
    for node in others {
        wait_until("the new leader is listed first", || {
            let status = cluster_status(&cluster, node);
            let leaders = &status["recent_leaders"];
            let is_expected = leaders[0]["node_id"] == status["leader"]["node_id"]
                && leaders[1]["node_id"] == killed;
            if is_expected {
                Ok(())
            } else {
                Err(status.to_string())
            }
        });
    }
}

#[test]
fn revocation_receipt_updates_as_nodes_confirm() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let cluster =
        TestCluster::launch_with(ClusterPlan::new("cluster_view-receipt", 3).production_timers());
    let client = cluster.client("receipt");
    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    // Retry the sign-in, because the cluster may briefly have no leader on a busy machine.
    wait_until("the console opens", || {
        if browser.run("return document.querySelector('.signin button')?.disabled ?? null")
            == json!(false)
        {
            browser.type_text("key", &format!("{}\n", cluster.root_key()));
        }
        let text = browser.run("return document.body.innerText");
        if text.as_str().is_some_and(|text| text.contains("Sign out")) {
            Ok(())
        } else {
            Err(text.to_string())
        }
    });

    client.start_with_retry(1, "ada");
    let paused = if cluster.wait_leader() == 3 { 2 } else { 3 };
    open_view(&browser, "sessions/ada", "1 active session");
    browser.click("Revoke all");
    browser.wait_for_text("This will revoke 1 session");
    // Record every intermediate state of the receipt.
    let _ = browser.run(
        "window.receiptLog = '';
         new MutationObserver(() => { window.receiptLog += document.querySelector('dialog')?.innerText ?? '' })
           .observe(document.body, {subtree: true, childList: true, characterData: true})",
    );
    cluster.pause(paused);
    browser.click("Revoke 1 session");
    browser.wait_for_text(&format!(
        "Node {paused} did not respond; its lease has expired"
    ));
    cluster.resume(paused);
    browser.wait_for_text("Revoked everywhere after");
    browser.wait_for_text("Revoked on 2 of 3 nodes after");
    let receipt_log = browser.run("return window.receiptLog");
    let receipt_log = receipt_log.as_str().expect("a string");
    let in_progress = receipt_log
        .split("Revoked everywhere")
        .next()
        .expect("a string");
    for expected in [
        "has not responded yet",
        "Revoked on 2 of 3 nodes after",
        "Waiting for the rest",
    ] {
        assert!(in_progress.contains(expected), "{expected}: {receipt_log}");
    }
    close_dialog(&browser);
    cluster.wait_all_fresh();

    check_partition_and_recovery(&browser, &cluster);

    client.start_with_retry(1, "eve");
    open_view(&browser, "sessions", "Respond to a leak");
    browser.click("Revoke older sessions for all users");
    browser.click("Now");
    browser.click("Count sessions");
    browser.wait_for_text("Earlier console sessions are also revoked");
    type_confirmation_number(&browser);
    click_danger_button(&browser);
    browser.wait_for_text("Your console session has ended");
    browser.wait_for_text("Revoked everywhere after");
}

fn check_partition_and_recovery(browser: &Browser, cluster: &TestCluster) {
    open_view(browser, "cluster", "Healthy: 3 of 3 nodes, 1 may fail");
    cluster.isolate(1);
    browser.wait_for_text("Node 1 has been without a quorum since");
    browser.wait_for_text("nodes 2 and 3 are not responding");
    browser.wait_for_text("Restart node 2");
    browser.wait_for_text("Out of date");
    let page = browser.run("return document.querySelector('main').textContent");
    let page = page.as_str().expect("a string");
    for stale_text in ["Up to date", "fresh", "Leader", "Healthy"] {
        assert!(!page.contains(stale_text), "{stale_text}: {page}");
    }
    let states =
        "return [...document.querySelectorAll('tbody .badge')].map((badge) => badge.innerText)";
    assert_eq!(
        browser.run(states),
        json!(["Partitioned", "Unknown", "Unknown"])
    );
    PageChecker::load().check(browser, "a partitioned node");

    browser.reload();
    browser.wait_for_text("Node 1 has been without a quorum since");
    browser.wait_for_text("Connected to node 1");
    let has_form = "return document.querySelector('.signin') !== null";
    assert_eq!(browser.run(has_form), json!(false));
    open_view(browser, "sessions/ada", "This page is unavailable");

    cluster.heal();
    cluster.wait_all_fresh();
    browser.wait_for_text("This user has no active sessions.");
    browser.wait_for_text("Healthy");
}
