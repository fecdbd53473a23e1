//! Tests for Redis hashes and Spring sessions.

use curfew_values::{Reading, StoredHash, Survey, Writer, check_path, whole_text_at};
use proptest::prelude::*;

use super::{inspect_with, sample, user_in};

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
            .map(|(name, it)| (name.as_bytes(), *it))
            .collect(),
    )
}

fn session(name: &str, content: &[u8]) -> Vec<u8> {
    hash(&[("creationTime", b"1"), (name, content)]).encode()
}

fn both_forms(name: &str) -> [Vec<u8>; 2] {
    ["java-stream", "json"].map(|form| sample(&format!("{name}.{form}")))
}

#[test]
fn hash_is_read_as_it_was_encoded() {
    let fields = hash(&[("", b"\0"), ("b", b"")]);
    let value = fields.encode();
    assert_eq!(StoredHash::read(&value), Some(fields));
    assert_eq!(StoredHash::read(&value[..value.len() - 1]), None);
    assert_eq!(StoredHash::read(b"{}"), None);
    let twice = [&value[..], &value[value.len() - 9..]].concat();
    assert_eq!(StoredHash::read(&twice), None);
}

#[test]
fn times_are_read_and_advanced_in_both_forms() {
    let java = (sample("time.java-stream"), sample("interval.java-stream"));
    for (time, idle) in [java, (TIME_MS.to_string().into_bytes(), b"1800".to_vec())] {
        let (last, idle) = (
            ("lastAccessedTime", &time[..]),
            ("maxInactiveInterval", &idle[..]),
        );
        let first = hash(&[("creationTime", &time), last, idle]);
        assert_eq!(first.spring_idle_ms(), Some(1_800_000));
        assert_eq!(first.only_spring_access_ms(), None);
        assert!(!first.is_spring_change());
        assert!(hash(&[last, idle, ("sessionAttr:a", b"")]).is_spring_change());
        for (ms, expected) in [(TIME_MS - 1, TIME_MS), (TIME_MS + 999, TIME_MS + 999)] {
            let (mut buffer, mut renewal) = (Vec::new(), hash(&[last]));
            renewal.advance_spring_access(ms, &mut buffer);
            assert_eq!(renewal.only_spring_access_ms(), Some(expected));
            assert_eq!(renewal.0[last.0.as_bytes()].len(), time.len());
        }
    }
    assert!(!hash(&[]).is_spring_change() && !hash(&[("data", b"")]).is_spring_change());
}

#[test]
fn negative_interval_is_no_time_out() {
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
fn each_login_is_understood_in_both_forms() {
    for &(name, user) in CONTEXTS {
        for context in both_forms(name) {
            let found = inspect_with(&session(CONTEXT, &context), &[]);
            assert_eq!(
                (found.user.as_deref(), found.reading),
                (user, Reading::Read),
                "{name}"
            );
            assert_eq!(found.writer, Writer::NewKeyIfEmpty);
            assert_eq!(found.is_remembered, name.ends_with("remembered"), "{name}");
            assert_eq!(user_in(&session("sessionAttr:typed", &context), &[]), None);
        }
    }
    assert_eq!(
        inspect_with(&session(CONTEXT, b""), &[]).reading,
        Reading::Read
    );
}

#[test]
fn logins_of_spring_boot_4_are_understood() {
    for (name, is_remembered) in [("boot4-form", false), ("boot4-remembered", true)] {
        let context = sample(&format!("{name}.java-stream"));
        let found = inspect_with(&session(CONTEXT, &context), &[]);
        assert_eq!(found.user.as_deref(), Some("alice-4711"));
        assert_eq!(found.is_remembered, is_remembered);
    }
}

#[test]
fn only_the_token_class_marks_a_login_as_remembered() {
    let typed = br#"{"authentication":{"principal":"a.RememberMeAuthenticationToken"}}"#;
    for (context, expected) in [
        (&sample("spring6-remembered.json")[..], true),
        (typed, false),
    ] {
        let value = hash(&[(CONTEXT, context), (PRINCIPAL_NAME, b"\"ada\"")]).encode();
        assert_eq!(inspect_with(&value, &[]).is_remembered, expected);
    }
}

#[test]
fn name_for_the_index_comes_first() {
    let (context, java) = (sample("spring6-user.json"), sample("text.java-stream"));
    for (name, user) in [
        (&java[..], "value"),
        (b"\"ada\"", "ada"),
        (b"", "alice-4711"),
    ] {
        let value = hash(&[(CONTEXT, &context), (PRINCIPAL_NAME, name)]).encode();
        assert_eq!(user_in(&value, &[]).as_deref(), Some(user));
    }
}

#[test]
fn unknown_principal_is_unreadable_without_a_path() {
    let value = session(CONTEXT, &sample("spring6-own.java-stream"));
    assert_eq!(inspect_with(&value, &[]).reading, Reading::Unreadable);
    let mut survey = Survey::default();
    survey.add(b"spring:session:sessions:1", &value, true);
    let path = format!("{CONTEXT}.authentication.principal.id");
    assert_eq!(user_in(&value, &[&path]).as_deref(), Some("4711"));
    assert_eq!(survey.finish().user_fields, [path]);
    for context in [
        &b"kryo"[..],
        b"{}",
        br#"{"authentication":{"principal":{"name":"bob"}}}"#,
    ] {
        assert_eq!(
            inspect_with(&session(CONTEXT, context), &[]).reading,
            Reading::Unreadable
        );
    }
}

#[test]
fn visitors_of_spring_get_no_proposed_path() {
    let mut survey = Survey::default();
    for context in ["spring6-anonymous", "spring6-unauthenticated"]
        .map(both_forms)
        .concat()
    {
        survey.add(
            b"spring:session:sessions:1",
            &session(CONTEXT, &context),
            true,
        );
    }
    let found = survey.finish();
    assert!(found.user_fields.is_empty());
    let principal = format!("{CONTEXT}.authentication.principal");
    assert!(
        found
            .fields
            .iter()
            .any(|it| it.path == principal && it.sessions == 4)
    );
}

#[test]
fn one_path_finds_the_id_token() {
    assert_eq!(check_path(ID_TOKEN), Ok(()));
    for context in ["spring6-oidc", "spring7-oidc"].map(both_forms).concat() {
        let token = whole_text_at(b"", &session(CONTEXT, &context), &[], &[ID_TOKEN]);
        assert_eq!(token.as_deref(), Some("header.claims.signature"));
    }
}

#[test]
fn path_leads_through_objects_of_java() {
    let value = session("sessionAttr:a", &sample("account.java-stream"));
    for (member, text) in [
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
        let found = user_in(&value, &[&format!("sessionAttr:a.{member}")]);
        assert_eq!(found.as_deref(), Some(text), "{member}");
    }
    assert_eq!(user_in(&value, &["sessionAttr:a.a.id"]), None);
}

#[test]
fn attribute_is_read_without_its_wrappers() {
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
        let found = user_in(&session("sessionAttr:a", content), &[path]);
        assert_eq!(found.as_deref(), Some(user), "{}", content.escape_ascii());
    }
}

#[test]
fn other_hash_has_texts_and_no_login() {
    let value = hash(&[("_user_id", b"\"7\""), ("data", b"id|i:8;")]).encode();
    let found = inspect_with(&value, &[]);
    assert_eq!(
        (found.user, found.writer, found.reading),
        (None, Writer::Unknown, Reading::Read)
    );
    assert_eq!(user_in(&value, &["_user_id"]).as_deref(), Some("\"7\""));
    assert_eq!(user_in(&value, &["data.id"]).as_deref(), Some("8"));
}

#[test]
fn cut_or_longer_stream_is_unreadable() {
    let context = sample("spring6-form.java-stream");
    let longer = [&context[..], b"p"].concat();
    for part in (1..context.len())
        .map(|it| &context[..it])
        .chain([&longer[..]])
    {
        assert_eq!(
            inspect_with(&session(CONTEXT, part), &[]).reading,
            Reading::Unreadable
        );
    }
}

#[test]
fn deep_or_circular_classes_are_unreadable() {
    let class = b"r\0\x01A\0\0\0\0\0\0\0\0\x02\0\0x";
    let array = b"ur\0\x02[L\0\0\0\0\0\0\0\0\x02\0\0xp\0\0\0\x01";
    let own_parent = [b"s", &class[..], b"q\0\x7e\0\0"].concat();
    let lineage = [b"s", &class.repeat(20)[..], b"p"].concat();
    for stream in [
        b"s".repeat(100_000),
        class.repeat(10_000),
        array.repeat(10_000),
        own_parent,
        lineage,
    ] {
        let value = session("sessionAttr:a", &[b"\xac\xed\0\x05", &stream[..]].concat());
        assert_eq!(
            inspect_with(&value, &["sessionAttr:a.id"]).reading,
            Reading::Unreadable
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn changed_streams_do_not_panic(
        name in prop::sample::select(&["account.java-stream", "spring6-oidc.java-stream", "spring6-oidc.json"][..]),
        changes in prop::collection::vec(
            (any::<prop::sample::Index>(), prop_oneof![any::<u8>(), 0x70..0x7f_u8, 0..4_u8]),
            1..4,
        ),
    ) {
        let mut content = sample(name);
        for (place, byte) in changes {
            *place.get_mut(&mut content) = byte;
        }
        let value = session(CONTEXT, &content);
        user_in(&value, &[ID_TOKEN]);
        Survey::default().add(b"", &value, true);
    }

    #[test]
    fn typed_attribute_is_no_login(typed: Vec<u8>, login in prop::sample::select(CONTEXTS)) {
        let [context, _] = both_forms(login.0);
        let value = hash(&[(CONTEXT, &context), ("sessionAttr:A", &typed), ("username", &typed)]);
        let user = user_in(&value.encode(), &[]);
        prop_assert_eq!(user.as_deref(), login.1);
    }
}
