//! Liveness, readiness, and metrics routes.

use crate::request::call::{Call, HandlerResult};
use crate::request::context::ApiContext;
use actix_web::HttpResponse;
use actix_web::http::header::{AUTHORIZATION, RETRY_AFTER};
use curfew_consensus::raft::{Cluster, ClusterStatus, Freshness, MemberHealth};
use curfew_findings::certificates::readiness_error;
use curfew_findings::cluster::ClusterChecker;
use curfew_findings::logouts::LogoutChecker;
use curfew_model::domain::Timestamp;
use curfew_platform::clock::{ACCEPT_COMMAND, ClockRejection, SET_BACK_COMMAND, STEP_MS};
use curfew_service::error::Problem;
use curfew_service::jwt;
use curfew_service::scope::ApiScope;
use curfew_telemetry::Telemetry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Headers that indicate a proxied request.
const FORWARDING_HEADERS: [&str; 2] = ["forwarded", "x-forwarded-for"];

/// A condition that is either required for readiness or reported for the operator's information.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct Condition {
    pub name: String,
    pub ok: bool,
    /// Whether the node must meet this condition to be ready.
    pub needed: bool,
    pub detail: String,
}

impl Condition {
    fn new(name: &'static str, needed: bool, result: Result<String, String>) -> Self {
        let ok = result.is_ok();
        Self {
            name: name.to_owned(),
            ok,
            needed,
            detail: result.unwrap_or_else(|reason| reason),
        }
    }

    /// Creates a condition that is required for readiness.
    pub fn required(name: &'static str, result: Result<String, String>) -> Self {
        Self::new(name, true, result)
    }

    /// Creates a condition that doesn't affect readiness. Requests that depend on it fail with a
    /// specific error.
    pub fn informational(name: &'static str, result: Result<String, String>) -> Self {
        Self::new(name, false, result)
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Readiness {
    pub status: String,
    /// The names of the required conditions that are not met.
    pub failing: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conditions: Option<Vec<Condition>>,
}

/// `GET /livez`
pub(crate) async fn livez(_: Call) -> HandlerResult {
    Ok(liveness_response())
}

pub fn liveness_response() -> HttpResponse {
    HttpResponse::Ok().json(Readiness {
        status: "alive".to_owned(),
        failing: Vec::new(),
        conditions: None,
    })
}

/// `GET /readyz` reports whether this node should receive traffic.
pub(crate) async fn readyz(call: Call) -> HandlerResult {
    let verbose = call.query.get("verbose").is_some() && may_see_details(&call)?;
    Ok(readiness_response(&conditions(&call.shared), verbose))
}

/// Returns whether the caller may see details on a public route. Details identify other nodes and
/// cluster secrets, so they require an API key if other machines can reach the listener.
pub(crate) fn may_see_details(call: &Call) -> Result<bool, Problem> {
    let is_forwarded = FORWARDING_HEADERS
        .iter()
        .any(|name| call.headers().contains_key(*name));
    if call.is_local && !is_forwarded {
        return Ok(true);
    }
    match call.identify_with_scope(ApiScope::AdminRead) {
        Err(problem) if call.headers().contains_key(AUTHORIZATION) => Err(problem),
        // Browsers send cookies automatically, so treat a rejected cookie as absent.
        result => Ok(result.is_ok()),
    }
}

/// Shares this node's failing conditions and certificates with the other members.
pub(crate) fn register_health_source(shared: &Arc<ApiContext>) {
    let node = Arc::downgrade(shared);
    shared.cluster.set_health_source(move || {
        let shared = node.upgrade()?;
        let failing = conditions(&shared)
            .into_iter()
            .filter(|condition| !condition.ok);
        Some(MemberHealth {
            disk_full_in_seconds: None,
            production_readiness: None,
            rejected_peers: Vec::new(),
            rejected_commands: shared.rejections.recent(&shared.cluster),
            failed_handshakes: shared.certificates.api_failures.get(),
            used_directly_at: Some(Timestamp(shared.used_directly_at.load(Ordering::Relaxed)))
                .filter(|at| at.0 > 0),
            failing: failing
                .map(|condition| (condition.name, condition.detail))
                .collect(),
            certificates: shared.certificates.validity_by_listener(),
        })
    });
}

pub(crate) fn cluster_checker<'a>(
    shared: &'a ApiContext,
    status: &'a ClusterStatus,
    has_details: bool,
    application: Option<&'a str>,
) -> ClusterChecker<'a> {
    let cluster = &shared.cluster;
    let now = conservative_now(cluster);
    let cluster_now = cluster.now();
    let state = cluster.view().read();
    let logouts = LogoutChecker {
        state: &state,
        members: &status.members,
        now: cluster_now,
        has_details,
        application,
    };
    ClusterChecker {
        status,
        stop_reason: shared.cluster.contradiction(),
        other_cluster: cluster.other_cluster().map(|other| other.to_string()),
        timing: shared.settings.timing,
        now,
        has_details,
        application,
        logout_findings: logouts.check_health(),
        has_stored_sessions: !state.stored_counts().is_empty(),
        capacity: state.capacity(cluster_now),
        remaining_login_capacity: state.login_capacity_if_low(cluster_now),
    }
}

/// Returns the time used to check the age of certificates and backups. Either the wall clock or
/// cluster time could be ahead, and one bad clock must not take the node out of service.
fn conservative_now(cluster: &Cluster) -> Timestamp {
    cluster.now().min(Timestamp(cluster.clock().wall_ms()))
}

pub fn readiness_response(conditions: &[Condition], verbose: bool) -> HttpResponse {
    let failing: Vec<_> = conditions
        .iter()
        .filter(|condition| condition.needed && !condition.ok)
        .map(|condition| condition.name.clone())
        .collect();
    let conditions = verbose.then(|| conditions.to_vec());
    if failing.is_empty() {
        return HttpResponse::Ok().json(Readiness {
            status: "ready".to_owned(),
            failing,
            conditions,
        });
    }
    HttpResponse::ServiceUnavailable()
        .insert_header((RETRY_AFTER, 1))
        .json(Readiness {
            status: "not_ready".to_owned(),
            failing,
            conditions,
        })
}

pub fn metrics_response(telemetry: &Telemetry) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/plain; version=0.0.4; charset=utf-8")
        .body(telemetry.render())
}

fn conditions(shared: &ApiContext) -> Vec<Condition> {
    let cluster = &shared.cluster;
    let freshness = shared.cluster.freshness();
    let staleness = cluster
        .level_problem()
        .unwrap_or_else(|| describe_staleness(freshness));
    let blocker = cluster
        .bootstrap_blocker()
        .unwrap_or_else(|| "this node has not joined a cluster yet".to_owned());
    let mut conditions = vec![
        Condition::required(
            "formed",
            cluster
                .cluster_id()
                .map(|id| format!("cluster {id}"))
                .ok_or(blocker),
        ),
        Condition::required(
            "keys",
            condition_result(
                shared.keys.load().is_some(),
                "this node has the signing keys",
                jwt::missing_keys_reason(shared),
            ),
        ),
        Condition::required(
            "data",
            cluster.data_problem().map_or_else(
                || Ok("this node's data is consistent with the cluster".to_owned()),
                Err,
            ),
        ),
        Condition::required(
            "fresh",
            condition_result(freshness.fresh, &staleness, &staleness),
        ),
        Condition::required(
            "serving",
            condition_result(
                !shared.is_draining(),
                "this node is accepting requests",
                "this node is shutting down",
            ),
        ),
        Condition::required(
            "certificate",
            readiness_error(
                &shared.certificates.validity_by_listener(),
                conservative_now(cluster),
            )
            .map_or_else(
                || Ok("no application-facing certificate is missing or expired".to_owned()),
                Err,
            ),
        ),
        Condition::informational(
            "leader",
            cluster
                .leader_if_fresh()
                .map(|id| format!("node {id}"))
                .ok_or_else(|| "no leader is known".to_owned()),
        ),
        Condition::informational(
            "peers",
            cluster.peer_problem().map_or_else(
                || Ok("no other node is rejecting this node".to_owned()),
                Err,
            ),
        ),
        Condition::informational(
            "address",
            cluster.address_problem().map_or_else(
                || Ok("no other node is failing to reach this node".to_owned()),
                Err,
            ),
        ),
        cluster.outage().map_or_else(
            || Condition::informational("clock", check_clock(cluster)),
            |outage| Condition::required("clock", Err(outage.advice())),
        ),
        Condition::informational(
            "disk",
            condition_result(
                cluster.is_writable(),
                "the disk has enough space",
                "the disk is full: free some space; until then, another node must be the leader",
            ),
        ),
    ];
    let task_warning = shared.actors.disabled_tasks().warning();
    conditions.extend(task_warning.map(|reason| Condition::informational("tasks", Err(reason))));
    let stall = cluster.replication_problem();
    conditions.extend(stall.map(|reason| Condition::informational("replication", Err(reason))));
    let copy = cluster.refused_copy();
    conditions.extend(copy.map(|reason| Condition::informational("copies", Err(reason))));
    let other_cluster = cluster.other_cluster().map(|other| other.to_string());
    conditions
        .extend(other_cluster.map(|reason| Condition::informational("one_cluster", Err(reason))));
    conditions
}

/// Checks that the node follows its wall clock. A clock behind cluster time is reported first,
/// because accepting it wouldn't move cluster time back.
fn check_clock(cluster: &Cluster) -> Result<String, String> {
    let offset_ms = cluster.clock_offset_ms();
    if offset_ms < 0 && offset_ms.unsigned_abs() > STEP_MS {
        return Err(format!(
            "clock_behind: cluster time is {} s ahead of this node's wall clock and never moves \
             backward automatically; correct the clock. If the clocks on all machines are \
             correct, run `{SET_BACK_COMMAND} --data-dir DIR` on this machine, which revokes \
             every session",
            offset_ms.unsigned_abs() / 1000
        ));
    }
    cluster.clock_rejection().map_or_else(
        || Ok("this node follows its wall clock".to_owned()),
        |reason| Err(clock_advice(reason)),
    )
}

/// Describes a clock problem and how to fix it.
fn clock_advice(reason: ClockRejection) -> String {
    let problem = match reason {
        ClockRejection::Stepped => "the wall clock jumped, so this node is ignoring it",
        ClockRejection::LongOutage => {
            "at startup, the wall clock was more than 30 days ahead of cluster time, so this node is ignoring it"
        }
    };
    format!(
        "clock_stepped: {problem}; correct the clock. If the clock is already correct, run `{ACCEPT_COMMAND} --data-dir DIR` on this machine"
    )
}

fn describe_staleness(freshness: Freshness) -> String {
    let Freshness {
        staleness_ms,
        max_staleness_ms,
        ..
    } = freshness;
    if staleness_ms == u64::MAX {
        return "this node has not confirmed that it is up to date since it started".to_owned();
    }
    format!("staleness {staleness_ms} ms (limit {max_staleness_ms} ms)")
}

fn condition_result(ok: bool, ok_message: &str, error_message: &str) -> Result<String, String> {
    if ok {
        Ok(ok_message.to_owned())
    } else {
        Err(error_message.to_owned())
    }
}
