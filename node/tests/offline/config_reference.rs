//! Checks the files in `configs/`. Every setting must be documented with its default value and
//! environment variable.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use curfew_model::command::PeriodicTask;
use curfew_model::domain::{EXTRA_SETTINGS, SETTINGS};
use curfew_server::config::{Config, Flags};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

fn configs_dir() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../configs")
}

fn load(path: PathBuf) -> Config {
    let flags = Flags {
        config: Some(path),
        ..Flags::default()
    };
    Config::load(&flags).unwrap_or_else(|error| panic!("{error}"))
}

/// A `key = value` line in `reference.toml`, which may be commented out.
struct ReferenceEntry {
    key: String,
    line: usize,
    is_active: bool,
    comment: String,
}

fn parse_entries(text: &str) -> Vec<ReferenceEntry> {
    let mut section = String::new();
    let mut comment = String::new();
    let mut entries = Vec::new();
    for (line, content) in text.lines().enumerate() {
        let uncommented = content.strip_prefix("# ").unwrap_or(content);
        let key = uncommented
            .split_once(" = ")
            .map(|(key, _)| key)
            .filter(|key| {
                key.bytes()
                    .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
            });
        if let Some(name) = content
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
        {
            section = name.to_owned();
        } else if let Some(key) = key {
            entries.push(ReferenceEntry {
                key: format!("{section}.{key}"),
                line,
                is_active: uncommented == content,
                comment: std::mem::take(&mut comment),
            });
        } else if content.starts_with('#') {
            comment.push_str(content);
        } else {
            comment.clear();
        }
    }
    entries
}

/// Maps each setting to whether it has a fixed default. The default for `workers` depends on the
/// core count.
fn setting_keys() -> BTreeMap<String, bool> {
    let defaults = serde_json::to_value(Config::default()).unwrap();
    let sections = defaults.as_object().unwrap().iter();
    sections
        .flat_map(|(section, body)| {
            body.as_object().unwrap().iter().map(move |(key, value)| {
                (
                    format!("{section}.{key}"),
                    !value.is_null() && key != "workers",
                )
            })
        })
        .collect()
}

#[test]
fn reference_config_matches_defaults() {
    assert_eq!(
        load(configs_dir().join("reference.toml")),
        Config::default()
    );
}

#[test]
fn default_worker_count_is_based_on_cores() {
    let config = Config::default();
    let workers = curfew_platform::open_files::default_workers();
    assert_eq!(
        [
            config.api.workers,
            config.redis.workers,
            config.actors.workers
        ],
        [workers; 3]
    );
}

#[test]
fn reference_documents_every_key_once() {
    let text = std::fs::read_to_string(configs_dir().join("reference.toml")).unwrap();
    let keys = setting_keys();
    let mut seen = BTreeSet::new();
    for entry in parse_entries(&text) {
        assert!(
            seen.insert(entry.key.clone()),
            "{} is listed twice",
            entry.key
        );
        let has_default = keys
            .get(&entry.key)
            .unwrap_or_else(|| panic!("{} is not a setting", entry.key));
        assert_eq!(
            entry.is_active, *has_default,
            "{}: must be commented out if and only if it has no default",
            entry.key
        );
        let variable = format!(
            "Environment: CURFEW__{}",
            entry.key.to_uppercase().replace('.', "__")
        );
        let (description, documented_variable) = entry
            .comment
            .split_once("Environment:")
            .unwrap_or_else(|| panic!("{} lacks its environment variable", entry.key));
        assert!(
            format!("Environment:{documented_variable}").starts_with(&variable),
            "{} does not mention {variable}",
            entry.key
        );
        assert!(description.len() > 10, "{} lacks a description", entry.key);
        assert!(
            entry.is_active || description.contains("Default:"),
            "{} does not describe its default behavior",
            entry.key
        );
    }
    assert_eq!(
        seen,
        keys.into_keys().collect(),
        "the reference must list every setting"
    );
}

#[test]
fn examples_load_when_uncommented() {
    let text = std::fs::read_to_string(configs_dir().join("reference.toml")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let examples: Vec<_> = parse_entries(&text)
        .into_iter()
        .filter(|entry| !entry.is_active)
        .collect();
    // A certificate and its key must be set together.
    let normalize = |key: &str| key.replace("private_key_file", "certificate_file");
    let needs = |key: &str, other: &str| {
        normalize(key) == normalize(other) || (key, other) == ("sentinel.listen", "redis.listen")
    };
    for entry in &examples {
        let lines: Vec<_> = examples
            .iter()
            .filter(|other| needs(&entry.key, &other.key))
            .map(|other| other.line)
            .collect();
        let uncommented = text.lines().enumerate().map(|(line, content)| {
            if lines.contains(&line) {
                &content[2..]
            } else {
                content
            }
        });
        let path = dir.path().join(format!("{}.toml", entry.key));
        std::fs::write(&path, uncommented.collect::<Vec<_>>().join("\n")).unwrap();
        // On a machine with the right core count, the `workers` example equals the default.
        if let Some(section) = entry.key.strip_suffix(".workers") {
            let loaded = serde_json::to_value(load(path)).unwrap();
            assert_eq!(loaded[section]["workers"], 3, "{}", entry.key);
            continue;
        }
        assert_ne!(
            load(path),
            Config::default(),
            "{} changes nothing",
            entry.key
        );
    }
}

#[test]
fn three_node_example_configs_are_consistent() {
    let nodes: Vec<_> = (1..=3)
        .map(|n| load(configs_dir().join(format!("three/node-{n}.toml"))))
        .collect();
    for (n, node) in (1u64..).zip(&nodes) {
        assert_eq!(node.node.id, n);
        assert_eq!(
            node.cluster, nodes[0].cluster,
            "all nodes have the same list"
        );
        assert_eq!(node.policy, nodes[0].policy);
        let ports = [node.api.listen, node.admin.listen, node.peer_listen()]
            .map(|listen| u64::from(listen.0.port()));
        assert_eq!(ports, [7400 + 10 * n, 7401 + 10 * n, 7402 + 10 * n]);
        assert_eq!(node.peer_address().as_str(), node.peer_listen().to_string());
        assert_eq!(node.api_address().as_str(), node.api.listen.to_string());
    }
}

#[test]
fn every_policy_setting_is_documented_with_its_bounds() {
    let read = |path| std::fs::read_to_string(configs_dir().join(path)).unwrap();
    let file = read("reference.toml");
    let page = read("../docs/reference/policy.md");
    for setting in SETTINGS.iter().chain(EXTRA_SETTINGS) {
        let variable = format!("CURFEW__POLICY__{}\n", setting.name.to_uppercase());
        let in_file = file.split("\n\n").find(|part| part.contains(&variable));
        // Some settings cannot be set in the configuration file.
        let row_prefix = format!("| `{}` |", setting.name);
        let row = in_file
            .or_else(|| page.lines().find(|line| line.starts_with(&row_prefix)))
            .unwrap_or_else(|| panic!("configs/reference.toml lacks {}", setting.name));
        let bounds = setting.number.as_ref().map(|number| &number.range);
        if let Some(bounds) = bounds.filter(|bounds| *bounds.end() < u64::MAX) {
            let limits = [bounds.start(), bounds.end()].map(u64::to_string);
            assert!(
                row.contains(&limits[1])
                    && (row.contains(&limits[0]) || row.contains("key_lead_seconds to")),
                "{row} does not mention {limits:?}"
            );
        }
    }
}

#[test]
fn every_periodic_task_is_documented() {
    let read = |path| std::fs::read_to_string(configs_dir().join(path)).unwrap();
    let page = read("../docs/reference/tasks.md");
    let settings = parse_entries(&read("reference.toml"));
    let setting = settings
        .iter()
        .find(|entry| entry.key == "node.disabled_tasks");
    for name in PeriodicTask::ALL.iter().map(|task| task.name()) {
        assert!(page.contains(&format!("| `{name}` |")), "{name}");
        assert!(setting.unwrap().comment.contains(name), "{name}");
    }
}
