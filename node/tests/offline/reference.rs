//! Checks the files in `configs/`. Every setting must be documented with its default value and
//! environment variable.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use curfew_model::command::PeriodicTask;
use curfew_model::domain::{SETTINGS, SETTINGS_BESIDE};
use curfew_server::config::{Config, Flags};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

fn configs() -> PathBuf {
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
struct ReferenceLine {
    key: String,
    line: usize,
    live: bool,
    prose: String,
}

fn entries(text: &str) -> Vec<ReferenceLine> {
    let (mut section, mut prose, mut entries) = (String::new(), String::new(), Vec::new());
    for (line, content) in text.lines().enumerate() {
        let bare = content.strip_prefix("# ").unwrap_or(content);
        let key = bare.split_once(" = ").map(|(key, _)| key).filter(|key| {
            key.bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
        });
        if let Some(name) = content
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
        {
            section = name.to_owned();
        } else if let Some(key) = key {
            entries.push(ReferenceLine {
                key: format!("{section}.{key}"),
                line,
                live: bare == content,
                prose: std::mem::take(&mut prose),
            });
        } else if content.starts_with('#') {
            prose.push_str(content);
        } else {
            prose.clear();
        }
    }
    entries
}

/// Maps each setting to whether it has a fixed default. The default for `workers` depends on the
/// core count.
fn keys() -> BTreeMap<String, bool> {
    let all = serde_json::to_value(Config::default()).unwrap();
    let sections = all.as_object().unwrap().iter();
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
fn reference_has_the_default_values() {
    assert_eq!(load(configs().join("reference.toml")), Config::default());
}

#[test]
fn workers_follow_the_cores() {
    let (config, workers) = (
        Config::default(),
        curfew_platform::open_files::default_workers(),
    );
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
    let text = std::fs::read_to_string(configs().join("reference.toml")).unwrap();
    let keys = keys();
    let mut seen = BTreeSet::new();
    for entry in entries(&text) {
        assert!(
            seen.insert(entry.key.clone()),
            "{} is there twice",
            entry.key
        );
        let has_default = keys
            .get(&entry.key)
            .unwrap_or_else(|| panic!("{} is no setting", entry.key));
        assert_eq!(
            entry.live, *has_default,
            "{}: commented out is what has no default, and only that",
            entry.key
        );
        let variable = format!(
            "Environment: CURFEW__{}",
            entry.key.to_uppercase().replace('.', "__")
        );
        let (prose, named) = entry
            .prose
            .split_once("Environment:")
            .unwrap_or_else(|| panic!("{} lacks its environment variable", entry.key));
        assert!(
            format!("Environment:{named}").starts_with(&variable),
            "{} does not name {variable}",
            entry.key
        );
        assert!(prose.len() > 10, "{} lacks prose", entry.key);
        assert!(
            entry.live || prose.contains("Default:"),
            "{} does not say what holds without it",
            entry.key
        );
    }
    assert_eq!(
        seen,
        keys.into_keys().collect(),
        "the keys of the reference and of the settings"
    );
}

#[test]
fn every_example_of_the_reference_loads() {
    let text = std::fs::read_to_string(configs().join("reference.toml")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let examples: Vec<_> = entries(&text)
        .into_iter()
        .filter(|entry| !entry.live)
        .collect();
    // A certificate and its key must be set together.
    let pair = |key: &str| key.replace("private_key_file", "certificate_file");
    let needs = |key: &str, other: &str| {
        pair(key) == pair(other) || (key, other) == ("sentinel.listen", "redis.listen")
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
fn example_nodes_differ_only_where_they_must() {
    let nodes: Vec<_> = (1..=3)
        .map(|n| load(configs().join(format!("three/node-{n}.toml"))))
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
fn every_policy_setting_is_described_with_its_bounds() {
    let read = |path| std::fs::read_to_string(configs().join(path)).unwrap();
    let (file, page) = (read("reference.toml"), read("../docs/reference/policy.md"));
    for setting in SETTINGS.iter().chain(SETTINGS_BESIDE) {
        let variable = format!("CURFEW__POLICY__{}\n", setting.name.to_uppercase());
        let in_file = file.split("\n\n").find(|part| part.contains(&variable));
        // Some settings cannot be set in the configuration file.
        let item = format!("| `{}` |", setting.name);
        let row = in_file
            .or_else(|| page.lines().find(|line| line.starts_with(&item)))
            .unwrap_or_else(|| panic!("configs/reference.toml lacks {}", setting.name));
        let bounds = setting.number.as_ref().map(|number| &number.range);
        if let Some(bounds) = bounds.filter(|bounds| *bounds.end() < u64::MAX) {
            let named = [bounds.start(), bounds.end()].map(u64::to_string);
            assert!(
                row.contains(&named[1])
                    && (row.contains(&named[0]) || row.contains("key_lead_seconds to")),
                "{row} does not say {named:?}"
            );
        }
    }
}

#[test]
fn references_name_every_periodic_task() {
    let read = |path| std::fs::read_to_string(configs().join(path)).unwrap();
    let page = read("../docs/reference/command-line.md");
    let settings = entries(&read("reference.toml"));
    let setting = settings.iter().find(|it| it.key == "node.disabled_tasks");
    for name in PeriodicTask::ALL.iter().map(|task| task.name()) {
        assert!(page.contains(&format!("| `{name}` |")), "{name}");
        assert!(setting.unwrap().prose.contains(name), "{name}");
    }
}
