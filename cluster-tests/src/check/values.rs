//! Checks the values of stored sessions. No two saves have the same value, so each strict read names
//! the save that it saw. A save with an unknown outcome may take effect at any later time.

use super::{Violation, broken};
use crate::history::{HistoryLine, Operation, OperationOutcome};
use std::collections::BTreeMap;

/// The saves of one session by their number, and its reads.
#[derive(Default)]
struct SessionValues<'a> {
    saves: BTreeMap<u64, &'a HistoryLine>,
    loads: Vec<(u64, &'a HistoryLine)>,
}

/// Rules 13 and 14 of [`super::history`].
pub(super) fn values(lines: &[HistoryLine]) -> Vec<Violation> {
    let mut sessions: BTreeMap<&str, SessionValues<'_>> = BTreeMap::new();
    for line in lines {
        if let Operation::Save { session, save } = &line.operation {
            let saves = &mut sessions.entry(session).or_default().saves;
            saves.insert(*save, line);
        } else if let Operation::Load { session, save } = &line.operation {
            let loads = &mut sessions.entry(session).or_default().loads;
            loads.push((*save, line));
        }
    }
    let checked = sessions.values().flat_map(|session| {
        let loads = session.loads.iter();
        loads.filter_map(|(save, load)| session.check(*save, load))
    });
    checked.collect()
}

impl SessionValues<'_> {
    fn check(&self, number: u64, load: &HistoryLine) -> Option<Violation> {
        let Some(save) = self.saves.get(&number).filter(|save| save.t0 <= load.t1) else {
            return Some(broken(13, "no client had saved this value", &[load]));
        };
        if matches!(save.ending, OperationOutcome::Refused { .. }) {
            return Some(broken(13, "a refused save was stored", &[save, load]));
        }
        let stored_by = self.stored_by(number)?;
        let (_, newer) = self.saves.iter().find(|(other, newer)| {
            newer.t0 > stored_by && self.stored_by(**other).is_some_and(|by| by < load.t0)
        })?;
        let what = "a read saw a value that a newer save had replaced";
        Some(broken(14, what, &[save, newer, load]))
    }

    /// The time by which a save had certainly taken effect: it was acknowledged, or a read saw it.
    fn stored_by(&self, number: u64) -> Option<u64> {
        let acknowledged = self.saves.get(&number).filter(|it| it.is_acknowledged());
        let loads = self.loads.iter().filter(|(save, _)| *save == number);
        let proofs = loads.map(|(_, load)| load).chain(acknowledged);
        proofs.map(|line| line.t1).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use OperationOutcome::{Accepted, Acknowledged, Refused, Unknown};

    /// The rules that operations break which follow one another. A save has an outcome.
    fn rules(steps: &[(u64, Option<OperationOutcome>)]) -> Vec<u8> {
        let lines = steps.iter().zip(0..).map(|((save, ending), at)| {
            let (session, save) = ("s".to_owned(), *save);
            HistoryLine {
                client: "c".to_owned(),
                node: 1,
                operation: match ending {
                    Some(_) => Operation::Save { session, save },
                    None => Operation::Load { session, save },
                },
                t0: 10 * at,
                t1: 10 * at + 5,
                ending: ending.clone().unwrap_or(Accepted),
            }
        });
        let broken = crate::check::history(&lines.collect::<Vec<_>>(), 2_000);
        broken.iter().map(|it| it.rule).collect()
    }

    #[test]
    fn refused_or_unsent_value_breaks_rule_13() {
        let code = "LOADING".to_owned();
        assert_eq!(rules(&[(1, Some(Refused { code })), (1, None)]), [13]);
        assert_eq!(rules(&[(1, None), (1, Some(Acknowledged))]), [13]);
    }

    #[test]
    fn replaced_value_breaks_rule_14() {
        let done = |save| (save, Some(Acknowledged));
        assert_eq!(rules(&[done(1), done(2), (1, None)]), [14]);
        let seen = [done(1), (2, Some(Unknown)), (2, None), (1, None)];
        assert_eq!(rules(&seen), [14]);
    }

    #[test]
    fn unknown_save_may_come_late_or_never() {
        let (unknown, done) = ((1, Some(Unknown)), (2, Some(Acknowledged)));
        assert!(rules(&[done.clone(), unknown.clone(), (2, None)]).is_empty());
        assert!(rules(&[unknown, done, (2, None), (1, None)]).is_empty());
    }
}
