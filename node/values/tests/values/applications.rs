//! Tests for specific applications, serialized fields, and sessions flushed before login.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use curfew_values::Writer::{NewKeyAtLogin, Unknown};
use curfew_values::{ParseStatus, Survey, inspect};

use super::{find_user, inspect_with_paths, sample};

const LARAVEL_LOGIN: &str = r#"s:50:"login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d";i:7;"#;

fn php_string(text: &[u8]) -> Vec<u8> {
    [format!("s:{}:\"", text.len()).as_bytes(), text, b"\";"].concat()
}

#[test]
fn distinguishes_gitea_from_gorilla_and_gogs() {
    let gorilla = "session_NZXW4ZLTEBQXEZJAOJQW4ZDPNUQGC3TEEBWG63THEBSW433VM5UA";
    for (name, key, writer, user) in [
        ("gitea", "5f1c0de97ab34c21", NewKeyAtLogin, Some("4711")),
        ("forgejo", "5f1c0de97ab34c21", NewKeyAtLogin, Some("4711")),
        (
            "forgejo-bare",
            "gitea5f1c0de97ab34c21",
            NewKeyAtLogin,
            Some("4711"),
        ),
        ("gitea-old", "5f1c0de97ab34c21", Unknown, Some("4711")),
        ("gitea-visitor", "5f1c0de97ab34c21", Unknown, None),
        ("forgejo-bare", gorilla, Unknown, None),
        ("gitea-old", gorilla, Unknown, None),
        (
            "forgejo-bare",
            "5f1c0de97ab34c215f1c0de97ab34c21",
            Unknown,
            None,
        ),
    ] {
        let inspection = inspect(key.as_bytes(), &sample(name), &[]);
        assert_eq!(
            (inspection.writer, inspection.user.as_deref()),
            (writer, user),
            "{name}, {key}"
        );
    }
}

#[test]
fn auth_js_user_is_detected_only_under_session_key() {
    let value = br#"{"sessionToken":"t0","userId":"u1","expires":"2099-01-01T00:00:00.000Z"}"#;
    for key in [
        "user:session:t0",
        "shop:user:session:t0",
        "shopuser:session:t0",
    ] {
        let inspection = inspect(key.as_bytes(), value, &[]);
        assert_eq!(
            (inspection.writer, inspection.user.as_deref()),
            (NewKeyAtLogin, Some("u1"))
        );
    }
    for key in [
        "t0",
        "user:account:t0",
        "user:session:by-user-id:t0",
        "user:session:t1",
    ] {
        let inspection = inspect(key.as_bytes(), value, &[]);
        assert_eq!(
            (inspection.writer, inspection.user),
            (Unknown, None),
            "{key}"
        );
    }
}

#[test]
fn paths_and_survey_find_nested_serialized_fields() {
    let name = find_user(&sample("roundcube"), &["vars.username"]);
    assert_eq!(name.as_deref(), Some("alice"));
    assert_eq!(
        find_user(&sample("roundcube-visitor"), &["vars.user_id"]),
        None
    );
    for (name, path, proposal_count) in [("roundcube", "vars.user_id", 0), ("beaker", "user_id", 1)]
    {
        let mut survey = Survey::default();
        survey.add(b"key", &sample(name), true);
        let report = survey.finish();
        assert!(
            report.fields.iter().any(|field| field.path == path),
            "{name}"
        );
        assert_eq!(report.user_fields, [path][..proposal_count]);
    }
}

#[test]
fn serialized_string_is_parsed_only_with_explicit_path() {
    let pickle = b"\x80\x04}\x8c\x02idK\x07s.";
    for inner in [
        &b"id|i:7;"[..],
        br#"a:1:{s:2:"id";i:7;}"#,
        br#"{"id":7}"#,
        pickle,
    ] {
        for text in [inner, STANDARD.encode(inner).as_bytes()] {
            let value = [b"vars|", &php_string(text)[..]].concat();
            let escaped = value.escape_ascii();
            assert_eq!(
                find_user(&value, &["vars.id"]).as_deref(),
                Some("7"),
                "{escaped}"
            );
            assert_eq!(find_user(&value, &["id"]), None, "{escaped}");
        }
    }
    let bytes = [b"\x80\x04}\x8c\x01aC\x0b", &pickle[..], b"s."].concat();
    assert_eq!(find_user(&bytes, &["a.id"]).as_deref(), Some("7"));
}

#[test]
fn corrupt_or_deeply_nested_string_is_unreadable() {
    let wrap = |text: &[u8]| [b"a|", &php_string(text)[..]].concat();
    let deep = (0..3).fold(b"id|i:7;".to_vec(), |inner, _| wrap(&inner));
    assert_eq!(find_user(&deep, &["a.a.a.id"]).as_deref(), Some("7"));
    for (text, status) in [
        (&deep[..], ParseStatus::Unreadable),
        (b"id|i:7", ParseStatus::Unreadable),
        (b"{\"id\":", ParseStatus::Unreadable),
        (b"[guest]", ParseStatus::Parsed),
        (b"tea|coffee", ParseStatus::Parsed),
    ] {
        let inspection = inspect_with_paths(&wrap(text), &["a.id", "a.a.a.a.id"]);
        assert_eq!(
            (inspection.status, inspection.user),
            (status, None),
            "{}",
            text.escape_ascii()
        );
    }
}

#[test]
fn session_with_extra_field_is_not_detected_as_roundcube() {
    let fields = r#"s:7:"changed";i:1798000000;s:2:"ip";N;s:4:"vars";s:12:"user_id|i:7;";"#;
    assert_eq!(
        find_user(format!("a:3:{{{fields}}}").as_bytes(), &[]).as_deref(),
        Some("7")
    );
    assert_eq!(
        find_user(format!("a:4:{{{fields}i:0;N;}}").as_bytes(), &[]),
        None
    );
}

#[test]
fn django_login_inside_pickled_string_is_ignored() {
    let text = STANDARD.encode(sample("django"));
    let length = u32::try_from(text.len()).unwrap().to_le_bytes();
    let value = [b"\x80\x04X", &length[..], text.as_bytes(), b"\x94."].concat();
    assert_eq!(find_user(&value, &[]), None);
}

#[test]
fn detects_login_after_session_flush() {
    let flash = r#"s:6:"_flash";a:2:{s:3:"old";a:0:{}s:3:"new";a:0:{}}"#;
    let laravel = format!("a:2:{{{LARAVEL_LOGIN}{flash}}}");
    let token = php_string(b"a:1:{i:1;a:1:{i:0;i:7;}}");
    let symfony = [
        br#"_sf2_attributes|a:1:{s:14:"_security_main";"#,
        &token[..],
        b"}",
    ]
    .concat();
    for value in [
        laravel.as_bytes(),
        &php_string(laravel.as_bytes()),
        &symfony,
        b"__flash|a:0:{}__id|i:7;__authKey|N;",
        br#"{"_auth_user_id":"7","_auth_user_backend":"b","_auth_user_hash":"h"}"#,
        b"\x82\xa8_user_id\x07\xa6_fresh\xc3",
        b"\x81\xa8_user_id\x07",
        br#"{"warden.user.user.key":[[7],"salt"]}"#,
        b"\x04\x08{\x06\"\x19warden.user.user.keyi\x0c",
        br#"{"cookie":{"originalMaxAge":null},"passport":{"user":7}}"#,
        br#"{"passport":{"user":7},"_expire":1798212789628}"#,
    ] {
        assert_eq!(
            find_user(value, &[]).as_deref(),
            Some("7"),
            "{}",
            value.escape_ascii()
        );
    }
    let forged = format!(r#"a:2:{{{LARAVEL_LOGIN}s:6:"_flash";s:1:"x";}}"#);
    assert_eq!(find_user(forged.as_bytes(), &[]), None);
}

#[test]
fn detects_symfony_remember_me_login() {
    let class = r"Symfony\Component\Security\Core\Authentication\Token\RememberMeToken";
    let token = format!(
        "O:{}:\"{class}\":3:{{i:0;N;i:1;N;i:2;a:1:{{i:0;i:7;}}}}",
        class.len()
    );
    let start = br#"_sf2_attributes|a:1:{s:14:"_security_main";"#;
    let value = [start, &php_string(token.as_bytes())[..], b"}"].concat();
    assert!(inspect_with_paths(&value, &[]).is_remembered);
    assert!(!inspect_with_paths(&sample("symfony"), &[]).is_remembered);
}

#[test]
fn flask_login_is_remembered_only_if_no_password_login_started_the_session() {
    for (fields, is_remembered) in [
        (r#""_user_id":"7","_fresh":false"#, true),
        (r#""_user_id":"7","_fresh":true,"_id":"a1""#, false),
        (r#""_user_id":"7","_fresh":false,"_id":"a1""#, false),
        (r#""_fresh":false"#, false),
    ] {
        let session = format!(r#"{{"_permanent":true,{fields}}}"#);
        let inspection = inspect_with_paths(session.as_bytes(), &[]);
        assert_eq!(inspection.is_remembered, is_remembered, "{fields}");
    }
}

#[test]
fn proposes_the_field_that_every_kind_of_medusa_account_has() {
    let mut survey = Survey::default();
    for (id, metadata) in [("user_01J", "user_id"), ("cus_01K", "customer_id")] {
        let session = format!(
            r#"{{"cookie":{{"httpOnly":true}},"auth_context":{{"actor_id":"{id}","auth_identity_id":"authid_{id}","app_metadata":{{"{metadata}":"{id}"}}}}}}"#
        );
        survey.add(format!("sess:{id}").as_bytes(), session.as_bytes(), true);
    }
    assert_eq!(survey.finish().user_fields, ["auth_context.actor_id"]);
}

#[test]
fn only_long_encoded_ids_look_encrypted() {
    let bytes: Vec<_> = (0..48_u8).map(|n| n.wrapping_mul(167)).collect();
    let base64 = STANDARD.encode(&bytes);
    for id in [
        STANDARD.encode(&base64),
        base64.clone(),
        "9f".repeat(16) + ":" + &"e4".repeat(16),
    ] {
        assert!(curfew_values::looks_encrypted(&id), "{id}");
    }
    let uuid = "3F2504E0-4F89-41d3-9A0C-0305e82c3301";
    for id in [
        uuid,
        &format!("{uuid}.{uuid}"),
        &base64[..43],
        &format!("{base64}@example.org"),
        &format!("https://example.org/{base64}"),
        "cn=Ada Lovelace,ou=Analytical Engines,dc=example,dc=org",
        "user_01JGQ4T8W2X5Y7Z9A1B3C5D7E9",
    ] {
        assert!(!curfew_values::looks_encrypted(id), "{id}");
    }
}
