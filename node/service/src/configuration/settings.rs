//! Policy settings, as specified in a configuration file or request and as returned by the API.

use super::setting_values::{AlgName, Exchange, LimitName, TypName};
use curfew_model::domain::{
    AcrTable, EXTRA_SETTINGS, JwtTyp, NumberSetting, Policy, Preset, SETTINGS, Setting,
    find_setting,
};
use curfew_state::{AUDIT_ENTRIES_MAX, State};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

/// The names of all settings, for error messages. Those of [`EXTRA_SETTINGS`] come last.
static NAMES: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    let settings = SETTINGS.iter().chain(EXTRA_SETTINGS);
    (["preset"]
        .into_iter()
        .chain(settings.map(|setting| setting.name)))
    .collect()
});

/// The policy, together with the settings that are stored separately.
#[derive(Clone, PartialEq)]
pub struct Settings {
    pub version: u64,
    pub(super) policy: Policy,
    pub(super) issuer: String,
    pub(super) jwt_typ: JwtTyp,
    pub(super) audit_entries_max: u64,
    pub(super) audit_retention_seconds: Option<u64>,
}

impl From<&State> for Settings {
    fn from(state: &State) -> Self {
        Self {
            version: state.active_policy().version,
            policy: Policy::clone(state.policy()),
            issuer: state.issuer().unwrap_or_default().to_owned(),
            jwt_typ: state.jwt_typ(),
            audit_entries_max: state.audit_chain().entries_max,
            audit_retention_seconds: state.audit_chain().retention_seconds,
        }
    }
}

/// Values for some or all of the [`Settings`].
#[derive(Clone, Default)]
pub struct DeclaredPolicy {
    pub(super) overrides: PolicyOverrides,
    pub(super) issuer: Option<String>,
    pub(super) jwt_typ: Option<TypName>,
    pub(super) audit_entries_max: Option<u64>,
    pub(super) audit_retention_seconds: Option<Option<u64>>,
}

impl From<&Settings> for DeclaredPolicy {
    fn from(settings: &Settings) -> Self {
        Self {
            issuer: Some(settings.issuer.clone()),
            jwt_typ: Some(settings.jwt_typ.into()),
            audit_entries_max: Some(settings.audit_entries_max),
            audit_retention_seconds: Some(settings.audit_retention_seconds),
            ..Self::from(&settings.policy)
        }
    }
}

impl From<&Policy> for DeclaredPolicy {
    fn from(policy: &Policy) -> Self {
        let number =
            |setting: &Setting| Some((setting.name, (setting.number.as_ref()?.get)(policy)));
        let mode = policy.sessions_per_user.map(|limit| limit.mode.into());
        let overrides = PolicyOverrides {
            preset: None,
            numbers: SETTINGS.iter().filter_map(number).collect(),
            refresh_by_expired_jwt: Some(policy.refresh_by_expired_jwt.into()),
            rotate_on_reauthentication: Some(policy.rotate_on_reauthentication),
            sessions_per_user_mode: mode.or(Some(LimitName::EvictOldest)),
            jwt_alg: Some(policy.jwt_alg.into()),
            acr: Some(policy.acr.clone()),
        };
        Self {
            overrides,
            ..Self::default()
        }
    }
}

/// Writes the settings that are specified, in the order of [`SETTINGS`].
impl Serialize for DeclaredPolicy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let overrides = &self.overrides;
        let specified = |value: Value| Some(value).filter(|value| !value.is_null());
        let value = |name: &str| match name {
            "preset" => specified(json!(overrides.preset)),
            "refresh_by_expired_jwt" => specified(json!(overrides.refresh_by_expired_jwt)),
            "rotate_on_reauthentication" => specified(json!(overrides.rotate_on_reauthentication)),
            "sessions_per_user_mode" => specified(json!(overrides.sessions_per_user_mode)),
            "jwt_alg" => specified(json!(overrides.jwt_alg)),
            "acr" => specified(json!(overrides.acr)),
            "issuer" => specified(json!(self.issuer)),
            "jwt_typ" => specified(json!(self.jwt_typ)),
            "audit_entries_max" => specified(json!(self.audit_entries_max)),
            "audit_retention_seconds" => self.audit_retention_seconds.map(Value::from),
            name => overrides.number(name).map(Value::from),
        };
        serializer.collect_map(NAMES.iter().filter_map(|name| Some((name, value(name)?))))
    }
}

impl<'de> Deserialize<'de> for DeclaredPolicy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for DeclaredPolicy {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "issuer" => self.issuer = Some(map.next_value()?),
                "jwt_typ" => self.jwt_typ = Some(map.next_value()?),
                "audit_entries_max" => self.audit_entries_max = Some(map.next_value()?),
                "audit_retention_seconds" => self.audit_retention_seconds = Some(map.next_value()?),
                name if !NAMES.contains(&name) => return Err(Error::unknown_field(name, &NAMES)),
                name => self.overrides.deserialize_setting(name, &mut map)?,
            }
        }
        Ok(self)
    }
}

/// The policy settings that a request or configuration file explicitly specifies.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PolicyOverrides {
    /// A predefined set of session lifetimes.
    pub preset: Option<Preset>,
    /// Numeric settings, each in its own unit. `None` clears a setting.
    numbers: BTreeMap<&'static str, Option<u64>>,
    /// Whether an expired JWT can be exchanged.
    pub refresh_by_expired_jwt: Option<Exchange>,
    /// Whether adding a factor rotates the session token.
    pub rotate_on_reauthentication: Option<bool>,
    /// What happens when a user reaches the session limit.
    pub sessions_per_user_mode: Option<LimitName>,
    /// The algorithm of new signing keys.
    pub jwt_alg: Option<AlgName>,
    /// The factors that each assurance level requires.
    pub acr: Option<AcrTable>,
}

impl PolicyOverrides {
    /// Deserializes the next value in `map` as the setting `name`.
    pub fn deserialize_setting<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        map: &mut A,
    ) -> Result<(), A::Error> {
        match name {
            "preset" => self.preset = Some(map.next_value()?),
            "refresh_by_expired_jwt" => self.refresh_by_expired_jwt = Some(map.next_value()?),
            "rotate_on_reauthentication" => {
                self.rotate_on_reauthentication = Some(map.next_value()?);
            }
            "sessions_per_user_mode" => self.sessions_per_user_mode = Some(map.next_value()?),
            "jwt_alg" => self.jwt_alg = Some(map.next_value()?),
            "acr" => self.acr = Some(map.next_value()?),
            _ => {
                let (name, number) = find_number_setting(name)
                    .ok_or_else(|| A::Error::unknown_field(name, &NAMES[..=SETTINGS.len()]))?;
                let value = if number.is_nullable {
                    map.next_value()?
                } else {
                    Some(map.next_value()?)
                };
                self.numbers.insert(name, value);
            }
        }
        Ok(())
    }

    /// Returns the value of a numeric setting, if it was specified.
    pub fn number(&self, name: &str) -> Option<Option<u64>> {
        self.numbers.get(name).copied()
    }

    /// Sets a numeric setting. Unknown names are ignored.
    pub fn set_number(&mut self, name: &str, value: Option<u64>) {
        if let Some((name, _)) = find_number_setting(name) {
            self.numbers.insert(name, value);
        }
    }

    /// Returns a copy of `current` with the preset and then the individual overrides applied.
    pub fn apply_to(&self, current: &Policy) -> Policy {
        let mut policy = self.preset.map_or_else(
            || current.clone(),
            |preset| self.apply_preset(preset, current),
        );
        for (name, value) in &self.numbers {
            if let Some((_, number)) = find_number_setting(name) {
                (number.set)(&mut policy, *value);
            }
        }
        if let (Some(limit), Some(mode)) =
            (&mut policy.sessions_per_user, self.sessions_per_user_mode)
        {
            limit.mode = mode.into();
        }
        if let Some(rule) = self.refresh_by_expired_jwt {
            policy.refresh_by_expired_jwt = rule.into();
        }
        if let Some(rotates) = self.rotate_on_reauthentication {
            policy.rotate_on_reauthentication = rotates;
        }
        policy.jwt_alg = self.jwt_alg.map_or(policy.jwt_alg, Into::into);
        policy.acr = self.acr.clone().unwrap_or(policy.acr);
        policy
    }

    /// Applies the preset's lifetimes, raising its maximums to fit any explicit lifetimes. If the
    /// preset has a maximum age, that age is the maximum lifetime.
    fn apply_preset(&self, preset: Preset, current: &Policy) -> Policy {
        let override_ms = |name| {
            self.number(name)
                .flatten()
                .map_or(0, |seconds| seconds.saturating_mul(1000))
        };
        let preset = Policy::from_preset(preset);
        let session_ttl_max_ms = match override_ms("session_ttl_max_seconds") {
            0 => preset
                .session_ttl_max_ms
                .max(override_ms("session_ttl_seconds")),
            explicit => explicit,
        };
        Policy {
            session_ttl_ms: preset.session_ttl_ms,
            session_ttl_max_ms,
            session_max_age_ms: preset.session_max_age_ms.and(Some(session_ttl_max_ms)),
            idle_timeout_ms: preset.idle_timeout_ms,
            idle_timeout_max_ms: preset
                .idle_timeout_max_ms
                .map(|max| max.max(override_ms("idle_timeout_seconds"))),
            ..current.clone()
        }
    }
}

fn find_number_setting(name: &str) -> Option<(&'static str, &'static NumberSetting)> {
    let setting = find_setting(name)?;
    Some((setting.name, setting.number.as_ref()?))
}

/// A setting that has changed, with its old and its new value.
#[derive(Clone, Serialize, Deserialize, JsonSchema, Debug, PartialEq)]
#[schemars(rename = "SettingChanged")]
pub struct SettingChange {
    pub name: String,
    /// The old value.
    pub from: Value,
    /// The new value.
    pub to: Value,
}

/// Returns the settings that differ, in alphabetical order.
pub fn diff_settings(from: &DeclaredPolicy, to: &DeclaredPolicy) -> Vec<SettingChange> {
    let (old, mut new) = (json!(from).as_object().cloned(), json!(to));
    let changes = old.into_iter().flatten().map(|(name, from)| {
        let to = new[&name].take();
        SettingChange { name, from, to }
    });
    changes.filter(|change| change.from != change.to).collect()
}

/// Distinguishes a field that is `null` from one that is omitted.
pub(super) fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// The combinations of methods that satisfy each level. Always send the complete table.
#[derive(Deserialize, JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct AcrRequest {
    /// A session reaches `aal2` if it has all the methods in any one of these lists.
    aal2: Vec<Vec<String>>,
    /// A session reaches `aal3` if it has all the methods in any one of these lists.
    aal3: Vec<Vec<String>>,
}

impl DeclaredPolicy {
    /// Returns the schema of each setting, keyed by name.
    pub fn schemas(generator: &mut SchemaGenerator) -> Map<String, Value> {
        let schema = |setting: &Setting| {
            let mut schema = match (&setting.number, setting.name) {
                (Some(number), _) => number_schema(number),
                (None, "refresh_by_expired_jwt") => generator.subschema_for::<Exchange>().into(),
                (None, "sessions_per_user_mode") => generator.subschema_for::<LimitName>().into(),
                (None, "jwt_alg") => generator.subschema_for::<AlgName>().into(),
                (None, "jwt_typ") => generator.subschema_for::<TypName>().into(),
                (None, "acr") => generator.subschema_for::<AcrRequest>().into(),
                (None, "issuer") => json!({"type": "string"}),
                (None, "audit_entries_max") => {
                    json!({"type": "integer", "format": "uint64", "minimum": 0, "maximum": AUDIT_ENTRIES_MAX})
                }
                (None, _) => json!({"type": "boolean"}),
            };
            schema["description"] = json!(setting.help);
            (setting.name.to_owned(), schema)
        };
        SETTINGS.iter().chain(EXTRA_SETTINGS).map(schema).collect()
    }
}

impl JsonSchema for DeclaredPolicy {
    fn schema_name() -> Cow<'static, str> {
        "DeclaredPolicy".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut properties = Self::schemas(generator);
        let presets = json!({"type": "string", "enum": ["aal1", "aal2", "aal3"], "description": "A named set of session lifetimes."});
        properties.insert("preset".to_owned(), presets);
        json_schema!({
            "type": "object",
            "description": "The settings to change. Omitted settings are left unchanged. `null` is allowed only where it means \"none\".",
            "properties": properties,
            "additionalProperties": false,
        })
    }
}

fn number_schema(number: &NumberSetting) -> Value {
    let min = *number.range.start();
    let max = *number.range.end();
    let mut schema = json!({"type": "integer", "format": "uint64", "minimum": min});
    if max < u64::MAX {
        schema["maximum"] = json!(max);
    }
    if number.is_nullable {
        schema["type"] = json!(["integer", "null"]);
    }
    schema
}
