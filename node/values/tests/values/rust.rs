//! Sessions from actix-identity and axum-login.

use curfew_values::{ParseStatus, Writer};
use proptest::prelude::*;

use super::{find_user, inspect_with_paths};

/// Returns a login in the formats of actix-session 0.11 and 0.12.
fn actix(user: &str) -> [Vec<u8>; 2] {
    let id = format!("{user:?}");
    [
        format!(r#"{{"_csrf_token":"\"x\"","actix_identity.user_id":{id:?}}}"#),
        format!(r#"{{"v":1,"state":{{"_fresh":1,"actix_identity.user_id":{id}}}}}"#),
    ]
    .map(String::into_bytes)
}

fn axum(user: &[u8]) -> Vec<u8> {
    let data = b"\x81\xafaxum-login.data\x82\xa9auth_hash\x91\x01\xa7user_id";
    let expiry = b"\x99\xcd\x07\xeb\x01\0\0\0\0\0\0\0";
    [&b"\x93\xc4\x10"[..], &[7; 16], data, user, expiry].concat()
}

proptest! {
    #[test]
    fn actix_id_is_decoded_exactly_once(user in r#"[ -~]{1,40}|"[a-z]+"|null|[0-9]+"#) {
        for value in actix(&user) {
            for paths in [&[][..], &["actix_identity.user_id"]] {
                let inspection = inspect_with_paths(&value, paths);
                prop_assert_eq!(inspection.user.as_ref(), Some(&user));
                prop_assert_eq!(inspection.writer, Writer::NewKeyAtLogin);
            }
        }
    }
}

#[test]
fn axum_id_is_a_string_or_a_number() {
    for (id, user) in [
        (&b"\xa3ada"[..], Some("ada")),
        (b"\x07", Some("7")),
        (b"\xc0", None),
    ] {
        for paths in [&[][..], &["1.axum-login.data.user_id"]] {
            let inspection = inspect_with_paths(&axum(id), paths);
            assert_eq!(inspection.user.as_deref(), user);
            assert_eq!(inspection.status, ParseStatus::Parsed);
            assert_eq!(inspection.writer, Writer::NewKeyIfEmpty);
        }
    }
}

#[test]
fn quotes_are_kept_outside_the_top_level_of_actix_session() {
    let value = br#"{"actix_identity.user_id":"\"7\"","user":"{\"name\":\"\\\"ada\\\"\"}"}"#;
    assert_eq!(find_user(value, &["user.name"]).unwrap(), "\"ada\"");
    assert_eq!(
        find_user(br#"{"name":"\"ada\""}"#, &["name"]).unwrap(),
        "\"ada\""
    );
}

#[test]
fn damaged_or_ambiguous_actix_login_is_unreadable() {
    for value in [
        r#"{"actix_identity.user_id":"\"ada"}"#,
        r#"{"actix_identity.user_id":"\"ada\"","_fresh":"1"}"#,
        r#"{"actix_identity.user_id":"\"ada\"","warden.user.user.key":[[7]]}"#,
    ] {
        let status = inspect_with_paths(value.as_bytes(), &[]).status;
        assert_eq!(status, ParseStatus::Unreadable, "{value}");
    }
}
