//! Checks that the feed delivers every revocation in order and exactly once (G8).

use crate::history::{Call, FeedEvent, History, Request, Response, RevokeScope};
use crate::report::Violation;
use crate::rules;
use std::collections::{BTreeMap, BTreeSet};

/// Checks feed streams against each other and against the log indexes of acknowledged revocations.
pub fn check_feed(
    streams: &[Vec<FeedEvent>],
    acknowledged: impl IntoIterator<Item = u64>,
) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut first_by_index: BTreeMap<u64, &FeedEvent> = BTreeMap::new();
    for event in streams
        .iter()
        .flatten()
        .filter(|event| event.revocation.is_some())
    {
        let Some(index) = event.position else {
            violations.push(violation(rules::FEED_POSITION_MISSING, &[event]));
            continue;
        };
        let first = first_by_index.entry(index).or_insert(event);
        if first.revocation != event.revocation {
            violations.push(violation(rules::FEED_DATA_DIFFERS, &[first, event]));
        }
    }
    let expected = first_by_index.into_keys().chain(acknowledged).collect();
    for stream in streams {
        check_stream(stream, &expected, &mut violations);
    }
    violations
}

/// Returns the log indexes of the acknowledged writes that must appear in the feed.
pub(crate) fn expected_indexes(history: &History) -> impl Iterator<Item = u64> {
    let revocations = history
        .calls
        .iter()
        .filter(|call| revokes_jwts(history, call));
    revocations.filter_map(Call::index)
}

/// Checks a stream for gaps and reordering after its first position. A revocation must advance the
/// position, and no event may lower it, because a subscriber resuming there would receive
/// duplicates.
fn check_stream(stream: &[FeedEvent], expected: &BTreeSet<u64>, violations: &mut Vec<Violation>) {
    let revocations = stream.iter().filter(|event| event.revocation.is_some());
    let received: BTreeSet<u64> = revocations.filter_map(|event| event.position).collect();
    let mut events = stream
        .iter()
        .filter_map(|event| Some((event.position?, event)));
    let Some((mut position, mut previous)) = events.next() else {
        return;
    };
    for (index, event) in events {
        if index > position {
            let covered = expected.range(position + 1..=index);
            let missing: Vec<_> = covered.filter(|index| !received.contains(index)).collect();
            if !missing.is_empty() {
                let mut gap = violation(rules::FEED_GAP, &[previous, event]);
                gap.evidence.push(format!("missing positions: {missing:?}"));
                violations.push(gap);
            }
            position = index;
            previous = event;
        } else if index < position || event.revocation.is_some() {
            violations.push(violation(rules::FEED_ORDER, &[previous, event]));
        }
    }
}

fn violation(rule: &'static str, events: &[&FeedEvent]) -> Violation {
    let evidence = events.iter().map(|event| format!("{event:?}")).collect();
    Violation { rule, evidence }
}

/// Returns whether a call invalidates any JWTs. Anonymous sessions have none, and only the first
/// withdrawal of a key has an effect.
fn revokes_jwts(history: &History, call: &Call) -> bool {
    let has_user = |session: usize| matches!(history.calls[session].request, Request::Start(params) if params.user.is_some());
    let has_revoked_any = matches!(call.response, Response::Applied { count: 1.., .. });
    match call.request {
        Request::Change(session) => has_user(session),
        Request::Revoke(RevokeScope::SigningKey(key)) => !history.calls.iter().any(|other| {
            let is_same_key =
                matches!(other.request, Request::Revoke(RevokeScope::SigningKey(other_key)) if other_key == key);
            is_same_key
                && other.number != call.number
                && other.may_be_applied()
                && other.index() < call.index()
        }),
        Request::Revoke(RevokeScope::Session(session)) => has_revoked_any && has_user(session),
        Request::Revoke(_) | Request::Remove(_) => has_revoked_any,
        _ => false,
    }
}
