//! Tests that corrupt, ambiguous, and malicious values yield no user.

use curfew_values::{Survey, check_path, extract_text};
use proptest::prelude::*;

use super::samples::SAMPLES;
use super::{find_user, sample};

const FIELDS: &[&str] = &["user_id", "account.id"];

#[test]
fn truncated_value_never_yields_different_user() {
    for &(name, ..) in SAMPLES {
        let value = sample(name);
        let original_user = find_user(&value, &[]);
        for length in 0..value.len() {
            let user = find_user(&value[..length], &[]);
            assert!(
                user.is_none() || user == original_user,
                "{name}, {length} bytes"
            );
        }
    }
}

#[test]
fn trailing_bytes_are_rejected() {
    // Frameworks ignore bytes after compressed data, and we can't verify Django's signature.
    let is_packed = |name: &str| {
        ["signed", "zlib", "compressed"]
            .iter()
            .any(|packing| name.contains(packing))
    };
    for &(name, ..) in SAMPLES.iter().filter(|(name, ..)| !is_packed(name)) {
        for extra in [b"\0".as_slice(), b"x", b"}", b"\"", b"0"] {
            let value = [&sample(name)[..], extra].concat();
            assert_eq!(find_user(&value, FIELDS), None, "{name} and {extra:?}");
        }
    }
}

#[test]
fn duplicate_user_field_is_rejected() {
    for value in [
        br#"{"cookie":{},"passport":{"user":"alice"},"passport":{"user":"bob"}}"#.as_slice(),
        br#"{"cookie":{},"passport":{"user":"alice","user":"bob"}}"#,
        b"\x82\xa8_user_id\xa5alice\xa8_user_id\xa3bob",
        b"\x80\x04}(X\x08\0\0\0_user_idK\x01X\x08\0\0\0_user_idK\x02u.",
        br#"user_id|s:5:"alice";user_id|s:3:"bob";"#,
    ] {
        assert_eq!(find_user(value, FIELDS), None, "{}", value.escape_ascii());
    }
}

#[test]
fn invalid_lengths_and_syntax_are_rejected() {
    for value in [
        br#"user_id|s:4:"alice";"#.as_slice(),
        br#"user_id|s:6:"alice";"#,
        br#"user_id|s:+5:"alice";"#,
        br#"user_id|s:99999999999999999999:"alice";"#,
        br#"user_id|i:1x;"#,
        br#"a:2:{s:7:"user_id";i:1;}"#,
        br#"a:1:{s:7:"user_id";i:1;i:2;}"#,
        br#"{"user_id":01}"#,
        br#"{"user_id":1,}"#,
        br#"{"user_id":1 "a":2}"#,
        br#"{"user_id":"a\x"}"#,
        br#"{"user_id":"a"]"#,
        b"{\"user_id\":\"a\",\"b\":\"\xff\"}",
        b"\x81\xa7user_id\xdb\xff\xff\xff\xffa",
        b"\xdf\xff\xff\xff\xff\xa7user_id\xa1a",
        b"\x80\x04}(X\x07\0\0\0user_idK\x01.",
        b"\x80\x04}X\x07\0\0\0user_idK\x01s",
        b"\x04\x08{\x07\"\x0cuser_idi\x06",
        b"\x04\x08{\x06\"\x0cuser_id@\x0a",
    ] {
        assert_eq!(find_user(value, FIELDS), None, "{}", value.escape_ascii());
    }
}

#[test]
fn invalid_user_ids_are_rejected() {
    let json = |id: &str| format!(r#"{{"user_id":{id}}}"#).into_bytes();
    let long = format!("\"{}\"", "u".repeat(256));
    for id in [
        "\"\"",
        "null",
        "true",
        "1.5",
        "1e3",
        "[1]",
        "{}",
        r#""a\nb""#,
        r#""\ud800""#,
        &long,
    ] {
        assert_eq!(find_user(&json(id), FIELDS), None, "{id}");
    }
    for (id, user) in [
        ("-7", "-7"),
        (r#""\u00fc\ud83d\ude00\/""#, "ü😀/"),
        (&long[1..], ""),
    ] {
        let expected = (!user.is_empty()).then(|| user.to_owned());
        assert_eq!(find_user(&json(id), FIELDS), expected, "{id}");
    }
}

#[test]
fn deep_values_do_not_overflow_the_stack() {
    let depth = 300_000;
    let deep = |start: &[u8], part: &[u8]| [start, &part.repeat(depth)].concat();
    for value in [
        deep(b"", b"["),
        deep(b"", b"{\"passport\":"),
        deep(b"", b"\x91"),
        deep(b"", b"a:1:{i:0;"),
        deep(b"\0\0\0\x02", b"\x14\x01\x06\x00"),
        deep(b"\0\0\0\x02", b"\x25"),
        deep(b"\x04\x08", b"[\x06"),
        deep(b"\x04\x08", b"C:\x06a"),
        deep(b"\x80\x04", b"("),
        deep(b"\x80\x04", b"}\x94"),
    ] {
        assert_eq!(find_user(&value, FIELDS), None);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5000))]

    #[test]
    fn arbitrary_bytes_do_not_panic(start in prop::sample::select(FORMAT_PREFIXES), bytes: Vec<u8>) {
        call_all_entry_points(&[start, &bytes].concat());
    }

    #[test]
    fn mutated_samples_do_not_panic(
        (name, ..) in prop::sample::select(SAMPLES),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut value = sample(name);
        for (index, byte) in changes {
            let index = index.index(value.len());
            value[index] = byte;
        }
        call_all_entry_points(&value);
    }

    #[test]
    fn arbitrary_paths_do_not_panic(path in "([a*=.0é]|passport|user| if ){0,8}") {
        let _ = check_path(&path);
        find_user(&sample("express-guide"), &[&path]);
    }
}

fn call_all_entry_points(value: &[u8]) {
    find_user(value, FIELDS);
    extract_text(b"", value, &["n*.u*".to_owned()]);
    let mut survey = Survey::default();
    survey.add(value, value, true);
    survey.finish();
}

const FORMAT_PREFIXES: &[&[u8]] = &[
    b"",
    b"{",
    b"a|",
    b"a:",
    b"\0\0\0\x02",
    b"\0\x11\x01",
    b"\x04\x08",
    b"\x0d\x7f\x04\x01\x02\xff\x80\0\x01\x10\x01\x10\0\0",
    b"\x80\x04",
    b"!\x80\x05",
    b"\x82",
    b"\x1f\x8b\x08\0",
    b"\x04\x22\x4d\x18\x40",
    b"(dp0\n",
    b"}q\0",
    b"\x28\xb5\x2f\xfd",
];
