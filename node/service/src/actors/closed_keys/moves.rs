//! Finds the login that a request moves to a new key: of the user's closed keys, the one that implies
//! the shortest time for reconnecting.

use super::history::{
    Close, ClosedKeys, RECONNECT_MAX_MS, Read, SAME_LOGIN_MAX_MS, STAMPED_MAX_MS, closed_before,
    hash_owner,
};
use crate::provider_keys::lock;
use curfew_model::command::{CloseKind, MovedLogin};
use curfew_model::domain::LogIndex;
use curfew_platform::clock::BootTime;
use std::collections::VecDeque;

/// Limits the work for one login. The request's own unused keys are among the last few.
const OPENS_MAX: usize = 16;

/// A read with which the request may have opened one of its keys.
#[derive(Clone, Copy)]
struct Open {
    read: Read,
    /// The time that the request has spent reconnecting since.
    spent_ms: u64,
    /// Whether the request has deleted that key unused, and is saving a later one.
    is_unused: bool,
}

/// The user's last closed key before an [`Open`].
struct Link {
    position: usize,
    close: Close,
    open: Open,
    /// Whether an anonymous key was deleted in between. It may have been another visitor's.
    has_login_page: bool,
}

impl Link {
    fn gap_ms(&self) -> u64 {
        self.open.read.at.ms_since(self.close.at)
    }

    fn total_ms(&self) -> u64 {
        self.gap_ms() + self.open.spent_ms
    }

    /// Whether the browser came back with its old key, as it does before a real login.
    fn has_returned(&self) -> bool {
        (self.close.read_at).is_some_and(|index| index < self.open.read.index)
    }

    /// Whether one request has most likely closed the old key and opened the new one.
    fn is_move(&self, is_stamped: bool) -> bool {
        let is_late = self.close.kind == CloseKind::Late;
        let is_pending = is_late && !self.has_returned();
        let max_ms = match (self.open.is_unused, self.has_login_page) {
            (false, false) if is_pending || is_stamped => STAMPED_MAX_MS,
            _ if is_pending || is_late && self.close.is_deleted => RECONNECT_MAX_MS,
            (false, true) => return false,
            (false, false) if is_late => SAME_LOGIN_MAX_MS,
            // Most saves merely end a page, so both reconnects together must be fast.
            (true, _) if !self.close.is_deleted => {
                return !is_late && self.total_ms() <= SAME_LOGIN_MAX_MS;
            }
            _ => RECONNECT_MAX_MS,
        };
        self.gap_ms() <= max_ms
    }

    /// Returns the log index from which a revocation makes the move late.
    fn late_since(&self) -> LogIndex {
        if self.close.kind == CloseKind::Late {
            0
        } else if self.gap_ms() <= SAME_LOGIN_MAX_MS && !self.has_returned() {
            // A revocation can arrive while the request reconnects.
            self.close.index + 1
        } else {
            self.open.read.index
        }
    }
}

impl ClosedKeys {
    /// Takes the login that this user's request has left before `opened` found the new key empty.
    /// `is_copy` compares an active session with the value of the new key.
    pub(crate) fn take_move(
        &self,
        (application, user_id): (&str, &str),
        opened: Read,
        is_stamped: bool,
        is_copy: impl Fn(LogIndex) -> bool,
    ) -> Option<MovedLogin> {
        let user = hash_owner(application, Some(user_id));
        let anonymous = hash_owner(application, None);
        let mut closed = lock(&self.closed);
        let link = (possible_opens(&closed, anonymous, opened).into_iter())
            .filter_map(|open| last_link(&closed, (anonymous, user), open))
            .filter(|link| {
                link.is_move(is_stamped)
                    || !link.open.is_unused && link.gap_ms() <= RECONNECT_MAX_MS
            })
            .min_by_key(|link| (link.total_ms(), link.open.read.index))
            .filter(|link| link.close.kind != CloseKind::Ended)?;
        let (close, is_move) = (link.close, link.is_move(is_stamped));
        closed[link.position].is_taken = is_move;
        drop(closed);
        Some(MovedLogin {
            rev: close.rev,
            since: if is_move {
                link.late_since()
            } else {
                opened.index
            },
            is_same_login: is_move
                && (is_stamped || link.gap_ms() <= SAME_LOGIN_MAX_MS)
                && !(link.open.is_unused || close.kind == CloseKind::Late || close.is_first_save)
                && is_copy(close.rev),
            is_guess: !is_move,
            closed_at: if close.is_local || !is_move {
                0
            } else {
                close.index
            },
        })
    }

    /// Whether any login of the application may have been moving to the key that was just `opened`.
    pub(crate) fn follows_login(&self, application: &str, opened: Read) -> bool {
        let anonymous = hash_owner(application, None);
        let closed = lock(&self.closed);
        (possible_opens(&closed, anonymous, opened).into_iter())
            .flat_map(|open| closed_before(&closed, open.read, STAMPED_MAX_MS))
            .any(|(_, close)| {
                close.application == anonymous && close.owner != anonymous && !close.is_taken
            })
    }
}

/// Returns `opened`, and the reads of the keys that its request may have deleted unused, as it does
/// when it regenerates its ID twice. An unused key names no user, so other visitors' keys can be among
/// them.
fn possible_opens(closed: &VecDeque<Close>, anonymous: u64, opened: Read) -> Vec<Open> {
    let mut opens = vec![Open {
        read: opened,
        spent_ms: 0,
        is_unused: false,
    }];
    for next in 0..OPENS_MAX {
        let Some(&later) = opens.get(next) else {
            break;
        };
        let pages = closed_before(closed, later.read, RECONNECT_MAX_MS - later.spent_ms)
            .filter(|(_, close)| close.owner == anonymous);
        let earlier = pages.filter_map(|(_, page)| {
            let CloseKind::Unused(open_us) = page.kind else {
                return None;
            };
            Some(Open {
                read: Read {
                    index: page.rev,
                    at: BootTime(page.at.0.saturating_sub(open_us)),
                    ..opened
                },
                spent_ms: later.spent_ms + later.read.at.ms_since(page.at),
                is_unused: true,
            })
        });
        opens.extend(earlier.take(OPENS_MAX - opens.len()));
    }
    opens
}

fn last_link(closed: &VecDeque<Close>, (anonymous, user): (u64, u64), open: Open) -> Option<Link> {
    let mut has_login_page = false;
    closed_before(closed, open.read, STAMPED_MAX_MS).find_map(|(position, close)| {
        has_login_page |= close.owner == anonymous && close.is_deleted;
        (close.owner == user && !close.is_taken).then_some(Link {
            position,
            close: *close,
            open,
            has_login_page,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::closed_keys::history::Found;
    use curfew_model::command::ClosedKey;

    #[derive(Clone, Copy)]
    enum Step {
        /// Ada's request closes the key of her login 1, and deletes it if the flag is set.
        Close(CloseKind, bool),
        /// A request deletes a key that it found empty at this time.
        DeleteUnused(u64),
        /// Ada's browser returns with that key.
        Return,
    }

    const SAVE: Step = Step::Close(CloseKind::Ordinary, false);
    const DELETE: Step = Step::Close(CloseKind::Ordinary, true);
    const LATE_SAVE: Step = Step::Close(CloseKind::Late, false);
    const LATE_DELETE: Step = Step::Close(CloseKind::Late, true);
    const LOGIN_PAGE: Step = Step::Close(CloseKind::Ended, true);

    /// Times are in milliseconds, and double as log indexes.
    fn at(ms: u64) -> BootTime {
        BootTime(ms * 1_000)
    }

    fn replay(steps: &[(u64, Step)]) -> ClosedKeys {
        let closed = ClosedKeys::default();
        for &(ms, step) in steps {
            let (user, rev, is_deleted, kind) = match step {
                Step::Close(kind, is_deleted) => (Some("ada"), 1, is_deleted, kind),
                Step::DeleteUnused(opened_ms) => {
                    let kind = CloseKind::Unused((ms - opened_ms) * 1_000);
                    (None, opened_ms, true, kind)
                }
                Step::Return => {
                    closed.record_read(ms, 1, at(ms));
                    continue;
                }
            };
            let key = ClosedKey {
                application: "shop".to_owned(),
                user_id: user.map(str::to_owned),
                rev,
                is_deleted,
                kind,
            };
            closed.push(ms, &key, at(ms));
        }
        closed
    }

    /// Returns [`MovedLogin::since`] if Ada's key that was opened at this time continues her login.
    fn since(closed: &ClosedKeys, opened_ms: u64) -> Option<LogIndex> {
        let opened = Read {
            index: opened_ms,
            at: at(opened_ms),
            found: Found::Nothing,
        };
        let moved = closed.take_move(("shop", "ada"), opened, false, |_| false)?;
        (!moved.is_guess).then_some(moved.since)
    }

    #[test]
    fn late_request_may_reconnect_slowly_unless_its_browser_returns() {
        let steps = [(10, LATE_SAVE), (11, Step::Return)];
        for (steps, max_ms) in [(&steps[..1], STAMPED_MAX_MS), (&steps, SAME_LOGIN_MAX_MS)] {
            assert_eq!(since(&replay(steps), 10 + max_ms), Some(0));
            assert_eq!(since(&replay(steps), 11 + max_ms), None);
        }
    }

    #[test]
    fn another_tab_does_not_hide_a_late_deletion() {
        let steps = [(10, LATE_DELETE), (11, Step::Return)];
        assert_eq!(since(&replay(&steps), 10 + RECONNECT_MAX_MS), Some(0));
    }

    #[test]
    fn login_is_followed_through_unused_keys() {
        for first in [SAVE, DELETE] {
            let steps = [
                (10, first),
                (5_000, Step::DeleteUnused(15)),
                (9_000, Step::DeleteUnused(5_005)),
            ];
            assert_eq!(since(&replay(&steps[..2]), 5_005), Some(11));
            assert_eq!(since(&replay(&steps), 9_005), Some(11));
            assert_eq!(since(&replay(&steps), 9_501), None);
        }
    }

    #[test]
    fn real_login_follows_a_refused_double_regeneration_at_once() {
        let closed = replay(&[(10, LATE_DELETE), (210, Step::DeleteUnused(12))]);
        assert_eq!(since(&closed, 212), Some(0));
        assert_eq!(since(&closed, 220), None);
    }

    #[test]
    fn other_visitors_unused_key_loses_to_a_faster_reconnect() {
        let visitor = (900, Step::DeleteUnused(50));
        assert_eq!(since(&replay(&[(10, DELETE), visitor]), 1_002), Some(11));
        let login = [(10, DELETE), visitor, (1_000, LOGIN_PAGE)];
        assert_eq!(since(&replay(&login), 1_002), None);
        let first_request = [(10, SAVE), visitor, (1_000, Step::DeleteUnused(990))];
        assert_eq!(since(&replay(&first_request), 1_002), None);
        let regeneration = [(10, SAVE), visitor, (1_000, DELETE)];
        assert_eq!(since(&replay(&regeneration), 1_002), Some(1_001));
    }

    #[test]
    fn logout_does_not_pass_for_the_login_page_of_a_faster_reconnect() {
        let steps = [
            (10, DELETE),
            (990, LOGIN_PAGE),
            (1_000, Step::DeleteUnused(12)),
        ];
        assert_eq!(since(&replay(&steps), 1_002), Some(11));
    }
}
