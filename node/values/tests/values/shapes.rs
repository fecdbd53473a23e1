//! Key patterns reveal no data, and the proposed settings are safe for sessions and other records.

use curfew_values::{KeyShape, Survey, Surveyed};

use super::sample;

const EXPRESS: &str = r#"{"cookie":{"originalMaxAge":1},"userId":"USER"}"#;
const RECORD: &str = r#"{"userId":"USER"}"#;

/// Surveys each row for three users, substituting `USER` and `TOKEN`.
fn survey(rows: &[(&str, &str, bool)]) -> Surveyed {
    let mut survey = Survey::default();
    for (user, token) in [
        ("alice", "-kM6JqI7ELZXS"),
        ("bob", "9f3a-77c1-0b2e"),
        ("carol", "Zq_x81LmnT0"),
    ] {
        let fill = |text: &str| {
            text.replace("USER", user)
                .replace("TOKEN", token)
                .into_bytes()
        };
        for (key, value, has_lifetime) in rows {
            survey.add(&fill(key), &fill(value), *has_lifetime);
        }
    }
    survey.finish()
}

#[test]
fn pattern_shows_no_data() {
    for (key, pattern) in [
        ("TOKEN", "*"),
        ("sess:TOKEN", "sess:*"),
        ("PHPREDIS_SESSION:TOKEN", "PHPREDIS_SESSION:*"),
        ("PHPREDIS_SESSION:TOKEN_LOCK", "*_LOCK"),
        ("_oauth2_proxy-TOKEN", "_oauth2_proxy-*"),
        (
            ":1:django.contrib.sessions.cachek3TOKEN",
            ":1:django.contrib.sessions.*",
        ),
        (
            "bakery_database_bakery_cache_:TOKEN",
            "bakery_database_bakery_cache_:*",
        ),
        ("beaker_cache:TOKEN:session", "beaker_cache:*:session"),
        ("flask_cache_session9TOKEN", "flask_cache_session*"),
        ("USERsession.TOKEN", "*session*"),
        ("SimpleSAMLphp.session.TOKEN", "SimpleSAMLphp.session.*"),
        ("USER:cart:TOKEN", "*:cart:*"),
        ("session:USER:TOKEN", "session:*"),
        ("user:email:user.USER@example.org", "user:email:*"),
        ("user:account:hub:USER", "user:account:*"),
        ("a[*?]\\:USER", "*"),
    ] {
        let expected = KeyShape {
            pattern: pattern.to_owned(),
            keys: 3,
            without_lifetime: 3,
            with_user: 0,
        };
        assert_eq!(survey(&[(key, "", false)]).shapes, [expected]);
    }
}

#[test]
fn name_of_the_only_user_is_hidden() {
    let mut survey = Survey::default();
    for key in ["alice:session:1", "alice:session:2"] {
        survey.add(key.as_bytes(), br#"{"userId":"alice"}"#, true);
    }
    assert_eq!(survey.finish().shapes[0].pattern, "*:session:*");
}

#[test]
fn records_of_auth_js_are_plain() {
    for base in ["", "bakery:"] {
        let rows = [
            (
                "user:session:TOKEN",
                r#"{"sessionToken":"TOKEN","userId":"USER"}"#,
            ),
            ("user:session:by-user-id:USER", "user:session:TOKEN"),
            ("user:USER", r#"{"id":"USER"}"#),
            ("user:email:USER@example.org", "USER"),
            ("user:account:hub:USER", RECORD),
            ("user:account:by-user-id:USER", "user:account:hub:USER"),
        ];
        let keys = rows.map(|(key, _)| format!("{base}{key}"));
        let rows: Vec<_> = keys
            .iter()
            .zip(rows)
            .map(|(key, it)| (&key[..], it.1, false))
            .collect();
        for rows in [&rows[..], &rows[2..]] {
            let found = survey(rows);
            assert_eq!(
                found.plain_patterns,
                ["user:*", "user:session:by-user-id:*"].map(|it| format!("{base}{it}"))
            );
            assert_eq!(
                found.plain_exceptions,
                ["session", "token"].map(|kind| format!("{base}user:{kind}:*"))
            );
            assert!(found.user_fields.is_empty());
        }
        assert_eq!(
            survey(&rows)
                .shapes
                .iter()
                .map(|it| it.with_user)
                .sum::<u64>(),
            3
        );
    }
}

#[test]
fn bare_tokens_of_better_auth_stay_sessions() {
    let session = String::from_utf8(sample("better-auth")).unwrap();
    let found = survey(&[
        ("TOKEN", &session, true),
        (
            "active-sessions-USER",
            r#"[{"token":"TOKEN","expiresAt":1}]"#,
            true,
        ),
        (
            "verification:TOKEN",
            r#"{"identifier":"TOKEN","value":"USER"}"#,
            true,
        ),
        ("10.0.0.1|/sign-in/email", "2", true),
    ]);
    assert_eq!(
        found.plain_patterns,
        ["*|/*", "active-sessions-*", "verification:*"]
    );
    assert!(found.plain_exceptions.is_empty() && found.user_fields.is_empty());
}

#[test]
fn possible_sessions_are_never_plain() {
    let encrypted = "\u{7}x".repeat(200);
    let found = survey(&[
        ("sess:TOKEN", EXPRESS, true),
        ("_oauth2_proxy-TOKEN", &encrypted, true),
        ("_oauth2_proxy-TOKEN.lock", "TOKEN", true),
        ("profile:TOKEN", &encrypted, false),
        ("verification:TOKEN", EXPRESS, true),
        ("limit:session:TOKEN", "7", true),
        ("token:TOKEN", "7", false),
        ("cart:TOKEN", RECORD, true),
        ("TOKEN", "7", false),
    ]);
    assert_eq!(found.plain_patterns, ["*.lock"]);
    assert!(
        survey(&[("account:USER", RECORD, false)])
            .plain_patterns
            .is_empty()
    );
}

#[test]
fn proposed_path_spares_other_shapes() {
    let account = ("account:USER", RECORD, false);
    let found = survey(&[("sess:TOKEN", EXPRESS, true), account]);
    assert_eq!(found.user_fields, ["sess:*=userId"]);
    assert_eq!(found.plain_patterns, ["account:*"]);

    let found = survey(&[
        ("user:sess:TOKEN", EXPRESS, true),
        ("user:USER", RECORD, false),
    ]);
    assert_eq!(found.user_fields, ["user:sess:*=userId"]);
    assert_eq!(found.plain_patterns, ["user:*"]);
    assert_eq!(found.plain_exceptions, ["user:sess:*"]);

    let found = survey(&[("TOKEN", EXPRESS, true), ("rl:USER", "1", true)]);
    assert_eq!(found.user_fields, ["userId"]);
    for rows in [
        [("TOKEN", EXPRESS, true), account],
        [
            ("sess:TOKEN", EXPRESS, true),
            ("sess:cart:USER", RECORD, true),
        ],
        [
            ("api:visit:TOKEN", RECORD, true),
            ("api:wish:TOKEN", RECORD, true),
        ],
    ] {
        assert!(survey(&rows).user_fields.is_empty(), "{rows:?}");
    }
}

#[test]
fn survey_shows_at_most_50_shapes() {
    let mut survey = Survey::default();
    let words = [
        "user", "post", "page", "team", "file", "note", "role", "item",
    ];
    for (first, second) in words.iter().flat_map(|a| words.map(|b| (a, b))) {
        survey.add(format!("{first}:{second}:1").as_bytes(), b"", true);
    }
    survey.add(b"user:user:2", b"", true);
    let found = survey.finish();
    assert_eq!((found.shapes.len(), found.has_more_shapes), (50, true));
    assert_eq!(found.shapes[0].pattern, "user:user:*");
}

#[test]
fn kinds_of_mod_auth_openidc_are_told_apart() {
    let login = r#"{"r":"USER","idc":"{\"sub\":\"USER\"}"}"#;
    let others = [
        ("n:TOKEN", "TOKEN", true),
        ("d:USER@id.test", "TOKEN", true),
    ];
    let surveyed = survey(&[&[("s:TOKEN", login, true)], &others[..]].concat());
    assert_eq!(surveyed.plain_patterns, ["d:*", "n:*"]);
    assert_eq!(surveyed.user_fields, ["s:*=r"]);
    let surveyed = survey(&[&[("s:TOKEN", r#"{"r":"USER"}"#, true)], &others[..]].concat());
    assert!(surveyed.plain_patterns.is_empty() && surveyed.user_fields.is_empty());
}

#[test]
fn user_of_mediawiki_is_proposed_by_name() {
    let value = r#"{"data":{"wsUserID":3},"metadata":{"userId":3,"userName":"USER"}}"#;
    let surveyed = survey(&[("wiki:MWSession:TOKEN", value, true)]);
    assert_eq!(surveyed.user_fields, ["metadata.userName"]);
}

#[test]
fn oidc_provider_has_its_account_as_user() {
    let session = r#"{"uid":"TOKEN","kind":"Session","jti":"TOKEN","accountId":"USER"}"#;
    let code = r#"{"kind":"AuthorizationCode","jti":"TOKEN","accountId":"USER"}"#;
    let surveyed = survey(&[
        ("oidc:Session:TOKEN", session, true),
        ("oidc:AuthorizationCode:TOKEN", code, true),
    ]);
    assert_eq!(surveyed.user_fields, ["oidc:Session:*=accountId"]);
    assert_eq!(surveyed.plain_patterns, ["oidc:AuthorizationCode:*"]);
}

#[test]
fn whole_value_can_be_the_user() {
    let paths = ["token:*=$".to_owned()];
    let user = |key: &str, value: &str| {
        curfew_values::inspect(key.as_bytes(), value.as_bytes(), &paths).user
    };
    assert_eq!(user("token:a", "1617908b-7").as_deref(), Some("1617908b-7"));
    assert_eq!((user("count:a", "7"), user("token:a", "{}")), (None, None));
}
