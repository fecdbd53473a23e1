//! Checks that clients observe a single log order and that nodes agree on the state.

use crate::history::{Call, History};
use crate::report::{Report, Violation};
use crate::rules::*;
use std::collections::BTreeMap;

pub(crate) fn check_digests(history: &History, report: &mut Report) {
    let mut first_by_index = BTreeMap::new();
    for current in &history.digests {
        let first = *first_by_index.entry(current.index).or_insert(current);
        if first.digest != current.digest {
            let first_node = first.node;
            let second_node = current.node;
            let index = current.index;
            report.violations.push(Violation {
                rule: STATES_DIFFER,
                evidence: vec![format!(
                    "nodes {first_node} and {second_node}, entry {index}"
                )],
            });
        }
    }
}

/// Checks that log indexes are unique and consistent with real-time order.
pub(crate) fn check_order(history: &History, report: &mut Report) {
    let indexed_calls = history.calls.iter().filter(|call| call.index().is_some());
    let mut writes: Vec<&Call> = indexed_calls.collect();
    writes.sort_by_key(|call| call.index());
    let Some(mut latest) = writes.first().copied() else {
        return;
    };
    for pair in writes.windows(2) {
        report.require(pair[0].index() != pair[1].index(), INDEX_REUSED, pair);
        report.require(
            latest.started_at <= pair[1].ended_at,
            INDEX_ORDER,
            &[pair[1], latest],
        );
        if pair[1].started_at > latest.started_at {
            latest = pair[1];
        }
    }
}
