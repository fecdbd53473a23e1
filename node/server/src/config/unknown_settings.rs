//! Reports all unknown settings at once, each with the most similar valid name.

use super::Config;
use super::error::SettingProblem;
use figment::providers::Serialized;
use figment::value::{Dict, Value};
use figment::{Figment, Profile, Provider as _};
use std::ffi::OsString;

/// Limits the output if the file belongs to a different program altogether.
const PROBLEMS_MAX: usize = 20;
/// Longer names get no spelling suggestion.
const NAME_MAX_BYTES: usize = 64;
/// The clients' variables that have the same name as a setting.
const CLIENT_VARIABLES: [&str; 4] = [
    "CURFEW_AUDIENCE",
    "CURFEW_CA_FILE",
    "CURFEW_ISSUER",
    "CURFEW_KEY_FILE",
];

/// Returns a problem for each unknown section or setting. `key_source` describes where a key was
/// set.
pub(super) fn find_problems(
    layers: &Figment,
    key_source: &dyn Fn(&str) -> String,
) -> Vec<SettingProblem> {
    let known = values(&Figment::from(Serialized::defaults(Config::default())));
    let configured = values(layers);
    let problem = |section: &str, name: &str, allowed: &[&str]| {
        let key = if section.is_empty() {
            name.to_owned()
        } else {
            format!("{section}.{name}")
        };
        SettingProblem {
            key: section.to_owned(),
            source: key_source(&key),
            message: describe(name, allowed),
        }
    };
    let mut problems = Vec::new();
    for (name, value) in &configured {
        match (known.get(name), value) {
            (None, _) => problems.push(problem("", name, &names(&known))),
            (Some(Value::Dict(_, settings)), Value::Dict(_, section)) => {
                let unknown = section.keys().filter(|key| !settings.contains_key(key));
                problems.extend(unknown.map(|key| problem(name, key, &names(settings))));
            }
            // Deserialization reports a known section that is not a table.
            _ => {}
        }
    }
    problems.truncate(PROBLEMS_MAX);
    problems
}

/// Returns a warning for each environment variable that resembles a setting but has no effect. It
/// isn't an error, because Kubernetes and other tools also set variables that begin with `CURFEW_`.
pub fn variable_warnings(environment: impl Iterator<Item = (OsString, OsString)>) -> Vec<String> {
    let known = values(&Figment::from(Serialized::defaults(Config::default())));
    let mut settings = Vec::new();
    for (section, value) in &known {
        settings.extend(
            value
                .as_dict()
                .into_iter()
                .flat_map(names)
                .map(|name| (section, name)),
        );
    }
    let squash = |text: &str| text.replace(['_', '-', '.'], "").to_ascii_lowercase();
    environment
        .filter_map(|(variable, _)| {
            let variable = variable.into_string().ok()?;
            if variable.starts_with("CURFEW__") || CLIENT_VARIABLES.contains(&variable.as_str()) {
                return None;
            }
            let guess = squash(&variable).strip_prefix("curfew")?.to_owned();
            let distances = settings.iter().map(|(section, name)| {
                if guess == squash(name) {
                    (0, section, name)
                } else {
                    (
                        strsim::levenshtein(&guess, &squash(&format!("{section}{name}"))),
                        section,
                        name,
                    )
                }
            });
            let (distance, section, name) = distances.min()?;
            let meant = format!("CURFEW__{section}__{name}").to_ascii_uppercase();
            (distance <= guess.len() / 8).then(|| {
                format!("the environment variable {variable} is ignored. Did you mean {meant}?")
            })
        })
        .collect()
}

fn values(layers: &Figment) -> Dict {
    layers
        .data()
        .ok()
        .and_then(|mut profiles| profiles.remove(&Profile::Default))
        .unwrap_or_default()
}

fn names(dict: &Dict) -> Vec<&str> {
    dict.keys().map(String::as_str).collect()
}

/// Builds the error message for a name that is not in `allowed`.
pub(super) fn describe(name: &str, allowed: &[&str]) -> String {
    let suggestion = closest_match(name, allowed)
        .map(str::to_owned)
        .or_else(|| find_in_other_sections(name));
    let hint = suggestion
        .map(|suggestion| format!("Did you mean {suggestion}? "))
        .unwrap_or_default();
    format!(
        "unknown setting `{name}`. {hint}Valid names: {}",
        allowed.join(", ")
    )
}

/// Suggests settings with the same name in other sections.
fn find_in_other_sections(name: &str) -> Option<String> {
    let known = values(&Figment::from(Serialized::defaults(Config::default())));
    let name = normalize(name);
    let contains_name = |value: &Value| {
        value
            .as_dict()
            .is_some_and(|settings| settings.contains_key(&name))
    };
    let keys: Vec<_> = known
        .iter()
        .filter(|(_, value)| contains_name(value))
        .map(|(section, _)| format!("{section}.{name}"))
        .collect();
    (!keys.is_empty()).then(|| keys.join(" or "))
}

fn closest_match<'a>(name: &str, allowed: &[&'a str]) -> Option<&'a str> {
    if name.len() > NAME_MAX_BYTES {
        return None;
    }
    let name = normalize(name);
    let best = allowed
        .iter()
        .map(|candidate| (strsim::levenshtein(&name, candidate), *candidate))
        .min()?;
    (best.0 <= 1 + name.len() / 5).then_some(best.1)
}

fn normalize(name: &str) -> String {
    name.trim().to_ascii_lowercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_only_about_variables_that_resemble_a_setting() {
        let warnings = |name: &str| variable_warnings([(name.into(), "1".into())].into_iter());
        for name in [
            "CURFEW_NODE_DATA_DIR",
            "CURFEW_NODE__DATA_DIR",
            "curfew__node__data_dir",
            "CURFEW_DATA_DIR",
            "CURFEW_NODE_DATA_DIRS",
        ] {
            assert!(
                warnings(name)[0].ends_with("CURFEW__NODE__DATA_DIR?"),
                "{name}"
            );
        }
        let valid = "_NODE__DATA_DIR URL ADMIN_URL REDIS_URL API_KEY ROOT_KEY CLUSTER_SECRET CONFIG INVITATION ISSUER CA_FILE PORT SERVICE_HOST";
        for name in valid.split(' ') {
            assert_eq!(warnings(&format!("CURFEW_{name}")), [""; 0]);
        }
    }

    #[test]
    fn suggests_only_similar_names() {
        assert_eq!(
            closest_match("Data-Dir", &["id", "data_dir"]),
            Some("data_dir")
        );
        assert_eq!(closest_match("colour", &["id", "data_dir"]), None);
        assert_eq!(closest_match(&"x".repeat(1_000_000), &["id"]), None);
    }
}
