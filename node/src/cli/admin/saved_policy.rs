//! Completes a policy that an earlier release saved. Such a file can't turn off the settings that
//! were added later, although restoring it must restore that release's behavior.

use curfew_model::domain::{Policy, SETTINGS, find_setting};
use serde_json::{Map, Value};

/// The settings that each release added, newest first. Their defaults leave them without effect.
const LATER_SETTINGS: [&[&str]; 3] = [
    &["session_max_age_seconds", "voters", "replace_after_seconds"],
    &["audit_retention_seconds"],
    &[
        "session_data_max_bytes",
        "visitor_ttl_seconds",
        "visitors_max",
        "data_total_max_bytes",
    ],
];

/// Whether `settings` is a complete policy that lacks what the newest releases added.
pub(super) fn is_from_earlier_release(settings: &Map<String, Value>) -> bool {
    let is_later = |name| LATER_SETTINGS.iter().any(|names| names.contains(&name));
    missing_settings(settings).next().is_some()
        && !settings.contains_key("preset")
        && SETTINGS
            .iter()
            .all(|setting| is_later(setting.name) || settings.contains_key(setting.name))
}

/// Adds the default of each later setting that the cluster's `current` policy has.
pub(super) fn add_later_settings(settings: &mut Map<String, Value>, current: &Map<String, Value>) {
    let missing: Vec<_> = missing_settings(settings).collect();
    for name in missing
        .into_iter()
        .filter(|name| current.contains_key(*name))
    {
        let number = find_setting(name).and_then(|setting| setting.number.as_ref());
        let default = number.and_then(|number| (number.get)(&Policy::default()));
        settings.insert(name.to_owned(), default.into());
    }
}

fn missing_settings(settings: &Map<String, Value>) -> impl Iterator<Item = &'static str> {
    let is_missing = |names: &&[&str]| !names.iter().any(|name| settings.contains_key(*name));
    LATER_SETTINGS
        .into_iter()
        .take_while(is_missing)
        .flatten()
        .copied()
}
