//! Checks that the alerts, dashboard, and reference docs match the node's metrics and findings.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use crate::links::has_heading;
use curfew_telemetry::names::{self, Metric, MetricKind};
use serde_json::Value;
use std::collections::BTreeSet;
use test_support::repository::root;

/// Labels that Prometheus itself adds to series, histogram buckets, and alerts.
const LABELS_OF_PROMETHEUS: &[&str] = &["instance", "job", "le", "alertname"];

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Looks up a metric by series name, taking histogram suffixes into account.
fn metric(name: &str) -> Option<&'static Metric> {
    let is_series_of = |histogram: &Metric| {
        ["_bucket", "_sum", "_count"]
            .iter()
            .any(|end| name.strip_suffix(end) == Some(histogram.name))
    };
    names::ALL.iter().find(|metric| {
        if metric.kind == MetricKind::Histogram {
            is_series_of(metric)
        } else {
            metric.name == name
        }
    })
}

fn is_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// Extracts the label names from the rest of a selector, such as
/// `route="/{id}", status=~"5.."} > 0`.
fn labels(selector: &str) -> Vec<&str> {
    let mut labels = Vec::new();
    for outside in selector.split('"').step_by(2) {
        let (text, ends) = outside
            .split_once('}')
            .map_or((outside, false), |(text, _)| (text, true));
        labels.extend(
            Some(text.trim_matches(|letter| !is_name(letter))).filter(|label| !label.is_empty()),
        );
        if ends {
            break;
        }
    }
    labels
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Vec<&'a str> {
    text.split(start)
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(end)?.0))
        .collect()
}

/// Returns the metrics and labels that no node exports. `text` is a PromQL expression along with
/// its message templates.
fn unknown(text: &str) -> Vec<String> {
    let (mut unknown, mut known_labels) = (
        Vec::new(),
        BTreeSet::from_iter(LABELS_OF_PROMETHEUS.iter().copied()),
    );
    for (at, _) in text
        .match_indices("curfew_")
        .filter(|(at, _)| !text[..*at].ends_with(is_name))
    {
        let (name, rest) = text[at..].split_at(
            text[at..]
                .find(|letter| !is_name(letter))
                .unwrap_or(text.len() - at),
        );
        let Some(metric) = metric(name) else {
            unknown.push(name.to_owned());
            continue;
        };
        known_labels.extend(metric.labels);
        let named = rest.strip_prefix('{').map(labels).unwrap_or_default();
        let wrong = named.into_iter().filter(|label| {
            !metric.labels.contains(label) && !LABELS_OF_PROMETHEUS.contains(label)
        });
        unknown.extend(wrong.map(|label| format!("{name}{{{label}}}")));
    }
    let grouped = between(text, "by (", ")")
        .into_iter()
        .flat_map(|list| list.split(','))
        .map(str::trim);
    let shown = between(text, "{{", "}}")
        .into_iter()
        .map(|label| label.trim().trim_start_matches("$labels."))
        .filter(|label| !label.starts_with('$'));
    unknown.extend(
        grouped
            .chain(shown)
            .filter(|label| !known_labels.contains(label))
            .map(str::to_owned),
    );
    unknown
}

fn targets() -> Vec<Value> {
    let dashboard: Value =
        serde_json::from_str(&read("configs/monitoring/dashboard.json")).unwrap();
    dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|panel| panel["targets"].as_array().cloned())
        .flatten()
        .collect()
}

#[test]
fn unknown_metrics_and_labels_are_found() {
    for (text, expected) in [
        ("curfew_raft_fresh == 0 or my_curfew_metric", vec![]),
        (
            "sum by (le, route) (curfew_http_request_duration_seconds_bucket{route=\"/{id}\", method!=\"GET\"}) {{route}}",
            vec![],
        ),
        ("curfew_raft_fresh_total", vec!["curfew_raft_fresh_total"]),
        (
            "curfew_http_request_duration_seconds",
            vec!["curfew_http_request_duration_seconds"],
        ),
        (
            "curfew_raft_role{job=\"x\", rule=~\"leader\"}",
            vec!["curfew_raft_role{rule}"],
        ),
        (
            "max by (job, node) (curfew_raft_fresh) {{ $labels.listener }} {{ $value }}",
            vec!["node", "listener"],
        ),
    ] {
        assert_eq!(unknown(text), expected, "{text}");
    }
}

#[test]
fn rules_and_dashboard_use_existing_metrics() {
    let (rules, tests) = (
        read("configs/monitoring/alerts.yaml"),
        read("configs/monitoring/alerts-test.yaml"),
    );
    let dashboard = read("configs/monitoring/dashboard.json");
    let mut texts: Vec<String> = rules
        .split("- alert:")
        .chain(tests.lines())
        .map(str::to_owned)
        .collect();
    texts.extend(targets().iter().map(|target| {
        format!(
            "{} {}",
            target["expr"].as_str().unwrap(),
            target["legendFormat"].as_str().unwrap()
        )
    }));
    texts.extend(
        between(&dashboard, "label_values(", ")")
            .into_iter()
            .map(str::to_owned),
    );
    let unknown: BTreeSet<String> = texts.iter().flat_map(|text| unknown(text)).collect();
    assert!(
        unknown.is_empty(),
        "telemetry/names.rs does not have {unknown:?}"
    );
}

#[test]
fn every_alert_says_what_to_do() {
    let (rules, tests) = (
        read("configs/monitoring/alerts.yaml"),
        read("configs/monitoring/alerts-test.yaml"),
    );
    let rules: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(!rules.is_empty());
    for rule in rules {
        let value = |key: &str| {
            between(rule, key, "\n")
                .first()
                .copied()
                .unwrap_or_else(|| panic!("no {key} in {rule}"))
                .trim()
        };
        let name = rule.lines().next().unwrap();
        assert!(
            ["{severity: critical}", "{severity: warning}"].contains(&value(" labels:")),
            "{name}"
        );
        assert!(
            !value(" for:").is_empty() && value(" summary:").ends_with(".\""),
            "{name}"
        );
        let description = value(" description:");
        assert!(
            description.ends_with(".\"") && description.split('`').count() >= 3,
            "{name} names no command"
        );
        let (file, section) = value(" runbook:").split_once('#').unwrap();
        let has_section = has_heading(&root().join(file), section);
        assert!(has_section, "{name}: {file} has no section #{section}");
        assert!(
            tests.contains(&format!("alertname: {name}\n")),
            "{name} is not in alerts-test.yaml"
        );
    }
}

#[test]
fn every_finding_is_documented_with_its_level() {
    let page = read("docs/reference/findings.md");
    let documented: Vec<_> = page
        .lines()
        .filter_map(|row| row.strip_prefix("| `")?.split_once("` | "))
        .map(|(name, rest)| (name, rest.split(' ').next().unwrap().to_owned()))
        .collect();
    let checks = curfew_http::types::Check::ALL.iter();
    let in_code: Vec<_> = checks
        .map(|check| (check.name(), format!("{:?}", check.level()).to_lowercase()))
        .collect();
    assert_eq!(documented, in_code);
}

#[test]
fn every_metric_is_documented_with_its_labels() {
    let page = read("docs/reference/metrics.md");
    let rows = page
        .lines()
        .filter_map(|row| row.strip_prefix("| `curfew_"));
    let names = rows.filter_map(|row| row.split('`').next());
    let documented: BTreeSet<String> = names.map(str::to_owned).collect();
    let name = |metric: &Metric| match metric.labels {
        [] => metric.name.replacen("curfew_", "", 1),
        labels => format!(
            "{}{{{}}}",
            metric.name.replacen("curfew_", "", 1),
            labels.join(",")
        ),
    };
    assert_eq!(documented, names::ALL.iter().map(name).collect());
}
