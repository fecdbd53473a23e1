//! Reports which nodes and verifiers have received a change that applies immediately.

use crate::request::call::Call;
use crate::request::confirm::{ConfirmLevel, Confirmation};
use crate::request::position;
use curfew_model::domain::LogIndex;
use curfew_service::error::Problem;
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The propagation status of a change that applies immediately.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ChangeReceipt {
    /// The log index of the change.
    pub index: LogIndex,
    /// The log position. Send it as `Curfew-Position` to read data that is at least this recent.
    pub position: String,
    /// The nodes and verifiers that acknowledged the change. Included only with `confirm`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<Confirmation>,
    /// The number of verifiers that didn't subscribe to changes, and therefore accept older JWTs
    /// until they expire. `null` if a node did not respond.
    pub older_verifiers: Option<u64>,
    /// The time since the node received the request, in milliseconds.
    pub elapsed_ms: u64,
}

impl ChangeReceipt {
    /// Waits for the requested confirmation level and counts the verifiers that didn't subscribe
    /// to changes.
    ///
    /// # Errors
    /// See [`ConfirmLevel::wait`].
    pub(crate) async fn wait(
        call: &Call,
        written: &mut AppliedWrite,
        confirm: ConfirmLevel,
    ) -> Result<Self, Problem> {
        let index = written.index;
        let (confirmed, older_verifiers) = tokio::join!(
            confirm.wait(call, written),
            call.shared.cluster.count_legacy_verifiers()
        );
        Ok(Self {
            index,
            position: position::from_index(&call.shared, index)?.to_string(),
            confirmed: confirmed?
                .map(|confirmed| confirmed.with_older_verifiers(older_verifiers.unwrap_or(0))),
            older_verifiers,
            elapsed_ms: call.shared.clock.boot().ms_since(call.started),
        })
    }
}
