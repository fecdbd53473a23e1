//! The routes that `curfew doctor` uses. They return the findings that are relevant to the caller
//! and the information that it needs to check its own settings. They also work while the node is
//! stale.

use super::health::{self, may_see_details};
use super::sessions::store_report::StoreReport;
use super::user_check::{check_user, encrypted_users_finding};
use crate::request::call::{Call, HandlerResult};
use actix_web::HttpResponse;
use curfew_consensus::raft::{ClusterStatus, MemberEndpoints, is_loopback};
use curfew_findings::application::{LogoutEvidence, check_non_redis_application};
use curfew_findings::check::{Check, Finding, Level};
use curfew_findings::production::{ProductionChecker, replace_systemd_steps};
use curfew_findings::{expiry, logouts, rejections};
use curfew_model::domain::{ClusterId, NodeId, RejectionKind, Timestamp};
use curfew_model::serde_string::AsText;
use curfew_service::caller::Caller;
use curfew_service::configuration::APPLICATION_SCOPES;
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use curfew_state::State;
use curfew_stored::survey;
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
    pub key: Option<ApiKeyDetails>,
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
#[schemars(rename = "KeyFacts")]
pub struct ApiKeyDetails {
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
pub(crate) async fn get_findings(call: Call) -> HandlerResult {
    if let Some(user) = call.query.get("user_id") {
        let cluster = &call.shared.cluster;
        let findings = vec![check_user(&call, user).await?];
        call.service().revalidate_caller()?;
        let cluster_id = cluster
            .view()
            .read()
            .cluster()
            .map(|cluster| AsText(cluster.cluster_id));
        return Ok(HttpResponse::Ok().json(Checkup {
            node_id: cluster.node_id(),
            cluster_id,
            now: AsText(cluster.now()),
            findings,
            nodes: Vec::new(),
            key: None,
        }));
    }
    let is_operator = call.caller.scopes.contains(ApiScope::AdminRead);
    let caller_application = call.caller.application();
    let (mut checkup, readiness_findings, status) =
        run_checks(&call, is_operator, Some(caller_application)).await;
    checkup.findings.extend(readiness_findings);
    let mut names = BTreeSet::new();
    if is_operator {
        names.extend(StoreReport::all(&call.service().state()).map(|report| report.application));
    }
    let is_application = !is_operator || call.caller.scoped_application().is_some();
    names.extend(is_application.then(|| caller_application.to_owned()));
    for name in names {
        checkup
            .findings
            .extend(check_application(&call, &name, &status).await?);
    }
    call.service().revalidate_caller()?;
    let state = call.shared.cluster.view().read();
    let providers = state
        .providers()
        .filter(|record| is_operator || record.provider.application == caller_application);
    checkup
        .findings
        .extend(providers.filter_map(|record| logouts::last_logout_finding(record)));
    checkup.key = Some(ApiKeyDetails::new(&call.caller, &state));
    Ok(HttpResponse::Ok().json(checkup))
}

/// Checks whether an application stores sessions, whether its users can be identified, and whether
/// its logouts take effect.
pub(super) async fn check_application(
    call: &Call,
    name: &str,
    status: &ClusterStatus,
) -> Result<Vec<Finding>, Problem> {
    let service = call.service();
    let report = StoreReport::new(&service.state(), name);
    let store = service
        .state()
        .application_store(name)
        .cloned()
        .unwrap_or_default();
    let mut findings = Vec::new();
    let is_caller = name == call.caller.application();
    let hides_users = {
        let state = service.state();
        state.lacks_users(name) && state.has_undeclared_records(name)
    };
    if report.sessions > 0 || hides_users || is_caller && store.behavior.has_stored_session {
        let unmatched_paths = survey::unmatched_paths(service, name).await?;
        let mut suggested_fields = Vec::new();
        if !report.has_visible_users {
            suggested_fields = survey::report(service, name).await?.user_fields;
            suggested_fields.retain(|path| !store.fields.user.contains(path));
        }
        findings = report.findings(
            service.state().application_stored_counts(name),
            &unmatched_paths,
            &suggested_fields,
        );
    } else if is_caller && call.caller.scopes.contains(ApiScope::SessionsWrite) {
        findings.push(check_non_redis_application(&service.state(), name));
    }
    let was_rejected = |kind| {
        rejections::recent_rejections(&status.members)
            .any(|rejection| rejection.application == name && rejection.kind == kind)
    };
    let mut logout_gaps = Vec::from_iter(
        report.misclassified_logins_finding(survey::count_non_session_logins(service, name).await?),
    );
    let users = survey::sample_users(service, name).await?;
    if users.is_encrypted {
        findings.retain(|finding| finding.name != Check::UsersSeen.name());
        logout_gaps.push(encrypted_users_finding(name, &users.examples));
    }
    let has_logout_risk = !logout_gaps.is_empty() || was_rejected(RejectionKind::OldKey);
    let now = service.now();
    let evidence = LogoutEvidence::new(&service.state(), name);
    if let Some(first) = findings.first_mut() {
        first.remedy.extend(evidence.unverified_logout());
    }
    let verdict = evidence.verdict(now);
    findings.extend(verdict.filter(|verdict| verdict.level != Level::Ok || !has_logout_risk));
    findings.extend(logout_gaps);
    findings.extend(evidence.check_max_age(now));
    for token in survey::unlinked_tokens(service, name).await? {
        findings.push(logouts::unlinked_token_finding(
            &service.state(),
            name,
            &token,
        ));
    }
    Ok(findings)
}

/// `GET /verdict`. A stale node rejects all console cookies, so it explains the reason, without
/// details, to anyone who can reach `admin`.
pub(crate) async fn get_verdict(call: Call) -> HandlerResult {
    let has_details = may_see_details(&call)?;
    if !has_details && call.shared.cluster.freshness().fresh {
        let detail = "send an API key with the admin:read scope as Authorization: Bearer <key>";
        return Err(Problem::new(Kind::ApiKeyMissing, detail));
    }
    let (mut checkup, readiness_findings, _) = run_checks(&call, has_details, None).await;
    if !has_details {
        checkup.nodes.clear();
    } else if call.shared.cluster.freshness().fresh {
        checkup.findings.extend(readiness_findings);
    }
    Ok(HttpResponse::Ok().json(checkup))
}

/// Returns the cluster's verdict, the findings about production readiness, and the status that they
/// are based on.
pub(super) async fn run_checks(
    call: &Call,
    has_details: bool,
    application: Option<&str>,
) -> (Checkup, Vec<Finding>, ClusterStatus) {
    let cluster = &call.shared.cluster;
    let (status, mut members) = futures::join!(cluster.status(), cluster.client_endpoints());
    let mut expected_members = status.members.clone();
    expected_members.retain(|member| !status.is_lost_spare(member));
    members.retain(|member| {
        expected_members
            .iter()
            .any(|other| other.node_id == member.node_id)
    });
    let checker = health::cluster_checker(&call.shared, &status, has_details, application);
    let checkup = Checkup {
        node_id: status.node_id,
        cluster_id: status.cluster_id.map(AsText),
        now: AsText(cluster.now()),
        findings: checker.check_health(),
        nodes: members
            .into_iter()
            .map(|member| NodeListeners::new(member, &status))
            .collect(),
        key: None,
    };
    let mut readiness_findings = checker.check_readiness();
    if has_details && status.cluster_id.is_some() {
        let state = cluster.view().read();
        let production = ProductionChecker {
            members: &expected_members,
            state_bytes: state.memory_bytes(),
        };
        readiness_findings.extend(production.check_requirements());
        let now = checkup.now.0;
        readiness_findings.extend(
            state
                .ca_ring()
                .and_then(|ring| expiry::check_ca(ring.signing.expires_at, now)),
        );
        for key in state.api_keys_after(None, usize::MAX) {
            let expires_at = key.expires_at.filter(|at| now < *at && !key.is_disabled);
            readiness_findings
                .extend(expires_at.and_then(|at| expiry::check_key_expiry(&key.name, at, now)));
        }
        let mut findings = checkup.findings.iter().chain(&readiness_findings);
        if findings.all(|finding| finding.level == Level::Ok)
            && readiness_findings
                .iter()
                .any(|finding| finding.name == Check::BackupMade.name())
        {
            readiness_findings.extend(production.ready_finding());
        }
    }
    if call.shared.settings.has_external_supervisor {
        replace_systemd_steps(&mut readiness_findings);
    }
    (checkup, readiness_findings, status)
}

impl NodeListeners {
    fn new(member: MemberEndpoints, status: &ClusterStatus) -> Self {
        let MemberEndpoints {
            node_id,
            recorded_api,
            reported,
        } = member;
        let member_status = status
            .members
            .iter()
            .find(|member| member.node_id == node_id);
        let health = member_status.and_then(|member| member.health.as_ref());
        let has_local_peer = member_status.is_some_and(|member| is_loopback(&member.peer));
        let reported = reported.as_ref();
        Self {
            node_id,
            api: reported.map_or(recorded_api, |endpoints| endpoints.api.address.clone()),
            redis: reported.and_then(|endpoints| Some(endpoints.redis.as_ref()?.address.clone())),
            sentinel: reported
                .and_then(|endpoints| Some(endpoints.sentinel.as_ref()?.address.clone())),
            tls: health.map(|health| health.certificates.keys().cloned().collect()),
            is_on_same_machine: node_id == status.node_id || has_local_peer,
        }
    }
}

impl ApiKeyDetails {
    fn new(caller: &Caller, state: &State) -> Self {
        let missing_scopes = APPLICATION_SCOPES
            .into_iter()
            .filter(|scope| !caller.scopes.contains(*scope));
        let application = caller
            .scoped_application()
            .and_then(|name| state.application(name));
        Self {
            name: caller.name().to_owned(),
            scopes: caller
                .scopes
                .names()
                .into_iter()
                .map(str::to_owned)
                .collect(),
            lacks: missing_scopes
                .map(|scope| scope.name().to_owned())
                .collect(),
            expires_at: caller.expires_at().map(AsText),
            audience: application.map(|application| application.audience.clone()),
            issuer: state.issuer().map(str::to_owned),
        }
    }
}
