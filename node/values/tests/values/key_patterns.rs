//! Tests that surveyed key patterns hide user data and separate sessions from other records.

use curfew_values::{KeyPatternStats, Survey, SurveyReport};

use super::sample;

const EXPRESS: &str = r#"{"cookie":{"originalMaxAge":1},"userId":"USER"}"#;
const RECORD: &str = r#"{"userId":"USER"}"#;

/// Surveys each row for three users, substituting `USER` and `TOKEN`.
fn survey(rows: &[(&str, &str, bool)]) -> SurveyReport {
    let mut survey = Survey::default();
    for (user, token) in [
        ("alice", "-kM6JqI7ELZXS"),
        ("bob", "9f3a-77c1-0b2e"),
        ("carol", "Zq_x81LmnT0"),
    ] {
        let substitute = |text: &str| {
            text.replace("USER", user)
                .replace("TOKEN", token)
                .into_bytes()
        };
        for (key, value, has_ttl) in rows {
            survey.add(&substitute(key), &substitute(value), *has_ttl);
        }
    }
    survey.finish()
}

#[test]
fn key_pattern_masks_user_data() {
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
        let expected = KeyPatternStats {
            pattern: pattern.to_owned(),
            keys: 3,
            without_lifetime: 3,
            with_user: 0,
        };
        assert_eq!(survey(&[(key, "", false)]).key_patterns, [expected]);
    }
}

#[test]
fn username_prefix_is_masked_with_single_user() {
    let mut survey = Survey::default();
    for key in ["alice:session:1", "alice:session:2"] {
        survey.add(key.as_bytes(), br#"{"userId":"alice"}"#, true);
    }
    assert_eq!(survey.finish().key_patterns[0].pattern, "*:session:*");
}

#[test]
fn auth_js_records_are_proposed_as_non_session_keys() {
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
            .map(|(key, row)| (&key[..], row.1, false))
            .collect();
        for rows in [&rows[..], &rows[2..]] {
            let report = survey(rows);
            assert_eq!(
                report.plain_patterns,
                ["user:*", "user:session:by-user-id:*"].map(|pattern| format!("{base}{pattern}"))
            );
            assert_eq!(
                report.plain_exceptions,
                ["session", "token"].map(|kind| format!("{base}user:{kind}:*"))
            );
            assert!(report.user_fields.is_empty());
        }
        assert_eq!(
            survey(&rows)
                .key_patterns
                .iter()
                .map(|stats| stats.with_user)
                .sum::<u64>(),
            3
        );
    }
}

#[test]
fn unprefixed_better_auth_keys_are_treated_as_sessions() {
    let session = String::from_utf8(sample("better-auth")).unwrap();
    let report = survey(&[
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
        report.plain_patterns,
        ["*|/*", "active-sessions-*", "verification:*"]
    );
    assert!(report.plain_exceptions.is_empty() && report.user_fields.is_empty());
}

#[test]
fn possible_sessions_are_never_proposed_as_non_session_keys() {
    let encrypted = "\u{7}x".repeat(200);
    let report = survey(&[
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
    assert_eq!(report.plain_patterns, ["*.lock"]);
    assert!(
        survey(&[("account:USER", RECORD, false)])
            .plain_patterns
            .is_empty()
    );
}

#[test]
fn proposed_path_is_restricted_to_session_keys() {
    let account = ("account:USER", RECORD, false);
    let report = survey(&[("sess:TOKEN", EXPRESS, true), account]);
    assert_eq!(report.user_fields, ["sess:*=userId"]);
    assert_eq!(report.plain_patterns, ["account:*"]);

    let report = survey(&[
        ("user:sess:TOKEN", EXPRESS, true),
        ("user:USER", RECORD, false),
    ]);
    assert_eq!(report.user_fields, ["user:sess:*=userId"]);
    assert_eq!(report.plain_patterns, ["user:*"]);
    assert_eq!(report.plain_exceptions, ["user:sess:*"]);

    let report = survey(&[("TOKEN", EXPRESS, true), ("rl:USER", "1", true)]);
    assert_eq!(report.user_fields, ["userId"]);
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
fn survey_shows_at_most_50_key_patterns() {
    let mut survey = Survey::default();
    let words = [
        "user", "post", "page", "team", "file", "note", "role", "item",
    ];
    for (first, second) in words.iter().flat_map(|a| words.map(|b| (a, b))) {
        survey.add(format!("{first}:{second}:1").as_bytes(), b"", true);
    }
    survey.add(b"user:user:2", b"", true);
    let report = survey.finish();
    assert_eq!(
        (report.key_patterns.len(), report.has_more_key_patterns),
        (50, true)
    );
    assert_eq!(report.key_patterns[0].pattern, "user:user:*");
}

#[test]
fn distinguishes_mod_auth_openidc_key_types() {
    let login = r#"{"r":"USER","idc":"{\"sub\":\"USER\"}"}"#;
    let others = [
        ("n:TOKEN", "TOKEN", true),
        ("d:USER@id.test", "TOKEN", true),
    ];
    let report = survey(&[&[("s:TOKEN", login, true)], &others[..]].concat());
    assert_eq!(report.plain_patterns, ["d:*", "n:*"]);
    assert_eq!(report.user_fields, ["s:*=r"]);
    let report = survey(&[&[("s:TOKEN", r#"{"r":"USER"}"#, true)], &others[..]].concat());
    assert!(report.plain_patterns.is_empty() && report.user_fields.is_empty());
}

#[test]
fn proposes_username_field_for_mediawiki() {
    let value = r#"{"data":{"wsUserID":3},"metadata":{"userId":3,"userName":"USER"}}"#;
    let report = survey(&[("wiki:MWSession:TOKEN", value, true)]);
    assert_eq!(report.user_fields, ["metadata.userName"]);
}

#[test]
fn proposes_account_id_field_for_oidc_provider() {
    let session = r#"{"uid":"TOKEN","kind":"Session","jti":"TOKEN","accountId":"USER"}"#;
    let code = r#"{"kind":"AuthorizationCode","jti":"TOKEN","accountId":"USER"}"#;
    let report = survey(&[
        ("oidc:Session:TOKEN", session, true),
        ("oidc:AuthorizationCode:TOKEN", code, true),
    ]);
    assert_eq!(report.user_fields, ["oidc:Session:*=accountId"]);
    assert_eq!(report.plain_patterns, ["oidc:AuthorizationCode:*"]);
}

#[test]
fn dollar_path_uses_entire_value_as_user_id() {
    let paths = ["token:*=$".to_owned()];
    let user = |key: &str, value: &str| {
        curfew_values::inspect(key.as_bytes(), value.as_bytes(), &paths).user
    };
    assert_eq!(user("token:a", "1617908b-7").as_deref(), Some("1617908b-7"));
    assert_eq!((user("count:a", "7"), user("token:a", "{}")), (None, None));
}
