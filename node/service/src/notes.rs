//! Stores what revocation confirmations depend on: receipts, and which verifiers accept tokens
//! while stale.

use crate::error::{Problem, problems};
use crate::write::propose_as_node;
use curfew_consensus::feed::StaleMode;
use curfew_consensus::raft::Cluster;
use curfew_model::command::{Command, NoteAccepting, Outcome, Refusal};
use curfew_model::domain::{Receipt, StateLimit};
use curfew_platform::clock::wait;
use curfew_state::ACCEPTING_KEYS_MAX;
use std::time::Duration;

const LOG_TARGET: &str = "curfew_api::sessions::keep_receipt";

const NOTE_AGAIN: Duration = Duration::from_millis(500);
/// Enough attempts to outlast a leader election.
const TRIES_MAX: usize = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// Checks that the state has capacity for another API key whose verifiers accept tokens while
/// stale.
pub fn room_for_accepting(cluster: &Cluster, key_name: &str) -> Result<(), Problem> {
    let state = cluster.view().read();
    if state.accepting_of(key_name).is_none() && state.accepting().count() >= ACCEPTING_KEYS_MAX {
        return Err(problems::refused(Refusal::Overloaded(
            StateLimit::AcceptingApiKeys,
        )));
    }
    Ok(())
}

/// Replicates how long a verifier accepts tokens while stale, so that any node can report its API
/// key even if this node fails. Until that write is applied, the hub does not report this node as
/// fresh to the verifier. Returns only if the write is rejected, which closes the stream; the
/// verifier gets the reason when it reconnects.
pub async fn note_accepting(cluster: Cluster, key_name: String, verifier: Option<StaleMode>) {
    if let Some(StaleMode::Accept {
        seconds: accept_seconds,
    }) = verifier
    {
        while cluster
            .view()
            .read()
            .accepting_of(&key_name)
            .is_none_or(|noted| noted.accept_seconds < accept_seconds)
        {
            let command = Command::NoteAccepting(NoteAccepting {
                key_name: key_name.clone(),
                accept_seconds,
            });
            match propose_as_node(&cluster, command)
                .await
                .map(|done| done.outcome)
            {
                Ok(Outcome::Refused(_)) => return,
                Ok(_) => {}
                Err(_) => wait::sleep(NOTE_AGAIN).await,
            }
        }
    }
    std::future::pending().await
}

/// Stores the receipt of a confirmed revocation. A failure is only logged.
pub async fn keep_receipt(cluster: Cluster, receipt: Receipt) {
    let index = receipt.index;
    let command = Command::KeepReceipt(Box::new(receipt));
    for tries in 1..=TRIES_MAX {
        match propose_as_node(&cluster, command.clone()).await {
            Ok(_) => return,
            Err(error) if tries == TRIES_MAX => {
                tracing::warn!(target: LOG_TARGET, %error, index, "the receipt of a revocation was not stored");
            }
            Err(_) => wait::sleep(PAUSE).await,
        }
    }
}
