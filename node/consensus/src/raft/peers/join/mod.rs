//! The protocol by which a new node redeems an invitation with a member, over TLS on the peer port.
//!
//! The member first proves that it knows the hash of the invitation's secret, and the new node then
//! sends the secret. The proof is bound to the TLS connection, so a relay between the two learns
//! nothing. The new node receives its ID, the cluster secrets, and the settings that it inherits.
//!
//! One invitation always exists, and is derived from the cluster secret and the root API key's
//! hash. Backups contain that hash, so a node that uses this invitation must also send the key.

pub(crate) mod invitation_code;

use super::handshake::{CONNECT_TIMEOUT_MS, HANDSHAKE_TIMEOUT_MS, connect};
use super::local_node::{LocalNode, RELEASE, RootKey};
use super::tls::{NodeKey, Tls, TlsConnection};
use super::wire::rejection::{PeerRejection, RejectionCode};
use super::wire::{
    FRAME_MAX_BYTES, FramedStream, InheritedSettings, InvitedNode, WireError, into_framed, receive,
    send, with_timeout,
};
use crate::machine::{BoundListener, TcpListener, prepare};
use crate::raft::engine::level_gate::{PREVIOUS_RELEASE, upgrade_advice};
use aws_lc_rs::hmac;
use bytes::Bytes;
use curfew_crypto::tokens::{hash_api_key, keys_equal};
use curfew_model::codec;
use curfew_model::domain::{ClusterId, InvitationId, NodeId, NodeKeyHash, SecretHash, StoreUuid};
use curfew_model::tagged;
use curfew_platform::clock::wait::{Deadline, sleep};
use futures::SinkExt as _;
use invitation_code::{InvitationCode, hash_secret};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// How long a member may take to admit a new node, including the reachability check and the
/// membership change.
const ADMISSION_TIMEOUT_MS: u64 = 20_000;
/// How long a new node retries while no member is reachable.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new node retries while members respond but cannot admit it, such as during an
/// election.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY_MS: u64 = 500;
/// The domain separation label for the member's proof.
const PROOF_LABEL: &[u8] = b"curfew join v1";
/// The releases whose peer protocol is too old.
const OUTDATED_RELEASES: [&str; 6] = ["0.1.", "0.2.", "0.3.", "0.4.", "0.5.", "0.6."];

/// The new node's first message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct JoinRequest {
    cluster: ClusterId,
    invitation: InvitationId,
    release: String,
}

tagged! {
    #[derive(Clone, PartialEq, Eq, Debug)]
    enum JoinResponse {
        /// A rejection that every release can read.
        2 => Rejected(String),
        /// The member does not know the invitation; another member may.
        3 => Unknown,
        /// The proof that the member knows the invitation.
        4 => Proof(([u8; 32], JoinPreview)),
        /// A rejection that the new node may have to act on.
        5 => Coded(PeerRejection),
    }
}

/// What a new node needs to check its own settings before it uses up the invitation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JoinPreview {
    pub inherited: InheritedSettings,
    pub secret_ids: Vec<[u8; 8]>,
}

/// Returns why the new node could not start as a member of the previewed cluster.
pub type JoinPreflight = Arc<dyn Fn(&JoinPreview) -> Result<(), Box<dyn Error>> + Send + Sync>;

/// Sent by the new node after it has verified the member's proof.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AdmissionRequest {
    secret: [u8; 32],
    store_uuid: StoreUuid,
    peer: String,
    api: String,
}

tagged! {
    /// The response to an [`AdmissionRequest`]. On success, [`InheritedSettings`] follows in a
    /// separate message.
    #[derive(Clone, PartialEq, Eq)]
    pub(crate) enum AdmissionResponse {
        1 => Admitted(JoinGrant),
        2 => Rejected(String),
        3 => RetryLater(String),
        /// A rejection that the new node may have to act on.
        4 => Coded(PeerRejection),
    }
}

/// The identity and configuration that a new node receives.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinGrant {
    pub node_id: NodeId,
    /// The cluster secrets. The first secret wraps keys.
    pub secrets: Vec<Vec<u8>>,
    /// The peer addresses of the other members.
    pub members: Vec<String>,
    /// The settings inherited from the admitting member. They are sent in a separate message.
    #[serde(skip)]
    pub inherited: InheritedSettings,
}

fn compute_proof(hash: &SecretHash, binding: &[u8; 32]) -> hmac::Tag {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &hash.0);
    hmac::sign(&key, &[PROOF_LABEL, binding].concat())
}

/// If `id` is the root API key's invitation, returns the hashes of its secret and of that key.
pub(crate) fn root_invitation(
    local: &LocalNode,
    id: InvitationId,
) -> Option<(SecretHash, SecretHash)> {
    let key_hash = *local.view.read().root_key()?;
    let mut secrets = local.secret.admission_secrets_for(&key_hash.0).into_iter();
    let invitation = secrets.find(|secret| secret.id == id.0)?;
    Some((hash_secret(&invitation.secret), key_hash))
}

/// A connection from an invited node that is waiting for the admission decision.
pub(crate) struct PendingJoin {
    frames: FramedStream,
    pub(crate) node: InvitedNode,
}

/// Runs the member's side of the mutual authentication. Returns `None` after sending a rejection.
pub(crate) async fn authenticate(
    local: &LocalNode,
    connection: TlsConnection,
) -> Result<Option<PendingJoin>, WireError> {
    let TlsConnection {
        stream,
        peer_key_hash,
        binding,
        ..
    } = connection;
    let mut frames = into_framed(stream);
    let JoinRequest {
        cluster,
        invitation,
        release,
    } = receive(&mut frames).await?;
    if OUTDATED_RELEASES.iter().any(|old| release.starts_with(old)) {
        let reason = format!("this release is too old for the cluster: install Curfew {RELEASE}");
        return send(&mut frames, &JoinResponse::Rejected(reason))
            .await
            .map(|()| None);
    }
    let local_cluster = local.cluster_id();
    if local_cluster != Some(cluster) {
        let (code, description) = match local_cluster {
            Some(local_cluster) => (RejectionCode::Other, format!("cluster {local_cluster}")),
            None => (
                RejectionCode::SenderHasNoCluster,
                "no cluster yet".to_owned(),
            ),
        };
        let reason = format!(
            "node {} belongs to {description}, and the invitation is from cluster {cluster}",
            local.node_id()
        );
        let response = JoinResponse::Coded(code.with(reason));
        return send(&mut frames, &response).await.map(|()| None);
    }
    let (root_hash, root_key_hash) = root_invitation(local, invitation).unzip();
    let Some(hash) = local
        .view
        .read()
        .invitation(invitation)
        .map(|invitation| invitation.hash)
        .or(root_hash)
    else {
        return send(&mut frames, &JoinResponse::Unknown)
            .await
            .map(|()| None);
    };
    let proof = compute_proof(&hash, &binding)
        .as_ref()
        .try_into()
        .expect("HMAC-SHA256 has 32 bytes");
    let preview = JoinPreview {
        inherited: local.settings.inherited,
        secret_ids: local.secret.ids(),
    };
    send(&mut frames, &JoinResponse::Proof((proof, preview))).await?;
    let AdmissionRequest {
        secret,
        store_uuid,
        peer,
        api,
    } = receive(&mut frames).await?;
    let has_required_key = match root_key_hash {
        Some(expected) => keys_equal(
            &hash_api_key(&receive::<String>(&mut frames).await?),
            &expected,
        ),
        None => true,
    };
    if hash_secret(&secret) != hash || !has_required_key {
        return send(
            &mut frames,
            &AdmissionResponse::Rejected("the secret of the invitation is wrong".to_owned()),
        )
        .await
        .map(|()| None);
    }
    frames.codec_mut().set_max_frame_length(FRAME_MAX_BYTES);
    Ok(Some(PendingJoin {
        frames,
        node: InvitedNode {
            invitation,
            store_uuid,
            key: peer_key_hash,
            peer,
            api,
        },
    }))
}

impl PendingJoin {
    pub(crate) async fn respond(mut self, local: &LocalNode, response: &AdmissionResponse) {
        let peer = &self.node.peer;
        match response {
            AdmissionResponse::Admitted(grant) => {
                tracing::info!(node = grant.node_id, peer, "a new node has joined")
            }
            AdmissionResponse::Rejected(reason)
            | AdmissionResponse::RetryLater(reason)
            | AdmissionResponse::Coded(PeerRejection {
                message: reason, ..
            }) => local.warn_throttled(peer, reason, "a new node was not admitted"),
        }
        if let Err(error) = response.send(&mut self.frames).await {
            local.warn_throttled(
                peer,
                &error.to_string(),
                "the decision did not reach the new node, which will ask again",
            );
        }
    }
}

impl AdmissionResponse {
    /// Sends the response and the inherited settings in a single write, so the new node gets both
    /// or neither.
    async fn send(&self, frames: &mut FramedStream) -> Result<(), WireError> {
        let Self::Admitted(grant) = self else {
            return send(frames, self).await;
        };
        frames.feed(Bytes::from(codec::encode(self))).await?;
        send(frames, &grant.inherited).await
    }

    /// Admits the node if the membership contains its store ID.
    pub(crate) fn from_membership(local: &LocalNode, store_uuid: StoreUuid) -> Self {
        let Some(membership) = local.effective_membership() else {
            return Self::RetryLater("the node is starting".to_owned());
        };
        let Some(node_id) = membership
            .nodes()
            .find(|(_, member)| member.store_uuid == store_uuid)
            .map(|(id, _)| *id)
        else {
            return Self::Rejected("the cluster has removed the new node again".to_owned());
        };
        let members = membership
            .nodes()
            .filter(|(id, _)| **id != node_id)
            .map(|(_, member)| member.peer.clone())
            .collect();
        Self::Admitted(JoinGrant {
            node_id,
            secrets: local.secret.reveal(),
            members,
            inherited: local.settings.inherited,
        })
    }
}

/// The details that a node sends when it requests admission.
pub(crate) struct JoinCandidate {
    /// Set if the invitation is the root API key's.
    pub(crate) root_key: Option<RootKey>,
    pub(crate) store_uuid: StoreUuid,
    /// The advertised peer address.
    pub(crate) peer: String,
    /// The advertised API address.
    pub(crate) api: String,
    pub(crate) preflight: Option<JoinPreflight>,
}

/// A node that wants to join.
pub struct NewNode {
    pub key: NodeKey,
    pub store_uuid: StoreUuid,
    /// The advertised peer address.
    pub peer: String,
    /// The advertised API address.
    pub api: String,
    pub preflight: Option<JoinPreflight>,
}

/// An operator-facing message that explains why a node could not join.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct JoinError(String);

/// Tries the members listed in the invitation repeatedly until one admits this node.
///
/// `peer_listener` must accept connections to `node.peer`, because the leader checks that the
/// address is reachable.
pub async fn join(
    code: &InvitationCode,
    node: &NewNode,
    peer_listener: BoundListener,
) -> Result<JoinGrant, JoinError> {
    let tls = Arc::new(Tls::new(&node.key).map_err(|error| JoinError(error.to_string()))?);
    peer_listener
        .set_nonblocking(true)
        .map_err(|error| JoinError(error.to_string()))?;
    let listener =
        TcpListener::from_std(peer_listener).map_err(|error| JoinError(error.to_string()))?;
    let candidate = JoinCandidate {
        root_key: None,
        store_uuid: node.store_uuid,
        peer: node.peer.clone(),
        api: node.api.clone(),
        preflight: node.preflight.clone(),
    };
    tokio::select! {
        result = join_with_retry(code, &candidate, &tls) => result,
        () = accept_probes(&tls, &listener) => Err(JoinError("the peer listener stopped".to_owned())),
    }
}

/// Accepts the leader's reachability probes. The TLS handshake proves this node's identity.
async fn accept_probes(tls: &Arc<Tls>, listener: &TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let tls = tls.clone();
                tokio::spawn(async move {
                    let _ = with_timeout(HANDSHAKE_TIMEOUT_MS, tls.accept(prepare(stream))).await;
                });
            }
            Err(_) => sleep(Duration::from_millis(RETRY_DELAY_MS)).await,
        }
    }
}

/// The outcome of a join attempt with one member.
enum JoinOutcome {
    Admitted(JoinGrant),
    Rejected(PeerRejection),
    RetryLater(String),
    UnknownInvitation,
}

/// Tries each member once. Returns `None` if the invitation does not exist yet or no member is
/// reachable.
pub(crate) async fn try_join_once(
    code: &InvitationCode,
    node: &JoinCandidate,
    tls: &Tls,
) -> Result<Option<JoinGrant>, PeerRejection> {
    let mut result = Ok(None);
    for address in &code.addresses {
        match request_admission(code, node, tls, address).await {
            Ok(JoinOutcome::Admitted(grant)) => return Ok(Some(grant)),
            // After a recovery, other nodes may be empty too, so try the next address.
            Ok(JoinOutcome::Rejected(rejection))
                if rejection.code == RejectionCode::SenderHasNoCluster => {}
            Ok(JoinOutcome::Rejected(rejection)) => result = Err(rejection),
            Ok(JoinOutcome::RetryLater(reason)) => {
                result = result.and(Err(RejectionCode::Other.with(reason)));
            }
            Ok(JoinOutcome::UnknownInvitation) | Err(_) => {}
        }
    }
    result
}

async fn join_with_retry(
    code: &InvitationCode,
    node: &JoinCandidate,
    tls: &Tls,
) -> Result<JoinGrant, JoinError> {
    let unreachable_deadline = Deadline::after(UNREACHABLE_TIMEOUT);
    let join_deadline = Deadline::after(JOIN_TIMEOUT);
    let mut last_reason = String::new();
    loop {
        let mut errors = Vec::new();
        let mut has_responded = false;
        let mut is_unknown = false;
        for address in &code.addresses {
            match request_admission(code, node, tls, address).await {
                Ok(JoinOutcome::Admitted(grant)) => return Ok(grant),
                Ok(JoinOutcome::Rejected(rejection)) => return Err(JoinError(rejection.message)),
                Ok(JoinOutcome::RetryLater(reason)) => {
                    has_responded = true;
                    errors.push(format!("{address}: {reason}"));
                }
                Ok(JoinOutcome::UnknownInvitation) => is_unknown = true,
                Err(error) => errors.push(format!("{address}: {error}")),
            }
        }
        if is_unknown && !has_responded && unreachable_deadline.has_passed() {
            return Err(JoinError(
                "the cluster does not recognize this invitation: it was revoked, or it expired more than a day ago. Create a new one".to_owned(),
            ));
        }
        let reason = errors.join("; ");
        if !is_unknown && !has_responded && unreachable_deadline.has_passed() {
            let remedy = "open that port between the machines, or create a new invitation if the cluster has moved";
            return Err(JoinError(format!(
                "no member of the cluster can be reached ({reason}): {remedy}"
            )));
        }
        if join_deadline.has_passed() {
            return Err(JoinError(format!(
                "the cluster cannot admit a node right now ({reason}): check that it has a leader, then run this command again"
            )));
        }
        if !reason.is_empty() && reason != last_reason {
            tracing::info!(reason = %reason, "the cluster has not responded yet; retrying");
            last_reason = reason;
        }
        sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
    }
}

async fn request_admission(
    code: &InvitationCode,
    node: &JoinCandidate,
    tls: &Tls,
    address: &str,
) -> Result<JoinOutcome, WireError> {
    let stream = with_timeout(CONNECT_TIMEOUT_MS, connect(address)).await?;
    let TlsConnection {
        stream,
        binding,
        is_join,
        ..
    } = with_timeout(HANDSHAKE_TIMEOUT_MS, tls.connect_to_join(prepare(stream))).await?;
    if !is_join {
        return Ok(JoinOutcome::Rejected(RejectionCode::Other.with(format!(
            "{address} runs a release before {PREVIOUS_RELEASE}: {}",
            upgrade_advice()
        ))));
    }
    let mut frames = into_framed(stream);
    let exchange = async {
        send(
            &mut frames,
            &JoinRequest {
                cluster: code.cluster,
                invitation: code.id,
                release: RELEASE.to_owned(),
            },
        )
        .await?;
        receive::<JoinResponse>(&mut frames).await
    };
    let (proof, preview) = match with_timeout(HANDSHAKE_TIMEOUT_MS, exchange).await? {
        JoinResponse::Coded(rejection) => return Ok(JoinOutcome::Rejected(rejection)),
        JoinResponse::Rejected(reason) => {
            return Ok(JoinOutcome::Rejected(RejectionCode::Other.with(reason)));
        }
        JoinResponse::Unknown => return Ok(JoinOutcome::UnknownInvitation),
        JoinResponse::Proof(proof) => proof,
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, &code.hash().0);
    if hmac::verify(&key, &[PROOF_LABEL, &binding].concat(), &proof).is_err() {
        return Ok(JoinOutcome::Rejected(RejectionCode::Other.with(format!(
            "{address} does not know the invitation: another program or another cluster uses this address"
))));
    }
    if let Some(preflight) = &node.preflight
        && let Err(reason) = preflight(&preview)
    {
        let reason = format!("{reason}. The invitation was not used");
        return Ok(JoinOutcome::Rejected(RejectionCode::Other.with(reason)));
    }
    frames.codec_mut().set_max_frame_length(FRAME_MAX_BYTES);
    let request = AdmissionRequest {
        secret: code.secret,
        store_uuid: node.store_uuid,
        peer: node.peer.clone(),
        api: node.api.clone(),
    };
    send(&mut frames, &request).await?;
    if let Some(RootKey(key)) = &node.root_key {
        send(&mut frames, key).await?;
    }
    Ok(
        match with_timeout(
            ADMISSION_TIMEOUT_MS,
            receive::<AdmissionResponse>(&mut frames),
        )
        .await?
        {
            AdmissionResponse::Admitted(grant) => JoinOutcome::Admitted(JoinGrant {
                inherited: with_timeout(HANDSHAKE_TIMEOUT_MS, receive(&mut frames)).await?,
                ..grant
            }),
            AdmissionResponse::Coded(rejection) => JoinOutcome::Rejected(rejection),
            AdmissionResponse::Rejected(reason) => {
                JoinOutcome::Rejected(RejectionCode::Other.with(reason))
            }
            AdmissionResponse::RetryLater(reason) => JoinOutcome::RetryLater(reason),
        },
    )
}

/// Checks that the node with this key responds at an address.
pub(crate) async fn check_address(
    tls: &Tls,
    address: &str,
    key: NodeKeyHash,
) -> Result<(), WireError> {
    let stream = with_timeout(CONNECT_TIMEOUT_MS, connect(address)).await?;
    let connection = with_timeout(HANDSHAKE_TIMEOUT_MS, tls.connect(prepare(stream))).await?;
    (connection.peer_key_hash == key)
        .then_some(())
        .ok_or(WireError::OtherNode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{NodeOptions, TestNode, create_invitation, new_node};
    use curfew_platform::random;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn single_use_invitation_admits_only_one_node() {
        let member = TestNode::start_single(NodeOptions::new(1)).await;
        let code = create_invitation(&member, 1).await;
        let (node, listener) = new_node();
        for _ in 0..2 {
            let grant = join(&code, &node, listener.try_clone().expect("a descriptor"))
                .await
                .expect("admitted");
            assert_eq!((grant.node_id, grant.members.len()), (2, 1));
            assert_eq!(grant.secrets, [b"a-cluster-secret-for-nodes-in-tests"]);
        }
        let (second_node, listener) = new_node();
        let error = join(&code, &second_node, listener)
            .await
            .err()
            .expect("the invitation is already used")
            .to_string();
        assert!(error.contains("has been used"), "{error}");
        assert_eq!(
            member.cluster.status().await.members.len(),
            2,
            "a rejected node is not added"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn join_skips_nodes_without_a_cluster() {
        let member = TestNode::start_single(NodeOptions::new(1)).await;
        let empty = TestNode::start_with_peer(NodeOptions::new(2), &member).await;
        let mut code = create_invitation(&member, 1).await;
        code.addresses.insert(0, empty.peer.clone());
        let unreachable = JoinCandidate {
            root_key: None,
            preflight: None,
            store_uuid: random::store_uuid(),
            peer: "127.0.0.1:1".to_owned(),
            api: "127.0.0.1:7400".to_owned(),
        };
        let tls = Tls::new(&NodeKey::generate()).expect("a new key");
        let error = try_join_once(&code, &unreachable, &tls).await.err();
        let error = error.expect("the member responded").to_string();
        assert!(error.contains("cannot reach the new node"), "{error}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn reinstalled_machine_replaces_its_former_node() {
        let member = TestNode::start_single(NodeOptions::new(1)).await;
        let code = create_invitation(&member, 2).await;
        let (first, listener) = new_node();
        join(&code, &first, listener.try_clone().expect("a descriptor"))
            .await
            .expect("admitted");
        let reinstalled = NewNode {
            preflight: None,
            key: NodeKey::generate(),
            store_uuid: random::store_uuid(),
            peer: first.peer,
            api: first.api,
        };
        assert_eq!(
            join(&code, &reinstalled, listener)
                .await
                .expect("admitted")
                .node_id,
            3
        );
        let members: Vec<_> = member
            .cluster
            .status()
            .await
            .members
            .iter()
            .map(|member| member.node_id)
            .collect();
        assert_eq!(members, [1, 3], "node 3 replaces node 2");
    }
}
