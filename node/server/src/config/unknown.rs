//! Reports all unknown settings at once, each with the most similar valid name.

use super::Config;
use super::error::SettingProblem;
use figment::providers::Serialized;
use figment::value::{Dict, Value};
use figment::{Figment, Profile, Provider as _};

/// Limits the output if the file belongs to a different program altogether.
const TOLD_MAX: usize = 20;
/// Longer names get no spelling suggestion.
const NAME_MAX_BYTES: usize = 64;

/// Returns a problem for each unknown section or setting. `key_source` describes where a key was
/// set.
pub(super) fn problems(
    layers: &Figment,
    source_of: &dyn Fn(&str) -> String,
) -> Vec<SettingProblem> {
    let known = values(&Figment::from(Serialized::defaults(Config::default())));
    let given = values(layers);
    let problem = |section: &str, name: &str, allowed: &[&str]| {
        let key = if section.is_empty() {
            name.to_owned()
        } else {
            format!("{section}.{name}")
        };
        SettingProblem {
            key: section.to_owned(),
            source: source_of(&key),
            message: describe(name, allowed),
        }
    };
    let mut found = Vec::new();
    for (name, value) in &given {
        match (known.get(name), value) {
            (None, _) => found.push(problem("", name, &names(&known))),
            (Some(Value::Dict(_, settings)), Value::Dict(_, section)) => {
                let unknown = section.keys().filter(|key| !settings.contains_key(*key));
                found.extend(unknown.map(|key| problem(name, key, &names(settings))));
            }
            // Deserialization reports a known section that is not a table.
            _ => {}
        }
    }
    found.truncate(TOLD_MAX);
    found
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
    let meant = nearest(name, allowed)
        .map(str::to_owned)
        .or_else(|| in_other_sections(name));
    let hint = meant
        .map(|meant| format!("Did you mean {meant}? "))
        .unwrap_or_default();
    format!(
        "unknown setting `{name}`. {hint}Valid names: {}",
        allowed.join(", ")
    )
}

/// Suggests settings with the same name in other sections.
fn in_other_sections(name: &str) -> Option<String> {
    let known = values(&Figment::from(Serialized::defaults(Config::default())));
    let name = normalize(name);
    let has_it = |value: &Value| {
        value
            .as_dict()
            .is_some_and(|settings| settings.contains_key(&name))
    };
    let found: Vec<_> = known
        .iter()
        .filter(|(_, value)| has_it(value))
        .map(|(section, _)| format!("{section}.{name}"))
        .collect();
    (!found.is_empty()).then(|| found.join(" or "))
}

fn nearest<'a>(name: &str, allowed: &[&'a str]) -> Option<&'a str> {
    if name.len() > NAME_MAX_BYTES {
        return None;
    }
    let name = normalize(name);
    let near = allowed.iter().map(|one| (edits(&name, one), *one)).min()?;
    (near.0 <= 1 + name.len() / 5).then_some(near.1)
}

fn normalize(name: &str) -> String {
    name.trim().to_ascii_lowercase().replace('-', "_")
}

/// Returns the Levenshtein distance between two strings.
fn edits(from: &str, to: &str) -> usize {
    let to: Vec<char> = to.chars().collect();
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (above, a) in from.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], above + 1);
        for (at, b) in to.iter().enumerate() {
            let exchanged = diagonal + usize::from(a != *b);
            diagonal = row[at + 1];
            row[at + 1] = exchanged.min(diagonal + 1).min(row[at] + 1);
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_are_counted() {
        for (from, to, expected) in [
            ("", "abc", 3),
            ("listen", "listen", 0),
            ("listn", "listen", 1),
            ("kitten", "sitting", 3),
            ("abc", "", 3),
        ] {
            assert_eq!(edits(from, to), expected, "{from} {to}");
        }
    }

    #[test]
    fn only_a_near_name_is_proposed() {
        assert_eq!(nearest("Data-Dir", &["id", "data_dir"]), Some("data_dir"));
        assert_eq!(nearest("colour", &["id", "data_dir"]), None);
        assert_eq!(nearest(&"x".repeat(1_000_000), &["id"]), None);
    }
}
