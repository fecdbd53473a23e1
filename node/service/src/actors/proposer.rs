//! The actors' interface to the cluster: proposing commands, and reading the time and the state.

use curfew_consensus::propose::{Done, ProposeError};
use curfew_consensus::raft::Cluster;
use curfew_model::command::Command;
use curfew_model::domain::{CommandId, Idempotency, Timestamp};
use curfew_state::View;
use futures::FutureExt as _;
use futures::future::BoxFuture;

/// The cluster, as the actors use it.
pub trait Proposer: Send + Sync + 'static {
    /// Proposes a command, with the caller's idempotency key if there is one. Ends within a bounded
    /// time: done, not done, or unknown.
    fn propose_keyed(
        &self,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> BoxFuture<'static, Result<Done, ProposeError>>;
    /// Proposes a command without an idempotency key.
    fn propose(
        &self,
        id: CommandId,
        command: Command,
    ) -> BoxFuture<'static, Result<Done, ProposeError>> {
        self.propose_keyed(id, command, None)
    }
    /// Cluster time.
    fn now(&self) -> Timestamp;
    /// The state of this node.
    fn view(&self) -> &View;
    /// Whether this node is the leader.
    fn is_leader(&self) -> bool;
}

impl Proposer for Cluster {
    fn propose_keyed(
        &self,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> BoxFuture<'static, Result<Done, ProposeError>> {
        let cluster = self.clone();
        async move { cluster.propose_keyed(id, command, idempotency).await }.boxed()
    }

    fn now(&self) -> Timestamp {
        self.now()
    }

    fn view(&self) -> &View {
        self.view()
    }

    fn is_leader(&self) -> bool {
        self.is_leader()
    }
}
