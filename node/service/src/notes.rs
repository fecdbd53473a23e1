//! Records the information that confirmed revocations need: unbounded verifiers and receipts.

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

/// How long to wait before a [`NoteAccepting`] that was not applied is proposed again.
const NOTE_AGAIN: Duration = Duration::from_millis(500);
/// How often the write of a receipt is tried. The tries outlast an election.
const TRIES_MAX: usize = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// Checks that the state can note one more API key whose verifiers accept while stale.
pub fn room_for_accepting(cluster: &Cluster, key_name: &str) -> Result<(), Problem> {
    let state = cluster.view().read();
    if state.accepting_of(key_name).is_none() && state.accepting().count() >= ACCEPTING_KEYS_MAX {
        return Err(problems::refused(Refusal::Overloaded(
            StateLimit::AcceptingApiKeys,
        )));
    }
    Ok(())
}

/// Notes in the replicated state that a verifier accepts while stale, and for how long, as soon as
/// there is a leader. So every node can name the verifier's API key, even if this node fails. Until
/// then the hub does not tell the verifier that the node is fresh. This function returns only if
/// the note is refused. That ends the stream, and the next request to open it gets the reason.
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
