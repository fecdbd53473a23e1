//! Ends the watches of a stale verifier, which could miss their revocations.

use super::context::FollowerContext;
use super::remote_check::{CONCURRENT_CHECKS_MAX, query_nodes};
use super::timers::{self, CHECK_INTERVAL_MAX};
use crate::{StaleMode, Verified};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The pause between rounds while the verifier is stale.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// The time in which nodes must confirm all watches, with [`StaleMode::AskANode`].
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn end_while_stale(context: &FollowerContext, nodes: &Arc<[Arc<str>]>) {
    let (core, watches) = (&context.state.core, &context.state.watches);
    loop {
        let remaining = core.time_until_stale();
        if !remaining.is_zero() {
            timers::sleep(remaining.min(CHECK_INTERVAL_MAX)).await;
            continue;
        }
        let mut unconfirmed = watches.snapshot();
        if core.settings().stale == StaleMode::AskANode {
            let round = remove_confirmed(context, nodes, &mut unconfirmed);
            timers::timeout(CONFIRMATION_TIMEOUT, round).await;
        }
        if core.time_until_stale().is_zero() {
            watches.end_stale(unconfirmed.into_keys().collect());
        }
        timers::sleep(ROUND_INTERVAL).await;
    }
}

async fn remove_confirmed(
    context: &FollowerContext,
    nodes: &Arc<[Arc<str>]>,
    watches: &mut HashMap<u64, Verified>,
) {
    let mut waiting = watches.clone().into_iter();
    let mut checks = JoinSet::new();
    loop {
        for (id, verified) in waiting.by_ref().take(CONCURRENT_CHECKS_MAX - checks.len()) {
            let (context, nodes) = (context.clone(), nodes.clone());
            checks
                .spawn(async move { (id, query_nodes(&context, &nodes, &verified, false).await) });
        }
        match checks.join_next().await {
            Some(Ok((id, Some(Ok(()))))) => drop(watches.remove(&id)),
            Some(_) => {}
            None => return,
        }
    }
}
