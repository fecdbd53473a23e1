//! Checks that clients observe a single log order and that nodes agree on the state.

use crate::history::{Call, History};
use crate::report::{Report, Violation};
use crate::rules::*;
use std::collections::BTreeMap;

pub(crate) fn check_digests(history: &History, report: &mut Report) {
    let mut first_at = BTreeMap::new();
    for shown in &history.digests {
        let first = *first_at.entry(shown.index).or_insert(shown);
        if first.digest != shown.digest {
            let (one, other, index) = (first.node, shown.node, shown.index);
            report.violations.push(Violation {
                rule: STATES_DIFFER,
                evidence: vec![format!("nodes {one} and {other}, entry {index}")],
            });
        }
    }
}

/// Checks that log indexes are unique and consistent with real-time order.
pub(crate) fn check_order(history: &History, report: &mut Report) {
    let indexed = history.calls.iter().filter(|call| call.index().is_some());
    let mut writes: Vec<&Call> = indexed.collect();
    writes.sort_by_key(|call| call.index());
    let Some(mut latest) = writes.first().copied() else {
        return;
    };
    for pair in writes.windows(2) {
        report.require(pair[0].index() != pair[1].index(), INDEX_REUSED, pair);
        report.require(
            latest.began <= pair[1].ended,
            INDEX_ORDER,
            &[pair[1], latest],
        );
        if pair[1].began > latest.began {
            latest = pair[1];
        }
    }
}
