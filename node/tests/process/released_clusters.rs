//! Opens the data directories and backups that each release left behind when its cluster was killed
//! under load. `node/tests/released/README.md` describes the samples.

use crate::node::{ApiClient, TestDir, curfew, path_str, run_curfew};
use curfew_consensus::raft::{RecoveryError, recover_before};
use curfew_crypto::secret::hex;
use curfew_model::domain::{LogIndex, StoreUuid};
use curfew_platform::clock::Clock;
use curfew_server::boot::{ClockAction, RecoverClockRequest};
use curfew_store::{DataSettings, OpenStore, Store};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use test_support::redis::{RedisClient, RedisReply};
use test_support::{Process, free_address, wait_until};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/clusters");
const NODES: [u64; 3] = [1, 2, 3];

macro_rules! samples {
    ($($module:ident: $name:literal,)*) => {
        const NAMES: &[&str] = &[$($name),*];

        $(mod $module {
            #[test]
            fn cluster_keeps_every_acknowledged_write() {
                super::assert_cluster_keeps_writes($name);
            }

            #[test]
            fn replay_reaches_the_old_digest() {
                super::assert_replay_reaches_digest($name);
            }

            #[test]
            fn backups_are_restored_whole() {
                super::assert_backups_are_restored($name);
            }
        })*
    };
}

samples! {
    level_0: "level-0",
    level_13: "level-13",
    level_13_to_26: "level-13-to-26",
    level_20: "level-20",
    level_21: "level-21",
    level_22: "level-22",
    level_23: "level-23",
    level_24: "level-24",
    level_25: "level-25",
    level_26: "level-26",
    level_27: "level-27",
}

#[test]
fn every_sample_is_tested() {
    let samples = fs::read_dir(SAMPLES).expect("list the samples");
    assert_eq!(samples.count(), NAMES.len());
}

/// The backup is older than the kill, so it stands in for a cluster that lost writes.
#[test]
fn lost_writes_are_detected() {
    let sample = Sample::unpack("level-26");
    let node = sample.restore("manual.backup", &["--accept-resurrection"]);
    let differences = node.differences(&sample.manifest.sessions);
    for prefix in ["cft_", "sess:"] {
        for loss in [Loss::Login, Loss::Update, Loss::Logout] {
            let is_found = (differences.iter())
                .any(|(name, found)| name.starts_with(prefix) && *found == loss);
            assert!(is_found, "{prefix} {loss:?}: {differences:?}");
        }
    }
}

#[test]
fn missing_log_entry_is_detected() {
    let sample = Sample::unpack("level-26");
    let store = sample.open_store(sample.manifest.lagging_node % 3 + 1);
    let (index, digest) = sample.last_digest_in(&store);
    let replayed = recover_before(&store, index, true).expect("the log is replayed");
    assert_ne!(hex(&replayed.state.digest()), digest);
}

fn assert_cluster_keeps_writes(name: &str) {
    let sample = Sample::unpack(name);
    let addresses = NODES.map(|_| Addresses::free());
    let peers = NODES
        .iter()
        .zip(&addresses)
        .map(|(id, Addresses { peer, api, .. })| {
            format!(r#"{{id={id},peer="{peer}",api="{api}"}}"#)
        });
    let peers = format!("[{}]", peers.collect::<Vec<_>>().join(","));
    let nodes = [0, 1, 2].map(|n| {
        let mut command = curfew();
        command
            .env("CURFEW__NODE__ID", NODES[n].to_string())
            .env("CURFEW__CLUSTER__PEERS", &peers)
            .env("CURFEW__CLUSTER__ISSUER", "https://sessions.example.com");
        sample.spawn(command, &sample.data_dir(NODES[n]), addresses[n])
    });
    for (id, node) in NODES.iter().zip(&nodes) {
        node.process.wait_for_stdout("is ready");
        assert_eq!(node.differences(&sample.manifest.sessions), [], "node {id}");
    }

    wait_until("the previous release can't open the directories", || {
        let header = |id| fs::read_to_string(sample.data_dir(id).join("FORMAT")).expect("a header");
        NODES
            .into_iter()
            .all(|id| header(id).contains("format 5"))
            .then_some(())
    });

    // The lagging node has now applied entries that the others applied under the old release.
    let [token, _] = nodes[0].api().create_session("after-the-upgrade");
    wait_until("the nodes have the same state", || {
        let digests = nodes.each_ref().map(Node::digest);
        digests
            .iter()
            .all(|digest| *digest == digests[0])
            .then_some(())
            .ok_or(format!("{digests:?}"))
    });
    assert!(nodes.iter().all(|node| node.read(&token).is_some()));
}

fn assert_replay_reaches_digest(name: &str) {
    let sample = Sample::unpack(name);
    let indexes = NODES.map(|id| {
        let store = sample.open_store(id);
        let (index, digest) = sample.last_digest_in(&store);
        let replayed = recover_before(&store, index + 1, true).expect("the log is replayed");
        assert_eq!(
            hex(&replayed.state.digest()),
            digest,
            "node {id} at {index}"
        );
        let Err(RecoveryError::AlreadyApplied { applied, .. }) =
            recover_before(&Sample::unpack(name).open_store(id), 0, true)
        else {
            panic!("node {id} has no checkpoint");
        };
        assert!(applied < index, "node {id} has nothing to replay");
        (index, id)
    });
    let lagging_node = indexes.iter().min().map(|(_, id)| *id);
    assert_eq!(lagging_node, Some(sample.manifest.lagging_node));
}

fn assert_backups_are_restored(name: &str) {
    let sample = Sample::unpack(name);
    // Backups began with level 13, and revocation logs with level 22.
    assert_eq!(sample.manifest.backup.is_some(), name >= "level-13");
    assert_eq!(sample.manifest.destination.is_some(), name >= "level-22");
    if let Some(backup) = &sample.manifest.backup {
        let [file, secret] = ["manual.backup", "cluster.secret"].map(|name| sample.dir.path(name));
        let check = [
            "backup",
            "check",
            path_str(&file),
            "--json",
            "--secret-file",
            path_str(&secret),
        ];
        let output = run_curfew(&check, true);
        assert!(output.contains(&backup.digest), "{output}");
        let node = sample.restore("manual.backup", &["--accept-resurrection"]);
        assert_eq!(node.differences(&backup.sessions), [], "the backup file");
    }
    if let Some(sessions) = &sample.manifest.destination {
        let node = sample.restore("backups", &[]);
        assert_eq!(node.differences(sessions), [], "the backup destination");
    }
}

/// Maps a session token or a Redis key to text that its session contains, or to `None` after a
/// logout.
type Sessions = BTreeMap<String, Option<String>>;

/// What the old release acknowledged and reported.
#[derive(Deserialize)]
struct Manifest {
    lagging_node: u64,
    sessions: Sessions,
    digests: BTreeMap<LogIndex, String>,
    backup: Option<RecordedBackup>,
    destination: Option<Sessions>,
}

#[derive(Deserialize)]
struct RecordedBackup {
    digest: String,
    sessions: Sessions,
}

/// A private copy of a sample.
struct Sample {
    dir: TestDir,
    manifest: Manifest,
}

impl Sample {
    fn unpack(name: &str) -> Self {
        let dir = TestDir::new();
        let archive = format!("{SAMPLES}/{name}.tar.gz");
        let status = Command::new("tar")
            .args(["-xzf", &archive, "-C"])
            .arg(dir.path(""))
            .status();
        assert!(status.expect("tar runs").success());
        let manifest = fs::read(dir.path("manifest.json")).expect("read the manifest");
        let manifest = serde_json::from_slice(&manifest).expect("a valid manifest");
        Self { dir, manifest }
    }

    fn data_dir(&self, id: u64) -> PathBuf {
        self.dir.path(&format!("node-{id}"))
    }

    fn open_store(&self, id: u64) -> OpenStore {
        let settings = DataSettings {
            data_dir: self.data_dir(id),
            ballast_bytes: 0,
            ..DataSettings::default()
        };
        Store::open(&settings, StoreUuid([1; 16])).expect("the store opens")
    }

    /// Returns the last digest that the old release reported for an entry before the end of this log.
    fn last_digest_in(&self, store: &OpenStore) -> (LogIndex, &str) {
        let end = store.log.bounds().last.expect("the log has entries").index;
        let (index, digest) = self
            .manifest
            .digests
            .range(..end)
            .next_back()
            .expect("a digest");
        (*index, digest)
    }

    fn restore(&self, source: &str, flags: &[&str]) -> Node {
        let [source, data_dir, secret] =
            [source, &format!("from-{source}"), "cluster.secret"].map(|name| self.dir.path(name));
        let restore = ["restore", path_str(&source), "--yes"];
        let files = [
            "--data-dir",
            path_str(&data_dir),
            "--secret-file",
            path_str(&secret),
        ];
        run_curfew(&[&restore[..], &files, flags].concat(), true);
        let node = self.spawn(curfew(), &data_dir, Addresses::free());
        node.process.wait_for_stdout("is ready");
        node
    }

    fn spawn(&self, mut command: Command, data_dir: &Path, addresses: Addresses) -> Node {
        // The sample's last entry may be more than 30 days old.
        RecoverClockRequest::submit(data_dir, ClockAction::Accept, Clock::system().wall_ms())
            .expect("the request is saved");
        command
            .env("CURFEW__API__LISTEN", addresses.api.to_string())
            .env("CURFEW__ADMIN__LISTEN", addresses.admin.to_string())
            .env("CURFEW__PEER__LISTEN", addresses.peer.to_string())
            .env("CURFEW__REDIS__LISTEN", addresses.redis.to_string())
            .env(
                "CURFEW__CLUSTER__SECRET_FILE",
                self.dir.path("cluster.secret"),
            )
            .env("CURFEW__STORE__BALLAST_BYTES", "0")
            .args(["serve", "--data-dir", path_str(data_dir)]);
        // A restore may replace the root API key.
        let root_key = fs::read_to_string(data_dir.join("root.key"))
            .or_else(|_| fs::read_to_string(self.dir.path("root.key")));
        Node {
            process: Process::spawn(&mut command),
            addresses,
            root_key: root_key.expect("read the root key").trim().to_owned(),
        }
    }
}

#[derive(Clone, Copy)]
struct Addresses {
    api: SocketAddr,
    admin: SocketAddr,
    peer: SocketAddr,
    redis: SocketAddr,
}

impl Addresses {
    fn free() -> Self {
        let [api, admin, peer, redis] = [(); 4].map(|()| free_address());
        Self {
            api,
            admin,
            peer,
            redis,
        }
    }
}

struct Node {
    process: Process,
    addresses: Addresses,
    root_key: String,
}

/// The kind of write that a node is missing.
#[derive(Debug, PartialEq)]
enum Loss {
    Login,
    Update,
    Logout,
}

impl Node {
    fn api(&self) -> ApiClient {
        ApiClient::new(self.addresses.api, &self.root_key)
    }

    fn digest(&self) -> Value {
        let status = ApiClient::new(self.addresses.admin, &self.root_key).get("/admin/v1/cluster");
        status.expect(200, "").body["node"]["digest"].take()
    }

    fn differences(&self, expected: &Sessions) -> Vec<(String, Loss)> {
        assert!(expected.values().any(Option::is_some) && expected.values().any(Option::is_none));
        let differences = expected.iter().filter_map(|(name, text)| {
            let loss = match (text, self.read(name)) {
                (Some(_), None) => Loss::Login,
                (Some(text), Some(session)) if !session.contains(text) => Loss::Update,
                (None, Some(_)) => Loss::Logout,
                _ => return None,
            };
            Some((name.clone(), loss))
        });
        differences.collect()
    }

    /// Returns the active session with this token or Redis key.
    fn read(&self, name: &str) -> Option<String> {
        if !name.starts_with("cft_") {
            let mut client = RedisClient::log_in(self.addresses.redis, &self.root_key);
            return match client.request_with_retry(&["GET", name]) {
                RedisReply::Bulk(None) => None,
                RedisReply::Error(error) => panic!("{name}: {error}"),
                value => Some(value.text()),
            };
        }
        let body = json!({"session_token": name, "consistency": "strict"});
        let response = self.api().post("/v1/sessions/authenticate", &body);
        match response.body["code"].as_str() {
            Some("session_revoked" | "session_not_found") => None,
            _ => Some(response.expect(200, "").body["session"].to_string()),
        }
    }
}
