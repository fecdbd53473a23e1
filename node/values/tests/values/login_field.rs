//! The login field, and list indexes in paths, work in every format.

use crate::{find_user, sample};
use curfew_values::{StoredHash, extract_login_field, inspect};
use proptest::prelude::*;
use serde_json::{Value, json};

const SAMPLES: [&str; 9] = [
    "field-igbinary",
    "field-laravel",
    "field-marshal",
    "field-msgpack",
    "field-php",
    "field-pickle-0",
    "field-pickle-2",
    "field-pickle-5",
    "field-scs",
];

fn expected() -> Value {
    let claims = json!({
        "on": true, "off": false, "none": null, "ratio": 0.5, "city": "Köln", "count": -3,
        "nested": {"ids": [1, 2], "empty": []},
    });
    let tags = ["org:a", "b", "c", "d", "e"];
    json!({"user_id": 4711, "login_id": "5f2b8c1e9d7a4630", "tags": tags, "claims": claims})
}

/// Returns the field, and the path of a member that has no JSON form.
fn extract(value: &[u8]) -> Option<(Value, Option<String>)> {
    let text = extract_login_field(b"sess:1", value)?;
    assert!(inspect(b"sess:1", value, &[]).may_have_login_field);
    Some((serde_json::from_slice(&text.json).ok()?, text.unreadable))
}

#[test]
fn field_is_the_same_json_in_every_format() {
    for name in SAMPLES {
        assert_eq!(extract(&sample(name)), Some((expected(), None)), "{name}");
    }
    let text = expected().to_string();
    let length = u16::try_from(text.len()).unwrap().to_be_bytes();
    let java_string = [b"\xac\xed\0\x05\x74", &length[..], text.as_bytes()].concat();
    let jackson_string = json!(text).to_string();
    for attribute in [&java_string[..], jackson_string.as_bytes(), text.as_bytes()] {
        let hash = StoredHash(
            [(&b"sessionAttr:curfew"[..], attribute)]
                .into_iter()
                .collect(),
        );
        assert_eq!(extract(&hash.encode()), Some((expected(), None)));
    }
}

#[test]
fn list_index_works_in_every_format() {
    for name in SAMPLES {
        let user = find_user(&sample(name), &["hijack_history.1"]);
        assert_eq!(user.as_deref(), Some("3"), "{name}");
    }
}

#[test]
fn member_without_a_json_form_is_named() {
    let unreadable = |value: &[u8]| extract(value).unwrap().1;
    let datetime = unreadable(&sample("field-pickle-datetime"));
    assert_eq!(datetime.as_deref(), Some("curfew.factors.0.at"));
    let duplicate = unreadable(br#"{"curfew":{"claims":{"a":1,"a":2}}}"#);
    assert_eq!(duplicate.as_deref(), Some("curfew.claims"));
    let large = json!({"curfew": {"claims": {"a": "x".repeat(70_000)}}});
    assert_eq!(
        unreadable(large.to_string().as_bytes()).as_deref(),
        Some("curfew.claims.a")
    );
    // A dictionary that contains itself.
    assert!(unreadable(b"\x80\x04}\x8c\x06curfew}\x94\x8c\x01ah\0ss.").is_some());
}

#[test]
fn nested_or_empty_value_is_no_field() {
    for value in [
        json!({"form": {"curfew": {"user_id": "1"}}}),
        json!({"note": r#"{"curfew":{"user_id":"1"}}"#}),
        json!({"curfew": null}),
        json!({"curfew": ""}),
    ] {
        assert_eq!(
            extract_login_field(b"sess:1", value.to_string().as_bytes()),
            None
        );
    }
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<i16>().prop_map(|eighths| Value::from(f64::from(eighths) / 8.0)),
        ".{0,9}".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 40, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
            prop::collection::btree_map(".{0,4}", inner, 0..6).prop_map(Value::from_iter),
        ]
    })
}

proptest! {
    #[test]
    fn json_field_round_trips(claims in any_json()) {
        let field = json!({"claims": claims});
        let session = json!({"curfew": field}).to_string();
        prop_assert_eq!(extract(session.as_bytes()), Some((field, None)));
    }

    #[test]
    fn damaged_value_does_not_panic(
        name in prop::sample::select(&SAMPLES[..]),
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let mut value = sample(name);
        for (position, byte) in changes {
            *position.get_mut(&mut value) = byte;
        }
        let size = extract_login_field(b"sess:1", &value).map_or(0, |text| text.json.len());
        prop_assert!(size < 1 << 20);
    }
}
