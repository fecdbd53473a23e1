//! Measures how long an identity provider's logout takes to travel from a follower to every node's
//! feed. A node rejects a session before its feed reports it.

use crate::BenchError;
use crate::cluster::BenchCluster;
use crate::report_line::{ReportLine, Unit};
use crate::rounds::Bench;
use cluster_tests::clock::now_us;
use cluster_tests::mock::{ALLOW_LOOPBACK, MockProvider};
use serde_json::json;

const NODES: u64 = 3;
/// Used as the application name, provider name, and client ID.
const SHOP: &str = "shop";

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let nodes = BenchCluster::launch_with_settings(bench.options, NODES, ALLOW_LOOPBACK);
    let provider = MockProvider::start();
    let operator = nodes.client("operator");
    let add = |resource: &str, body| {
        let outcome =
            operator.admin_write(1, "POST", &format!("/admin/v1/{resource}"), Some(&body));
        outcome.expect_applied("setup").body
    };
    let application = add("applications", json!({"name": SHOP}));
    let key = application["key"]
        .as_str()
        .expect("an application has a key");
    add(
        "providers",
        json!({"name": SHOP, "issuer": provider.issuer(), "client_id": SHOP}),
    );
    let shop = nodes.client(SHOP).with_key(key);
    let follower = nodes.any_follower();

    let mut medians = Vec::new();
    let mut slowest = Vec::new();
    for round in 0..bench.options.rounds() {
        let feeds: Vec<_> = (1..=NODES)
            .map(|id| nodes.subscribe_pinned(id, None))
            .collect();
        let mut times_ms = Vec::new();
        for number in 0..bench.options.size(200, 20) {
            let user = format!("user-{round}-{number}-");
            let login = json!({"user_id": user, "id_token": provider.id_token(SHOP, &user, &user)});
            let result = shop.request(follower, "POST", "/v1/sessions", Some(&login));
            assert!(
                result.is_ok_and(|response| response.status == 201),
                "login failed"
            );
            let token = provider.logout_token(SHOP, &user, Some(&user));

            let sent_us = now_us();
            MockProvider::push_logout(&nodes.api(follower), SHOP, &token)
                .map_err(BenchError::failed)?;
            let received_us = feeds.iter().map(|feed| {
                feed.wait("the revocation", |events| {
                    Some(
                        events
                            .iter()
                            .rfind(|event| event.data.contains(&user))?
                            .received_us,
                    )
                })
            });
            times_ms.push((received_us.fold(sent_us, u64::max) - sent_us) as f64 / 1_000.0);
        }
        times_ms.sort_by(f64::total_cmp);
        medians.push(times_ms[times_ms.len() / 2]);
        slowest.extend(times_ms.last());
    }
    let label =
        "Time for an identity provider logout to reach the feeds of all three nodes (median)";
    Ok(vec![
        ReportLine::new(label, Unit::Milliseconds, medians),
        ReportLine::new(
            "The same time (slowest in a round)",
            Unit::Milliseconds,
            slowest,
        ),
    ])
}
