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

use super::console::{choose, close, confirm_number, view};
use cluster_tests::browser::Browser;
use cluster_tests::browser::looks::Looks;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::wait_until;
use serde_json::{Value, json};

const EARLIER: u64 = 13;

fn cluster_seen_by(cluster: &TestCluster, node: u64) -> Value {
    let answer = cluster
        .client("test")
        .ask_admin(node, "GET", "/admin/v1/cluster", None)
        .expect("an answer");
    assert_eq!(answer.status, 200, "{:?}", answer.body);
    answer.body
}

#[track_caller]
fn shows_fresh(cluster: &TestCluster, expected: &Value) {
    for node in 1..=3 {
        wait_until(
            &format!("node {node} shows how fresh the members are"),
            || {
                let seen = cluster_seen_by(cluster, node);
                let fresh: Vec<&Value> = seen["members"]
                    .as_array()
                    .expect("members")
                    .iter()
                    .map(|member| &member["fresh"])
                    .collect();
                // A node always knows its own freshness.
                let all = expected.as_array().expect("a list").iter().enumerate();
                let is_so = all.clone().all(|(at, wanted)| {
                    fresh[at] == wanted || at as u64 + 1 == node && fresh[at] == true
                });
                if is_so {
                    Ok(())
                } else {
                    Err(format!("{fresh:?}"))
                }
            },
        );
    }
}

#[track_caller]
fn names_earlier_releases(cluster: &TestCluster, expected: &Value) {
    for node in [1, 2] {
        wait_until("the node names the earlier releases", || {
            let seen = cluster_seen_by(cluster, node);
            let named = &seen["earlier_releases"];
            if named == expected {
                Ok(())
            } else {
                Err(named.to_string())
            }
        });
    }
}

#[test]
fn members_say_how_fresh_they_are() {
    let cluster = TestCluster::planned(ClusterPlan::new("cluster_view", 3).production_timers());
    cluster.speaks(3, EARLIER);
    cluster.start_all();
    cluster.all_fresh();
    shows_fresh(&cluster, &json!([true, true, true]));
    names_earlier_releases(&cluster, &json!([3]));
    let client = cluster.client("test");
    let session = client.start_with_retry(3, "ada");
    client.revoke_with_retry(1, &session);

    cluster.speaks_newest(3);
    cluster.terminate(3);
    cluster.start(3);
    cluster.all_fresh();
    shows_fresh(&cluster, &json!([true, true, true]));
    names_earlier_releases(&cluster, &Value::Null);

    let killed = cluster.wait_leader();
    cluster.kill(killed);
    let others: Vec<u64> = (1..=3).filter(|node| *node != killed).collect();
    cluster.fresh(&others);
    for node in others {
        wait_until("the new leader is the first", || {
            let seen = cluster_seen_by(&cluster, node);
            let leaders = &seen["recent_leaders"];
            let is_so = leaders[0]["node_id"] == seen["leader"]["node_id"]
                && leaders[1]["node_id"] == killed;
            if is_so { Ok(()) } else { Err(seen.to_string()) }
        });
    }
}

#[test]
fn receipt_is_drawn_while_it_arrives() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(why) => return test_support::skip(&why),
    };
    let cluster =
        TestCluster::formed_as(ClusterPlan::new("cluster_view-receipt", 3).production_timers());
    let client = cluster.client("receipt");
    browser.go(&format!("http://{}/console", cluster.admin(1)));
    // Retry the sign-in, because the cluster may briefly have no leader on a busy machine.
    wait_until("the console opens", || {
        if browser.run("return document.querySelector('.signin button')?.disabled ?? null")
            == json!(false)
        {
            browser.types("key", &format!("{}\n", cluster.root_key()));
        }
        let shown = browser.run("return document.body.innerText");
        if shown
            .as_str()
            .is_some_and(|shown| shown.contains("Sign out"))
        {
            Ok(())
        } else {
            Err(shown.to_string())
        }
    });

    client.start_with_retry(1, "ada");
    let paused = if cluster.wait_leader() == 3 { 2 } else { 3 };
    view(&browser, "sessions/ada", "1 active session");
    browser.clicks("Revoke all");
    browser.sees("This will revoke 1 session");
    // Record every intermediate state of the receipt.
    let _ = browser.run(
        "window.said = '';
         new MutationObserver(() => { window.said += document.querySelector('dialog')?.innerText ?? '' })
           .observe(document.body, {subtree: true, childList: true, characterData: true})",
    );
    cluster.pause(paused);
    browser.clicks("Revoke 1 session");
    browser.sees(&format!(
        "Node {paused} did not respond; its lease has expired"
    ));
    cluster.resume(paused);
    browser.sees("Rejected everywhere after");
    browser.sees("Rejected on 2 of 3 nodes after");
    let said = browser.run("return window.said");
    let said = said.as_str().expect("a text");
    let before_the_end = said.split("Rejected everywhere").next().expect("a text");
    for words in [
        "has not responded yet",
        "Rejected on 2 of 3 nodes after",
        "Waiting for the rest",
    ] {
        assert!(before_the_end.contains(words), "{words}: {said}");
    }
    close(&browser);
    cluster.all_fresh();

    is_cut_off_and_back(&browser, &cluster);

    client.start_with_retry(1, "eve");
    view(&browser, "sessions", "Respond to a leak");
    browser.clicks("Revoke older sessions for all users");
    browser.clicks("Now");
    browser.clicks("Count sessions");
    browser.sees("Earlier console sessions are also revoked");
    confirm_number(&browser);
    choose(&browser);
    browser.sees("Your console session has ended");
    browser.sees("Rejected everywhere after");
}

fn is_cut_off_and_back(browser: &Browser, cluster: &TestCluster) {
    view(browser, "cluster", "Healthy: 3 of 3 nodes, 1 may fail");
    cluster.cut_off(1);
    browser.sees("Node 1 has been without a quorum since");
    browser.sees("nodes 2 and 3 are not responding");
    browser.sees("Restart node 2");
    browser.sees("Out of date");
    let page = browser.run("return document.querySelector('main').textContent");
    let page = page.as_str().expect("a text");
    for old_news in ["Up to date", "fresh", "Leader", "Healthy"] {
        assert!(!page.contains(old_news), "{old_news}: {page}");
    }
    let states = "return [...document.querySelectorAll('tbody .badge')].map((it) => it.innerText)";
    assert_eq!(
        browser.run(states),
        json!(["Partitioned", "Unknown", "Unknown"])
    );
    Looks::load().check(browser, "a node that is cut off");

    browser.reload();
    browser.sees("Node 1 has been without a quorum since");
    browser.sees("Connected to node 1");
    let has_form = "return document.querySelector('.signin') !== null";
    assert_eq!(browser.run(has_form), json!(false));
    view(browser, "sessions/ada", "This page is unavailable");

    cluster.heal();
    cluster.all_fresh();
    browser.sees("This user has no active sessions.");
    browser.sees("Healthy");
}
