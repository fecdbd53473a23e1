//! The user that is guessed for a session without a built-in login.

use curfew_values::{guess_user, inspect};

const SESSION: &str = "sess:5d0c7e21a9b34f6880c1";
const UNNAMED: &str = "shop:5d0c7e21a9b34f6880c1";

fn guess(key: &str, value: &[u8], has_ttl: bool) -> Option<String> {
    let inspection = inspect(key.as_bytes(), value, &[]);
    Some(guess_user((key.as_bytes(), value), &inspection, has_ttl)?.user)
}

#[test]
fn common_fields_are_guessed() {
    for value in [
        r#"{"cookie":{"httpOnly":true},"user":"7"}"#,
        r#"{"cookie":{"httpOnly":true},"username":"ada","user":{"name":"Ada","id":7}}"#,
        r#"{"shop":{"userId":7},"cart":[{"id":1}]}"#,
        r#"{"login":"7","loggedIn":true}"#,
        "user_id|i:7;",
        r#"user|O:4:"user":1:{s:6:"fields";a:1:{s:7:"user_id";s:1:"7";}}"#,
    ] {
        assert_eq!(
            guess(SESSION, value.as_bytes(), true).as_deref(),
            Some("7"),
            "{value}"
        );
    }
}

#[test]
fn visitors_and_other_people_are_not_guessed() {
    let encrypted =
        r#"{"username":"VzFUYXU3UEJLdFBLU1RRZFlBaz06Os+VveEV2pN2tYuc1To6OSe73Td+A0l5"}"#;
    for value in [
        r#"{"user_id":0}"#,
        r#"{"user":"guest"}"#,
        r#"{"user_id":7,"loggedIn":false}"#,
        r#"{"email":"ada@example.org"}"#,
        r#"{"form":{"user_id":7},"invited_user_id":7}"#,
        r#"{"note":"{\"user_id\":7}"}"#,
        encrypted,
    ] {
        assert_eq!(guess(SESSION, value.as_bytes(), true), None, "{value}");
    }
}

#[test]
fn records_and_cache_entries_are_not_guessed() {
    let plain = br#"{"userId":"ada"}"#;
    assert!(guess(UNNAMED, plain, true).is_some());
    assert!(
        guess(
            "user:1",
            br#"{"cookie":{"httpOnly":true},"userId":"ada"}"#,
            false
        )
        .is_some()
    );
    for (key, has_ttl) in [
        (UNNAMED, false),
        (SESSION, false),
        ("user:account:5d0c7e21a9b34f6880c1", true),
        ("shop:leaderboard", true),
        ("shop:recommendations-for-ada", true),
    ] {
        assert_eq!(guess(key, plain, has_ttl), None, "{key}");
    }
    assert_eq!(guess(UNNAMED, br#"{"id":7}"#, true), None);
}

#[test]
fn real_applications_need_no_path() {
    let sample = |name| {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/samples/applications");
        std::fs::read(format!("{directory}/{name}")).unwrap()
    };
    for (name, path) in [
        ("freshrss", "currentUser if loginOk"),
        ("icinga", "user.localUsername"),
        ("kanboard", "user.id"),
        ("postfixadmin", "sessid.username"),
        ("simplesamlphp", "authData.*.Attributes.uid.0"),
    ] {
        let value = sample(name);
        let configured = inspect(SESSION.as_bytes(), &value, &[path.to_owned()]).user;
        assert!(configured.is_some(), "{name}");
        assert_eq!(guess(SESSION, &value, true), configured, "{name}");
    }
    assert_eq!(guess(SESSION, &sample("freshrss-visitor"), true), None);
}
