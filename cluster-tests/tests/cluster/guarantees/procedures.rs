//! The rows for cluster-wide procedures: secret rotation, compromise recovery, backup and restore,
//! and upgrades.

use super::cells::{Cases, Cells};
use super::entry_points::{EntryPoint, Login, Origin, Outcome};
use super::fixture::{Fixture, add_application, sign_in, wait_for_verifier_result};
use cluster_tests::binary;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::{INITIAL_SECRET, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::redis_client::RedisReply;
use cluster_tests::stored_sessions::login_value;
use serde_json::json;

pub(super) const SECOND_SECRET: &str = "second-cluster-secret-0123456789abcdef0123456789abcdef";
pub(super) const THIRD_SECRET: &str = "third-cluster-secret-0123456789abcdef0123456789abcdef";

struct SessionPair {
    active: Login,
    revoked: Login,
}

fn create_pairs(cells: &Cells, fixture: &Fixture, node: u64) -> Cases<SessionPair> {
    cells.prepare(|entry_point, origin| create_pair(fixture, entry_point, origin, node))
}

fn create_pair(
    fixture: &Fixture,
    entry_point: EntryPoint,
    origin: Origin,
    node: u64,
) -> SessionPair {
    let [active, revoked] = [(); 2].map(|()| fixture.login(origin, node));
    fixture.client(entry_point, node).revoke(&revoked);
    SessionPair { active, revoked }
}

/// Asserts that both sessions kept their status and that `KEYS` still lists a stored session.
#[track_caller]
fn assert_unchanged(
    fixture: &Fixture,
    entry_point: EntryPoint,
    node: u64,
    SessionPair { active, revoked }: &SessionPair,
) {
    let client = fixture.client(entry_point, node);
    client.assert_accepts(active);
    client.assert_rejects(revoked);
    if active.is_stored() {
        let key = RedisReply::Bulk(Some(active.token.clone().into()));
        assert_eq!(
            client.redis().request_with_retry(&["KEYS", &active.token]),
            RedisReply::Array(Some(vec![key]))
        );
    }
}

#[track_caller]
fn assert_writable(fixture: &Fixture, entry_point: EntryPoint, node: u64, login: &Login) {
    let client = fixture.client(entry_point, node);
    if let Some(outcome) = client.save(login, &login_value(&login.user, 1)) {
        assert_eq!(
            (outcome, client.saved_version(login)),
            (Outcome::Accepted, 1)
        );
    }
    client.revoke(login);
    client.assert_rejects(login);
}

fn restart(cluster: &TestCluster, node: u64, change: impl FnOnce()) {
    cluster.terminate(node);
    change();
    cluster.start(node);
    cluster.wait_all_fresh();
}

pub(super) fn restart_with_secrets(cluster: &TestCluster, secrets: &[&str]) {
    restart(cluster, 1, || cluster.set_secrets(1, secrets));
}

pub(super) fn check_secret_rotation(cells: &Cells) {
    let fixture = Fixture::new("secret", 1);
    let mut cases = create_pairs(cells, &fixture, 1);
    restart_with_secrets(&fixture.cluster, &[SECOND_SECRET, INITIAL_SECRET]);
    cases.extend(create_pairs(cells, &fixture, 1));
    fixture.cluster.run_command(&["secret", "rewrap"]);
    restart_with_secrets(&fixture.cluster, &[SECOND_SECRET]);
    cells.check(&cases, |entry_point, pair| {
        assert_unchanged(&fixture, entry_point, 1, pair);
        assert_eq!(
            fixture.client(EntryPoint::Http, 1).check_jwt(&pair.active),
            Outcome::Accepted
        );
        assert_writable(&fixture, entry_point, 1, &pair.active);
    });
}

pub(super) fn check_compromise_recovery(cells: &Cells) {
    let mut fixture = Fixture::new("theft", 1);
    let cases = cells.prepare(|_, origin| fixture.login(origin, 1));
    replace_secret(
        &mut fixture,
        [SECOND_SECRET, INITIAL_SECRET],
        &["--keep-sessions"],
    );
    let verifier = fixture.start_verifier(1);
    cells.check(&cases, |entry_point, login| {
        let client = fixture.client(entry_point, 1);
        assert!(
            verifier.verify(&login.jwt).is_err(),
            "an attacker could forge this JWT"
        );
        if !login.is_stored() {
            // Only the token's hash is stored, so the token was not exposed.
            client.assert_accepts(login);
            if entry_point == EntryPoint::Provider {
                assert_writable(&fixture, entry_point, 1, login);
            }
            return;
        }
        client.assert_rejects(login);
        for writer in [EntryPoint::Redis, EntryPoint::Import] {
            client.via(writer).save(login, &login_value(&login.user, 1));
            client.assert_rejects(login);
        }
    });

    let cases = cells.prepare(|_, origin| fixture.login(origin, 1));
    cells.step(&cases, |entry_point, login| {
        fixture.client(entry_point, 1).assert_accepts(login);
        wait_for_verifier_result(&verifier, login, Ok(()));
    });
    replace_secret(&mut fixture, [THIRD_SECRET, SECOND_SECRET], &[]);
    cells.check(&cases, |entry_point, login| {
        fixture.client(entry_point, 1).assert_rejects(login)
    });
}

/// Replaces a compromised secret. This revokes the old root key and its console session, so the
/// operator continues with new ones.
pub(super) fn replace_secret(fixture: &mut Fixture, secrets: [&str; 2], flags: &[&str]) {
    restart_with_secrets(&fixture.cluster, &secrets);
    let new_root_key = fixture
        .cluster
        .scratch_path(&format!("{}.key", flags.len()));
    let command = [
        "secret",
        "replace",
        "--leaked",
        "--yes",
        "--keep-api-keys",
        "--out",
        &new_root_key,
    ];
    fixture.cluster.run_command(&[&command, flags].concat());
    fixture
        .client(EntryPoint::Console, 1)
        .console("GET", "/console/session")
        .expect_status(401);
    fixture
        .client(EntryPoint::Import, 1)
        .import(json!({}))
        .expect_status(401);
    let key = std::fs::read_to_string(&new_root_key).expect("the new root key");
    fixture.cluster.set_root_key(key.trim());
    key.trim().clone_into(&mut fixture.shop.operator_key);
    fixture.shop.console_login = sign_in(&fixture.cluster, key.trim()).expect("a console");
}

pub(super) fn check_backup_and_restore(cells: &Cells) {
    let mut fixture = Fixture::new("backup", 1);
    let forum = add_application(&fixture.cluster, "forum");
    let cases = create_pairs(cells, &fixture, 1);
    let revoked_after_backup = cells.prepare(|_, origin| fixture.login(origin, 1));
    let backup = fixture.cluster.scratch_path("backup");
    let export = fixture.cluster.scratch_path("jsonl");
    fixture.cluster.run_command(&["backup", "--out", &backup]);
    cells.step(&revoked_after_backup, |entry_point, login| {
        fixture.client(entry_point, 1).revoke(login)
    });
    export_revocations(&fixture.cluster, &backup, &export, &revoked_after_backup);

    restore(&mut fixture, &[&backup, "--revocations", &export, "--yes"]);
    cells.check(&revoked_after_backup, |entry_point, login| {
        fixture.client(entry_point, 1).assert_rejects(login)
    });
    cells.check(&cases, |entry_point, pair| {
        let client = fixture.client(entry_point, 1);
        assert_unchanged(&fixture, entry_point, 1, pair);
        let jwt = client.via(EntryPoint::Http).check_jwt(&pair.active);
        assert!(
            jwt.is_rejected_with("token_invalid"),
            "a restore makes new signing keys: {jwt:?}"
        );
        client
            .via(EntryPoint::Http)
            .with_caller(&forum)
            .assert_rejects(&pair.active);
        assert_writable(&fixture, entry_point, 1, &pair.active);
    });

    restore(&mut fixture, &[&backup]);
    fixture.cluster.run_command(&["api-keys", "resume", "shop"]);
    cells.check(&cases, |entry_point, SessionPair { active, .. }| {
        let client = fixture.client(entry_point, 1);
        if active.is_stored() {
            client
                .via(EntryPoint::Redis)
                .save(active, &login_value(&active.user, 1));
        }
        client.assert_rejects(active);
        client.assert_accepts(&client.via(active.origin).start(&active.user));
    });
}

/// Runs the export until it contains every session in `revoked`.
fn export_revocations(cluster: &TestCluster, backup: &str, export: &str, revoked: &Cases<Login>) {
    let mut command =
        cluster.command(&["revocations", "export", "--out", export, "--backup", backup]);
    let child = binary::spawn(&mut command).expect("the command can be run");
    let _guard = KillOnDrop(child);
    wait_until("the export has all revocations", || {
        let contents = std::fs::read_to_string(export).unwrap_or_default();
        match revoked
            .iter()
            .find(|(_, login)| !contents.contains(&login.id))
        {
            None if contents.ends_with('\n') => Ok(()),
            missing => Err(format!("{missing:?} is not in {contents}")),
        }
    });
}

struct KillOnDrop(std::process::Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The process may have already exited.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Restores node 1 from a backup.
pub(super) fn restore(fixture: &mut Fixture, arguments: &[&str]) {
    let cluster = &fixture.cluster;
    let data_dir = cluster.data_dir(1).display().to_string();
    restart(cluster, 1, || {
        cluster.wipe(1);
        cluster.run_command(&[&["restore", "--data-dir", &data_dir], arguments].concat());
    });
    fixture.shop.console_login = sign_in(cluster, cluster.root_key()).expect("a console");
}

pub(super) fn check_upgrade(cells: &Cells) {
    let cluster = TestCluster::prepare(Fixture::plan("upgrade", 3, MAX_STALENESS_MS));
    (1..=3).for_each(|node| cluster.use_previous_protocol(node));
    cluster.start_all();
    cluster.wait_all_fresh();
    let shop = add_application(&cluster, "shop");
    let fixture = Fixture { cluster, shop };
    let mut cases = Cases::new();
    for node in 1..=3 {
        cases.extend(create_pairs(cells, &fixture, node));
        cases.extend(create_pairs(cells, &fixture, 1));
        restart(&fixture.cluster, node, || {
            fixture.cluster.clear_protocol_limit(node)
        });
    }
    fixture.cluster.wait_for_raised_level();
    let forum = add_application(&fixture.cluster, "forum");
    cells.check(&cases, |entry_point, pair| {
        assert_unchanged(&fixture, entry_point, 2, pair);
        assert_eq!(
            fixture.client(EntryPoint::Http, 2).check_jwt(&pair.active),
            Outcome::Accepted
        );
        fixture
            .client(EntryPoint::Http, 2)
            .with_caller(&forum)
            .assert_rejects(&pair.active);
        assert_writable(&fixture, entry_point, 3, &pair.active);
    });
    conditions::assert_equal_digests(&fixture.cluster);
}
