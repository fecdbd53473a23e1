//! `[policy]`: the initial policy of a new cluster. Once the cluster has formed, only the
//! replicated policy applies.

use curfew_model::domain::{Policy, Preset, SETTINGS, find_setting};
use curfew_service::configuration::{AlgName, Exchange, LimitName, PolicyOverrides, diff_settings};
use curfew_state::State;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::Value;
use std::fmt;

/// `[policy]`: a preset and its overrides, and the names of the settings that the operator set.
#[derive(Clone, Debug)]
pub struct PolicySettings(pub PolicyOverrides, Vec<String>);

impl PartialEq for PolicySettings {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Default for PolicySettings {
    /// Sets every value that has a default independent of the preset.
    fn default() -> Self {
        let policy = Policy::from_preset(Preset::Aal1);
        let aal2_policy = Policy::from_preset(Preset::Aal2);
        let mut settings = PolicyOverrides::default();
        settings.preset = Some(Preset::Aal1);
        settings.refresh_by_expired_jwt = Some(Exchange::from(policy.refresh_by_expired_jwt));
        settings.rotate_on_reauthentication = Some(policy.rotate_on_reauthentication);
        settings.sessions_per_user_mode = Some(LimitName::EvictOldest);
        settings.jwt_alg = Some(AlgName::from(policy.jwt_alg));
        settings.acr = Some(policy.acr.clone());
        for setting in SETTINGS {
            let Some(number) = &setting.number else {
                continue;
            };
            let value = (number.get)(&policy);
            if value.is_some() && value == (number.get)(&aal2_policy) {
                settings.set_number(setting.name, value);
            }
        }
        Self(settings, Vec::new())
    }
}

fn is_numeric_setting(name: &str) -> bool {
    find_setting(name).is_some_and(|setting| setting.number.is_some())
}

impl PolicySettings {
    /// Returns the explicit settings that differ from the cluster's, as shell arguments for
    /// `curfew policy set`.
    pub(super) fn ignored_settings(&self, issuer: Option<&str>, state: &State) -> Vec<String> {
        let Some(current_issuer) = state.issuer() else {
            return Vec::new();
        };
        let changes =
            diff_settings(&(&**state.policy()).into(), &(&self.policy()).into()).into_iter();
        let arguments = changes
            .filter(|change| self.1.contains(&change.name))
            .map(|change| match change.to {
                Value::String(text) => format!("{}={text}", change.name),
                Value::Object(_) => format!(
                    "{}='{}'",
                    change.name,
                    change.to.to_string().replace('\'', "\\u0027")
                ),
                value => format!("{}={value}", change.name),
            });
        let issuer = issuer.filter(|issuer| *issuer != current_issuer);
        arguments
            .chain(issuer.map(|issuer| format!("issuer={issuer}")))
            .collect()
    }

    /// Records which settings are explicit. A preset stands for the settings that it determines.
    pub(super) fn mark_explicit(&mut self, is_explicit: impl Fn(&str) -> bool) {
        let names = SETTINGS.iter().map(|setting| setting.name);
        self.1 = names
            .filter(|name| is_explicit(name))
            .map(str::to_owned)
            .collect();
        if is_explicit("preset") {
            let [weakest, strictest] = [Preset::Aal1, Preset::Aal3].map(Policy::from_preset);
            self.1.extend(
                diff_settings(&(&weakest).into(), &(&strictest).into())
                    .into_iter()
                    .map(|change| change.name),
            );
        }
    }

    pub fn preset(&self) -> Preset {
        self.0.preset.unwrap_or_default()
    }

    pub fn policy(&self) -> Policy {
        self.0.apply_to(&Policy::default())
    }
}

impl<'de> Deserialize<'de> for PolicySettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PolicyVisitor;
        impl<'de> Visitor<'de> for PolicyVisitor {
            type Value = PolicySettings;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a table of settings")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<PolicySettings, A::Error> {
                let mut settings = PolicySettings::default();
                while let Some(name) = map.next_key::<String>()? {
                    if is_numeric_setting(&name) {
                        // The defaults layer uses `None` for values that come from the preset.
                        if let Some(value) = map.next_value()? {
                            settings.0.set_number(&name, Some(value));
                        }
                    } else {
                        settings.0.deserialize_setting(&name, &mut map)?;
                    }
                }
                Ok(settings)
            }
        }
        deserializer.deserialize_map(PolicyVisitor)
    }
}

impl Serialize for PolicySettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("preset", &self.preset())?;
        for setting in SETTINGS {
            let name = setting.name;
            match name {
                "refresh_by_expired_jwt" => {
                    map.serialize_entry(name, &self.0.refresh_by_expired_jwt)
                }
                "rotate_on_reauthentication" => {
                    map.serialize_entry(name, &self.0.rotate_on_reauthentication)
                }
                "sessions_per_user_mode" => {
                    map.serialize_entry(name, &self.0.sessions_per_user_mode)
                }
                "jwt_alg" => map.serialize_entry(name, &self.0.jwt_alg),
                "acr" => map.serialize_entry(name, &self.0.acr),
                number => map.serialize_entry(name, &self.0.number(number).flatten()),
            }?;
        }
        map.end()
    }
}
