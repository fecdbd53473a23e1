//! Describes the effective state of an object field by field, with the names that a declaration
//! uses. The plan, the return to defaults, and the export all rely on these descriptions.

use super::types::ExportedDeclaration;
use crate::routes::admin::policy;
use curfew_model::domain::{ApiKey, NON_SESSION_QUOTA_DEFAULT_BYTES, Provider, Webhook};
use curfew_service::admin::api_keys::reaches_all_applications;
use curfew_service::admin::applications::APPLICATION_SCOPES;
use curfew_service::scope::{ApiScope, ApiScopes};
use curfew_state::{ApplicationStore, State};
use serde_json::{Map, Value, json};

pub(super) type Fields = Map<String, Value>;

pub(super) const POLICY: &str = "policy";

/// The fields that a declaration must contain, if its object has them.
const REQUIRED: [&str; 4] = ["scopes", "url", "issuer", "client_id"];

#[derive(Clone, Default)]
pub(super) struct Description {
    /// Also contains what follows from other fields, such as the `access` of a key.
    pub(super) values: Fields,
    /// The default of each optional field.
    pub(super) defaults: Fields,
}

impl Description {
    /// Describes an object such as `applications.shop`, or returns `None` if it doesn't exist.
    pub(super) fn find(state: &State, object: &str) -> Option<Self> {
        match object.split_once('.') {
            Some(("applications", name)) => Self::application(state, name),
            Some(("api_keys", name)) => Some(Self::api_key(state.api_key_by_name(name)?)),
            Some(("providers", name)) => Some(Self::provider(&state.provider(name)?.provider)),
            Some((_, name)) => Some(Self::webhook(state.webhook(name)?)),
            None => {
                let [values, defaults] = policy::describe(state).ok()?;
                Some(Self { values, defaults })
            }
        }
    }

    /// Returns the optional fields that differ from their defaults, each with both values.
    pub(super) fn customized(&self) -> impl Iterator<Item = (&String, &Value, &Value)> {
        let defaults = self.defaults.iter();
        let fields = defaults.map(|(field, default)| (field, &self.values[field], default));
        fields.filter(|(_, value, default)| value != default)
    }

    fn with(mut self, field: &str, value: Value) -> Self {
        self.values.insert(field.to_owned(), value);
        self
    }

    fn with_optional(mut self, field: &str, value: Value, default: Value) -> Self {
        self.defaults.insert(field.to_owned(), default);
        self.with(field, value)
    }

    fn application(state: &State, name: &str) -> Option<Self> {
        let application = state.application(name)?;
        let mut group = (state.applications()).filter(|other| other.users == application.users);
        let first = group.next().filter(|first| first.name != name);
        let shares_users_with = json!(first.map(|first| &first.name));
        let mut description = Self::default()
            .with_optional("audience", json!(application.audience), json!(name))
            .with_optional("shares_users_with", shares_users_with, Value::Null);
        let store = state.application_store(name).cloned().unwrap_or_default();
        let fields = store_fields(&store, state.non_session_quota(name));
        let defaults = store_fields(&Default::default(), NON_SESSION_QUOTA_DEFAULT_BYTES);
        for ((field, value), (_, default)) in fields.into_iter().zip(defaults) {
            description = description.with_optional(&format!("fields.{field}"), value, default);
        }
        let key = state.api_key_by_name(name);
        let Some(key) = key.filter(|key| key.is_application_scoped() && key.application == name)
        else {
            return Some(description);
        };
        let new_key_at_login = json!(key.uses_new_key_at_login());
        let description = match is_application_key(key) {
            true => description.with_optional("new_key_at_login", new_key_at_login, json!(false)),
            false => description.with("new_key_at_login", new_key_at_login),
        };
        Some(description.with(
            "key.scopes",
            json!(ApiScopes::from_bits(key.scopes).names()),
        ))
    }

    fn api_key(key: &ApiKey) -> Self {
        let application = &key.application;
        let is_scoped = key.is_application_scoped();
        let own_sessions = key.is_limited_to_own_sessions();
        let access = match (is_scoped, own_sessions) {
            (true, _) => format!("only the application {application}"),
            (false, true) => format!("only the sessions of {application}"),
            (false, false) => "every application".to_owned(),
        };
        let expires_at = json!(key.expires_at.map(|at| at.to_string()));
        let new_key_at_login = json!(key.uses_new_key_at_login());
        Self::default()
            .with("scopes", json!(ApiScopes::from_bits(key.scopes).names()))
            .with("access", json!(access))
            .with_optional("application", json!(application), json!(key.name))
            .with_optional("own_sessions", json!(own_sessions), json!(is_scoped))
            .with_optional("new_key_at_login", new_key_at_login, json!(false))
            .with_optional("expires_at", expires_at, Value::Null)
    }

    /// A field that defaults to another one is `null` while they are equal, so that it follows it.
    pub(super) fn provider(provider: &Provider) -> Self {
        let (signals, urls) = (provider.signals.as_ref(), &provider.urls);
        let application = Some(&provider.application).filter(|name| **name != provider.client_id);
        let signals_issuer = signals.map(|stream| &stream.issuer);
        let signals_issuer = signals_issuer.filter(|issuer| **issuer != provider.issuer);
        let lifetime_seconds = provider.max_session_lifetime_ms.map(|ms| ms / 1_000);
        let access = format!("revokes sessions of {}", provider.application);
        let description = Self::default()
            .with("issuer", json!(provider.issuer))
            .with("client_id", json!(provider.client_id))
            .with("access", json!(access))
            .with_optional("sub_is_user", json!(provider.sub_is_user), json!(false))
            .with_optional(
                "id_token_fields",
                json!(provider.id_token_fields),
                json!([]),
            );
        [
            ("application", json!(application)),
            (
                "signals_audience",
                json!(signals.map(|stream| &stream.audience)),
            ),
            ("signals_issuer", json!(signals_issuer)),
            ("metadata_url", json!(urls.metadata)),
            ("keys_url", json!(urls.keys)),
            ("cluster_url", json!(urls.cluster)),
            ("max_session_lifetime_seconds", json!(lifetime_seconds)),
        ]
        .into_iter()
        .fold(description, |description, (field, value)| {
            description.with_optional(field, value, Value::Null)
        })
    }

    fn webhook(webhook: &Webhook) -> Self {
        let application = webhook.application.as_ref().map(|(name, _)| name);
        let access = match application {
            Some(name) => format!("receives the logouts of {name}"),
            None => "receives the logouts of every application".to_owned(),
        };
        let names = webhook.headers.names.iter();
        let headers: Fields = names
            .map(|name| (name.clone(), json!("(secret)")))
            .collect();
        Self::default()
            .with("url", json!(webhook.url))
            .with("access", json!(access))
            .with_optional("application", json!(application), Value::Null)
            .with_optional("headers", headers.into(), json!({}))
    }
}

fn store_fields(store: &ApplicationStore, quota_bytes: u64) -> [(&'static str, Value); 9] {
    let plain = &store.non_session_patterns;
    [
        ("user", json!(store.fields.user)),
        ("browser", json!(store.fields.browser)),
        ("address", json!(store.fields.address)),
        ("tag", json!(store.fields.tag)),
        (
            "plain",
            json!({"patterns": plain.patterns, "exceptions": plain.exceptions}),
        ),
        ("plain_quota_bytes", json!(quota_bytes)),
        ("new_key_at_login", json!(store.new_key_at_login)),
        ("quarantine_ms", json!(store.quarantine_ms())),
        ("no_logins", json!(store.has_no_logins)),
    ]
}

/// Returns whether the application with the key's name describes the key completely.
fn is_application_key(key: &ApiKey) -> bool {
    key.is_application_scoped()
        && key.name == key.application
        && key.expires_at.is_none()
        && ApiScopes::from_bits(key.scopes).names() == APPLICATION_SCOPES.map(ApiScope::name)
}

/// Returns whether the key was created before its application, and has not been restricted to it.
pub(super) fn is_unrestricted(state: &State, key: &ApiKey) -> bool {
    !key.is_application_scoped() && state.application(&key.application).is_some()
}

/// Lists the objects that a declaration can contain, other than the policy.
pub(super) fn list_objects(state: &State) -> Vec<String> {
    let mut keys = state.api_keys_after(None, usize::MAX);
    keys.retain(|key| !is_application_key(key));
    let providers = state.providers().map(|record| &record.provider);
    (state.applications())
        .map(|application| format!("applications.{}", application.name))
        .chain(keys.iter().map(|key| format!("api_keys.{}", key.name)))
        .chain(providers.map(|provider| format!("providers.{}", provider.name)))
        .chain((state.webhooks()).map(|webhook| format!("webhooks.{}", webhook.name)))
        .collect()
}

/// Sets a field, which may be in a nested table such as `fields.user`, unless it is already set.
pub(super) fn insert_field(fields: &mut Fields, field: &str, value: Value) {
    let Some((table, field)) = field.split_once('.') else {
        fields.entry(field).or_insert(value);
        return;
    };
    let table = fields.entry(table).or_insert(Value::Null);
    let mut nested = table.as_object().cloned().unwrap_or_default();
    nested.entry(field).or_insert(value);
    *table = nested.into();
}

/// Builds the shortest declaration that matches the state. It contains no secrets.
pub(super) fn export(state: &State) -> ExportedDeclaration {
    let mut declaration = ExportedDeclaration {
        owner: "export".to_owned(),
        ..ExportedDeclaration::default()
    };
    for object in [POLICY.to_owned()].into_iter().chain(list_objects(state)) {
        let description = Description::find(state, &object).unwrap_or_default();
        let mut fields = Fields::new();
        for (field, value, _) in description.customized() {
            insert_field(&mut fields, field, value.clone());
        }
        fields.remove("headers");
        let Some((section, name)) = object.split_once('.') else {
            declaration.policy = fields;
            continue;
        };
        // Declaring such a key would restrict it.
        let key = state
            .api_key_by_name(name)
            .filter(|_| section == "api_keys");
        if key.is_some_and(|key| is_unrestricted(state, key)) {
            continue;
        }
        if key.is_some_and(|key| reaches_all_applications(key.scopes)) {
            fields.insert("all_applications".to_owned(), true.into());
        }
        let values = description.values.into_iter();
        fields.extend(values.filter(|(field, _)| REQUIRED.contains(&field.as_str())));
        let objects = declaration.objects.entry(section.to_owned()).or_default();
        objects.insert(name.to_owned(), fields);
    }
    declaration
}
