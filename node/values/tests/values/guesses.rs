//! The user that is guessed for a session without a built-in login, and the items of a tag field.

use super::sample;
use curfew_values::{Guess, extract_items, guess_user, inspect, may_be_login};

const KEY: &[u8] = b"shop:5d0c7e21a9b34f6880c1";

fn guess(value: &[u8]) -> Option<Guess> {
    guess_user(value, &inspect(KEY, value, &[]))
}

fn express(fields: &str) -> Vec<u8> {
    format!(r#"{{"cookie":{{"httpOnly":true}},{fields}}}"#).into_bytes()
}

#[test]
fn first_listed_field_is_guessed() {
    for (fields, path, is_name) in [
        (r#""uid":8,"accountId":9,"userID":7"#, "userID", false),
        (r#""username":"ada","user":{"_id":"7"}"#, "user._id", false),
        (r#""user":7"#, "user", false),
        (r#""studentId":8,"user_name":"7""#, "user_name", true),
        (r#""user":{"email":"7"},"loggedIn":1"#, "user.email", true),
    ] {
        let guess = guess(&express(fields)).expect(fields);
        let found = (&*guess.user, &*guess.path, guess.is_name);
        assert_eq!(found, ("7", path, is_name));
    }
    assert!(guess(&express(r#""user":"ada""#)).unwrap().is_name);
}

#[test]
fn visitors_and_other_people_are_not_guessed() {
    for fields in [
        r#""user_id":0,"username":"Gast""#,
        r#""user":"guest""#,
        r#""user_id":7,"loggedIn":false"#,
        r#""email":"ada@example.org""#,
        r#""employeeId":7,"accountId":3,"customer_id":4,"id":5"#,
        r#""form":{"user_id":7},"invited_user_id":7"#,
        r#""note":"{\"user_id\":7}""#,
        r#""username":"VzFUYXU3UEJLdFBLU1RRZFlBaz06Os+VveEV2pN2tYuc1To6OSe73Td+A0l5""#,
    ] {
        assert_eq!(guess(&express(fields)), None, "{fields}");
    }
}

#[test]
fn only_session_formats_are_guessed() {
    for name in [
        "aiohttp",
        "beaker",
        "express-own",
        "gorilla",
        "php",
        "php-binary",
        "pyramid",
        "scs",
    ] {
        let user = guess(&sample(name)).expect(name).user;
        assert!(user.ends_with("4711"), "{name}: {user}");
    }
    // Caches write these formats too.
    for name in ["keyv", "php-igbinary", "php-serialize", "yar"] {
        assert_eq!(guess(&sample(name)), None, "{name}");
    }
    let draft = br#"{"user_id":7,"text":"Dear all"}"#;
    assert!(!inspect(b"sess:5d0c7e21a9b34f6880c1", draft, &[]).is_session_format);
}

#[test]
fn login_needs_a_session_id_or_a_user() {
    const HOUR: Option<u64> = Some(3_600_000);
    for (key, value, ttl_ms, expected) in [
        (KEY, r#"{"who":"ada"}"#, None, true),
        (KEY, "7", HOUR, true),
        (b"session:1", r#"{"userId":7}"#, HOUR, true),
        (KEY, "7", Some(60_000), false),
        (KEY, "", HOUR, false),
        (b"session:1", r#"{"userId":7}"#, None, false),
        (b"feature_flags_for_checkout", r#"{"on":1}"#, HOUR, false),
        (b"attempts:ada1815@example.org", "3", HOUR, false),
    ] {
        let found = may_be_login(key, value.as_bytes(), ttl_ms);
        assert_eq!(found, expected, "{}: {value}", key.escape_ascii());
    }
}

#[test]
fn every_item_of_a_list_is_extracted() {
    let items = |value: &[u8]| extract_items(KEY, value, "org").map(|items| items.join(","));
    for (value, expected) in [
        (&br#"{"org":1}"#[..], Some("1")),
        (br#"{"org":[1,"a",null,4,5]}"#, Some("1,a,4,5")),
        (b"org|a:2:{i:0;i:1;i:9;i:2;}", Some("1,2")),
        (b"\x81\xa3org\x94\x01\x02\x03\x04", Some("1,2,3,4")),
        (b"\x80\x04}\x8c\x03org](K\x01K\x02es.", Some("1,2")),
        (b"(dp0\nVorg\n(lp1\nI1\naI2\nas.", Some("1,2")),
        (br#"{"org":[]}"#, Some("")),
        (br#"{"team":1}"#, Some("")),
        (br#"{"org":{"id":1}}"#, None),
        (br#"{"org":[1,{"id":2}]}"#, None),
    ] {
        let escaped = value.escape_ascii();
        assert_eq!(items(value).as_deref(), expected, "{escaped}");
    }
}
