//! Read consistency: how up to date this node's state must be to serve a call. A `local` read
//! requires a valid lease (G3), and a `strict` read requires a barrier (G2).

use super::call::ServiceCall;
use crate::error::Problem;
use crate::fairness::wait_for_bytes;
use curfew_consensus::propose::NotApplied;
use curfew_consensus::raft::BarrierError;
use curfew_model::domain::Timestamp;
use curfew_platform::clock::wait;
use curfew_state::State;
use std::time::Duration;

/// How long [`ReadConsistency::PreferStrict`] waits for a quorum. This is well below
/// `max_staleness`, so the node is still fresh afterward.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(400);

/// How recent the state must be for a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadConsistency {
    /// Served from memory while the node is fresh (G3).
    Local,
    /// Linearizable: includes every revocation that was acknowledged before the request (G2).
    Strict,
    /// Strict if a quorum responds quickly, otherwise local. Used for requests from people and
    /// their tools, which are rare and often follow a write through another node.
    PreferStrict,
}

impl ReadConsistency {
    /// Parses a consistency level.
    pub fn parse(text: Option<&str>, default: Self) -> Result<Self, Problem> {
        match text {
            None => Ok(default),
            Some("local") => Ok(Self::Local),
            Some("strict") => Ok(Self::Strict),
            Some(_) => Err(Problem::invalid_field(
                "consistency must be local or strict",
            )),
        }
    }

    /// Like [`Self::ensure_readable`], but also returns whether the state includes every write
    /// acknowledged before the call.
    async fn prepare_read(
        self,
        call: ServiceCall<'_>,
        bytes: usize,
    ) -> Result<(Timestamp, bool), Problem> {
        let is_linearizable = match self {
            Self::Local => false,
            Self::Strict => call
                .service
                .cluster
                .barrier()
                .await
                .map(|_| true)
                .map_err(Problem::from)?,
            Self::PreferStrict => {
                call.service.ensure_fresh()?;
                matches!(
                    wait::timeout(QUORUM_TIMEOUT, call.service.cluster.barrier()).await,
                    Ok(Ok(_))
                )
            }
        };
        wait_for_bytes(call.caller, bytes).await;
        if is_linearizable {
            call.revalidate_caller()?;
        } else {
            call.service.ensure_fresh()?;
        }
        Ok((call.service.cluster.now(), is_linearizable))
    }

    /// Waits until the state can be read at this level, and returns the current time. Read the
    /// state only after this call, because the guarantee does not cover earlier reads.
    pub async fn ensure_readable(self, call: ServiceCall<'_>) -> Result<Timestamp, Problem> {
        self.prepare_read(call, 0).await.map(|(now, _)| now)
    }

    /// Runs `query` against the state at this level. If it fails in a way that stale state could
    /// explain, it runs again after a barrier (G10).
    pub async fn run_query<T>(
        self,
        call: ServiceCall<'_>,
        query: impl Fn(&State, Timestamp) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        self.run_sized_query(call, 0, query).await
    }

    /// Like [`Self::run_query`], for a result of up to `bytes`, which may have to wait for its turn.
    pub async fn run_sized_query<T>(
        self,
        call: ServiceCall<'_>,
        bytes: usize,
        query: impl Fn(&State, Timestamp) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        let (now, is_linearizable) = self.prepare_read(call, bytes).await?;
        let result = query(&call.service.cluster.view().read(), now);
        match result {
            Err(problem) if !is_linearizable && problem.may_be_outdated() => {
                let now = Self::Strict.ensure_readable(call).await?;
                query(&call.service.cluster.view().read(), now)
            }
            result => result,
        }
    }
}

impl ServiceCall<'_> {
    /// Waits until this node has applied every write that was acknowledged before this call, then
    /// checks the caller's API key again. Does nothing on a node without a cluster.
    pub async fn catch_up(self) -> Result<(), Problem> {
        if self.service.cluster.cluster_id().is_none() {
            return Ok(());
        }
        self.service
            .cluster
            .barrier()
            .await
            .map_err(|error| match error {
                BarrierError::Stale | BarrierError::Stopped => Problem::from(NotApplied::NoLeader),
                BarrierError::Overloaded | BarrierError::ClockUnconfirmed => error.into(),
            })?;
        self.revalidate_caller()
    }

    /// Catches up if this node is stale, then rechecks the caller. A stale node must not propose a
    /// write, because it may have missed the revocation of the caller's API key.
    pub async fn catch_up_if_stale(self) -> Result<(), Problem> {
        if self.service.cluster.freshness().fresh {
            return self.revalidate_caller();
        }
        self.catch_up().await
    }
}
