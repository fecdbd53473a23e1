//! Extracts the user and the device from a stored session's value.

use crate::error::Problem;
use crate::node::Service;
use crate::provider::link::stored_login;
use curfew_consensus::propose::NotDone;
use curfew_model::command::RereadSession;
use curfew_model::domain::{
    Link, LogIndex, Provider, Session, SessionFields, Timestamp, check_user_id,
};
use curfew_state::{ApplicationStore, SessionData, State};
use curfew_values::{Inspected, Reading, inspect, inspect_quickly, text_at};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;

const DEVICE_ATTRIBUTES: [&str; 2] = ["user_agent", "ip_address"];

/// Bounds memory use by parsing only one large value at a time.
static LARGE_READINGS: Semaphore = Semaphore::const_new(1);

/// A snapshot of an application's field settings, so that values can be parsed without holding the
/// state lock.
#[derive(Clone)]
pub(super) struct ValueReader {
    store: Option<Arc<ApplicationStore>>,
    default_user: Arc<[String]>,
    /// The application's identity providers, if any, and the current time.
    providers: Option<(Arc<[Arc<Provider>]>, Timestamp)>,
}

pub(super) struct ReadValue {
    pub(super) found: Inspected,
    /// The user agent and IP address, as JSON attributes.
    pub(super) device: Option<String>,
    pub(super) link: Option<Link>,
}

impl Service {
    pub(super) fn value_reader(&self, state: &State, application: &str) -> ValueReader {
        ValueReader {
            store: state.store_of(application).cloned(),
            default_user: self.user_fields.clone(),
            providers: state
                .providers_of(application)
                .map(|it| (it.clone(), self.cluster.now())),
        }
    }

    /// Whether `value` identifies a different user from the session's.
    pub(crate) fn has_other_user(&self, session: &Session, value: &[u8]) -> Result<bool, Problem> {
        let state = self.cluster.view().read();
        let (reader, data) = (
            self.value_reader(&state, &session.client_id),
            state.data(session.rev),
        );
        drop(state);
        let key = data
            .and_then(|data| self.key_of(session, &data))
            .unwrap_or_default();
        Ok(reader
            .inspect(&key, value)?
            .user
            .is_some_and(|user| user != session.user()))
    }
}

impl ValueReader {
    pub(super) fn version(&self) -> LogIndex {
        self.store.as_ref().map_or(0, |store| store.fields_version)
    }

    pub(super) fn is_plain(&self, key: &[u8]) -> bool {
        (self.store.as_ref()).is_some_and(|store| store.plain.contains(key))
    }

    pub(super) fn new_key_at_login(&self) -> Option<bool> {
        self.store.as_ref()?.new_key_at_login
    }

    pub(super) fn has_quarantine(&self) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| store.quarantine_ms > 0)
    }

    fn fields(&self) -> Option<&SessionFields> {
        self.store.as_ref().map(|store| &store.fields)
    }

    fn own_user_fields(&self) -> Option<&[String]> {
        self.fields()
            .map(|it| &*it.user)
            .filter(|it| !it.is_empty())
    }

    fn user_paths(&self) -> &[String] {
        self.own_user_fields().unwrap_or(&self.default_user)
    }

    /// Identifies the user and the framework. Fails if the value is too large to parse.
    pub(super) fn inspect(&self, key: &[u8], value: &[u8]) -> Result<Inspected, Problem> {
        let found = inspect(key, value, self.user_paths());
        Ok(self.complete(key, value, found)?.found)
    }

    /// Like [`Self::inspect`], but also extracts the device and provider link. Large values are
    /// parsed on a blocking thread to avoid stalling other clients.
    pub(super) async fn read(&self, key: &[u8], value: &[u8]) -> Result<ReadValue, Problem> {
        if let Some(found) = inspect_quickly(key, value, self.user_paths()) {
            return self.complete(key, value, found);
        }
        let turn = LARGE_READINGS.acquire().await;
        let (reader, key, value) = (self.clone(), key.to_vec(), value.to_vec());
        let read = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            reader.complete(&key, &value, inspect(&key, &value, reader.user_paths()))
        });
        read.await.map_err(|_| NotDone::Draining)?
    }

    fn complete(&self, key: &[u8], value: &[u8], found: Inspected) -> Result<ReadValue, Problem> {
        let mut found = check_inspected(found)?;
        let providers = self.providers.as_ref();
        let login = providers.and_then(|(all, now)| stored_login(all, (key, value), *now));
        let (link, sub) = login.map(|it| (it.link, it.user_id)).unzip();
        if found.reading == Reading::Read {
            found.user = found.user.or(sub.flatten());
        }
        let may_have_user = found.user.is_some() || found.reading == Reading::Unreadable;
        let device = may_have_user.then(|| self.device(key, value)).flatten();
        Ok(ReadValue {
            found,
            device,
            link,
        })
    }

    /// Returns the user agent and IP address as canonical JSON, or `None` if the value has neither.
    fn device(&self, key: &[u8], value: &[u8]) -> Option<String> {
        let fields = self.fields()?;
        let named = DEVICE_ATTRIBUTES
            .into_iter()
            .zip([&fields.browser, &fields.address]);
        let found: BTreeMap<_, _> = named
            .filter(|(_, paths)| !paths.is_empty())
            .filter_map(|(name, paths)| Some((name, text_at(key, value, paths)?)))
            .collect();
        serde_json::to_string(&found)
            .ok()
            .filter(|_| !found.is_empty())
    }

    /// Recomputes a session's record from its value, or returns `None` if it is up to date. If
    /// `key` is `None`, paths scoped to a key prefix never match.
    pub(super) fn reread(
        &self,
        key: Option<&[u8]>,
        session: &Session,
        data: &SessionData,
        is_linked: bool,
    ) -> Option<RereadSession> {
        let (has_key, key) = (key.is_some(), key.unwrap_or_default());
        let found = inspect(key, &data.data.0, self.user_paths());
        let read = self.complete(key, &data.data.0, found).ok();
        let (found, link) = read.map(|it| (it.found, it.link)).unzip();
        let link = link.flatten().filter(|_| !is_linked);
        let found = found.filter(|it| it.reading == Reading::Read);
        let was_unreadable = session
            .own_key
            .filter(|_| session.actor.is_none())?
            .notes
            .is_unreadable;
        let is_unreadable = found.is_none();
        let known = || session.user_id.clone();
        let user_id = match found.map(|it| it.user) {
            None => known(),
            Some(found) if has_key && self.own_user_fields().is_some() => found,
            // Default paths can differ between nodes, so they never clear a user. They replace a
            // user only after an operator has removed the application's configured fields.
            Some(found) if has_key && self.version() > 0 => found.or_else(known),
            Some(found) => known().or(found),
        };
        let has_device = user_id.is_some() && has_only_a_device(&session.attributes);
        let device = has_device.then(|| self.device(key, &data.data.0)).flatten();
        let attributes = device.unwrap_or_else(|| session.attributes.clone());
        let is_same = (&user_id, is_unreadable, &attributes)
            == (&session.user_id, was_unreadable, &session.attributes);
        (!is_same || link.is_some()).then_some(RereadSession {
            link,
            rev: session.rev,
            versions: (session.version, data.version),
            user_id,
            is_unreadable,
            attributes,
        })
    }
}

/// Rejects an oversized value, and marks a value with an invalid user ID as unreadable.
fn check_inspected(mut found: Inspected) -> Result<Inspected, Problem> {
    if found.reading == Reading::TooLarge {
        return Err(Problem::too_large(
            "the decompressed value has more than 16 MiB or two million elements, so Curfew cannot find its user; store less in the session",
        ));
    }
    if found
        .user
        .take_if(|user| check_user_id(user).is_err())
        .is_some()
    {
        found.reading = Reading::Unreadable;
    }
    Ok(found)
}

/// Whether the attributes can be replaced without losing application data.
fn has_only_a_device(attributes: &str) -> bool {
    let members = serde_json::from_str::<BTreeMap<String, String>>(attributes);
    members.is_ok_and(|it| {
        it.keys()
            .all(|name| DEVICE_ATTRIBUTES.contains(&name.as_str()))
    })
}
