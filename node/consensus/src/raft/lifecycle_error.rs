//! Why consensus could not start, stop, or build a snapshot on this node.

use crate::raft::engine::types::InvalidMembership;
use crate::raft::peers::tls::InvalidNodeKey;
use curfew_model::domain::{NodeId, StoreUuid};
use curfew_store::StoreError;
use std::error::Error;
use std::io;

/// A failure of openraft, or of the task that calls it.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct EngineError(Box<dyn Error + Send + Sync>);

impl EngineError {
    pub(crate) fn new(error: impl Error + Send + Sync + 'static) -> Self {
        Self(Box::new(error))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(
        "this data directory belongs to node {owner}, but node.id is {configured}: start it as node {owner}"
    )]
    WrongNodeId { owner: NodeId, configured: NodeId },
    #[error(
        "the cluster has node {id} registered with store {registered}, but this data directory contains store {found}: start the node with its own data directory"
    )]
    WrongStore {
        id: NodeId,
        registered: StoreUuid,
        found: StoreUuid,
    },
    #[error(transparent)]
    NodeKey(#[from] InvalidNodeKey),
    #[error(transparent)]
    Membership(#[from] InvalidMembership),
    #[error(transparent)]
    Listener(#[from] io::Error),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

#[derive(Debug, thiserror::Error)]
pub enum ShutdownError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// See [`Cluster::data_problem`](crate::raft::Cluster::data_problem).
    #[error("{0}")]
    UnsafeData(String),
    #[error("Raft is still starting")]
    Starting,
    #[error("the disk has too little free space")]
    DiskFull,
    #[error("it took too long; the log of the node says why")]
    TimedOut,
    #[error(transparent)]
    Engine(#[from] EngineError),
}
