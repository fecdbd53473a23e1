//! The routes that `curfew doctor` uses. They return the findings that are relevant to the caller
//! and the information that it needs to check its own settings. They also work while the node is
//! stale.

use super::admin::applications::SCOPES;
use super::health::{self, may_see_details};
use super::sessions::store_report::StoreReport;
use crate::request::call::{Call, HandlerResult};
use actix_web::HttpResponse;
use curfew_consensus::raft::{ClusterStatus, MemberEndpoints, is_loopback};
use curfew_findings::application::{LogoutEvidence, without_stored_sessions};
use curfew_findings::check::{Check, Finding, Level};
use curfew_findings::production::Production;
use curfew_findings::{logouts, refusals};
use curfew_model::as_text::AsText;
use curfew_model::domain::{ClusterId, NodeId, RefusalKind, Timestamp};
use curfew_service::caller::Caller;
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The parts of the cluster's health that are relevant to the caller.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct Checkup {
    /// The responding node.
    pub node_id: NodeId,
    /// The node's cluster, or `null` if it has not joined one yet.
    pub cluster_id: Option<AsText<ClusterId>>,
    /// Cluster time.
    pub now: AsText<Timestamp>,
    /// The cluster findings, most severe first. If the request has an API key, the other findings
    /// follow.
    pub findings: Vec<Finding>,
    /// The addresses at which clients can reach the members.
    pub nodes: Vec<NodeListeners>,
    /// The API key of the request.
    pub key: Option<KeyFacts>,
}

/// The advertised addresses of a member.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct NodeListeners {
    /// The member.
    pub node_id: NodeId,
    /// Its `api` listener.
    pub api: String,
    /// Its `redis` listener, or `null` if the listener is disabled or the member did not respond.
    pub redis: Option<String>,
    /// Its Sentinel listener, or `null` if the listener is disabled or the member did not respond.
    pub sentinel: Option<String>,
    /// The listeners that use TLS, or `null` if the member did not respond.
    pub tls: Option<Vec<String>>,
    /// Whether it runs on the same machine as the responding node.
    pub is_on_same_machine: bool,
}

/// An API key, and the JWTs of its sessions.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct KeyFacts {
    /// Its name.
    pub name: String,
    /// Its scopes.
    pub scopes: Vec<String>,
    /// The scopes that a new application's key would have but that this key lacks.
    pub lacks: Vec<String>,
    /// When the secret sent with this request expires.
    pub expires_at: Option<AsText<Timestamp>>,
    /// The `aud` claim, or `null` if the key does not belong to a registered application and can
    /// therefore choose the audience.
    pub audience: Option<String>,
    /// The `iss` claim, or `null` until the cluster has formed.
    pub issuer: Option<String>,
}

/// `GET /v1/findings`
pub(crate) async fn for_key(call: Call) -> HandlerResult {
    let is_operator = call.caller.scopes.has(ApiScope::AdminRead);
    let own = call.caller.application();
    let (mut checkup, provisions, status) = run_checks(&call, is_operator, Some(own)).await;
    checkup.findings.extend(provisions);
    let mut names = BTreeSet::new();
    if is_operator {
        names.extend(StoreReport::all(&call.service().state()).map(|report| report.application));
    }
    let is_application = !is_operator || call.caller.added_application().is_some();
    names.extend(is_application.then(|| own.to_owned()));
    for name in names {
        checkup
            .findings
            .extend(check_application(&call, &name, &status).await?);
    }
    call.service().check_caller()?;
    let state = call.shared.cluster.view().read();
    let providers = state
        .providers()
        .filter(|added| is_operator || added.provider.application == own);
    checkup
        .findings
        .extend(providers.filter_map(|added| logouts::last_logouts(added)));
    checkup.key = Some(KeyFacts::new(&call.caller, &state));
    Ok(HttpResponse::Ok().json(checkup))
}

/// Checks whether an application stores sessions, whether its users can be identified, and whether
/// its logouts take effect.
async fn check_application(
    call: &Call,
    name: &str,
    status: &ClusterStatus,
) -> Result<Vec<Finding>, Problem> {
    let service = call.service();
    let report = StoreReport::new(&service.state(), name);
    let store = service.state().store_of(name).cloned().unwrap_or_default();
    let mut findings = Vec::new();
    let is_own = name == call.caller.application();
    if report.sessions > 0 || is_own && store.behavior.has_stored {
        let unmatched = service.unmatched_paths(name).await?;
        let mut suggested = Vec::new();
        if !report.has_visible_users {
            suggested = service.survey(name).await?.user_fields;
            suggested.retain(|path| !store.fields.user.contains(path));
        }
        findings = report.findings(service.state().stored_in(name), &unmatched, &suggested);
    } else if is_own && call.caller.scopes.has(ApiScope::SessionsWrite) {
        findings.push(without_stored_sessions(&service.state(), name));
    }
    let was_rejected = |kind| {
        refusals::rejected(&status.members)
            .any(|refused| refused.application == name && refused.kind == kind)
    };
    let mut holes = Vec::from_iter(report.plain_logins(service.plain_logins(name).await?));
    if !was_rejected(RefusalKind::Copy) && service.has_copied_sessions(name).await? {
        let title = format!("{name}: Django keeps a copy of each session");
        holes.push(refusals::copied_sessions(name, title));
    }
    let is_in_doubt =
        !holes.is_empty() || was_rejected(RefusalKind::Copy) || was_rejected(RefusalKind::OldKey);
    let verdict = LogoutEvidence::new(&service.state(), name).verdict();
    findings.extend(verdict.filter(|verdict| verdict.level != Level::Ok || !is_in_doubt));
    findings.extend(holes);
    for token in service.unlinked_tokens(name).await? {
        findings.push(logouts::token_unlinked(&service.state(), name, &token));
    }
    Ok(findings)
}

/// `GET /verdict`. A stale node rejects all console cookies, so it explains the reason, without
/// details, to anyone who can reach `admin`.
pub(crate) async fn without_key(call: Call) -> HandlerResult {
    let has_details = may_see_details(&call)?;
    if !has_details && call.shared.cluster.freshness().fresh {
        let detail = "send an API key with the admin:read scope as Authorization: Bearer <key>";
        return Err(Problem::new(Kind::ApiKeyMissing, detail));
    }
    let (mut checkup, provisions, _) = run_checks(&call, has_details, None).await;
    if !has_details {
        checkup.nodes.clear();
    } else if call.shared.cluster.freshness().fresh {
        checkup.findings.extend(provisions);
    }
    Ok(HttpResponse::Ok().json(checkup))
}

/// Returns the cluster's verdict, the findings about production readiness, and the status that they
/// are based on.
async fn run_checks(
    call: &Call,
    has_details: bool,
    application: Option<&str>,
) -> (Checkup, Vec<Finding>, ClusterStatus) {
    let cluster = &call.shared.cluster;
    let (status, members) = futures::join!(cluster.status(), cluster.client_endpoints());
    let facts = health::checked_cluster(&call.shared, &status, has_details, application);
    let checkup = Checkup {
        node_id: status.node_id,
        cluster_id: status.cluster_id.map(AsText),
        now: AsText(cluster.now()),
        findings: facts.verdict(),
        nodes: members
            .into_iter()
            .map(|it| NodeListeners::new(it, &status))
            .collect(),
        key: None,
    };
    let mut provisions = facts.provisions();
    if has_details && status.cluster_id.is_some() {
        let state = cluster.view().read();
        let production = Production {
            members: &status.members,
            sessions_max: state.policy().sessions_max,
            session_bytes: &|limit| state.session_bytes_when_full(limit),
        };
        provisions.extend(production.lacks());
        let mut all = checkup.findings.iter().chain(&provisions);
        if all.all(|it| it.level == Level::Ok)
            && provisions
                .iter()
                .any(|it| it.name == Check::BackupMade.name())
        {
            provisions.extend(production.ready());
        }
    }
    (checkup, provisions, status)
}

impl NodeListeners {
    fn new(member: MemberEndpoints, status: &ClusterStatus) -> Self {
        let MemberEndpoints {
            node_id,
            recorded_api,
            reported,
        } = member;
        let known = status.members.iter().find(|it| it.node_id == node_id);
        let health = known.and_then(|it| it.health.as_ref());
        let has_local_peer = known.is_some_and(|it| is_loopback(&it.peer));
        let reported = reported.as_ref();
        Self {
            node_id,
            api: reported.map_or(recorded_api, |it| it.api.address.clone()),
            redis: reported.and_then(|it| Some(it.redis.as_ref()?.address.clone())),
            sentinel: reported.and_then(|it| Some(it.sentinel.as_ref()?.address.clone())),
            tls: health.map(|it| it.certificates.keys().cloned().collect()),
            is_on_same_machine: node_id == status.node_id || has_local_peer,
        }
    }
}

impl KeyFacts {
    fn new(caller: &Caller, state: &State) -> Self {
        let lacks = SCOPES
            .into_iter()
            .filter(|scope| !caller.scopes.has(*scope));
        let expires_at = caller.api_key().and_then(|key| {
            let replaced = key
                .previous
                .iter()
                .filter(|it| Some(it.hash) == caller.presented);
            replaced.map(|it| it.until).chain(key.expires_at).min()
        });
        let application = caller
            .added_application()
            .and_then(|it| state.application(it));
        Self {
            name: caller.name().to_owned(),
            scopes: caller
                .scopes
                .names()
                .into_iter()
                .map(str::to_owned)
                .collect(),
            lacks: lacks.map(|scope| scope.name().to_owned()).collect(),
            expires_at: expires_at.map(AsText),
            audience: application.map(|it| it.audience.clone()),
            issuer: state.issuer().map(str::to_owned),
        }
    }
}
