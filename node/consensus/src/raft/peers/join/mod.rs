//! The protocol by which a new node redeems an invitation with a member, over TLS on the peer port.
//!
//! The member first proves that it knows the hash of the invitation's secret, and the new node then
//! sends the secret. The proof is bound to the TLS connection, so a relay between the two learns
//! nothing. The new node receives its ID, the cluster secrets, and the settings that it inherits.

pub(crate) mod invitation_code;

use super::handshake::{CONNECT_TIMEOUT_MS, HANDSHAKE_TIMEOUT_MS, connect};
use super::local::{Local, RELEASE};
use super::tls::{NodeKey, Secured, Tls};
use super::wire::{
    FRAME_MAX_BYTES, Frames, Inherited, Newcomer, WireError, frames, receive, send, within,
};
use crate::machine::{BoundListener, TcpListener, TcpStream, prepare};
use aws_lc_rs::hmac;
use bytes::Bytes;
use curfew_model::codec;
use curfew_model::domain::{ClusterId, InvitationId, NodeId, NodeKeyHash, SecretHash, StoreUuid};
use curfew_model::tagged;
use curfew_platform::clock::wait::{Deadline, sleep};
use futures::SinkExt as _;
use invitation_code::{InvitationCode, hash_of};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// How long a member may take to admit a new node, including the reachability check and the
/// membership change.
const ADMISSION_TIMEOUT_MS: u64 = 20_000;
/// How long a new node retries while no member is reachable.
const UNREACHABLE_MAX: Duration = Duration::from_secs(10);
/// How long a new node retries while members respond but cannot admit it, such as during an
/// election.
const NOT_NOW_MAX: Duration = Duration::from_secs(60);
const PAUSE_MS: u64 = 500;
/// The domain separation label for the member's proof.
const LABEL: &[u8] = b"curfew join v1";
/// Identifies a rejection from a node that has no cluster.
const NO_CLUSTER: &str = "no cluster yet";

/// The new node's first message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Knock {
    cluster: ClusterId,
    invitation: InvitationId,
    release: String,
}

tagged! {
    #[derive(Clone, PartialEq, Eq, Debug)]
    enum Greeting {
        /// The proof that the member knows the invitation.
        1 => Proof([u8; 32]),
        2 => Refused(String),
        /// The member does not know the invitation; another member may.
        3 => Unknown(()),
    }
}

/// Sent by the new node after it has verified the member's proof.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct JoinApplication {
    secret: [u8; 32],
    store_uuid: StoreUuid,
    peer: String,
    api: String,
}

tagged! {
    /// The response to an [`AdmissionRequest`]. On success, [`InheritedSettings`] follows in a
    /// separate message, which older releases neither send nor read.
    #[derive(Clone, PartialEq, Eq)]
    pub(crate) enum Decision {
        1 => Admitted(Admitted),
        2 => Refused(String),
        3 => NotNow(String),
    }
}

/// The identity and configuration that a new node receives.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admitted {
    pub node_id: NodeId,
    /// The cluster secrets. The first secret wraps keys.
    pub secrets: Vec<Vec<u8>>,
    /// The peer addresses of the other members.
    pub members: Vec<String>,
    /// The settings inherited from the admitting member. They are sent in a separate message.
    #[serde(skip)]
    pub inherited: Inherited,
}

fn prove(hash: &SecretHash, binding: &[u8; 32]) -> hmac::Tag {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &hash.0);
    hmac::sign(&key, &[LABEL, binding].concat())
}

/// A connection from an invited node that is waiting for the admission decision.
pub(crate) struct Guest {
    frames: Frames,
    pub(crate) newcomer: Newcomer,
}

/// Runs the member's side of the mutual authentication. Returns `None` after sending a rejection.
pub(crate) async fn greet(local: &Local, secured: Secured) -> Result<Option<Guest>, WireError> {
    let Secured {
        stream,
        key,
        binding,
        ..
    } = secured;
    let mut frames = frames(stream);
    let Knock {
        cluster,
        invitation,
        ..
    } = receive(&mut frames).await?;
    let own = local.cluster_id();
    if own != Some(cluster) {
        let belongs = own.map_or_else(|| NO_CLUSTER.to_owned(), |own| format!("cluster {own}"));
        let why = format!(
            "node {} belongs to {belongs}, and the invitation is from cluster {cluster}",
            local.node_id()
        );
        return send(&mut frames, &Greeting::Refused(why))
            .await
            .map(|()| None);
    }
    let Some(hash) = local
        .view
        .read()
        .invitation(invitation)
        .map(|known| known.hash)
    else {
        return send(&mut frames, &Greeting::Unknown(()))
            .await
            .map(|()| None);
    };
    let proof = prove(&hash, &binding)
        .as_ref()
        .try_into()
        .expect("HMAC-SHA256 has 32 bytes");
    send(&mut frames, &Greeting::Proof(proof)).await?;
    let JoinApplication {
        secret,
        store_uuid,
        peer,
        api,
    } = receive(&mut frames).await?;
    if hash_of(&secret) != hash {
        return send(
            &mut frames,
            &Decision::Refused("the secret of the invitation is wrong".to_owned()),
        )
        .await
        .map(|()| None);
    }
    frames.codec_mut().set_max_frame_length(FRAME_MAX_BYTES);
    Ok(Some(Guest {
        frames,
        newcomer: Newcomer {
            invitation,
            store_uuid,
            key,
            peer,
            api,
        },
    }))
}

impl Guest {
    pub(crate) async fn tell(mut self, local: &Local, decision: &Decision) {
        let peer = &self.newcomer.peer;
        match decision {
            Decision::Admitted(admitted) => tracing::info!(
                node = admitted.node_id,
                peer,
                "a new node has joined by invitation"
            ),
            Decision::Refused(reason) | Decision::NotNow(reason) => {
                local.warn_of_peer(peer, reason, "a new node was not admitted")
            }
        }
        if let Err(error) = decision.send(&mut self.frames).await {
            local.warn_of_peer(
                peer,
                &error.to_string(),
                "the decision did not reach the new node, which will ask again",
            );
        }
    }
}

impl Decision {
    /// Sends the response and the inherited settings in a single write, so the new node gets both
    /// or neither.
    async fn send(&self, frames: &mut Frames) -> Result<(), WireError> {
        let Self::Admitted(admitted) = self else {
            return send(frames, self).await;
        };
        frames.feed(Bytes::from(codec::encode(self))).await?;
        send(frames, &admitted.inherited).await
    }

    /// Admits the node if the membership contains its store ID.
    pub(crate) fn by_membership(local: &Local, store_uuid: StoreUuid) -> Self {
        let Some(membership) = local.effective_membership() else {
            return Self::NotNow("the node is starting".to_owned());
        };
        let Some(node_id) = membership
            .nodes()
            .find(|(_, member)| member.store_uuid == store_uuid)
            .map(|(id, _)| *id)
        else {
            return Self::Refused("the cluster has removed the new node again".to_owned());
        };
        let members = membership
            .nodes()
            .filter(|(id, _)| **id != node_id)
            .map(|(_, member)| member.peer.clone())
            .collect();
        Self::Admitted(Admitted {
            node_id,
            secrets: local.secret.reveal(),
            members,
            inherited: local.settings.inherited,
        })
    }
}

/// The details that a node sends when it requests admission.
pub(crate) struct Applicant {
    pub(crate) store_uuid: StoreUuid,
    /// The advertised peer address.
    pub(crate) peer: String,
    /// The advertised API address.
    pub(crate) api: String,
}

/// A node that wants to join.
pub struct NewNode {
    pub key: NodeKey,
    pub store_uuid: StoreUuid,
    /// The advertised peer address.
    pub peer: String,
    /// The advertised API address.
    pub api: String,
}

/// An operator-facing message that explains why a node could not join.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct JoinError(String);

/// Tries the members listed in the invitation repeatedly until one admits this node.
///
/// `peer_listener` must accept connections to `node.peer`, because the leader checks that the
/// address is reachable.
///
/// # Errors
/// Fails if a member rejects the node or no member admits it in time.
pub async fn join(
    code: &InvitationCode,
    node: &NewNode,
    peer_listener: BoundListener,
) -> Result<Admitted, JoinError> {
    let tls = Arc::new(Tls::new(&node.key).map_err(JoinError)?);
    peer_listener
        .set_nonblocking(true)
        .map_err(|error| JoinError(error.to_string()))?;
    let listener =
        TcpListener::from_std(peer_listener).map_err(|error| JoinError(error.to_string()))?;
    let applicant = Applicant {
        store_uuid: node.store_uuid,
        peer: node.peer.clone(),
        api: node.api.clone(),
    };
    tokio::select! {
        admitted = ask_all(code, &applicant, &tls) => admitted,
        () = accept_checks(&tls, &listener) => Err(JoinError("the peer listener stopped".to_owned())),
    }
}

/// Accepts the leader's reachability probes. The TLS handshake proves this node's identity.
async fn accept_checks(tls: &Arc<Tls>, listener: &TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let tls = tls.clone();
                tokio::spawn(async move {
                    let _ = within(HANDSHAKE_TIMEOUT_MS, tls.accept(prepare(stream))).await;
                });
            }
            Err(_) => sleep(Duration::from_millis(PAUSE_MS)).await,
        }
    }
}

/// The outcome of a join attempt with one member.
enum InvitationReply {
    Admitted(Admitted),
    Refused(String),
    NotNow(String),
    Unknown,
}

/// Tries each member once. Returns `None` if the invitation does not exist yet or no member is
/// reachable.
///
/// # Errors
/// Fails if a member recognizes the invitation but does not admit this node.
pub(crate) async fn ask_once(
    code: &InvitationCode,
    node: &Applicant,
    tls: &Tls,
) -> Result<Option<Admitted>, JoinError> {
    for address in &code.addresses {
        match ask(code, node, tls, address).await {
            Ok(InvitationReply::Admitted(admitted)) => return Ok(Some(admitted)),
            // After a recovery, other nodes may be empty too, so try the next address.
            Ok(InvitationReply::Refused(reason)) if reason.contains(NO_CLUSTER) => {}
            Ok(InvitationReply::Refused(reason) | InvitationReply::NotNow(reason)) => {
                return Err(JoinError(reason));
            }
            Ok(InvitationReply::Unknown) | Err(_) => {}
        }
    }
    Ok(None)
}

async fn ask_all(
    code: &InvitationCode,
    node: &Applicant,
    tls: &Tls,
) -> Result<Admitted, JoinError> {
    let (silent, patient) = (
        Deadline::after(UNREACHABLE_MAX),
        Deadline::after(NOT_NOW_MAX),
    );
    let mut last_reason = String::new();
    loop {
        let (mut why, mut has_answered, mut is_unknown) = (Vec::new(), false, false);
        for address in &code.addresses {
            match ask(code, node, tls, address).await {
                Ok(InvitationReply::Admitted(admitted)) => return Ok(admitted),
                Ok(InvitationReply::Refused(reason)) => return Err(JoinError(reason)),
                Ok(InvitationReply::NotNow(reason)) => {
                    has_answered = true;
                    why.push(format!("{address}: {reason}"));
                }
                Ok(InvitationReply::Unknown) => is_unknown = true,
                Err(error) => why.push(format!("{address}: {error}")),
            }
        }
        if is_unknown && !has_answered && silent.has_passed() {
            return Err(JoinError(
                "the cluster does not recognize this invitation: it was revoked, or it expired more than a day ago. Create a new one".to_owned(),
            ));
        }
        let why = why.join("; ");
        if !is_unknown && !has_answered && silent.has_passed() {
            let remedy = "open that port between the machines, or create a new invitation if the cluster has moved";
            return Err(JoinError(format!(
                "no member of the cluster can be reached ({why}): {remedy}"
            )));
        }
        if patient.has_passed() {
            return Err(JoinError(format!(
                "the cluster cannot admit a node right now ({why}): check that it has a leader, then run this command again"
            )));
        }
        if !why.is_empty() && why != last_reason {
            tracing::info!(reason = %why, "the cluster has not responded yet; retrying");
            last_reason = why;
        }
        sleep(Duration::from_millis(PAUSE_MS)).await;
    }
}

async fn ask(
    code: &InvitationCode,
    node: &Applicant,
    tls: &Tls,
    address: &str,
) -> Result<InvitationReply, WireError> {
    let stream = within(CONNECT_TIMEOUT_MS, connect(address)).await?;
    let Secured {
        stream,
        binding,
        is_join,
        ..
    } = within(HANDSHAKE_TIMEOUT_MS, tls.connect_to_join(prepare(stream))).await?;
    if !is_join {
        return Ok(InvitationReply::Refused(format!(
            "{address} runs an earlier release, which does not support invitations: upgrade the cluster first"
        )));
    }
    let mut frames = frames(stream);
    let greeting = async {
        send(
            &mut frames,
            &Knock {
                cluster: code.cluster,
                invitation: code.id,
                release: RELEASE.to_owned(),
            },
        )
        .await?;
        receive::<Greeting>(&mut frames).await
    };
    match within(HANDSHAKE_TIMEOUT_MS, greeting).await? {
        Greeting::Refused(why) => return Ok(InvitationReply::Refused(why)),
        Greeting::Unknown(()) => return Ok(InvitationReply::Unknown),
        Greeting::Proof(proof) => {
            let key = hmac::Key::new(hmac::HMAC_SHA256, &code.hash().0);
            if hmac::verify(&key, &[LABEL, &binding].concat(), &proof).is_err() {
                return Ok(InvitationReply::Refused(format!(
                    "{address} does not know the invitation: another program or another cluster uses this address"
                )));
            }
        }
    }
    frames.codec_mut().set_max_frame_length(FRAME_MAX_BYTES);
    let application = JoinApplication {
        secret: code.secret,
        store_uuid: node.store_uuid,
        peer: node.peer.clone(),
        api: node.api.clone(),
    };
    send(&mut frames, &application).await?;
    Ok(
        match within(ADMISSION_TIMEOUT_MS, receive::<Decision>(&mut frames)).await? {
            Decision::Admitted(admitted) => InvitationReply::Admitted(Admitted {
                inherited: receive_inherited(&mut frames).await?,
                ..admitted
            }),
            Decision::Refused(why) => InvitationReply::Refused(why),
            Decision::NotNow(why) => InvitationReply::NotNow(why),
        },
    )
}

/// Falls back to the defaults if the member runs an older release, which just closes the
/// connection.
async fn receive_inherited(frames: &mut Frames) -> Result<Inherited, WireError> {
    match within(HANDSHAKE_TIMEOUT_MS, receive(frames)).await {
        Err(WireError::Closed | WireError::Io(_)) => Ok(Inherited::default()),
        received => received,
    }
}

/// Checks that the node with this key responds at an address.
pub(crate) async fn check_address(
    tls: &Tls,
    address: &str,
    key: NodeKeyHash,
) -> Result<(), String> {
    let stream: Result<TcpStream, WireError> = within(CONNECT_TIMEOUT_MS, connect(address)).await;
    let stream = stream.map_err(|error| error.to_string())?;
    let secured = within(HANDSHAKE_TIMEOUT_MS, tls.connect(prepare(stream)))
        .await
        .map_err(|error| error.to_string())?;
    if secured.key == key {
        Ok(())
    } else {
        Err("another node answers there".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{Plan, TestNode, invitation, new_node};
    use curfew_platform::random;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn single_use_invitation_admits_only_one_node() {
        let member = TestNode::alone(Plan::new(1)).await;
        let code = invitation(&member, 1).await;
        let (node, listener) = new_node();
        for _ in 0..2 {
            let admitted = join(&code, &node, listener.try_clone().expect("a descriptor"))
                .await
                .expect("admitted");
            assert_eq!((admitted.node_id, admitted.members.len()), (2, 1));
            assert_eq!(admitted.secrets, [b"a-cluster-secret-for-nodes-in-tests"]);
        }
        let (other, listener) = new_node();
        let refused = join(&code, &other, listener)
            .await
            .err()
            .expect("it is used")
            .to_string();
        assert!(refused.contains("has been used"), "{refused}");
        assert_eq!(
            member.cluster.status().await.members.len(),
            2,
            "a refused node leaves no member behind"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn empty_node_does_not_hide_the_member_behind_it() {
        let member = TestNode::alone(Plan::new(1)).await;
        let empty = TestNode::forming_with(Plan::new(2), &member).await;
        let mut code = invitation(&member, 1).await;
        code.addresses.insert(0, empty.peer.clone());
        let nowhere = Applicant {
            store_uuid: random::store_uuid(),
            peer: "127.0.0.1:1".to_owned(),
            api: "127.0.0.1:7400".to_owned(),
        };
        let tls = Tls::new(&NodeKey::generate()).expect("a new key");
        let refusal = ask_once(&code, &nowhere, &tls).await.err();
        let refusal = refusal.expect("the member has answered").to_string();
        assert!(refusal.contains("cannot reach the new node"), "{refusal}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn reinstalled_machine_replaces_its_former_node() {
        let member = TestNode::alone(Plan::new(1)).await;
        let code = invitation(&member, 2).await;
        let (first, listener) = new_node();
        join(&code, &first, listener.try_clone().expect("a descriptor"))
            .await
            .expect("admitted");
        let again = NewNode {
            key: NodeKey::generate(),
            store_uuid: random::store_uuid(),
            peer: first.peer,
            api: first.api,
        };
        assert_eq!(
            join(&code, &again, listener)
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
        assert_eq!(members, [1, 3], "node 2 would never answer again");
    }
}
