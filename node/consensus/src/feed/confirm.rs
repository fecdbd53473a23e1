//! Waits until no current or former subscriber of this node can accept a revoked session (G4).

use super::hub::Hub;
use super::leases::{AckStatus, Report};
use curfew_model::domain::LogIndex;
use curfew_platform::clock::{BootTime, wait};
use std::time::Duration;

impl Hub {
    /// Waits until every verifier that may hold a lease from this node has applied `index`, or
    /// until `deadline`. The index must already be published. Concurrent calls are cheap, because
    /// they wake only when the slowest verifier acknowledges or a lease expires.
    pub(crate) async fn confirm(
        &self,
        index: LogIndex,
        asked: BootTime,
        until: BootTime,
    ) -> Report {
        debug_assert!(
            self.reported() >= index,
            "entry {index} is confirmed before it is published (G4)"
        );
        let needed = self
            .view()
            .read()
            .last_revocation_upto(index)
            .map_or(0, |entry| entry.index);
        let mut lowest = self.lowest();
        loop {
            let now = self.clock().boot();
            lowest.mark_unchanged();
            let wake_at = match self.ack_status(needed, now) {
                AckStatus::Complete => break,
                AckStatus::Acks => {
                    // Request acknowledgments even if the deadline has already passed.
                    self.ask_for_acks(needed);
                    until
                }
                AckStatus::Until(moment) => moment.min(until),
            };
            if now >= until {
                break;
            }
            let left = Duration::from_micros(wake_at.us_since(now).saturating_add(1));
            // The result does not matter, because the loop reads the clock again.
            let _ = wait::timeout(left, lowest.changed()).await;
        }
        self.report(needed, asked, self.clock().boot())
    }
}
