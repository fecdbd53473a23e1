//! G11: capacity limits don't prevent logouts. The fixed limits take millions of writes to reach, so
//! `node/state/src/tests/capacity.rs` tests them at a smaller size.

use super::cells::Cells;
use super::entry_points::{EntryPoint, Outcome};
use super::fixture::{Fixture, admin_request, new_user, sign_in};
use cluster_tests::stored_sessions::{login_value, new_key};
use serde_json::json;

const CART_BYTES: usize = 60_000;

pub(super) fn check_logouts(cells: &Cells) {
    let fixture = Fixture::new("capacity", 3);
    let (_, follower) = fixture.leader_and_follower();
    let policy = |method| admin_request(&fixture.cluster, method, "/admin/v1/policy");
    let defaults = policy("GET").expect_status(200)["policy"].clone();
    let anonymous = json!({"cookie": {}, "passport": {}, "cart": "x".repeat(CART_BYTES)});
    let mut large_login = login_value(&new_user(), 0);
    large_login["cart"] = anonymous["cart"].clone();
    for (limit, max, filler) in [
        ("sessions_max", 40, &large_login),
        ("data_total_max_bytes", 1 << 20, &large_login),
        ("session_data_max_bytes", 4_096, &large_login),
        ("visitors_max", 0, &anonymous),
    ] {
        policy("PATCH").json(&defaults).expect_status(200);
        let cases = cells.prepare(|_, origin| [(); 2].map(|()| fixture.login(origin, follower)));
        policy("PATCH")
            .json(&json!({limit: max}))
            .expect_status(200);
        let redis = fixture.client(EntryPoint::Redis, follower);
        let store = || redis.redis_command(&["SET", &new_key(), &filler.to_string()]);
        assert!(
            (0..100).any(|_| Outcome::retry_until_final(store).is_rejected_with(limit)),
            "{limit} was not reached"
        );
        sign_in(&fixture.cluster, fixture.cluster.root_key()).expect("an operator can sign in");
        cells.check(&cases, |entry_point, [revoked, overwritten]| {
            let client = fixture.client(entry_point, follower);
            if entry_point == EntryPoint::Redis {
                assert_eq!(
                    client.save(overwritten, &anonymous),
                    Some(Outcome::Accepted),
                    "{limit}"
                );
                client.via(EntryPoint::Http).assert_rejects(overwritten);
            }
            client.revoke(revoked);
            client.assert_rejects(revoked);
        });
    }
}
