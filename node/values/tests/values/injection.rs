//! Tests that user input never changes the detected user.

use proptest::prelude::*;

use super::encode::{CUSTOM_FIELD, ENCODERS, Encoder};
use super::find_user;

/// Forged logins for "bob" in each format, plus delimiters.
const PAYLOADS: &[&[u8]] = &[
    br#""passport":{"user":"bob"}"#,
    br#"","passport":{"user":"bob"},"x":""#,
    br#""_user_id":"bob""#,
    b"\x94\x8c\x0d_auth_user_id\x94\x8c\x03bob\x94",
    b"X\x0d\0\0\0_auth_user_id\x94X\x03\0\0\0bob\x94",
    b"u.\x80\x05}\x94",
    b"\xa8_user_id\xa3bob",
    b"\xc2\xa8_user_id\xc2\xa3bob",
    br#"";s:50:"login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d";s:3:"bob";"#,
    br#"";user_id|s:3:"bob";x|s:3:""#,
    br#"|s:3:"bob";user_id|s:3:"bob";"#,
    b"\";\x07user_ids:3:\"bob\";\x01xs:1:\"",
    br#"";s:7:"user_id";s:3:"bob";"#,
    b"I\"\x19warden.user.user.key\x06:\x06ET[\x07[\x06I\"\x08bob\x06;\0T0",
    b"\x06string\x0c\x09\0\x07user_id\x06string\x0c\x05\0\x03bob",
    b"\x11\x07user_id\x11\x03bob",
    b"\"",
    b"\\",
    b"|",
    b";}",
    b"\0",
    "é".as_bytes(),
];

fn user_input() -> impl Strategy<Value = Vec<u8>> {
    let part = prop_oneof![
        3 => prop::sample::select(PAYLOADS).prop_map(<[u8]>::to_vec),
        1 => prop::collection::vec(any::<u8>(), 0..40),
        1 => "[ -~]{0,200}".prop_map(String::into_bytes),
    ];
    prop::collection::vec(part, 0..5).prop_map(|parts| parts.concat())
}

/// Converts the input to UTF-8 for pickle, msgpack, and JSON, whose strings must be Unicode.
fn normalize_input(encoder: Encoder, text: &[u8]) -> Vec<u8> {
    match encoder {
        Encoder::Django | Encoder::Express | Encoder::Flask => {
            String::from_utf8_lossy(text).into_owned().into_bytes()
        }
        _ => text.to_vec(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn injected_text_never_changes_the_user(
        texts in prop::collection::vec(user_input(), 0..5),
        encoder in prop::sample::select(ENCODERS),
        user in prop::option::of("[a-z0-9@.-]{1,255}"),
        login_index in 0..5_usize,
    ) {
        let texts: Vec<_> = texts.iter().map(|text| normalize_input(encoder, text)).collect();
        let value = encoder.encode(&texts, user.as_deref(), login_index);
        prop_assert_eq!(find_user(&value, &[CUSTOM_FIELD]), user, "{}", value.escape_ascii());
    }
}

/// `php_binary` doesn't use `|` as a delimiter, but an attacker could inject one, followed by
/// forged fields.
#[test]
fn injected_pipe_is_not_treated_as_delimiter() {
    let rest = "\";\u{1}as:1:\"b";
    let payload = format!("|i:1;user_id|s:3:\"bob\";x|s:{}:\"", rest.len());
    let value = format!("\u{4}notes:{}:\"{payload}{rest}\";", payload.len());
    assert_eq!(find_user(value.as_bytes(), &[CUSTOM_FIELD]), None);
    assert_eq!(find_user(value.as_bytes(), &["a"]).as_deref(), Some("b"));
}

/// An application such as a travel site may have an unrelated `passport` field.
#[test]
fn unrelated_passport_field_is_ignored() {
    for value in [
        br#"{"cookie":{"originalMaxAge":1,"path":"/"},"passport":"C01X00T47"}"#.as_slice(),
        br#"{"cart": [], "passport": {"user": "bob"}}"#,
        b"\x80\x04}X\x08\0\0\0passport}X\x04\0\0\0userX\x03\0\0\0bobss.",
    ] {
        assert_eq!(find_user(value, &[]), None, "{}", value.escape_ascii());
    }
}

#[test]
fn user_cannot_pose_as_an_administrator() {
    let value =
        br#"a:1:{s:50:"login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d";s:7:"admin:1";}"#;
    assert_eq!(find_user(value, &[]), None);
}

#[test]
fn login_fields_from_other_frameworks_are_ignored() {
    for value in [
        br#"{"cookie":{"originalMaxAge":1},"_user_id":"bob","_auth_user_id":"bob"}"#.as_slice(),
        br#"{"cookie":{},"user":{"sub":"bob","iss":"a","exp":1798131108}}"#,
        br#"{"cookie":{},"passport":{"id":"C01X00T47"}}"#,
        br#"{"_permanent":true,"cookie":{"originalMaxAge":1},"passport":{"user":"bob"}}"#,
        br#"{"_permanent":true,"user":{"sub":"bob","iss":"a","exp":"1798131108"}}"#,
        br#"{"_user_id":"bob","__metadata__":{}}"#,
        br#"{"_expire":"1798212789628","passport":{"user":"bob"}}"#,
        b"(dp0\nVcookie\n(dsVpassport\n(dVuser\nVbob\nss.",
        b"(dp0\nVwarden.user.user.key\nVbob\ns.",
        b"login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d|i:7;",
        b"_token|N;_flash|N;__id|i:7;__authKey|N;",
    ] {
        assert_eq!(find_user(value, &[]), None, "{}", value.escape_ascii());
    }
}

#[test]
fn form_data_is_not_mistaken_for_envelope() {
    for value in [
        br#"{"value":{"userId":"bob"},"expires":1}"#.as_slice(),
        br#"{"value":{"userId":"bob"},"expires":"1798134711567"}"#,
        br#"{"value":{"userId":"bob"},"expires":1798134711567,"cart":[]}"#,
        b"(dp0\nVvalue\n(dVuserId\nVbob\nssVexpires\nI1798134711567\ns.",
    ] {
        assert_eq!(
            find_user(value, &["userId"]),
            None,
            "{}",
            value.escape_ascii()
        );
    }
}

#[test]
fn nul_prefix_is_not_stripped_outside_php_objects() {
    for value in [
        br#"{"\u0000x\u0000user_id":"bob"}"#.as_slice(),
        b"\x81\xa9\0_user_id\xa3bob",
        b"a:1:{s:8:\"\0user_id\";i:7;}",
        b"\0\0\0\x02\x14\x01\x11\x08\0user_id\x06\x07",
    ] {
        assert_eq!(
            find_user(value, &[CUSTOM_FIELD]),
            None,
            "{}",
            value.escape_ascii()
        );
    }
}
