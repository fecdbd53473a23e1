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
mod lifecycle_error;
mod peers;
#[cfg(test)]
mod testing;

pub use cluster::backup::single_node_membership;
pub use cluster::client_endpoints::MemberEndpoints;
pub use cluster::clock_recovery::ClockRecoveryError;
pub use cluster::confirm::report::{
    NodeConfirmStatus, NodeConfirmation, UntrackedGroup, UntrackedReason, UntrackedVerifiers,
};
pub use cluster::confirm::{
    CONFIRMS_MAX, ConfirmOutcome, ConfirmPermit, ConfirmProgress, ConfirmTarget,
};
pub use cluster::core::InitFactory;
pub use cluster::handle::Cluster;
pub use cluster::leadership::ObservedLeader;
pub use cluster::members::bootstrap::InitError;
pub use cluster::members::membership::NewMember;
pub use cluster::members::rejoin::Restart;
pub use cluster::membership_error::MembershipError;
pub use cluster::reads::pair_read::{PairLeaderState, PairVote};
pub use cluster::reads::{BarrierError, CatchUpError, Freshness, Lease, LeaseRequest};
pub use cluster::rewrap::{MemberSecretIds, RewrapError, RewrapPlan};
pub use cluster::start::ClusterParams;
pub use cluster::status::{ClusterStatus, MemberStatus, NodeStatus, Role};
pub use engine::dropped_entries::{DroppedEntry, RecoveryError};
pub use engine::failed_entry::FailedEntry;
pub use engine::member_history::MemberHistory;
pub use engine::recovery::{
    RecoveredState, SalvagedState, recover, recover_before, recover_entire_log,
    recover_with_tracker,
};
pub use engine::state_machine::Listener;
pub use engine::types::{InvalidMembership, Member};
pub use lifecycle_error::{EngineError, ShutdownError, SnapshotError, StartError};
pub use peers::addresses::{is_loopback, outbound_ip};
pub use peers::former_cluster::{OldCluster, OtherCluster};
pub use peers::join::invitation_code::{
    InvalidInvitation, InvitationCode, PREFIX as INVITATION_PREFIX,
};
pub use peers::join::{JoinError, JoinGrant, JoinPreflight, JoinPreview, NewNode, join};
pub use peers::local_node::{AdvertisedAddresses, ConsensusSettings, Peer, RootKey};
pub use peers::tls::{InvalidNodeKey, NodeKey};
pub use peers::wire::{
    ArchiveStatus, BackupStatus, MemberFault, MemberHealth, ProductionReadiness, RedisEndpoint,
    RejoinProblem,
};
pub use peers::wire::{ClientEndpoints, Encryption, Endpoint, InheritedSettings, SentinelEndpoint};
