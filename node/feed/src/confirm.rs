//! Waits until no current or former subscriber of this node can accept a revoked session (G4).

use super::hub::Hub;
use super::leases::{AckReport, AckStatus};
use curfew_model::domain::LogIndex;
use curfew_platform::clock::{BootTime, wait};
use std::time::Duration;

impl Hub {
    /// Waits until every verifier that may hold a lease from this node has applied `index`, or
    /// until `deadline`. The index must already be published. Concurrent calls are cheap, because
    /// they wake only when the slowest verifier acknowledges or a lease expires.
    pub async fn confirm(
        &self,
        index: LogIndex,
        requested_at: BootTime,
        deadline: BootTime,
    ) -> AckReport {
        debug_assert!(
            self.last_published() >= index,
            "entry {index} is confirmed before it is published (G4)"
        );
        let required_index = self
            .view()
            .read()
            .last_revocation_up_to(index)
            .map_or(0, |entry| entry.index);
        let mut min_acked = self.watch_min_acked();
        loop {
            let now = self.clock().boot();
            min_acked.mark_unchanged();
            let wake_at = match self.ack_status(required_index, now) {
                AckStatus::Complete => break,
                AckStatus::AwaitingAcks => {
                    // Request acknowledgments even if the deadline has already passed.
                    self.request_acks(required_index);
                    deadline
                }
                AckStatus::WaitUntil(expires_at) => expires_at.min(deadline),
            };
            if now >= deadline {
                break;
            }
            let remaining = Duration::from_micros(wake_at.us_since(now).saturating_add(1));
            // A timeout needs no handling here, because the loop checks the deadline again.
            let _ = wait::timeout(remaining, min_acked.changed()).await;
        }
        self.ack_report(required_index, requested_at, self.clock().boot())
    }
}
