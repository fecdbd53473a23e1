//! Two owners apply and revert their files, while an operator rotates and revokes secrets by hand and
//! the leader crashes. The seed determines the steps.
//!
//! - A secret that was revoked or replaced by hand never returns.
//! - No apply is partial.
//! - Access depends only on the current files, so after a revert, it is what it was before the commit.

use cluster_tests::client::{RecordingClient, WriteOutcome};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{wait_for, wait_until};
use cluster_tests::mock::{ALLOW_LOOPBACK, MockReceiver};
use cluster_tests::rng::Rng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

const APPLY: &str = "/admin/v1/apply";
const STEPS: usize = 120;
/// Each owner, with the policy setting that it changes.
const OWNERS: [(&str, &str); 2] = [("red", "jwt_ttl_seconds"), ("blue", "visitors_max")];

struct Scenario {
    cluster: TestCluster,
    root: RecordingClient,
    receiver: MockReceiver,
    rng: Rng,
    /// Each owner's commits. The last one has been applied.
    files: [Vec<Value>; 2],
    /// Every secret that each object has had.
    secrets: BTreeMap<String, BTreeSet<String>>,
    /// The secrets that were revoked or replaced by hand.
    retired: BTreeSet<String>,
    /// The retired secrets that still work, because their rotation had an overlap.
    overlapping: BTreeSet<String>,
    node: u64,
}

#[test]
fn files_never_undo_a_change_by_hand_and_apply_atomically() {
    let plan = ClusterPlan::new("declarations", 3).settings(ALLOW_LOOPBACK);
    let cluster = TestCluster::launch_with(plan);
    cluster.wait_all_fresh();
    let mut scenario = Scenario {
        root: cluster.client("test"),
        cluster,
        receiver: MockReceiver::start(Some(200)),
        rng: Rng::from_env("declarations"),
        files: OWNERS.map(|(owner, _)| {
            vec![json!({"owner": owner, "policy": {}, "api_keys": {}, "webhooks": {}})]
        }),
        secrets: BTreeMap::new(),
        retired: BTreeSet::new(),
        overlapping: BTreeSet::new(),
        node: 1,
    };
    for step in 0..STEPS {
        scenario.node = 1 + scenario.rng.below(3);
        let owner = usize::from(scenario.rng.percent(50));
        match scenario.rng.below(10) {
            _ if step % 30 == 15 => scenario.commit_while_the_leader_crashes(owner),
            0..=3 => scenario.commit(owner),
            4..=6 if scenario.files[owner].len() > 1 => drop(scenario.files[owner].pop()),
            7 => scenario.take_another_owners_field(owner),
            8 => scenario.rotate_during_an_apply(owner),
            _ => scenario.change_by_hand(owner),
        }
        scenario.apply_and_check(owner);
    }
    assert!(!scenario.retired.is_empty());
}

impl Scenario {
    fn file(&self, owner: usize) -> Value {
        self.files[owner].last().expect("a file").clone()
    }

    fn key_name(&mut self, owner: usize) -> String {
        format!("{}-{}", OWNERS[owner].0, self.rng.below(3))
    }

    fn new_secret(&mut self, object: &str) -> String {
        let secret = format!("whsec_{:048x}", self.rng.next_u64());
        let secrets = self.secrets.entry(object.to_owned()).or_default();
        secrets.insert(secret.clone());
        secret
    }

    /// Adds a commit with several changes, which is not applied yet.
    fn commit(&mut self, owner: usize) {
        let (mut file, (owner_name, setting)) = (self.file(owner), OWNERS[owner]);
        file["policy"][setting] = json!(100 + self.rng.below(100));
        let names = BTreeSet::from([self.key_name(owner), self.key_name(owner)]);
        for name in names {
            let old = file["api_keys"]
                .as_object_mut()
                .expect("a table")
                .remove(&name);
            let secret = match old {
                Some(_) if self.rng.percent(30) => continue,
                Some(key) if self.rng.percent(50) => key["key"].clone(),
                _ => json!(self.new_secret(&name)),
            };
            let scope = *self.rng.pick(&["sessions:read", "admin:read"]);
            file["api_keys"][&name] = json!({"key": secret, "scopes": [scope]});
        }
        match self.rng.below(4) {
            0 => file["webhooks"] = json!({}),
            1 => {
                file["webhooks"][owner_name] =
                    json!({"url": self.receiver.url(), "secret": self.new_secret(owner_name)})
            }
            _ => {}
        }
        self.files[owner].push(file);
    }

    fn commit_while_the_leader_crashes(&mut self, owner: usize) {
        let before = self.snapshot();
        self.commit(owner);
        let (file, leader) = (self.file(owner), self.cluster.wait_leader());
        let delay = Duration::from_millis(self.rng.below(20));
        let outcome = thread::scope(|scope| {
            let apply =
                scope.spawn(|| self.root.admin_write(self.node, "POST", APPLY, Some(&file)));
            cluster_tests::clock::sleep(delay);
            self.cluster.kill(leader);
            apply.join().expect("the request returns")
        });
        // Once the others have a leader, the old one can no longer commit the entry.
        self.cluster.wait_fresh(&self.cluster.running());
        self.cluster.start(leader);
        self.cluster.wait_all_fresh();
        let is_complete = self.plan(&file)["changes"] == json!({});
        match outcome {
            WriteOutcome::Applied(_) => assert!(is_complete),
            WriteOutcome::Rejected(_) => assert_eq!(self.snapshot(), before),
            WriteOutcome::Unknown(_) => assert!(is_complete || self.snapshot() == before),
        }
    }

    /// The conflict comes after a valid change, which must not be applied either. The change is then
    /// forced and reverted.
    fn take_another_owners_field(&mut self, owner: usize) {
        let other = self.file(1 - owner);
        let mut keys = other["api_keys"].as_object().expect("a table").iter();
        let Some((name, _)) = keys.find(|(_, key)| !self.is_retired(&key["key"])) else {
            return;
        };
        let (mut file, before) = (self.file(owner), self.snapshot());
        file["policy"][OWNERS[owner].1] = json!(99);
        file["api_keys"][name] = json!({"scopes": ["admin:write"]});
        let response = self
            .root
            .admin_request(self.node, "POST", APPLY, Some(&file));
        response.expect("a response").expect(409, "conflict");
        assert_eq!(self.snapshot(), before);
        file["force"] = json!(true);
        self.send(self.node, "POST", APPLY, Some(&file));
        self.send(self.node, "POST", APPLY, Some(&self.file(owner)));
        assert_eq!(self.snapshot(), before);
    }

    /// The apply changes the key's scopes, so its command contains the secret that is being replaced.
    fn rotate_during_an_apply(&mut self, owner: usize) {
        let (mut file, name) = (self.file(owner), self.key_name(owner));
        let id = self.key_id(&name).filter(|_| self.is_enabled(&name));
        let Some((key, id)) = file["api_keys"].get_mut(&name).zip(id) else {
            return;
        };
        let has_admin = key["scopes"][0] == "admin:read";
        key["scopes"] = json!([if has_admin {
            "sessions:read"
        } else {
            "admin:read"
        }]);
        let replacement = thread::scope(|scope| {
            scope.spawn(|| self.send(1 + self.node % 3, "POST", APPLY, Some(&file)));
            self.rotate(&id, 0)
        });
        self.files[owner].push(file);
        self.retire(&name, false, Some(replacement));
    }

    fn change_by_hand(&mut self, owner: usize) {
        let (name, webhook) = (self.key_name(owner), OWNERS[owner].0);
        match (self.rng.below(4), self.key_id(&name)) {
            (0, _) if self.find(&format!("webhooks/{webhook}")).is_some() => {
                self.send(
                    self.node,
                    "DELETE",
                    &format!("/admin/v1/webhooks/{webhook}"),
                    None,
                );
                self.retire(webhook, false, None);
            }
            (1, Some(id)) => {
                self.send(
                    self.node,
                    "DELETE",
                    &format!("/admin/v1/api-keys/{id}"),
                    None,
                );
                self.retire(&name, false, None);
            }
            // A disabled key can't be rotated.
            (kind, Some(id)) if self.is_enabled(&name) => {
                let replacement = self.rotate(&id, if kind == 2 { 3_600 } else { 0 });
                self.retire(&name, kind == 2, Some(replacement));
            }
            _ => {}
        }
    }

    fn rotate(&self, id: &str, overlap_seconds: u64) -> String {
        let path = format!("/admin/v1/api-keys/{id}/rotate");
        let body = json!({"overlap_seconds": overlap_seconds});
        let rotated = self.send(self.node, "POST", &path, Some(&body));
        rotated["key"].as_str().expect("a secret").to_owned()
    }

    fn retire(&mut self, object: &str, has_overlap: bool, replacement: Option<String>) {
        let secrets = self.secrets.entry(object.to_owned()).or_default();
        for secret in secrets.iter() {
            if self.retired.insert(secret.clone()) && has_overlap {
                self.overlapping.insert(secret.clone());
            } else {
                self.overlapping.remove(secret);
            }
        }
        secrets.extend(replacement);
    }

    fn is_retired(&self, secret: &Value) -> bool {
        secret
            .as_str()
            .is_some_and(|secret| self.retired.contains(secret))
    }

    fn apply_and_check(&self, owner: usize) {
        let (file, webhook) = (self.file(owner), OWNERS[owner].0);
        let result = self.send(self.node, "POST", APPLY, Some(&file));
        assert_eq!(self.plan(&file)["changes"], json!({}), "{result}");
        for (table, field) in [("api_keys", "key"), ("webhooks", "secret")] {
            for (name, object) in file[table].as_object().expect("a table") {
                let label = format!("{table}.{name}");
                let is_retired = self.is_retired(&object[field]);
                assert_eq!(
                    result["drift"][&label].to_string().contains("by hand"),
                    is_retired,
                    "{label}: {result}"
                );
                assert!(
                    !is_retired || !result["changes"][&label].to_string().contains(" secret"),
                    "{result}"
                );
            }
        }
        let policy = &self.find("policy").expect("the policy")["policy"];
        for (owner, default) in [(0, 300), (1, 1_000_000)] {
            let (file, setting) = (self.file(owner), OWNERS[owner].1);
            assert_eq!(
                policy[setting],
                *file["policy"].get(setting).unwrap_or(&json!(default))
            );
            for name in (0..3).map(|number| format!("{}-{number}", OWNERS[owner].0)) {
                self.check_key(&name, &file["api_keys"][&name]);
            }
        }
        self.check_webhook(webhook, &file["webhooks"][webhook]);
    }

    fn check_key(&self, name: &str, declared: &Value) {
        for secret in self.secrets.get(name).into_iter().flatten() {
            let is_retired = self.retired.contains(secret);
            let expected = match declared["scopes"][0].as_str() {
                None => 401,
                Some(_) if is_retired && !self.overlapping.contains(secret) => 401,
                Some(_) if is_retired || declared["key"] != *secret => continue,
                Some("admin:read") => 200,
                Some(_) => 403,
            };
            let client = self.cluster.client("holder").with_key(secret);
            let response =
                client.admin_request(self.node, "GET", "/admin/v1/policy/settings", None);
            assert_eq!(
                response.expect("a response").status,
                expected,
                "{name}: {declared}"
            );
        }
    }

    fn check_webhook(&self, name: &str, declared: &Value) {
        let webhook = self.find(&format!("webhooks/{name}"));
        let is_enabled = webhook.is_some_and(|webhook| webhook["disabled"] == false);
        if !self.is_retired(&declared["secret"]) {
            assert_eq!(is_enabled, declared.is_object(), "{name}");
        }
        if is_enabled {
            self.send(
                self.node,
                "POST",
                &format!("/admin/v1/webhooks/{name}/test"),
                Some(&json!({})),
            );
            let message = self.receiver.messages().pop().expect("the test message");
            for secret in &self.secrets[name] {
                assert_eq!(
                    message.is_signed_with(secret),
                    !self.retired.contains(secret),
                    "{name}"
                );
            }
        }
    }

    fn plan(&self, file: &Value) -> Value {
        let mut file = file.clone();
        file["dry_run"] = json!(true);
        self.send(self.node, "POST", APPLY, Some(&file))
    }

    /// Returns the configuration, with the time at which each key's secret last changed.
    fn snapshot(&self) -> (Option<Value>, Vec<Value>) {
        let page = self.find("api-keys").expect("the keys");
        let keys = page["api_keys"].as_array().expect("a list").iter();
        (
            self.find("apply"),
            keys.map(|key| key["rotated_at"].clone()).collect(),
        )
    }

    fn is_enabled(&self, name: &str) -> bool {
        (self.find(&format!("api-keys/{name}")))
            .is_some_and(|key| key["api_key"]["disabled"] == false)
    }

    fn key_id(&self, name: &str) -> Option<String> {
        let found = self.find(&format!("api-keys/{name}"))?;
        Some(found["api_key"]["id"].as_str().expect("an ID").to_owned())
    }

    fn find(&self, path: &str) -> Option<Value> {
        let path = format!("/admin/v1/{path}");
        wait_for(&path, || {
            let response = self
                .root
                .admin_request(self.node, "GET", &path, None)
                .ok()?;
            [200, 404]
                .contains(&response.status)
                .then(|| (response.status == 200).then_some(response.body))
        })
    }

    #[track_caller]
    fn send(&self, node: u64, method: &str, path: &str, body: Option<&Value>) -> Value {
        let response = wait_until(path, || {
            match self.root.admin_request(node, method, path, body) {
                Ok(response) if response.status != 503 => Ok(response),
                other => Err(format!("{other:?}")),
            }
        });
        response.expect(200, "").body
    }
}

#[test]
fn files_apply_during_an_upgrade_and_keep_their_objects_after_it() {
    let cluster = TestCluster::prepare(ClusterPlan::new("declarations-upgrade", 3));
    cluster.use_previous_protocol(3);
    cluster.start_all();
    cluster.wait_all_fresh();
    let root = cluster.client("test");
    let send = |path: &str, body: &Value| {
        wait_until(path, || {
            match root.admin_request(1, "POST", path, Some(body)) {
                Ok(response) if response.status != 503 => Ok(response),
                other => Err(format!("{other:?}")),
            }
        })
    };
    let file = |scope: &str| {
        let key = json!({"key": "leaked".repeat(8), "scopes": [scope]});
        json!({"owner": "git", "policy": {"leeway_seconds": 7}, "api_keys": {"edge": key}})
    };
    send(APPLY, &file("sessions:read")).expect(200, "");
    let key = root.admin_request(1, "GET", "/admin/v1/api-keys/edge", None);
    let id = key.expect("a response").json_string("/api_key/id");
    let rotated = send(
        &format!("/admin/v1/api-keys/{id}/rotate"),
        &json!({"overlap_seconds": 3_600}),
    );
    let replacement = cluster
        .client("holder")
        .with_key(&rotated.json_string("/key"));
    let assert_drift = || {
        for _ in 0..2 {
            let drift = send(APPLY, &file("admin:read")).json_string("/drift/api_keys.edge/0");
            assert!(drift.contains("rotated by hand"), "{drift}");
        }
    };
    assert_drift();
    let policy = root.admin_request(1, "GET", "/admin/v1/policy", None);
    assert_eq!(
        policy.expect("a response").body["policy"]["leeway_seconds"],
        7
    );

    cluster.terminate(3);
    cluster.clear_protocol_limit(3);
    cluster.start(3);
    cluster.wait_for_raised_level();
    assert_drift();
    send(APPLY, &json!({"owner": "git"})).expect(200, "");
    let response = replacement.admin_request(1, "GET", "/admin/v1/policy", None);
    response.expect("a response").expect(401, "api_key_invalid");
}
