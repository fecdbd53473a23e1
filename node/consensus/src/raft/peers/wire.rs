//! The messages between nodes: length-prefixed frames with encoded messages. As in the log, the
//! tags are part of the format.

use crate::machine::TcpStream;
use bytes::Bytes;
use curfew_model::codec::{self, DecodeError};
use curfew_model::command::Outcome;
use curfew_model::domain::{
    ClusterId, DiskFacts, InvitationId, KnownDisk, LogIndex, NodeId, NodeKeyHash, StoreUuid,
    Timestamp, Validity,
};
use curfew_model::domain::{FailedHandshakes, RefusedCommands};
use curfew_model::tagged;
use curfew_platform::clock::wait::timeout;
use curfew_store::{LogEntry, LogPos, SnapshotMeta, Vote};
use futures::{Sink, SinkExt, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_rustls::TlsStream;
use tokio_util::codec::{Framed, LengthDelimitedCodec};

/// The newest version of this protocol that this release speaks. It is also the newest format level
/// of entries and rows.
pub(crate) const PROTOCOL: u32 = codec::NEWEST_LEVEL;
/// The oldest version that this release still speaks.
pub(crate) const OLDEST_PROTOCOL: u32 = codec::OLDEST_LEVEL;
/// The first version whose releases tell each other about their disks.
pub(crate) const DISKS_SINCE: u32 = 14;
/// The first version whose releases know [`PeerRequest::Announce`].
pub(crate) const ANNOUNCE_SINCE: u32 = 14;
/// The first version whose releases know [`PeerRequest::Clock`].
const CLOCK_SINCE: u32 = 14;
/// The first version whose releases know [`PeerRequest::OlderVerifiers`].
const OLDER_VERIFIERS_SINCE: u32 = 17;
/// The first version whose releases know [`PeerRequest::Redis`] and [`PeerRequest::Endpoints`].
const REDIS_SINCE: u32 = 21;
/// The first version whose releases know [`PeerRequest::Health`].
const HEALTH_SINCE: u32 = 21;
/// The first version whose releases know [`PeerRequest::Ping`] and [`PeerRequest::PairRead`].
pub(crate) const DISTANCE_SINCE: u32 = 21;
/// The longest frame, bytes. Appends are cut so that they fit.
pub(crate) const FRAME_MAX_BYTES: usize = 12 * 1024 * 1024;
/// The longest frame before the peer has proven itself, bytes.
pub(crate) const HELLO_MAX_BYTES: usize = 64 * 1024;

/// A connection that carries frames.
pub(crate) type Frames = Framed<TlsStream<TcpStream>, LengthDelimitedCodec>;

/// Why a frame was not read or written.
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
    Refused(String),
    /// The peer refuses this node, because the cluster has removed it.
    #[error("{0}")]
    Removed(String),
    /// The next attempt to connect is not due. Contains why the last one failed.
    #[error("{0}")]
    BackingOff(String),
}

impl WireError {
    /// Why one side refused the other; `None` for any other failure.
    pub(crate) fn refusal(&self) -> Option<&str> {
        match self {
            Self::Refused(why) | Self::Removed(why) => Some(why),
            _ => None,
        }
    }
}

/// Splits a stream into frames, with the size limit for a peer that has not proven itself yet.
pub(crate) fn frames(stream: TlsStream<TcpStream>) -> Frames {
    LengthDelimitedCodec::builder()
        .max_frame_length(HELLO_MAX_BYTES)
        .new_framed(stream)
}

/// Sends one message.
pub(crate) async fn send<T: Serialize>(frames: &mut Frames, message: &T) -> Result<(), WireError> {
    Ok(frames.send(Bytes::from(codec::encode(message))).await?)
}

/// Limits the time for one step of a protocol.
pub(crate) async fn within<T>(
    ms: u64,
    work: impl Future<Output = Result<T, WireError>>,
) -> Result<T, WireError> {
    timeout(Duration::from_millis(ms), work)
        .await
        .unwrap_or(Err(WireError::TimedOut(ms)))
}

/// Writes queued frames until the connection fails or all senders are dropped. Frames that are
/// queued together are flushed together.
///
/// The caller must read from the connection concurrently, because two nodes that only write would
/// deadlock.
pub(crate) async fn write_queued(
    mut sink: impl Sink<Bytes, Error = io::Error> + Unpin,
    mut queued: mpsc::Receiver<Bytes>,
) -> Result<(), WireError> {
    while let Some(frame) = queued.recv().await {
        sink.feed(frame).await?;
        while let Ok(frame) = queued.try_recv() {
            sink.feed(frame).await?;
        }
        sink.flush().await?;
    }
    Ok(())
}

/// Receives one message.
pub(crate) async fn receive<T: DeserializeOwned>(frames: &mut Frames) -> Result<T, WireError> {
    let frame = frames.next().await.ok_or(WireError::Closed)??;
    Ok(codec::decode(&frame)?)
}

tagged! {
    /// The purpose of a connection. Each connection has only one, so that a long message never
    /// delays a short one.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum ConnectionKind {
        /// Requests and responses, in any order.
        1 => Calls(()),
        /// Appends, with their responses in order.
        2 => Appends(()),
        /// One snapshot.
        3 => Snapshot(()),
    }
}

/// How a node introduces itself, before either side has proven the cluster secret. All protocols
/// since version 13 use this form, so that two releases can agree on a version. New fields go into
/// [`Proof`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) protocol: u32,
    pub(crate) oldest_protocol: u32,
    pub(crate) release: String,
    pub(crate) connection_kind: ConnectionKind,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) node_id: NodeId,
    pub(crate) store_uuid: StoreUuid,
    /// The hash of the key that it uses for TLS.
    pub(crate) key: NodeKeyHash,
    pub(crate) nonce: [u8; 32],
    /// The ids of its cluster secrets. The first one wraps keys.
    pub(crate) secret_ids: Vec<[u8; 8]>,
    /// Whether it has neither a log nor a membership.
    pub(crate) empty: bool,
    /// The peers in its settings, by id.
    pub(crate) configured: Vec<(NodeId, String)>,
    /// The members of its effective membership.
    pub(crate) members: Vec<(NodeId, StoreUuid)>,
}

/// The cluster secrets that a node needs, as far as it knows the keyring.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Needs {
    /// The last log index that the node has applied. The node with the higher index knows the
    /// current keyring.
    pub(crate) applied: LogIndex,
    /// The ids of the secrets that wrap the current and the next signing key.
    pub(crate) secret_ids: Vec<[u8; 8]>,
}

/// The second part of the handshake: a proof of the common cluster secrets, over both hellos and
/// everything that was sent since.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Proof {
    pub(crate) needs: Needs,
    pub(crate) tag: [u8; 32],
}

/// What a node says about disks, after its [`Proof`]. Since protocol 14.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct DiskReport {
    /// About its own disk.
    pub(crate) own: DiskFacts,
    /// What it remembers about the receiver's disk.
    pub(crate) yours: Option<KnownDisk>,
}

tagged! {
    /// Whether a side accepts the other one.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum PeerVerdict {
        /// Accepted.
        1 => Welcome(()),
        /// Refused, and why.
        2 => Refused(String),
    }
}

/// Entries from the leader. Without entries, it is a heartbeat.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) vote: Vote,
    pub(crate) prev: Option<LogPos>,
    pub(crate) entries: Vec<LogEntry>,
    pub(crate) committed: Option<LogPos>,
}

impl Append {
    /// Its last entry, or else the one before it.
    pub(crate) fn last(&self) -> Option<LogPos> {
        self.entries.last().map(|entry| entry.at).or(self.prev)
    }
}

tagged! {
    /// The response to an append.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum Appended {
        /// The entries up to here are durable.
        1 => Upto(Option<LogPos>),
        /// The logs differ at this position.
        2 => Conflict(LogPos),
        /// The receiver knows a higher vote.
        3 => HigherVote(Vote),
        /// Like `Conflict`, with positions in the receiver's log that shorten the leader's search.
        /// Since protocol 24.
        4 => ConflictWithHint((LogPos, Vec<LogPos>)),
    }
}

/// A request for a vote.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct VoteCall {
    pub(crate) vote: Vote,
    pub(crate) last: Option<LogPos>,
    pub(crate) leadership_transfer: bool,
}

/// The response to a [`VoteCall`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct VoteAnswer {
    pub(crate) vote: Vote,
    pub(crate) granted: bool,
    pub(crate) last: Option<LogPos>,
}

/// The leader's request that the receiver takes over the leadership.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) from: Vote,
    pub(crate) to: NodeId,
    pub(crate) last: Option<LogPos>,
}

/// How many verifiers have an open stream on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Followers {
    /// Verifiers that accept only while they have a lease.
    pub(crate) bounded: u64,
    /// Verifiers that also accept while stale.
    pub(crate) accepting: u64,
}

/// The request for a read index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct AskReadIndex {
    /// The sender's wall clock, milliseconds.
    pub(crate) wall_ms: u64,
    /// How many verifiers follow the sender.
    pub(crate) followers: Followers,
}

/// The leader's response to [`AskReadIndex`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ReadIndex {
    pub(crate) index: LogIndex,
    /// Cluster time on the leader, as the bits of a [`Stamp`](curfew_model::domain::Stamp).
    pub(crate) stamp: u64,
    /// The leader's wall clock, milliseconds.
    pub(crate) wall_ms: u64,
    /// How far the members' wall clocks are ahead of the leader's, milliseconds. Contains only
    /// offsets that are recent enough to be forwarded.
    pub(crate) offsets_ms: Vec<i64>,
    /// How many verifiers follow each member that was heard recently.
    pub(crate) followers: Vec<(NodeId, Followers)>,
}

/// How well a node suits as the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Place {
    /// `raft.leader_priority`
    pub(crate) priority: u64,
    /// What the network would add to a write at an average voter if this node led, microseconds.
    /// `None` until it has measured all voters.
    pub(crate) write_us: Option<u64>,
}

/// The response to [`PeerRequest::Ping`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Pong {
    /// The vote after the request arrived; `None` if the disk may have forgotten a later one.
    pub(crate) vote: Option<Vote>,
    /// `None` while the node stops, or must not lead.
    pub(crate) place: Option<Place>,
    /// The last entry that the node has both applied and synced. Only protocols 21 to 23 use it.
    pub(crate) durable_index: LogIndex,
}

/// What a member's clocks show.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct MemberClock {
    /// Its wall clock, milliseconds.
    pub(crate) wall_ms: u64,
    /// Whether its kernel reports that the wall clock is synchronized.
    pub(crate) synchronised: bool,
    /// Cluster time, as the bits of a [`Stamp`](curfew_model::domain::Stamp); `None` if the member does
    /// not know it.
    pub(crate) stamp: Option<u64>,
}

/// What the leader knows about a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct MemberFacts {
    pub(crate) node_id: NodeId,
    pub(crate) reachable: bool,
    pub(crate) matched: Option<LogIndex>,
    pub(crate) lag_ms: Option<u64>,
    pub(crate) clock_offset_ms: Option<i64>,
    pub(crate) release: Option<String>,
    /// The ids of the cluster secrets that it last announced.
    pub(crate) secret_ids: Option<Vec<[u8; 8]>>,
}

/// What a node knows about itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct NodeFacts {
    pub(crate) fresh: bool,
    /// `None`: the node was never fresh since it started.
    pub(crate) staleness_ms: Option<u64>,
    pub(crate) backups: BackupStatus,
}

/// What a node knows about its readiness and its certificates.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberHealth {
    /// The conditions of `/readyz` that do not hold, each with its reason.
    pub failing: BTreeMap<String, String>,
    /// The current certificates, by listener name. `None` if the cluster's CA has not issued one
    /// yet.
    pub certificates: BTreeMap<String, Option<Validity>>,
    /// The estimated seconds until its disk is full at the current rate, if the disk is filling up.
    #[serde(with = "codec::Since::<22>")]
    pub disk_full_in_seconds: Option<u64>,
    /// What it has recently refused applications.
    #[serde(with = "codec::Since::<22>")]
    pub refused: Vec<RefusedCommands>,
    /// The handshakes that have failed at its `api` listener.
    #[serde(with = "codec::Since::<22>")]
    pub handshakes: Option<FailedHandshakes>,
    /// What it has of the things that production needs.
    #[serde(with = "codec::Since::<22>")]
    pub provision: Option<ProductionReadiness>,
    /// When a plain JWT library or an introspection client last used this node's own address.
    #[serde(with = "codec::Since::<23>")]
    pub used_directly_at: Option<Timestamp>,
}

/// What a node has of the things that production needs.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ProductionReadiness {
    /// Whether a program starts the node again after a crash or a reboot.
    pub is_supervised: bool,
    /// Whether its data directory has the root API key.
    pub has_root_key_file: bool,
    /// How much memory it may use, if it knows that.
    pub memory_bytes: Option<u64>,
    /// Whether its scheduled backups are on the file system of its data.
    pub backs_up_to_own_disk: bool,
    /// The status of its archive, or `None` if archiving is off.
    pub parts: Option<PartsStatus>,
    /// The clusters that have files in its backup destination but are not ancestors of its own.
    #[serde(with = "codec::Since::<23>")]
    pub foreign_backups: Vec<ClusterId>,
}

/// The status of a node's archive. Nodes below level 23 report their revocation log instead.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PartsStatus {
    /// The time up to which the archive is complete, or the node's start time if it doesn't know.
    pub until: Timestamp,
    /// Whether files that a restore needs are missing.
    pub has_gap: bool,
    /// Why the last attempt to read or write the archive failed.
    pub failure: Option<String>,
}

/// Where a node serves Redis clients.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RedisEndpoint {
    /// The advertised address of its `redis` listener.
    pub redis: String,
    /// That of its Sentinel, if it has one.
    pub sentinel: Option<String>,
    /// Whether clients should use the node now.
    pub is_serving: bool,
}

/// Where a node serves applications, by its settings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClientEndpoints {
    /// Its `api` listener.
    pub api: Endpoint,
    /// Its `redis` listener, if that is on.
    pub redis: Option<Endpoint>,
    /// Its Sentinel, if that is on. It has the encryption of `redis`.
    pub sentinel: Option<SentinelEndpoint>,
}

/// A listener as clients reach it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Endpoint {
    /// Its advertised address.
    pub address: String,
    /// What encrypts its traffic.
    pub encryption: Encryption,
}

/// A Sentinel as clients reach it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SentinelEndpoint {
    /// Its advertised address.
    pub address: String,
    /// The first name under which it lists the cluster.
    pub name: String,
}

tagged! {
    /// What encrypts the traffic of a listener.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Encryption {
        /// Nothing.
        1 => Plain(()),
        /// The node, with a certificate from the cluster's CA.
        2 => ClusterCa(()),
        /// The node, with a certificate from the operator.
        3 => CertificateFiles(()),
        /// A proxy in front of the node.
        4 => Proxy(()),
    }
}

/// The backups of a node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The time from one scheduled backup to the next, seconds; `None` if the node makes none by
    /// itself.
    pub every_seconds: Option<u64>,
    /// When the last complete backup was made, as far as the node knows.
    pub last_at: Option<Timestamp>,
    /// When a scheduled backup last failed since the start of the node.
    pub failed_at: Option<Timestamp>,
    /// Why it failed.
    pub failure: Option<String>,
}

/// What the leader has applied, and what it knows about the disks of the members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct LeaderState {
    pub(crate) applied: LogIndex,
    /// The digest of the state after that entry.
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

/// A node that the leader is to add as a learner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct NewLearner {
    pub(crate) node_id: NodeId,
    pub(crate) peer: String,
    pub(crate) api: String,
    pub(crate) store_uuid: Option<StoreUuid>,
}

/// A member, and the member that takes its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Replacement {
    pub(crate) old: NodeId,
    pub(crate) new: NodeId,
}

/// A new node that has shown the secret of an invitation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Newcomer {
    pub(crate) invitation: InvitationId,
    pub(crate) store_uuid: StoreUuid,
    /// The hash of the key that it uses for TLS.
    pub(crate) key: NodeKeyHash,
    pub(crate) peer: String,
    pub(crate) api: String,
}

/// The settings that a new node takes from the member that admits it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Inherited {
    /// `node.tls`
    pub tls: bool,
    /// `node.redis`
    pub redis: bool,
}

/// A subscriber's acknowledgement, forwarded to the node that serves the stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Ack {
    pub(crate) subscriber: String,
    pub(crate) key_name: String,
    pub(crate) index: LogIndex,
    /// How long ago the subscriber applied the index, by its own clock, milliseconds.
    pub(crate) held_ms: u64,
}

/// Asks a node whether all verifiers that follow it have applied an index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct AskConfirm {
    pub(crate) index: LogIndex,
    /// How long the node may wait for them, milliseconds.
    pub(crate) wait_ms: u64,
    /// How long ago the confirmation began, milliseconds. The report still lists verifiers whose
    /// lease has expired since then.
    pub(crate) asked_ms_ago: u64,
}

/// The form in which a [`Report`](crate::feed::Report) is sent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ConfirmReport {
    pub(crate) complete: bool,
    pub(crate) acked: u64,
    pub(crate) waiting: u64,
    pub(crate) expired: u64,
    pub(crate) unbounded: u64,
    pub(crate) doubt: u8,
    pub(crate) accepting_known_ms: u64,
    pub(crate) caught_up: LogIndex,
    pub(crate) rows: Vec<ConfirmRow>,
}

/// Verifiers of one API key that have not acknowledged for the same reason.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ConfirmRow {
    pub(crate) key_name: String,
    pub(crate) why: u8,
    pub(crate) accept_seconds: Option<u64>,
    pub(crate) verifiers: u64,
}

/// The results of forwarded proposals, in the order of the request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Proposed {
    pub(crate) endings: Vec<ProposalResult>,
    /// The largest `max_staleness` under which a lease may still be valid, as far as the leader
    /// knows, milliseconds. The node that forwarded the proposals may not have applied as much.
    pub(crate) lease_bound_ms: u64,
}

/// The fields of a heartbeat, taken when the acknowledgement came.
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

/// A member's own addresses, from its settings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Addresses {
    pub(crate) peer: String,
    pub(crate) api: String,
}

/// The response to [`PeerRequest::Announce`]: the receiver reaches the sender.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Reached {
    /// Whether the membership has the addresses. Only the leader can record them.
    pub(crate) recorded: bool,
    /// Where the receiver finds the other members. A member that has moved may not know this yet.
    pub(crate) members: Vec<(NodeId, String)>,
}

tagged! {
    /// The requests between nodes.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum PeerRequest {
        1 => Vote(VoteCall),
        2 => PreVote(VoteCall),
        3 => Transfer(Transfer),
        4 => ReadIndex(AskReadIndex),
        /// Encoded requests to propose. An empty list asks for the state of the disk, see the
        /// module `leadership`.
        5 => Propose(Vec<Bytes>),
        /// Asks the leader what it knows about its members.
        6 => Members(()),
        7 => AddLearner(NewLearner),
        8 => Promote(NodeId),
        9 => Remove(NodeId),
        10 => TransferTo(Option<NodeId>),
        11 => SetAddresses(Addresses),
        /// An acknowledgement that arrived on a node that does not serve the stream.
        12 => Ack(Ack),
        /// An operator says that the sender's wall clock, which shows this many milliseconds, is
        /// right.
        13 => AcceptClock(u64),
        /// Asks whether all verifiers that follow the receiver have applied an index.
        14 => Confirm(AskConfirm),
        /// Admits a new node that has shown the secret of an invitation.
        15 => Admit(Newcomer),
        /// Takes the vote of a member.
        16 => Demote(NodeId),
        /// Replaces a member by another one.
        17 => Replace(Replacement),
        /// Asks what the receiver knows about itself.
        18 => Facts(()),
        /// Asks the leader for its state, to compare it. Since protocol 14.
        19 => LeaderState(()),
        /// The sender's own addresses. Asks whether the receiver reaches the sender there. Since
        /// protocol 14.
        20 => Announce(Addresses),
        /// The leader does not know the time after an outage, and asks for the clocks of the
        /// receiver. Since protocol 14.
        24 => Clock(()),
        /// Asks how many verifiers of the receiver do not know changes. Since protocol 17.
        25 => OlderVerifiers(()),
        /// Asks where the receiver serves Redis clients.
        26 => Redis(()),
        /// Asks where the receiver serves applications.
        29 => Endpoints(()),
        /// Asks for the readiness and the certificates of the receiver.
        30 => Health(()),
        /// Measures the round trip, and asks for the vote and the place of the receiver.
        31 => Ping(()),
        /// As `ReadIndex`, with the vote that the sender had after its read began.
        32 => PairRead((AskReadIndex, Vote)),
        33 => Digest(DigestRequest),
    }
}

/// Forwarded writes larger than this use a dedicated connection.
const SMALL_WRITES_MAX_BYTES: usize = 256 * 1024;

impl PeerRequest {
    /// Whether short requests must not wait behind this one.
    pub(crate) fn is_large(&self) -> bool {
        let Self::Propose(requests) = self else {
            return false;
        };
        requests.iter().map(Bytes::len).sum::<usize>() > SMALL_WRITES_MAX_BYTES
    }

    /// The first protocol whose releases can read this request, if the sender must look at that.
    pub(crate) fn needs_protocol(&self) -> Option<u32> {
        match self {
            Self::LeaderState(()) => Some(DISKS_SINCE),
            Self::Announce(_) => Some(ANNOUNCE_SINCE),
            Self::Clock(()) => Some(CLOCK_SINCE),
            Self::OlderVerifiers(()) => Some(OLDER_VERIFIERS_SINCE),
            Self::Redis(()) | Self::Endpoints(()) => Some(REDIS_SINCE),
            Self::Health(()) => Some(HEALTH_SINCE),
            Self::Ping(()) | Self::PairRead(_) => Some(DISTANCE_SINCE),
            Self::Digest(_) => Some(codec::DIGEST_VOTE_LEVEL),
            _ => None,
        }
    }
}

tagged! {
    /// The responses.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum Answered {
        1 => Vote(VoteAnswer),
        2 => Transfer(Result<(), String>),
        3 => ReadIndex(ReadIndex),
        4 => Propose(Proposed),
        5 => Members(Vec<MemberFacts>),
        /// The membership change is committed.
        6 => Changed(LogIndex),
        /// The request was refused.
        7 => Refused(CallRefusal),
        /// The acknowledgement is recorded. Contains the freshness of the node that serves the
        /// stream.
        8 => Acked(AckFreshness),
        /// The leader accepts its own wall clock, which shows the same time.
        9 => ClockAccepted(()),
        /// The report of the node; `None` when it has not applied the index.
        10 => Confirm(Option<ConfirmReport>),
        /// What the node knows about itself.
        11 => Facts(NodeFacts),
        /// What the leader has applied.
        19 => LeaderState(LeaderState),
        /// The receiver reaches the sender at its addresses.
        20 => Reached(Reached),
        /// The clocks of the node.
        24 => Clock(MemberClock),
        /// The number of verifiers that do not know changes.
        25 => OlderVerifiers(u64),
        /// `None` if the `redis` listener is off.
        26 => Redis(Option<RedisEndpoint>),
        /// Where the node serves applications.
        29 => Endpoints(ClientEndpoints),
        /// `None` while the node starts or stops.
        30 => Health(Option<MemberHealth>),
        31 => Pong(Pong),
        /// `None` if the node abstains, for example because it has not applied the entry.
        33 => Digest(Option<[u8; 32]>),
    }
}

/// Why a request was refused: a stable code and a sentence.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct CallRefusal {
    pub(crate) code: u8,
    pub(crate) detail: String,
}

/// Refused: this node is not the leader.
pub(crate) const REFUSED_NOT_LEADER: u8 = 1;
/// Refused: the sender is not a member.
pub(crate) const REFUSED_NOT_MEMBER: u8 = 2;
/// Refused: this node is not in the cluster yet, or openraft could not respond.
pub(crate) const REFUSED_UNAVAILABLE: u8 = 3;
/// Refused: no such stream is open on this node.
pub(crate) const REFUSED_NO_STREAM: u8 = 4;
/// Refused: the acknowledged index was not published yet. The detail is the last index that was.
pub(crate) const REFUSED_NOT_TOLD: u8 = 5;
/// Refused: the receiver's wall clock shows another time, or the leader has not settled cluster
/// time yet.
pub(crate) const REFUSED_CLOCK: u8 = 6;
/// The first of the codes for refused membership changes.
pub(crate) const REFUSED_MEMBERSHIP: u8 = 16;

/// A message, with the number of its request on the connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Numbered<T> {
    pub(crate) number: u64,
    pub(crate) body: T,
}

/// Not done: the receiver is not the leader.
pub(crate) const NOT_DONE_NO_LEADER: u8 = 1;
/// Not done: too many writes wait.
pub(crate) const NOT_DONE_OVERLOADED: u8 = 2;
/// Not done: the leader's disk is full.
pub(crate) const NOT_DONE_DISK_FULL: u8 = 3;
/// The disk is slow. Used only in the response to a `Propose` request without commands.
pub(crate) const NOT_DONE_DISK_SLOW: u8 = 4;
/// Not done: the leader or another member runs a release that cannot read the command.
pub(crate) const NOT_DONE_UNREADABLE: u8 = 5;
/// Not done: the node that forwards the write was removed from the cluster.
pub(crate) const NOT_DONE_REMOVED: u8 = 6;
/// Not done: the leader does not know whether a member can read the command, because it has never
/// heard that member.
pub(crate) const NOT_DONE_UNHEARD: u8 = 7;

tagged! {
    /// The result of a forwarded proposal on the leader.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum ProposalResult {
        1 => Done((LogIndex, Outcome)),
        /// Definitely not applied, with one of the `NOT_DONE_...` codes.
        2 => NotDone(u8),
        /// Perhaps done.
        3 => Unknown(()),
    }
}

/// The first message of a snapshot transfer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotOffer {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) bytes: u64,
}

/// A piece of the snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
    pub(crate) last: bool,
}

tagged! {
    /// The receiver's response to the offer and to each chunk.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub(crate) enum SnapshotAnswer {
        /// Send the next chunk.
        1 => More(()),
        /// The snapshot is installed. Contains the receiver's vote.
        2 => Installed(Vote),
        /// The snapshot was not installed, and why.
        3 => Failed(String),
    }
}
