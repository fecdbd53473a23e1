//! Revocation log files that the node has not stored yet. They are buffered here while the backup
//! destination is unavailable.

use curfew_backup::{EndedStep, ExistingApiKey, ExportedPolicy};
use curfew_model::domain::{LogIndex, Position, Timestamp};
use std::collections::VecDeque;

/// A part ends with this many bytes, because each change writes all of it again.
const PART_BYTES: usize = 256 << 10;
/// Or after this many steps, an hour.
const PART_STEPS: u32 = 1_800;
/// Above this many bytes, the oldest drafts are dropped. That leaves a gap, and a new backup ends it.
const WAITING_MAX_BYTES: usize = if cfg!(test) { 1 << 20 } else { 128 << 20 };
/// After this many steps without changes, the newest revocation log file is stored again with an
/// updated time.
const QUIET_STEPS: u32 = 2;

#[derive(Clone, Debug)]
pub(super) struct Draft {
    pub(super) after: Position,
    pub(super) index: LogIndex,
    pub(super) until: Timestamp,
    pub(super) lines: Vec<u8>,
    steps: u32,
}

#[derive(Default)]
pub(super) struct Drafts {
    waiting: VecDeque<Draft>,
    /// Those of the last step. A step has the API keys only if they have changed.
    last: Option<(Option<Vec<ExistingApiKey>>, ExportedPolicy)>,
    quiet_steps: u32,
}

impl Drafts {
    /// Returns whether to store the drafts now.
    pub(super) fn add(&mut self, mut step: EndedStep) -> bool {
        let (after, export) = (step.export.after.0, &mut step.export);
        let is_full = |it: &Draft| it.lines.len() >= PART_BYTES || it.steps >= PART_STEPS;
        // The beginning is the name, so the next part must begin later.
        let continues = |it: &Draft| it.index == after.index && (it.after == after || !is_full(it));
        if !self.waiting.back().is_some_and(continues) {
            let (index, until) = (after.index, Timestamp(0));
            self.waiting.push_back(Draft {
                after,
                index,
                until,
                lines: Vec::new(),
                steps: 0,
            });
        }
        let draft = self.waiting.back_mut().expect("there is one now");
        (draft.index, draft.until) = (export.position.0.index, export.until.0);
        draft.steps = draft.steps.saturating_add(1);

        let last = self.last.replace((export.api_keys.clone(), export.policy));
        let has_same_policy = last.as_ref().is_some_and(|it| it.1 == export.policy);
        if last.is_some_and(|it| it.0 == export.api_keys) {
            export.api_keys = None;
        }
        let is_news = export.api_keys.is_some() || !has_same_policy || step.ends_sessions();
        if is_news {
            serde_json::to_writer(&mut draft.lines, &step)
                .expect("strings and numbers always serialize");
            draft.lines.push(b'\n');
        }
        while self.waiting.len() > 1
            && self.waiting.iter().map(|it| it.lines.len()).sum::<usize>() > WAITING_MAX_BYTES
        {
            self.waiting.pop_front();
        }
        self.quiet_steps = if is_news {
            0
        } else {
            (self.quiet_steps + 1) % QUIET_STEPS
        };
        self.quiet_steps == 0
    }

    /// The draft to store next.
    pub(super) fn oldest(&self) -> Option<Draft> {
        self.waiting.front().cloned()
    }

    /// Forgets a stored draft, unless it can still grow or has grown. Returns whether others wait.
    pub(super) fn note_stored(&mut self, stored: &Draft) -> bool {
        let has_others = self.waiting.len() > 1;
        self.waiting
            .pop_front_if(|it| has_others && (it.after, it.steps) == (stored.after, stored.steps));
        has_others
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_backup::{ExportPart, ExportedRevocation};
    use curfew_model::as_text::AsText;
    use curfew_model::domain::ClusterId;

    /// From the index before to this one, with a revocation of so many bytes.
    fn step(index: LogIndex, bytes: usize) -> EndedStep {
        let at = |index| {
            AsText(Position {
                cluster: ClusterId(1),
                index,
            })
        };
        let revocation = (bytes > 0).then(|| ExportedRevocation::Key {
            kid: "k".repeat(bytes),
        });
        let export = ExportPart {
            after: at(index - 1),
            position: at(index),
            until: AsText(Timestamp(index)),
            revocations: revocation.into_iter().collect(),
            sessions: Vec::new(),
            early_ends: Some(Vec::new()),
            stored_sessions_below: None,
            api_keys: Some(Vec::new()),
            policy: ExportedPolicy {
                version: 1,
                session_ttl_max_ms: 1,
                idle_timeout_max_ms: None,
                of_all: true,
            },
        };
        EndedStep {
            export,
            without_user: Some(Vec::new()),
            provider_logouts: Vec::new(),
        }
    }

    /// The ranges, in the order in which they are stored.
    fn store(drafts: &mut Drafts) -> Vec<(LogIndex, LogIndex)> {
        let mut stored = Vec::new();
        while let Some(draft) = drafts.oldest() {
            stored.push((draft.after.index, draft.index));
            if !drafts.note_stored(&draft) {
                break;
            }
        }
        stored
    }

    #[test]
    fn quiet_steps_only_extend_the_part() {
        let mut drafts = Drafts::default();
        let due = [(1, 0), (2, 0), (3, 0), (4, 0), (5, 1), (6, 0)]
            .map(|(index, bytes)| drafts.add(step(index, bytes)));
        assert_eq!(due, [true, false, true, false, true, false]);
        let draft = drafts.oldest().unwrap();
        assert_eq!(
            (draft.until, draft.lines.split(|it| *it == b'\n').count()),
            (Timestamp(6), 3)
        );
        assert_eq!(store(&mut drafts), [(0, 6)]);
    }

    #[test]
    fn part_that_grew_meanwhile_is_stored_again() {
        let mut drafts = Drafts::default();
        drafts.add(step(1, 1));
        let on_its_way = drafts.oldest().unwrap();
        drafts.add(step(2, PART_BYTES));
        drafts.add(step(3, 1));
        assert!(drafts.note_stored(&on_its_way));
        assert_eq!(store(&mut drafts), [(0, 2), (2, 3)]);
        assert_eq!(store(&mut drafts), [(2, 3)]);
    }

    #[test]
    fn lost_steps_show_as_a_gap() {
        let mut drafts = Drafts::default();
        drafts.add(step(1, 1));
        drafts.add(step(9, 1));
        assert_eq!(store(&mut drafts), [(0, 1), (8, 9)]);
        for index in 10..20 {
            drafts.add(step(index, PART_BYTES));
        }
        assert_eq!(store(&mut drafts), [(16, 17), (17, 18), (18, 19)]);
    }
}
