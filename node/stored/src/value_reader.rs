//! Extracts the user and the device from a stored session's value.

use crate::handle::decrypt_session_key;
use curfew_consensus::propose::NotApplied;
use curfew_model::command::{LoginDetails, ReindexedSession};
use curfew_model::domain::{
    Actor, DatabaseCopy, LogIndex, NonSessionPatterns, Provider, ProviderLink, Session,
    SessionFields, TAGS_MAX, Timestamp, ValueClass, ValueKind, check_tag, check_user_id,
};
use curfew_service::error::Problem;
use curfew_service::provider::link::{login_from_id_token, login_from_stored_value};
use curfew_service::service::Service;
use curfew_service::sessions::login_field::{ValidField, parse_login_field};
use curfew_state::{ApplicationStore, SessionData, State};
use curfew_values::{
    Guess, Inspection, ParseStatus, extract_items, extract_login_field, extract_text, guess_user,
    inspect, inspect_quickly, may_be_login,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Semaphore;

const IMPERSONATION_REASON: &str = "an impersonation in the application";
const DEVICE_ATTRIBUTES: [&str; 2] = ["user_agent", "ip_address"];

/// Bounds memory use by parsing only one large value at a time.
static LARGE_VALUE_PERMITS: Semaphore = Semaphore::const_new(1);

/// A snapshot of an application's field settings, so that values can be parsed without holding the
/// state lock.
#[derive(Clone)]
pub(crate) struct ValueReader {
    store: Option<Arc<ApplicationStore>>,
    default_user_paths: Arc<[String]>,
    /// Whether the cluster's format level allows a [`ValueClass`].
    pub(crate) classifies_values: bool,
    application: String,
    providers: Option<Arc<[Arc<Provider>]>>,
    now: Timestamp,
}

pub(crate) struct ParsedValue {
    pub(crate) inspection: Inspection,
    /// Set if the inspection's user is a guess.
    pub(crate) guess: Option<Guess>,
    /// The user agent and IP address, as JSON attributes.
    pub(crate) device: Option<String>,
    pub(crate) link: Option<ProviderLink>,
    /// `None` if the application has no tag fields, or the value is unreadable.
    pub(crate) tags: Option<Vec<String>>,
    pub(crate) class: ValueClass,
    /// Set if the value has a login field that isn't left over from another user.
    pub(crate) field: Option<Box<Result<ValidField, Problem>>>,
    pub(crate) details: Option<Box<LoginDetails>>,
}

impl ParsedValue {
    /// Describes the copy of a login that the framework may keep in its database until `expires_at`.
    pub(crate) fn database_copy(&self, expires_at: Timestamp) -> Option<DatabaseCopy> {
        let empty_value = self.inspection.empty_session?;
        Some(DatabaseCopy {
            expires_at,
            empty_value,
        })
    }

    fn field_digest(&self) -> Option<u64> {
        Some(self.details.as_ref()?.field.as_ref()?.digest)
    }
}

pub(crate) fn value_reader(service: &Service, state: &State, application: &str) -> ValueReader {
    ValueReader {
        classifies_values: state.classifies_values(),
        store: state.application_store(application).cloned(),
        default_user_paths: service.user_fields.clone(),
        application: application.to_owned(),
        providers: state.application_providers(application).cloned(),
        now: service.cluster.now(),
    }
}

/// Whether `value` identifies a different user, tags, or login field from the session's.
pub(crate) fn has_other_login(
    service: &Service,
    session: &Session,
    value: &[u8],
) -> Result<bool, Problem> {
    let state = service.cluster.view().read();
    let reader = value_reader(service, &state, &session.client_id);
    let data = state.session_data(session.rev);
    drop(state);
    let key = data
        .and_then(|data| decrypt_session_key(service, session, &data))
        .unwrap_or_default();
    let parsed = reader.inspect(&key, value, None)?;
    let counts = parsed.guess.is_none() || session.is_provisional;
    let has_other_field = parsed.field_digest() != session.login().map(|login| login.digest);
    let is_other = (parsed.inspection.user).is_some_and(|user| user != session.user());
    Ok(counts && is_other
        || has_other_field
        || parsed.tags.is_some_and(|tags| tags != session.tags))
}

impl ValueReader {
    pub(crate) fn version(&self) -> LogIndex {
        self.store.as_ref().map_or(0, |store| store.fields_version)
    }

    pub(crate) fn is_non_session_key(&self, key: &[u8]) -> bool {
        self.patterns().contains(key)
    }

    pub(crate) fn new_key_at_login(&self) -> Option<bool> {
        self.store.as_ref()?.new_key_at_login
    }

    /// Whether a value without a TTL is a permanent record, and not a session.
    pub(crate) fn is_record(
        &self,
        patterns: &NonSessionPatterns,
        key: &[u8],
        parsed: &ParsedValue,
    ) -> bool {
        let Inspection {
            user,
            is_session_format,
            has_weak_marks,
            ..
        } = &parsed.inspection;
        (*has_weak_marks && parsed.guess.is_some() || user.is_none() && !is_session_format)
            && parsed.link.is_none()
            && !patterns.has_exception_for(key)
    }

    pub(crate) fn patterns(&self) -> &NonSessionPatterns {
        static NONE: NonSessionPatterns = NonSessionPatterns {
            patterns: Vec::new(),
            exceptions: Vec::new(),
        };
        (self.store.as_ref()).map_or(&NONE, |store| &store.non_session_patterns)
    }

    pub(crate) fn has_no_logins(&self) -> bool {
        (self.store.as_ref()).is_some_and(|store| store.has_no_logins)
    }

    fn guesses_users(&self) -> bool {
        self.configured_user_paths().is_none() && !self.has_no_logins()
    }

    fn fields(&self) -> Option<&SessionFields> {
        self.store.as_ref().map(|store| &store.fields)
    }

    fn configured_user_paths(&self) -> Option<&[String]> {
        self.fields()
            .map(|fields| &*fields.user)
            .filter(|paths| !paths.is_empty())
    }

    fn user_paths(&self) -> &[String] {
        self.configured_user_paths()
            .unwrap_or(&self.default_user_paths)
    }

    fn parse(&self, key: &[u8], value: &[u8]) -> Inspection {
        inspect(key, value, self.user_paths())
    }

    /// Identifies the user, the framework, the device, and the provider's login. Fails if the value
    /// is too large to parse.
    pub(crate) fn inspect(
        &self,
        key: &[u8],
        value: &[u8],
        ttl_ms: Option<u64>,
    ) -> Result<ParsedValue, Problem> {
        self.finish_parsing((key, value), self.parse(key, value), ttl_ms)
    }

    /// Like [`Self::inspect`], but parses large values on a blocking thread to avoid stalling other
    /// clients.
    pub(crate) async fn read(
        &self,
        key: &[u8],
        value: &[u8],
        ttl_ms: Option<u64>,
    ) -> Result<ParsedValue, Problem> {
        if let Some(inspection) = inspect_quickly(key, value, self.user_paths()) {
            return self.finish_parsing((key, value), inspection, ttl_ms);
        }
        let permit = LARGE_VALUE_PERMITS.acquire().await;
        let reader = self.clone();
        let key = key.to_vec();
        let value = value.to_vec();
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            reader.inspect(&key, &value, ttl_ms)
        });
        task.await.map_err(|_| NotApplied::Draining)?
    }

    fn finish_parsing(
        &self,
        (key, value): (&[u8], &[u8]),
        inspection: Inspection,
        ttl_ms: Option<u64>,
    ) -> Result<ParsedValue, Problem> {
        let mut inspection = validate_inspection(inspection)?;
        let providers = self.providers.as_deref();
        let login = providers
            .and_then(|providers| login_from_stored_value(providers, (key, value), self.now));
        let (mut link, sub) = login.map(|login| (login.link, login.user_id)).unzip();
        if inspection.status == ParseStatus::Parsed {
            inspection.user = inspection.user.or(sub.flatten());
        }
        let mut guess = (inspection.user.is_none() && self.guesses_users())
            .then(|| guess_user(value, &inspection))
            .flatten()
            .filter(|guess| check_user_id(&guess.user).is_ok());
        inspection.user = (inspection.user).or_else(|| Some(guess.as_ref()?.user.clone()));
        let may_have_user =
            inspection.user.is_some() || inspection.status == ParseStatus::Unreadable;
        let device = may_have_user
            .then(|| self.extract_device(key, value))
            .flatten();
        let is_login = inspection.user.is_some() && inspection.status == ParseStatus::Parsed;
        let mut tags = is_login.then(|| self.extract_tags(key, value)).flatten();
        let user = (inspection.user.as_deref()).filter(|_| is_login && self.classifies_values);
        let field = user
            .filter(|_| inspection.may_have_login_field)
            .and_then(|user| {
                let text = extract_login_field(key, value)?;
                parse_login_field(&text, (&self.application, user), self.now).transpose()
            });
        let staff = (inspection.actor.clone())
            .filter(|staff| user.is_some_and(|user| user != staff) && check_user_id(staff).is_ok());
        let mut details = LoginDetails {
            actor: staff.map(|staff| Actor::within_login(staff, IMPERSONATION_REASON.to_owned())),
            field: None,
        };
        if let Some(Ok(valid)) = &field {
            // The field confirms a guessed user.
            guess = None;
            let (all_tags, _) = tags.get_or_insert((BTreeSet::new(), true));
            all_tags.extend(valid.tags.iter().cloned());
            let login = (providers.zip(valid.id_token.as_deref()))
                .and_then(|(providers, token)| login_from_id_token(providers, token, self.now));
            link = login.map(|login| login.link).or(link);
            details.actor = valid.actor.clone().or(details.actor);
            details.field = Some(valid.field.clone());
        }
        let kind = if guess.as_ref().is_some_and(|guess| guess.is_name) {
            ValueKind::GuessedName
        } else if inspection.user.is_some() || inspection.is_session_format || link.is_some() {
            ValueKind::Session
        } else if may_be_login(key, value, ttl_ms) {
            ValueKind::Unrecognized
        } else {
            ValueKind::Data
        };
        let class = self.classifies_values.then_some(ValueClass {
            kind,
            has_missing_tags: (tags.as_ref())
                .is_some_and(|(tags, is_readable)| !is_readable || tags.len() > TAGS_MAX),
            renames_keys: inspection.renames_keys,
        });
        Ok(ParsedValue {
            tags: tags.map(|(tags, _)| tags.into_iter().take(TAGS_MAX).collect()),
            field: field.map(Box::new),
            details: (details != LoginDetails::default()).then(|| Box::new(details)),
            class: class.unwrap_or_default(),
            inspection,
            guess,
            device,
            link,
        })
    }

    /// Returns the tags, and whether they are all that the tag fields contain.
    fn extract_tags(&self, key: &[u8], value: &[u8]) -> Option<(BTreeSet<String>, bool)> {
        let fields = &self.fields().filter(|fields| !fields.tag.is_empty())?.tag;
        let mut tags = BTreeSet::new();
        let mut is_readable = true;
        for (name, path) in fields.iter().filter_map(|field| field.split_once('=')) {
            let items = extract_items(key, value, path);
            is_readable &= items.is_some();
            tags.extend(
                items
                    .into_iter()
                    .flatten()
                    .map(|item| format!("{name}:{item}")),
            );
        }
        tags.retain(|tag| check_tag(tag).is_ok());
        Some((tags, is_readable))
    }

    /// Returns the user agent and IP address as canonical JSON, or `None` if the value has neither.
    fn extract_device(&self, key: &[u8], value: &[u8]) -> Option<String> {
        let fields = self.fields()?;
        let attribute_paths = DEVICE_ATTRIBUTES
            .into_iter()
            .zip([&fields.browser, &fields.address]);
        let attributes: BTreeMap<_, _> = attribute_paths
            .filter(|(_, paths)| !paths.is_empty())
            .filter_map(|(name, paths)| Some((name, extract_text(key, value, paths)?)))
            .collect();
        serde_json::to_string(&attributes)
            .ok()
            .filter(|_| !attributes.is_empty())
    }

    /// Recomputes a session's record from its value, or returns `None` if it is up to date. If
    /// `key` is `None`, paths scoped to a key prefix never match.
    pub(crate) fn reindex(
        &self,
        key: Option<&[u8]>,
        session: &Session,
        data: &SessionData,
        is_linked: bool,
    ) -> Option<ReindexedSession> {
        let has_key = key.is_some();
        let key = key.unwrap_or_default();
        let parsed = self.inspect(key, &data.data.0, data.ttl_ms).ok();
        let class = parsed.as_ref().map(|parsed| parsed.class);
        let is_record = has_key
            && data.ttl_ms.is_none()
            && !is_linked
            && session.user_id.is_none()
            && parsed
                .as_ref()
                .is_some_and(|parsed| self.is_record(self.patterns(), key, parsed));
        let guess = parsed.as_ref().and_then(|parsed| parsed.guess.clone());
        let tags = (parsed.as_ref().and_then(|parsed| parsed.tags.clone()))
            .filter(|tags| *tags != session.tags);
        let details = parsed.as_ref().and_then(|parsed| parsed.details.clone());
        let has_new_details = details.as_ref().is_some_and(|details| {
            details.field.is_some() && session.login().is_none()
                || details.actor.is_some() && session.actor.is_none()
        });
        let copy = (parsed.as_ref()).and_then(|parsed| parsed.database_copy(session.expires_at));
        let (inspection, link) = parsed
            .map(|parsed| (parsed.inspection, parsed.link))
            .unzip();
        let link = link.flatten().filter(|_| !is_linked);
        let inspection = inspection.filter(|inspection| inspection.status == ParseStatus::Parsed);
        let old = session
            .stored_key
            .filter(|_| session.actor.as_ref().is_none_or(Actor::is_within_login))?
            .metadata;
        let is_unreadable = inspection.is_none();
        let parsed_user = inspection
            .as_ref()
            .map(|inspection| inspection.user.clone());
        // Unlike a configured user, a guess lasts only as long as the value supports it.
        let current_user =
            || (session.user_id.clone()).filter(|_| is_unreadable || !session.is_provisional);
        let user_id = match parsed_user.clone() {
            None => current_user(),
            Some(parsed_user) if has_key && self.configured_user_paths().is_some() => parsed_user,
            // Earlier releases kept the JSON quotes around the IDs in actix-session.
            Some(user @ Some(_)) if user == serde_json::from_str(session.user()).ok() => user,
            // Default paths can differ between nodes, so they never clear a user. They replace a
            // user only after an operator has removed the application's configured fields.
            Some(parsed_user) if has_key && self.version() > 0 => parsed_user.or_else(current_user),
            Some(parsed_user) => current_user().or(parsed_user),
        };
        let is_provisional = match parsed_user {
            Some(user) if user == user_id => guess.is_some(),
            _ => session.is_provisional,
        };
        let copy = copy.filter(|_| user_id.is_some() && old.copy.is_none());
        let has_device = user_id.is_some() && has_only_device_attributes(&session.attributes);
        let device = has_device
            .then(|| self.extract_device(key, &data.data.0))
            .flatten();
        let attributes = device.unwrap_or_else(|| session.attributes.clone());
        let is_same = (&user_id, is_provisional, is_unreadable, &attributes)
            == (
                &session.user_id,
                session.is_provisional,
                old.is_unreadable,
                &session.attributes,
            );
        let class = (class.filter(|_| has_key && !(is_unreadable && user_id.is_some())))
            .unwrap_or(old.class);
        let has_news = link.is_some() || copy.is_some() || tags.is_some() || class != old.class;
        (!is_same || is_record || has_news || has_new_details).then_some(ReindexedSession {
            tags,
            details,
            link,
            rev: session.rev,
            versions: (session.version, data.version),
            user_id,
            is_unreadable,
            attributes,
            is_provisional,
            is_record,
            copy,
            class,
        })
    }
}

/// Rejects an oversized value, and marks a value with an invalid user ID as unreadable.
fn validate_inspection(mut inspection: Inspection) -> Result<Inspection, Problem> {
    if inspection.status == ParseStatus::TooLarge {
        return Err(Problem::value_too_large(
            "the decompressed value has more than 16 MiB or two million elements, so Curfew cannot find its user; store less in the session",
        ));
    }
    if inspection
        .user
        .take_if(|user| check_user_id(user).is_err())
        .is_some()
    {
        inspection.status = ParseStatus::Unreadable;
    }
    Ok(inspection)
}

/// Whether the attributes can be replaced without losing application data.
fn has_only_device_attributes(attributes: &str) -> bool {
    let fields = serde_json::from_str::<BTreeMap<String, String>>(attributes);
    fields.is_ok_and(|fields| {
        fields
            .keys()
            .all(|name| DEVICE_ATTRIBUTES.contains(&name.as_str()))
    })
}
