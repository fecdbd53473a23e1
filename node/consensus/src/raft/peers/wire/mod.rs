//! The peer protocol's messages, sent as length-prefixed frames. Enum tags are part of the wire
//! format.

pub(crate) mod rejection;

use super::holders::ProcessId;
use crate::machine::TcpStream;
use bytes::Bytes;
use curfew_model::codec::{self, DecodeError};
use curfew_model::command::Outcome;
use curfew_model::domain::{
    ClusterId, DiskState, Fence, HistoryPoint, InvitationId, KnownDisk, LogIndex, NodeId,
    NodeKeyHash, StoreUuid, Timestamp, Validity,
};
use curfew_model::domain::{FailedHandshakes, RejectedCommands};
use curfew_model::tagged;
use curfew_platform::clock::wait::timeout;
use curfew_store::{LogEntry, LogPos, SnapshotMeta, Vote};
use futures::{Sink, SinkExt, StreamExt};
use rejection::PeerRejection;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_rustls::TlsStream;
use tokio_util::codec::{Framed, LengthDelimitedCodec};

/// The newest supported protocol version, which is also the newest format level for entries and
/// rows.
pub(crate) const PROTOCOL: u32 = codec::NEWEST_LEVEL;
/// The oldest supported protocol version.
pub(crate) const OLDEST_PROTOCOL: u32 = codec::OLDEST_SERVED_LEVEL;
/// The maximum frame size. Appends are split to fit.
pub(crate) const FRAME_MAX_BYTES: usize = 12 * 1024 * 1024;
/// The maximum frame size before the peer is authenticated.
pub(crate) const HELLO_MAX_BYTES: usize = 64 * 1024;

pub(crate) type FramedStream = Framed<TlsStream<TcpStream>, LengthDelimitedCodec>;

/// An error on a peer connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("the connection was closed")]
    Closed,
    #[error("a message could not be read: {0}")]
    Decode(#[from] DecodeError),
    #[error("no answer within {0} ms")]
    TimedOut(u64),
    #[error("the transfer made no progress for {0} ms; check the network and the receiver's disk")]
    Stalled(u64),
    #[error("{0}")]
    Rejected(String),
    /// The peer rejected this node because it was removed from the cluster.
    #[error("{0}")]
    Removed(String),
    /// An authenticated peer has this node's ID, and one of the two is empty.
    #[error("{0}")]
    SameId(String, Box<Hello>),
    /// The next connection attempt is not due yet. Contains the previous error.
    #[error("{0}")]
    BackingOff(String),
    #[error("this node has reached itself")]
    ReachedSelf,
    #[error("another node answers there")]
    OtherNode,
}

impl WireError {
    /// Returns the reason if either side rejected the other.
    pub(crate) fn rejection_reason(&self) -> Option<&str> {
        match self {
            Self::Rejected(reason) | Self::Removed(reason) | Self::SameId(reason, _) => {
                Some(reason)
            }
            _ => None,
        }
    }
}

/// Wraps a stream in the frame codec, with the size limit for unauthenticated peers.
pub(crate) fn into_framed(stream: TlsStream<TcpStream>) -> FramedStream {
    LengthDelimitedCodec::builder()
        .max_frame_length(HELLO_MAX_BYTES)
        .new_framed(stream)
}

pub(crate) async fn send<T: Serialize>(
    frames: &mut FramedStream,
    message: &T,
) -> Result<(), WireError> {
    Ok(frames.send(Bytes::from(codec::encode(message))).await?)
}

pub(crate) async fn with_timeout<T>(
    timeout_ms: u64,
    future: impl Future<Output = Result<T, WireError>>,
) -> Result<T, WireError> {
    timeout(Duration::from_millis(timeout_ms), future)
        .await
        .unwrap_or(Err(WireError::TimedOut(timeout_ms)))
}

/// Writes queued frames until the connection fails or all senders are dropped. Frames that are
/// queued together are flushed together.
///
/// The caller must read from the connection concurrently, because two nodes that only write would
/// deadlock.
pub(crate) async fn write_queued(
    mut sink: impl Sink<Bytes, Error = io::Error> + Unpin,
    mut queue: mpsc::Receiver<Bytes>,
) -> Result<(), WireError> {
    while let Some(frame) = queue.recv().await {
        sink.feed(frame).await?;
        while let Ok(frame) = queue.try_recv() {
            sink.feed(frame).await?;
        }
        sink.flush().await?;
    }
    Ok(())
}

pub(crate) async fn receive<T: DeserializeOwned>(
    frames: &mut FramedStream,
) -> Result<T, WireError> {
    let frame = frames.next().await.ok_or(WireError::Closed)??;
    Ok(codec::decode(&frame)?)
}

tagged! {
    /// The purpose of a connection. Each connection has only one, so that a long message never
    /// delays a short one.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum ConnectionKind {
        /// Requests and responses, in any order.
        1 => Calls,
        /// Appends, with their responses in order.
        2 => Appends,
        /// One snapshot.
        3 => Snapshot,
    }
}

/// The first handshake message, sent before authentication. Its format never changes, so
/// that any two releases can negotiate a version. Add new fields to [`Proof`] instead.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) protocol: u32,
    pub(crate) oldest_protocol: u32,
    pub(crate) release: String,
    pub(crate) connection_kind: ConnectionKind,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) node_id: NodeId,
    pub(crate) store_uuid: StoreUuid,
    /// The hash of the sender's TLS key.
    pub(crate) key: NodeKeyHash,
    /// Starts with the sender's process ID.
    pub(crate) nonce: [u8; 32],
    /// The IDs of the sender's cluster secrets. The first secret wraps keys.
    pub(crate) secret_ids: Vec<[u8; 8]>,
    /// Whether the sender has neither a log nor a membership.
    pub(crate) is_empty: bool,
    /// Sorted by node ID.
    pub(crate) configured_peers: Vec<(NodeId, String)>,
    /// The sender's effective membership.
    pub(crate) members: Vec<(NodeId, StoreUuid)>,
}

impl Hello {
    pub(crate) fn process(&self) -> Option<ProcessId> {
        self.nonce.first_chunk().copied()
    }
}

/// The cluster secrets required by a node's copy of the keyring.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RequiredSecrets {
    /// The last applied index, which determines whose keyring is newer.
    pub(crate) applied: LogIndex,
    /// The IDs of the secrets that wrap the current and next signing keys.
    pub(crate) secret_ids: Vec<[u8; 8]>,
}

/// The second handshake message. It authenticates the transcript with the shared cluster secrets.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Proof {
    pub(crate) required_secrets: RequiredSecrets,
    pub(crate) tag: [u8; 32],
}

/// The disk information that a node sends after its [`Proof`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct DiskReport {
    pub(crate) sender_disk: DiskState,
    /// The sender's last known state of the receiver's disk.
    pub(crate) receiver_disk: Option<KnownDisk>,
    /// Whether the sender is part of a live majority.
    #[serde(with = "codec::Since::<25>")]
    pub(crate) is_serving: bool,
}

tagged! {
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum HandshakeResult {
        1 => Accepted,
        2 => Rejected(String),
        /// A rejection by a fenced node, for peers that may be unable to read the backups.
        3 => Fenced((String, Fence)),
        /// The initiator is a copy of a node that is running.
        4 => Copied(String),
        /// A rejection that the receiver may have to act on.
        5 => Coded(PeerRejection),
    }
}

/// Log entries from the leader, or a heartbeat if `entries` is empty.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    pub(crate) vote: Vote,
    pub(crate) prev: Option<LogPos>,
    pub(crate) entries: Vec<LogEntry>,
    pub(crate) committed: Option<LogPos>,
}

impl AppendRequest {
    /// Returns the position of the last entry, or `prev` if there are no entries.
    pub(crate) fn last(&self) -> Option<LogPos> {
        self.entries.last().map(|entry| entry.pos).or(self.prev)
    }
}

tagged! {
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum AppendResponse {
        /// The entries up to this position are durable.
        1 => Success(Option<LogPos>),
        /// The logs differ at this position.
        2 => Conflict(LogPos),
        /// The receiver has seen a higher vote.
        3 => HigherVote(Vote),
        /// Like `Conflict`, with positions in the receiver's log that shorten the leader's search.
        4 => ConflictWithHint((LogPos, Vec<LogPos>)),
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct PeerVoteRequest {
    pub(crate) vote: Vote,
    pub(crate) last_log_pos: Option<LogPos>,
    pub(crate) leadership_transfer: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct PeerVoteResponse {
    pub(crate) vote: Vote,
    pub(crate) granted: bool,
    pub(crate) last_log_pos: Option<LogPos>,
}

/// Asks node `to` to take over as leader.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    pub(crate) from: Vote,
    pub(crate) to: NodeId,
    pub(crate) last_log_pos: Option<LogPos>,
}

/// How many verifiers have an open stream on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct VerifierCounts {
    /// Verifiers that accept tokens only while they hold a lease.
    pub(crate) bounded: u64,
    /// Verifiers that keep accepting tokens while stale.
    pub(crate) unbounded: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ReadIndexRequest {
    /// The sender's wall clock.
    pub(crate) wall_ms: u64,
    /// The verifiers subscribed to the sender.
    pub(crate) verifiers: VerifierCounts,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ReadIndexResponse {
    pub(crate) index: LogIndex,
    /// Cluster time on the leader, as the bits of a [`Stamp`](curfew_model::domain::Stamp).
    pub(crate) stamp: u64,
    /// The leader's wall clock.
    pub(crate) wall_ms: u64,
    /// How far each member's wall clock is ahead of the leader's. Only recent offsets are included.
    pub(crate) offsets_ms: Vec<i64>,
    /// The verifier count of each recently seen member.
    pub(crate) verifiers: Vec<(NodeId, VerifierCounts)>,
}

/// A node's suitability for leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct LeaderRank {
    /// The `raft.leader_priority` setting.
    pub(crate) priority: u64,
    /// The estimated network latency of a write if this node were the leader, or `None` until it
    /// has measured its RTT to every voter.
    pub(crate) write_latency_us: Option<u64>,
}

/// The response to [`PeerRequest::Ping`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Pong {
    /// The node's vote after the ping arrived, or `None` if a disk rollback may have lost a later
    /// one.
    pub(crate) vote: Option<Vote>,
    /// `None` if the node is shutting down or ineligible to lead.
    pub(crate) leader_rank: Option<LeaderRank>,
    /// How many bytes of writes per second the node's memory allows, or 0 for any amount. Release
    /// 0.7.0 sends 0 and ignores the value.
    pub(crate) pace: u64,
    #[serde(with = "codec::Since::<26>")]
    pub(crate) report: Option<MemberReport>,
}

/// What a member says about itself in each [`Pong`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct MemberReport {
    /// The node's memory limit, if known.
    pub(crate) memory_bytes: Option<u64>,
    /// The `node.zone` setting.
    pub(crate) zone: Option<String>,
    pub(crate) can_write: bool,
    pub(crate) is_stopping: bool,
    /// The `node.host` setting.
    #[serde(with = "codec::Since::<27>")]
    pub(crate) host: Option<String>,
}

impl MemberReport {
    pub(crate) fn has_less_memory_than(&self, bytes: u64) -> bool {
        self.memory_bytes.is_some_and(|memory| memory < bytes)
    }
}

tagged! {
    /// Why a member is not healthy.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum MemberFault {
        1 => Unreachable,
        2 => CannotWrite,
        3 => Behind,
        /// The member said that it was shutting down, and has not been seen running since.
        4 => Stopping,
        /// The member works again, but not for long enough to rely on it.
        5 => Recovering,
        /// As a voter, the member would lower the memory limit to less than the state uses.
        6 => LowMemory,
    }
}

/// Continues a sentence about the member.
impl std::fmt::Display for MemberFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Unreachable => "is unreachable",
            Self::CannotWrite => "cannot write to its disk",
            Self::Behind => "is behind",
            Self::Stopping => "was told to shut down",
            Self::Recovering => "has only just recovered",
            Self::LowMemory => "has too little memory for the cluster's data",
        })
    }
}

tagged! {
    /// Why a member would not join again by itself after losing its data.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum RejoinProblem {
        1 => FormsNewCluster,
        2 => NoRootKey,
        3 => OldRootKey,
        /// No other member is at an address in `cluster.join`.
        4 => OutdatedJoin,
    }
}

/// A member's clock readings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct MemberClock {
    pub(crate) wall_ms: u64,
    /// Whether the kernel reports that the wall clock is synchronized.
    pub(crate) is_synchronized: bool,
    /// Cluster time, as the bits of a [`Stamp`](curfew_model::domain::Stamp); `None` if the member does
    /// not know it.
    pub(crate) stamp: Option<u64>,
}

/// The leader's view of a member.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberInfo {
    pub(crate) node_id: NodeId,
    pub(crate) reachable: bool,
    pub(crate) matched: Option<LogIndex>,
    pub(crate) lag_ms: Option<u64>,
    pub(crate) clock_offset_ms: Option<i64>,
    pub(crate) release: Option<String>,
    /// The IDs of the cluster secrets that the member last announced.
    pub(crate) secret_ids: Option<Vec<[u8; 8]>>,
    #[serde(with = "codec::Since::<26>")]
    pub(crate) fault: Option<MemberFault>,
    #[serde(with = "codec::Since::<26>")]
    pub(crate) zone: Option<String>,
    #[serde(with = "codec::Since::<27>")]
    pub(crate) host: Option<String>,
}

impl MemberInfo {
    pub(crate) fn is_healthy(&self) -> bool {
        self.reachable && self.fault.is_none()
    }
}

/// A node's self-reported status.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct NodeInfo {
    pub(crate) fresh: bool,
    /// `None` if the node has not been fresh since it started.
    pub(crate) staleness_ms: Option<u64>,
    pub(crate) backups: BackupStatus,
}

/// A node's self-reported readiness and certificate status.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberHealth {
    /// The failing `/readyz` checks, each with its reason.
    pub failing: BTreeMap<String, String>,
    /// The current certificates, by listener name. `None` if the cluster's CA has not issued one
    /// yet.
    pub certificates: BTreeMap<String, Option<Validity>>,
    /// The estimated time until the disk is full, if usage is growing.
    #[serde(with = "codec::Since::<22>")]
    pub disk_full_in_seconds: Option<u64>,
    /// Client commands that the node recently rejected.
    #[serde(with = "codec::Since::<22>")]
    pub rejected_commands: Vec<RejectedCommands>,
    /// Failed TLS handshakes on the `api` listener.
    #[serde(with = "codec::Since::<22>")]
    pub failed_handshakes: Option<FailedHandshakes>,
    #[serde(with = "codec::Since::<22>")]
    pub production_readiness: Option<ProductionReadiness>,
    /// When a plain JWT library or an introspection client last used this node's own address.
    #[serde(with = "codec::Since::<23>")]
    pub used_directly_at: Option<Timestamp>,
    /// The nodes whose handshakes with this one were rejected.
    #[serde(with = "codec::Since::<25>")]
    pub rejected_peers: Vec<NodeId>,
}

/// The information needed to check whether a node is ready for production.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ProductionReadiness {
    /// Whether a supervisor restarts the node after a crash or reboot.
    pub is_supervised: bool,
    /// Whether the data directory contains the root API key.
    pub has_root_key_file: bool,
    /// The node's memory limit, if known.
    pub memory_bytes: Option<u64>,
    /// Whether scheduled backups are stored on the same file system as the data.
    pub backs_up_to_own_disk: bool,
    /// `None` if archiving is disabled.
    pub archive: Option<ArchiveStatus>,
    /// Clusters that have files in the backup destination but are not ancestors of this cluster.
    #[serde(with = "codec::Since::<23>")]
    pub foreign_backups: Vec<ClusterId>,
    /// Configured values that differ from the cluster's, as arguments for `curfew policy set`.
    #[serde(with = "codec::Since::<24>")]
    pub ignored_settings: Vec<String>,
    /// Whether the node has been unable to read its backup destination ever since it started.
    #[serde(with = "codec::Since::<24>")]
    pub is_rollback_unchecked: bool,
    /// Set only if the cluster has an intended number of voters.
    #[serde(with = "codec::Since::<26>")]
    pub rejoin_problem: Option<RejoinProblem>,
}

/// The status of a node's archive.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ArchiveStatus {
    /// The time up to which the archive is complete, or the node's start time if that is unknown.
    pub complete_until: Timestamp,
    /// Whether files that a restore needs are missing.
    pub has_gap: bool,
    /// Why the last attempt to read or write the archive failed.
    pub failure: Option<String>,
}

/// Where a node serves Redis clients.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RedisEndpoint {
    /// The advertised address of the `redis` listener.
    pub redis: String,
    /// The advertised Sentinel address, if enabled.
    pub sentinel: Option<String>,
    /// Whether clients should use the node now.
    pub is_serving: bool,
}

/// A node's configured client-facing listeners.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClientEndpoints {
    pub api: Endpoint,
    pub redis: Option<Endpoint>,
    /// Uses the same encryption as `redis`.
    pub sentinel: Option<SentinelEndpoint>,
}

/// A listener's advertised address and encryption.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Endpoint {
    pub address: String,
    pub encryption: Encryption,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SentinelEndpoint {
    /// The advertised address.
    pub address: String,
    /// The first master name under which the Sentinel lists the cluster.
    pub name: String,
}

tagged! {
    /// How a listener's traffic is encrypted.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Encryption {
        /// No encryption.
        1 => Plain,
        /// TLS with a certificate from the cluster's CA.
        2 => ClusterCa,
        /// TLS with a certificate provided by the operator.
        3 => CertificateFiles,
        /// TLS terminated by a proxy in front of the node.
        4 => Proxy,
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The interval between scheduled backups, or `None` if they are disabled.
    pub every_seconds: Option<u64>,
    /// The time of the last known successful backup.
    pub last_at: Option<Timestamp>,
    /// The time of the last failed scheduled backup since the node started.
    pub failed_at: Option<Timestamp>,
    /// The error from the last failed backup.
    pub failure: Option<String>,
}

/// The leader's state digest and its view of the members' disks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct LeaderState {
    pub(crate) applied: LogIndex,
    /// The state digest at `applied`.
    pub(crate) digest: [u8; 32],
    pub(crate) disks: BTreeMap<NodeId, KnownDisk>,
}

/// Asks a voter for the digest of its state after a log entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct DigestRequest {
    pub(crate) index: LogIndex,
    /// The log index of the membership that the sender uses to count the responses.
    pub(crate) membership_index: Option<LogIndex>,
}

/// A request to add a learner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct NewLearner {
    pub(crate) node_id: NodeId,
    pub(crate) peer: String,
    pub(crate) api: String,
    pub(crate) store_uuid: Option<StoreUuid>,
}

/// A request to replace one member with another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Replacement {
    pub(crate) old: NodeId,
    pub(crate) new: NodeId,
}

/// A new node that has presented a valid invitation secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct InvitedNode {
    pub(crate) invitation: InvitationId,
    pub(crate) store_uuid: StoreUuid,
    /// The hash of the node's TLS key.
    pub(crate) key: NodeKeyHash,
    pub(crate) peer: String,
    pub(crate) api: String,
}

/// The settings that a new node inherits from the member that admits it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct InheritedSettings {
    /// The `node.tls` setting.
    pub tls: bool,
    /// The `node.redis` setting.
    pub redis: bool,
}

/// A subscriber's acknowledgment, forwarded to the node that serves the stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Ack {
    pub(crate) subscriber: String,
    pub(crate) key_name: String,
    pub(crate) index: LogIndex,
    /// How long ago the subscriber applied the index, by its own clock.
    pub(crate) ack_delay_ms: u64,
}

/// Asks a node whether all of its verifiers have applied an index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ConfirmRequest {
    pub(crate) index: LogIndex,
    /// How long the node may wait for its verifiers.
    pub(crate) wait_ms: u64,
    /// The time since the confirmation began. The report includes verifiers whose leases expired
    /// during that time.
    pub(crate) elapsed_ms: u64,
}

/// The wire format of a [`AckReport`](crate::feed::Report).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ConfirmReport {
    pub(crate) complete: bool,
    pub(crate) acked: u64,
    pub(crate) waiting: u64,
    pub(crate) expired: u64,
    pub(crate) unbounded: u64,
    pub(crate) incomplete_reason: u8,
    pub(crate) unbounded_tracked_ms: u64,
    pub(crate) caught_up_index: LogIndex,
    pub(crate) rows: Vec<ConfirmRow>,
}

/// Verifiers that have not acknowledged, grouped by API key and reason.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ConfirmRow {
    pub(crate) key_name: String,
    pub(crate) reason: u8,
    pub(crate) accept_seconds: Option<u64>,
    pub(crate) verifiers: u64,
}

/// The results of forwarded proposals, in request order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ProposeResponse {
    pub(crate) results: Vec<ProposalResult>,
    /// The largest `max_staleness` under which a lease may still be valid. The leader supplies it
    /// because the forwarding node's state may lag.
    pub(crate) lease_bound_ms: u64,
}

/// The feed heartbeat fields at the time an acknowledgment arrived.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct AckFreshness {
    pub(crate) index: LogIndex,
    pub(crate) fresh: bool,
    pub(crate) staleness_ms: u64,
    pub(crate) max_staleness_ms: u64,
    pub(crate) boot: String,
    pub(crate) t_ms: u64,
    pub(crate) now: Timestamp,
}

/// A member's configured addresses.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Addresses {
    pub(crate) peer: String,
    pub(crate) api: String,
}

/// The response to [`PeerRequest::Announce`] if the sender is reachable.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct AnnounceResponse {
    /// Whether the membership contains the addresses. Only the leader can record them.
    pub(crate) is_recorded: bool,
    /// The other members' current addresses, which a member that has moved may not know yet.
    pub(crate) members: Vec<(NodeId, String)>,
}

tagged! {
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum PeerRequest {
        1 => Vote(PeerVoteRequest),
        2 => PreVote(PeerVoteRequest),
        3 => Transfer(TransferRequest),
        4 => ReadIndex(ReadIndexRequest),
        /// Encoded requests to propose. An empty list queries the disk's health (see the
        /// `leadership` module).
        5 => Propose(Vec<Bytes>),
        /// Requests the leader's view of the members.
        6 => Members,
        7 => AddLearner(NewLearner),
        8 => Promote(NodeId),
        9 => Remove(NodeId),
        10 => TransferTo(Option<NodeId>),
        /// An acknowledgment that arrived at a node that does not serve the stream.
        12 => Ack(Ack),
        /// An operator has confirmed the sender's wall clock, given here in milliseconds.
        13 => AcceptClock(u64),
        14 => Confirm(ConfirmRequest),
        15 => Admit(InvitedNode),
        /// Demotes a voter to a learner.
        16 => Demote(NodeId),
        17 => Replace(Replacement),
        18 => Info,
        19 => LeaderState,
        /// Announces the sender's addresses and asks the receiver to check that they are reachable.
        20 => Announce(Addresses),
        /// Requests the receiver's clock readings, so that the leader can confirm the time after an
        /// outage.
        24 => Clock,
        /// Only 0.7.0 sends this. Failing to decode it would close the connection during an upgrade.
        25 => OlderVerifiers,
        /// Requests the receiver's Redis endpoint.
        26 => Redis,
        /// Requests the receiver's client endpoints.
        29 => Endpoints,
        30 => Health,
        /// Measures the round-trip time and requests the receiver's vote and leader rank.
        31 => Ping,
        /// Like `ReadIndex`, with the vote that the sender held after its read began.
        32 => PairRead((ReadIndexRequest, Vote)),
        33 => Digest(DigestRequest),
        /// Asks what the receiver found in its backup destination.
        34 => ArchiveCheck,
        /// Asks the leader what the planner is doing or waiting for.
        36 => RepairStatus,
    }
}

/// Forwarded writes larger than this use a dedicated connection.
const SMALL_WRITES_MAX_BYTES: usize = 256 * 1024;

impl PeerRequest {
    /// Whether this request is large enough to delay others on the same connection.
    pub(crate) fn is_large(&self) -> bool {
        let Self::Propose(requests) = self else {
            return false;
        };
        requests.iter().map(Bytes::len).sum::<usize>() > SMALL_WRITES_MAX_BYTES
    }
}

tagged! {
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum PeerResponse {
        1 => Vote(PeerVoteResponse),
        2 => Transfer(Result<(), String>),
        3 => ReadIndex(ReadIndexResponse),
        4 => Propose(ProposeResponse),
        5 => Members(Vec<MemberInfo>),
        /// The membership change was committed at this index.
        6 => MembershipChanged(LogIndex),
        7 => Rejected(CallRejection),
        /// The acknowledgment was recorded. Contains the freshness of the node that serves the
        /// stream.
        8 => Acked(AckFreshness),
        /// The leader's wall clock agrees with the confirmed time and has been accepted.
        9 => ClockAccepted,
        /// `None` if the node has not applied the index.
        10 => Confirm(Option<ConfirmReport>),
        11 => Info(NodeInfo),
        19 => LeaderState(LeaderState),
        20 => Announce(AnnounceResponse),
        24 => Clock(MemberClock),
        /// The number of verifiers that don't support change events.
        25 => OlderVerifiers(u64),
        /// `None` if the `redis` listener is off.
        26 => Redis(Option<RedisEndpoint>),
        29 => Endpoints(ClientEndpoints),
        /// `None` during startup and shutdown.
        30 => Health(Option<MemberHealth>),
        31 => Pong(Pong),
        /// `None` if the node abstains, for example because it has not applied the entry.
        33 => Digest(Option<[u8; 32]>),
        /// An archived state that the node has not found in the cluster's history yet, if any.
        34 => ArchiveChecked(Option<HistoryPoint>),
        /// The node is starting, and is still reading its backup destination.
        35 => ArchiveCheckPending,
        36 => RepairStatus(Option<String>),
    }
}

/// A stable error code and a human-readable message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct CallRejection {
    pub(crate) code: u8,
    pub(crate) detail: String,
}

pub(crate) const REJECTED_NOT_LEADER: u8 = 1;
/// The sender is not a member.
pub(crate) const REJECTED_NOT_MEMBER: u8 = 2;
/// The receiver is not in the cluster yet, or openraft could not respond.
pub(crate) const REJECTED_UNAVAILABLE: u8 = 3;
/// The stream is not open on the receiver.
pub(crate) const REJECTED_NO_STREAM: u8 = 4;
/// The acknowledged index has not been published. The detail contains the last published index.
pub(crate) const REJECTED_NOT_PUBLISHED: u8 = 5;
/// The receiver's wall clock disagrees, or the leader has not established cluster time yet.
pub(crate) const REJECTED_CLOCK: u8 = 6;
/// The start of the code range for rejected membership changes.
pub(crate) const REJECTED_MEMBERSHIP: u8 = 16;

/// A message with the per-connection ID that matches a response to its request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Envelope<T> {
    pub(crate) request_id: u64,
    pub(crate) body: T,
}

/// The receiver is not the leader.
pub(crate) const NOT_APPLIED_NO_LEADER: u8 = 1;
/// The write queue is full.
pub(crate) const NOT_APPLIED_OVERLOADED: u8 = 2;
/// The leader's disk is full.
pub(crate) const NOT_APPLIED_DISK_FULL: u8 = 3;
/// Used only in response to an empty `Propose` request.
pub(crate) const NOT_APPLIED_DISK_SLOW: u8 = 4;
/// A member runs a release that cannot decode the command.
pub(crate) const NOT_APPLIED_UNREADABLE: u8 = 5;
/// The forwarding node was removed from the cluster.
pub(crate) const NOT_APPLIED_REMOVED: u8 = 6;
/// A member's protocol version is unknown, so it may be unable to decode the command.
pub(crate) const NOT_APPLIED_UNKNOWN_PROTOCOL: u8 = 7;

tagged! {
    /// The result of a forwarded proposal on the leader.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum ProposalResult {
        1 => Applied((LogIndex, Outcome)),
        /// Definitely not applied. Contains one of the `NOT_APPLIED_*` codes.
        2 => NotApplied(u8),
        /// The proposal may or may not have been applied.
        3 => Unknown,
    }
}

/// The first message of a snapshot transfer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotOffer {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
    pub(crate) is_last: bool,
}

tagged! {
    /// The receiver's response to the offer and to each chunk.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum SnapshotResponse {
        /// Accepts the offer or acknowledges a chunk. Several chunks may be in flight.
        1 => Continue,
        /// The snapshot is installed. Contains the receiver's vote.
        2 => Installed(Vote),
        3 => Failed(String),
    }
}
