//! Consensus: proposals, read barriers, freshness, and membership. Only this module uses openraft.
//!
//! Consensus has its own runtime, so that it and HTTP cannot starve each other. This module does
//! not depend on HTTP, actors or tokens. It reports applied entries to the rest of the node through
//! [`Listener`].
//!
//! There are three layers, and each calls only those below it:
//! - `cluster`: what the rest of the node uses: writes, read barriers, confirmations, membership,
//!   status.
//! - `peers`: the encrypted protocol between the nodes.
//! - `engine`: connects openraft to the log and the state of this node.

mod cluster;
mod engine;
mod peers;
#[cfg(test)]
mod testing;

pub use cluster::backup::only_member;
pub use cluster::client_endpoints::MemberEndpoints;
pub use cluster::clock_recovery::RecoveryBlocked;
pub use cluster::confirm::confirm_report::{
    NodeConfirmed, NodeReply, UnboundedVerifiers, UnvouchedGroup, WhyUnvouched,
};
pub use cluster::confirm::{CONFIRMS_MAX, ConfirmPlace, Confirmable, Confirmed, Reports};
pub use cluster::core::MakeInit;
pub use cluster::handle::Cluster;
pub use cluster::leadership::LeaderSeen;
pub use cluster::members::forming::InitError;
pub use cluster::members::membership::NewMember;
pub use cluster::membership_error::MembershipError;
pub use cluster::reads::pair_read::{PairLeader, PairVote};
pub use cluster::reads::{BarrierError, CatchUpError, Freshness, Lease, Question};
pub use cluster::rewrap::{Holders, Rewrap, RewrapError};
pub use cluster::start::Parts;
pub use cluster::status::{ClusterStatus, MemberStatus, NodeStatus, Role};
pub use engine::dropped::{DroppedEntry, RecoveryRefusal};
pub use engine::failed_entry::FailedEntry;
pub use engine::member_history::MemberHistory;
pub use engine::recovered::{
    Recovered, Survivor, recover, recover_before, recover_tracking, recover_with_log,
};
pub use engine::state_machine::Listener;
pub use engine::types::Member;
pub use peers::addresses::{address_towards, is_loopback};
pub use peers::former_cluster::{OldCluster, OtherCluster};
pub use peers::join::invitation_code::{
    InvalidInvitation, InvitationCode, PREFIX as INVITATION_PREFIX,
};
pub use peers::join::{Admitted, JoinError, NewNode, join};
pub use peers::local::{Advertised, ConsensusSettings, Peer};
pub use peers::tls::NodeKey;
pub use peers::wire::{
    BackupStatus, MemberHealth, PartsStatus, ProductionReadiness, RedisEndpoint,
};
pub use peers::wire::{ClientEndpoints, Encryption, Endpoint, Inherited, SentinelEndpoint};
