//! A restore from the directory in which a node has stored its backups, and what has ended since.

use crate::node::{
    ApiClient, CommandExt as _, OperatedNode, TestFolders, curfew, run_curfew, text,
};
use curfew_backup::{BackupHeader, ExportFile, ExportLines};
use serde_json::{Value, json};
use std::fs;
use std::io::BufReader;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use test_support::redis::RedisClient;
use test_support::{free_address, wait_until};

struct Place {
    home: TestFolders,
    backups: PathBuf,
    redis: SocketAddr,
}

impl Place {
    fn new() -> Self {
        let home = TestFolders::new();
        let backups = home.path("backups");
        fs::create_dir(&backups).expect("a folder");
        Self {
            home,
            backups,
            redis: free_address(),
        }
    }

    fn start(&self, name: &str, keep: &str) -> OperatedNode {
        let settings = [
            ("CURFEW__BACKUP__DIRECTORY", text(&self.backups)),
            ("CURFEW__BACKUP__KEEP", keep),
            ("CURFEW__REDIS__LISTEN", &self.redis.to_string()),
        ];
        let started = OperatedNode::start(&self.home, name, &settings);
        wait_until("the cluster has a backup", || {
            started.finding("backup_made")
        });
        started
    }

    fn back_up(&self, node: &OperatedNode) -> PathBuf {
        let file = self.backups.join("by-hand");
        node.run(&["backup", "--force", "--out", text(&file)], 0);
        file
    }

    /// Waits until a restore would keep so many sessions.
    fn wait_for(&self, node: &OperatedNode, sessions: u64) {
        wait_until(&format!("{sessions} sessions would stay"), || {
            let said = node.run(&["backup", "check", text(&self.backups), "--json"], 0);
            let facts: Value =
                serde_json::from_str(said.lines().next().unwrap_or("null")).expect("JSON");
            facts["sessions_that_stay"] == sessions
        });
    }

    #[track_caller]
    fn restore(&self, name: &str, more: &[&str], succeeds: bool) -> String {
        let (data_dir, secret) = (self.home.path(name), self.home.path("old/cluster.secret"));
        let args = [
            "restore",
            text(&self.backups),
            "--data-dir",
            text(&data_dir),
            "--secret-file",
            text(&secret),
        ];
        let said = run_curfew(&[&args, more].concat(), succeeds);
        assert_eq!(data_dir.exists(), succeeds, "{said}");
        said
    }

    /// The reply without its line break.
    fn ask_redis(&self, key: &str, command: &str) -> String {
        RedisClient::log_in(self.redis, key)
            .say(command)
            .trim_end()
            .to_owned()
    }

    fn parts(&self) -> Vec<PathBuf> {
        files(&self.backups.join("revocations"), "ended")
    }
}

fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder)
        .expect("a folder")
        .map(|it| it.expect("an entry").path());
    let mut found: Vec<_> = paths
        .filter(|it| it.extension().is_some_and(|it| it == ending))
        .collect();
    found.sort();
    found
}

fn revoke(client: &ApiClient, user: &str) {
    assert_eq!(
        client
            .post("/v1/sessions/revoke", &json!({"user_id": user}))
            .body["revoked"],
        1
    );
}

fn new_key(node: &OperatedNode, name: &str) -> String {
    let said = node.run(
        &[
            "api-keys",
            "create",
            name,
            "--scope",
            "sessions:read,sessions:write,sessions:revoke",
        ],
        0,
    );
    said.split_whitespace()
        .find(|it| it.starts_with("cfk_"))
        .expect("the key")
        .to_owned()
}

#[test]
fn restore_keeps_only_what_has_not_ended() {
    let place = Place::new();
    let old = place.start("old", "7");
    let (shop, leaked) = (new_key(&old, "shop"), new_key(&old, "leaked"));
    let [ada, bob, cai] = ["ada", "bob", "cai"].map(|user| old.root().start(user));
    for key in ["stays", "goes"] {
        // The node finds no user in such a value, so no revocation names its session.
        assert_eq!(
            place.ask_redis(&shop, &format!("SET {key} encrypted EX 3600")),
            "+OK"
        );
    }
    let backup = place.back_up(&old);
    old.run(&["api-keys", "revoke", "leaked"], 0);
    assert_eq!(place.ask_redis(&shop, "DEL goes"), ":1");
    revoke(&old.root(), "bob");
    place.wait_for(&old, 3);

    // The node is killed before it has stored this logout, and stores it after its start.
    revoke(&old.root(), "cai");
    drop(old);
    let old = place.start("old", "7");
    place.wait_for(&old, 2);
    wait_until("the node has begun another part", || {
        place.parts().len() > 1
    });
    drop(old);
    assert_eq!(
        files(&place.backups, "backup").len(),
        1,
        "a restart needs no backup"
    );

    let parts = place.parts();
    let (first, last) = (&parts[0], &parts[parts.len() - 1]);
    let whole = [first, last].map(|it| fs::read(it).expect("a part"));
    assert!(
        whole
            .iter()
            .all(|it| !String::from_utf8_lossy(it).contains("user_id"))
    );
    fs::remove_file(first).expect("deleted");
    assert!(
        place
            .restore("new", &["--yes"], false)
            .contains("have a gap")
    );
    fs::write(first, &whole[1]).expect("written");
    assert!(
        place
            .restore("new", &["--yes"], false)
            .contains("is damaged")
    );
    fs::write(first, &whole[0]).expect("written");
    fs::write(last, &whole[1][..whole[1].len() - 1]).expect("written");
    assert!(
        place
            .restore("new", &["--yes"], false)
            .contains("No other part has its logouts")
    );
    fs::write(last, &whole[1]).expect("written");
    let said = place.restore("new", &[], false);
    assert!(
        said.contains("the revocations reach until 2") && said.contains("add --yes"),
        "{said}"
    );

    let said = place.restore("new", &["--yes", "--advertise", "127.0.0.2"], true);
    assert!(
        said.contains("by-hand") && said.contains("replaced since: 1"),
        "{said}"
    );
    assert!(said.contains("without a user that stay: 1."), "{said}");
    let new = place.start("new", "7");
    assert!(new.run(&["config", "check"], 0).contains("127.0.0.2"));
    let accepted = [ada, bob, cai].map(|it| new.root().accepts(&it[0]));
    assert_eq!(accepted, [[true; 3], [false; 3], [false; 3]]);
    assert_eq!(
        ["stays", "goes"].map(|it| place.ask_redis(&shop, &format!("EXISTS {it}"))),
        [":1", ":0"]
    );
    assert_eq!(
        ApiClient::new(new.node.api, &leaked)
            .post("/v1/sessions", &json!({"user_id": "eve"}))
            .status,
        401
    );

    // The place now has two clusters, and the newest backup of the later one is damaged.
    new.root().start("dan");
    let newest = fs::read(place.back_up(&new)).expect("the backup");
    fs::write(&backup, &newest[..newest.len() - 1]).expect("written");
    revoke(&new.root(), "ada");
    place.wait_for(&new, 1);
    let said = place.restore("third", &["--yes"], true);
    assert!(
        said.contains("trying the backup before it") && said.contains("stay active: 1\n"),
        "{said}"
    );
    assert!(
        said.contains("only for that reason: 0.") && !said.contains("does not accept"),
        "{said}"
    );

    // Without a backup of the later cluster, a restore of the earlier one would undo that logout.
    drop(new);
    let backups = files(&place.backups, "backup");
    assert!(backups.len() > 1 && parts.iter().all(|it| it.exists()));
    for file in backups[1..].iter().chain([&backup]) {
        fs::remove_file(file).expect("deleted");
    }
    let said = place.restore("fourth", &["--yes"], false);
    assert!(
        said.contains("but no backup of it") && said.contains("--revocations"),
        "{said}"
    );
}

#[test]
fn restore_refuses_clusters_that_wrote_in_turns() {
    let place = Place::new();
    let old = place.start("old", "7");
    old.root().start("ada");
    place.back_up(&old);
    drop(old);
    let earlier = files(&place.backups, "backup");
    place.restore("new", &["--yes"], true);
    drop(place.start("new", "7"));
    let with_restored = files(&place.backups, "backup");

    // The old cluster is started by mistake, and writes last.
    place.back_up(&place.start("old", "7"));
    let said = place.restore("third", &["--yes"], false);
    assert!(said.contains("started again. Choose one"), "{said}");
    assert_eq!(said.matches(": curfew restore ").count(), 2, "{said}");

    // Now all backups of the old cluster are newer than those of the restored one.
    earlier.iter().for_each(|it| fs::remove_file(it).unwrap());
    let said = place.restore("third", &["--yes"], false);
    assert_eq!(said.matches(": curfew restore ").count(), 2, "{said}");

    let restored = with_restored.iter().filter(|it| !earlier.contains(it));
    restored.for_each(|it| fs::remove_file(it).unwrap());
    let said = place.restore("third", &["--yes"], false);
    assert!(said.contains("has logouts there, but no backup"), "{said}");
}

#[test]
fn logouts_of_both_clusters_hold() {
    let place = Place::new();
    let old = place.start("old", "7");
    let sessions = ["ada", "bob", "cai"].map(|user| old.root().start(user));
    new_key(&old, "changed");
    new_key(&old, "leaked");
    let of_old = place.back_up(&old);
    place.wait_for(&old, 3);
    place.restore("new", &["--yes"], true);

    // The old cluster was not stopped for the restore.
    old.run(&["api-keys", "revoke", "leaked"], 0);
    old.run(&["api-keys", "rotate", "changed"], 0);
    revoke(&old.root(), "ada");
    place.wait_for(&old, 2);
    drop(old);
    let new = place.start("new", "7");
    revoke(&new.root(), "bob");
    place.wait_for(&new, 1);
    drop(new);

    let said = place.restore("third", &["--yes"], true);
    for key in ["leaked", "changed"] {
        assert!(
            said.contains(&format!("does not accept the API key {key}")),
            "{said}"
        );
    }
    let (data_dir, secret) = (
        place.home.path("fourth"),
        place.home.path("old/cluster.secret"),
    );
    let chosen = [
        "restore",
        text(&of_old),
        "--revocations",
        text(&place.backups),
        "--yes",
    ];
    let node = [
        "--data-dir",
        text(&data_dir),
        "--secret-file",
        text(&secret),
    ];
    let said_of_old = run_curfew(&[&chosen[..], &node].concat(), true);
    assert!(said_of_old.contains("replaced since: 2"), "{said_of_old}");
    for (name, said) in [("third", said), ("fourth", said_of_old)] {
        assert!(said.contains("only for that reason: 1."), "{said}");
        let node = OperatedNode::start(&place.home, name, &[]);
        let accepted = sessions.each_ref().map(|it| node.root().accepts(&it[0]));
        assert_eq!(accepted, [[false; 3], [false; 3], [true; 3]], "{name}");
    }
}

#[test]
fn g5_shortened_and_flushed_sessions_stay_ended() {
    let place = Place::new();
    let old = place.start("old", "7");
    let shop = new_key(&old, "shop");
    let ask = |command: &str| place.ask_redis(&shop, command);
    let [expired, shortened, stays] = ["a", "b", "c"].map(|it| format!("sess:{}", it.repeat(32)));
    let login = r#"{"cookie":{},"passport":{"user":"ada"}}"#;
    for key in [&expired, &shortened, &stays] {
        assert_eq!(ask(&format!("SET {key} {login} EX 9999")), "+OK");
    }
    assert_eq!(ask("SET flushed encrypted EX 9999"), "+OK");
    place.back_up(&old);
    assert_eq!(ask(&format!("EXPIRE {shortened} 3000")), ":1");
    assert_eq!(ask(&format!("PEXPIRE {expired} 1")), ":1");
    // With this API key, it ends only the sessions without a user.
    assert_eq!(ask("FLUSHDB"), "+OK");
    place.wait_for(&old, 2);
    drop(old);

    let said = place.restore("new", &["--yes"], true);
    assert!(!said.contains("without a user"), "{said}");
    let _new = place.start("new", "7");
    let left = |key: &str| {
        ask(&format!("TTL {key}"))[1..]
            .parse::<i64>()
            .expect("a number")
    };
    assert_eq!([left(&expired), left("flushed")], [-2, -2]);
    assert!((2800..=3000).contains(&left(&shortened)) && left(&stays) > 9000);
}

/// Copies an export, as a program would write it that knows early ends, or does not.
fn copy_export(from: &Path, to: &Path, has_early_ends: bool) {
    let file = BufReader::new(fs::File::open(from).expect("the export"));
    let mut lines = ExportLines::begin(file).expect("an export");
    let mut copy = ExportFile::create(to, lines.start).expect("a new file");
    while let Some(mut part) = lines.next_part().expect("a part") {
        part.early_ends = has_early_ends.then(Vec::new);
        copy.append(part).expect("written");
    }
}

#[test]
fn restore_says_what_an_earlier_release_has_not_noted() {
    let place = Place::new();
    let old = place.start("old", "7");
    let answer = place.ask_redis(&new_key(&old, "shop"), "SET key value EX 9999");
    assert_eq!(answer, "+OK");
    let path = |name| place.home.path(name);
    let (backup, export, secret) = (
        place.back_up(&old),
        path("export"),
        path("old/cluster.secret"),
    );
    let files = ["--backup", text(&backup), "--out", text(&export)];
    old.run(
        &[&["revocations", "export", "--once"][..], &files].concat(),
        0,
    );
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let [old_backup, old_export, old_secret] =
        [".backup", ".export", "/cluster.secret"].map(|it| released.join(format!("level-21{it}")));
    let (by_old_program, by_new_program) = (path("by-old"), path("by-new"));
    copy_export(&export, &by_old_program, false);
    copy_export(&old_export, &by_new_program, true);

    for (name, backup, export, secret, warns_of) in [
        ("a", &backup, &export, &secret, None),
        ("b", &backup, &by_old_program, &secret, Some("1")),
        ("c", &old_backup, &old_export, &old_secret, Some("7")),
        ("d", &old_backup, &by_new_program, &old_secret, Some("7")),
    ] {
        let data_dir = place.home.with_secret(name, secret);
        let restore = ["restore", text(backup), "--yes", "--revocations"];
        let files = [text(export), "--data-dir", text(&data_dir)];
        let said = run_curfew(&[&restore[..], &files].concat(), true);
        let count = said.split_once("Stored sessions that stay: ");
        assert_eq!(count.map(|it| &it.1[..1]), warns_of, "{name}: {said}");
    }
}

#[test]
fn parts_that_end_before_the_backup_are_named() {
    let place = Place::new();
    drop(place.start("old", "7"));
    let old = OperatedNode::start(&place.home, "old", &[]);
    wait_until("the parts are too old for a backup", || {
        place.back_up(&old);
        let said = old.run(&["backup", "check", text(&place.backups)], 0);
        said.contains("no logout after the backup is known")
    });
}

#[test]
fn key_that_lived_only_around_the_backup_is_gone() {
    let place = Place::new();
    let old = place.start("old", "7");
    old.root().start("ada");
    wait_until("the node has stored a list without keys", || {
        place.parts().pop()
    });
    new_key(&old, "brief");
    place.back_up(&old);
    old.run(&["api-keys", "revoke", "brief"], 0);
    revoke(&old.root(), "ada");
    place.wait_for(&old, 0);
    drop(old);
    let said = place.restore("new", &["--yes"], true);
    assert!(said.contains("replaced since: 1"), "{said}");
}

#[test]
fn new_ca_and_new_secret_bring_a_backup() {
    let place = Place::new();
    let start = |secrets: &str| {
        let settings = [
            ("CURFEW__BACKUP__DIRECTORY", text(&place.backups)),
            ("CURFEW__NODE__TLS", "true"),
            ("CURFEW_CLUSTER_SECRET", secrets),
        ];
        OperatedNode::start(&place.home, "old", &settings)
    };
    let [old, new] =
        ["old", "new"].map(|it| format!("the-{it}-secret-0123456789-abcdefghijklmnop"));
    let node = start(&old);
    let made_with = || {
        let newest = fs::File::open(files(&place.backups, "backup").pop()?).ok()?;
        BackupHeader::read_from(newest).ok()?.made_with
    };
    let first = wait_until("the cluster has a backup", made_with);
    node.run(&["ca", "add"], 0);
    node.run(&["ca", "activate"], 0);
    wait_until("a backup has the new CA", || {
        made_with().filter(|it| *it != first)
    });
    drop(node);
    let node = start(&format!("{new} {old}"));
    node.run(&["secret", "rewrap"], 0);
    drop(node);

    let (_node, file) = (start(&new), place.home.path("new.secret"));
    fs::write(&file, new).expect("written");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("a private file");
    wait_until("the new secret alone opens the newest backup", || {
        let mut check = curfew();
        check.args([
            "backup",
            "check",
            text(&place.backups),
            "--secret-file",
            text(&file),
        ]);
        let said = check.run().stderr;
        String::from_utf8_lossy(&said).contains("intact and fully readable")
    });
}

#[test]
fn lag_is_found_and_leaves_no_gap() {
    let place = Place::new();
    let old = place.start("old", "7");
    old.root().start("ada");
    place.back_up(&old);
    place.wait_for(&old, 1);
    let away = place.home.path("away");
    fs::rename(&place.backups, &away).expect("moved");
    revoke(&old.root(), "ada");
    let admin = ApiClient::admin(&old.node);
    wait_until("the metric shows the lag", || {
        admin
            .metric("curfew_backup_lag_seconds")
            .filter(|seconds| *seconds > 10.0)
    });
    let lag = wait_until("the lag is found", || old.finding("backup_lags"));
    assert!(
        lag["remedy"].to_string().contains("cannot be written"),
        "{lag}"
    );

    fs::rename(&away, &place.backups).expect("moved");
    old.wait_without("backup_lags");
    old.wait_without("backup_failed");
    place.wait_for(&old, 0);
    assert_eq!(
        (
            old.finding("backup_gap"),
            files(&place.backups, "backup").len()
        ),
        (None, 1)
    );
}

#[test]
fn gap_brings_a_backup_and_old_parts_go() {
    let place = Place::new();
    for round in 1..=3 {
        let node = place.start("old", "1");
        node.root().start("ada");
        place.back_up(&node);
        revoke(&node.root(), "ada");
        place.wait_for(&node, 0);
        wait_until("the node has begun a part", || place.parts().len() == round);
    }
    let (parts, before) = (place.parts(), files(&place.backups, "backup"));
    fs::remove_file(&parts[1]).expect("deleted");
    let node = place.start("old", "1");
    wait_until("a new backup replaces the old one and its parts", || {
        let backups = files(&place.backups, "backup");
        backups.len() == 1 && backups != before && !parts[0].exists()
    });
    node.wait_without("backup_gap");
    place.wait_for(&node, 0);
}
