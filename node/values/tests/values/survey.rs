//! The survey shows names, hides data, and proposes paths that work.

use curfew_values::{Survey, SurveyReport};

use super::samples::SAMPLES;
use super::{find_user, sample};

fn survey(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> SurveyReport {
    let mut survey = Survey::default();
    values
        .into_iter()
        .for_each(|value| survey.add(b"sess:1", value.as_ref(), true));
    survey.finish()
}

#[test]
fn survey_proposes_paths_and_hides_data() {
    let report = survey(["alice", "bob"].map(|name| {
        format!(
            r#"{{"username":"{name}","account":{{"id":7}},"form":{{"userId":8,"ip":"::1"}},
            "device":{{"userAgent":"Mozilla/5.0","ip":"10.0.0.1"}},"address":"Main Street",
            "{name}@example.com":1,"kM6JqI7ELZXS":1,"seen":{{"{name}":1}},"cart":[{{"a":1}}]}}"#
        )
    }));
    let paths: Vec<_> = report
        .fields
        .iter()
        .map(|field| field.path.as_str())
        .collect();
    let expected = "account.id address cart device.ip device.userAgent form.ip form.userId \
                    username";
    assert_eq!(paths.join(" "), expected);
    assert!(report.has_more_fields);
    assert!(report.fields.iter().all(|field| field.sessions == 2));
    assert_eq!(report.user_fields, ["account.id"]);
    assert_eq!(report.browser_field.as_deref(), Some("device.userAgent"));
    assert_eq!(report.address_field.as_deref(), Some("device.ip"));
}

#[test]
fn proposes_every_field_needed_to_find_users() {
    let common = r#"{"userId":7,"uid":1}"#;
    let rare = r#"{"user":{"id":8}}"#;
    let report = survey([common, common, common, rare, r#"{"username":"typed"}"#]);
    assert_eq!(report.user_fields, ["userId", "user.id"]);
}

#[test]
fn proposes_path_only_when_built_in_detection_fails() {
    for &(name, _, user) in SAMPLES {
        let value = sample(name);
        let report = survey([&value]);
        let is_needed = ["php", "express-own", "keyv", "gorilla", "scs"].contains(&name);
        assert!(!is_needed || !report.user_fields.is_empty(), "{name}");
        for path in report.user_fields {
            assert!(
                user.is_none() && find_user(&value, &[&path]).is_some(),
                "{name}"
            );
        }
    }
    let report = survey([sample("laravel"), sample("laravel-encrypted")]);
    assert_eq!((report.sessions, report.unreadable), (2, 1));
    assert!(
        report
            .fields
            .iter()
            .any(|field| field.path == "login_web_*")
    );
}

#[test]
fn survey_shows_at_most_200_fields() {
    let names = ('a'..='z').flat_map(|a| ('a'..='z').map(move |b| format!(r#"{{"{a}{b}":1}}"#)));
    let report = survey(names);
    assert_eq!((report.fields.len(), report.has_more_fields), (200, true));
}
