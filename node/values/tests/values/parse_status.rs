//! Tests that logged-out sessions parse as anonymous, and that logged-in sessions never do.

use curfew_values::{ParseStatus, Writer};

use super::inspect_with_paths;

fn assert_no_user(status: ParseStatus, values: &[&[u8]]) {
    for value in values {
        let inspection = inspect_with_paths(value, &["id", "account.id"]);
        let start = value[..value.len().min(200)].escape_ascii();
        assert_eq!(
            (inspection.status, inspection.user),
            (status, None),
            "{start}"
        );
    }
}

#[test]
fn logged_out_session_parses_as_anonymous() {
    assert_eq!(inspect_with_paths(b"", &[]).writer, Writer::Unknown);
    assert_no_user(
        ParseStatus::Parsed,
        &[
            b"",
            b"{}",
            b"\x80",
            b"a:0:{}",
            b"s:0:\"\";",
            b"e30:1vZ:signature",
            b"\x80\x05}\x94.",
            b"\x04\x08{\0",
            br#"{"cookie":{},"passport":{}}"#,
            br#"{"cookie":{},"passport":{"user":null},"id":false,"account":{"theme":1}}"#,
            br#"{"cookie":{"domain":null,"sameSite":null},"passport":{"user":null}}"#,
            br#"{"cookie":{"originalMaxAge":1},"_user_id":"bob","id":[],"account":""}"#,
            b"id|b:0;account|N;",
            b"(dp0\nVid\nI00\nsVaccount\n(lp1\ns.",
            b"\x82\xa6_fresh\xc2\xa8_user_id\xc0",
            b"\x04\x08{\x06\"\x19warden.user.user.key0",
            b"\0\0\0\x02\x14\x01\x11\x02id\x04",
            br#"_sf2_attributes|a:1:{s:14:"_security_hint";s:1:"x";}_sf2_meta|a:0:{}"#,
        ],
    );
}

#[test]
fn ambiguous_login_is_unreadable() {
    let long = format!(r#"{{"id":"{}"}}"#, "u".repeat(256));
    let basket = (0..12).fold("0".to_owned(), |inner, _| {
        format!("[{inner},{inner},{inner}]")
    });
    let over_field_limit = format!(r#"{{"cookie":{{}},"user":{basket},"passport":{{"user":7}}}}"#);
    assert_no_user(
        ParseStatus::Unreadable,
        &[
            long.as_bytes(),
            over_field_limit.as_bytes(),
            b"{\"id\":",
            br#"{"id":1,"id":1}"#,
            br#"{"cookie":{},"passport":{"user":{"name":"alice"}}}"#,
            br#"{"header":{"uat":1},"data":{"id_token":"x"}}"#,
            br#"{"warden.user.user.key":[[1,2],"salt"]}"#,
            br#"{"cookie":{},"passport":{"user":"{\"token\":\"secret\"}"}}"#,
            b"a|a:0:{}account|R:1;",
            b"\x82\xa1a\x82\xc0\xa1U\xa2id\x07\xa7account\x82\xc0\x04\0\x02",
            b"\x82\xa1a\x82\xc0\x01\xa2id\x07\xa7account\x82\xc0\x02\0\xcd\x01\0",
            b"(dp0\nVid\n(lp1\nI7\nas.",
            b"\x04\x08\"\x06x",
            br#"_sf2_attributes|a:1:{s:14:"_security_main";s:4:"O:1:";}_sf2_meta|a:0:{}"#,
        ],
    );
}

#[test]
fn forged_framework_markers_do_not_make_session_anonymous() {
    assert_no_user(
        ParseStatus::Unreadable,
        &[
            br#"{"cookie":{"httpOnly":1},"_auth_user_id":7,"_auth_user_backend":"b"}"#,
            br#"{"_permanent":1,"_auth_user_id":7,"_auth_user_backend":"b"}"#,
            br#"{"_auth_user_backend":"b","_user_id":7,"_fresh":true}"#,
            br#"{"_auth_user_backend":"b","_auth_user_id":8,"_user_id":7,"_fresh":true}"#,
            br#"{"_fresh":1,"passport":{"user":7},"_expire":1798212789628}"#,
            br#"{"header":{"uat":1},"passport":{"user":7},"_session":true}"#,
            br#"{"cookie":{},"warden.user.user.key":[[7]]}"#,
            br#"{"cookie":{},"user":{"sub":"a","iss":"a","exp":1798131108}}"#,
            b"_token|N;_flash|N;__id|i:7;__authKey|N;",
        ],
    );
}

#[test]
fn detects_passport_user_in_json_string() {
    let value = br#"{"cookie":{},"passport":{"user":"{\"token\":\"secret\",\"id\":7}"}}"#;
    assert_eq!(inspect_with_paths(value, &[]).user.as_deref(), Some("7"));
}
