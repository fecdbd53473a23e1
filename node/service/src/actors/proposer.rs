//! The actors' interface to the cluster: proposing commands, and reading the time and the state.

use curfew_consensus::propose::{CommittedWrite, ProposeError};
use curfew_consensus::raft::Cluster;
use curfew_model::command::Command;
use curfew_model::domain::{CommandId, Idempotency, Timestamp};
use curfew_state::View;
use futures::FutureExt as _;
use futures::future::BoxFuture;

pub trait Proposer: Send + Sync + 'static {
    /// Proposes a command with an optional idempotency key. Resolves within a bounded time, even if
    /// the outcome is unknown.
    fn propose_idempotent(
        &self,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> BoxFuture<'static, Result<CommittedWrite, ProposeError>>;
    /// Proposes a command without an idempotency key.
    fn propose(
        &self,
        id: CommandId,
        command: Command,
    ) -> BoxFuture<'static, Result<CommittedWrite, ProposeError>> {
        self.propose_idempotent(id, command, None)
    }
    /// Returns the cluster time.
    fn now(&self) -> Timestamp;
    /// Returns this node's state.
    fn view(&self) -> &View;
    fn is_leader(&self) -> bool;
}

impl Proposer for Cluster {
    fn propose_idempotent(
        &self,
        id: CommandId,
        command: Command,
        idempotency: Option<Idempotency>,
    ) -> BoxFuture<'static, Result<CommittedWrite, ProposeError>> {
        let cluster = self.clone();
        async move { cluster.propose_idempotent(id, command, idempotency).await }.boxed()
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
