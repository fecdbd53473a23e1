//! Data directories written by released binaries. This release must open each of them without
//! losing data.
//!
//! `node/tests/released/README.md` lists the release that wrote each directory. To keep the
//! fixtures from expiring, their sessions last ten years, and the tests accept the wall clock in
//! case the last entry is more than 30 days old.

use crate::node::{HttpNode, StopHandle, fresh_dir, run};
use crate::redis::with_redis;
use curfew_consensus::raft::recover;
use curfew_crypto::tokens::hash_presented_token;
use curfew_model::domain::{EndCause, StoreUuid};
use curfew_platform::clock::Clock;
use curfew_server::boot::{ClockAction, RecoverClockRequest};
use curfew_server::config::{Config, ListenAddress};
use curfew_store::{DataSettings, Store};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use test_support::http::HttpResponse;
use test_support::wait_until;

const ANNA_TOKEN: &str = "cft_V8DHICoe403Ike_j6TX4vpWS7SsD3m-AW7v4umFAVck";
const BEN_TOKEN: &str = "cft_ciKTYVR_PcDO_-I1uUQYLmcYsAhRNIk4VTbUoi_8UZM";
const CARLA_TOKEN: &str = "cft_GOTvV2n37WIsFU5vs6TBNxMktLPuy_-unwUe6F_lfgg";
const LEVEL_13_TOKEN: &str = "cft_z7zJS2JVcxIvi8EuOOGCpzrtIUu2NgQ0h7M66FdadGc";
const SHOP_KEY: &str = "cfk_ruEnppRzvvTr3KypmoRmp3W0OUYiQWkyEpkCGShDH_Y";

/// Copies a data directory and restores its permissions, which Git doesn't preserve.
fn copy_data_dir(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a new directory");
    fs::set_permissions(to, Permissions::from_mode(0o700)).expect("a private directory");
    for entry in fs::read_dir(from).expect("the released directory") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_data_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), &target).expect("a copy");
            fs::set_permissions(&target, Permissions::from_mode(0o600)).expect("a private file");
        }
    }
}

/// Starts a node on a copy of a fixture. Also returns the root API key.
fn open_fixture(name: &str) -> (HttpNode, String, StopHandle) {
    start_from_dir(copy_fixture(name, name))
}

/// `copy_name` must be unique to the test.
fn copy_fixture(name: &str, copy_name: &str) -> PathBuf {
    let data_dir = fresh_dir(&format!("released-{copy_name}")).join("data");
    copy_data_dir(
        &Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/released")
            .join(name),
        &data_dir,
    );
    // Git does not store empty directories.
    fs::create_dir_all(data_dir.join("snapshots")).expect("create directory");
    data_dir
}

fn start_from_dir(data_dir: PathBuf) -> (HttpNode, String, StopHandle) {
    let root_key = fs::read_to_string(data_dir.join("root.key")).expect("the root key");
    RecoverClockRequest::submit(&data_dir, ClockAction::Accept, Clock::system().wall_ms())
        .expect("a request");
    let mut config = Config::default();
    config.node.data_dir = data_dir;
    config.store.ballast_bytes = 0;
    for listen in [&mut config.api.listen, &mut config.admin.listen] {
        *listen = ListenAddress::loopback(0);
    }
    config.peer.listen = Some(ListenAddress::loopback(0));
    with_redis(&mut config);
    let (node, _, stopper) = run(config);
    (node, root_key.trim().to_owned(), stopper)
}

/// Asserts that the fixture contains the session's revocation and that the node rejected the token.
/// The record is past its retention period and is deleted a second after startup, so
/// `session_not_found` is also accepted.
fn assert_revoked(name: &str, token: &str, response: &HttpResponse) {
    let settings = DataSettings {
        data_dir: copy_fixture(name, &format!("{name}-stored")),
        ballast_bytes: 0,
        ..DataSettings::default()
    };
    let store = Store::open(&settings, StoreUuid([1; 16])).expect("the store");
    let view = recover(&store).expect("the state").view;
    let session = view.read().session_by_token(&hash_presented_token(token));
    let cause = session.and_then(|session| Some(session.ended.clone()?.cause));
    assert!(
        matches!(cause, Some(EndCause::Revoked(_))),
        "{name}: {cause:?}"
    );
    let code = response.body["code"].as_str();
    let is_rejected = matches!(code, Some("session_revoked" | "session_not_found"));
    assert!(
        response.status == 401 && is_rejected,
        "{name}: {response:?}"
    );
}

#[test]
fn level_13_directory_opens_without_data_loss() {
    const BEN: &str = "cft_hJC1NwOinBMeu_27NyaidGn5UyYwzwNHQcWWVILW7dg";
    let (node, root_key, stopper) = open_fixture("level-13");
    let authenticate = |token: &str| {
        let body = json!({"session_token": token, "consistency": "strict"});
        node.request_as(&root_key, "POST", "/v1/sessions/authenticate", Some(&body))
    };
    let session = authenticate(LEVEL_13_TOKEN).expect(200, "").body["session"].clone();
    assert_eq!(
        (&session["user_id"], &session["attributes"]["device"]),
        (&json!("anna"), &json!("phone"))
    );
    assert_revoked("level-13", BEN, &authenticate(BEN));
    let get = |target: &str| {
        node.request_as(&root_key, "GET", target, None)
            .expect(200, "")
            .body
    };
    let policy = get("/admin/v1/policy");
    assert_eq!(
        (
            &policy["policy"]["issuer"],
            &policy["policy"]["jwt_typ"],
            &policy["policy"]["sessions_per_user_max"],
            &policy["policy"]["session_data_max_bytes"]
        ),
        (
            &json!("https://id.example.org"),
            &json!("JWT"),
            &json!(7),
            &json!(65_536)
        )
    );
    let audit_count = get("/admin/v1/audit")["entries"].as_array().map(Vec::len);
    assert!(audit_count >= Some(7), "{audit_count:?}");
    assert_eq!(get("/admin/v1/cluster")["cluster_id"], "603ef936");
    stopper.stop().expect("a clean stop");
}

/// Asserts that each application in `level-20` can list and read only its own sessions.
#[track_caller]
fn assert_stored_sessions(node: &HttpNode) {
    let keys = [1, 2, 3].map(|number| format!("sess:GzQoI0jwT5yQ2bLkXv7nPd{number:010}"));
    for (api_key, own_keys) in [
        (
            "cfk_CTVXgfRIP7HEpMhT-ofAL7xh00eD0UAhRfnJkwCjV78",
            &keys[..2],
        ),
        (
            "cfk_qaxzCbaGZsq8OaoLYHXt0UL0Qu-V3Ufz_24BzGw3c-U",
            &keys[2..],
        ),
    ] {
        let mut client = node.redis_as(api_key);
        let listed_keys = client.run("KEYS *");
        for key in &keys {
            let has_value = client.call(&["GET", key]).contains(r#""basket":[1,2]"#);
            let is_own = own_keys.contains(key);
            assert_eq!(
                (listed_keys.contains(key), has_value),
                (is_own, is_own),
                "{key}: {listed_keys}"
            );
        }
    }
}

#[test]
fn level_20_directory_opens_without_data_loss() {
    let (node, root_key, stopper) = open_fixture("level-20");
    assert_stored_sessions(&node);
    let authenticate = |api_key: &str, token: &str| {
        let body = json!({"session_token": token, "consistency": "strict"});
        node.request_as(api_key, "POST", "/v1/sessions/authenticate", Some(&body))
    };
    let anna = "cft_Argfo_o3NA4Hefi7Jq949yiwFtHqaj9liebEED0IS3M";
    let session = authenticate(&root_key, anna).expect(200, "").body["session"].clone();
    assert_eq!(session["attributes"]["device"], "phone", "{session}");
    let forum = "cfk_qaxzCbaGZsq8OaoLYHXt0UL0Qu-V3Ufz_24BzGw3c-U";
    authenticate(forum, anna).expect(401, "session_not_found");
    let ben = "cft_uwZG7rf5WQqjWEZI9b9uxZzB_xOj2zNukUJ0GeEfaNc";
    assert_revoked("level-20", ben, &authenticate(&root_key, ben));
    let receipt = node.request_as(&root_key, "GET", "/admin/v1/receipts/58874e30.14", None);
    let receipt = receipt.expect(200, "").body;
    assert_eq!(
        (&receipt["user_id"], &receipt["reason"]),
        (&json!("ben"), &json!("lost phone"))
    );
    stopper.stop().expect("a clean stop");
}

#[test]
fn level_21_directory_opens_and_persists_new_writes() {
    let key = |number: usize| format!("sess:GzQoI0jwT5yQ2bLkXv7nPd{number:010}");
    let mut data_dir = copy_fixture("level-21", "level-21");
    let long_text = "long".repeat(2_000);
    for (expected, next) in [("first", "third"), ("third", "fourth")] {
        let (node, root_key, stopper) = start_from_dir(data_dir.clone());
        let mut client = node.redis_as(&root_key);
        for (number, text) in [(0, expected), (1, "second"), (2, &long_text), (7, "first")] {
            assert!(
                client.call(&["GET", &key(number)]).contains(text),
                "{number}"
            );
        }
        let listed_keys = client.run("KEYS *");
        assert!(
            (0..8).all(|number| listed_keys.contains(&key(number)) == (number != 3)),
            "{listed_keys}"
        );
        let value = json!({"cookie": {}, "passport": {"user": "user-0"}, "text": next});
        assert!(
            client
                .call(&["SET", &key(0), &value.to_string()])
                .contains("OK")
        );
        stopper.stop().expect("a clean stop");
        copy_data_dir(&data_dir, &data_dir.with_file_name(next));
        data_dir.set_file_name(next);
    }
}

#[test]
fn level_20_stored_keys_survive_a_rewrap() {
    const NEW_SECRET: &str = "a-new-secret-for-the-released-directory";
    let data_dir = copy_fixture("level-20", "rewrapped");
    let secret_file = data_dir.join("cluster.secret");
    let old_secret = fs::read_to_string(&secret_file).expect("the secret");
    fs::write(&secret_file, format!("{NEW_SECRET}\n{old_secret}")).expect("both secrets");
    let (node, root_key, stopper) = start_from_dir(data_dir.clone());
    // The node must raise the cluster's format level first.
    wait_until("the rewrap is complete", || {
        let response = node.request_as(&root_key, "POST", "/admin/v1/secrets/rewrap", None);
        response.expect(200, "").body["complete"] == true
    });
    stopper.stop().expect("a clean stop");

    let restart_dir = data_dir.with_file_name("again");
    copy_data_dir(&data_dir, &restart_dir);
    fs::write(restart_dir.join("cluster.secret"), NEW_SECRET).expect("the new secret");
    let (node, _, stopper) = start_from_dir(restart_dir);
    assert_stored_sessions(&node);
    stopper.stop().expect("a clean stop");
}

#[test]
fn format_3_upgrades_to_format_4_without_data_loss() {
    let data_dir = copy_fixture("level-13", "upgraded");
    let (node, root_key, stopper) = start_from_dir(data_dir.clone());
    let header = || fs::read_to_string(data_dir.join("FORMAT")).expect("the header");
    wait_until("the directory has format 5", || {
        header().contains("format 5")
    });
    let body = json!({"user_id": "gustav"});
    let response = node.request_as(&root_key, "POST", "/v1/sessions", Some(&body));
    let new_token = response.expect(201, "").body["session_token"].clone();
    stopper.stop().expect("a clean stop");
    let segments = fs::read_dir(data_dir.join("log/segments")).expect("the segments");
    assert_eq!(segments.count(), 1);

    // A stopped node keeps its directory locked until this process exits.
    let restart_dir = data_dir.with_file_name("again");
    copy_data_dir(&data_dir, &restart_dir);
    let (node, root_key, stopper) = start_from_dir(restart_dir);
    for token in [new_token, json!(LEVEL_13_TOKEN)] {
        let body = json!({"session_token": token, "consistency": "strict"});
        let response = node.request_as(&root_key, "POST", "/v1/sessions/authenticate", Some(&body));
        response.expect(200, "");
    }
    stopper.stop().expect("a clean stop");
}

#[test]
fn format_3_directory_opens_without_data_loss() {
    let (node, root_key, stopper) = open_fixture("format-3");
    let authenticate = |token: &str| {
        let body = json!({"session_token": token, "consistency": "strict"});
        node.request_as(SHOP_KEY, "POST", "/v1/sessions/authenticate", Some(&body))
    };
    let anna = authenticate(ANNA_TOKEN).expect(200, "").body;
    assert_eq!(anna["session"]["claims"]["role"], "admin", "{anna}");
    assert_eq!(anna["session"]["attributes"]["device"], "phone", "{anna}");
    assert_eq!(
        anna["session"]["factors"].as_array().map(Vec::len),
        Some(2),
        "{anna}"
    );
    assert_revoked("format-3", BEN_TOKEN, &authenticate(BEN_TOKEN));
    authenticate(CARLA_TOKEN).expect(200, "");

    let get = |target: &str| -> Value {
        node.request_as(&root_key, "GET", target, None)
            .expect(200, "")
            .body
    };
    let policy = get("/admin/v1/policy");
    assert_eq!(
        (
            &policy["version"],
            &policy["policy"]["sessions_per_user_max"]
        ),
        (&json!(2), &json!(7)),
        "{policy}"
    );
    let keys = get("/admin/v1/keys");
    // A signing key older than 30 days is rotated on startup.
    let is_intact =
        keys["generation"].as_u64() >= Some(2) && keys["keys"].as_array().map(Vec::len) >= Some(3);
    assert!(is_intact, "{keys}");
    assert_eq!(get("/admin/v1/cluster")["cluster_id"], "1d6672a0");
    stopper.stop().expect("a clean stop");
}

#[test]
fn upgrade_finds_the_users_that_level_23_missed() {
    let (node, root_key, stopper) = open_fixture("level-23-stored");
    for user in ["ada", "bob", "eva", "7"] {
        let path = format!("/admin/v1/sessions?user_id={user}");
        wait_until("the session is reindexed", || {
            let list = node.request_as(&root_key, "GET", &path, None);
            list.expect(200, "").text.contains("ses_")
        });
        let body = json!({"user_id": user});
        let response = node.request_as(&root_key, "POST", "/v1/sessions/revoke", Some(&body));
        assert_eq!(response.expect(200, "").body["revoked"], 1, "{user}");
    }
    stopper.stop().expect("a clean stop");
}

#[test]
fn aal3_cluster_gains_a_maximum_age_and_keeps_its_logins() {
    const ACTIVE: &str = "cft_i0BcMUQK8mnlJUEPfYzObmsXP4nr3gW8JZRRpM4lKMg";
    const REVOKED: &str = "cft_oWDDVR5jj4p9XXPYtfFl3d8xGGFfkYQvgWEZy0_u8R8";
    let (node, root_key, _stopper) = open_fixture("level-24");
    let authenticate = |token| {
        let body = json!({"session_token": token});
        node.request_as(&root_key, "POST", "/v1/sessions/authenticate", Some(&body))
    };
    assert_revoked("level-24", REVOKED, &authenticate(REVOKED));
    wait_until("the session's ten-year lifetime is shortened", || {
        let response = authenticate(ACTIVE).expect(200, "");
        !response
            .json_string("/session/expires_at")
            .starts_with("2036-12-30")
    });
    let policy = node.request_as(&root_key, "GET", "/admin/v1/policy", None);
    assert_eq!(policy.body["policy"]["session_max_age_seconds"], 43_200);
}

#[test]
fn level_25_cluster_gains_a_memory_limit_and_keeps_its_logins() {
    const ACTIVE: &str = "cft_D1AU-ZLmLwyRGr8D_C0S52fOcTJW9a56yVLTc6nbb8I";
    const REVOKED: &str = "cft_N2azjFh4eVmftkNUupIV_4_n8nJMmYjoTSvTqgLU5EI";
    let (node, root_key, _stopper) = open_fixture("level-25");
    let authenticate = |token| {
        let body = json!({"session_token": token});
        node.request_as(&root_key, "POST", "/v1/sessions/authenticate", Some(&body))
    };
    assert_revoked("level-25", REVOKED, &authenticate(REVOKED));
    wait_until("the cluster has a memory limit", || {
        let status = node.request_as(&root_key, "GET", "/admin/v1/cluster", None);
        status.body["capacity"]
            .to_string()
            .contains("memory_max_bytes")
    });
    authenticate(ACTIVE).expect(200, "");
}
