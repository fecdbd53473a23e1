//! Measures how long an identity provider's logout takes to travel from a follower to every node's
//! feed. A node rejects a session before its feed reports it.

use crate::NoFigure;
use crate::line::{Line, Unit};
use crate::nodes::Nodes;
use crate::rounds::Bench;
use cluster_tests::clock::now_us;
use cluster_tests::mock::{ALLOW_LOOPBACK, MockProvider};
use serde_json::json;

const NODES: u64 = 3;
/// Used as the application name, provider name, and client ID.
const SHOP: &str = "shop";

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let nodes = Nodes::form_with_settings(bench.options, NODES, ALLOW_LOOPBACK);
    let (provider, operator) = (MockProvider::start(), nodes.client("operator"));
    let add = |what: &str, body| {
        let added = operator.admin(1, "POST", &format!("/admin/v1/{what}"), Some(&body));
        added.done("the set-up").body
    };
    let application = add("applications", json!({"name": SHOP}));
    let key = application["key"]
        .as_str()
        .expect("an application has a key");
    add(
        "providers",
        json!({"name": SHOP, "issuer": provider.issuer(), "client_id": SHOP}),
    );
    let (shop, follower) = (nodes.client(SHOP).with_key(key), nodes.a_follower());

    let (mut medians, mut slowest) = (Vec::new(), Vec::new());
    for round in 0..bench.options.rounds() {
        let feeds: Vec<_> = (1..=NODES).map(|id| nodes.follow_only(id, None)).collect();
        let mut times_ms = Vec::new();
        for number in 0..bench.options.size(200, 20) {
            let user = format!("user-{round}-{number}-");
            let login = json!({"user_id": user, "id_token": provider.id_token(SHOP, &user, &user)});
            let started = shop.ask(follower, "POST", "/v1/sessions", Some(&login));
            assert!(
                started.is_ok_and(|it| it.status == 201),
                "a login has failed"
            );
            let token = provider.logout_token(SHOP, &user, Some(&user));

            let sent_us = now_us();
            MockProvider::push_logout(&nodes.api(follower), SHOP, &token)
                .map_err(NoFigure::because)?;
            let heard_us = feeds.iter().map(|feed| {
                feed.wait("the revocation", |events| {
                    Some(events.iter().rfind(|it| it.data.contains(&user))?.at)
                })
            });
            times_ms.push((heard_us.fold(sent_us, u64::max) - sent_us) as f64 / 1_000.0);
        }
        times_ms.sort_by(f64::total_cmp);
        medians.push(times_ms[times_ms.len() / 2]);
        slowest.extend(times_ms.last());
    }
    let what = "From a provider's logout token until the feeds of three nodes have it, p50";
    Ok(vec![
        Line::new(what, Unit::Milliseconds, medians),
        Line::new(
            "The same, the slowest of a round",
            Unit::Milliseconds,
            slowest,
        ),
    ])
}
