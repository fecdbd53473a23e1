//! Each key of an application has the value of its last save (G1, G2, G7).

use super::{Violation, require};
use crate::history::{Call, History, Reach, Request, Response, StoredKey};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(history: &History) -> Result<(), Violation> {
    let mut writes_under: BTreeMap<StoredKey, Vec<&Call>> = BTreeMap::new();
    let mut loads = Vec::new();
    for call in &history.calls {
        if let (Request::Load(key), Response::Value(value)) = (call.request, call.response) {
            loads.push((call, key, value));
        }
    }
    for key in loads.iter().map(|it| it.1).collect::<BTreeSet<_>>() {
        let is_write = |call: &&Call| may_save(call, key) || may_end(call, key);
        writes_under.insert(key, history.calls.iter().filter(is_write).collect());
    }
    for (load, key, value) in loads {
        let writes = writes_under[&key].iter().copied();
        let writes = writes.filter(|write| write.began < load.ended);
        let before = writes.clone().filter(|write| write.ended < load.began);
        let last = (before.filter(|it| has_saved(it) || has_ended(it))).max_by_key(|it| it.index());
        match (value.map(|save| &history.calls[save]), last) {
            (Some(save), last) => {
                let rule = "G7: a key has the value of a save that was refused";
                require(may_save(save, key), rule, &[save, load])?;
                if let Some(last) = last.filter(|_| save.index().is_some()) {
                    let rule = "G2: a read sees a value that an acknowledged write has replaced";
                    require(save.index() >= last.index(), rule, &[save, last, load])?;
                }
            }
            (None, Some(save)) if has_saved(save) && !history.evicts => {
                let may_follow = |end: &Call| end.index().is_none_or(|it| Some(it) > save.index());
                let has_cause = writes.clone().any(|it| may_end(it, key) && may_follow(it));
                require(has_cause, "G1: an acknowledged save is lost", &[save, load])?;
            }
            (None, _) => {}
        }
    }
    Ok(())
}

/// A save that counts 0 was dropped as late.
fn may_save(call: &Call, key: StoredKey) -> bool {
    let is_dropped = matches!(call.response, Response::Done { count: 0, .. });
    matches!(call.request, Request::Save(to) | Request::Move(_, to) if to == key)
        && call.may_be_done()
        && !is_dropped
}

fn may_end(call: &Call, key: StoredKey) -> bool {
    let is_meant = match call.request {
        Request::Remove(from) | Request::Move(from, _) => from == key,
        Request::Revoke(Reach::User(user, _)) => user == key.user,
        Request::Revoke(Reach::Before(_)) => true,
        _ => false,
    };
    is_meant && call.may_be_done()
}

/// A transaction does not say whether its save was dropped.
fn has_saved(write: &Call) -> bool {
    matches!(write.request, Request::Save(_)) && write.index().is_some()
}

fn has_ended(write: &Call) -> bool {
    let is_certain = matches!(
        write.request,
        Request::Remove(_) | Request::Revoke(Reach::User(..))
    );
    is_certain && write.index().is_some()
}
