//! Errors for membership changes, and their wire format.

use crate::propose::{NotApplied, ProposeError};
use crate::raft::peers::wire::{
    CallRejection, PeerResponse, REJECTED_MEMBERSHIP, REJECTED_NOT_LEADER, REJECTED_NOT_MEMBER,
};
use curfew_model::domain::{LogIndex, NodeId};

/// The reason a membership change failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("no leader could be reached; no changes were made. Retry, or ask another node")]
    NoLeader,
    /// Another change is in progress, so this one was not applied.
    #[error("another membership change is under way; try again when it is done")]
    InProgress,
    #[error("the leader's disk is full; no changes were made. Free some space there, then retry")]
    DiskFull,
    #[error("the membership may or may not have changed; look at the members before you try again")]
    Unknown,
    /// The node to change is not a member.
    #[error("{0}")]
    NotAMember(String),
    /// The change is invalid or not currently possible. The message explains the fix.
    #[error("{0}")]
    Rejected(String),
    /// This node is no longer a member, so the request must be sent to another node.
    #[error("{0}")]
    LocalNodeRemoved(String),
    #[error("the leader cannot remove, demote or replace itself; transfer the leadership first")]
    IsLeader,
}

const NOT_A_MEMBER: u8 = REJECTED_MEMBERSHIP;
const REJECTED: u8 = REJECTED_MEMBERSHIP + 1;
const IS_LEADER: u8 = REJECTED_MEMBERSHIP + 2;
const UNKNOWN: u8 = REJECTED_MEMBERSHIP + 3;
const DISK_FULL: u8 = REJECTED_MEMBERSHIP + 4;
const IN_PROGRESS: u8 = REJECTED_MEMBERSHIP + 5;

impl MembershipError {
    pub(crate) fn into_response(self) -> PeerResponse {
        let code = match self {
            Self::NoLeader => REJECTED_NOT_LEADER,
            Self::DiskFull => DISK_FULL,
            Self::InProgress => IN_PROGRESS,
            Self::Unknown => UNKNOWN,
            Self::NotAMember(_) => NOT_A_MEMBER,
            Self::Rejected(_) => REJECTED,
            Self::LocalNodeRemoved(_) => REJECTED_NOT_MEMBER,
            Self::IsLeader => IS_LEADER,
        };
        PeerResponse::Rejected(CallRejection {
            code,
            detail: self.to_string(),
        })
    }

    pub(crate) fn from_rejection(rejection: CallRejection) -> Self {
        match rejection.code {
            NOT_A_MEMBER => Self::NotAMember(rejection.detail),
            REJECTED => Self::Rejected(rejection.detail),
            REJECTED_NOT_MEMBER => Self::LocalNodeRemoved(format!(
                "{}; no changes were made. Send the request to a member",
                rejection.detail
            )),
            IS_LEADER => Self::IsLeader,
            DISK_FULL => Self::DiskFull,
            IN_PROGRESS => Self::InProgress,
            UNKNOWN => Self::Unknown,
            _ => Self::NoLeader,
        }
    }
}

impl From<ProposeError> for MembershipError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotApplied(NotApplied::DiskFull) => Self::DiskFull,
            ProposeError::NotApplied(_) => Self::NoLeader,
            ProposeError::Unknown => Self::Unknown,
        }
    }
}

pub(crate) type MembershipResult = Result<LogIndex, MembershipError>;

pub(crate) fn to_peer_response(result: MembershipResult) -> PeerResponse {
    result.map_or_else(
        MembershipError::into_response,
        PeerResponse::MembershipChanged,
    )
}

pub(crate) fn only_voter_error(id: NodeId) -> MembershipError {
    MembershipError::Rejected(format!("node {id} is the only voter"))
}

pub(crate) fn not_a_member_error(id: NodeId) -> MembershipError {
    MembershipError::NotAMember(format!("node {id} is not a member"))
}
