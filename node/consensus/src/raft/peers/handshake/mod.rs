//! The handshake between two nodes, over TLS. Both send a [`Hello`], prove that they hold the
//! common cluster secrets, and then check each other.
//!
//! A node is identified by three values: its node ID, its store's UUID, and its TLS key. A known ID
//! with a different UUID or key is rejected, because an empty disk under an old ID must not vote or
//! count toward a quorum, and the cluster secret alone does not grant membership (G1).

mod copy_check;
mod disk_check;
mod outdated_peer;

use super::known_peers::PeerInfo;
use super::latency::{WORST_CASE_RTT_MS, extra_timeout_ms};
use super::local_node::LocalNode;
use super::tls::TlsConnection;
use super::wire::rejection::{PeerRejection, RejectionCode};
use super::wire::{
    ConnectionKind, FRAME_MAX_BYTES, FramedStream, HandshakeResult, Hello, Proof, RequiredSecrets,
    WireError, into_framed, receive, send, with_timeout,
};
use crate::machine::{self, TcpStream, lookup_host, prepare};
use curfew_crypto::secret::{PeerKey, SECRETS_MAX, SecretRing, hex};
use curfew_model::codec;
use curfew_model::domain::{ClusterId, Fence, NodeId, NodeKeyHash, StoreUuid};
use curfew_platform::random;
use disk_check::DiskCheck;
use futures::FutureExt as _;
use futures::future::select_ok;
use std::sync::atomic::Ordering;

const LAN_CONNECT_TIMEOUT_MS: u64 = 500;
const LAN_HANDSHAKE_TIMEOUT_MS: u64 = 1_000;
/// The connect timeout when the round-trip time is unknown.
pub(crate) const CONNECT_TIMEOUT_MS: u64 =
    LAN_CONNECT_TIMEOUT_MS + extra_timeout_ms(WORST_CASE_RTT_MS);
/// The handshake timeout when the round-trip time is unknown.
pub(crate) const HANDSHAKE_TIMEOUT_MS: u64 =
    LAN_HANDSHAKE_TIMEOUT_MS + extra_timeout_ms(WORST_CASE_RTT_MS);
/// The maximum number of IP addresses to try per host name.
const ADDRESSES_MAX: usize = 8;

pub(crate) struct AuthenticatedPeer {
    pub(crate) frames: FramedStream,
    pub(crate) hello: Hello,
}

/// Connects to a node and performs the handshake. Rejections are recorded and logged.
pub(crate) async fn dial(
    local: &LocalNode,
    expected_id: Option<NodeId>,
    address: &str,
    connection_kind: ConnectionKind,
) -> Result<AuthenticatedPeer, WireError> {
    if let Some(reason) = local.consistency.stop_reason() {
        return Err(WireError::Rejected(reason.to_owned()));
    }
    let addresses = expected_id.map_or_else(
        || vec![address.to_owned()],
        |id| local.candidate_addresses(id, address),
    );
    let attempts = addresses
        .iter()
        .map(|address| dial_address(local, expected_id, address, connection_kind).boxed());
    let result = select_ok(attempts).await.map(|(peer, _)| peer);
    let error = result.as_ref().err();
    if let Some(id) = expected_id {
        local.known_peers.record_dial_result(id, error);
    }
    let is_expected = matches!(error, Some(WireError::SameId(..)));
    if let Some(reason) = error
        .and_then(WireError::rejection_reason)
        .filter(|_| !is_expected)
    {
        local.warn_throttled(address, reason, "this node cannot connect to a peer");
    }
    result
}

/// Like [`dial`], but backs off after a failed attempt.
pub(crate) async fn dial_member(
    local: &LocalNode,
    id: NodeId,
    address: &str,
    connection_kind: ConnectionKind,
) -> Result<FramedStream, WireError> {
    Ok(dial_with_backoff(local, id, address, connection_kind)
        .await?
        .frames)
}

/// Like [`dial_member`], but also returns the member's hello.
pub(crate) async fn dial_with_backoff(
    local: &LocalNode,
    id: NodeId,
    address: &str,
    connection_kind: ConnectionKind,
) -> Result<AuthenticatedPeer, WireError> {
    if let Err(not_due) = local.backoff.begin_attempt(id) {
        return Err(if local.known_peers.has_reported_removal(id) {
            WireError::Removed(not_due.last_error)
        } else {
            WireError::BackingOff(not_due.last_error)
        });
    }
    let result = dial(local, Some(id), address, connection_kind).await;
    result.inspect_err(|error| local.backoff.record_failure(id, error.to_string()))
}

/// Like [`dial`], but tries exactly this address and logs nothing.
pub(crate) async fn dial_address(
    local: &LocalNode,
    expected_id: Option<NodeId>,
    address: &str,
    connection_kind: ConnectionKind,
) -> Result<AuthenticatedPeer, WireError> {
    let round_trip_ms = expected_id.and_then(|id| local.round_trips.rtt_ms(id));
    let extra_ms = extra_timeout_ms(round_trip_ms.unwrap_or(WORST_CASE_RTT_MS));
    let stream = with_timeout(LAN_CONNECT_TIMEOUT_MS + extra_ms, connect(address)).await?;
    let tls_handshake = local.tls.connect(prepare(stream));
    let stream = with_timeout(LAN_HANDSHAKE_TIMEOUT_MS + extra_ms, tls_handshake).await?;
    // The node is responding, so use the longer timeout. Its latency may have increased, and pings
    // can't measure that until the handshake completes.
    with_timeout(
        HANDSHAKE_TIMEOUT_MS,
        initiate(local, expected_id, stream, connection_kind),
    )
    .await
}

/// Resolves the name each time, because a node may have moved. Uses the first address that accepts
/// the connection, because others may be unreachable.
pub(crate) async fn connect(address: &str) -> Result<TcpStream, WireError> {
    let resolved: Vec<_> = lookup_host(address).await?.take(ADDRESSES_MAX).collect();
    if resolved.is_empty() {
        return Err(std::io::Error::other(format!("{address} has no IP address")).into());
    }
    Ok(select_ok(
        resolved
            .into_iter()
            .map(|addr| TcpStream::connect(addr).boxed()),
    )
    .await?
    .0)
}

pub(crate) enum InboundConnection {
    /// A current or prospective member.
    Peer(Box<AuthenticatedPeer>),
    /// A new node with an invitation.
    Join(Box<TlsConnection>),
}

/// Performs the handshake on an inbound connection.
pub(crate) async fn accept(
    local: &LocalNode,
    stream: TcpStream,
) -> Result<InboundConnection, WireError> {
    let handshake = async {
        let connection = local.tls.accept(prepare(stream)).await?;
        if connection.is_join {
            Ok(InboundConnection::Join(Box::new(connection)))
        } else {
            respond(local, connection)
                .await
                .map(|peer| InboundConnection::Peer(Box::new(peer)))
        }
    };
    with_timeout(HANDSHAKE_TIMEOUT_MS, handshake).await
}

async fn initiate(
    local: &LocalNode,
    expected_id: Option<NodeId>,
    connection: TlsConnection,
    connection_kind: ConnectionKind,
) -> Result<AuthenticatedPeer, WireError> {
    let TlsConnection {
        stream,
        peer_key_hash: tls_key_hash,
        binding,
        ..
    } = connection;
    let seeks_original = expected_id == Some(local.node_id());
    if seeks_original && tls_key_hash != local.tls.key_hash() {
        return Err(WireError::Rejected(
            "another node has this address".to_owned(),
        ));
    }
    let mut frames = into_framed(stream);
    let local_hello = build_hello(local, connection_kind);
    let sent_at = local.clock.boot();
    send(&mut frames, &local_hello).await?;
    let peer_hello: Hello = receive(&mut frames).await?;
    // A new node replays old memberships, in which another node may have had its address.
    let is_harmless = seeks_original
        || local.member(local.node_id()).is_none()
        || expected_id.and_then(|id| local.member(id)).is_none();
    if peer_hello.nonce.starts_with(&local.process) && is_harmless {
        return Err(WireError::ReachedSelf);
    }
    let round_trip_us = local.clock.boot().us_since(sent_at);
    let key = derive_shared_key(&local.secret, &local_hello, &peer_hello)?;
    check_key(&peer_hello, tls_key_hash)?;
    let disk_check = DiskCheck::begin(local, peer_hello.node_id);
    let mut transcript = Transcript::new(&binding, &local_hello, &peer_hello);
    let proof: Proof = receive(&mut frames).await?;
    if !key.verify(
        &transcript.append_proof_input(RESPONDER_LABEL, &proof.required_secrets),
        &proof.tag,
    ) {
        return Err(authentication_error(&peer_hello));
    }
    local
        .round_trips
        .record_initial(peer_hello.node_id, round_trip_us);
    local.former_cluster.record_authenticated(&peer_hello);
    // A node that has stopped serving lists no members.
    local.record_peer_cluster(
        peer_hello
            .cluster
            .filter(|_| !peer_hello.members.is_empty()),
        false,
    );
    let required_secrets = local_required_secrets(local);
    let tag = key.prove(&transcript.append_proof_input(INITIATOR_LABEL, &required_secrets));
    send(
        &mut frames,
        &Proof {
            required_secrets: required_secrets.clone(),
            tag,
        },
    )
    .await?;
    if let Some(HandshakeResult::Rejected(reason) | HandshakeResult::Copied(reason)) = disk_check
        .exchange(&mut frames, &local_hello, &peer_hello)
        .await?
    {
        return Err(WireError::Rejected(reason));
    }
    handle_result(local, expected_id, &peer_hello, receive(&mut frames).await?)?;
    if expected_id.is_some_and(|id| id != peer_hello.node_id) {
        let other = if peer_hello.is_empty {
            "a node with an empty data directory".to_owned()
        } else {
            format!("another node, node {},", peer_hello.node_id)
        };
        return Err(WireError::Rejected(format!(
            "{other} responds at this address"
        )));
    }
    let identity = local_identity(local, required_secrets);
    finish_handshake(
        local,
        &identity,
        frames,
        peer_hello,
        &proof.required_secrets,
    )
    .await
}

/// Fails if the responder rejected this node, and stops the node if the reason requires that.
fn handle_result(
    local: &LocalNode,
    expected_id: Option<NodeId>,
    peer: &Hello,
    result: HandshakeResult,
) -> Result<(), WireError> {
    let PeerRejection { code, message } = match result {
        HandshakeResult::Accepted => return Ok(()),
        HandshakeResult::Coded(rejection) => rejection,
        HandshakeResult::Rejected(reason) => RejectionCode::Other.with(reason),
        HandshakeResult::Fenced((reason, Fence::RolledBack(point))) => {
            local.consistency.record_rolled_back_peer(
                peer.node_id,
                point,
                &local.other_voters(),
                &local.view,
            );
            RejectionCode::Other.with(reason)
        }
        HandshakeResult::Fenced((reason, fence)) => {
            local.consistency.fence(fence);
            RejectionCode::Other.with(reason)
        }
        HandshakeResult::Copied(reason) => {
            // A copy would say the same about its original, so a serving node believes only the
            // process at its own recorded address.
            let is_serving = local.holders.is_serving(local.clock.boot());
            if expected_id == Some(peer.node_id) && (peer.node_id == local.node_id() || !is_serving)
            {
                local.consistency.fence(Fence::Copied);
            }
            RejectionCode::Other.with(reason)
        }
    };
    match (
        code,
        expected_id.and_then(|id| local.member(id)),
        peer.cluster,
    ) {
        // The restored node at a member's address may have any node ID.
        (RejectionCode::ClusterReplaced, Some(_), Some(successor)) => {
            local.consistency.fence(Fence::Replaced(successor));
        }
        (RejectionCode::SenderIsStoppedCopy, Some(member), _) => local.holders.record_refused_copy(
            format!("a copy was started at {}", member.peer),
            local.clock.boot(),
        ),
        (RejectionCode::Removed, ..) => {
            local.was_removed.store(true, Ordering::Relaxed);
            return Err(WireError::Removed(format!(
                "the peer refused this node: {message}"
            )));
        }
        _ => {}
    }
    let rejection = code.with(format!("the peer refused this node: {message}"));
    Err(to_wire_error(local, peer, rejection))
}

fn to_wire_error(local: &LocalNode, peer: &Hello, rejection: PeerRejection) -> WireError {
    match rejection.code {
        RejectionCode::SameId if peer.is_empty || local.is_empty() => {
            WireError::SameId(rejection.message, Box::new(peer.clone()))
        }
        _ => WireError::Rejected(rejection.message),
    }
}

async fn respond(
    local: &LocalNode,
    connection: TlsConnection,
) -> Result<AuthenticatedPeer, WireError> {
    let TlsConnection {
        stream,
        peer_key_hash: tls_key_hash,
        binding,
        ..
    } = connection;
    let mut frames = into_framed(stream);
    let peer_hello: Hello = receive(&mut frames).await?;
    local.former_cluster.record_inbound(&peer_hello);
    let mut local_hello = build_hello(local, peer_hello.connection_kind);
    if outdated_peer::can_be_told(&peer_hello) {
        local_hello.oldest_protocol = peer_hello.protocol;
    }
    // Send the hello before any checks, so that the peer can determine why it is being rejected.
    send(&mut frames, &local_hello).await?;
    let key = derive_shared_key(&local.secret, &local_hello, &peer_hello)?;
    check_key(&peer_hello, tls_key_hash)?;
    let disk_check = DiskCheck::begin(local, peer_hello.node_id);
    let mut transcript = Transcript::new(&binding, &peer_hello, &local_hello);
    let required_secrets = local_required_secrets(local);
    let tag = key.prove(&transcript.append_proof_input(RESPONDER_LABEL, &required_secrets));
    send(
        &mut frames,
        &Proof {
            required_secrets: required_secrets.clone(),
            tag,
        },
    )
    .await?;
    let proof: Proof = receive(&mut frames).await?;
    if !key.verify(
        &transcript.append_proof_input(INITIATOR_LABEL, &proof.required_secrets),
        &proof.tag,
    ) {
        return Err(authentication_error(&peer_hello));
    }
    if let Some(reason) = outdated_peer::describe(&local_hello, &peer_hello) {
        outdated_peer::reject(local, &mut frames, reason.clone()).await?;
        return Err(WireError::Rejected(reason));
    }
    local.record_peer_cluster(peer_hello.cluster, false);
    local.former_cluster.record_authenticated(&peer_hello);
    let rejection = disk_check
        .exchange(&mut frames, &local_hello, &peer_hello)
        .await?;
    if let Some(result @ (HandshakeResult::Rejected(reason) | HandshakeResult::Copied(reason))) =
        &rejection
    {
        send(&mut frames, result).await?;
        return Err(WireError::Rejected(reason.clone()));
    }
    let identity = local_identity(local, required_secrets);
    match check_peer(local, &identity, &peer_hello, &proof.required_secrets).await {
        Ok(()) => send(&mut frames, &HandshakeResult::Accepted).await?,
        Err(rejection) => {
            let shares_fence = peer_hello.cluster == local.cluster_id();
            let result = match local.consistency.current_fence() {
                Some(fence) if shares_fence && fence != Fence::Copied => {
                    HandshakeResult::Fenced((rejection.message.clone(), fence))
                }
                _ => HandshakeResult::Coded(rejection.clone()),
            };
            send(&mut frames, &result).await?;
            return Err(to_wire_error(local, &peer_hello, rejection));
        }
    }
    finish_handshake(
        local,
        &identity,
        frames,
        peer_hello,
        &proof.required_secrets,
    )
    .await
}

/// Checks whether this node should accept the peer.
async fn check_peer(
    local: &LocalNode,
    identity: &LocalIdentity,
    peer_hello: &Hello,
    required_secrets: &RequiredSecrets,
) -> Result<(), PeerRejection> {
    if local.consistency.current_fence() == Some(Fence::Copied) {
        // This names no node, because the copy has the ID of a healthy one.
        return Err(RejectionCode::SenderIsStoppedCopy.with(
            "the node at this address is a copy and has stopped serving: on that machine, move the data directory aside and join as a new node",
        ));
    }
    if let Some(reason) = local.consistency.stop_reason() {
        // The peer logs this message, so make clear which node "this node" refers to.
        return Err(RejectionCode::Other.with(format!(
            "node {} reports about itself: \"{reason}\"",
            local.node_id()
        )));
    }
    if let Some(old) = peer_hello.cluster.filter(|id| local.replaces(*id)) {
        return Err(RejectionCode::ClusterReplaced.with(format!(
            "the cluster {old} was replaced by a restore or a recovery, or was replaced after an entry that no member could apply"
        )));
    }
    check_identity(
        identity,
        peer_hello,
        required_secrets,
        lookup_member(local, peer_hello.node_id),
    )?;
    local.check_peer_disk(peer_hello.node_id).await
}

/// Checks that the key in the hello matches the peer's TLS key.
fn check_key(peer: &Hello, tls_key_hash: NodeKeyHash) -> Result<(), WireError> {
    if peer.key == tls_key_hash {
        Ok(())
    } else {
        Err(WireError::Rejected(format!(
            "node {} uses another TLS key than it says",
            peer.node_id
        )))
    }
}

fn authentication_error(peer: &Hello) -> WireError {
    WireError::Rejected(format!(
        "node {} cannot prove that it has the cluster secrets",
        peer.node_id
    ))
}

/// Checks the peer, adopts its cluster if this node has none yet, and allows larger frames.
async fn finish_handshake(
    local: &LocalNode,
    identity: &LocalIdentity,
    mut frames: FramedStream,
    peer_hello: Hello,
    required_secrets: &RequiredSecrets,
) -> Result<AuthenticatedPeer, WireError> {
    check_peer(local, identity, &peer_hello, required_secrets)
        .await
        .map_err(|rejection| to_wire_error(local, &peer_hello, rejection))?;
    adopt_cluster(local, &peer_hello).await?;
    local.backoff.reset(peer_hello.node_id);
    local.known_peers.record_info(
        peer_hello.node_id,
        PeerInfo {
            protocol: peer_hello.protocol,
            release: peer_hello.release.clone(),
            secret_ids: peer_hello.secret_ids.clone(),
        },
    );
    frames.codec_mut().set_max_frame_length(FRAME_MAX_BYTES);
    Ok(AuthenticatedPeer {
        frames,
        hello: peer_hello,
    })
}

fn build_hello(local: &LocalNode, connection_kind: ConnectionKind) -> Hello {
    let mut configured_peers: Vec<_> = local
        .settings
        .peers
        .iter()
        .map(|peer| (peer.node_id, peer.peer.clone()))
        .collect();
    configured_peers.extend(local.discovered_peers.load().iter().cloned());
    configured_peers.sort();
    let mut nonce: [u8; 32] = random::bytes();
    nonce[..local.process.len()].copy_from_slice(&local.process);
    Hello {
        protocol: local.protocol(),
        oldest_protocol: local.oldest_protocol(),
        release: local.release(),
        connection_kind,
        cluster: local.cluster_id(),
        node_id: local.node_id(),
        store_uuid: local.store_uuid(),
        key: local.tls.key_hash(),
        nonce,
        secret_ids: local.secret.ids(),
        is_empty: local.is_empty(),
        configured_peers,
        members: local.members(),
    }
}

/// Returns the cluster secrets required by this node's copy of the keyring.
fn local_required_secrets(local: &LocalNode) -> RequiredSecrets {
    let state = local.view.read();
    let mut secret_ids: Vec<_> = state
        .keyring()
        .keys
        .iter()
        .filter(|key| key.is_signing_or_next())
        .map(|key| key.wrapped.secret_id)
        .collect();
    secret_ids.sort_unstable();
    secret_ids.dedup();
    RequiredSecrets {
        applied: state.last_applied(),
        secret_ids,
    }
}

/// Each side's proof has its own label, so that it can't be reflected back to the sender.
const RESPONDER_LABEL: &[u8] = b"answers";
const INITIATOR_LABEL: &[u8] = b"dials";

/// The handshake messages so far, in order. Tampering invalidates the proofs, so an attacker cannot
/// force a weaker secret by removing an ID from a hello.
struct Transcript(Vec<u8>);

impl Transcript {
    /// Starts with the TLS channel binding, so that a proof cannot be reused on another connection.
    fn new(binding: &[u8; 32], initiator: &Hello, responder: &Hello) -> Self {
        let mut transcript = Self(Vec::new());
        transcript.add(binding);
        transcript.add(&codec::encode(initiator));
        transcript.add(&codec::encode(responder));
        transcript
    }

    /// Appends one side's label and required secrets, and returns the bytes to authenticate.
    fn append_proof_input(&mut self, label: &[u8], required_secrets: &RequiredSecrets) -> Vec<u8> {
        self.add(label);
        self.add(&codec::encode(required_secrets));
        self.0.clone()
    }

    fn add(&mut self, part: &[u8]) {
        self.0.extend((part.len() as u64).to_be_bytes());
        self.0.extend(part);
    }
}

/// Derives the key that authenticates both sides. Fails if they have no protocol version or secret
/// in common.
fn derive_shared_key(
    ring: &SecretRing,
    local_hello: &Hello,
    peer_hello: &Hello,
) -> Result<PeerKey, WireError> {
    if peer_hello.protocol < local_hello.oldest_protocol
        || local_hello.protocol < peer_hello.oldest_protocol
    {
        let version_range =
            |hello: &Hello| format!("{} to {}", hello.oldest_protocol, hello.protocol);
        let reason = outdated_peer::describe(local_hello, peer_hello).unwrap_or_else(|| {
            format!(
                "node {} speaks peer protocols {}, this node {}: upgrade the older node",
                peer_hello.node_id,
                version_range(peer_hello),
                version_range(local_hello)
            )
        });
        return Err(WireError::Rejected(reason));
    }
    if peer_hello.secret_ids.len() > SECRETS_MAX {
        return Err(WireError::Rejected(format!(
            "node {} has more than {SECRETS_MAX} cluster secrets: remove the old ones",
            peer_hello.node_id
        )));
    }
    let no_common_secret = || {
        WireError::Rejected(format!(
            "node {} and this node have no cluster secret in common",
            peer_hello.node_id
        ))
    };
    ring.peer_key(&peer_hello.secret_ids)
        .ok_or_else(no_common_secret)
}

/// The local information that a peer's hello is checked against.
struct LocalIdentity {
    node_id: NodeId,
    store_uuid: StoreUuid,
    cluster: Option<ClusterId>,
    members: Vec<(NodeId, StoreUuid)>,
    secret_ids: Vec<[u8; 8]>,
    required_secrets: RequiredSecrets,
}

fn local_identity(local: &LocalNode, required_secrets: RequiredSecrets) -> LocalIdentity {
    LocalIdentity {
        node_id: local.node_id(),
        store_uuid: local.store_uuid(),
        cluster: local.cluster_id(),
        members: local.members(),
        secret_ids: local.secret.ids(),
        required_secrets,
    }
}

/// The membership's record of the node ID that a peer claims.
#[derive(Clone, Copy, Default)]
pub(crate) struct KnownMember {
    pub(crate) is_retired: bool,
    /// `None` until the member has announced its key.
    key: Option<NodeKeyHash>,
}

pub(crate) fn lookup_member(local: &LocalNode, id: NodeId) -> KnownMember {
    // An uncommitted removal can still be overwritten, and the node can then become the leader.
    let committed_member = || local.committed_membership()?.get_node(&id).cloned();
    let member = local.member(id).or_else(committed_member);
    // A node ID is retired shortly before it is removed from the membership.
    let is_retired = member.is_none() && local.view.read().retired_store_uuid(id).is_some();
    KnownMember {
        is_retired,
        key: member.and_then(|member| member.key),
    }
}

/// Checks the peer's cluster, node ID, store, key, and secrets.
fn check_identity(
    identity: &LocalIdentity,
    peer: &Hello,
    required_secrets: &RequiredSecrets,
    member: KnownMember,
) -> Result<(), PeerRejection> {
    if let (Some(local_cluster), Some(peer_cluster)) = (identity.cluster, peer.cluster)
        && local_cluster != peer_cluster
    {
        return Err(RejectionCode::Other.with(format!(
            "node {} belongs to cluster {peer_cluster}, node {} to cluster {local_cluster}: if one was restored, move the other's data directory aside \
             and run `curfew join`",
            peer.node_id, identity.node_id
        )));
    }
    if peer.node_id == identity.node_id && peer.store_uuid == identity.store_uuid {
        return Err(RejectionCode::Other.with(format!(
            "node {} has reached itself at the address of another node. If that node has moved, start it with its new address. If two machines \
             have copies of one data directory, stop one of them",
            identity.node_id
        )));
    }
    if peer.node_id == identity.node_id {
        return Err(RejectionCode::SameId.with(format!(
            "both nodes have the id {}: set another node.id on one of them, unless it is about to join under a new id",
            identity.node_id
        )));
    }
    if member.is_retired {
        return Err(RejectionCode::Removed.with(format!(
            "node {} was removed from the cluster; an id is never used again. To bring the machine back, move its data directory aside and join it as a new node",
            peer.node_id
        )));
    }
    check_store_uuid(&identity.members, peer.node_id, peer.store_uuid)?;
    if member.key.is_some_and(|key| key != peer.key) {
        return Err(RejectionCode::Other.with(format!(
            "node {0} has another key than the cluster knows: restore the file node.key of its data directory, or remove node {0} and add \
             this one under a new id",
            peer.node_id
        )));
    }
    check_store_uuid(&peer.members, identity.node_id, identity.store_uuid)?;
    check_required_secrets(identity, peer, required_secrets)
}

/// Checks that both sides hold the secrets that wrap the signing keys. Only the newer keyring
/// counts, because a node that missed a rewrap must be able to connect and catch up.
fn check_required_secrets(
    identity: &LocalIdentity,
    peer: &Hello,
    required_secrets: &RequiredSecrets,
) -> Result<(), PeerRejection> {
    let newest = if identity.required_secrets.applied >= required_secrets.applied {
        &identity.required_secrets
    } else {
        required_secrets
    };
    for (node, secret_ids) in [
        (peer.node_id, &peer.secret_ids),
        (identity.node_id, &identity.secret_ids),
    ] {
        if let Some(missing) = newest.secret_ids.iter().find(|id| !secret_ids.contains(id)) {
            return Err(RejectionCode::Other.with(format!(
                "node {node} lacks cluster secret {}, which wraps the signing keys",
                hex(missing)
            )));
        }
    }
    Ok(())
}

fn check_store_uuid(
    members: &[(NodeId, StoreUuid)],
    id: NodeId,
    actual: StoreUuid,
) -> Result<(), PeerRejection> {
    match members.iter().find(|(member, _)| *member == id) {
        Some((_, expected)) if *expected != actual => Err(RejectionCode::Other.with(format!(
            "a node with store {actual} calls itself node {id}, but the cluster knows node {id} with store {expected}. This is normal for an empty node, which must join under a new id"
        ))),
        _ => Ok(()),
    }
}

/// Adopts an authenticated peer's cluster ID if its membership includes this node and store.
async fn adopt_cluster(local: &LocalNode, peer: &Hello) -> Result<(), WireError> {
    let (None, Some(cluster)) = (local.cluster_id(), peer.cluster) else {
        return Ok(());
    };
    if !peer
        .members
        .contains(&(local.node_id(), local.store_uuid()))
    {
        return Ok(());
    }
    let identity = local.store.identity.clone();
    let result = machine::spawn_blocking(move || identity.set_cluster_id(cluster)).await;
    result.map_err(|error| WireError::Rejected(error.to_string()))??;
    tracing::info!(%cluster, from = peer.node_id, "adopted the cluster");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::peers::wire::{OLDEST_PROTOCOL, PROTOCOL};
    use curfew_crypto::secret::ClusterSecret;
    use curfew_model::domain::LogIndex;

    const CLUSTER: ClusterId = ClusterId(7);
    const DISK_1: StoreUuid = StoreUuid([1; 16]);
    const DISK_2: StoreUuid = StoreUuid([2; 16]);
    const OTHER_DISK: StoreUuid = StoreUuid([9; 16]);

    const OLD: [u8; 8] = [1; 8];
    const NEW: [u8; 8] = [2; 8];

    fn requires(applied: LogIndex, secret_ids: &[[u8; 8]]) -> RequiredSecrets {
        RequiredSecrets {
            applied,
            secret_ids: secret_ids.to_vec(),
        }
    }

    fn node_1() -> LocalIdentity {
        let members = vec![(1, DISK_1), (2, DISK_2)];
        LocalIdentity {
            node_id: 1,
            store_uuid: DISK_1,
            cluster: Some(CLUSTER),
            members,
            secret_ids: vec![OLD],
            required_secrets: requires(7, &[OLD]),
        }
    }

    const BINDING: [u8; 32] = [7; 32];
    const KEY_2: NodeKeyHash = NodeKeyHash([2; 32]);

    fn check_hello(
        identity: &LocalIdentity,
        peer: &Hello,
        member: KnownMember,
    ) -> Result<(), String> {
        super::check_identity(identity, peer, &requires(7, &[OLD]), member)
            .map_err(|rejection| rejection.message)
    }

    fn node_2() -> Hello {
        Hello {
            protocol: PROTOCOL,
            oldest_protocol: OLDEST_PROTOCOL,
            release: "0.2.0".to_owned(),
            connection_kind: ConnectionKind::Calls,
            cluster: Some(CLUSTER),
            node_id: 2,
            store_uuid: DISK_2,
            key: KEY_2,
            nonce: [0; 32],
            secret_ids: vec![OLD],
            is_empty: false,
            configured_peers: vec![],
            members: vec![(1, DISK_1), (2, DISK_2)],
        }
    }

    #[test]
    fn known_node_id_with_different_store_is_rejected() {
        assert_eq!(
            check_hello(&node_1(), &node_2(), KnownMember::default()),
            Ok(())
        );
        let wiped_peer = Hello {
            store_uuid: OTHER_DISK,
            cluster: None,
            members: vec![],
            is_empty: true,
            ..node_2()
        };
        assert!(
            check_hello(&node_1(), &wiped_peer, KnownMember::default())
                .is_err_and(|reason| reason.contains("under a new id"))
        );
        let wiped_local = LocalIdentity {
            store_uuid: OTHER_DISK,
            cluster: None,
            members: vec![],
            ..node_1()
        };
        assert!(
            check_hello(&wiped_local, &node_2(), KnownMember::default())
                .is_err_and(|reason| reason.contains("under a new id"))
        );
    }

    #[test]
    fn foreign_duplicate_and_removed_nodes_are_rejected() {
        assert!(
            check_hello(
                &node_1(),
                &Hello {
                    cluster: Some(ClusterId(8)),
                    ..node_2()
                },
                KnownMember::default()
            )
            .is_err()
        );
        let rejection =
            |peer: Hello| check_hello(&node_1(), &peer, KnownMember::default()).unwrap_err();
        assert!(
            rejection(Hello {
                node_id: 1,
                ..node_2()
            })
            .contains("set another node.id")
        );
        assert!(
            rejection(Hello {
                node_id: 1,
                store_uuid: DISK_1,
                ..node_2()
            })
            .contains("has reached itself")
        );
        assert!(
            rejection(Hello {
                node_id: 1,
                cluster: Some(ClusterId(8)),
                ..node_2()
            })
            .contains("belongs to cluster")
        );
        assert!(
            check_hello(
                &node_1(),
                &node_2(),
                KnownMember {
                    is_retired: true,
                    key: None
                }
            )
            .is_err()
        );
    }

    #[test]
    fn member_with_different_key_is_rejected() {
        let member_with_key = |key| KnownMember {
            is_retired: false,
            key: Some(key),
        };
        assert_eq!(
            check_hello(&node_1(), &node_2(), member_with_key(KEY_2)),
            Ok(())
        );
        let error = check_hello(&node_1(), &node_2(), member_with_key(NodeKeyHash([9; 32])))
            .expect_err("another key");
        assert!(error.contains("node.key"), "{error}");
        // The key in the hello must match the peer's TLS key.
        assert!(
            check_key(&node_2(), KEY_2).is_ok()
                && check_key(&node_2(), NodeKeyHash([9; 32])).is_err()
        );
    }

    /// Builds a ring with one secret for each byte, filled with that byte.
    fn ring(bytes: &[u8]) -> SecretRing {
        SecretRing::new(
            bytes
                .iter()
                .map(|byte| ClusterSecret::from_bytes(&[*byte; 32]).expect("long enough"))
                .collect(),
        )
        .expect("a ring")
    }

    fn hello_with_secrets(ring: &SecretRing, node_id: NodeId) -> Hello {
        Hello {
            secret_ids: ring.ids(),
            node_id,
            nonce: [u8::try_from(node_id).expect("small"); 32],
            ..node_2()
        }
    }

    #[test]
    fn peer_without_common_secret_or_protocol_is_rejected() {
        let local_ring = ring(&[1]);
        let peer_ring = ring(&[2, 3]);
        let local_hello = hello_with_secrets(&local_ring, 1);
        let peer_hello = hello_with_secrets(&peer_ring, 2);
        let rejection = |peer_hello: &Hello| {
            derive_shared_key(&local_ring, &local_hello, peer_hello)
                .unwrap_err()
                .to_string()
        };
        assert_eq!(
            rejection(&peer_hello),
            "node 2 and this node have no cluster secret in common"
        );
        let older = Hello {
            protocol: OLDEST_PROTOCOL - 1,
            oldest_protocol: 13,
            ..node_2()
        };
        let newer = Hello {
            protocol: PROTOCOL + 2,
            oldest_protocol: PROTOCOL + 1,
            ..node_2()
        };
        assert!(rejection(&older).ends_with(
            "upgrade every node to 0.7.0 first, or stop all nodes and start them with the new binary"
        ));
        assert_eq!(
            rejection(&newer),
            format!(
                "node 2 speaks peer protocols {} to {}, this node {OLDEST_PROTOCOL} to {PROTOCOL}: upgrade the older node",
                PROTOCOL + 1,
                PROTOCOL + 2
            )
        );
        let next = Hello {
            protocol: PROTOCOL + 1,
            oldest_protocol: PROTOCOL,
            ..hello_with_secrets(&local_ring, 2)
        };
        assert!(
            derive_shared_key(&local_ring, &local_hello, &next).is_ok(),
            "the next release is compatible"
        );
        assert!(
            rejection(&Hello {
                secret_ids: vec![[9; 8]; 9],
                ..node_2()
            })
            .contains("more than 8")
        );
        assert!(
            derive_shared_key(&ring(&[1, 2]), &local_hello, &peer_hello).is_ok(),
            "one shared secret is enough"
        );
    }

    #[test]
    fn rejection_identifies_node_missing_the_wrapping_secret() {
        let check = |local_ids: &[[u8; 8]],
                     local_required: RequiredSecrets,
                     peer_ids: &[[u8; 8]],
                     peer_required: RequiredSecrets| {
            let identity = LocalIdentity {
                secret_ids: local_ids.to_vec(),
                required_secrets: local_required,
                ..node_1()
            };
            super::check_identity(
                &identity,
                &Hello {
                    secret_ids: peer_ids.to_vec(),
                    ..node_2()
                },
                &peer_required,
                KnownMember::default(),
            )
        };
        let missing_secret = |node: u64, id: &[u8; 8]| {
            Err(RejectionCode::Other.with(format!(
                "node {node} lacks cluster secret {}, which wraps the signing keys",
                hex(id)
            )))
        };
        // A new secret is being rolled out.
        assert_eq!(
            check(
                &[OLD],
                requires(7, &[OLD]),
                &[OLD, NEW],
                requires(7, &[OLD])
            ),
            Ok(())
        );
        // The old secret was removed too early on one of the nodes.
        assert_eq!(
            check(
                &[OLD, NEW],
                requires(7, &[OLD]),
                &[NEW],
                requires(7, &[OLD])
            ),
            missing_secret(2, &OLD)
        );
        assert_eq!(
            check(
                &[NEW],
                requires(7, &[OLD]),
                &[OLD, NEW],
                requires(7, &[OLD])
            ),
            missing_secret(1, &OLD)
        );
        // A node that missed a rewrap can connect to nodes that no longer have the old secret.
        assert_eq!(
            check(
                &[NEW],
                requires(9, &[NEW]),
                &[NEW, OLD],
                requires(7, &[OLD])
            ),
            Ok(())
        );
        assert_eq!(
            check(
                &[NEW, OLD],
                requires(7, &[OLD]),
                &[NEW],
                requires(9, &[NEW])
            ),
            Ok(())
        );
        assert_eq!(
            check(&[NEW], requires(9, &[NEW]), &[OLD, NEW], requires(0, &[])),
            Ok(()),
            "a new node"
        );
        assert_eq!(
            check(&[OLD], requires(0, &[]), &[NEW, OLD], requires(9, &[NEW])),
            missing_secret(1, &NEW)
        );
    }

    #[test]
    fn proof_is_bound_to_transcript_and_side() {
        let first_only = ring(&[1]);
        let both = ring(&[1, 2]);
        let initiator = hello_with_secrets(&both, 1);
        let responder = hello_with_secrets(&both, 2);
        let key = derive_shared_key(&both, &initiator, &responder).expect("the same ring");
        let required = requires(7, &first_only.ids());
        let responder_proof = key.prove(
            &Transcript::new(&BINDING, &initiator, &responder)
                .append_proof_input(RESPONDER_LABEL, &required),
        );
        assert!(
            key.verify(
                &Transcript::new(&BINDING, &initiator, &responder)
                    .append_proof_input(RESPONDER_LABEL, &required),
                &responder_proof
            )
        );
        // Reflected: a relay returns a proof to its sender, as the other side's proof.
        assert!(
            !key.verify(
                &Transcript::new(&BINDING, &initiator, &responder)
                    .append_proof_input(INITIATOR_LABEL, &required),
                &responder_proof
            )
        );
        assert!(
            !key.verify(
                &Transcript::new(&BINDING, &responder, &initiator)
                    .append_proof_input(RESPONDER_LABEL, &required),
                &responder_proof
            )
        );
        // Downgraded: a relay removes an ID from a hello, leaving only a leaked secret.
        let downgraded = Hello {
            secret_ids: first_only.ids(),
            ..initiator.clone()
        };
        let leaked_key =
            derive_shared_key(&first_only, &responder, &downgraded).expect("a shared secret");
        let forged = leaked_key.prove(
            &Transcript::new(&BINDING, &downgraded, &responder)
                .append_proof_input(RESPONDER_LABEL, &required),
        );
        assert!(
            !key.verify(
                &Transcript::new(&BINDING, &initiator, &responder)
                    .append_proof_input(RESPONDER_LABEL, &required),
                &forged
            )
        );
        // Relayed: the same messages on another TLS connection.
        assert!(
            !key.verify(
                &Transcript::new(&[8; 32], &initiator, &responder)
                    .append_proof_input(RESPONDER_LABEL, &required),
                &responder_proof
            )
        );
        // Replayed: the proof is reused with a different nonce or different required secrets.
        let new_hello = Hello {
            nonce: [9; 32],
            ..initiator.clone()
        };
        assert!(
            !key.verify(
                &Transcript::new(&BINDING, &new_hello, &responder)
                    .append_proof_input(RESPONDER_LABEL, &required),
                &responder_proof
            )
        );
        assert!(
            !key.verify(
                &Transcript::new(&BINDING, &initiator, &responder)
                    .append_proof_input(RESPONDER_LABEL, &requires(7, &[])),
                &responder_proof
            )
        );
        // The initiator's proof also covers the responder's required secrets.
        let mut transcript = Transcript::new(&BINDING, &initiator, &responder);
        let _ = transcript.append_proof_input(RESPONDER_LABEL, &required);
        let initiator_proof = key.prove(&transcript.append_proof_input(INITIATOR_LABEL, &required));
        let mut tampered = Transcript::new(&BINDING, &initiator, &responder);
        let _ = tampered.append_proof_input(RESPONDER_LABEL, &requires(8, &[]));
        assert!(!key.verify(
            &tampered.append_proof_input(INITIATOR_LABEL, &required),
            &initiator_proof
        ));
    }
}
