//! The feed has every revocation, in order and once (G8).

use super::Violation;
use crate::history::{Call, History, Reach, Request, Response};
use std::collections::BTreeSet;

pub(super) fn check(history: &History) -> Result<(), Violation> {
    let sent = history.stretches.iter().flat_map(|it| &it.revocations);
    let acknowledged = history.calls.iter().filter(|it| revokes_jwts(history, it));
    let known: BTreeSet<u64> =
        (sent.copied().chain(acknowledged.filter_map(Call::index))).collect();
    for stretch in &history.stretches {
        let later = known.range(stretch.after + 1..);
        let expected: Vec<u64> = later
            .copied()
            .take_while(|it| *it <= stretch.upto)
            .collect();
        if stretch.revocations != expected {
            return Err(Violation {
                rule: "G8: a stream has a gap, a duplicate, or a wrong order",
                evidence: vec![format!("{stretch:?}"), format!("expected {expected:?}")],
            });
        }
    }
    Ok(())
}

/// A visitor has no JWT, and only the first withdrawal of a key changes something.
fn revokes_jwts(history: &History, call: &Call) -> bool {
    let has_user = |session: usize| matches!(history.calls[session].request, Request::Start(new) if new.user.is_some());
    let has_ended_some = matches!(call.response, Response::Done { count: 1.., .. });
    match call.request {
        Request::Change(session) => has_user(session),
        Request::Revoke(Reach::SigningKey(key)) => !history.calls.iter().any(|other| {
            let is_same =
                matches!(other.request, Request::Revoke(Reach::SigningKey(it)) if it == key);
            is_same
                && other.number != call.number
                && other.may_be_done()
                && other.index() < call.index()
        }),
        Request::Revoke(Reach::Session(session)) => has_ended_some && has_user(session),
        Request::Revoke(_) | Request::Remove(_) => has_ended_some,
        _ => false,
    }
}
