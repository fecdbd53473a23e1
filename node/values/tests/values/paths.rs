//! Path syntax, and the strings that paths select.

use curfew_values::PathError::*;
use curfew_values::{check_path, text_at};

use super::{sample, user_in};

#[test]
fn key_prefix_limits_a_path() {
    let value = br#"{"a":1,"b":2}"#;
    assert_eq!(
        user_in(value, &["admin:*=a", "sess:*=b"]).as_deref(),
        Some("2")
    );
}

#[test]
fn star_matches_the_first_name_with_an_id() {
    let value = br#"{"a_3":3,"a_1":null,"a_2":2,"b*":4,"b!":5,"c":{},"c.d":{"e":6}}"#;
    for (path, user) in [("a_*", "2"), ("b*", "4"), ("c.d.e", "6"), ("c*.e", "6")] {
        assert_eq!(user_in(value, &[path]).as_deref(), Some(user), "{path}");
    }
    let email = user_in(&sample("symfony"), &["_sec*.email"]);
    assert_eq!(email.as_deref(), Some("alice@example.com"));
}

#[test]
fn path_continues_in_a_json_text() {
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
            user_in(value.as_bytes(), &[path]).as_deref(),
            user,
            "{path}"
        );
    }
}

#[test]
fn mistaken_paths_are_refused() {
    for path in ["id", "session.userId", "a.0", "{a}[1]:*=login_*.id", "$id"] {
        assert_eq!(check_path(path), Ok(()), "{path}");
    }
    for (path, error) in [
        ("a*=", Empty),
        (&"a".repeat(256), TooLong),
        ("a b", NotVisibleAscii),
        ("a..b", EmptyName),
        ("a.*", MisplacedStar),
        ("a*b", MisplacedStar),
        ("a*b*=c", MisplacedStar),
        ("admin:=id", MisplacedEquals),
        ("a.3", ListIndex),
        ("$_SESSION['id']", SessionVariable),
        ("req.session.userId", SessionVariable),
        ("user[0]", ForeignSyntax),
        ("a,b", SeveralPaths),
    ] {
        assert_eq!(check_path(path), Err(error), "{path}");
    }
}

#[test]
fn first_printable_text_is_cut() {
    let value = format!(r#"{{"a":"","b":"\n","c":"{}"}}"#, "€".repeat(200));
    let text = text_at(b"", value.as_bytes(), &["a", "b", "c"].map(String::from));
    assert_eq!(text, Some("€".repeat(170)));
    assert_eq!(text_at(b"", &sample("express"), &["a".to_owned()]), None);
}

#[test]
fn guessed_path_enters_no_typed_text() {
    let value = br#"{"token":"{\"id_token\":\"typed\"}"}"#;
    let find = |named: &[String], guessed| curfew_values::whole_text_at(b"", value, named, guessed);
    assert_eq!(find(&["token.id_token".to_owned()], &[]).unwrap(), "typed");
    assert_eq!(find(&[], &["token.id_token"]), None);
}
