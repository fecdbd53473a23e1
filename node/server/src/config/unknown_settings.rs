//! Reports all unknown settings at once, each with the most similar valid name.

use super::Config;
use super::error::SettingProblem;
use figment::providers::Serialized;
use figment::value::{Dict, Value};
use figment::{Figment, Profile, Provider as _};

/// Limits the output if the file belongs to a different program altogether.
const PROBLEMS_MAX: usize = 20;
/// Longer names get no spelling suggestion.
const NAME_MAX_BYTES: usize = 64;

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
                let unknown = section.keys().filter(|key| !settings.contains_key(*key));
                problems.extend(unknown.map(|key| problem(name, key, &names(settings))));
            }
            // Deserialization reports a known section that is not a table.
            _ => {}
        }
    }
    problems.truncate(PROBLEMS_MAX);
    problems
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
        .map(|candidate| (edit_distance(&name, candidate), *candidate))
        .min()?;
    (best.0 <= 1 + name.len() / 5).then_some(best.1)
}

fn normalize(name: &str) -> String {
    name.trim().to_ascii_lowercase().replace('-', "_")
}

/// Returns the Levenshtein distance between two strings.
fn edit_distance(from: &str, to: &str) -> usize {
    let to: Vec<char> = to.chars().collect();
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (i, a) in from.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, b) in to.iter().enumerate() {
            let substitution_cost = diagonal + usize::from(a != *b);
            diagonal = row[j + 1];
            row[j + 1] = substitution_cost.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_edit_distance() {
        for (from, to, expected) in [
            ("", "abc", 3),
            ("listen", "listen", 0),
            ("listn", "listen", 1),
            ("kitten", "sitting", 3),
            ("abc", "", 3),
        ] {
            assert_eq!(edit_distance(from, to), expected, "{from} {to}");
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
