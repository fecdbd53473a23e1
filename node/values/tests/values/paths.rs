//! Path syntax, and the strings that paths select.

use curfew_values::PathError::*;
use curfew_values::{ParseStatus, check_path, extract_text};

use super::{find_user, inspect_with_paths, sample};

#[test]
fn path_applies_only_to_matching_key_prefix() {
    let value = br#"{"a":1,"b":2}"#;
    assert_eq!(
        find_user(value, &["admin:*=a", "sess:*=b"]).as_deref(),
        Some("2")
    );
}

#[test]
fn wildcard_selects_first_field_with_valid_id() {
    let value = br#"{"a_3":3,"a_1":null,"a_2":2,"b*":4,"b!":5,"c":{},"c.d":{"e":6}}"#;
    for (path, user) in [("a_*", "2"), ("b*", "4"), ("c.d.e", "6"), ("c*.e", "6")] {
        assert_eq!(find_user(value, &[path]).as_deref(), Some(user), "{path}");
    }
    let email = find_user(&sample("symfony"), &["_sec*.email"]);
    assert_eq!(email.as_deref(), Some("alice@example.com"));
}

#[test]
fn path_descends_into_json_string() {
    let text = r#""{\"name\":\"ada\"}""#;
    for (value, path, user) in [
        (
            format!(r#"{{"passport":{{"user":{text}}}}}"#),
            "passport.user.name",
            Some("ada"),
        ),
        (
            format!(r#"{{"passport":{text}}}"#),
            "passport.name",
            Some("ada"),
        ),
        (format!(r#"{{"form":{text}}}"#), "form.name", Some("ada")),
        (format!(r#"{{"form":{text}}}"#), "name", None),
    ] {
        assert_eq!(
            find_user(value.as_bytes(), &[path]).as_deref(),
            user,
            "{path}"
        );
    }
}

#[test]
fn invalid_paths_are_rejected() {
    for path in ["id", "session.userId", "a.0", "{a}[1]:*=login_*.id", "$id"] {
        assert_eq!(check_path(path), Ok(()), "{path}");
    }
    for (path, error) in [
        ("a*=", Empty),
        (&"a".repeat(256), TooLong),
        ("a b", NotVisibleAscii),
        ("a if ", Empty),
        ("a if b if c", NotVisibleAscii),
        ("a if k*=b", MisplacedEquals),
        ("k*=$ if b", SessionVariable),
        ("a.* if b", MisplacedStar),
        ("*", MisplacedStar),
        ("a..b", EmptyName),
        ("a.*", MisplacedStar),
        ("a*b", MisplacedStar),
        ("a*b*=c", MisplacedStar),
        ("admin:=id", MisplacedEquals),
        ("a.3", ListIndex),
        ("$_SESSION['id']", SessionVariable),
        ("req.session.userId", SessionVariable),
        ("user[0]", ForeignSyntax),
        ("a,b", MultiplePaths),
    ] {
        assert_eq!(check_path(path), Err(error), "{path}");
    }
}

#[test]
fn extracts_and_truncates_first_printable_string() {
    let value = format!(r#"{{"a":"","b":"\n","c":"{}"}}"#, "€".repeat(200));
    let text = extract_text(b"", value.as_bytes(), &["a", "b", "c"].map(String::from));
    assert_eq!(text, Some("€".repeat(170)));
    assert_eq!(
        extract_text(b"", &sample("express"), &["a".to_owned()]),
        None
    );
}

#[test]
fn guessed_path_does_not_descend_into_strings() {
    let value = br#"{"token":"{\"id_token\":\"typed\"}"}"#;
    let find = |configured: &[String], guessed| {
        curfew_values::extract_full_text(b"", value, configured, guessed)
    };
    assert_eq!(find(&["token.id_token".to_owned()], &[]).unwrap(), "typed");
    assert_eq!(find(&[], &["token.id_token"]), None);
}

#[test]
fn condition_must_be_truthy() {
    let truthy = ["true", "1", "\"yes\"", "[0]"].map(|flag| (flag, Some("7")));
    let falsy = [
        "false",
        "null",
        "0",
        "\"0\"",
        "\"\"",
        "\"false\"",
        "[]",
        "{}",
    ];
    for path in ["who if a.ok", "sess:*=w* if a.o*", "who if *.ok"] {
        assert_eq!(check_path(path), Ok(()));
        assert_eq!(find_user(br#"{"who":7}"#, &[path]), None);
        for (flag, user) in truthy.into_iter().chain(falsy.map(|flag| (flag, None))) {
            let value = format!(r#"{{"who":7,"a":{{"ok":{flag}}}}}"#);
            let inspection = inspect_with_paths(value.as_bytes(), &[path]);
            assert_eq!(
                (inspection.user.as_deref(), inspection.status),
                (user, ParseStatus::Parsed),
                "{value}"
            );
        }
    }
    let inspection = inspect_with_paths(b"who|i:7;a|R:1;", &["who if a.ok"]);
    assert_eq!(inspection.status, ParseStatus::Unreadable);
    let next = find_user(b"who|i:7;if|i:8;", &["who if ok", "if"]);
    assert_eq!(next.as_deref(), Some("8"));
}
