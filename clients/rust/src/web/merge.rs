//! Adds an anonymous session's data to a login that was already in progress when that session
//! started.

use super::data::{CONFLICT_TIMEOUT_MS, conflict_error};
use super::session::{Context, DataState, NEW_LOGIN_REASON};
use crate::client::data::{Snapshot, encode};
use crate::error::warn;
use crate::{Error, Revoke, User};

/// The attribute that records the browser's last logout. An anonymous session is merged only until
/// the next one.
pub(super) const LOGOUT_ATTRIBUTE: &str = "logout_time";
/// The entry that stops writes to a session while its data is being copied.
pub(super) const SEAL_KEY: &str = "curfew:sealed";
/// Repeating the merge cannot resolve these errors.
const PERMANENT_CODES: [&str; 3] = [
    "session_data_too_large",
    "session_data_invalid",
    "insufficient_scope",
];

pub(super) fn logout_time(snapshot: &Snapshot) -> Option<u64> {
    snapshot.session.attributes.get(LOGOUT_ATTRIBUTE)?.as_u64()
}

pub(super) fn is_sealed(snapshot: &Snapshot) -> bool {
    snapshot
        .entries()
        .is_ok_and(|entries| entries.contains_key(SEAL_KEY))
}

impl Context {
    /// Reads a login's data, including what the browser stored while the login was in progress.
    pub(super) async fn read_login(
        &self,
        user: &User,
        state: &mut DataState,
    ) -> Result<Snapshot, Error> {
        if let Some((_, token)) = self.cookies.find_anonymous(&self.request)
            && user.uses_cookie
            && user.actor().is_none()
            && !(state.has_merged || state.ignores_request)
        {
            match Box::pin(self.merge(token, user)).await {
                Err(error) if PERMANENT_CODES.contains(&error.code()) => {
                    warn(format_args!(
                        "cannot merge the session data from before a login: {error}"
                    ));
                }
                result => result?,
            }
            state.has_merged = true;
        }
        user.read_data().await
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

    /// Any request can finish a merge that another has started.
    async fn merge(&self, token: &str, user: &User) -> Result<(), Error> {
        let anonymous = self.load_anonymous(token).await?;
        if anonymous.as_ref().and_then(logout_time) != Some(self.latest_logout_ms()) {
            return Ok(());
        }
        let deadline_ms = self.checker.boot_ms() + CONFLICT_TIMEOUT_MS;
        while self.checker.boot_ms() < deadline_ms {
            // Reading the login first keeps a value from returning after another request has merged
            // and removed it.
            let login = user.read_data().await?;
            let Some(anonymous) = self.load_anonymous(token).await? else {
                return Ok(());
            };
            match self.move_data(&anonymous, &login).await {
                Ok(true) => return Ok(()),
                Err(error) if !error.has_session_ended() => return Err(error),
                _ => {}
            }
        }
        Err(conflict_error())
    }

    /// Returns `false` if the data of either session has changed since it was read.
    async fn move_data(&self, anonymous: &Snapshot, login: &Snapshot) -> Result<bool, Error> {
        let client = &self.checker.client;
        let (mut entries, existing) = (anonymous.entries()?, login.entries()?);
        let was_sealed = entries
            .insert(SEAL_KEY.to_owned(), "true".to_owned())
            .is_some();
        if !was_sealed && !client.replace_data(anonymous, &entries).await? {
            return Ok(false);
        }
        entries.remove(SEAL_KEY);
        let has_conflict = entries
            .iter()
            .any(|(key, text)| existing.get(key).is_some_and(|own| own != text));
        entries.extend(existing.clone());
        if entries != existing && !client.replace_data(login, &entries).await? {
            return Ok(false);
        }
        client
            .revoke(Revoke::session(anonymous.session.session_id).reason(NEW_LOGIN_REASON))
            .await?;
        if has_conflict {
            warn(format_args!(
                "a login and a concurrent request set the same session data key, so the login's value was kept"
            ));
        }
        Ok(true)
    }
}
