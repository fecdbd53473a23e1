//! Checks the history of sessions. A session only moves from absent to active to ended. So each
//! response limits the time at which the session was created or ended, and it is enough to compare
//! these limits.

use super::values::values;
use super::{Violation, broken};
use crate::history::{HistoryLine, Operation, OperationOutcome};
use std::collections::{BTreeMap, HashMap, HashSet};

/// Checks a history, in any order. `max_staleness_ms` is the value of the policy. A verifier must
/// keep the same rules as a node that reads with `local`.
///
/// - Rule 2: log indexes follow real time, and no index is given twice.
/// - Rule 3: no strict read accepts a session after its ending was acknowledged.
/// - Rule 4: one moment of the ending fits all strict reads.
/// - Rule 5: each `session_revoked` has a revocation as its cause.
/// - Rule 6: no local read accepts a session later than `max_staleness` after its ending was
///   acknowledged.
/// - Rule 7: a node that refused a session never accepts it later.
/// - Rule 10: an acknowledged session is never `session_not_found`.
/// - Rule 11: no node and no verifier accepts a session after its ending was confirmed everywhere.
/// - Rule 12: a session that was shown as ended never becomes active again.
/// - Rule 13: a read sees only a value that a client has saved, and none whose save was refused.
/// - Rule 14: no strict read sees a value that a newer save has replaced.
/// - Rule 15: each session of a user comes from a start that was not refused.
#[must_use]
pub fn history(lines: &[HistoryLine], max_staleness_ms: u64) -> Vec<Violation> {
    let mut told = indexes(lines);
    told.extend(values(lines));
    told.extend(listed_sessions(lines));
    for life in lives(lines).values() {
        told.extend(life.check(max_staleness_ms * 1_000));
    }
    told
}

/// Rule 2.
fn indexes(lines: &[HistoryLine]) -> Vec<Violation> {
    let mut done: Vec<(u64, &HistoryLine)> = lines
        .iter()
        .filter_map(|it| Some((index(it)?, it)))
        .collect();
    done.sort_by_key(|it| it.0);
    let mut told = Vec::new();
    // Go from the highest index to the lowest. No write with a higher index may have ended before
    // this one began.
    let mut earliest: Option<(u64, &HistoryLine)> = None;
    for pair in done.windows(2).filter(|pair| pair[0].0 == pair[1].0) {
        told.push(broken(
            2,
            "one index was given to two writes",
            &[pair[0].1, pair[1].1],
        ));
    }
    for (index, line) in done.into_iter().rev() {
        if let Some((_, other)) =
            earliest.filter(|(above, other)| *above > index && other.t1 < line.t0)
        {
            told.push(broken(
                2,
                "a write that began after another was done has a lower index",
                &[other, line],
            ));
        }
        if earliest.is_none_or(|(_, other)| line.t1 < other.t1) {
            earliest = Some((index, line));
        }
    }
    told
}

/// Rule 15. A start with an unknown outcome explains one session that no acknowledgement has named.
fn listed_sessions(lines: &[HistoryLine]) -> Vec<Violation> {
    let mut starts_of: HashMap<&str, Vec<(&HistoryLine, Option<&String>)>> = HashMap::new();
    for line in lines {
        if let Operation::Start { user, session } = &line.operation {
            let starts = starts_of.entry(user).or_default();
            starts.push((line, session.as_ref()));
        }
    }
    let check = |list: &HistoryLine| {
        let Operation::List { user, sessions } = &list.operation else {
            return None;
        };
        let starts = starts_of.get(user.as_str()).into_iter().flatten();
        let starts = starts.filter(|(start, _)| start.t0 < list.t1);
        let named: HashSet<_> = starts.clone().filter_map(|it| it.1).collect();
        let unnamed = starts.filter(|it| it.1.is_none()).map(|it| it.0);
        let (possible, mut refused): (Vec<_>, Vec<_>) = unnamed.partition(|it| may_be_done(it));
        let unexplained = sessions.iter().filter(|it| !named.contains(it)).count();
        refused.push(list);
        let what = "a user has more sessions than starts that may have been done";
        (unexplained > possible.len()).then(|| broken(15, what, &refused))
    };
    lines.iter().filter_map(check).collect()
}

fn index(line: &HistoryLine) -> Option<u64> {
    match line.ending {
        OperationOutcome::Done { index } | OperationOutcome::Everywhere { index } => Some(index),
        OperationOutcome::Acknowledged
        | OperationOutcome::Accepted
        | OperationOutcome::Refused { .. }
        | OperationOutcome::Unknown => None,
    }
}

/// All lines about one session.
#[derive(Default)]
struct Life<'a> {
    start: Option<&'a HistoryLine>,
    /// The revocations that cover the session, if they were done or their outcome is unknown.
    endings: Vec<&'a HistoryLine>,
    reads: Vec<&'a HistoryLine>,
}

fn lives(lines: &[HistoryLine]) -> BTreeMap<&str, Life<'_>> {
    let mut lives: BTreeMap<&str, Life<'_>> = BTreeMap::new();
    let mut of_user: HashMap<&str, Vec<&str>> = HashMap::new();
    for line in lines {
        match &line.operation {
            Operation::Start {
                user,
                session: Some(session),
            } => {
                lives.entry(session).or_default().start = Some(line);
                of_user.entry(user).or_default().push(session);
            }
            Operation::Read { session, .. } => lives.entry(session).or_default().reads.push(line),
            Operation::RevokeSession { session } if may_be_done(line) => {
                lives.entry(session).or_default().endings.push(line)
            }
            Operation::Start { .. }
            | Operation::List { .. }
            | Operation::Save { .. }
            | Operation::Load { .. }
            | Operation::RevokeSession { .. }
            | Operation::RevokeUser { .. }
            | Operation::RevokeBefore { .. } => {}
        }
    }
    for line in lines.iter().filter(|it| may_be_done(it)) {
        let Operation::RevokeUser { user, except } = &line.operation else {
            continue;
        };
        for session in of_user
            .get(user.as_str())
            .into_iter()
            .flatten()
            .filter(|it| Some(**it) != except.as_deref())
        {
            let life = lives
                .get_mut(session)
                .expect("a started session has a life");
            if life.start.is_some_and(|start| covers(line, start)) {
                life.endings.push(line);
            }
        }
    }
    for line in lines.iter().filter(|it| may_be_done(it)) {
        let Operation::RevokeBefore { below } = line.operation else {
            continue;
        };
        for life in lives
            .values_mut()
            .filter(|it| it.start.and_then(index).is_none_or(|start| start < below))
        {
            life.endings.push(line);
        }
    }
    lives
}

fn may_be_done(line: &HistoryLine) -> bool {
    line.is_acknowledged() || line.ending == OperationOutcome::Unknown
}

/// Whether a revocation of all sessions of a user covers a session with this start. The log indexes
/// decide. If one of them is unknown, the revocation may cover the session, and so it counts, unless it
/// was acknowledged before the start.
fn covers(revocation: &HistoryLine, start: &HistoryLine) -> bool {
    match (index(revocation), index(start)) {
        (Some(revocation), Some(start)) => start < revocation,
        _ => !(revocation.is_acknowledged() && revocation.t1 < start.t0),
    }
}

impl Life<'_> {
    fn check(&self, max_staleness_us: u64) -> Vec<Violation> {
        let mut told = self.revocations(max_staleness_us);
        told.extend(self.everywhere());
        told.extend(self.one_instant());
        told.extend(self.causes());
        told.extend(self.no_return(max_staleness_us));
        told.extend(self.never_lost());
        told
    }

    fn accepts(&self) -> impl Iterator<Item = &HistoryLine> {
        self.reads
            .iter()
            .copied()
            .filter(|it| it.ending == OperationOutcome::Accepted)
    }

    fn refusals(&self) -> impl Iterator<Item = &HistoryLine> {
        self.reads
            .iter()
            .copied()
            .filter(|it| says(it, "session_revoked") || says(it, "session_expired"))
    }

    fn acknowledged(&self) -> Option<&HistoryLine> {
        self.endings
            .iter()
            .copied()
            .filter(|it| it.is_acknowledged())
            .min_by_key(|it| it.t1)
    }

    /// Rules 3 and 6.
    fn revocations(&self, max_staleness_us: u64) -> Vec<Violation> {
        let Some(ending) = self.acknowledged() else {
            return Vec::new();
        };
        let late = self.accepts().filter_map(|accept| {
            let strict = is_strict(accept);
            let bound = if strict {
                ending.t1 + 1
            } else {
                ending.t1 + max_staleness_us
            };
            let (rule, what) = if strict {
                (3, "a strict read accepted after")
            } else {
                (6, "a local read accepted longer than max_staleness after")
            };
            (accept.t0 >= bound).then(|| {
                broken(
                    rule,
                    &format!("{what} the acknowledged ending"),
                    &[ending, accept],
                )
            })
        });
        late.collect()
    }

    /// Rule 11. It compares when requests began, because all times are of one clock.
    fn everywhere(&self) -> Vec<Violation> {
        let confirmed = self
            .endings
            .iter()
            .filter(|it| matches!(it.ending, OperationOutcome::Everywhere { .. }));
        let Some(ending) = confirmed.min_by_key(|it| it.t1) else {
            return Vec::new();
        };
        let late = self.accepts().filter(|accept| accept.t0 > ending.t1);
        late.map(|accept| {
            broken(
                11,
                "somebody accepted after the ending was confirmed everywhere",
                &[ending, accept],
            )
        })
        .collect()
    }

    /// Rule 4: the latest strict accept is before the earliest strict refusal, and some revocation
    /// can have taken effect between them.
    fn one_instant(&self) -> Vec<Violation> {
        let accept = self
            .accepts()
            .filter(|it| is_strict(it))
            .max_by_key(|it| it.t0);
        let refusal = self
            .refusals()
            .filter(|it| is_strict(it))
            .min_by_key(|it| it.t1);
        match (accept, refusal) {
            (Some(accept), Some(refusal)) if refusal.t1 < accept.t0 => {
                vec![broken(
                    4,
                    "a strict refusal was followed by a strict accept",
                    &[refusal, accept],
                )]
            }
            (Some(accept), Some(refusal))
                if says(refusal, "session_revoked") && !self.endings.is_empty() =>
            {
                let reaches = |it: &&HistoryLine| {
                    it.t0 <= refusal.t1 && (!it.is_acknowledged() || it.t1 >= accept.t0)
                };
                if self.endings.iter().any(reaches) {
                    Vec::new()
                } else {
                    vec![broken(
                        4,
                        "no ending fits between this accept and this refusal",
                        &[accept, refusal],
                    )]
                }
            }
            _ => Vec::new(),
        }
    }

    /// Rule 5.
    fn causes(&self) -> Vec<Violation> {
        let first = self.endings.iter().map(|it| it.t0).min();
        let without = self
            .refusals()
            .filter(|it| says(it, "session_revoked") && first.is_none_or(|t0| t0 > it.t1));
        without
            .map(|it| {
                broken(
                    5,
                    "a session was called revoked before anybody asked for it",
                    &[it],
                )
            })
            .collect()
    }

    /// Rules 7 and 12.
    fn no_return(&self, max_staleness_us: u64) -> Vec<Violation> {
        let mut first_of_node: HashMap<u64, &HistoryLine> = HashMap::new();
        for refusal in self.refusals() {
            let first = first_of_node.entry(refusal.node).or_insert(refusal);
            if refusal.t1 < first.t1 {
                *first = refusal;
            }
        }
        let first = self.refusals().min_by_key(|it| it.t1);
        let mut told = Vec::new();
        for accept in self.accepts() {
            if let Some(refusal) = first_of_node
                .get(&accept.node)
                .filter(|it| it.t1 < accept.t0)
            {
                told.push(broken(
                    7,
                    "a node accepted what it had refused before",
                    &[refusal, accept],
                ));
            } else if let Some(refusal) = first.filter(|it| {
                it.t1
                    + if is_strict(accept) {
                        0
                    } else {
                        max_staleness_us
                    }
                    < accept.t0
            }) {
                told.push(broken(
                    12,
                    "a session that was shown ended came back",
                    &[refusal, accept],
                ));
            }
        }
        told
    }

    /// Rule 10.
    fn never_lost(&self) -> Vec<Violation> {
        let Some(start) = self.start.filter(|it| it.is_acknowledged()) else {
            return Vec::new();
        };
        let lost = self
            .reads
            .iter()
            .filter(|it| says(it, "session_not_found") && it.t0 >= start.t1);
        lost.map(|it| broken(10, "an acknowledged session was not found", &[start, it]))
            .collect()
    }
}

fn is_strict(line: &HistoryLine) -> bool {
    matches!(line.operation, Operation::Read { strict: true, .. })
}

fn says(line: &HistoryLine, code: &str) -> bool {
    matches!(&line.ending, OperationOutcome::Refused { code: it } if it == code)
}

#[cfg(test)]
mod tests;
