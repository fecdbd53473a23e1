//! All callers see one log, and all nodes one state.

use super::{Violation, require};
use crate::history::{Call, History};
use std::collections::BTreeMap;

pub(super) fn check_digests(history: &History) -> Result<(), Violation> {
    let mut first_at = BTreeMap::new();
    for shown in &history.digests {
        let first = *first_at.entry(shown.index).or_insert(shown);
        if first.digest != shown.digest {
            let (one, other, index) = (first.node, shown.node, shown.index);
            return Err(Violation {
                rule: "G9: two states differ after the same entry",
                evidence: vec![format!("nodes {one} and {other}, entry {index}")],
            });
        }
    }
    Ok(())
}

pub(super) fn check_order(history: &History) -> Result<(), Violation> {
    let acknowledged = history.calls.iter().filter(|call| call.index().is_some());
    let mut writes: Vec<&Call> = acknowledged.collect();
    writes.sort_by_key(|call| call.index());
    let Some(mut latest) = writes.first().copied() else {
        return Ok(());
    };
    for pair in writes.windows(2) {
        let rule = "G1: two acknowledged writes have one log index";
        require(pair[0].index() != pair[1].index(), rule, pair)?;
        let rule = "G1: a write has a lower index than one that was acknowledged before it began";
        require(latest.began < pair[1].ended, rule, &[pair[1], latest])?;
        if pair[1].began > latest.began {
            latest = pair[1];
        }
    }
    Ok(())
}
