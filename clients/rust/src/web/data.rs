//! Values that an application stores in the session, such as a cart.

use super::changes::{add_changes, short_hash};
use super::data_cookie::uses_data_cookie;
use super::merge::SEAL_KEY;
use super::session::{DataState, Session};
use crate::client::data::{Entries, Snapshot};
use crate::{Error, ErrorKind, User, lock};
use curfew_verifier::{Refused, jitter, sleep};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

pub(super) const CONFLICT_TIMEOUT_MS: u64 = 10_000;
/// If a sealed login is still active after this time, the login that was replacing it has failed.
const SEAL_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// The data of a request's session. Each change is saved before its method returns.
///
/// Before a login, the first write creates an anonymous session. The data carries over at login,
/// and is gone after a logout or a change of user.
///
/// ```
/// use curfew_sessions::{Error, Session};
///
/// async fn add_tea(session: Session) -> Result<(), Error> {
///     session.data().update("cart", |cart: &mut Vec<String>| cart.push("tea".into())).await?;
///     session.data().set("flash", "Added to your cart").await
/// }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct SessionData<'a>(&'a Session);

enum Owner {
    User(User),
    Anonymous,
    /// Another site sent the request, so it may not use the anonymous cookie.
    CrossSite,
}

impl Session {
    /// Returns the session's data. A request that doesn't use it makes no call for it.
    #[must_use]
    pub fn data(&self) -> SessionData<'_> {
        SessionData(self)
    }
}

impl SessionData<'_> {
    /// Returns a value, or fails if it is not a `T`. Only a request's first read calls a node.
    pub async fn get<T: DeserializeOwned>(self, key: &str) -> Result<Option<T>, Error> {
        let mut state = self.0.0.lock_data().await;
        if state.entries.is_none() {
            let owner = self.find_owner(&state).await?;
            state.entries = Some(match self.read(&owner, &mut state).await {
                Ok(Some(snapshot)) => {
                    let entries = snapshot.entries()?;
                    if let Owner::User(user) = &owner {
                        self.0
                            .0
                            .record_location(user, &state, &snapshot, &entries)?;
                    }
                    entries
                }
                Err(error) if !error.has_session_ended() => return Err(error),
                _ => Entries::new(),
            });
        }
        parse(
            key,
            state.entries.as_ref().and_then(|entries| entries.get(key)),
        )
    }

    /// Stores a value. Concurrent changes to other keys are preserved.
    pub async fn set(self, key: &str, value: impl Serialize) -> Result<(), Error> {
        let text = serialize(key, &value)?;
        self.write(key, |entries| {
            Ok(entries.insert(key.to_owned(), text.clone()))
        })
        .await
        .map(drop)
    }

    /// Removes a value and returns it. Of several concurrent requests, only one receives it. A
    /// value that is not a `T` is also removed, but results in an error.
    pub async fn remove<T: DeserializeOwned>(self, key: &str) -> Result<Option<T>, Error> {
        let removed = self.write(key, |entries| Ok(entries.remove(key))).await?;
        parse(key, removed.as_ref())
    }

    /// Changes a value atomically, starting from its default if it is missing, and returns the
    /// result. `change` runs again if another request writes first.
    pub async fn update<T>(self, key: &str, mut change: impl FnMut(&mut T)) -> Result<T, Error>
    where
        T: Default + Serialize + DeserializeOwned,
    {
        self.write(key, |entries| {
            let mut value = parse(key, entries.get(key))?.unwrap_or_default();
            change(&mut value);
            entries.insert(key.to_owned(), serialize(key, &value)?);
            Ok(value)
        })
        .await
    }

    async fn write<T>(
        self,
        key: &str,
        mut change: impl FnMut(&mut Entries) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let context = &self.0.0;
        let mut state = context.lock_data().await;
        let owner = self.find_owner(&state).await?;
        let started_ms = context.checker.boot_ms();
        let deadline_ms = started_ms + CONFLICT_TIMEOUT_MS;
        // The fake's clock doesn't advance while this call waits.
        let mut slept = Duration::ZERO;
        let mut backoff = BACKOFF_MIN;
        // A write that fails may still have been applied.
        state.entries = None;
        while context.checker.boot_ms() < deadline_ms {
            let snapshot = self.read(&owner, &mut state).await?;
            let mut previous = snapshot
                .as_ref()
                .map(Snapshot::entries)
                .transpose()?
                .unwrap_or_default();
            let elapsed =
                Duration::from_millis(context.checker.boot_ms().saturating_sub(started_ms));
            let must_wait =
                previous.remove(SEAL_KEY).is_some() && elapsed.max(slept) < SEAL_TIMEOUT;
            let mut entries = previous.clone();
            let result = change(&mut entries)?;
            let is_saved = match &snapshot {
                _ if entries == previous => true,
                _ if must_wait => false,
                Some(snapshot) => {
                    if matches!(&owner, Owner::User(user) if uses_data_cookie(user, &state))
                        && context.tracks_logouts()
                    {
                        add_changes(&snapshot.session, &mut entries, vec![short_hash(key)]);
                    }
                    context
                        .checker
                        .client
                        .replace_data(snapshot, &entries)
                        .await?
                }
                None if matches!(owner, Owner::CrossSite) => return Err(Error::cross_site()),
                // A new session would outlive the login or logout that ended the previous one.
                None if state.anonymous_token.is_some() => return Err(Refused::Revoked.into()),
                None => {
                    context.start_anonymous(&mut state, &entries).await?;
                    true
                }
            };
            if is_saved {
                if let (Owner::User(user), Some(snapshot)) = (&owner, &snapshot) {
                    context.record_location(user, &state, snapshot, &entries)?;
                }
                state.entries = Some(entries);
                return Ok(result);
            }
            let pause = jitter(backoff);
            sleep(pause).await;
            slept += pause;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
        Err(conflict_error())
    }

    async fn find_owner(self, state: &DataState) -> Result<Owner, Error> {
        if let Some(user) = self.0.user().await? {
            return Ok(Owner::User(user));
        }
        let context = &self.0.0;
        let (cookies, request) = (&context.cookies, &context.request);
        // A client with an expired JWT must renew it, instead of writing to a different session.
        if let Some(bearer) = request.bearer().filter(|_| !state.ignores_request) {
            context.checker.check(bearer).await?;
        }
        if (cookies.is_forged(request) && !request.is_callback) || cookies.violates_lax(request) {
            return Ok(Owner::CrossSite);
        }
        lock(&context.state).has_anonymous_data |= cookies.find_anonymous(request).is_some();
        Ok(Owner::Anonymous)
    }

    async fn read(self, owner: &Owner, state: &mut DataState) -> Result<Option<Snapshot>, Error> {
        match owner {
            Owner::User(user) => self.0.0.read_login(user, state).await.map(Some),
            Owner::Anonymous => self.0.0.read_anonymous(state).await,
            Owner::CrossSite => Ok(None),
        }
    }
}

pub(super) fn conflict_error() -> Error {
    let message = "other requests keep changing the session's data; try again";
    Error::new(ErrorKind::Unavailable, "session_data_conflict", message)
}

/// The parser's message is discarded, because it can quote the value.
fn parse<T: DeserializeOwned>(key: &str, text: Option<&String>) -> Result<Option<T>, Error> {
    text.map(|text| serde_json::from_str(text))
        .transpose()
        .map_err(|_| {
            let expected = std::any::type_name::<T>();
            Error::invalid_data(format!(
                "the session's value for {key:?} is not a {expected}"
            ))
        })
}

fn serialize(key: &str, value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(value)
        .map_err(|error| Error::invalid_data(format!("cannot store {key:?} as JSON: {error}")))
}
