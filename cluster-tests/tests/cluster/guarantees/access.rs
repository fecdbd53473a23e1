//! The `rights`, `limits`, and `audit` rows.

use super::cells::Cells;
use super::provider;
use super::stage::{Stage, admin, new_user, sign_in};
use super::ways::{Answer, Caller, Way, imported, text};
use cluster_tests::facts::wait_until;
use cluster_tests::redis_client::RedisAnswer;
use cluster_tests::stored::{login_value, new_key};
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
    fn new(stage: &Stage, way: Way, scopes: &[&str]) -> Self {
        let name = format!("key-of-{}", new_user());
        let body = match way {
            Way::Console | Way::Import => {
                json!({"name": name, "scopes": ([scopes, &["admin:read"]].concat())})
            }
            _ => json!({"name": name, "scopes": scopes, "application": "shop"}),
        };
        let made = admin(&stage.cluster, "POST", "/admin/v1/api-keys")
            .json(&body)
            .expect(201);
        stage.cluster.recorder().secrets.learn_from(&made);
        let (key, mut caller) = (text(&made["key"]), stage.shop.clone());
        match way {
            Way::Console => caller.cookie = sign_in(&stage.cluster, &key).expect("a console"),
            Way::Import => caller.operator = key,
            _ => caller.key = key,
        }
        let id = text(&made["api_key"]["id"]);
        Self { caller, name, id }
    }

    /// Creates a key with every scope that the entry point uses except `scope`.
    #[track_caller]
    fn lacking(stage: &Stage, way: Way, scope: &str) -> Self {
        let mut scopes = vec![READ, WRITE, REVOKE];
        scopes.extend((way == Way::Import).then_some(IMPORT));
        scopes.retain(|it| *it != scope);
        Self::new(stage, way, &scopes)
    }
}

/// Returns the scope that a write requires: `IMPORT` for imports, and `default` otherwise.
fn scope_for(way: Way, usual: &'static str) -> &'static str {
    if way == Way::Import { IMPORT } else { usual }
}

#[track_caller]
fn assert_lacks(answer: &Answer, scope: &str) {
    let is_for_scope = answer.is_no("403 insufficient_scope") || answer.is_no("NOPERM");
    assert!(
        is_for_scope && answer.is_no(scope),
        "without {scope}: {answer:?}"
    );
}

pub(super) fn rights(cells: &Cells) {
    let stage = Stage::new("rights", 1);
    let cases = cells.prepare(|_, origin| stage.login(origin, 1));
    cells.check(&cases, |way, login| {
        let via = stage.via(way, 1);
        if way == Way::Provider {
            return provider::needs_its_own_token(via, login);
        }
        let presenting = |token: &str| Caller {
            device: Some(token.to_owned()),
            ..stage.shop.clone()
        };
        if way == Way::Devices {
            let stranger = presenting(&stage.login(login.origin, 1).token);
            for caller in [
                &stranger,
                &presenting(&login.jwt),
                &presenting(&stage.shop.key),
            ] {
                assert!(matches!(via.with(caller).check(login), Answer::No(_)));
                assert!(matches!(
                    Answer::settled(|| via.with(caller).try_end(login)),
                    Answer::No(_)
                ));
            }
            via.accepts(login);
            let own = via.by(login.origin).start(&login.user);
            via.with(&presenting(&own.token)).end(login);
            let answer = Answer::settled(|| via.with(&presenting(&login.token)).try_end(&own));
            assert!(answer.is_no("401 session_revoked"), "{answer:?}");
            return;
        }
        let lacking = |scope| KeyHolder::lacking(&stage, way, scope).caller;
        let only = |scope| KeyHolder::new(&stage, way, &[scope]).caller;
        if way != Way::Import {
            assert_lacks(&via.with(&lacking(READ)).check(login), READ);
            via.with(&only(READ)).accepts(login);
        }
        let (scope, value) = (scope_for(way, WRITE), login_value(&login.user, 1));
        if let Some(answer) = via.with(&lacking(scope)).save(login, &value) {
            assert_lacks(&answer, scope);
            assert_lacks(&via.with(&lacking(scope)).try_start(&login.user).0, scope);
            assert_eq!(via.saved(login), 0);
            assert_eq!(
                via.with(&only(scope)).save(login, &value),
                Some(Answer::Yes)
            );
        }
        let scope = scope_for(way, REVOKE);
        assert_lacks(
            &Answer::settled(|| via.with(&lacking(scope)).try_end(login)),
            scope,
        );

        let revoked = KeyHolder::lacking(&stage, way, "");
        let mut open = via.with(&revoked.caller).redis();
        via.with(&revoked.caller).accepts(login);
        admin(
            &stage.cluster,
            "DELETE",
            &format!("/admin/v1/api-keys/{}", revoked.id),
        )
        .expect(200);
        let mut answers = vec![Answer::settled(|| via.with(&revoked.caller).try_end(login))];
        answers.extend((way != Way::Import).then(|| via.with(&revoked.caller).check(login)));
        for answer in answers {
            assert!(
                answer.is_no("api_key_invalid") || answer.is_no("WRONGPASS"),
                "{answer:?}"
            );
        }
        if way == Way::Redis {
            let answer = open.ask_until_applied(&["DEL", &login.token]);
            assert!(
                matches!(&answer, RedisAnswer::Error(it) if it.starts_with("NOAUTH")),
                "{answer:?}"
            );
        }
        via.accepts(login);
        via.with(&only(scope)).end(login);
        via.refuses(login);
    });
}

pub(super) fn limits(cells: &Cells) {
    const DATA_MAX_BYTES: usize = 1_024;
    const TTL_MAX_SECONDS: i64 = 3_600;
    let stage = Stage::new("limits", 1);
    let policy = |change| {
        admin(&stage.cluster, "PATCH", "/admin/v1/policy")
            .json(&change)
            .expect(200)
    };
    policy(json!({
        "sessions_per_user_max": 1, "session_data_max_bytes": DATA_MAX_BYTES,
        "session_ttl_seconds": TTL_MAX_SECONDS, "session_ttl_max_seconds": TTL_MAX_SECONDS,
    }));
    let cases = cells.prepare(|_, origin| stage.login(origin, 1));
    cells.check(&cases, |way, first| {
        let via = stage.via(way, 1);
        let mut large = login_value(&first.user, 1);
        large["cart"] = json!("x".repeat(DATA_MAX_BYTES));
        if let Some(answer) = via.save(first, &large) {
            assert!(answer.is_no(&DATA_MAX_BYTES.to_string()), "{answer:?}");
            assert_eq!(via.saved(first), 0);
        }
        // A new session evicts the previous one, whichever entry points created them.
        let mut older = first.clone();
        for origin in [
            Way::Http.into(),
            Way::Redis.into(),
            Way::Import.into(),
            first.origin,
        ] {
            let newer = via.by(origin).start(&first.user);
            via.by(Way::Http).refuses(&older);
            older = newer;
        }
        via.refuses(first);
        via.accepts(&older);

        let (key, too_long) = (new_key(), TTL_MAX_SECONDS * 10);
        let value = login_value(&new_user(), 0);
        match way {
            Way::Http => {
                let body = json!({"user_id": new_user(), "ttl_seconds": too_long});
                let answer = via
                    .api("POST", "/v1/sessions")
                    .json(&body)
                    .ask_until_applied();
                assert_eq!(answer.code(), "above_policy_cap");
                return;
            }
            Way::Redis => drop(via.redis().ask_until_applied(&[
                "SET",
                &key,
                &value.to_string(),
                "EX",
                &too_long.to_string(),
            ])),
            Way::Import => {
                let mut session = imported(&key, &value);
                session["ttl_ms"] = json!(too_long * 1_000);
                via.import(json!({"sessions": [session]})).expect(200);
            }
            Way::Console => {
                // Console sessions don't count toward the per-user limit.
                sign_in(&stage.cluster, stage.cluster.root_key()).expect("a second console");
                return via.accepts(&older);
            }
            Way::ForwardAuth | Way::OAuth | Way::Devices | Way::Provider => return,
        }
        let ttl = via.redis().ask_until_applied(&["TTL", &key]);
        assert!(
            matches!(ttl, RedisAnswer::Number(1..=TTL_MAX_SECONDS)),
            "{ttl:?}"
        );
    });

    policy(json!({"sessions_per_user_mode": "refuse"}));
    let cases = cells.prepare(|_, origin| stage.login(origin, 1));
    cells.check(&cases, |way, first| {
        let via = stage.via(way, 1);
        for origin in [Way::Http, Way::Redis, Way::Import] {
            let answer = Answer::settled(|| via.by(origin).try_start(&first.user).0);
            assert!(matches!(answer, Answer::No(_)), "{origin:?}: {answer:?}");
        }
        via.end(first);
        via.accepts(&via.by(first.origin).start(&first.user));
    });
}

pub(super) fn audit(cells: &Cells) {
    let stage = Stage::new("audit", 1);
    let cases = cells.prepare(|_, origin| stage.login(origin, 1));
    cells.check(&cases, |way, login| {
        let via = stage.via(way, 1);
        let call = match way {
            Way::Http | Way::Console => "POST /v1/sessions/revoke",
            Way::Redis => "REDIS DEL",
            Way::ForwardAuth => "GET /v1/forward-auth",
            Way::OAuth => "POST /oauth2/revoke",
            Way::Devices => "POST /v1/devices/end",
            Way::Import => "POST /admin/v1/sessions/import",
            Way::Provider => return provider::is_audited(via, login),
        };
        let entry = |name: &str, status: u16| {
            wait_until(&format!("an entry of {name} for {call}"), || {
                let page = admin(&stage.cluster, "GET", "/admin/v1/audit?limit=1000").expect(200);
                let shown = page.to_string();
                assert!(
                    !shown.contains(&login.token) && !shown.contains("cfk_"),
                    "{shown}"
                );
                let entries = page["entries"].as_array().expect("entries").iter();
                let of_key: Vec<&Value> = entries.filter(|it| it["key_name"] == name).collect();
                let is_wanted = |it: &&&Value| {
                    format!("{} {}", text(&it["method"]), text(&it["path"])) == call
                        && it["status"] == status
                };
                match of_key.iter().filter(is_wanted).collect::<Vec<_>>()[..] {
                    [entry] => Ok((*entry).clone()),
                    _ => Err(format!("{of_key:?}")),
                }
            })
        };
        if way == Way::ForwardAuth {
            let refused = KeyHolder::lacking(&stage, way, READ);
            assert_lacks(
                &via.with(&refused.caller)
                    .try_check(login, cluster_tests::client::ReadLevel::Local),
                READ,
            );
            assert_eq!(entry(&refused.name, 403)["code"], "insufficient_scope");
            return;
        }
        let (scope, ends) = (scope_for(way, REVOKE), KeyHolder::lacking(&stage, way, ""));
        // The device routes use no API key, so there is no rejection to audit.
        if way != Way::Devices {
            let refused = KeyHolder::lacking(&stage, way, scope);
            assert_lacks(&via.with(&refused.caller).try_end(login), scope);
            assert_eq!(entry(&refused.name, 403)["code"], "insufficient_scope");
        }
        via.with(&ends.caller).end(login);
        let ended = entry(
            if way == Way::Devices {
                &login.id
            } else {
                &ends.name
            },
            200,
        );
        let target = match way {
            Way::Import => "application shop".to_owned(),
            _ => format!("session_id {}", login.id),
        };
        assert!(ended["target"] == target && ended["count"] == 1, "{ended}");
    });
}
