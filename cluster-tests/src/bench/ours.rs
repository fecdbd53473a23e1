//! Curfew's side of a comparison: released nodes with default settings, filled with sessions over
//! HTTP.

use super::NoFigure;
use super::crowd::{CrowdRequests, work};
use super::process;
use super::progress::ProgressPrinter;
use super::swarm::{Protocol, Swarm, SwarmRun};
use super::wire::post;
use crate::cluster::{ClusterPlan, TestCluster};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

/// The route that starts a session.
pub const START: &str = "/v1/sessions";
/// The route that authenticates.
pub const AUTHENTICATE: &str = "/v1/sessions/authenticate";
/// The route that revokes.
pub const REVOKE: &str = "/v1/sessions/revoke";
/// Connections that fill a node with sessions.
pub const FILLERS: u64 = 64;
/// Clients that start sessions in P3.
pub const STARTERS: u64 = 256;

/// The program that is measured, and the directory for its data.
#[derive(Debug)]
pub struct Site {
    /// The released node.
    pub node: PathBuf,
    /// The directory for all data of a run.
    pub folder: PathBuf,
}

/// A started session and its credentials.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    /// The id of the session.
    pub session_id: String,
    /// The session token.
    pub token: String,
    /// The newest JWT.
    pub jwt: String,
}

impl Site {
    /// Starts a cluster of `nodes` nodes with default settings. Only ids, ports and directories are
    /// set.
    ///
    /// # Panics
    /// When the cluster does not form in time.
    #[must_use]
    pub fn formed(&self, nodes: u64) -> TestCluster {
        TestCluster::formed_as(
            ClusterPlan::new("bench", nodes)
                .released(&self.node)
                .under(&self.folder),
        )
    }

    /// The default number of worker threads of the `api` listener.
    ///
    /// # Errors
    /// When the program does not report it.
    pub fn default_workers(&self) -> Result<u64, NoFigure> {
        let mut command = Command::new(&self.node);
        command
            .args(["config", "check", "--json"])
            .current_dir(&self.folder);
        let text = process::run(
            "curfew config check",
            crate::binary::without_settings(&mut command),
            Duration::from_secs(10),
        )?;
        let settings: Value = serde_json::from_str(&text)
            .map_err(|e| NoFigure::because(format!("curfew config check: {e}")))?;
        settings["api"]["workers"]
            .as_u64()
            .ok_or_else(|| NoFigure::because("the settings name no api.workers"))
    }
}

/// The process ids of all nodes.
#[must_use]
pub fn pids(cluster: &TestCluster) -> Vec<u32> {
    cluster
        .running()
        .into_iter()
        .map(|id| cluster.pid(id))
        .collect()
}

/// The address of a node's `api` listener.
#[must_use]
pub fn api(cluster: &TestCluster, id: u64) -> SocketAddr {
    cluster
        .api(id)
        .parse()
        .expect("the harness gives addresses in numbers")
}

/// The address of the leader's `api` listener.
#[must_use]
pub fn leader(cluster: &TestCluster) -> SocketAddr {
    api(cluster, cluster.wait_leader())
}

/// Ends a cluster and removes its data, so that many clusters do not fill the disk. The logs stay.
pub fn discard(cluster: TestCluster) {
    let nodes = cluster.running();
    nodes.iter().for_each(|id| cluster.kill(*id));
    nodes.iter().for_each(|id| cluster.wipe(*id));
}

/// A request that starts a session of this user.
#[must_use]
pub fn start(to: SocketAddr, key: &str, user: &str) -> Vec<u8> {
    post(to, START, Some(key), &json!({"user_id": user}).to_string())
}

/// Starts one session for each number at the leader, each for another user, with the clients of P3.
///
/// # Errors
/// When a start fails.
pub fn start_many(cluster: &TestCluster, users: Range<u64>) -> Result<SwarmRun, NoFigure> {
    let (to, key) = (leader(cluster), cluster.root_key());
    Swarm::open(to, STARTERS, Protocol::Http)?
        .send(users, |n| start(to, key, &format!("user-{n:09}")))
}

/// Starts `count` sessions at `to`, each for another user. Returns the credentials of `keep` of
/// them, chosen evenly.
///
/// # Errors
/// When a start is refused, or the time is up.
pub fn fill(
    to: SocketAddr,
    key: &str,
    users: &str,
    count: u64,
    keep: u64,
    progress: ProgressPrinter,
) -> Result<Vec<Credentials>, NoFigure> {
    let kept = Mutex::new(Vec::new());
    let every = (count / keep.max(1)).max(1);
    let job = CrowdRequests {
        to,
        connections: FILLERS,
        count,
        status: 201,
        within: super::options::BenchSizes::fill_within(count),
    };
    let request = |n| start(to, key, &format!("{users}-{n:09}"));
    work(
        &job,
        request,
        |n, reply| {
            if n % every == 0 {
                kept.lock()
                    .unwrap_or_else(std::sync::PoisonError::into_inner)
                    .push(credentials(&reply.body));
            }
        },
        progress.counter("sessions started", count),
    )?;
    let mut kept = kept
        .into_inner()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    kept.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
    Ok(kept)
}

/// Authenticates with each session token, and keeps the JWT of the response. More than half of that
/// JWT's lifetime is left.
///
/// # Errors
/// When an authentication is refused, or the time is up.
pub fn renew(to: SocketAddr, key: &str, sample: &mut [Credentials]) -> Result<(), NoFigure> {
    let renewed: Vec<Mutex<String>> = sample.iter().map(|_| Mutex::default()).collect();
    let count = sample.len() as u64;
    let job = CrowdRequests {
        to,
        connections: FILLERS,
        count,
        status: 200,
        within: super::options::BenchSizes::fill_within(count),
    };
    let at = |n| usize::try_from(n).expect("an index of a slice");
    work(
        &job,
        |n| by_token(to, key, &sample[at(n)], None),
        |n, reply| {
            *renewed[at(n)]
                .lock()
                .unwrap_or_else(std::sync::PoisonError::into_inner) = credentials(&reply.body).jwt
        },
        |_| {},
    )?;
    for (one, jwt) in sample.iter_mut().zip(renewed) {
        one.jwt = jwt
            .into_inner()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
    }
    Ok(())
}

/// A request that authenticates with the session token.
#[must_use]
pub fn by_token(to: SocketAddr, key: &str, session: &Credentials, level: Option<&str>) -> Vec<u8> {
    let mut body = json!({"session_token": session.token});
    if let Some(level) = level {
        body["consistency"] = json!(level);
    }
    post(to, AUTHENTICATE, Some(key), &body.to_string())
}

/// A request that authenticates with the JWT.
#[must_use]
pub fn by_jwt(to: SocketAddr, key: &str, session: &Credentials) -> Vec<u8> {
    post(
        to,
        AUTHENTICATE,
        Some(key),
        &json!({"session_jwt": session.jwt}).to_string(),
    )
}

/// The credentials in the body of a response. A missing one is empty.
#[must_use]
pub fn credentials(body: &str) -> Credentials {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let text = |it: &Value| it.as_str().unwrap_or_default().to_owned();
    Credentials {
        session_id: text(&body["session"]["session_id"]),
        token: text(&body["session_token"]),
        jwt: text(&body["session_jwt"]),
    }
}
