//! Finds the login that a request moves to a new key: of the user's closed keys, the one that implies
//! the shortest time for reconnecting.

use super::history::{
    Close, ClosedKeys, RECONNECT_MAX_MS, Read, SAME_LOGIN_MAX_MS, STALL_MAX_MS, closed_before,
    hash_owner,
};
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
    /// Whether a long gap may be a stalled reconnect. Every new visitor can delete an unused key, so
    /// such a key counts only if its page was slow.
    may_stall: bool,
    /// Whether a later key looks like the request's own login page, which suggests that nothing
    /// stalled.
    has_rival: bool,
}

/// A key that the user closed before an [`Open`].
struct Link {
    position: usize,
    close: Close,
    open: Open,
    /// Whether an anonymous key was deleted in between. It may have been another visitor's.
    has_login_page: bool,
    /// Whether a later key of the user has already moved.
    is_outdated: bool,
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

    /// Whether the unused key was opened just as the user deleted a key. Its page is then most likely
    /// the user's, whatever other visitors have done since.
    fn is_users_page(&self) -> bool {
        self.open.is_unused && self.close.is_deleted && self.gap_ms() <= SAME_LOGIN_MAX_MS
    }

    /// Whether a stalled reconnect would explain the gap.
    fn may_be_stall(&self) -> bool {
        let is_finished = self.is_outdated || self.close.kind == CloseKind::Ended;
        // Of two pages that ended just before the new key was opened, either may be the request's.
        let is_tied =
            self.open.is_unused && self.close.is_deleted && self.open.spent_ms <= SAME_LOGIN_MAX_MS;
        self.open.may_stall
            && (!self.open.has_rival || is_tied || self.is_users_page())
            && self.total_ms() <= STALL_MAX_MS
            && !(self.open.is_unused && is_finished)
    }

    /// Whether one request has most likely closed the old key and opened the new one.
    fn is_move(&self, is_stamped: bool) -> bool {
        let is_late = self.close.kind == CloseKind::Late;
        let is_pending = is_late && (self.close.is_deleted || !self.has_returned());
        let is_outranked = self.open.has_rival && self.open.spent_ms > RECONNECT_MAX_MS;
        let max_ms = match (self.open.is_unused, self.has_login_page) {
            _ if is_pending && self.may_be_stall() => STALL_MAX_MS,
            _ if is_outranked && !self.may_be_stall() => return false,
            (false, _) if is_late && !self.has_returned() => STALL_MAX_MS,
            (false, false) if is_stamped => STALL_MAX_MS,
            _ if is_pending => RECONNECT_MAX_MS,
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
    fn late_since(&self, is_stamped: bool) -> LogIndex {
        let is_move = self.is_move(is_stamped);
        // Most saves merely end a page, and a real login may follow a revocation.
        let is_reconnecting = self.close.is_deleted && self.may_be_stall()
            || is_move && self.gap_ms() <= SAME_LOGIN_MAX_MS;
        if is_move && self.close.kind == CloseKind::Late {
            0
        } else if is_reconnecting && !self.has_returned() {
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
        let mut closed = self.closed.lock();
        let opens = possible_opens(&closed, anonymous, opened);
        let last_links = (opens.iter())
            .filter_map(|&open| earlier_links(&closed, (anonymous, user), open).next());
        // The user may have logged in again while a late request was stalled.
        let late_link = earlier_links(&closed, (anonymous, user), opens[0])
            .skip(1)
            .take_while(Link::may_be_stall)
            .find(|link| link.close.kind == CloseKind::Late && link.is_move(is_stamped));
        let links: Vec<_> = (last_links.chain(late_link))
            .filter(|link| !link.open.is_unused || link.is_move(is_stamped) || link.may_be_stall())
            .collect();
        let link = choose_link(&links, is_stamped)?;
        let (close, is_move) = (link.close, link.is_move(is_stamped));
        // After a long gap, this may be a real login, and the late request may be yet to come.
        let is_taken =
            is_move && (close.kind != CloseKind::Late || link.total_ms() <= SAME_LOGIN_MAX_MS);
        closed[link.position].is_taken = is_taken;
        drop(closed);
        Some(MovedLogin {
            rev: close.rev,
            since: link.late_since(is_stamped),
            is_same_login: is_move
                && (is_stamped || link.gap_ms() <= SAME_LOGIN_MAX_MS)
                && !(link.open.is_unused || close.kind == CloseKind::Late || close.is_first_save)
                && is_copy(close.rev),
            is_guess: !is_move,
            closed_at: if close.is_local || !is_taken {
                0
            } else {
                close.index
            },
        })
    }

    /// Whether any login of the application may have been moving to the key that was just `opened`.
    pub(crate) fn follows_login(&self, application: &str, opened: Read) -> bool {
        let anonymous = hash_owner(application, None);
        let closed = self.closed.lock();
        (possible_opens(&closed, anonymous, opened).into_iter())
            .flat_map(|open| closed_before(&closed, open.read, STALL_MAX_MS))
            .any(|(_, close)| {
                close.application == anonymous && close.owner != anonymous && !close.is_taken
            })
    }
}

/// Chooses the fastest link. If none is fast, a reconnect has stalled, and other visitors' keys can
/// outrank the request's own. The link that a revocation affects the earliest is then the safest.
fn choose_link(links: &[Link], is_stamped: bool) -> Option<&Link> {
    let fastest = (links.iter()).min_by_key(|link| (link.total_ms(), link.open.read.index))?;
    // A key that the user has closed since a slow page ended shows that the page was someone else's.
    let direct = links.first().filter(|link| !link.open.is_unused);
    let idle_ms = direct.map_or(u64::MAX, Link::gap_ms);
    let stalls = (links.iter())
        .filter(|link| link.may_be_stall() && link.open.spent_ms <= idle_ms)
        .filter(|link| fastest.total_ms() > SAME_LOGIN_MAX_MS || link.is_users_page());
    (std::iter::once(fastest).chain(stalls))
        .filter(|link| link.close.kind != CloseKind::Ended)
        .min_by_key(|link| link.late_since(is_stamped))
}

/// Returns `opened`, and the reads of the keys that its request may have deleted unused, as it does
/// when it regenerates its ID twice. An unused key names no user, so other visitors' keys can be among
/// them.
fn possible_opens(closed: &VecDeque<Close>, anonymous: u64, opened: Read) -> Vec<Open> {
    let own_page = own_page(closed, anonymous, opened);
    let mut opens = vec![Open {
        read: opened,
        spent_ms: 0,
        is_unused: false,
        may_stall: true,
        has_rival: own_page.is_some(),
    }];
    for next in 0..OPENS_MAX {
        let Some(&later) = opens.get(next) else {
            break;
        };
        let pages = closed_before(closed, later.read, STALL_MAX_MS)
            .filter(|(_, close)| close.owner == anonymous);
        let earlier = pages.filter_map(|(position, page)| {
            let CloseKind::Unused(open_us) = page.kind else {
                return None;
            };
            let spent_ms = later.spent_ms + later.read.at.ms_since(page.at);
            let may_stall = next == 0 && open_us > SAME_LOGIN_MAX_MS * 1_000;
            (may_stall || spent_ms <= RECONNECT_MAX_MS).then(|| Open {
                read: Read {
                    index: page.rev,
                    at: BootTime(page.at.0.saturating_sub(open_us)),
                    ..opened
                },
                spent_ms,
                is_unused: true,
                may_stall,
                has_rival: own_page.is_some_and(|own| own != position),
            })
        });
        opens.extend(earlier.take(OPENS_MAX - opens.len()));
    }
    opens
}

/// Returns the position of the anonymous key that was deleted just before `opened`, unless another
/// login has followed it. That key is the request's own, so it rules out a stalled reconnect.
fn own_page(closed: &VecDeque<Close>, anonymous: u64, opened: Read) -> Option<usize> {
    let (position, page) = closed_before(closed, opened, RECONNECT_MAX_MS)
        .find(|(_, close)| close.owner == anonymous && close.is_deleted)?;
    // A new visitor's unused key is followed by an anonymous save, which isn't recorded.
    let is_recent = !matches!(page.kind, CloseKind::Unused(_))
        || opened.at.ms_since(page.at) <= SAME_LOGIN_MAX_MS;
    let is_login = |close: &Close| close.application == anonymous && close.is_first_save;
    (is_recent && !closed.range(position + 1..).any(is_login)).then_some(position)
}

/// Returns the user's closed keys that no new key has taken over, newest first.
fn earlier_links(
    closed: &VecDeque<Close>,
    (anonymous, user): (u64, u64),
    open: Open,
) -> impl Iterator<Item = Link> {
    let (mut has_login_page, mut is_outdated) = (false, false);
    closed_before(closed, open.read, STALL_MAX_MS).filter_map(move |(position, close)| {
        has_login_page |= close.owner == anonymous && close.is_deleted;
        is_outdated |= close.owner == user && close.is_taken;
        (close.owner == user && !close.is_taken).then_some(Link {
            position,
            close: *close,
            open,
            has_login_page,
            is_outdated,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::closed_keys::history::Found;
    use curfew_model::command::ClosedKey;

    #[derive(Clone, Copy)]
    enum Step {
        /// Ada's request closes the key of her login 1, and deletes it if the flag is set.
        Close(CloseKind, bool),
        /// A request deletes a key that it found empty at this time.
        DeleteUnused(u64),
        /// A login page deletes its anonymous session.
        DeleteForm,
        /// Bob's login saves its new key.
        OtherLogin,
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
                Step::DeleteForm => (None, 2, true, CloseKind::Ordinary),
                Step::OtherLogin => (Some("bob"), ms, false, CloseKind::Ordinary),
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

    fn take_move(closed: &ClosedKeys, opened_ms: u64) -> Option<MovedLogin> {
        let opened = Read {
            index: opened_ms,
            at: at(opened_ms),
            found: Found::Nothing,
        };
        closed.take_move(("shop", "ada"), opened, false, |_| false)
    }

    /// Returns [`MovedLogin::since`] if Ada's key that was opened at this time continues her login.
    fn since(closed: &ClosedKeys, opened_ms: u64) -> Option<LogIndex> {
        let moved = take_move(closed, opened_ms)?;
        (!moved.is_guess).then_some(moved.since)
    }

    /// Whether Ada's save of that key fails if her login was revoked at `revoked_ms`.
    fn is_refused(closed: &ClosedKeys, opened_ms: u64, revoked_ms: u64) -> bool {
        take_move(closed, opened_ms).is_some_and(|moved| moved.since <= revoked_ms)
    }

    #[test]
    fn logout_during_a_slow_page_holds_if_either_reconnect_stalls() {
        for (first, logout, revoked_ms) in [
            (SAVE, DELETE, 4_700),
            (DELETE, LOGIN_PAGE, 4_700),
            (LATE_DELETE, LOGIN_PAGE, 5),
        ] {
            for (before_ms, after_ms) in [(1, 1_900), (1_900, 1), (700, 700)] {
                let page = (5_000, Step::DeleteUnused(10 + before_ms));
                let closed = replay(&[(10, first), (4_700, logout), page]);
                assert!(is_refused(&closed, 5_000 + after_ms, revoked_ms));
            }
            assert!(is_refused(&replay(&[(10, first)]), 1_900, 3_000));
        }
    }

    #[test]
    fn revocation_during_a_stall_reaches_a_deleted_login() {
        assert!(is_refused(&replay(&[(10, DELETE)]), 1_000, 500));
        let logout = [(10, DELETE), (20, Step::Return)];
        assert!(!is_refused(&replay(&logout), 1_000, 500));
    }

    #[test]
    fn other_visitors_logins_do_not_hide_a_stall() {
        let visitor = |ms| (ms, Step::DeleteUnused(ms - 2));
        for late in [LATE_SAVE, LATE_DELETE] {
            let closed = replay(&[(10, late), visitor(160), visitor(700)]);
            assert!(is_refused(&closed, 810, 5));
        }
        let (logout, page) = ((1_300, LOGIN_PAGE), (1_800, Step::DeleteUnused(810)));
        let closed = replay(&[(10, DELETE), logout, visitor(1_600), page]);
        assert!(is_refused(&closed, 1_802, 1_300));
        let page = (1_000, Step::DeleteUnused(12));
        let closed = replay(&[
            (10, SAVE),
            (500, DELETE),
            page,
            visitor(1_790),
            (1_795, Step::OtherLogin),
        ]);
        assert!(is_refused(&closed, 1_800, 500));
    }

    #[test]
    fn unfinished_login_of_another_visitor_does_not_hide_a_stalled_slow_page() {
        for rival in [Step::DeleteForm, Step::DeleteUnused(1_780)] {
            let is_refused_after = |first, opened_ms| {
                let page = (1_000, Step::DeleteUnused(opened_ms));
                is_refused(&replay(&[(10, first), page, (1_790, rival)]), 1_800, 500)
            };
            assert!(is_refused_after(DELETE, 12));
            // These pages may have been anyone's.
            assert!(!is_refused_after(DELETE, 11 + SAME_LOGIN_MAX_MS));
            assert!(!is_refused_after(SAVE, 12));
        }
    }

    #[test]
    fn other_visitors_page_that_follows_the_logout_does_not_hide_a_stall() {
        let closed = replay(&[
            (10, DELETE),
            (500, LOGIN_PAGE),
            (1_000, Step::DeleteUnused(12)),
            (1_799, Step::DeleteUnused(520)),
        ]);
        assert!(is_refused(&closed, 1_800, 500));
    }

    #[test]
    fn other_visitors_login_during_the_second_reconnect_does_not_hide_a_stalled_first_one() {
        for rival in [Step::DeleteForm, Step::DeleteUnused(1_895)] {
            let page = (1_900, Step::DeleteUnused(700));
            let closed = replay(&[(10, DELETE), (1_300, LOGIN_PAGE), page, (1_901, rival)]);
            assert!(is_refused(&closed, 1_903, 1_300));
        }
    }

    #[test]
    fn login_page_rules_out_a_stall_unless_it_was_another_users() {
        for start in [
            &[(10, DELETE)][..],
            &[(10, LATE_DELETE), (20, Step::Return)],
        ] {
            let mut steps = [start, &[(900, Step::DeleteForm)]].concat();
            assert!(!is_refused(&replay(&steps), 1_100, 500));
            steps.push((950, Step::OtherLogin));
            assert!(is_refused(&replay(&steps), 1_100, 500));
        }
        // Both logins check a password before they delete their unused key.
        let (other, own) = (Step::DeleteUnused(400), Step::DeleteUnused(700));
        let closed = replay(&[(10, SAVE), (600, other), (900, own)]);
        assert!(!is_refused(&closed, 902, 500));
    }

    #[test]
    fn real_login_is_not_mistaken_for_a_stall() {
        assert!(!is_refused(&replay(&[(10, SAVE)]), 1_000, 500));
        let new_visitor = (30, Step::DeleteUnused(20));
        assert!(!is_refused(&replay(&[(10, SAVE), new_visitor]), 1_000, 500));
        let slow_page = (900, Step::DeleteUnused(20));
        let closed = replay(&[(10, SAVE), slow_page, (998, LOGIN_PAGE)]);
        assert!(!is_refused(&closed, 1_000, 500));
        let closed = replay(&[(10, DELETE), slow_page]);
        assert!(!is_refused(&closed, 901 + STALL_MAX_MS, 500));
        let closed = replay(&[(5, SAVE), (10, DELETE), slow_page]);
        assert!(is_refused(&closed, 902, 500) && !is_refused(&closed, 1_200, 500));
    }

    #[test]
    fn other_visitors_slow_page_does_not_turn_a_regeneration_into_a_logout() {
        let closed = replay(&[(10, SAVE), (899, DELETE), (900, Step::DeleteUnused(200))]);
        assert!(!is_refused(&closed, 902, 899) && is_refused(&closed, 902, 903));
    }

    #[test]
    fn real_login_does_not_hide_a_stalled_late_request() {
        let closed = replay(&[(10, LATE_DELETE), (600, LOGIN_PAGE)]);
        assert!(!is_refused(&closed, 602, 5) && is_refused(&closed, 1_300, 5));
        let closed = replay(&[(10, LATE_DELETE)]);
        assert!(is_refused(&closed, 202, 5) && is_refused(&closed, 1_300, 5));
    }

    #[test]
    fn late_request_may_reconnect_slowly_unless_its_browser_returns() {
        let steps = [(10, LATE_SAVE), (11, Step::Return)];
        for (steps, max_ms) in [(&steps[..1], STALL_MAX_MS), (&steps, SAME_LOGIN_MAX_MS)] {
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
