//! Stores revocation receipts, and records which verifiers keep accepting tokens while stale.

use crate::error::{Problem, problems};
use crate::write::propose_as_node;
use curfew_consensus::feed::StaleMode;
use curfew_consensus::raft::Cluster;
use curfew_model::command::{Command, NoteAccepting, Outcome, Rejection};
use curfew_model::domain::{Receipt, StateLimit};
use curfew_platform::clock::wait;
use curfew_state::STALE_ACCEPTANCE_KEYS_MAX;
use std::time::Duration;

const STALE_ACCEPTANCE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Enough attempts to outlast a leader election.
const RECEIPT_ATTEMPTS_MAX: usize = 5;
const RECEIPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Checks that the state has capacity for another API key whose verifiers accept tokens while
/// stale.
pub fn check_stale_acceptance_capacity(cluster: &Cluster, key_name: &str) -> Result<(), Problem> {
    let state = cluster.view().read();
    if state.stale_acceptance(key_name).is_none()
        && state.stale_acceptances().count() >= STALE_ACCEPTANCE_KEYS_MAX
    {
        return Err(problems::from_rejection(Rejection::Overloaded(
            StateLimit::AcceptingApiKeys,
        )));
    }
    Ok(())
}

/// Replicates how long a verifier accepts tokens while stale, so that any node can report its API
/// key even if this node fails. Until that write is applied, the hub does not report this node as
/// fresh to the verifier. Returns only if the write is rejected, which closes the stream; the
/// verifier gets the reason when it reconnects.
pub async fn record_stale_acceptance(
    cluster: Cluster,
    key_name: String,
    stale_mode: Option<StaleMode>,
) {
    if let Some(StaleMode::Accept {
        seconds: accept_seconds,
    }) = stale_mode
    {
        while cluster
            .view()
            .read()
            .stale_acceptance(&key_name)
            .is_none_or(|recorded| recorded.accept_seconds < accept_seconds)
        {
            let command = Command::NoteAccepting(NoteAccepting {
                key_name: key_name.clone(),
                accept_seconds,
            });
            match propose_as_node(&cluster, command)
                .await
                .map(|applied| applied.outcome)
            {
                Ok(Outcome::Rejected(_)) => return,
                Ok(_) => {}
                Err(_) => wait::sleep(STALE_ACCEPTANCE_RETRY_DELAY).await,
            }
        }
    }
    std::future::pending().await
}

/// Stores the receipt of a confirmed revocation. A failure is only logged.
pub async fn store_receipt(cluster: Cluster, receipt: Receipt) {
    let index = receipt.index;
    let command = Command::KeepReceipt(Box::new(receipt));
    for attempt in 1..=RECEIPT_ATTEMPTS_MAX {
        match propose_as_node(&cluster, command.clone()).await {
            Ok(_) => return,
            Err(error) if attempt == RECEIPT_ATTEMPTS_MAX => {
                tracing::warn!(%error, index, "the receipt of a revocation was not stored");
            }
            Err(_) => wait::sleep(RECEIPT_RETRY_DELAY).await,
        }
    }
}
