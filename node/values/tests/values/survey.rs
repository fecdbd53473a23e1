//! The survey shows names, hides data, and proposes paths that work.

use curfew_values::{Survey, Surveyed};

use super::samples::SAMPLES;
use super::{sample, user_in};

fn survey(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Surveyed {
    let mut survey = Survey::default();
    values
        .into_iter()
        .for_each(|it| survey.add(b"sess:1", it.as_ref(), true));
    survey.finish()
}

#[test]
fn survey_proposes_paths_and_hides_data() {
    let found = survey(["alice", "bob"].map(|name| {
        format!(
            r#"{{"username":"{name}","account":{{"id":7}},"form":{{"userId":8,"ip":"::1"}},
            "device":{{"userAgent":"Mozilla/5.0","ip":"10.0.0.1"}},"address":"Main Street",
            "{name}@example.com":1,"kM6JqI7ELZXS":1,"seen":{{"{name}":1}},"cart":[{{"a":1}}]}}"#
        )
    }));
    let paths: Vec<_> = found.fields.iter().map(|it| it.path.as_str()).collect();
    let expected = "account.id address cart device.ip device.userAgent form.ip form.userId \
                    username";
    assert_eq!(paths.join(" "), expected);
    assert!(found.has_more_fields);
    assert!(found.fields.iter().all(|it| it.sessions == 2));
    assert_eq!(found.user_fields, ["account.id"]);
    assert_eq!(found.browser_field.as_deref(), Some("device.userAgent"));
    assert_eq!(found.address_field.as_deref(), Some("device.ip"));
}

#[test]
fn proposal_has_each_place_of_a_user() {
    let (usual, rare) = (r#"{"userId":7,"uid":1}"#, r#"{"user":{"id":8}}"#);
    let found = survey([usual, usual, usual, rare, r#"{"username":"typed"}"#]);
    assert_eq!(found.user_fields, ["userId", "user.id"]);
}

#[test]
fn proposal_finds_a_missed_user() {
    for &(name, _, user) in SAMPLES {
        let value = sample(name);
        let found = survey([&value]);
        let is_needed = ["php", "express-own", "keyv", "gorilla", "scs"].contains(&name);
        assert!(!is_needed || !found.user_fields.is_empty(), "{name}");
        for path in found.user_fields {
            assert!(
                user.is_none() && user_in(&value, &[&path]).is_some(),
                "{name}"
            );
        }
    }
    let found = survey([sample("laravel"), sample("laravel-encrypted")]);
    assert_eq!((found.sessions, found.unreadable), (2, 1));
    assert!(found.fields.iter().any(|it| it.path == "login_web_*"));
}

#[test]
fn survey_shows_at_most_200_fields() {
    let names = ('a'..='z').flat_map(|a| ('a'..='z').map(move |b| format!(r#"{{"{a}{b}":1}}"#)));
    let found = survey(names);
    assert_eq!((found.fields.len(), found.has_more_fields), (200, true));
}
