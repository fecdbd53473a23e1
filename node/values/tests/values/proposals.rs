//! Tests that the survey proposes working settings that don't match anonymous sessions.

use curfew_values::{ParseStatus, Survey, SurveyReport, Writer, check_path, extract_text, inspect};
use proptest::prelude::*;
use proptest::sample::select;

use super::sample;

const KEY: &str = "sess:q7m2c9d4e1f8a3b6c5d0e7f2a1";
const CTFD_KEY: &str = "flask_cache_session9872629b-966c-44b4-9b5d-8debbc380ead";

fn survey(rows: &[(&str, impl AsRef<[u8]>)]) -> SurveyReport {
    let mut survey = Survey::default();
    for (key, value) in rows {
        survey.add(key.as_bytes(), value.as_ref(), true);
    }
    survey.finish()
}

fn find_user(value: &str, paths: &[String]) -> Option<String> {
    inspect(KEY.as_bytes(), value.as_bytes(), paths).user
}

/// Encodes a string the way Flask-Caching does.
fn flask_cache_entry(text: &str) -> Vec<u8> {
    let length = u32::try_from(text.len())
        .expect("the text is short")
        .to_le_bytes();
    [b"!\x80\x05X", &length[..], text.as_bytes(), b"\x94."].concat()
}

/// Each line contains the expected proposal and a session for user 7.
const LOGINS: &str = r#"
authData.*.Attributes.uid.0 => {"authData":{"staff":{"Attributes":{"mail":["a"],"uid":["7"]}}}}
currentUser if loginOk => currentUser|s:1:"7";loginOk|b:1;
USER.id if USER.id => {"USER":{"id":7,"username":"a"}}
*.auth.user => {"DW68700bfd16c2027de7de74a5a8202a6f":{"auth":{"user":"7","pass":"a"}}}
authuser.user_id if authuser.is_authenticated => {"authuser":{"user_id":7,"is_authenticated":true}}
email if logged_in => {"email":"7","logged_in":1}
user.localUsername => {"user":{"email":"a@example.org","localUsername":"7"}}
sess:*=id => {"id":7,"nonce":"a"}
pwg_uid => {"pwg_device":"desktop","pwg_uid":7}
sess_user_id => {"sess_user_id":7,"last_user_id":8}
glpiID => {"glpiID":7,"glpiname":"a"}
authUserID => {"authUser":"a","authUserID":7}
sessid.username => {"sessid":{"roles":["admin"],"username":"7"}}
phpCAS.user => {"phpCAS":{"user":"7"}}
userdata.id => {"userdata":{"id":7,"mail":"a"}}
_auth.staff.id => {"_auth":{"staff":{"id":7,"key":"a"}}}
Zend_Auth.storage.id => {"Zend_Auth":{"storage":{"id":7}}}
kirby.userId => {"kirby.userId":7}
user_credentials_id => {"user_credentials":"secret","user_credentials_id":7}
oidc_auth_profile.sub => {"oidc_auth_profile":{"email":"a","sub":"7"}}
adminUser.email => {"adminUser":{"email":"7"}}
loginUser.id => {"loginUser":{"id":7}}"#;

const ANONYMOUS: &str = r#"currentUser|s:5:"admin";
{"userId":7,"loggedIn":false}
{"user":{"id":0,"name":"Gast"}}
{"username":"Guest"}
{"id":"q7m2c9d4e1f8a3b6c5d0e7f2a1","uuid":"a","session_id":"a","cart_id":7}
{"email":"a","name":"a","login":{"username":"a"}}
{"user_session_id":"a","auth_session_id":"a","user":{"session":"a","token":"a"}}
{"otp_user_id":7,"pendingUserId":7,"last_username":"a","guest_user_id":7}
{"formData":{"username":"a"},"loginForm":{"username":"a"},"flash":{"user":["a"]}}
{"post":{"user_id":7},"lastPost":{"user_id":7},"friends":{"a@b":{"user_id":7}}}"#;

#[test]
fn one_login_is_enough_for_a_proposal() {
    for row in LOGINS.trim().lines() {
        let (expected, login) = row.split_once(" => ").unwrap();
        let paths = survey(&[(KEY, login)]).user_fields;
        assert_eq!(paths, [expected]);
        assert_eq!(find_user(login, &paths).as_deref(), Some("7"), "{row}");
    }
}

#[test]
fn proposals_find_the_users_of_real_applications() {
    for (name, path, user) in [
        ("freshrss", "currentUser if loginOk", "ada"),
        ("icinga", "user.localUsername", "ada"),
        ("kanboard", "user.id", "1"),
        ("postfixadmin", "sessid.username", "ada@shop.example"),
        ("simplesamlphp", "authData.*.Attributes.uid.0", "ada"),
    ] {
        let paths = survey(&[(KEY, sample(name))]).user_fields;
        assert_eq!(paths, [path]);
        let inspection = inspect(KEY.as_bytes(), &sample(name), &paths);
        assert_eq!(inspection.user.as_deref(), Some(user));
    }
}

#[test]
fn anonymous_sessions_get_no_proposal() {
    assert!(
        survey(&[(KEY, sample("freshrss-visitor"))])
            .user_fields
            .is_empty()
    );
    for value in ANONYMOUS.lines() {
        assert_eq!(survey(&[(KEY, value)]).user_fields, [""; 0], "{value}");
    }
}

#[test]
fn proposed_path_does_not_match_anonymous_sessions() {
    for (login, anonymous, expected) in [
        (r#"{"uid":7}"#, r#"{"uid":0}"#, Some("uid if uid")),
        (r#"{"uid":7}"#, r#"{"uid":-1}"#, None),
        ("uid|i:7;loginOk|b:1;", "uid|i:7;", Some("uid if loginOk")),
        (r#"{"_user_id":7,"uid":1}"#, r#"{"uid":2}"#, None),
    ] {
        let paths = survey(&[(KEY, anonymous), (KEY, login)]).user_fields;
        assert_eq!(paths, expected.as_slice(), "{anonymous}");
        assert_eq!(find_user(anonymous, &paths), None);
    }
}

#[test]
fn php_class_properties_are_not_masked() {
    let value = "a|O:1:\"A\":1:{s:9:\"\0*\0handle\";i:7;}b|a:1:{s:5:\"alice\";i:1;}";
    let fields = survey(&[(KEY, value)]).fields;
    let paths: Vec<_> = fields.iter().map(|field| &field.path).collect();
    assert_eq!(paths, ["a.handle"]);
}

#[test]
fn cache_entries_are_separated_from_sessions() {
    let entries = [
        flask_cache_entry("Ab3dEf"),
        flask_cache_entry(&"<p>Hello, world</p>".repeat(20)),
        b"!\x80\x05N.".to_vec(),
        b"!\x80\x05K\x07.".to_vec(),
        b"!\x80\x05}\x8c\x02idK\x08s\x85.".to_vec(),
        b"!\x80\x05ca\nB\n}\x8c\x02idK\x08s\x85\x81.".to_vec(),
    ];
    let mut rows = entries
        .map(|entry| ("flask_cache_kM6JqI7E+ZXS", entry))
        .to_vec();
    for (key, entry) in &rows {
        let inspection = inspect(key.as_bytes(), entry, &["id".to_owned()]);
        assert_eq!(
            (inspection.status, inspection.user),
            (ParseStatus::Parsed, None)
        );
    }
    rows.push(("flask_cache_Zqx81LmnT0", flask_cache_entry(r#"{"id":8}"#)));
    let report = survey(&rows);
    assert!(report.plain_patterns.is_empty() && report.user_fields.is_empty());

    let login = flask_cache_entry(r#"{"_permanent":true,"id":7,"nonce":"a"}"#);
    rows.push((CTFD_KEY, login.clone()));
    let report = survey(&rows);
    assert_eq!(report.user_fields, ["flask_cache_session*=id"]);
    assert_eq!(report.plain_patterns, ["flask_cache_*"]);
    assert_eq!(report.plain_exceptions, ["flask_cache_session*"]);
    let inspection = inspect(CTFD_KEY.as_bytes(), &login, &report.user_fields);
    assert_eq!(
        (inspection.user.as_deref(), inspection.writer),
        (Some("7"), Writer::Unknown)
    );

    for login in [
        flask_cache_entry(&"gAAAAAB1".repeat(20)),
        flask_cache_entry(r#"{"user_id":7}"#),
    ] {
        let rows = [&rows[..], &[("flask_cache_x81Lm", login)]].concat();
        assert!(survey(&rows).plain_patterns.is_empty());
    }
}

#[test]
fn opaque_value_that_may_be_a_login_is_unreadable() {
    for (key, value) in [
        ("cache:1", flask_cache_entry(&"gAAAAAB1".repeat(8))),
        ("cache:1", flask_cache_entry(r#"{"id":"#)),
        ("cache:1", b"7".to_vec()),
        ("token:1", b"7".to_vec()),
    ] {
        assert_eq!(
            inspect(key.as_bytes(), &value, &[]).status,
            ParseStatus::Unreadable
        );
    }
}

/// Ordinary field names, followed by names that look like data.
const NAMES: &[&str] = &[
    "user",
    "id",
    "user.id",
    "uid",
    "userId",
    "username",
    "auth",
    "app",
    "loginOk",
    "email",
    "ip",
    "req",
    "session",
    "form",
    "0",
    "7",
    "",
    "*",
    "a if b",
    "a,b",
    "a[0]",
    "é",
    "SECRET@example.org",
    "x9SECRET7k2q",
    "login_5ec2e75ec2e75ec2e7",
];

/// A nested map, as JSON and as PHP. All of its values are truthy.
fn session() -> impl Strategy<Value = [String; 2]> {
    fn text(text: &str) -> [String; 2] {
        [format!("{text:?}"), format!("s:{}:\"{text}\";", text.len())]
    }
    fn map(values: impl Strategy<Value = [String; 2]>) -> impl Strategy<Value = [String; 2]> {
        prop::collection::btree_map(select(NAMES), values, 1..6).prop_map(|fields| {
            let join = |format: usize, colon, comma| {
                let fields = fields
                    .iter()
                    .map(|(name, value)| [&*text(name)[format], &value[format]].join(colon));
                fields.collect::<Vec<_>>().join(comma)
            };
            [
                format!("{{{}}}", join(0, ":", ",")),
                format!("a:{}:{{{}}}", fields.len(), join(1, "", "")),
            ]
        })
    }
    let leaf = select(&["SECRET", "4711", "guest", "192.0.2.7"][..]).prop_map(text);
    map(leaf.prop_recursive(3, 16, 3, map))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn reported_paths_are_valid_and_match_sessions(
        sessions in prop::collection::vec(session(), 1..4),
        format in 0..2_usize,
    ) {
        // A condition on the `probe` field also tests the paths that lead to lists.
        let probe = |session: &[String; 2]| match format {
            0 => format!("{{\"probe\":1,{}", &session[0][1..]),
            _ => {
                let (count, fields) = session[1][2..].split_once(":{").unwrap();
                format!("a:{}:{{s:5:\"probe\";i:1;{fields}", count.parse::<u8>().unwrap() + 1)
            }
        };
        let rows: Vec<_> = sessions.iter().map(|session| (KEY, probe(session))).collect();
        let texts = |path: String| -> Vec<String> {
            let paths = [path];
            let values = rows.iter().map(|(_, value)| value.as_bytes());
            values.filter_map(|value| extract_text(KEY.as_bytes(), value, &paths)).collect()
        };
        let report = survey(&rows);
        let printed = format!("{report:?}");
        for secret in ["SECRET", "5ec2e7", "4711", "192.0", "q7m2"] {
            prop_assert!(!printed.contains(secret), "{printed}");
        }
        for field in report.fields {
            prop_assert_eq!(check_path(&field.path), Ok(()));
            let min_matches = if field.path.contains('*') { 1 } else { field.sessions };
            let matches = texts(format!("probe if {}", field.path)).len() as u64;
            prop_assert!(matches >= min_matches, "{field:?}");
        }
        for path in report.user_fields {
            prop_assert_eq!(check_path(&path), Ok(()));
            let users = texts(path.clone());
            prop_assert!(!users.is_empty() && !users.contains(&"guest".to_owned()), "{path}");
        }
        if let Some(path) = report.address_field {
            prop_assert_eq!(check_path(&path), Ok(()));
            prop_assert!(texts(path).contains(&"192.0.2.7".to_owned()));
        }
    }
}
