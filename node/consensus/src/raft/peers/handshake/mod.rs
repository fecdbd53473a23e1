//! The handshake between two nodes, over TLS. Both send a [`Hello`], prove that they hold the
//! common cluster secrets, and then check each other.
//!
//! A node is identified by three values: its node ID, its store's UUID, and its TLS key. A known ID
//! with a different UUID or key is rejected, because an empty disk under an old ID must not vote or
//! count toward a quorum, and the cluster secret alone does not grant membership (G1).

mod disk_check;

use super::distance::{EARTH_MS, slack_ms};
use super::known_peers::Announced;
use super::local::Local;
use super::tls::Secured;
use super::wire::{
    ConnectionKind, FRAME_MAX_BYTES, Frames, Hello, Needs, PeerVerdict, Proof, WireError, frames,
    receive, send, within,
};
use crate::machine::{self, TcpStream, lookup_host, prepare};
use curfew_crypto::secret::{PeerKey, SECRETS_MAX, SecretRing, hex};
use curfew_model::codec;
use curfew_model::domain::{ClusterId, NodeId, NodeKeyHash, StoreUuid};
use curfew_platform::random;
use disk_check::DiskCheck;
use futures::FutureExt as _;
use futures::future::select_ok;

const LAN_CONNECT_MS: u64 = 500;
const LAN_HANDSHAKE_MS: u64 = 1_000;
/// The connect timeout when the round-trip time is unknown.
pub(crate) const CONNECT_TIMEOUT_MS: u64 = LAN_CONNECT_MS + slack_ms(EARTH_MS);
/// The handshake timeout when the round-trip time is unknown.
pub(crate) const HANDSHAKE_TIMEOUT_MS: u64 = LAN_HANDSHAKE_MS + slack_ms(EARTH_MS);
/// Handshake rejections have no error code, so [`parse_rejection`] detects a removal by this text.
/// It is part of the protocol and must not change.
const WAS_REMOVED: &str = "was removed from the cluster";
/// A node stops serving if a rejection from a member's address contains this text. Released
/// versions match on it, so it must not change.
const WAS_REPLACED: &str = "was replaced after an entry that no member could apply";
/// The maximum number of IP addresses to try per host name.
const ADDRESSES_MAX: usize = 8;

pub(crate) struct ProvenPeer {
    pub(crate) frames: Frames,
    pub(crate) hello: Hello,
}

/// Connects to a node and performs the handshake. Rejections are recorded and logged.
///
/// # Errors
/// Fails if the node is unreachable, authentication fails, or either side rejects the other.
pub(crate) async fn dial(
    local: &Local,
    expected: Option<NodeId>,
    address: &str,
    connection_kind: ConnectionKind,
) -> Result<ProvenPeer, WireError> {
    if let Some(why) = local.contradiction.why() {
        return Err(WireError::Refused(why.to_owned()));
    }
    let addresses = expected.map_or_else(
        || vec![address.to_owned()],
        |id| local.addresses_of(id, address),
    );
    let attempts = addresses
        .iter()
        .map(|address| dial_at(local, expected, address, connection_kind).boxed());
    let dialled = select_ok(attempts).await.map(|(proven, _)| proven);
    let error = dialled.as_ref().err();
    if let Some(id) = expected {
        local.known_peers.note_dialled(id, error);
    }
    if let Some(why) = error.and_then(WireError::refusal) {
        local.warn_of_peer(address, why, "this node cannot connect to a peer");
    }
    dialled
}

/// Like [`dial`], but backs off after a failed attempt.
///
/// # Errors
/// Same as [`dial`].
pub(crate) async fn dial_member(
    local: &Local,
    id: NodeId,
    address: &str,
    connection_kind: ConnectionKind,
) -> Result<Frames, WireError> {
    if let Err(why) = local.backoff.attempt(id) {
        return Err(match local.known_peers.says_removed(id) {
            true => WireError::Removed(why),
            false => WireError::BackingOff(why),
        });
    }
    let dialled = dial(local, Some(id), address, connection_kind).await;
    dialled
        .map(|proven| proven.frames)
        .inspect_err(|error| local.backoff.note_failure(id, error.to_string()))
}

async fn dial_at(
    local: &Local,
    expected: Option<NodeId>,
    address: &str,
    connection_kind: ConnectionKind,
) -> Result<ProvenPeer, WireError> {
    let round_trip_ms = expected.and_then(|id| local.round_trips.ms_to(id));
    let slack_ms = slack_ms(round_trip_ms.unwrap_or(EARTH_MS));
    let stream = within(LAN_CONNECT_MS + slack_ms, connect(address)).await?;
    let encrypting = local.tls.connect(prepare(stream));
    let stream = within(LAN_HANDSHAKE_MS + slack_ms, encrypting).await?;
    // The node is responding, so use the longer timeout. Its latency may have increased, and pings
    // can't measure that until the handshake completes.
    within(
        HANDSHAKE_TIMEOUT_MS,
        initiate(local, expected, stream, connection_kind),
    )
    .await
}

/// Resolves the name each time, because a node may have moved. Uses the first address that accepts
/// the connection, because others may be unreachable.
pub(crate) async fn connect(address: &str) -> Result<TcpStream, WireError> {
    let found: Vec<_> = lookup_host(address).await?.take(ADDRESSES_MAX).collect();
    if found.is_empty() {
        return Err(WireError::Refused(format!("{address} has no IP address")));
    }
    Ok(
        select_ok(found.into_iter().map(|at| TcpStream::connect(at).boxed()))
            .await?
            .0,
    )
}

pub(crate) enum Dialler {
    /// A current or prospective member.
    Peer(Box<ProvenPeer>),
    /// A new node with an invitation.
    New(Box<Secured>),
}

/// Performs the handshake on an inbound connection.
///
/// # Errors
/// Fails if authentication fails or either side rejects the other.
pub(crate) async fn answer(local: &Local, stream: TcpStream) -> Result<Dialler, WireError> {
    let answered = async {
        let secured = local.tls.accept(prepare(stream)).await?;
        if secured.is_join {
            Ok(Dialler::New(Box::new(secured)))
        } else {
            respond(local, secured)
                .await
                .map(|proven| Dialler::Peer(Box::new(proven)))
        }
    };
    within(HANDSHAKE_TIMEOUT_MS, answered).await
}

async fn initiate(
    local: &Local,
    expected: Option<NodeId>,
    secured: Secured,
    connection_kind: ConnectionKind,
) -> Result<ProvenPeer, WireError> {
    let Secured {
        stream,
        key: shown,
        binding,
        ..
    } = secured;
    let mut frames = frames(stream);
    let mine = introduce(local, connection_kind);
    let sent = local.clock.boot();
    send(&mut frames, &mine).await?;
    let theirs: Hello = receive(&mut frames).await?;
    let round_trip_us = local.clock.boot().us_since(sent);
    let key = common_key(&local.secret, &mine, &theirs)?;
    check_key(&theirs, shown)?;
    let disks = DiskCheck::begin(local, theirs.node_id);
    let mut transcript = Transcript::new(&binding, &mine, &theirs);
    let proof: Proof = receive(&mut frames).await?;
    if !key.verify(&transcript.and(ANSWERS, &proof.needs), &proof.tag) {
        return Err(unproven(&theirs));
    }
    local.round_trips.note_first(theirs.node_id, round_trip_us);
    local.former_cluster.note_answer(&theirs);
    local.note_cluster(theirs.cluster, false);
    let needs = needed_secrets(local);
    let tag = key.prove(&transcript.and(DIALS, &needs));
    send(
        &mut frames,
        &Proof {
            needs: needs.clone(),
            tag,
        },
    )
    .await?;
    disks.exchange(&mut frames, &mine, &theirs).await?;
    if let PeerVerdict::Refused(why) = receive(&mut frames).await? {
        // The restored node at a member's address may have any node ID.
        if why.contains(WAS_REPLACED)
            && expected.is_some_and(|id| local.member(id).is_some())
            && let Some(successor) = theirs.cluster
        {
            local
                .contradiction
                .replaced_by(successor, "stop the new cluster");
        }
        return Err(refused_by_peer(&why));
    }
    if expected.is_some_and(|id| id != theirs.node_id) {
        return Err(WireError::Refused(format!(
            "another node, node {}, responds at this address",
            theirs.node_id
        )));
    }
    let facts = own_facts(local, needs);
    conclude(local, &facts, frames, theirs, &proof.needs).await
}

fn refused_by_peer(verdict: &str) -> WireError {
    let why = format!("the peer refused this node: {verdict}");
    if verdict.contains(WAS_REMOVED) {
        WireError::Removed(why)
    } else {
        WireError::Refused(why)
    }
}

async fn respond(local: &Local, secured: Secured) -> Result<ProvenPeer, WireError> {
    let Secured {
        stream,
        key: shown,
        binding,
        ..
    } = secured;
    let mut frames = frames(stream);
    let theirs: Hello = receive(&mut frames).await?;
    local.former_cluster.note_caller(&theirs);
    let mine = introduce(local, theirs.connection_kind);
    // Send the hello before any checks, so that the peer can determine why it is being rejected.
    send(&mut frames, &mine).await?;
    let key = common_key(&local.secret, &mine, &theirs)?;
    check_key(&theirs, shown)?;
    let disks = DiskCheck::begin(local, theirs.node_id);
    let mut transcript = Transcript::new(&binding, &theirs, &mine);
    let needs = needed_secrets(local);
    let tag = key.prove(&transcript.and(ANSWERS, &needs));
    send(
        &mut frames,
        &Proof {
            needs: needs.clone(),
            tag,
        },
    )
    .await?;
    let proof: Proof = receive(&mut frames).await?;
    if !key.verify(&transcript.and(DIALS, &proof.needs), &proof.tag) {
        return Err(unproven(&theirs));
    }
    local.note_cluster(theirs.cluster, false);
    disks.exchange(&mut frames, &mine, &theirs).await?;
    let facts = own_facts(local, needs);
    match check_peer(local, &facts, &theirs, &proof.needs).await {
        Ok(()) => send(&mut frames, &PeerVerdict::Welcome(())).await?,
        Err(why) => {
            send(&mut frames, &PeerVerdict::Refused(why.clone())).await?;
            return Err(WireError::Refused(why));
        }
    }
    conclude(local, &facts, frames, theirs, &proof.needs).await
}

/// Checks whether this node should accept the peer.
async fn check_peer(
    local: &Local,
    me: &Facts,
    theirs: &Hello,
    needs: &Needs,
) -> Result<(), String> {
    if let Some(why) = local.contradiction.why() {
        // The peer logs this message, so make clear which node "this node" refers to.
        return Err(format!(
            "node {} reports about itself: \"{why}\"",
            local.node_id()
        ));
    }
    if let Some(old) = theirs.cluster.filter(|id| local.replaces(*id)) {
        return Err(format!(
            "the cluster {old} was replaced by a restore or a recovery, or {WAS_REPLACED}"
        ));
    }
    evaluate(me, theirs, needs, known(local, theirs.node_id))?;
    local.admit_disk(theirs.node_id).await
}

/// Checks that the key in the hello matches the peer's TLS key.
fn check_key(peer: &Hello, shown: NodeKeyHash) -> Result<(), WireError> {
    if peer.key == shown {
        Ok(())
    } else {
        Err(WireError::Refused(format!(
            "node {} uses another TLS key than it says",
            peer.node_id
        )))
    }
}

fn unproven(peer: &Hello) -> WireError {
    WireError::Refused(format!(
        "node {} cannot prove that it has the cluster secrets",
        peer.node_id
    ))
}

/// Checks the peer, adopts its cluster if this node has none yet, and allows larger frames.
async fn conclude(
    local: &Local,
    me: &Facts,
    mut frames: Frames,
    theirs: Hello,
    needs: &Needs,
) -> Result<ProvenPeer, WireError> {
    check_peer(local, me, &theirs, needs)
        .await
        .map_err(WireError::Refused)?;
    adopt(local, &theirs).await?;
    local.backoff.note_reached(theirs.node_id);
    local.known_peers.note_announced(
        theirs.node_id,
        Announced {
            protocol: theirs.protocol,
            release: theirs.release.clone(),
            secret_ids: theirs.secret_ids.clone(),
        },
    );
    frames.codec_mut().set_max_frame_length(FRAME_MAX_BYTES);
    Ok(ProvenPeer {
        frames,
        hello: theirs,
    })
}

fn introduce(local: &Local, connection_kind: ConnectionKind) -> Hello {
    let mut configured: Vec<_> = local
        .settings
        .peers
        .iter()
        .map(|peer| (peer.node_id, peer.peer.clone()))
        .collect();
    configured.sort();
    Hello {
        protocol: local.protocol(),
        oldest_protocol: local.oldest_protocol(),
        release: local.release(),
        connection_kind,
        cluster: local.cluster_id(),
        node_id: local.node_id(),
        store_uuid: local.store_uuid(),
        key: local.tls.key(),
        nonce: random::bytes(),
        secret_ids: local.secret.ids(),
        empty: local.is_empty(),
        configured,
        members: local.members(),
    }
}

/// Returns the cluster secrets required by this node's copy of the keyring.
fn needed_secrets(local: &Local) -> Needs {
    let state = local.view.read();
    let mut secret_ids: Vec<_> = state
        .keyring()
        .keys
        .iter()
        .filter(|key| key.signs_or_will())
        .map(|key| key.wrapped.secret_id)
        .collect();
    secret_ids.sort_unstable();
    secret_ids.dedup();
    Needs {
        applied: state.last_applied(),
        secret_ids,
    }
}

/// Each side's proof has its own label, so that it can't be reflected back to the sender.
const ANSWERS: &[u8] = b"answers";
const DIALS: &[u8] = b"dials";

/// The handshake messages so far, in order. Tampering invalidates the proofs, so an attacker cannot
/// force a weaker secret by removing an ID from a hello.
struct Transcript(Vec<u8>);

impl Transcript {
    /// Starts with the TLS channel binding, so that a proof cannot be reused on another connection.
    fn new(binding: &[u8; 32], dialler: &Hello, answerer: &Hello) -> Self {
        let mut transcript = Self(Vec::new());
        transcript.add(binding);
        transcript.add(&codec::encode(dialler));
        transcript.add(&codec::encode(answerer));
        transcript
    }

    /// Appends one side's label and required secrets, and returns the bytes to authenticate.
    fn and(&mut self, side: &[u8], needs: &Needs) -> Vec<u8> {
        self.add(side);
        self.add(&codec::encode(needs));
        self.0.clone()
    }

    fn add(&mut self, part: &[u8]) {
        self.0.extend((part.len() as u64).to_be_bytes());
        self.0.extend(part);
    }
}

/// Derives the key that authenticates both sides. Fails if they have no protocol version or secret
/// in common.
fn common_key(ring: &SecretRing, mine: &Hello, theirs: &Hello) -> Result<PeerKey, WireError> {
    if theirs.protocol < mine.oldest_protocol || mine.protocol < theirs.oldest_protocol {
        let spoken = |hello: &Hello| format!("{} to {}", hello.oldest_protocol, hello.protocol);
        return Err(WireError::Refused(format!(
            "node {} speaks peer protocols {}, this node {}",
            theirs.node_id,
            spoken(theirs),
            spoken(mine)
        )));
    }
    if theirs.secret_ids.len() > SECRETS_MAX {
        return Err(WireError::Refused(format!(
            "node {} has more than {SECRETS_MAX} cluster secrets: remove the old ones",
            theirs.node_id
        )));
    }
    let none = || {
        WireError::Refused(format!(
            "node {} and this node have no cluster secret in common",
            theirs.node_id
        ))
    };
    ring.peer_key(&theirs.secret_ids).ok_or_else(none)
}

/// The local information that a peer's hello is checked against.
struct Facts {
    node_id: NodeId,
    store_uuid: StoreUuid,
    cluster: Option<ClusterId>,
    members: Vec<(NodeId, StoreUuid)>,
    secret_ids: Vec<[u8; 8]>,
    needs: Needs,
}

fn own_facts(local: &Local, needs: Needs) -> Facts {
    Facts {
        node_id: local.node_id(),
        store_uuid: local.store_uuid(),
        cluster: local.cluster_id(),
        members: local.members(),
        secret_ids: local.secret.ids(),
        needs,
    }
}

/// The membership's record of the node ID that a peer claims.
#[derive(Clone, Copy, Default)]
pub(crate) struct KnownMember {
    pub(crate) retired: bool,
    /// `None` if the member has only run releases that predate node keys.
    key: Option<NodeKeyHash>,
}

pub(crate) fn known(local: &Local, id: NodeId) -> KnownMember {
    // An uncommitted removal can still be overwritten, and the node can then become the leader.
    let committed_member = || local.committed_membership()?.get_node(&id).cloned();
    let member = local.member(id).or_else(committed_member);
    // A node ID is retired shortly before it is removed from the membership.
    let retired = member.is_none() && local.view.read().retired(id).is_some();
    KnownMember {
        retired,
        key: member.and_then(|member| member.key),
    }
}

/// Checks the peer's cluster, node ID, store, key, and secrets.
fn evaluate(me: &Facts, other: &Hello, needs: &Needs, known: KnownMember) -> Result<(), String> {
    if let (Some(mine), Some(theirs)) = (me.cluster, other.cluster)
        && mine != theirs
    {
        return Err(format!(
            "node {} belongs to cluster {theirs}, node {} to cluster {mine}: if one was restored, move the other's data directory aside \
             and run `curfew join`",
            other.node_id, me.node_id
        ));
    }
    if other.node_id == me.node_id && other.store_uuid == me.store_uuid {
        return Err(format!(
            "node {} has reached itself at the address of another node. If that node has moved, start it with its new address. If two machines \
             have copies of one data directory, stop one of them",
            me.node_id
        ));
    }
    if other.node_id == me.node_id {
        return Err(format!(
            "both nodes have the id {}: set another node.id on one of them",
            me.node_id
        ));
    }
    if known.retired {
        return Err(format!(
            "node {} {WAS_REMOVED}; an id is never used again, add the node under a new one",
            other.node_id
        ));
    }
    same_disk(&me.members, other.node_id, other.store_uuid)?;
    if known.key.is_some_and(|key| key != other.key) {
        return Err(format!(
            "node {0} has another key than the cluster knows: restore the file node.key of its data directory, or remove node {0} and add \
             this one under a new id",
            other.node_id
        ));
    }
    same_disk(&other.members, me.node_id, me.store_uuid)?;
    can_sign(me, other, needs)
}

/// Checks that both sides hold the secrets that wrap the signing keys. Only the newer keyring
/// counts, because a node that missed a rewrap must be able to connect and catch up.
fn can_sign(me: &Facts, other: &Hello, needs: &Needs) -> Result<(), String> {
    let present = if me.needs.applied >= needs.applied {
        &me.needs
    } else {
        needs
    };
    for (node, held) in [
        (other.node_id, &other.secret_ids),
        (me.node_id, &me.secret_ids),
    ] {
        if let Some(lacking) = present.secret_ids.iter().find(|id| !held.contains(id)) {
            return Err(format!(
                "node {node} lacks cluster secret {}, which wraps the signing keys",
                hex(lacking)
            ));
        }
    }
    Ok(())
}

fn same_disk(members: &[(NodeId, StoreUuid)], id: NodeId, disk: StoreUuid) -> Result<(), String> {
    match members.iter().find(|(member, _)| *member == id) {
        Some((_, known)) if *known != disk => Err(format!(
            "the cluster knows node {id} with store {known}, but its data directory now holds store {disk}: remove node {id}, and add this one under a new id"
        )),
        _ => Ok(()),
    }
}

/// Adopts an authenticated peer's cluster ID if its membership includes this node and store.
async fn adopt(local: &Local, other: &Hello) -> Result<(), WireError> {
    let (None, Some(cluster)) = (local.cluster_id(), other.cluster) else {
        return Ok(());
    };
    if !other
        .members
        .contains(&(local.node_id(), local.store_uuid()))
    {
        return Ok(());
    }
    let identity = local.store.identity.clone();
    let written = machine::spawn_blocking(move || identity.set_cluster_id(cluster)).await;
    written.map_err(|error| WireError::Refused(error.to_string()))??;
    tracing::info!(%cluster, from = other.node_id, "adopted the cluster");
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

    fn needing(applied: LogIndex, secret_ids: &[[u8; 8]]) -> Needs {
        Needs {
            applied,
            secret_ids: secret_ids.to_vec(),
        }
    }

    fn me() -> Facts {
        let members = vec![(1, DISK_1), (2, DISK_2)];
        Facts {
            node_id: 1,
            store_uuid: DISK_1,
            cluster: Some(CLUSTER),
            members,
            secret_ids: vec![OLD],
            needs: needing(7, &[OLD]),
        }
    }

    const BINDING: [u8; 32] = [7; 32];
    const KEY_2: NodeKeyHash = NodeKeyHash([2; 32]);

    fn evaluate(me: &Facts, other: &Hello, known: KnownMember) -> Result<(), String> {
        super::evaluate(me, other, &needing(7, &[OLD]), known)
    }

    fn node_2() -> Hello {
        Hello {
            protocol: PROTOCOL,
            oldest_protocol: OLDEST_PROTOCOL,
            release: "0.2.0".to_owned(),
            connection_kind: ConnectionKind::Calls(()),
            cluster: Some(CLUSTER),
            node_id: 2,
            store_uuid: DISK_2,
            key: KEY_2,
            nonce: [0; 32],
            secret_ids: vec![OLD],
            empty: false,
            configured: vec![],
            members: vec![(1, DISK_1), (2, DISK_2)],
        }
    }

    #[test]
    fn g1_known_id_on_another_disk_is_refused() {
        assert_eq!(evaluate(&me(), &node_2(), KnownMember::default()), Ok(()));
        let wiped = Hello {
            store_uuid: OTHER_DISK,
            cluster: None,
            members: vec![],
            empty: true,
            ..node_2()
        };
        assert!(
            evaluate(&me(), &wiped, KnownMember::default())
                .is_err_and(|why| why.contains("under a new id"))
        );
        let wiped_me = Facts {
            store_uuid: OTHER_DISK,
            cluster: None,
            members: vec![],
            ..me()
        };
        assert!(
            evaluate(&wiped_me, &node_2(), KnownMember::default())
                .is_err_and(|why| why.contains("under a new id"))
        );
    }

    #[test]
    fn foreign_duplicate_and_removed_nodes_are_refused() {
        assert!(
            evaluate(
                &me(),
                &Hello {
                    cluster: Some(ClusterId(8)),
                    ..node_2()
                },
                KnownMember::default()
            )
            .is_err()
        );
        let refused =
            |other: Hello| evaluate(&me(), &other, KnownMember::default()).expect_err("refused");
        assert!(
            refused(Hello {
                node_id: 1,
                ..node_2()
            })
            .contains("set another node.id")
        );
        assert!(
            refused(Hello {
                node_id: 1,
                store_uuid: DISK_1,
                ..node_2()
            })
            .contains("has reached itself")
        );
        assert!(
            refused(Hello {
                node_id: 1,
                cluster: Some(ClusterId(8)),
                ..node_2()
            })
            .contains("belongs to cluster")
        );
        assert!(
            evaluate(
                &me(),
                &node_2(),
                KnownMember {
                    retired: true,
                    key: None
                }
            )
            .is_err()
        );
    }

    #[test]
    fn g1_member_is_known_by_its_key() {
        let known = |key| KnownMember {
            retired: false,
            key: Some(key),
        };
        assert_eq!(evaluate(&me(), &node_2(), known(KEY_2)), Ok(()));
        let refused =
            evaluate(&me(), &node_2(), known(NodeKeyHash([9; 32]))).expect_err("another key");
        assert!(refused.contains("node.key"), "{refused}");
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

    fn hello_of(ring: &SecretRing, node_id: NodeId) -> Hello {
        Hello {
            secret_ids: ring.ids(),
            node_id,
            nonce: [u8::try_from(node_id).expect("small"); 32],
            ..node_2()
        }
    }

    #[test]
    fn refusal_names_missing_secret_or_protocol() {
        let (one, other) = (ring(&[1]), ring(&[2, 3]));
        let (mine, theirs) = (hello_of(&one, 1), hello_of(&other, 2));
        let refused = |theirs: &Hello| {
            common_key(&one, &mine, theirs)
                .expect_err("refused")
                .to_string()
        };
        assert_eq!(
            refused(&theirs),
            "node 2 and this node have no cluster secret in common"
        );
        let (older, newer) = (
            Hello {
                protocol: 5,
                oldest_protocol: 1,
                ..node_2()
            },
            Hello {
                protocol: PROTOCOL + 2,
                oldest_protocol: PROTOCOL + 1,
                ..node_2()
            },
        );
        assert_eq!(
            refused(&older),
            format!("node 2 speaks peer protocols 1 to 5, this node 13 to {PROTOCOL}")
        );
        assert_eq!(
            refused(&newer),
            format!(
                "node 2 speaks peer protocols {} to {}, this node 13 to {PROTOCOL}",
                PROTOCOL + 1,
                PROTOCOL + 2
            )
        );
        let next = Hello {
            protocol: PROTOCOL + 1,
            oldest_protocol: PROTOCOL,
            ..hello_of(&one, 2)
        };
        assert!(
            common_key(&one, &mine, &next).is_ok(),
            "the next release speaks this one's protocol too"
        );
        assert!(
            refused(&Hello {
                secret_ids: vec![[9; 8]; 9],
                ..node_2()
            })
            .contains("more than 8")
        );
        assert!(
            common_key(&ring(&[1, 2]), &mine, &theirs).is_ok(),
            "one in common is enough"
        );
    }

    #[test]
    fn refusal_names_node_without_the_wrapping_secret() {
        let evaluated =
            |mine: &[[u8; 8]], my_needs: Needs, theirs: &[[u8; 8]], their_needs: Needs| {
                let me = Facts {
                    secret_ids: mine.to_vec(),
                    needs: my_needs,
                    ..me()
                };
                super::evaluate(
                    &me,
                    &Hello {
                        secret_ids: theirs.to_vec(),
                        ..node_2()
                    },
                    &their_needs,
                    KnownMember::default(),
                )
            };
        let lacks = |node: u64, id: &[u8; 8]| {
            Err(format!(
                "node {node} lacks cluster secret {}, which wraps the signing keys",
                hex(id)
            ))
        };
        // A new secret is being rolled out.
        assert_eq!(
            evaluated(&[OLD], needing(7, &[OLD]), &[OLD, NEW], needing(7, &[OLD])),
            Ok(())
        );
        // The old secret was removed too early on one of the nodes.
        assert_eq!(
            evaluated(&[OLD, NEW], needing(7, &[OLD]), &[NEW], needing(7, &[OLD])),
            lacks(2, &OLD)
        );
        assert_eq!(
            evaluated(&[NEW], needing(7, &[OLD]), &[OLD, NEW], needing(7, &[OLD])),
            lacks(1, &OLD)
        );
        // A node that missed a rewrap can connect to nodes that no longer have the old secret.
        assert_eq!(
            evaluated(&[NEW], needing(9, &[NEW]), &[NEW, OLD], needing(7, &[OLD])),
            Ok(())
        );
        assert_eq!(
            evaluated(&[NEW, OLD], needing(7, &[OLD]), &[NEW], needing(9, &[NEW])),
            Ok(())
        );
        assert_eq!(
            evaluated(&[NEW], needing(9, &[NEW]), &[OLD, NEW], needing(0, &[])),
            Ok(()),
            "a new node"
        );
        assert_eq!(
            evaluated(&[OLD], needing(0, &[]), &[NEW, OLD], needing(9, &[NEW])),
            lacks(1, &NEW)
        );
    }

    #[test]
    fn proof_is_bound_to_transcript_and_side() {
        let (strong, both) = (ring(&[1]), ring(&[1, 2]));
        let (dialler, answerer) = (hello_of(&both, 1), hello_of(&both, 2));
        let key = common_key(&both, &dialler, &answerer).expect("the same ring");
        let needs = needing(7, &strong.ids());
        let answered =
            key.prove(&Transcript::new(&BINDING, &dialler, &answerer).and(ANSWERS, &needs));
        assert!(key.verify(
            &Transcript::new(&BINDING, &dialler, &answerer).and(ANSWERS, &needs),
            &answered
        ));
        // Reflected: a relay returns a proof to its sender, as the other side's proof.
        assert!(!key.verify(
            &Transcript::new(&BINDING, &dialler, &answerer).and(DIALS, &needs),
            &answered
        ));
        assert!(!key.verify(
            &Transcript::new(&BINDING, &answerer, &dialler).and(ANSWERS, &needs),
            &answered
        ));
        // Downgraded: a relay removes an ID from a hello, leaving only a leaked secret.
        let weaker = Hello {
            secret_ids: strong.ids(),
            ..dialler.clone()
        };
        let leaked = common_key(&strong, &answerer, &weaker).expect("one in common");
        let forged =
            leaked.prove(&Transcript::new(&BINDING, &weaker, &answerer).and(ANSWERS, &needs));
        assert!(!key.verify(
            &Transcript::new(&BINDING, &dialler, &answerer).and(ANSWERS, &needs),
            &forged
        ));
        // Relayed: the same messages on another TLS connection.
        assert!(!key.verify(
            &Transcript::new(&[8; 32], &dialler, &answerer).and(ANSWERS, &needs),
            &answered
        ));
        // Replayed: the proof is reused with a different nonce or different required secrets.
        let again = Hello {
            nonce: [9; 32],
            ..dialler.clone()
        };
        assert!(!key.verify(
            &Transcript::new(&BINDING, &again, &answerer).and(ANSWERS, &needs),
            &answered
        ));
        assert!(!key.verify(
            &Transcript::new(&BINDING, &dialler, &answerer).and(ANSWERS, &needing(7, &[])),
            &answered
        ));
        // The initiator's proof also covers the responder's required secrets.
        let mut transcript = Transcript::new(&BINDING, &dialler, &answerer);
        let _ = transcript.and(ANSWERS, &needs);
        let dialled = key.prove(&transcript.and(DIALS, &needs));
        let mut other = Transcript::new(&BINDING, &dialler, &answerer);
        let _ = other.and(ANSWERS, &needing(8, &[]));
        assert!(!key.verify(&other.and(DIALS, &needs), &dialled));
    }

    #[test]
    fn verdict_of_released_peers_names_a_removal() {
        let removed = "node 3 was removed from the cluster; an id is never used again, add the node under a new one";
        assert!(matches!(refused_by_peer(removed), WireError::Removed(_)));
        let other = refused_by_peer("both nodes have the id 3");
        assert!(matches!(other, WireError::Refused(_)));
    }
}
