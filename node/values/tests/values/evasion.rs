//! Tests that user input can't hide a session's login.

use miniz_oxide::deflate::compress_to_vec_zlib;

use super::{find_user, sample};

#[test]
fn finds_user_after_deeply_nested_data() {
    let deep = |start: &[u8], open: &[u8], inner: &[u8], close: &[u8], end: &[u8]| {
        let open = open.repeat(20_000);
        let close = close.repeat(20_000);
        [start, &open, inner, &close, end].concat()
    };
    let passport = br#","passport":{"user":7}}"#;
    for value in [
        deep(br#"{"cookie":{},"cart":"#, b"[", b"", b"]", passport),
        deep(
            br#"{"cookie":{},"user":"#,
            b"{\"id\":",
            b"1",
            b"}",
            passport,
        ),
        deep(b"\x82\xa4cart", b"\x91", b"\0", b"", b"\xa8_user_id\x07"),
        deep(b"cart|", b"a:1:{i:0;", b"N;", b"}", b"id|i:7;"),
        deep(
            b"\0\0\0\x02\x14\x02\x0d",
            b"\x14\x01\x0d",
            b"\0",
            b"",
            b"\x11\x02id\x06\x07",
        ),
        deep(b"\x04\x08{\x07:\x06a", b"[\x06", b"0", b"", b":\x07idi\x0c"),
        deep(b"(dp0\nVcart\n", b"(l", b"N", b"a", b"sVid\nI7\ns."),
    ] {
        let start = value[..20].escape_ascii();
        assert_eq!(find_user(&value, &["id"]).as_deref(), Some("7"), "{start}");
    }
}

/// The parser retains three items per list, so these nested lists exceed its field limit.
#[test]
fn finds_user_after_field_limit_is_reached() {
    let basket = (0..11).fold(vec![0], |inner, _| [&[0x93], &inner.repeat(3)[..]].concat());
    let value = [
        b"\x83\xa4user",
        &basket[..],
        b"\xa2id",
        &basket,
        b"\xa8_user_id\x07",
    ]
    .concat();
    assert_eq!(find_user(&value, &[]).as_deref(), Some("7"));
}

#[test]
fn finds_user_in_large_compressed_value() {
    for name in ["laravel-lz4-long", "laravel-lzf-long", "laravel-zstd-long"] {
        let user = find_user(&sample(name), &[]);
        assert_eq!(user.as_deref(), Some("4711"), "{name}");
    }
    let note = "x".repeat(3 << 20);
    let django = format!("(dp0\nVnote\nV{note}\nsV_auth_user_id\nV7\ns.");
    let value = compress_to_vec_zlib(django.as_bytes(), 1);
    assert_eq!(find_user(&value, &[]).as_deref(), Some("7"));
}

#[test]
fn finds_user_despite_fields_from_other_frameworks() {
    for value in [
        br#"{"cookie":{"originalMaxAge":1},"_auth_user_id":8,"_fresh":1,"passport":{"user":7}}"#
            .as_slice(),
        br#"{"cookie":{},"_user_id":8,"\u0000passport":1,"passport":{"user":7}}"#,
        br#"{"_permanent":true,"_auth_user_id":8,"_auth_user_backend":"b","_user_id":7}"#,
        br#"{"cookie":{"ads":true},"_user_id":8,"_auth_user_id":7,"_auth_user_backend":"b"}"#,
        b"_sf2_attributes|a:0:{}user_id|i:7;",
    ] {
        let user = find_user(value, &["user_id"]);
        assert_eq!(user.as_deref(), Some("7"), "{}", value.escape_ascii());
    }
}
