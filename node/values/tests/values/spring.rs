//! Tests for Redis hashes and Spring sessions.

use curfew_values::{ParseStatus, StoredHash, Survey, Writer, check_path, extract_full_text};
use proptest::prelude::*;

use super::{find_user, inspect_with_paths, sample};

const CONTEXT: &str = "sessionAttr:SPRING_SECURITY_CONTEXT";
const PRINCIPAL_NAME: &str = "sessionAttr:org.springframework.session.\
    FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME";
const ID_TOKEN: &str =
    "sessionAttr:SPRING_SECURITY_CONTEXT.authentication.principal.idToken.tokenValue";

/// The time in the sample `time.java-stream`.
const TIME_MS: u64 = 0x01a2_b00c_2c45;

const CONTEXTS: &[(&str, Option<&str>)] = &[
    ("spring6-anonymous", None),
    ("spring6-empty", None),
    ("spring6-form", Some("alice-4711")),
    ("spring6-oauth2", Some("4711")),
    ("spring6-oidc", Some("alice-4711")),
    ("spring6-remembered", Some("alice-4711")),
    ("spring6-saml", Some("alice-4711")),
    ("spring6-text", Some("alice-4711")),
    ("spring6-unauthenticated", None),
    ("spring6-user", Some("alice-4711")),
    ("spring7-oidc", Some("alice-4711")),
    ("spring7-user", Some("alice-4711")),
];

fn hash<'a>(fields: &[(&'a str, &'a [u8])]) -> StoredHash<'a> {
    StoredHash(
        fields
            .iter()
            .map(|(name, value)| (name.as_bytes(), *value))
            .collect(),
    )
}

fn session(name: &str, content: &[u8]) -> Vec<u8> {
    hash(&[("creationTime", b"1"), (name, content)]).encode()
}

fn java_and_json_samples(name: &str) -> [Vec<u8>; 2] {
    ["java-stream", "json"].map(|extension| sample(&format!("{name}.{extension}")))
}

#[test]
fn hash_encoding_round_trips() {
    let fields = hash(&[("", b"\0"), ("b", b"")]);
    let value = fields.encode();
    assert_eq!(StoredHash::decode(&value), Some(fields));
    assert_eq!(StoredHash::decode(&value[..value.len() - 1]), None);
    assert_eq!(StoredHash::decode(b"{}"), None);
    let with_duplicate = [&value[..], &value[value.len() - 9..]].concat();
    assert_eq!(StoredHash::decode(&with_duplicate), None);
}

#[test]
fn reads_and_advances_java_and_json_timestamps() {
    let java = (sample("time.java-stream"), sample("interval.java-stream"));
    for (time, idle) in [java, (TIME_MS.to_string().into_bytes(), b"1800".to_vec())] {
        let last = ("lastAccessedTime", &time[..]);
        let idle = ("maxInactiveInterval", &idle[..]);
        let first = hash(&[("creationTime", &time), last, idle]);
        assert_eq!(first.spring_idle_ms(), Some(1_800_000));
        assert_eq!(first.spring_touch_time_ms(), None);
        assert!(!first.is_spring_update());
        assert!(hash(&[last, idle, ("sessionAttr:a", b"")]).is_spring_update());
        for (ms, expected) in [(TIME_MS - 1, TIME_MS), (TIME_MS + 999, TIME_MS + 999)] {
            let mut buffer = Vec::new();
            let mut renewal = hash(&[last]);
            renewal.advance_spring_access(ms, &mut buffer);
            assert_eq!(renewal.spring_touch_time_ms(), Some(expected));
            assert_eq!(renewal.0[last.0.as_bytes()].len(), time.len());
        }
    }
    assert!(!hash(&[]).is_spring_update() && !hash(&[("data", b"")]).is_spring_update());
}

#[test]
fn non_positive_interval_disables_idle_timeout() {
    let java = sample("interval.java-stream");
    for idle in [
        &[&java[..java.len() - 4], &[0xff; 4]].concat()[..],
        b"-1",
        b"0",
    ] {
        let fields = [
            ("creationTime", &b"1"[..]),
            ("lastAccessedTime", b"1"),
            ("maxInactiveInterval", idle),
        ];
        assert_eq!(hash(&fields).spring_idle_ms(), None);
    }
}

#[test]
fn detects_logins_in_java_and_json_formats() {
    for &(name, user) in CONTEXTS {
        for context in java_and_json_samples(name) {
            let inspection = inspect_with_paths(&session(CONTEXT, &context), &[]);
            assert_eq!(
                (inspection.user.as_deref(), inspection.status),
                (user, ParseStatus::Parsed),
                "{name}"
            );
            assert_eq!(inspection.writer, Writer::NewKeyIfEmpty);
            assert_eq!(
                inspection.is_remembered,
                name.ends_with("remembered"),
                "{name}"
            );
            assert_eq!(
                find_user(&session("sessionAttr:typed", &context), &[]),
                None
            );
        }
    }
    assert_eq!(
        inspect_with_paths(&session(CONTEXT, b""), &[]).status,
        ParseStatus::Parsed
    );
}

#[test]
fn detects_spring_boot_4_logins() {
    for (name, is_remembered) in [("boot4-form", false), ("boot4-remembered", true)] {
        let context = sample(&format!("{name}.java-stream"));
        let inspection = inspect_with_paths(&session(CONTEXT, &context), &[]);
        assert_eq!(inspection.user.as_deref(), Some("alice-4711"));
        assert_eq!(inspection.is_remembered, is_remembered);
    }
}

#[test]
fn remember_me_is_detected_only_by_token_class() {
    let forged = br#"{"authentication":{"principal":"a.RememberMeAuthenticationToken"}}"#;
    for (context, expected) in [
        (&sample("spring6-remembered.json")[..], true),
        (forged, false),
    ] {
        let value = hash(&[(CONTEXT, context), (PRINCIPAL_NAME, b"\"ada\"")]).encode();
        assert_eq!(inspect_with_paths(&value, &[]).is_remembered, expected);
    }
}

#[test]
fn principal_name_attribute_overrides_security_context() {
    let context = sample("spring6-user.json");
    let java = sample("text.java-stream");
    for (name, user) in [
        (&java[..], "value"),
        (b"\"ada\"", "ada"),
        (b"", "alice-4711"),
    ] {
        let value = hash(&[(CONTEXT, &context), (PRINCIPAL_NAME, name)]).encode();
        assert_eq!(find_user(&value, &[]).as_deref(), Some(user));
    }
}

#[test]
fn unknown_principal_is_unreadable_without_a_path() {
    let value = session(CONTEXT, &sample("spring6-own.java-stream"));
    assert_eq!(
        inspect_with_paths(&value, &[]).status,
        ParseStatus::Unreadable
    );
    let mut survey = Survey::default();
    survey.add(b"spring:session:sessions:1", &value, true);
    let path = format!("{CONTEXT}.authentication.principal.id");
    assert_eq!(find_user(&value, &[&path]).as_deref(), Some("4711"));
    assert_eq!(survey.finish().user_fields, [path]);
    for context in [
        &b"kryo"[..],
        b"{}",
        br#"{"authentication":{"principal":{"name":"bob"}}}"#,
    ] {
        assert_eq!(
            inspect_with_paths(&session(CONTEXT, context), &[]).status,
            ParseStatus::Unreadable
        );
    }
}

#[test]
fn no_path_is_proposed_for_anonymous_spring_sessions() {
    let mut survey = Survey::default();
    for context in ["spring6-anonymous", "spring6-unauthenticated"]
        .map(java_and_json_samples)
        .concat()
    {
        survey.add(
            b"spring:session:sessions:1",
            &session(CONTEXT, &context),
            true,
        );
    }
    let report = survey.finish();
    assert!(report.user_fields.is_empty());
    let principal = format!("{CONTEXT}.authentication.principal");
    assert!(
        report
            .fields
            .iter()
            .any(|field| field.path == principal && field.sessions == 4)
    );
}

#[test]
fn same_path_finds_id_token_in_all_formats() {
    assert_eq!(check_path(ID_TOKEN), Ok(()));
    for context in ["spring6-oidc", "spring7-oidc"]
        .map(java_and_json_samples)
        .concat()
    {
        let token = extract_full_text(b"", &session(CONTEXT, &context), &[], &[ID_TOKEN]);
        assert_eq!(token.as_deref(), Some("header.claims.signature"));
    }
}

#[test]
fn path_traverses_java_objects() {
    let value = session("sessionAttr:a", &sample("account.java-stream"));
    for (field, text) in [
        ("id", "4711"),
        ("self.self.number", "-7"),
        ("same", "müller😀"),
        ("day", "MONDAY"),
        ("uuid", "9872629b-966c-44b4-9b5d-8debbc380ead"),
        ("c.0", "x"),
        ("list.0", "first"),
        ("tree.k", "tree"),
        ("concurrent.k", "concurrent"),
        ("fixed.k", "fixed"),
        ("single.k", "single"),
        ("table.k", "table"),
    ] {
        let actual = find_user(&value, &[&format!("sessionAttr:a.{field}")]);
        assert_eq!(actual.as_deref(), Some(text), "{field}");
    }
    assert_eq!(find_user(&value, &["sessionAttr:a.a.id"]), None);
}

#[test]
fn attribute_type_wrappers_are_unwrapped() {
    for (content, path, user) in [
        (&sample("interval.java-stream")[..], "sessionAttr:a", "1800"),
        (b"7", "sessionAttr:a", "7"),
        (br#"["java.lang.Long",7]"#, "sessionAttr:a", "7"),
        (br#"{"id":["java.lang.Long",7]}"#, "sessionAttr:a.id", "7"),
        (
            br#"["java.util.ArrayList",["a.b","c"]]"#,
            "sessionAttr:a.0",
            "a.b",
        ),
    ] {
        let actual = find_user(&session("sessionAttr:a", content), &[path]);
        assert_eq!(actual.as_deref(), Some(user), "{}", content.escape_ascii());
    }
}

#[test]
fn non_spring_hash_requires_configured_path() {
    let value = hash(&[("_user_id", b"\"7\""), ("data", b"id|i:8;")]).encode();
    let inspection = inspect_with_paths(&value, &[]);
    assert_eq!(
        (inspection.user, inspection.writer, inspection.status),
        (None, Writer::Unknown, ParseStatus::Parsed)
    );
    assert_eq!(find_user(&value, &["_user_id"]).as_deref(), Some("\"7\""));
    assert_eq!(find_user(&value, &["data.id"]).as_deref(), Some("8"));
}

#[test]
fn truncated_or_padded_stream_is_unreadable() {
    let context = sample("spring6-form.java-stream");
    let padded = [&context[..], b"p"].concat();
    for stream in (1..context.len())
        .map(|length| &context[..length])
        .chain([&padded[..]])
    {
        assert_eq!(
            inspect_with_paths(&session(CONTEXT, stream), &[]).status,
            ParseStatus::Unreadable
        );
    }
}

#[test]
fn deep_or_circular_classes_are_unreadable() {
    let class = b"r\0\x01A\0\0\0\0\0\0\0\0\x02\0\0x";
    let array = b"ur\0\x02[L\0\0\0\0\0\0\0\0\x02\0\0xp\0\0\0\x01";
    let circular = [b"s", &class[..], b"q\0\x7e\0\0"].concat();
    let deep_hierarchy = [b"s", &class.repeat(20)[..], b"p"].concat();
    for stream in [
        b"s".repeat(100_000),
        class.repeat(10_000),
        array.repeat(10_000),
        circular,
        deep_hierarchy,
    ] {
        let value = session("sessionAttr:a", &[b"\xac\xed\0\x05", &stream[..]].concat());
        assert_eq!(
            inspect_with_paths(&value, &["sessionAttr:a.id"]).status,
            ParseStatus::Unreadable
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn mutated_streams_do_not_panic(
        name in prop::sample::select(&["account.java-stream", "spring6-oidc.java-stream", "spring6-oidc.json"][..]),
        changes in prop::collection::vec(
            (any::<prop::sample::Index>(), prop_oneof![any::<u8>(), 0x70..0x7f_u8, 0..4_u8]),
            1..4,
        ),
    ) {
        let mut content = sample(name);
        for (index, byte) in changes {
            *index.get_mut(&mut content) = byte;
        }
        let value = session(CONTEXT, &content);
        find_user(&value, &[ID_TOKEN]);
        Survey::default().add(b"", &value, true);
    }

    #[test]
    fn arbitrary_attributes_do_not_change_user(input: Vec<u8>, login in prop::sample::select(CONTEXTS)) {
        let [context, _] = java_and_json_samples(login.0);
        let value = hash(&[(CONTEXT, &context), ("sessionAttr:A", &input), ("username", &input)]);
        let user = find_user(&value.encode(), &[]);
        prop_assert_eq!(user.as_deref(), login.1);
    }
}
