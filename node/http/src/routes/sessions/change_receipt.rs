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
    /// The time since the node received the request, in milliseconds.
    pub elapsed_ms: u64,
}

impl ChangeReceipt {
    /// Waits for the requested confirmation level.
    pub(crate) async fn wait(
        call: &Call,
        written: &mut AppliedWrite,
        confirm: ConfirmLevel,
    ) -> Result<Self, Problem> {
        let index = written.index;
        Ok(Self {
            index,
            position: position::from_index(&call.shared, index)?.to_string(),
            confirmed: confirm.wait(call, written).await?,
            elapsed_ms: call.shared.clock.boot().ms_since(call.started),
        })
    }
}
