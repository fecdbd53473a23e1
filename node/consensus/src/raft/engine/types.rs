//! The openraft type configuration, and conversions between openraft's types and the store's.
//!
//! Only the store's types are persisted or sent: openraft promises no stable format.

use super::old_formats::{self, OldMember};
#[cfg(curfew_simulation)]
use crate::machine::RaftRuntime;
use bytes::{BufMut, Bytes, BytesMut};
use curfew_model::codec::{self, DecodeError};
use curfew_model::command::Outcome;
use curfew_model::domain::{LogIndex, NodeId, NodeKeyHash, Stamp, StoreUuid};
use curfew_model::tagged;
use curfew_store::{LogEntry, LogPos, Payload, Vote};
#[cfg(not(curfew_simulation))]
use openraft::TokioRuntime as RaftRuntime;
use openraft::errors::NodeNotFound;
use openraft::impls::leader_id_std::LeaderId;
use openraft::type_config::alias::{
    CommittedLeaderIdOf, EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf,
};
use openraft::{EntryPayload, LogId, Membership, StoredMembership};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

openraft::declare_raft_types!(
    /// Configures openraft for one leader per term, with commands as opaque bytes.
    pub(crate) TypeConfig:
        D = Proposal,
        R = AppliedOutcome,
        NodeId = NodeId,
        Node = Member,
        Term = u64,
        LeaderId = LeaderId<u64, NodeId>,
        AsyncRuntime = RaftRuntime,
);

/// A node's entry in the Raft membership.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Member {
    /// The peer listener's address.
    pub peer: String,
    /// The API listener's advertised address.
    pub(crate) api: String,
    pub store_uuid: StoreUuid,
    /// The hash of the node's TLS key, or `None` until the node has announced it.
    pub(crate) key: Option<NodeKeyHash>,
    /// Only relevant for learners.
    pub(crate) promotion: Promotion,
}

tagged! {
    /// How a learner becomes a voter.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub enum Promotion {
        /// An operator promotes the node.
        #[default]
        1 => Manual,
        /// The node joined by invitation. The leader promotes it when it has caught up.
        2 => WhenCaughtUp,
        /// The node has caught up before, and the leader promotes it when it is needed.
        3 => Spare,
    }
}

/// The size limit for a batch of log entries or writes. The last item may exceed it. A larger
/// message could take seconds on a slow link and delay the messages behind it.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;

/// A command in the log: the leader's timestamp followed by the encoded request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal(Bytes);

const STAMP_BYTES: usize = 8;

impl Proposal {
    pub(crate) fn new(stamp: Stamp, request: &[u8]) -> Self {
        let mut bytes = BytesMut::with_capacity(STAMP_BYTES + request.len());
        bytes.put_u64(stamp.to_bits());
        bytes.put_slice(request);
        Self(bytes.freeze())
    }

    pub(crate) fn from_log(bytes: Bytes) -> Self {
        Self(bytes)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the timestamp and the encoded request, or `None` if the proposal is truncated.
    pub(crate) fn split(&self) -> Option<(Stamp, &[u8])> {
        let (stamp, request) = self.0.split_at_checked(STAMP_BYTES)?;
        Some((
            Stamp::from_bits(u64::from_be_bytes(stamp.try_into().ok()?)),
            request,
        ))
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The log index and outcome of an applied entry, which openraft returns to the proposer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct AppliedOutcome(pub(crate) LogIndex, pub(crate) Outcome);

impl fmt::Display for AppliedOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Answer")
    }
}

pub(crate) fn to_log_pos(id: &LogIdOf<TypeConfig>) -> LogPos {
    LogPos {
        term: id.committed_leader_id().term,
        index: id.index(),
    }
}

pub(crate) fn to_log_id(pos: LogPos) -> LogIdOf<TypeConfig> {
    LogId::new(CommittedLeaderIdOf::<TypeConfig>::new(pos.term), pos.index)
}

pub(crate) fn to_store_vote(vote: &VoteOf<TypeConfig>) -> Vote {
    Vote {
        term: vote.leader_id().term,
        node: vote.leader_id().voted_for,
        committed: vote.is_committed(),
    }
}

pub(crate) fn to_raft_vote(vote: Vote) -> VoteOf<TypeConfig> {
    if vote.committed {
        VoteOf::<TypeConfig>::new_committed(vote.term, vote.node)
    } else {
        VoteOf::<TypeConfig>::new(vote.term, vote.node)
    }
}

#[derive(Serialize, Deserialize)]
struct MembershipRecord {
    configs: Vec<BTreeSet<NodeId>>,
    nodes: BTreeMap<NodeId, Member>,
}

impl From<OldMember> for Member {
    fn from((peer, api, store_uuid, key): OldMember) -> Self {
        Self {
            peer,
            api,
            store_uuid,
            key,
            promotion: Promotion::default(),
        }
    }
}

/// The first byte of an encoded [`MembershipRecord`].
const MEMBERSHIP_FORMAT: u8 = b'P';

pub(crate) fn encode_membership(membership: &Membership<NodeId, Member>) -> Bytes {
    let nodes = membership.nodes().map(|(id, member)| (*id, member.clone()));
    let mut bytes = vec![MEMBERSHIP_FORMAT];
    bytes.extend(codec::encode(&MembershipRecord {
        configs: membership.get_joint_config().clone(),
        nodes: nodes.collect(),
    }));
    Bytes::from(bytes)
}

/// Returns the IDs of all members, including learners.
pub(crate) fn member_ids(membership: &Membership<NodeId, Member>) -> BTreeSet<NodeId> {
    membership.nodes().map(|(id, _)| *id).collect()
}

/// Why stored or received bytes are not a membership.
#[derive(Debug, thiserror::Error)]
pub enum InvalidMembership {
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    #[error(transparent)]
    UnknownVoter(#[from] NodeNotFound<NodeId>),
}

/// Decodes a membership.
pub(crate) fn decode_membership(
    bytes: &[u8],
) -> Result<Membership<NodeId, Member>, InvalidMembership> {
    let record = match bytes.split_first() {
        None => return Ok(Membership::default()),
        Some((&MEMBERSHIP_FORMAT, rest)) => codec::decode(rest)?,
        Some(_) => {
            let (configs, members) = old_formats::decode_membership(bytes)?;
            let nodes = members.into_iter().map(|(id, old)| (id, old.into()));
            MembershipRecord {
                configs,
                nodes: nodes.collect(),
            }
        }
    };
    if record.configs.is_empty() {
        return Ok(Membership::default());
    }
    Ok(Membership::new(record.configs, record.nodes)?)
}

pub(crate) fn to_store_entry(entry: EntryOf<TypeConfig>) -> LogEntry {
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(proposal) => Payload::Command(proposal.0),
        EntryPayload::Membership(membership) => Payload::Membership(encode_membership(&membership)),
    };
    LogEntry {
        pos: to_log_pos(&entry.log_id),
        payload,
    }
}

/// Converts a stored entry to openraft's type.
pub(crate) fn to_raft_entry(entry: LogEntry) -> Result<EntryOf<TypeConfig>, InvalidMembership> {
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Command(bytes) => EntryPayload::Normal(Proposal(bytes)),
        Payload::Membership(bytes) => EntryPayload::Membership(decode_membership(&bytes)?),
    };
    Ok(openraft::Entry {
        log_id: to_log_id(entry.pos),
        payload,
    })
}

/// Decodes a stored membership into openraft's type.
pub(crate) fn stored_membership(
    pos: Option<LogPos>,
    bytes: &[u8],
) -> Result<StoredMembershipOf<TypeConfig>, InvalidMembership> {
    Ok(StoredMembership::new(
        pos.map(to_log_id),
        decode_membership(bytes)?,
    ))
}

/// Converts snapshot metadata to openraft's type.
pub(crate) fn snapshot_meta(
    meta: &curfew_store::SnapshotMeta,
) -> Result<SnapshotMetaOf<TypeConfig>, InvalidMembership> {
    Ok(SnapshotMetaOf::<TypeConfig> {
        last_log_id: meta.last.map(to_log_id),
        last_membership: stored_membership(meta.membership_pos, &meta.membership)?,
    })
}

/// Wraps an error in the type that openraft expects from storage.
pub(crate) fn io_error(error: impl fmt::Display) -> std::io::Error {
    std::io::Error::other(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_votes_and_memberships_round_trip() {
        let member = |n: u8| Member {
            peer: format!("127.0.0.1:{n}"),
            api: format!("127.0.0.1:1{n}"),
            store_uuid: StoreUuid([n; 16]),
            key: Some(NodeKeyHash([n; 32])),
            promotion: Promotion::default(),
        };
        let learner = Member {
            promotion: Promotion::Spare,
            ..member(3)
        };
        let nodes: BTreeMap<NodeId, Member> = [(1, member(1)), (2, member(2)), (3, learner)].into();
        let membership =
            Membership::new(vec![[1, 2].into(), [1].into()], nodes).expect("a joint membership");
        assert_eq!(
            decode_membership(&encode_membership(&membership)).unwrap(),
            membership
        );
        for payload in [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal::new(Stamp::default(), b"x")),
            EntryPayload::Membership(membership),
        ] {
            let entry: EntryOf<TypeConfig> = openraft::Entry {
                log_id: to_log_id(LogPos { term: 3, index: 9 }),
                payload,
            };
            assert_eq!(to_raft_entry(to_store_entry(entry.clone())).unwrap(), entry);
        }
        for committed in [false, true] {
            let vote = Vote {
                term: 4,
                node: 2,
                committed,
            };
            assert_eq!(to_store_vote(&to_raft_vote(vote)), vote);
        }
    }

    #[test]
    fn truncated_proposal_is_rejected() {
        assert_eq!(Proposal(Bytes::from_static(b"1234567")).split(), None);
        let stamp = Stamp {
            recoveries: 2,
            at: curfew_model::domain::Timestamp(5),
        };
        assert_eq!(Proposal::new(stamp, b"").split(), Some((stamp, &b""[..])));
    }
}
