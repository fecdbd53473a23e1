//! Policy settings, as specified in a configuration file or request and as returned by the API.

use super::enums::{AlgName, Exchange, LimitName};
use curfew_model::domain::{
    AcrTable, EXTRA_SETTINGS, NumberSetting, Policy, Preset, SETTINGS, SessionLimit, find_setting,
};
use schemars::{JsonSchema, SchemaGenerator};
use serde::de::{Error, MapAccess};
use serde::ser::{SerializeMap, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The names of all settings, for error messages.
pub(super) static NAMES: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    ["preset"]
        .into_iter()
        .chain(SETTINGS.iter().map(|setting| setting.name))
        .collect()
});

/// The settings that a preset replaces.
pub(crate) const PRESET_SETTINGS: [&str; 5] = [
    "session_ttl_seconds",
    "session_ttl_max_seconds",
    "session_max_age_seconds",
    "idle_timeout_seconds",
    "idle_timeout_max_seconds",
];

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
    ///
    /// # Errors
    /// Fails if the setting is unknown or its value has the wrong type.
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
                    .ok_or_else(|| A::Error::unknown_field(name, &NAMES))?;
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
    #[must_use]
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
    #[must_use]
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
        Policy {
            refresh_by_expired_jwt: self
                .refresh_by_expired_jwt
                .map_or(policy.refresh_by_expired_jwt, Into::into),
            rotate_on_reauthentication: self
                .rotate_on_reauthentication
                .unwrap_or(policy.rotate_on_reauthentication),
            jwt_alg: self.jwt_alg.map_or(policy.jwt_alg, Into::into),
            acr: self.acr.clone().unwrap_or_else(|| policy.acr.clone()),
            ..policy
        }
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

/// Serializes a policy as a map of its settings.
pub(super) struct SettingsView<'a>(pub(super) &'a Policy);

impl SettingsView<'_> {
    /// Writes the settings to `map` in the order of [`SETTINGS`].
    pub(super) fn write_to<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let policy = self.0;
        let limit_mode = |limit: SessionLimit| LimitName::from(limit.mode);
        for setting in SETTINGS {
            let name = setting.name;
            match (&setting.number, name) {
                (Some(number), _) => map.serialize_entry(name, &(number.get)(policy)),
                (None, "refresh_by_expired_jwt") => {
                    map.serialize_entry(name, &Exchange::from(policy.refresh_by_expired_jwt))
                }
                (None, "rotate_on_reauthentication") => {
                    map.serialize_entry(name, &policy.rotate_on_reauthentication)
                }
                (None, "sessions_per_user_mode") => {
                    let mode = policy.sessions_per_user.map(limit_mode);
                    map.serialize_entry(name, &mode.unwrap_or(LimitName::EvictOldest))
                }
                (None, "jwt_alg") => map.serialize_entry(name, &AlgName::from(policy.jwt_alg)),
                (None, "acr") => map.serialize_entry(name, &policy.acr),
                (None, other) => unreachable!("unhandled setting {other}"),
            }?;
        }
        Ok(())
    }
}

impl Serialize for SettingsView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        self.write_to(&mut map)?;
        map.end()
    }
}

/// The available policy settings, for clients that display or change them.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SettingList {
    pub settings: Vec<SettingView>,
}

/// A setting, without its value.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SettingShape")]
pub struct SettingView {
    pub name: String,
    /// A description of the setting.
    pub help: String,
    /// The unit, if the setting is a number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The lowest allowed value. Included only with `maximum`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minimum: Option<u64>,
    /// The highest allowed value. Omitted unless the setting is a number with an upper limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maximum: Option<u64>,
    /// Whether the setting can be `null`.
    pub nullable: bool,
}

impl SettingList {
    /// Returns all settings in display order.
    pub(super) fn all() -> Self {
        let describe = |setting: &'static curfew_model::domain::Setting| {
            let number = setting.number.as_ref();
            let bounds = number
                .map(|number| &number.range)
                .filter(|range| *range.end() < u64::MAX);
            SettingView {
                name: setting.name.to_owned(),
                help: setting.help.to_owned(),
                unit: number.map(|number| number.unit.name()).map(str::to_owned),
                minimum: bounds.map(|range| *range.start()),
                maximum: bounds.map(|range| *range.end()),
                nullable: number.is_some_and(|number| number.is_nullable),
            }
        };
        Self {
            settings: SETTINGS
                .iter()
                .chain(EXTRA_SETTINGS)
                .map(describe)
                .collect(),
        }
    }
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

/// Returns the schema of each setting, keyed by name.
pub(super) fn setting_schemas(generator: &mut SchemaGenerator) -> Map<String, Value> {
    let schema = |setting: &curfew_model::domain::Setting| {
        let mut schema = match (&setting.number, setting.name) {
            (Some(number), _) => number_schema(number),
            (None, "refresh_by_expired_jwt") => generator.subschema_for::<Exchange>().to_value(),
            (None, "sessions_per_user_mode") => generator.subschema_for::<LimitName>().to_value(),
            (None, "jwt_alg") => generator.subschema_for::<AlgName>().to_value(),
            (None, "acr") => generator.subschema_for::<AcrRequest>().to_value(),
            (None, _) => json!({"type": "boolean"}),
        };
        schema["description"] = json!(setting.help);
        (setting.name.to_owned(), schema)
    };
    SETTINGS.iter().map(schema).collect()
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
