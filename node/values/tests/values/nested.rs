//! Sessions and fields that are serialized again, compressed, or opaque.

use curfew_values::{ParseStatus, StoredHash, inspect};
use miniz_oxide::deflate::compress_to_vec_zlib;
use proptest::prelude::*;

use super::encode::{CUSTOM_FIELD, ENCODERS, Encoder};
use super::{find_user, inspect_with_paths};

const PATH: &str = "data.customer_base.id";
const LOGIN: &[u8] = br#"customer_base|a:1:{s:2:"id";i:7;}"#;

fn compress(content: &[u8]) -> Vec<u8> {
    [b":gz:", &compress_to_vec_zlib(content, 1)[..]].concat()
}

fn session(data: &[u8]) -> Vec<u8> {
    StoredHash([(&b"data"[..], data)].into()).encode()
}

fn status(data: &[u8]) -> ParseStatus {
    inspect_with_paths(&session(data), &[PATH]).status
}

#[test]
fn compressed_field_is_read() {
    let value = session(&compress(LOGIN));
    assert_eq!(find_user(&value, &[PATH]).unwrap(), "7");
}

#[test]
fn opaque_field_is_unreadable_but_a_placeholder_is_anonymous() {
    for data in [
        &b":sn:\x05\x10abc"[..],
        b":gz:x",
        b"c2VjcmV0IHNlY3JldCBzZWNyZXQ=",
    ] {
        assert_eq!(status(data), ParseStatus::Unreadable);
    }
    for data in [
        &b""[..],
        b"guest",
        b"Nobody is signed in.",
        "invité".as_bytes(),
        b"0",
        &compress(b"cart|i:1;"),
    ] {
        assert_eq!(status(data), ParseStatus::Parsed);
    }
}

#[test]
fn corrupt_streams_share_the_size_limit() {
    let mut stream = compress(&vec![0; 6 << 20]);
    stream.pop();
    let value = StoredHash(
        [b"a1", b"a2", b"a3"]
            .map(|name| (&name[..], &stream[..]))
            .into(),
    )
    .encode();
    assert_eq!(
        inspect_with_paths(&value, &["a*.id"]).status,
        ParseStatus::TooLarge
    );
}

proptest! {
    #[test]
    fn damaged_stream_is_never_anonymous(index: prop::sample::Index, byte: u8) {
        let mut data = compress(LOGIN);
        *index.get_mut(&mut data) = byte;
        let inspection = inspect_with_paths(&session(&data), &[PATH]);
        prop_assert!(inspection.user.as_deref() == Some("7") || inspection.status == ParseStatus::Unreadable);
    }
}

#[test]
fn session_is_read_inside_a_string_of_any_format() {
    for (inner, outer) in ENCODERS
        .iter()
        .flat_map(|inner| ENCODERS.iter().map(move |outer| (inner, outer)))
    {
        let session = inner.encode(&[], Some("ada"), 0);
        // A JSON string can't contain binary data.
        if matches!(outer, Encoder::Express) && !session.is_ascii() {
            continue;
        }
        let user = find_user(
            &outer.wrap(&session),
            &[CUSTOM_FIELD, "passport.user", "_user_id"],
        );
        assert_eq!(user.as_deref(), Some("ada"), "{inner:?} in {outer:?}");
    }
}

#[test]
fn wrappers_share_the_depth_limit() {
    let mut value = Encoder::Flask.encode(&[], Some("ada"), 0);
    for is_read in [true, true, true, false] {
        value = Encoder::Django.wrap(&value);
        assert_eq!(find_user(&value, &[]).is_some(), is_read);
    }
    assert_ne!(inspect(b"session", &value, &[]).status, ParseStatus::Parsed);
}

#[test]
fn path_descends_into_a_field_of_any_format() {
    for (encoder, field) in [
        (Encoder::Django, "_auth_user_id"),
        (Encoder::Flask, "_user_id"),
        (Encoder::Gorilla, CUSTOM_FIELD),
        (Encoder::Igbinary, CUSTOM_FIELD),
        (Encoder::Php, CUSTOM_FIELD),
        (Encoder::Rails, "warden.user.user.key.0.0"),
    ] {
        let inner = encoder.encode(&[], Some("ada"), 0);
        for content in [
            Encoder::Django.wrap(&inner),
            Encoder::Flask.wrap(&inner),
            inner,
        ] {
            let user = find_user(&session(&content), &[&format!("data.{field}")]);
            assert_eq!(user.as_deref(), Some("ada"), "{encoder:?}");
        }
    }
}
