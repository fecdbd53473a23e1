//! Tests for specific applications, serialized fields, and sessions flushed before login.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use curfew_values::Writer::{NewKeyAtLogin, Unknown};
use curfew_values::{Reading, Survey, inspect};

use super::{inspect_with, sample, user_in};

const LARAVEL_LOGIN: &str = r#"s:50:"login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d";i:7;"#;

fn php_text(text: &[u8]) -> Vec<u8> {
    [format!("s:{}:\"", text.len()).as_bytes(), text, b"\";"].concat()
}

#[test]
fn gitea_is_told_from_gorilla_and_gogs() {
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
        let found = inspect(key.as_bytes(), &sample(name), &[]);
        assert_eq!(
            (found.writer, found.user.as_deref()),
            (writer, user),
            "{name}, {key}"
        );
    }
}

#[test]
fn auth_js_has_users_only_in_sessions() {
    let value = br#"{"sessionToken":"t0","userId":"u1","expires":"2099-01-01T00:00:00.000Z"}"#;
    for key in [
        "user:session:t0",
        "shop:user:session:t0",
        "shopuser:session:t0",
    ] {
        let found = inspect(key.as_bytes(), value, &[]);
        assert_eq!(
            (found.writer, found.user.as_deref()),
            (NewKeyAtLogin, Some("u1"))
        );
    }
    for key in [
        "t0",
        "user:account:t0",
        "user:session:by-user-id:t0",
        "user:session:t1",
    ] {
        let found = inspect(key.as_bytes(), value, &[]);
        assert_eq!((found.writer, found.user), (Unknown, None), "{key}");
    }
}

#[test]
fn path_and_survey_reach_inner_fields() {
    let name = user_in(&sample("roundcube"), &["vars.username"]);
    assert_eq!(name.as_deref(), Some("alice"));
    assert_eq!(
        user_in(&sample("roundcube-visitor"), &["vars.user_id"]),
        None
    );
    for (name, path, proposed) in [("roundcube", "vars.user_id", 0), ("beaker", "user_id", 1)] {
        let mut survey = Survey::default();
        survey.add(b"key", &sample(name), true);
        let found = survey.finish();
        assert!(found.fields.iter().any(|it| it.path == path), "{name}");
        assert_eq!(found.user_fields, [path][..proposed]);
    }
}

#[test]
fn only_a_path_enters_serialized_text() {
    let pickle = b"\x80\x04}\x8c\x02idK\x07s.";
    for inner in [
        &b"id|i:7;"[..],
        br#"a:1:{s:2:"id";i:7;}"#,
        br#"{"id":7}"#,
        pickle,
    ] {
        for text in [inner, STANDARD.encode(inner).as_bytes()] {
            let value = [b"vars|", &php_text(text)[..]].concat();
            let shown = value.escape_ascii();
            assert_eq!(
                user_in(&value, &["vars.id"]).as_deref(),
                Some("7"),
                "{shown}"
            );
            assert_eq!(user_in(&value, &["id"]), None, "{shown}");
        }
    }
    let bytes = [b"\x80\x04}\x8c\x01aC\x0b", &pickle[..], b"s."].concat();
    assert_eq!(user_in(&bytes, &["a.id"]).as_deref(), Some("7"));
}

#[test]
fn damaged_or_deep_text_is_unreadable() {
    let wrap = |text: &[u8]| [b"a|", &php_text(text)[..]].concat();
    let deep = (0..3).fold(b"id|i:7;".to_vec(), |it, _| wrap(&it));
    assert_eq!(user_in(&deep, &["a.a.a.id"]).as_deref(), Some("7"));
    for (text, reading) in [
        (&deep[..], Reading::Unreadable),
        (b"id|i:7", Reading::Unreadable),
        (b"{\"id\":", Reading::Unreadable),
        (b"[guest]", Reading::Read),
        (b"tea|coffee", Reading::Read),
    ] {
        let found = inspect_with(&wrap(text), &["a.id", "a.a.a.a.id"]);
        assert_eq!(
            (found.reading, found.user),
            (reading, None),
            "{}",
            text.escape_ascii()
        );
    }
}

#[test]
fn typed_text_is_no_session_of_roundcube() {
    let fields = r#"s:7:"changed";i:1798000000;s:2:"ip";N;s:4:"vars";s:12:"user_id|i:7;";"#;
    assert_eq!(
        user_in(format!("a:3:{{{fields}}}").as_bytes(), &[]).as_deref(),
        Some("7")
    );
    assert_eq!(
        user_in(format!("a:4:{{{fields}i:0;N;}}").as_bytes(), &[]),
        None
    );
}

#[test]
fn pickled_text_has_no_login_of_django() {
    let text = STANDARD.encode(sample("django"));
    let length = u32::try_from(text.len()).unwrap().to_le_bytes();
    let value = [b"\x80\x04X", &length[..], text.as_bytes(), b"\x94."].concat();
    assert_eq!(user_in(&value, &[]), None);
}

#[test]
fn login_after_a_flush_has_its_user() {
    let flash = r#"s:6:"_flash";a:2:{s:3:"old";a:0:{}s:3:"new";a:0:{}}"#;
    let laravel = format!("a:2:{{{LARAVEL_LOGIN}{flash}}}");
    let token = php_text(b"a:1:{i:1;a:1:{i:0;i:7;}}");
    let symfony = [
        br#"_sf2_attributes|a:1:{s:14:"_security_main";"#,
        &token[..],
        b"}",
    ]
    .concat();
    for value in [
        laravel.as_bytes(),
        &php_text(laravel.as_bytes()),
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
            user_in(value, &[]).as_deref(),
            Some("7"),
            "{}",
            value.escape_ascii()
        );
    }
    let typed = format!(r#"a:2:{{{LARAVEL_LOGIN}s:6:"_flash";s:1:"x";}}"#);
    assert_eq!(user_in(typed.as_bytes(), &[]), None);
}

#[test]
fn symfony_login_can_be_remembered() {
    let class = r"Symfony\Component\Security\Core\Authentication\Token\RememberMeToken";
    let token = format!(
        "O:{}:\"{class}\":3:{{i:0;N;i:1;N;i:2;a:1:{{i:0;i:7;}}}}",
        class.len()
    );
    let start = br#"_sf2_attributes|a:1:{s:14:"_security_main";"#;
    let value = [start, &php_text(token.as_bytes())[..], b"}"].concat();
    assert!(inspect_with(&value, &[]).is_remembered);
    assert!(!inspect_with(&sample("symfony"), &[]).is_remembered);
}
