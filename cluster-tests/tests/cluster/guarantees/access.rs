//! The `rights`, `limits`, and `audit` rows.

use super::cells::Cells;
use super::entry_points::{Caller, EntryPoint, Outcome, expect_string, import_entry};
use super::fixture::{Fixture, admin_request, new_user, sign_in};
use super::provider;
use cluster_tests::conditions::wait_until;
use cluster_tests::redis_client::RedisReply;
use cluster_tests::stored_sessions::{login_value, new_key};
use serde_json::{Value, json};

const READ: &str = "sessions:read";
const WRITE: &str = "sessions:write";
const REVOKE: &str = "sessions:revoke";
const IMPORT: &str = "admin:write";

/// A caller that authenticates with a newly created API key.
struct KeyHolder {
    caller: Caller,
    name: String,
    id: String,
}

impl KeyHolder {
    /// Creates a key for the shop, or an operator key for the console and imports.
    #[track_caller]
    fn new(fixture: &Fixture, entry_point: EntryPoint, scopes: &[&str]) -> Self {
        let name = format!("key-of-{}", new_user());
        let body = match entry_point {
            EntryPoint::Console | EntryPoint::Import => {
                let scopes = [scopes, &["admin:read"]].concat();
                json!({"name": name, "scopes": scopes, "all_applications": true})
            }
            _ => json!({"name": name, "scopes": scopes, "application": "shop"}),
        };
        let response = admin_request(&fixture.cluster, "POST", "/admin/v1/api-keys")
            .json(&body)
            .expect_status(201);
        fixture
            .cluster
            .recorder()
            .secrets
            .add_from_response(&response);
        let key = expect_string(&response["key"]);
        let mut caller = fixture.shop.clone();
        match entry_point {
            EntryPoint::Console => {
                caller.console_login = sign_in(&fixture.cluster, &key).expect("a console")
            }
            EntryPoint::Import => caller.operator_key = key,
            _ => caller.key = key,
        }
        let id = expect_string(&response["api_key"]["id"]);
        Self { caller, name, id }
    }

    /// Creates a key with every scope that the entry point uses except `scope`.
    #[track_caller]
    fn without_scope(fixture: &Fixture, entry_point: EntryPoint, scope: &str) -> Self {
        let mut scopes = vec![READ, WRITE, REVOKE];
        scopes.extend((entry_point == EntryPoint::Import).then_some(IMPORT));
        scopes.retain(|candidate| *candidate != scope);
        Self::new(fixture, entry_point, &scopes)
    }
}

/// Returns the scope that a write requires: `IMPORT` for imports, and `default` otherwise.
fn required_scope(entry_point: EntryPoint, default: &'static str) -> &'static str {
    if entry_point == EntryPoint::Import {
        IMPORT
    } else {
        default
    }
}

#[track_caller]
fn assert_missing_scope(outcome: &Outcome, scope: &str) {
    let is_scope_error =
        outcome.is_rejected_with("403 insufficient_scope") || outcome.is_rejected_with("NOPERM");
    assert!(
        is_scope_error && outcome.is_rejected_with(scope),
        "without {scope}: {outcome:?}"
    );
}

pub(super) fn check_permissions(cells: &Cells) {
    let fixture = Fixture::new("rights", 1);
    let cases = cells.prepare(|_, origin| fixture.login(origin, 1));
    cells.check(&cases, |entry_point, login| {
        let client = fixture.client(entry_point, 1);
        if entry_point == EntryPoint::Provider {
            return provider::assert_logout_requires_valid_token(client, login);
        }
        let with_device_token = |token: &str| Caller {
            device_token: Some(token.to_owned()),
            ..fixture.shop.clone()
        };
        if entry_point == EntryPoint::Devices {
            let other_user = with_device_token(&fixture.login(login.origin, 1).token);
            for caller in [
                &other_user,
                &with_device_token(&login.jwt),
                &with_device_token(&fixture.shop.key),
            ] {
                assert!(matches!(
                    client.with_caller(caller).check(login),
                    Outcome::Rejected(_)
                ));
                assert!(matches!(
                    Outcome::retry_until_final(|| client.with_caller(caller).try_revoke(login)),
                    Outcome::Rejected(_)
                ));
            }
            client.assert_accepts(login);
            let second_login = client.via(login.origin).start(&login.user);
            client
                .with_caller(&with_device_token(&second_login.token))
                .revoke(login);
            let outcome = Outcome::retry_until_final(|| {
                client
                    .with_caller(&with_device_token(&login.token))
                    .try_revoke(&second_login)
            });
            assert!(
                outcome.is_rejected_with("401 session_revoked"),
                "{outcome:?}"
            );
            return;
        }
        let without_scope = |scope| KeyHolder::without_scope(&fixture, entry_point, scope).caller;
        let with_only_scope = |scope| KeyHolder::new(&fixture, entry_point, &[scope]).caller;
        if entry_point != EntryPoint::Import {
            assert_missing_scope(&client.with_caller(&without_scope(READ)).check(login), READ);
            client
                .with_caller(&with_only_scope(READ))
                .assert_accepts(login);
        }
        let scope = required_scope(entry_point, WRITE);
        let value = login_value(&login.user, 1);
        if let Some(outcome) = client
            .with_caller(&without_scope(scope))
            .save(login, &value)
        {
            assert_missing_scope(&outcome, scope);
            assert_missing_scope(
                &client
                    .with_caller(&without_scope(scope))
                    .try_start(&login.user)
                    .0,
                scope,
            );
            assert_eq!(client.saved_version(login), 0);
            assert_eq!(
                client
                    .with_caller(&with_only_scope(scope))
                    .save(login, &value),
                Some(Outcome::Accepted)
            );
        }
        let scope = required_scope(entry_point, REVOKE);
        assert_missing_scope(
            &Outcome::retry_until_final(|| {
                client.with_caller(&without_scope(scope)).try_revoke(login)
            }),
            scope,
        );

        let revoked = KeyHolder::without_scope(&fixture, entry_point, "");
        let mut connection = client.with_caller(&revoked.caller).redis();
        client.with_caller(&revoked.caller).assert_accepts(login);
        admin_request(
            &fixture.cluster,
            "DELETE",
            &format!("/admin/v1/api-keys/{}", revoked.id),
        )
        .expect_status(200);
        let mut outcomes = vec![Outcome::retry_until_final(|| {
            client.with_caller(&revoked.caller).try_revoke(login)
        })];
        outcomes.extend(
            (entry_point != EntryPoint::Import)
                .then(|| client.with_caller(&revoked.caller).check(login)),
        );
        for outcome in outcomes {
            assert!(
                outcome.is_rejected_with("api_key_invalid")
                    || outcome.is_rejected_with("WRONGPASS"),
                "{outcome:?}"
            );
        }
        if entry_point == EntryPoint::Redis {
            let reply = connection.request_with_retry(&["DEL", &login.token]);
            assert!(
                matches!(&reply, RedisReply::Error(error) if error.starts_with("NOAUTH")),
                "{reply:?}"
            );
        }
        client.assert_accepts(login);
        client.with_caller(&with_only_scope(scope)).revoke(login);
        client.assert_rejects(login);
    });
}

pub(super) fn check_limits(cells: &Cells) {
    const DATA_MAX_BYTES: usize = 1_024;
    const TTL_MAX_SECONDS: i64 = 3_600;
    let fixture = Fixture::new("limits", 1);
    let set_policy = |change| {
        admin_request(&fixture.cluster, "PATCH", "/admin/v1/policy")
            .json(&change)
            .expect_status(200)
    };
    set_policy(json!({
        "sessions_per_user_max": 1, "session_data_max_bytes": DATA_MAX_BYTES,
        "session_ttl_seconds": TTL_MAX_SECONDS, "session_ttl_max_seconds": TTL_MAX_SECONDS,
    }));
    let cases = cells.prepare(|_, origin| fixture.login(origin, 1));
    cells.check(&cases, |entry_point, first| {
        let client = fixture.client(entry_point, 1);
        let mut large = login_value(&first.user, 1);
        large["cart"] = json!("x".repeat(DATA_MAX_BYTES));
        if let Some(outcome) = client.save(first, &large) {
            assert!(
                outcome.is_rejected_with(&DATA_MAX_BYTES.to_string()),
                "{outcome:?}"
            );
            assert_eq!(client.saved_version(first), 0);
        }
        // A new session evicts the previous one, whichever entry points created them.
        let mut older = first.clone();
        for origin in [
            EntryPoint::Http.into(),
            EntryPoint::Redis.into(),
            EntryPoint::Import.into(),
            first.origin,
        ] {
            let newer = client.via(origin).start(&first.user);
            client.via(EntryPoint::Http).assert_rejects(&older);
            older = newer;
        }
        client.assert_rejects(first);
        client.assert_accepts(&older);

        let key = new_key();
        let too_long = TTL_MAX_SECONDS * 10;
        let value = login_value(&new_user(), 0);
        match entry_point {
            EntryPoint::Http => {
                let body = json!({"user_id": new_user(), "ttl_seconds": too_long});
                let response = client
                    .api("POST", "/v1/sessions")
                    .json(&body)
                    .send_with_retry();
                assert_eq!(response.code(), "above_policy_cap");
                return;
            }
            EntryPoint::Redis => drop(client.redis().request_with_retry(&[
                "SET",
                &key,
                &value.to_string(),
                "EX",
                &too_long.to_string(),
            ])),
            EntryPoint::Import => {
                let mut session = import_entry(&key, &value);
                session["ttl_ms"] = json!(too_long * 1_000);
                client
                    .import(json!({"sessions": [session]}))
                    .expect_status(200);
            }
            EntryPoint::Console => {
                // Console sessions don't count toward the per-user limit.
                sign_in(&fixture.cluster, fixture.cluster.root_key()).expect("a second console");
                return client.assert_accepts(&older);
            }
            EntryPoint::ForwardAuth
            | EntryPoint::OAuth
            | EntryPoint::Devices
            | EntryPoint::Provider => return,
        }
        let ttl = client.redis().request_with_retry(&["TTL", &key]);
        assert!(
            matches!(ttl, RedisReply::Integer(1..=TTL_MAX_SECONDS)),
            "{ttl:?}"
        );
    });

    set_policy(json!({"sessions_per_user_mode": "refuse"}));
    let cases = cells.prepare(|_, origin| fixture.login(origin, 1));
    cells.check(&cases, |entry_point, first| {
        let client = fixture.client(entry_point, 1);
        for origin in [EntryPoint::Http, EntryPoint::Redis, EntryPoint::Import] {
            let outcome =
                Outcome::retry_until_final(|| client.via(origin).try_start(&first.user).0);
            assert!(
                matches!(outcome, Outcome::Rejected(_)),
                "{origin:?}: {outcome:?}"
            );
        }
        client.revoke(first);
        client.assert_accepts(&client.via(first.origin).start(&first.user));
    });
}

pub(super) fn check_audit_log(cells: &Cells) {
    let fixture = Fixture::new("audit", 1);
    let cases = cells.prepare(|_, origin| fixture.login(origin, 1));
    cells.check(&cases, |entry_point, login| {
        let client = fixture.client(entry_point, 1);
        let call = match entry_point {
            EntryPoint::Http | EntryPoint::Console => "POST /v1/sessions/revoke",
            EntryPoint::Redis => "REDIS DEL",
            EntryPoint::ForwardAuth => "GET /v1/forward-auth",
            EntryPoint::OAuth => "POST /oauth2/revoke",
            EntryPoint::Devices => "POST /v1/devices/end",
            EntryPoint::Import => "POST /admin/v1/sessions/import",
            EntryPoint::Provider => return provider::assert_logout_is_audited(client, login),
        };
        let wait_for_entry = |name: &str, status: u16| {
            wait_until(&format!("an entry of {name} for {call}"), || {
                let page = admin_request(&fixture.cluster, "GET", "/admin/v1/audit?limit=1000")
                    .expect_status(200);
                let page_text = page.to_string();
                assert!(
                    !page_text.contains(&login.token) && !page_text.contains("cfk_"),
                    "{page_text}"
                );
                let entries = page["entries"].as_array().expect("entries").iter();
                let key_entries: Vec<&Value> =
                    entries.filter(|entry| entry["key_name"] == name).collect();
                let matches_call = |entry: &&&Value| {
                    format!(
                        "{} {}",
                        expect_string(&entry["method"]),
                        expect_string(&entry["path"])
                    ) == call
                        && entry["status"] == status
                };
                match key_entries.iter().filter(matches_call).collect::<Vec<_>>()[..] {
                    [entry] => Ok((*entry).clone()),
                    _ => Err(format!("{key_entries:?}")),
                }
            })
        };
        if entry_point == EntryPoint::ForwardAuth {
            let unauthorized = KeyHolder::without_scope(&fixture, entry_point, READ);
            assert_missing_scope(
                &client
                    .with_caller(&unauthorized.caller)
                    .try_check(login, cluster_tests::client::ReadLevel::Local),
                READ,
            );
            assert_eq!(
                wait_for_entry(&unauthorized.name, 403)["code"],
                "insufficient_scope"
            );
            return;
        }
        let scope = required_scope(entry_point, REVOKE);
        let authorized = KeyHolder::without_scope(&fixture, entry_point, "");
        // The device routes use no API key, so there is no rejection to audit.
        if entry_point != EntryPoint::Devices {
            let unauthorized = KeyHolder::without_scope(&fixture, entry_point, scope);
            assert_missing_scope(
                &client.with_caller(&unauthorized.caller).try_revoke(login),
                scope,
            );
            assert_eq!(
                wait_for_entry(&unauthorized.name, 403)["code"],
                "insufficient_scope"
            );
        }
        client.with_caller(&authorized.caller).revoke(login);
        let entry = wait_for_entry(
            if entry_point == EntryPoint::Devices {
                &login.id
            } else {
                &authorized.name
            },
            200,
        );
        let target = match entry_point {
            EntryPoint::Import => "application shop".to_owned(),
            _ => format!("session_id {} user_id {}", login.id, login.user),
        };
        assert!(entry["target"] == target && entry["count"] == 1, "{entry}");
    });
}
