//! Values that an application stores in the session, such as a cart.

use super::session::{DataState, Session};
use crate::client::data::{Entries, KeyChanges};
use crate::{Error, ErrorKind, User};
use curfew_verifier::{jitter, sleep};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::time::Duration;

const CONFLICT_TIMEOUT_MS: u64 = 10_000;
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

impl Session {
    /// Returns the session's data. A request that doesn't use it makes no call for it.
    pub fn data(&self) -> SessionData<'_> {
        SessionData(self)
    }
}

impl SessionData<'_> {
    /// Returns a value, or fails if it is not a `T`. Only a request's first read calls a node.
    pub async fn get<T: DeserializeOwned>(self, key: &str) -> Result<Option<T>, Error> {
        let mut state = self.0.0.lock_data().await;
        let user = self.find_owner(&state).await?;
        parse(key, self.load(user.as_ref(), &mut state).await?.get(key))
    }

    /// Stores a value. Concurrent changes to other keys are preserved.
    pub async fn set(self, key: &str, value: impl Serialize) -> Result<(), Error> {
        let mut changes = KeyChanges::default();
        changes.set.insert(key.to_owned(), serialize(key, &value)?);
        let mut state = self.0.0.lock_data().await;
        let user = self.find_owner(&state).await?;
        self.save(user.as_ref(), &mut state, changes)
            .await
            .map(drop)
    }

    /// Removes a value and returns it. Of several concurrent requests, only one receives it. A
    /// value that is not a `T` is also removed, but results in an error.
    pub async fn remove<T: DeserializeOwned>(self, key: &str) -> Result<Option<T>, Error> {
        let removed = self.change(key, |text| Ok((None, text.cloned()))).await?;
        parse(key, removed.as_ref())
    }

    /// Changes a value atomically, starting from its default if it is missing, and returns the
    /// result. `change` runs again if another request changes the same key first.
    pub async fn update<T>(self, key: &str, mut change: impl FnMut(&mut T)) -> Result<T, Error>
    where
        T: Default + Serialize + DeserializeOwned,
    {
        self.change(key, |text| {
            let mut value = parse(key, text)?.unwrap_or_default();
            change(&mut value);
            Ok((Some(serialize(key, &value)?), value))
        })
        .await
    }

    /// `change` returns the key's new text and the result.
    async fn change<T>(
        self,
        key: &str,
        mut change: impl FnMut(Option<&String>) -> Result<(Option<String>, T), Error>,
    ) -> Result<T, Error> {
        let context = &self.0.0;
        let mut state = context.lock_data().await;
        let user = self.find_owner(&state).await?;
        let deadline_ms = context.checker.boot_ms() + CONFLICT_TIMEOUT_MS;
        let mut backoff = BACKOFF_MIN;
        while context.checker.boot_ms() < deadline_ms {
            let is_cached = state.entries.is_some();
            let before = self
                .load(user.as_ref(), &mut state)
                .await?
                .get(key)
                .cloned();
            let (after, result) = change(before.as_ref())?;
            if after == before && !is_cached {
                return Ok(result);
            }
            let mut changes = KeyChanges::default();
            changes.expect.insert(key.to_owned(), before.into());
            match after {
                Some(text) => drop(changes.set.insert(key.to_owned(), text)),
                None => changes.remove.push(key.to_owned()),
            }
            if self.save(user.as_ref(), &mut state, changes).await? {
                return Ok(result);
            }
            sleep(jitter(backoff)).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
        let message = "other requests keep changing the session's data; try again";
        Err(Error::new(
            ErrorKind::Unavailable,
            "session_data_conflict",
            message,
        ))
    }

    /// Returns the user, or `None` if the data belongs to the browser.
    async fn find_owner(self, state: &DataState) -> Result<Option<User>, Error> {
        let context = &self.0.0;
        let user = self.0.user().await?;
        // A client with an expired JWT must renew it, instead of writing to a different session.
        if let Some(bearer) = context.request.bearer()
            && user.is_none()
            && !state.ignores_request
        {
            context.check(bearer).await?;
        }
        if user.is_none() && context.browser_id().is_some() {
            context.state.lock().has_anonymous_data = true;
        }
        Ok(user)
    }

    async fn load<'a>(
        self,
        user: Option<&User>,
        state: &'a mut DataState,
    ) -> Result<&'a Entries, Error> {
        let context = &self.0.0;
        let browser = || Some(json!({"browser_id": context.browser_id()?}));
        if state.entries.is_none()
            && let Some(mut body) = user.map(credential_field).or_else(browser)
        {
            if context.request.is_passive {
                body["touch"] = false.into();
            }
            let snapshot = context.checker.client.read_data(body).await?;
            state.entries = snapshot.map(|stored| stored.entries()).transpose()?;
        }
        Ok(state.entries.get_or_insert_default())
    }

    /// Returns `false` if a key doesn't have its expected text.
    async fn save(
        self,
        user: Option<&User>,
        state: &mut DataState,
        mut changes: KeyChanges,
    ) -> Result<bool, Error> {
        let context = &self.0.0;
        if user.is_none() && context.browser_id().is_none() {
            if changes.set.is_empty() {
                return Ok(true);
            }
            context.ensure_cookie_is_writable()?;
            context.ensure_browser_id().ok_or_else(Error::cross_site)?;
        }
        let mut owner = user.map(credential_field).unwrap_or_default();
        owner["browser_id"] = context.browser_id().into();
        // A write that fails may still have been applied.
        let cached = state.entries.take();
        let result = context.checker.client.change_keys(owner, &changes).await;
        let is_saved = result.map_err(|error| match error.is_replaced {
            Some(true) => error.with_delayed_redirect(context.login_location()),
            _ => error,
        })?;
        if let Some(mut entries) = cached.filter(|_| is_saved) {
            entries.retain(|key, _| !changes.remove.contains(key));
            entries.append(&mut changes.set);
            state.entries = Some(entries);
        }
        Ok(is_saved)
    }
}

pub(super) fn credential_field(user: &User) -> Value {
    match user.session_token() {
        Some(token) => json!({"session_token": token}),
        None => json!({"session_jwt": &*user.credential}),
    }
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
