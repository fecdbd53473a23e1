//! Adds data to a login from a session that the login's request didn't know about.

use super::changes::{CHANGES_MAX, add_changes, short_hash, take_changes};
use super::data::{CONFLICT_TIMEOUT_MS, conflict_error};
use super::data_cookie::uses_data_cookie;
use super::session::{Context, DataState, NEW_LOGIN_REASON};
use crate::client::SessionInfo;
use crate::client::data::{Entries, Snapshot, encode};
use crate::error::warn;
use crate::{Error, Revoke, User};
use std::collections::BTreeSet;

/// The attribute that records the browser's last logout. An anonymous session is merged only until
/// the next one.
pub(super) const LOGOUT_ATTRIBUTE: &str = "logout_time";
/// The attribute of a login that must not receive earlier anonymous data.
pub(super) const USER_CHANGE_ATTRIBUTE: &str = "replaced_other_user";
/// The entry that stops writes to a session while its data is being copied.
pub(super) const SEAL_KEY: &str = "curfew:sealed";
/// Repeating the merge cannot resolve these errors.
const PERMANENT_CODES: [&str; 3] = [
    "session_data_too_large",
    "session_data_invalid",
    "insufficient_scope",
];

/// The token of a session whose data may belong in the request's login.
#[derive(Clone, Copy)]
enum Source<'a> {
    Anonymous(&'a str),
    Displaced(&'a str),
}

pub(super) fn logout_time(snapshot: &Snapshot) -> Option<u64> {
    snapshot.session.attributes.get(LOGOUT_ATTRIBUTE)?.as_u64()
}

pub(super) fn is_sealed(snapshot: &Snapshot) -> bool {
    snapshot
        .entries()
        .is_ok_and(|entries| entries.contains_key(SEAL_KEY))
}

impl Context {
    /// Reads a login's data, including what the browser stored in other sessions before it
    /// received this login's cookie.
    pub(super) async fn read_login(
        &self,
        user: &User,
        state: &mut DataState,
    ) -> Result<Snapshot, Error> {
        if uses_data_cookie(user, state) && !state.has_merged {
            self.merge_displaced(user, state).await?;
            if let Some((_, token)) = self.cookies.find_anonymous(&self.request) {
                self.try_merge(Source::Anonymous(token), user).await?;
            }
            state.has_merged = true;
        }
        user.read_data().await
    }

    /// Call this before logging out other devices, which would delete a displaced login's data. It
    /// never prevents that logout.
    pub(super) async fn recover_displaced(&self, user: &User) {
        if !user.uses_cookie || self.displaced_tokens(user).is_empty() {
            return;
        }
        let recover = async {
            let mut state = self.lock_data().await;
            state.entries = None;
            self.merge_displaced(user, &mut state).await?;
            let snapshot = user.read_data().await?;
            self.record_location(user, &state, &snapshot, &snapshot.entries()?)
        };
        if let Err(error) = Box::pin(recover).await {
            warn_about_failed_merge(&error);
        }
    }

    async fn merge_displaced(&self, user: &User, state: &mut DataState) -> Result<(), Error> {
        for token in self.displaced_tokens(user) {
            state.is_merge_pending |= !self.try_merge(Source::Displaced(&token), user).await?;
        }
        Ok(())
    }

    /// Reads the data of a login that has only a JWT. A node can't replace that session atomically,
    /// so this stops its writes.
    pub(super) async fn seal_and_read(&self, user: &User) -> Result<Snapshot, Error> {
        let deadline_ms = self.checker.boot_ms() + CONFLICT_TIMEOUT_MS;
        while self.checker.boot_ms() < deadline_ms {
            let mut snapshot = user.read_data().await?;
            let Ok(mut entries) = snapshot.entries() else {
                return Ok(snapshot);
            };
            entries.remove(SEAL_KEY);
            snapshot.data = (!entries.is_empty()).then(|| encode(&entries));
            entries.insert(SEAL_KEY.to_owned(), "true".to_owned());
            match self.checker.client.replace_data(&snapshot, &entries).await {
                Ok(false) => {}
                Err(error) if !PERMANENT_CODES.contains(&error.code()) => return Err(error),
                _ => return Ok(snapshot),
            }
        }
        Err(conflict_error())
    }

    /// Returns `false` if the data can't be merged yet.
    async fn try_merge(&self, source: Source<'_>, user: &User) -> Result<bool, Error> {
        match Box::pin(self.merge(source, user)).await {
            Err(error) if PERMANENT_CODES.contains(&error.code()) => {
                warn_about_failed_merge(&error);
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    async fn load_source(&self, source: Source<'_>) -> Result<Option<Snapshot>, Error> {
        match source {
            Source::Anonymous(token) => {
                let snapshot = self.load_anonymous(token).await?;
                Ok(snapshot.filter(|found| logout_time(found) == Some(self.latest_logout_ms())))
            }
            Source::Displaced(token) => {
                match self.checker.client.read_data("session_token", token).await {
                    Err(error) if error.requires_login() => Ok(None),
                    result => result.map(Some),
                }
            }
        }
    }

    /// Any request can finish a merge that another has started.
    async fn merge(&self, source: Source<'_>, user: &User) -> Result<(), Error> {
        if self.load_source(source).await?.is_none() {
            return Ok(());
        }
        let deadline_ms = self.checker.boot_ms() + CONFLICT_TIMEOUT_MS;
        while self.checker.boot_ms() < deadline_ms {
            // Reading the login first keeps a value from returning after another request has merged
            // and removed it.
            let login = user.read_data().await?;
            let found = self.load_source(source).await?;
            let Some(found) = found.filter(|found| can_merge(&found.session, &login.session))
            else {
                return Ok(());
            };
            match self.move_data(&found, &login).await {
                Ok(true) => return Ok(()),
                Err(error) if !error.has_session_ended() => return Err(error),
                _ => {}
            }
        }
        Err(conflict_error())
    }

    /// Returns `false` if the data of either session has changed since it was read.
    async fn move_data(&self, source: &Snapshot, login: &Snapshot) -> Result<bool, Error> {
        let client = &self.checker.client;
        let (merged, has_conflict) = combine(source, login)?;
        let mut sealed = source.entries()?;
        sealed.insert(SEAL_KEY.to_owned(), "true".to_owned());
        for (stored, entries) in [(source, sealed), (login, merged)] {
            if entries != stored.entries()? && !client.replace_data(stored, &entries).await? {
                return Ok(false);
            }
        }
        client
            .revoke(Revoke::session(source.session.session_id).reason(NEW_LOGIN_REASON))
            .await?;
        if has_conflict {
            warn(format_args!(
                "two sessions of one browser had different data for the same key, so only one version was kept"
            ));
        }
        Ok(true)
    }
}

fn warn_about_failed_merge(error: &Error) {
    warn(format_args!(
        "cannot merge the session data from before a login: {error}"
    ));
}

fn can_merge(source: &SessionInfo, login: &SessionInfo) -> bool {
    if source.user_id.is_some() {
        return source.session_id != login.session_id && source.audience == login.audience;
    }
    !login.attributes.contains_key(USER_CHANGE_ATTRIBUTE) || source.started_at > login.started_at
}

/// Returns the login's new entries, and whether a value was discarded that is not just an outdated
/// copy.
fn combine(source: &Snapshot, login: &Snapshot) -> Result<(Entries, bool), Error> {
    let (other, own) = (&source.session, &login.session);
    let (mut added, mut merged) = (source.entries()?, login.entries()?);
    let is_resumed = added.remove(SEAL_KEY).is_some() && other.user_id.is_some();
    let other_changes = take_changes(other, &mut added);
    let own_changes = take_changes(own, &mut merged);
    // Both submissions of a repeated login start with the same data.
    let is_repeated = other.login_mark().is_some() && other.login_mark() == own.login_mark();
    let mut keys: BTreeSet<_> = added.keys().chain(merged.keys()).cloned().collect();
    keys.retain(|key| added.get(key) != merged.get(key));
    let mut has_conflict = false;
    for key in keys {
        let hash = short_hash(&key);
        let may_be_unlisted = other_changes.len() == CHANGES_MAX && added.contains_key(&key);
        let by_other = may_be_unlisted || other_changes.contains(&hash);
        let by_own = own_changes.contains(&hash);
        let is_removed = by_own && (is_repeated || is_resumed);
        let is_missing = !merged.contains_key(&key) && !is_removed;
        let is_outdated = own_changes.len() < CHANGES_MAX
            && by_other
            && !by_own
            && (is_repeated || other.started_at >= own.started_at);
        let is_copy = is_repeated && (is_outdated || (by_own && !by_other));
        has_conflict |= added.contains_key(&key) && !is_missing && !is_copy;
        if is_missing || is_outdated {
            merged.remove(&key);
            merged.extend(added.remove_entry(&key));
        }
    }
    add_changes(own, &mut merged, [own_changes, other_changes].concat());
    Ok((merged, has_conflict))
}
