//! The rows for cluster-wide procedures: secret rotation, compromise recovery, backup and restore,
//! and upgrades.

use super::cells::{Cases, Cells};
use super::provider::{add_provider, settings_of};
use super::stage::{Stage, add_application, admin, sign_in, verifier_says, with_key};
use super::ways::{Answer, Login, Origin, Way};
use cluster_tests::binary;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::{FIRST_SECRET, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::redis_client::RedisAnswer;
use cluster_tests::stored::login_value;
use serde_json::json;

pub(super) const SECOND_SECRET: &str = "second-cluster-secret-0123456789abcdef0123456789abcdef";
pub(super) const THIRD_SECRET: &str = "third-cluster-secret-0123456789abcdef0123456789abcdef";
/// The format level of the last release.
const EARLIER: u64 = 20;

struct Pair {
    active: Login,
    ended: Login,
}

fn pairs(cells: &Cells, stage: &Stage, node: u64) -> Cases<Pair> {
    cells.prepare(|way, origin| pair(stage, way, origin, node))
}

fn pair(stage: &Stage, way: Way, origin: Origin, node: u64) -> Pair {
    let [active, ended] = [(); 2].map(|()| stage.login(origin, node));
    stage.via(way, node).end(&ended);
    Pair { active, ended }
}

/// Like `create_pairs`, for a cluster with no provider yet. Provider cases revoke over HTTP, and
/// only stored sessions get an ID token.
fn pairs_without_provider(cells: &Cells, stage: &Stage, node: u64) -> Cases<Pair> {
    cells.prepare(|way, origin| match (way, origin.way) {
        (Way::Provider, Way::Http) => pair(stage, Way::Http, Way::Http.into(), node),
        (Way::Provider, _) => pair(stage, Way::Http, origin, node),
        _ => pair(stage, way, origin, node),
    })
}

/// Asserts that both sessions kept their status and that `KEYS` still lists a stored session.
#[track_caller]
fn assert_unchanged(stage: &Stage, way: Way, node: u64, Pair { active, ended }: &Pair) {
    let via = stage.via(way, node);
    via.accepts(active);
    via.refuses(ended);
    if active.is_stored() {
        let key = RedisAnswer::Value(Some(active.token.clone().into()));
        assert_eq!(
            via.redis().ask_until_applied(&["KEYS", &active.token]),
            RedisAnswer::List(Some(vec![key]))
        );
    }
}

#[track_caller]
fn assert_writable(stage: &Stage, way: Way, node: u64, login: &Login) {
    let via = stage.via(way, node);
    if let Some(answer) = via.save(login, &login_value(&login.user, 1)) {
        assert_eq!((answer, via.saved(login)), (Answer::Yes, 1));
    }
    via.end(login);
    via.refuses(login);
}

fn restart(cluster: &TestCluster, node: u64, change: impl FnOnce()) {
    cluster.terminate(node);
    change();
    cluster.start(node);
    cluster.all_fresh();
}

pub(super) fn restart_with(cluster: &TestCluster, secrets: &[&str]) {
    restart(cluster, 1, || cluster.give_secrets(1, secrets));
}

pub(super) fn change_of_secret(cells: &Cells) {
    let stage = Stage::new("secret", 1);
    let mut cases = pairs(cells, &stage, 1);
    restart_with(&stage.cluster, &[SECOND_SECRET, FIRST_SECRET]);
    cases.extend(pairs(cells, &stage, 1));
    stage.cluster.run_command(&["secret", "rewrap"]);
    restart_with(&stage.cluster, &[SECOND_SECRET]);
    cells.check(&cases, |way, pair| {
        assert_unchanged(&stage, way, 1, pair);
        assert_eq!(stage.via(Way::Http, 1).check_jwt(&pair.active), Answer::Yes);
        assert_writable(&stage, way, 1, &pair.active);
    });
}

pub(super) fn theft(cells: &Cells) {
    let mut stage = Stage::new("theft", 1);
    let cases = cells.prepare(|_, origin| stage.login(origin, 1));
    replace_secret(
        &mut stage,
        [SECOND_SECRET, FIRST_SECRET],
        &["--keep-sessions"],
    );
    let verifier = stage.verifier(1);
    cells.check(&cases, |way, login| {
        let via = stage.via(way, 1);
        assert!(
            verifier.verify(&login.jwt).is_err(),
            "the thief can sign such a JWT"
        );
        if !login.is_stored() {
            // Only the token's hash is stored, so the token was not exposed.
            via.accepts(login);
            if way == Way::Provider {
                assert_writable(&stage, way, 1, login);
            }
            return;
        }
        via.refuses(login);
        for late in [Way::Redis, Way::Import] {
            via.by(late).save(login, &login_value(&login.user, 1));
            via.refuses(login);
        }
    });

    let cases = cells.prepare(|_, origin| stage.login(origin, 1));
    cells.step(&cases, |way, login| {
        stage.via(way, 1).accepts(login);
        verifier_says(&verifier, login, Ok(()));
    });
    replace_secret(&mut stage, [THIRD_SECRET, SECOND_SECRET], &[]);
    cells.check(&cases, |way, login| stage.via(way, 1).refuses(login));
}

/// Replaces a compromised secret. This revokes the old root key and its console session, so the
/// operator continues with new ones.
pub(super) fn replace_secret(stage: &mut Stage, secrets: [&str; 2], flags: &[&str]) {
    restart_with(&stage.cluster, &secrets);
    let new_root_key = stage.cluster.spare_file(&format!("{}.key", flags.len()));
    let command = [
        "secret",
        "replace",
        "--leaked",
        "--yes",
        "--keep-api-keys",
        "--out",
        &new_root_key,
    ];
    stage.cluster.run_command(&[&command, flags].concat());
    stage
        .via(Way::Console, 1)
        .console("GET", "/console/session")
        .expect(401);
    stage.via(Way::Import, 1).import(json!({})).expect(401);
    let key = std::fs::read_to_string(&new_root_key).expect("the new root key");
    stage.cluster.use_root_key(key.trim());
    key.trim().clone_into(&mut stage.shop.operator);
    stage.shop.cookie = sign_in(&stage.cluster, key.trim()).expect("a console");
}

pub(super) fn backup_and_restore(cells: &Cells) {
    let mut stage = Stage::new("backup", 1);
    let forum = add_application(&stage.cluster, "forum");
    let cases = pairs(cells, &stage, 1);
    let ended_later = cells.prepare(|_, origin| stage.login(origin, 1));
    let (backup, export) = (
        stage.cluster.spare_file("backup"),
        stage.cluster.spare_file("jsonl"),
    );
    stage.cluster.run_command(&["backup", "--out", &backup]);
    cells.step(&ended_later, |way, login| stage.via(way, 1).end(login));
    export_revocations(&stage.cluster, &backup, &export, &ended_later);

    restore(&mut stage, &[&backup, "--revocations", &export, "--yes"]);
    cells.check(&ended_later, |way, login| stage.via(way, 1).refuses(login));
    cells.check(&cases, |way, pair| {
        let via = stage.via(way, 1);
        assert_unchanged(&stage, way, 1, pair);
        let jwt = via.by(Way::Http).check_jwt(&pair.active);
        assert!(
            jwt.is_no("token_invalid"),
            "a restore makes new signing keys: {jwt:?}"
        );
        via.by(Way::Http).with(&forum).refuses(&pair.active);
        assert_writable(&stage, way, 1, &pair.active);
    });

    restore(&mut stage, &[&backup]);
    cells.check(&cases, |way, Pair { active, .. }| {
        let via = stage.via(way, 1);
        if active.is_stored() {
            via.by(Way::Redis)
                .save(active, &login_value(&active.user, 1));
        }
        via.refuses(active);
        via.accepts(&via.by(active.origin).start(&active.user));
    });
}

/// Runs the export until it contains every session in `revoked`.
fn export_revocations(cluster: &TestCluster, backup: &str, export: &str, ended: &Cases<Login>) {
    let mut command =
        cluster.command(&["revocations", "export", "--out", export, "--backup", backup]);
    let exporting = binary::start(&mut command).expect("the command can be run");
    let _ends_with_the_test = KillOnDrop(exporting);
    wait_until("the export has all endings", || {
        let written = std::fs::read_to_string(export).unwrap_or_default();
        match ended.iter().find(|(_, login)| !written.contains(&login.id)) {
            None if written.ends_with('\n') => Ok(()),
            missing => Err(format!("{missing:?} is not in {written}")),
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
pub(super) fn restore(stage: &mut Stage, arguments: &[&str]) {
    let cluster = &stage.cluster;
    let data_dir = cluster.data_dir(1).display().to_string();
    restart(cluster, 1, || {
        cluster.wipe(1);
        cluster.run_command(&[&["restore", "--data-dir", &data_dir], arguments].concat());
    });
    stage.shop.cookie = sign_in(cluster, cluster.root_key()).expect("a console");
}

pub(super) fn upgrade(cells: &Cells) {
    let cluster = TestCluster::planned(Stage::plan("upgrade", 3, MAX_STALENESS_MS));
    (1..=3).for_each(|node| cluster.speaks(node, EARLIER));
    cluster.start_all();
    cluster.all_fresh();
    let key =
        json!({"name": "shop", "scopes": ["sessions:read", "sessions:write", "sessions:revoke"]});
    let key = admin(&cluster, "POST", "/admin/v1/api-keys")
        .json(&key)
        .expect(201);
    let stage = Stage {
        shop: with_key(&cluster, "shop", &key),
        cluster,
    };
    let add_forum =
        admin(&stage.cluster, "POST", "/admin/v1/applications").json(&json!({"name": "forum"}));
    let mut provider = settings_of(&stage.shop);
    // Make logouts also revoke sessions that have no ID token.
    provider["sub_is_user"] = json!(true);
    let add_provider = add_provider(&stage.cluster, &provider);

    let mut cases = Cases::new();
    for node in 1..=3 {
        add_forum.expect(409);
        add_provider.expect(409);
        cases.extend(pairs_without_provider(cells, &stage, node));
        cases.extend(pairs_without_provider(cells, &stage, 1));
        restart(&stage.cluster, node, || stage.cluster.speaks_newest(node));
    }
    let forum = wait_until("the cluster has the new level", || match add_forum.ask() {
        answer if answer.status == 201 => Ok(with_key(&stage.cluster, "forum", &answer.body)),
        answer => Err(answer.text),
    });
    add_provider.expect(201);
    let with_id_token = cases
        .iter()
        .filter(|(_, it)| it.active.id_token.is_some())
        .count();
    wait_until("the stored sessions are linked", || {
        let list = admin(&stage.cluster, "GET", "/admin/v1/providers").expect(200);
        (list["providers"][0]["linked_sessions"] == with_id_token)
            .then_some(())
            .ok_or(list.to_string())
    });
    cells.check(&cases, |way, pair| {
        assert_unchanged(&stage, way, 2, pair);
        assert_eq!(stage.via(Way::Http, 2).check_jwt(&pair.active), Answer::Yes);
        stage.via(Way::Http, 2).with(&forum).refuses(&pair.active);
        assert_writable(&stage, way, 3, &pair.active);
    });
    facts::equal_digests(&stage.cluster);
}
