//! openraft's types as this module uses them, and the conversions between them and the store's
//! types.
//!
//! Only the store's types are persisted or sent: openraft promises no stable format.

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
use openraft::impls::leader_id_std::LeaderId;
use openraft::type_config::alias::{
    CommittedLeaderIdOf, EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf,
};
use openraft::{EntryPayload, LogId, Membership, StoredMembership};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

openraft::declare_raft_types!(
    /// The types with which openraft is configured: one leader per term, commands as bytes.
    pub(crate) Engine:
        D = Proposal,
        R = AppliedOutcome,
        NodeId = NodeId,
        Node = Member,
        Term = u64,
        LeaderId = LeaderId<u64, NodeId>,
        AsyncRuntime = RaftRuntime,
);

/// What the membership says about a node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Member {
    /// Address of its peer listener.
    pub peer: String,
    /// Address of its API listener, as clients reach it.
    pub(crate) api: String,
    /// The id of its store.
    pub store_uuid: StoreUuid,
    /// The hash of its TLS key; `None` if the node has not yet connected with a release that uses
    /// keys.
    pub(crate) key: Option<NodeKeyHash>,
    /// How it gets its vote, if it has none.
    pub(crate) promotion: Promotion,
}

tagged! {
    /// How a learner gets its vote.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Promotion {
        /// The operator promotes it.
        1 => ByOperator(()),
        /// The node joined by invitation. The leader promotes it when it has caught up.
        2 => OnceCaughtUp(()),
        /// The node has caught up, and waits for another learner: two voters tolerate no more
        /// failures than one.
        3 => WithAnother(()),
    }
}

impl Default for Promotion {
    fn default() -> Self {
        Self::ByOperator(())
    }
}

/// How many bytes of log entries or of forwarded writes go into one message, and how many bytes of
/// writes openraft gets at once. The last of them may exceed the limit. A longer message would delay
/// the next ones, and take seconds on a slow line.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;

/// A command in the log: the leader's time stamp, and the request as the proposer encoded it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal(Bytes);

const STAMP_BYTES: usize = 8;

impl Proposal {
    /// Puts the time stamp before an encoded request.
    pub(crate) fn new(stamp: Stamp, request: &[u8]) -> Self {
        let mut bytes = BytesMut::with_capacity(STAMP_BYTES + request.len());
        bytes.put_u64(stamp.to_bits());
        bytes.put_slice(request);
        Self(bytes.freeze())
    }

    /// The proposal that a log entry holds.
    pub(crate) fn from_log(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// How many bytes it has in the log.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The stamp and the request; `None` when the bytes are too short to be a proposal.
    pub(crate) fn open(&self) -> Option<(Stamp, &[u8])> {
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

/// The index of the entry that caused an outcome, and the outcome. openraft returns them to the
/// proposer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct AppliedOutcome(pub(crate) LogIndex, pub(crate) Outcome);

impl fmt::Display for AppliedOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Answer")
    }
}

/// The position of a log id.
pub(crate) fn pos(id: &LogIdOf<Engine>) -> LogPos {
    LogPos {
        term: id.committed_leader_id().term,
        index: id.index(),
    }
}

/// The log id at a position.
pub(crate) fn log_id(pos: LogPos) -> LogIdOf<Engine> {
    LogId::new(CommittedLeaderIdOf::<Engine>::new(pos.term), pos.index)
}

/// The store's form of a vote.
pub(crate) fn to_vote(vote: &VoteOf<Engine>) -> Vote {
    Vote {
        term: vote.leader_id().term,
        node: vote.leader_id().voted_for,
        committed: vote.is_committed(),
    }
}

/// openraft's form of a vote.
pub(crate) fn from_vote(vote: Vote) -> VoteOf<Engine> {
    if vote.committed {
        VoteOf::<Engine>::new_committed(vote.term, vote.node)
    } else {
        VoteOf::<Engine>::new(vote.term, vote.node)
    }
}

#[derive(Serialize, Deserialize)]
struct MembershipForm<M> {
    configs: Vec<BTreeSet<NodeId>>,
    nodes: BTreeMap<NodeId, M>,
}

/// A member, as the first releases encoded it.
#[derive(Serialize, Deserialize)]
struct MemberWithoutNodeKey {
    peer: String,
    api: String,
    store_uuid: StoreUuid,
}

impl From<MemberWithoutNodeKey> for Member {
    fn from(
        MemberWithoutNodeKey {
            peer,
            api,
            store_uuid,
        }: MemberWithoutNodeKey,
    ) -> Self {
        Self {
            peer,
            api,
            store_uuid,
            key: None,
            promotion: Promotion::default(),
        }
    }
}

/// A member without its promotion. Used as long as every promotion has the default value.
#[derive(Serialize, Deserialize)]
struct MemberWithNodeKey {
    peer: String,
    api: String,
    store_uuid: StoreUuid,
    key: Option<NodeKeyHash>,
}

impl From<MemberWithNodeKey> for Member {
    fn from(
        MemberWithNodeKey {
            peer,
            api,
            store_uuid,
            key,
        }: MemberWithNodeKey,
    ) -> Self {
        Self {
            peer,
            api,
            store_uuid,
            key,
            promotion: Promotion::default(),
        }
    }
}

impl From<Member> for MemberWithNodeKey {
    fn from(
        Member {
            peer,
            api,
            store_uuid,
            key,
            promotion: _,
        }: Member,
    ) -> Self {
        Self {
            peer,
            api,
            store_uuid,
            key,
        }
    }
}

/// The first byte of a membership whose members have keys. The first releases wrote no such byte:
/// their encoding begins with its version.
const WITH_KEYS: u8 = b'K';
/// The first byte of a membership that also says how learners get their votes.
const WITH_PROMOTIONS: u8 = b'P';

/// Encodes a membership in our own form. Uses the form that earlier releases can read, unless a
/// member needs the newer one because it joined by invitation.
pub(crate) fn encode_membership(membership: &Membership<NodeId, Member>) -> Bytes {
    fn encode<M: From<Member> + Serialize>(
        form: u8,
        membership: &Membership<NodeId, Member>,
    ) -> Bytes {
        let nodes: BTreeMap<NodeId, M> = membership
            .nodes()
            .map(|(id, member)| (*id, member.clone().into()))
            .collect();
        let mut bytes = vec![form];
        bytes.extend(codec::encode(&MembershipForm {
            configs: membership.get_joint_config().clone(),
            nodes,
        }));
        Bytes::from(bytes)
    }
    if membership
        .nodes()
        .all(|(_, member)| member.promotion == Promotion::default())
    {
        encode::<MemberWithNodeKey>(WITH_KEYS, membership)
    } else {
        encode::<Member>(WITH_PROMOTIONS, membership)
    }
}

/// The ids of all members, including learners.
pub(crate) fn member_ids(membership: &Membership<NodeId, Member>) -> BTreeSet<NodeId> {
    membership.nodes().map(|(id, _)| *id).collect()
}

/// Decodes a membership.
///
/// # Errors
/// When the bytes are not a membership, or contradict themselves.
pub(crate) fn decode_membership(bytes: &[u8]) -> Result<Membership<NodeId, Member>, String> {
    if bytes.is_empty() {
        return Ok(Membership::default());
    }
    fn decode<M: Into<Member> + DeserializeOwned>(
        bytes: &[u8],
    ) -> Result<MembershipForm<Member>, DecodeError> {
        let MembershipForm { configs, nodes } = codec::decode::<MembershipForm<M>>(bytes)?;
        Ok(MembershipForm {
            configs,
            nodes: nodes
                .into_iter()
                .map(|(id, member)| (id, member.into()))
                .collect(),
        })
    }
    let decoded = match bytes.split_first() {
        Some((&WITH_PROMOTIONS, rest)) => decode::<Member>(rest),
        Some((&WITH_KEYS, rest)) => decode::<MemberWithNodeKey>(rest),
        _ => decode::<MemberWithoutNodeKey>(bytes),
    };
    let form = decoded.map_err(|error| error.to_string())?;
    if form.configs.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(form.configs, form.nodes).map_err(|error| error.to_string())
}

/// The store's form of an entry.
pub(crate) fn to_entry(entry: EntryOf<Engine>) -> LogEntry {
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(proposal) => Payload::Command(proposal.0),
        EntryPayload::Membership(membership) => Payload::Membership(encode_membership(&membership)),
    };
    LogEntry {
        at: pos(&entry.log_id),
        payload,
    }
}

/// openraft's form of an entry.
///
/// # Errors
/// When a membership cannot be decoded.
pub(crate) fn from_entry(entry: LogEntry) -> Result<EntryOf<Engine>, String> {
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Command(bytes) => EntryPayload::Normal(Proposal(bytes)),
        Payload::Membership(bytes) => EntryPayload::Membership(decode_membership(&bytes)?),
    };
    Ok(openraft::Entry {
        log_id: log_id(entry.at),
        payload,
    })
}

/// openraft's form of a stored membership.
///
/// # Errors
/// When it cannot be decoded.
pub(crate) fn stored_membership(
    at: Option<LogPos>,
    bytes: &[u8],
) -> Result<StoredMembershipOf<Engine>, String> {
    Ok(StoredMembership::new(
        at.map(log_id),
        decode_membership(bytes)?,
    ))
}

/// openraft's form of the metadata of a snapshot.
///
/// # Errors
/// When its membership cannot be decoded.
pub(crate) fn snapshot_meta(
    meta: &curfew_store::SnapshotMeta,
) -> Result<SnapshotMetaOf<Engine>, String> {
    Ok(SnapshotMetaOf::<Engine> {
        last_log_id: meta.last.map(log_id),
        last_membership: stored_membership(meta.membership_at, &meta.membership)?,
    })
}

/// Wraps an error text in the type that openraft expects from its storage.
pub(crate) fn io_error(error: impl fmt::Display) -> std::io::Error {
    std::io::Error::other(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_votes_and_memberships_survive_conversion() {
        let member = |n: u8| Member {
            peer: format!("127.0.0.1:{n}"),
            api: format!("127.0.0.1:1{n}"),
            store_uuid: StoreUuid([n; 16]),
            key: Some(NodeKeyHash([n; 32])),
            promotion: Promotion::default(),
        };
        let joined = Member {
            promotion: Promotion::WithAnother(()),
            ..member(3)
        };
        let nodes: BTreeMap<NodeId, Member> = [(1, member(1)), (2, member(2)), (3, joined)].into();
        let membership =
            Membership::new(vec![[1, 2].into(), [1].into()], nodes).expect("a joint membership");
        assert_eq!(
            decode_membership(&encode_membership(&membership)),
            Ok(membership.clone())
        );
        for payload in [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal::new(Stamp::default(), b"x")),
            EntryPayload::Membership(membership),
        ] {
            let entry: EntryOf<Engine> = openraft::Entry {
                log_id: log_id(LogPos { term: 3, index: 9 }),
                payload,
            };
            assert_eq!(from_entry(to_entry(entry.clone())), Ok(entry));
        }
        for committed in [false, true] {
            let vote = Vote {
                term: 4,
                node: 2,
                committed,
            };
            assert_eq!(to_vote(&from_vote(vote)), vote);
        }
    }

    #[test]
    fn membership_without_keys_is_read() {
        let member = |n: u8| MemberWithoutNodeKey {
            peer: format!("127.0.0.1:{n}"),
            api: format!("127.0.0.1:1{n}"),
            store_uuid: StoreUuid([n; 16]),
        };
        let (configs, nodes) = (vec![[1, 2].into()], [(1, member(1)), (2, member(2))].into());
        let read = decode_membership(&codec::encode(&MembershipForm { configs, nodes }))
            .expect("a membership of an earlier release");
        assert_eq!(read.get_node(&2), Some(&member(2).into()));
    }

    #[test]
    fn membership_without_invited_nodes_has_the_earlier_form() {
        let encoded = |promotion| {
            let member = Member {
                promotion,
                ..Member::default()
            };
            encode_membership(
                &Membership::new(vec![[1].into()], BTreeMap::from([(1, member)]))
                    .expect("a membership"),
            )
        };
        assert_eq!(encoded(Promotion::default())[0], WITH_KEYS);
        assert_eq!(encoded(Promotion::OnceCaughtUp(()))[0], WITH_PROMOTIONS);
    }

    #[test]
    fn a_proposal_too_short_is_none() {
        assert_eq!(Proposal(Bytes::from_static(b"1234567")).open(), None);
        let stamp = Stamp {
            recoveries: 2,
            at: curfew_model::domain::Timestamp(5),
        };
        assert_eq!(Proposal::new(stamp, b"").open(), Some((stamp, &b""[..])));
    }
}
