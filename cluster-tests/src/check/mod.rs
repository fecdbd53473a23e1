//! Checks what the clients observed against the guarantees. The rules are in the `history-checker`
//! crate, which the simulator also uses; this module converts the harness's recordings to its model.

mod convert;
#[cfg(test)]
mod tests;

pub use history_checker::Violation;

use crate::feed::ReceivedEvent;
use crate::history::HistoryEntry;
use convert::Conversion;
use history_checker::history::FeedEvent;
use std::collections::BTreeSet;

/// Checks history entries, which may be in any order, against the policy's `max_staleness_ms`.
/// Verifiers are held to the same rules as `local` reads.
pub fn history_violations(entries: &[HistoryEntry], max_staleness_ms: u64) -> Vec<Violation> {
    let conversion = Conversion::new(entries, max_staleness_ms);
    history_checker::check_with(&conversion.history, &|call| conversion.describe(call))
}

/// Checks the events of each subscriber against the log indexes of all acknowledged revocations. All
/// connections of a subscriber form one stream, until a `resync`.
pub fn feed_violations(
    subscribers: &[Vec<ReceivedEvent>],
    acknowledged: &BTreeSet<u64>,
) -> Vec<Violation> {
    let mut streams = Vec::new();
    for (subscriber, events) in subscribers.iter().enumerate() {
        let convert = |event: &ReceivedEvent| FeedEvent {
            position: event.index(),
            revocation: (event.event == "revocation").then(|| event.data.clone()),
            origin: format!(
                "{} for subscriber {subscriber} on connection {} to node {} at {} us",
                event.event, event.connection, event.node, event.received_us
            ),
        };
        let runs = events.split(|event| event.event == "resync");
        streams.extend(runs.map(|run| run.iter().map(convert).collect()));
    }
    history_checker::check_feed(&streams, acknowledged.iter().copied())
}

/// Panics with a list of the violations, if there are any.
#[track_caller]
pub fn assert_no_violations(violations: &[Violation]) {
    let messages: Vec<String> = violations.iter().map(Violation::to_string).collect();
    assert!(
        messages.is_empty(),
        "the history has {} violations:\n{}",
        messages.len(),
        messages.join("\n")
    );
}
