//! Read consistency. A request can specify a `consistency` level, or send `Curfew-Position` to
//! require that the response reflects an earlier write.

use super::call::Call;
use super::position::POSITION;
use curfew_model::domain::Position;
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How up to date the response must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The node responds from memory, which is at most `max_staleness` behind the cluster.
    Local,
    /// The node checks with a quorum first, so the response reflects every write that was
    /// acknowledged before the request.
    Strict,
}

impl From<Consistency> for ReadConsistency {
    fn from(consistency: Consistency) -> Self {
        match consistency {
            Consistency::Local => Self::Local,
            Consistency::Strict => Self::Strict,
        }
    }
}

/// Checks with a quorum only if the caller requested `consistency=strict`. Used by routes that also
/// work on a stale node.
pub(crate) async fn catch_up_if_strict(call: &Call) -> Result<(), Problem> {
    if ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::Local)?
        == ReadConsistency::Strict
    {
        ReadConsistency::Strict
            .ensure_readable(call.service())
            .await?;
    }
    Ok(())
}

/// How long a read waits for the node to reach `Curfew-Position`.
const POSITION_TIMEOUT: Duration = Duration::from_secs(2);

impl Call {
    /// Waits until this node has applied the log up to `Curfew-Position`. A position from another
    /// cluster is ignored.
    pub(crate) async fn wait_for_position(&self) -> Result<(), Problem> {
        let Some(text) = self.header(&POSITION)? else {
            return Ok(());
        };
        let position: Position = text
            .parse()
            .map_err(|error| Problem::invalid_field(format!("Curfew-Position: {error}")))?;
        if self.shared.cluster.cluster_id() != Some(position.cluster) {
            return Ok(());
        }
        let cluster = &self.shared.cluster;
        Box::pin(cluster.wait_for_applied(position.index, POSITION_TIMEOUT))
            .await
            .map_err(Problem::from)?;
        self.service().revalidate_caller()
    }
}
