//! Keeps a node from serving while the cluster's format level is below [`OLDEST_SERVED_LEVEL`].
//!
//! Data from an older release can't be converted when it is opened, because the entries that follow
//! it must still be applied by the old rules, and all nodes must convert at the same log index. So
//! the node replicates and votes as usual, and the leader commits an entry that raises the level.
//! Until the node has applied that entry, it gets no lease, passes no read barrier, and proposes
//! nothing else. No code above this crate therefore has to handle an older level.
//!
//! `state/src/old_rules.rs` keeps the old rules, and `old_formats.rs` in `store`, `consensus`, and
//! `backup` reads the old formats.

use curfew_model::codec::{self, OLDEST_SERVED_LEVEL};
use curfew_model::command::{Command, Request};
use curfew_state::State;

/// The release that introduced [`OLDEST_SERVED_LEVEL`].
pub(crate) const PREVIOUS_RELEASE: &str = "0.7.0";

pub(crate) fn is_closed(state: &State) -> bool {
    state.cluster().is_some() && !state.has_level(OLDEST_SERVED_LEVEL)
}

/// Whether an encoded request may be proposed while the gate is closed.
pub(crate) fn lets_through(body: &[u8]) -> bool {
    codec::decode::<Request>(body)
        .is_ok_and(|request| matches!(request.command, Command::RaiseLevel(_)))
}

/// Tells the operator what the node is waiting for, if the gate is closed.
pub(crate) fn describe(state: &State) -> Option<String> {
    is_closed(state).then(|| {
        format!(
            "this node serves nothing until a leader has raised the cluster to format level {OLDEST_SERVED_LEVEL}: {}",
            upgrade_advice()
        )
    })
}

/// The remedy for a cluster that contains a release before [`PREVIOUS_RELEASE`].
pub(crate) fn upgrade_advice() -> String {
    format!(
        "upgrade every node to {PREVIOUS_RELEASE} first, or stop all nodes and start them with the new binary"
    )
}
