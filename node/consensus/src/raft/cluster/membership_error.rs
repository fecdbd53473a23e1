//! Errors for membership changes, and their wire format.

use crate::propose::{NotDone, ProposeError};
use crate::raft::peers::wire::{
    Answered, CallRefusal, REFUSED_MEMBERSHIP, REFUSED_NOT_LEADER, REFUSED_NOT_MEMBER,
};
use curfew_model::domain::{LogIndex, NodeId};

/// The reason a membership change failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("no leader could be reached; nothing was done. Retry, or ask another node")]
    NoLeader,
    /// Another change is in progress, so this one was not applied.
    #[error("another membership change is under way; try again when it is done")]
    UnderWay,
    #[error("the leader's disk is full; nothing was done. Free some space there, then retry")]
    DiskFull,
    #[error("the membership may or may not have changed; look at the members before you try again")]
    Unknown,
    /// The node to change is not a member.
    #[error("{0}")]
    NotAMember(String),
    /// The change is invalid or not currently possible. The message explains the fix.
    #[error("{0}")]
    Refused(String),
    /// This node is no longer a member, so the request must be sent to another node.
    #[error("{0}")]
    NotOurs(String),
    #[error("the leader cannot remove, demote or replace itself; transfer the leadership first")]
    IsLeader,
}

const NOT_A_MEMBER: u8 = REFUSED_MEMBERSHIP;
const REFUSED: u8 = REFUSED_MEMBERSHIP + 1;
const IS_LEADER: u8 = REFUSED_MEMBERSHIP + 2;
const UNKNOWN: u8 = REFUSED_MEMBERSHIP + 3;
const FULL: u8 = REFUSED_MEMBERSHIP + 4;
const UNDER_WAY: u8 = REFUSED_MEMBERSHIP + 5;

impl MembershipError {
    pub(crate) fn into_answer(self) -> Answered {
        let code = match self {
            Self::NoLeader => REFUSED_NOT_LEADER,
            Self::DiskFull => FULL,
            Self::UnderWay => UNDER_WAY,
            Self::Unknown => UNKNOWN,
            Self::NotAMember(_) => NOT_A_MEMBER,
            Self::Refused(_) => REFUSED,
            Self::NotOurs(_) => REFUSED_NOT_MEMBER,
            Self::IsLeader => IS_LEADER,
        };
        Answered::Refused(CallRefusal {
            code,
            detail: self.to_string(),
        })
    }

    pub(crate) fn from_refusal(refusal: CallRefusal) -> Self {
        match refusal.code {
            NOT_A_MEMBER => Self::NotAMember(refusal.detail),
            REFUSED => Self::Refused(refusal.detail),
            REFUSED_NOT_MEMBER => Self::NotOurs(format!(
                "{}; nothing was done. Send the request to a member",
                refusal.detail
            )),
            IS_LEADER => Self::IsLeader,
            FULL => Self::DiskFull,
            UNDER_WAY => Self::UnderWay,
            UNKNOWN => Self::Unknown,
            _ => Self::NoLeader,
        }
    }
}

impl From<ProposeError> for MembershipError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotDone(NotDone::DiskFull) => Self::DiskFull,
            ProposeError::NotDone(_) => Self::NoLeader,
            ProposeError::Unknown => Self::Unknown,
        }
    }
}

pub(crate) type Changed = Result<LogIndex, MembershipError>;

pub(crate) fn answer(changed: Changed) -> Answered {
    changed.map_or_else(MembershipError::into_answer, Answered::Changed)
}

pub(crate) fn only_voter(id: NodeId) -> MembershipError {
    MembershipError::Refused(format!("node {id} is the only voter"))
}

pub(crate) fn not_a_member(id: NodeId) -> MembershipError {
    MembershipError::NotAMember(format!("node {id} is not a member"))
}
