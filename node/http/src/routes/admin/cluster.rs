//! Operator routes for the cluster's status, membership, and leadership, and for the session actor
//! counters.

use crate::request::call::{Call, HandlerResult};
use crate::request::consistency::catch_up_if_strict;
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position;
use crate::routes::health;
use crate::routes::sessions::store_report::StoreReport;
use actix_web::{HttpResponse, HttpResponseBuilder};
use curfew_consensus::raft::{
    BackupStatus, ClusterStatus, MemberFault, MemberStatus, NewMember, NodeStatus, ObservedLeader,
    Role,
};
use curfew_crypto::secret::hex;
use curfew_findings::check::Finding;
use curfew_model::digest::DigestAlgorithm;
use curfew_model::domain::{ClusterId, LogIndex, NodeId, StoreUuid, Timestamp, Validity};
use curfew_model::serde_string::AsText;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::json::JsonObject;
use curfew_service::write::AppliedWrite;
use curfew_state::Capacity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const ADDRESS_MAX_BYTES: usize = 255;

/// `GET /admin/v1/cluster` returns this node's view of the cluster. Unless `consistency=strict` is
/// set, it works even without a leader or a cluster.
pub(crate) async fn get_status(call: Call) -> HandlerResult {
    catch_up_if_strict(&call).await?;
    let mut view = ClusterView::current(&call).await;
    view.stored_sessions = StoreReport::all(&call.service().state()).collect();
    Ok(HttpResponse::Ok().json(view))
}

/// `POST /admin/v1/cluster/init`
pub(crate) struct FormCluster;

impl WriteRequest for FormCluster {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.require_empty_body().await.map(|()| Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().form_cluster().await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        let position = position::from_index(&call.shared, write.recorded_result())?;
        let mut response = HttpResponse::Ok().json(ClusterView::current(call).await);
        position::set_header(&mut response, position);
        Ok(response)
    }
}

/// `POST /admin/v1/cluster/members`
pub(crate) struct AddMember(NewMember);

impl WriteRequest for AddMember {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let member = parse_new_member(call.body().await?)?;
        call.set_audit_target(Some(format!("node_id {}", member.node_id)), None);
        Ok(Self(member))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().add_member(self.0.clone()).await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        respond_with_member(HttpResponse::Accepted(), call, &write, Some(self.0.node_id)).await
    }
}

/// `POST /admin/v1/cluster/members/{id}/promote`
pub(crate) struct PromoteMember(NodeId);

impl WriteRequest for PromoteMember {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let id = member_id(call)?;
        call.require_empty_body().await.map(|()| Self(id))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().promote_member(self.0).await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        respond_with_member(HttpResponse::Ok(), call, &write, Some(self.0)).await
    }
}

/// `POST /admin/v1/cluster/members/{id}/demote`
pub(crate) struct DemoteMember(NodeId);

impl WriteRequest for DemoteMember {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let id = member_id(call)?;
        call.require_empty_body().await.map(|()| Self(id))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().demote_member(self.0).await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        respond_with_member(HttpResponse::Ok(), call, &write, Some(self.0)).await
    }
}

/// `DELETE /admin/v1/cluster/members/{id}`
pub(crate) struct RemoveMember(NodeId);

impl WriteRequest for RemoveMember {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        member_id(call).map(Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().remove_member(self.0).await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        respond_with_member(HttpResponse::Ok(), call, &write, None).await
    }
}

/// `POST /admin/v1/cluster/members/{id}/replace`
pub(crate) struct ReplaceMember {
    old_id: NodeId,
    new_id: NodeId,
}

impl WriteRequest for ReplaceMember {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let old_id = member_id(call)?;
        let ReplaceRequest { by: new_id } = call.body().await?.deserialize()?;
        call.set_audit_target(Some(format!("by node_id {new_id}")), None);
        Ok(Self { old_id, new_id })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call
            .service()
            .replace_member(self.old_id, self.new_id)
            .await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        respond_with_member(HttpResponse::Ok(), call, &write, Some(self.new_id)).await
    }
}

/// `POST /admin/v1/cluster/members/{id}/admit` admits an empty node that is configured with `id`,
/// and assigns it a new ID.
pub(crate) struct AdmitNode {
    id: NodeId,
    new_id: Option<NodeId>,
}

impl WriteRequest for AdmitNode {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let id = member_id(call)?;
        call.require_empty_body()
            .await
            .map(|()| Self { id, new_id: None })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let (write, new_id) = call.service().admit_node(self.id).await?;
        self.new_id = Some(new_id);
        Ok(write)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        respond_with_member(HttpResponse::Ok(), call, &write, self.new_id).await
    }
}

/// `POST /admin/v1/cluster/leader/transfer`
pub(crate) struct TransferLeadership(TransferRequest);

impl WriteRequest for TransferLeadership {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.optional_body().await?.deserialize().map(Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().transfer_leadership(self.0.node_id).await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        respond_with_member(HttpResponse::Ok(), call, &write, None).await
    }
}

/// `POST /admin/v1/cluster/snapshots`
pub(crate) struct BuildSnapshot;

impl WriteRequest for BuildSnapshot {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.require_empty_body().await.map(|()| Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let index = call
            .shared
            .cluster
            .snapshot()
            .await
            .map_err(|error| problems::snapshot_failed(&error.to_string()))?;
        Ok(call.service().record_for_retries(index).await)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        let snapshot_index = write.recorded_result();
        let mut response = HttpResponse::Ok().json(BuildSnapshotResponse { snapshot_index });
        position::set_header(
            &mut response,
            position::from_index(&call.shared, snapshot_index)?,
        );
        Ok(response)
    }
}

/// The node that replaces the member.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceRequest {
    /// The ID of the replacement node.
    pub by: NodeId,
}

/// The voter that becomes the leader.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Defaults to the voter with the most complete log. Voters with a disk or clock problem are
    /// chosen last.
    pub node_id: Option<NodeId>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "SnapshotBuilt")]
pub(crate) struct BuildSnapshotResponse {
    /// The last log index that the snapshot includes.
    snapshot_index: LogIndex,
}

/// `GET /admin/v1/actors`
pub(crate) async fn get_actor_stats(call: Call) -> HandlerResult {
    let stats = call.shared.actors.stats();
    Ok(HttpResponse::Ok().json(stats))
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MembershipChanged")]
pub struct MembershipChangeResponse {
    /// The log index of the change.
    pub index: LogIndex,
    /// The log position. Send it as `Curfew-Position` to read data that is at least this recent.
    pub position: String,
    /// The affected member. Omitted after a removal or a leadership transfer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<MemberView>,
}

/// Builds the response to a membership change, with its log position and the affected member.
async fn respond_with_member(
    mut builder: HttpResponseBuilder,
    call: &Call,
    write: &AppliedWrite,
    node_id: Option<NodeId>,
) -> HandlerResult {
    let index = write.recorded_result();
    let position = position::from_index(&call.shared, index)?;
    let status = call.shared.cluster.status().await;
    let member = status
        .members
        .iter()
        .find(|member| Some(member.node_id) == node_id)
        .map(MemberView::from_status);
    let mut response = builder.json(MembershipChangeResponse {
        index,
        position: position.to_string(),
        member,
    });
    position::set_header(&mut response, position);
    Ok(response)
}

fn member_id(call: &Call) -> Result<NodeId, Problem> {
    call.path_param("id")?.parse().map_err(|_| {
        Problem::new(
            Kind::UnknownMember,
            "the id in the path must be the node id of a member, which is a number",
        )
    })
}

/// The node to add to the cluster.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMemberRequest {
    /// The new node's `node.id` setting.
    pub node_id: NodeId,
    /// The host and port of the node's `peer` listener.
    pub peer: String,
    /// The host and port of the node's `api` listener.
    pub api: String,
    /// If set, the cluster admits the node only if its data store has this ID.
    pub store_uuid: Option<String>,
}

fn parse_new_member(body: JsonObject) -> Result<NewMember, Problem> {
    let NewMemberRequest {
        node_id,
        peer,
        api,
        store_uuid,
    } = body.deserialize()?;
    if node_id == 0 {
        return Err(Problem::invalid_field("node_id must be at least 1"));
    }
    let store_uuid = store_uuid
        .map(|text| text.parse())
        .transpose()
        .map_err(|error| Problem::invalid_field(format!("store_uuid: {error}")))?;
    Ok(NewMember {
        node_id,
        peer: validate_address("peer", peer)?,
        api: validate_address("api", api)?,
        store_uuid,
    })
}

fn validate_address(field: &str, text: String) -> Result<String, Problem> {
    let port = text
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty())
        .and_then(|(_, port)| port.parse::<u16>().ok());
    let well_formed = text.len() <= ADDRESS_MAX_BYTES
        && text.bytes().all(|b| b.is_ascii_graphic())
        && port.is_some_and(|port| port > 0);
    if well_formed {
        Ok(text)
    } else {
        Err(Problem::invalid_field(format!(
            "{field} must be a host and a port, for example 10.0.0.4:7402"
        )))
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ClusterShape")]
pub struct ClusterView {
    /// `null` if the node has not joined a cluster yet.
    pub cluster_id: Option<AsText<ClusterId>>,
    /// The last log position that this node has applied, or `null` if it is not in a cluster.
    pub position: Option<String>,
    /// The ID of the responding node.
    pub node_id: NodeId,
    /// The current leader, or `null` if this node does not know of one.
    pub leader: Option<LeaderView>,
    /// The current Raft term.
    pub term: u64,
    /// The leaders that this node has seen since it started, newest first, up to 16.
    pub recent_leaders: Vec<ObservedLeaderView>,
    /// The number of additional voter failures that the cluster can tolerate, or `null` if no
    /// leader responded.
    pub failure_tolerance: Option<usize>,
    /// The membership change that the leader is about to make, or what it is waiting for. Omitted if
    /// there is nothing to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair: Option<String>,
    /// The members that run an earlier release or that this node has never heard from. Until they
    /// are upgraded, the cluster does not use any format that they cannot read. Omitted if there
    /// are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_releases: Vec<NodeId>,
    pub members: Vec<MemberView>,
    /// The status of the responding node.
    pub node: NodeStatusView,
    /// Why the node has not joined a cluster yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    /// A report for each application that uses the Redis-compatible endpoint. Omitted if there are
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored_sessions: Vec<StoreReport>,
    /// The use of each capacity limit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capacity: Vec<CapacityView>,
    /// The cluster's problems, most severe first, or the single finding `healthy`.
    pub findings: Vec<Finding>,
}

impl ClusterView {
    async fn current(call: &Call) -> Self {
        let cluster = &call.shared.cluster;
        let status = cluster.status().await;
        let checker = health::cluster_checker(&call.shared, &status, true, None);
        Self {
            findings: checker.check_health(),
            capacity: checker.capacity.into_iter().map(Into::into).collect(),
            ..Self::from_status(&status)
        }
    }

    fn from_status(status: &ClusterStatus) -> Self {
        let applied = status.node.applied_index.unwrap_or(0);
        let leader = status.leader.map(|id| LeaderView {
            node_id: id,
            api: status
                .members
                .iter()
                .find(|member| member.node_id == id)
                .map(|member| member.api.clone()),
        });
        Self {
            cluster_id: status.cluster_id.map(AsText),
            position: status.cluster_id.map(|cluster| {
                curfew_model::domain::Position {
                    cluster,
                    index: applied,
                }
                .to_string()
            }),
            node_id: status.node_id,
            leader,
            term: status.term,
            recent_leaders: status
                .recent_leaders
                .iter()
                .map(ObservedLeaderView::new)
                .collect(),
            failure_tolerance: status.failure_tolerance,
            repair: status.repair.clone(),
            earlier_releases: status.outdated_members.clone(),
            members: status.members.iter().map(MemberView::from_status).collect(),
            node: NodeStatusView::from_status(&status.node),
            waiting_for: status.waiting_for.clone(),
            stored_sessions: Vec::new(),
            capacity: Vec::new(),
            findings: Vec::new(),
        }
    }
}

/// The use of one capacity limit.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Capacity")]
pub struct CapacityView {
    /// The name of the limit, such as `sessions_max`.
    pub limit: String,
    /// The amount in use. Anything that a login can evict counts as free.
    pub used: u64,
    /// The value of the limit.
    pub max: u64,
    /// The application that uses the most, or `null` if none is known.
    pub largest_consumer: Option<String>,
}

impl From<Capacity> for CapacityView {
    fn from(capacity: Capacity) -> Self {
        Self {
            limit: capacity.resource.limit_name().to_owned(),
            used: capacity.used,
            max: capacity.max,
            largest_consumer: capacity.largest_consumer.map(|largest| largest.application),
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LeaderShape")]
pub struct LeaderView {
    pub node_id: NodeId,
    /// The address of the leader's `api` listener, or `null` if it is unknown.
    pub api: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LeaderSeenShape")]
pub struct ObservedLeaderView {
    pub node_id: NodeId,
    /// The Raft term in which the member was the leader.
    pub term: u64,
    /// When the responding node learned of this leader.
    pub at: AsText<Timestamp>,
}

impl ObservedLeaderView {
    fn new(
        &ObservedLeader {
            node_id,
            term,
            observed_at,
        }: &ObservedLeader,
    ) -> Self {
        Self {
            node_id,
            term,
            at: AsText(observed_at),
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MemberShape")]
pub struct MemberView {
    pub node_id: NodeId,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// Whether the member votes in elections and counts toward the quorum.
    pub voter: bool,
    /// The member's `node.zone` setting. Omitted if it has none or is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The member's `node.host` setting. Omitted if it has none or is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Why the leader considers the member unhealthy: `unreachable`, `cannot_write`, `behind`,
    /// `stopping`, `recovering`, or `low_memory`. Omitted if it is healthy or no leader responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unhealthy: Option<String>,
    /// The address of the member's `peer` listener.
    pub peer: String,
    /// The address of the member's `api` listener.
    pub api: String,
    /// The ID of the member's data store.
    pub store_uuid: AsText<StoreUuid>,
    /// Whether the member is responding to the leader or, if no leader responded, to this node.
    pub reachable: Option<bool>,
    /// When the member last responded, accurate to about a second. `null` if it is responding or
    /// the time is unknown. If neither the leader nor this node has heard from it, this is when
    /// this node first saw the leader.
    pub unreachable_since: Option<AsText<Timestamp>>,
    /// The last index at which the member's log matches the leader's, or `null` if unknown.
    pub matched_index: Option<LogIndex>,
    /// The milliseconds since the member last responded to the leader, or `null` if unknown.
    pub lag_ms: Option<u64>,
    /// How many milliseconds the member's clock is ahead of the leader's, or `null` if unknown.
    pub clock_offset_ms: Option<i64>,
    /// The round-trip time from the responding node to this member, in microseconds. `null` for the
    /// responding node itself and for members that it has not measured.
    pub round_trip_us: Option<u64>,
    /// The release that the member runs, or `null` if unknown.
    pub version: Option<String>,
    /// The commit that the member's binary was built from, or `null` if unknown.
    pub commit: Option<String>,
    /// The IDs of the member's cluster secrets, or `null` if unknown.
    pub secret_ids: Option<Vec<String>>,
    /// Whether the member is fresh. This field, `staleness_ms`, and `backups` are reported by the
    /// member itself, and are `null` if it did not respond.
    pub fresh: Option<bool>,
    /// The maximum age of the member's data in milliseconds, or `null` if unknown.
    pub staleness_ms: Option<u64>,
    /// The status of the member's backups, or `null` if unknown.
    pub backups: Option<BackupView>,
    /// The names of the member's failing `/readyz` conditions. This field and `certificates` are
    /// `null` if the member did not respond.
    pub failing: Option<Vec<String>>,
    /// The certificates of the member's listeners, or `null` if unknown.
    pub certificates: Option<Vec<CertificateView>>,
}

/// A listener's current certificate. A timestamp is `null` if it cannot be read or if the listener
/// has no certificate yet.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CertificateShape")]
pub struct CertificateView {
    pub listener: String,
    pub valid_from: Option<AsText<Timestamp>>,
    pub expires_at: Option<AsText<Timestamp>>,
}

impl CertificateView {
    fn new((listener, validity): (&String, &Option<Validity>)) -> Self {
        Self {
            listener: listener.clone(),
            valid_from: validity.and_then(|validity| validity.from).map(AsText),
            expires_at: validity.and_then(|validity| validity.until).map(AsText),
        }
    }
}

/// The backups of a member.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BackupShape")]
pub struct BackupView {
    /// The interval between scheduled backups, or `null` if the member has no backup schedule.
    pub every_seconds: Option<u64>,
    /// The time of the last complete backup that the member knows about.
    pub last_at: Option<AsText<Timestamp>>,
    /// When a scheduled backup last failed since the member started. `failure` contains the reason.
    pub failed_at: Option<AsText<Timestamp>>,
    /// The error from the last failed backup, or `null` if none has failed.
    pub failure: Option<String>,
}

impl BackupView {
    fn from_status(
        BackupStatus {
            every_seconds,
            last_at,
            failed_at,
            failure,
        }: &BackupStatus,
    ) -> Self {
        Self {
            every_seconds: *every_seconds,
            last_at: last_at.map(AsText),
            failed_at: failed_at.map(AsText),
            failure: failure.clone(),
        }
    }
}

fn fault_name(fault: MemberFault) -> &'static str {
    match fault {
        MemberFault::Unreachable => "unreachable",
        MemberFault::CannotWrite => "cannot_write",
        MemberFault::Behind => "behind",
        MemberFault::Stopping => "stopping",
        MemberFault::Recovering => "recovering",
        MemberFault::LowMemory => "low_memory",
    }
}

impl MemberView {
    fn from_status(member: &MemberStatus) -> Self {
        let mut version_parts = member
            .version
            .iter()
            .flat_map(|version| version.splitn(2, '+'));
        let health = member.health.as_ref();
        Self {
            node_id: member.node_id,
            role: role_name(member.role).to_owned(),
            voter: member.voter,
            zone: member.zone.clone(),
            host: member.host.clone(),
            unhealthy: member.fault.map(|fault| fault_name(fault).to_owned()),
            peer: member.peer.clone(),
            api: member.api.clone(),
            store_uuid: AsText(member.store_uuid),
            reachable: member.reachable,
            unreachable_since: member.unreachable_since.map(AsText),
            matched_index: member.matched_index,
            lag_ms: member.lag_ms,
            clock_offset_ms: member.clock_offset_ms,
            round_trip_us: member.round_trip_us,
            version: version_parts.next().map(str::to_owned),
            commit: version_parts.next().map(str::to_owned),
            secret_ids: member
                .secret_ids
                .as_ref()
                .map(|ids| ids.iter().map(|id| hex(id)).collect()),
            fresh: member.fresh,
            staleness_ms: member.staleness_ms,
            backups: member.backups.as_ref().map(BackupView::from_status),
            failing: health.map(|health| health.failing.keys().cloned().collect()),
            certificates: health.map(|health| {
                health
                    .certificates
                    .iter()
                    .map(CertificateView::new)
                    .collect()
            }),
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NodeShape")]
pub struct NodeStatusView {
    /// `leader`, `follower`, `candidate`, `learner` or `shutdown`.
    pub role: String,
    /// The index of the last entry in the node's log, or `null` if there is none.
    pub last_log_index: Option<LogIndex>,
    /// The last log index that the node knows is committed, or `null` if there is none.
    pub committed_index: Option<LogIndex>,
    /// The last log index that the node has applied, or `null` if there is none.
    pub applied_index: Option<LogIndex>,
    /// The last log index in the node's newest snapshot, or `null` if it has no snapshot.
    pub snapshot_index: Option<LogIndex>,
    /// Whether the node's data is recent enough to serve local reads.
    pub fresh: bool,
    /// The age of the node's data in milliseconds, or `null` if it hasn't been fresh since startup.
    pub staleness_ms: Option<u64>,
    /// A hash of the node's replicated state, for comparison with other nodes.
    pub digest: DigestView,
    pub version: String,
    pub uptime_seconds: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DigestShape")]
pub struct DigestView {
    /// The log index at which the digest was computed.
    pub index: LogIndex,
    /// The digest as 64 hexadecimal digits. The field has this name regardless of the algorithm.
    pub sha256: String,
    #[serde(default)]
    #[schemars(extend("type" = "string"))]
    pub algorithm: DigestAlgorithm,
}

impl NodeStatusView {
    fn from_status(node: &NodeStatus) -> Self {
        Self {
            role: role_name(node.role).to_owned(),
            last_log_index: node.last_log_index,
            committed_index: node.committed_index,
            applied_index: node.applied_index,
            snapshot_index: node.snapshot_index,
            fresh: node.freshness.fresh,
            // `u64::MAX` means that the node has not been fresh since it started.
            staleness_ms: Some(node.freshness.staleness_ms).filter(|ms| *ms != u64::MAX),
            digest: DigestView {
                index: node.digest_index,
                sha256: hex(&node.digest),
                algorithm: node.digest_algorithm,
            },
            version: node.version.to_owned(),
            uptime_seconds: node.uptime_seconds,
        }
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Shutdown => "shutdown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_consensus::raft::{Freshness, MemberHealth};
    use curfew_service::json;
    use serde_json::{Value, json};

    const AT: Timestamp = Timestamp(1_767_261_600_000);
    const UUID: &str = "01020304-0506-0708-090a-0b0c0d0e0f10";

    fn status() -> ClusterStatus {
        let member = MemberStatus {
            node_id: 1,
            role: Role::Leader,
            voter: true,
            is_spare: false,
            zone: None,
            host: None,
            fault: None,
            peer: "127.0.0.1:7412".to_owned(),
            api: "127.0.0.1:7410".to_owned(),
            store_uuid: UUID.parse().expect("a uuid"),
            reachable: Some(true),
            unreachable_since: None,
            matched_index: Some(4711),
            lag_ms: Some(2),
            clock_offset_ms: Some(1),
            round_trip_us: Some(230),
            version: Some("0.1.0+a3d5782a".to_owned()),
            secret_ids: Some(vec![[0x17; 8]]),
            fresh: Some(true),
            staleness_ms: Some(12),
            backups: Some(BackupStatus {
                every_seconds: Some(86_400),
                last_at: Some(AT),
                failed_at: None,
                failure: None,
            }),
            health: Some(MemberHealth {
                rejected_commands: Vec::new(),
                failed_handshakes: None,
                production_readiness: None,
                disk_full_in_seconds: None,
                failing: [("disk".to_owned(), "the disk is full".to_owned())].into(),
                certificates: [(
                    "api".to_owned(),
                    Some(Validity {
                        from: None,
                        until: Some(AT),
                    }),
                )]
                .into(),
                used_directly_at: None,
                rejected_peers: Vec::new(),
            }),
        };
        let node = NodeStatus {
            role: Role::Follower,
            last_log_index: Some(4711),
            committed_index: Some(4711),
            applied_index: Some(4711),
            snapshot_index: Some(4000),
            purged_index: None,
            freshness: Freshness {
                fresh: true,
                staleness_ms: 12,
                max_staleness_ms: 2000,
            },
            digest_index: 4711,
            digest: [0xab; 32],
            digest_algorithm: DigestAlgorithm::Xxh3,
            version: "0.1.0",
            uptime_seconds: 61,
        };
        let cluster_id = Some(ClusterId(0x7f3a_c210));
        let recent_leaders = vec![ObservedLeader {
            node_id: 1,
            term: 3,
            observed_at: AT,
        }];
        ClusterStatus {
            cluster_id,
            node_id: 2,
            leader: Some(1),
            term: 3,
            recent_leaders,
            failure_tolerance: Some(0),
            intended_voters: None,
            repair: None,
            outdated_members: vec![3],
            extra_failover_ms: 0,
            members: vec![member],
            node,
            waiting_for: None,
        }
    }

    #[test]
    fn cluster_response_matches_documented_format() {
        let body = serde_json::to_value(ClusterView::from_status(&status())).expect("serializable");
        let expected = json!({"cluster_id": "7f3ac210", "position": "7f3ac210.4711", "node_id": 2,
            "leader": {"node_id": 1, "api": "127.0.0.1:7410"}, "term": 3,
            "recent_leaders": [{"node_id": 1, "term": 3, "at": "2026-01-01T10:00:00.000Z"}], "failure_tolerance": 0,
            "earlier_releases": [3], "members": [{"node_id": 1, "role": "leader", "voter": true, "peer": "127.0.0.1:7412", "api": "127.0.0.1:7410", "store_uuid": UUID,
                "reachable": true, "unreachable_since": null,
                "matched_index": 4711, "lag_ms": 2, "clock_offset_ms": 1, "round_trip_us": 230, "version": "0.1.0", "commit": "a3d5782a",
                "secret_ids": ["1717171717171717"], "fresh": true, "staleness_ms": 12,
                "backups": {"every_seconds": 86400, "last_at": "2026-01-01T10:00:00.000Z", "failed_at": null, "failure": null},
                "failing": ["disk"], "certificates": [{"listener": "api", "valid_from": null, "expires_at": "2026-01-01T10:00:00.000Z"}]}],
            "findings": [],
            "node": {"role": "follower", "last_log_index": 4711, "committed_index": 4711, "applied_index": 4711, "snapshot_index": 4000,
                "fresh": true, "staleness_ms": 12, "digest": {"index": 4711, "sha256": "ab".repeat(32), "algorithm": "xxh3"},
                "version": "0.1.0", "uptime_seconds": 61}});
        assert_eq!(body, expected);
    }

    #[test]
    fn node_reports_why_it_has_not_joined_a_cluster() {
        let never_fresh = Freshness {
            fresh: false,
            staleness_ms: u64::MAX,
            max_staleness_ms: 2000,
        };
        let waiting_for = Some("node 2 does not answer".to_owned());
        let node = NodeStatus {
            applied_index: None,
            freshness: never_fresh,
            ..status().node
        };
        let unformed_status = ClusterStatus {
            cluster_id: None,
            leader: None,
            members: Vec::new(),
            node,
            waiting_for,
            ..status()
        };
        let body =
            serde_json::to_value(ClusterView::from_status(&unformed_status)).expect("serializable");
        assert_eq!(
            (&body["cluster_id"], &body["position"], &body["leader"]),
            (&Value::Null, &Value::Null, &Value::Null)
        );
        assert_eq!(
            (&body["waiting_for"], &body["node"]["staleness_ms"]),
            (&json!("node 2 does not answer"), &Value::Null)
        );
    }

    #[test]
    fn new_member_request_rejects_invalid_fields() {
        let parse = |body: Value| {
            parse_new_member(json::parse_object(body.to_string().as_bytes()).expect("an object"))
        };
        let valid =
            json!({"node_id": 4, "peer": "10.0.0.4:7402", "api": "[::1]:7400", "store_uuid": UUID});
        let member = parse(valid.clone()).expect("a member");
        assert_eq!((member.node_id, member.store_uuid.is_some()), (4, true));
        for (name, invalid) in [
            ("node_id", json!(0)),
            ("node_id", json!("4")),
            ("node_id", Value::Null),
            ("peer", json!("10.0.0.4")),
            ("peer", json!(":7402")),
            ("peer", json!("10.0.0.4:0")),
            ("api", json!("10.0.0.4:70000")),
            ("api", json!("a b:7400")),
            ("store_uuid", json!("x")),
            ("role", json!("voter")),
        ] {
            let mut body = valid.clone();
            body[name] = invalid.clone();
            assert!(
                parse(body).expect_err(name).detail().contains(name),
                "{name}: {invalid}"
            );
        }
    }
}
