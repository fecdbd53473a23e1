//! Checks that the alerts and the dashboard match the node's metrics.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use crate::links::has_heading;
use curfew_telemetry::names::{self, Metric, MetricKind};
use serde_json::Value;
use std::collections::BTreeSet;
use test_support::repository::root;

/// Labels that Prometheus itself adds to series, histogram buckets, and alerts.
const PROMETHEUS_LABELS: &[&str] = &["instance", "job", "le", "alertname"];

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Looks up a metric by series name, taking histogram suffixes into account.
fn find_metric(name: &str) -> Option<&'static Metric> {
    let is_histogram_series = |histogram: &Metric| {
        ["_bucket", "_sum", "_count"]
            .iter()
            .any(|suffix| name.strip_suffix(suffix) == Some(histogram.name))
    };
    names::ALL.iter().find(|metric| {
        if metric.kind == MetricKind::Histogram {
            is_histogram_series(metric)
        } else {
            metric.name == name
        }
    })
}

fn is_identifier_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Extracts the label names from the rest of a selector, such as
/// `route="/{id}", status=~"5.."} > 0`.
fn selector_labels(selector: &str) -> Vec<&str> {
    let mut labels = Vec::new();
    for unquoted in selector.split('"').step_by(2) {
        let (text, is_last) = unquoted
            .split_once('}')
            .map_or((unquoted, false), |(text, _)| (text, true));
        labels.extend(
            Some(text.trim_matches(|c| !is_identifier_char(c))).filter(|label| !label.is_empty()),
        );
        if is_last {
            break;
        }
    }
    labels
}

fn substrings_between<'a>(text: &'a str, start: &str, end: &str) -> Vec<&'a str> {
    text.split(start)
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(end)?.0))
        .collect()
}

/// Returns the metrics and labels that no node exports. `text` is a PromQL expression along with
/// its message templates.
fn find_unknown_names(text: &str) -> Vec<String> {
    let mut unknown = Vec::new();
    let mut known_labels = BTreeSet::from_iter(PROMETHEUS_LABELS.iter().copied());
    for (offset, _) in text
        .match_indices("curfew_")
        .filter(|(offset, _)| !text[..*offset].ends_with(is_identifier_char))
    {
        let (name, rest) = text[offset..].split_at(
            text[offset..]
                .find(|c| !is_identifier_char(c))
                .unwrap_or(text.len() - offset),
        );
        let Some(metric) = find_metric(name) else {
            unknown.push(name.to_owned());
            continue;
        };
        known_labels.extend(metric.labels);
        let used_labels = rest
            .strip_prefix('{')
            .map(selector_labels)
            .unwrap_or_default();
        let unknown_labels = used_labels
            .into_iter()
            .filter(|label| !metric.labels.contains(label) && !PROMETHEUS_LABELS.contains(label));
        unknown.extend(unknown_labels.map(|label| format!("{name}{{{label}}}")));
    }
    let grouping_labels = substrings_between(text, "by (", ")")
        .into_iter()
        .flat_map(|list| list.split(','))
        .map(str::trim);
    let template_labels = substrings_between(text, "{{", "}}")
        .into_iter()
        .map(|label| label.trim().trim_start_matches("$labels."))
        .filter(|label| !label.starts_with('$'));
    unknown.extend(
        grouping_labels
            .chain(template_labels)
            .filter(|label| !known_labels.contains(label))
            .map(str::to_owned),
    );
    unknown
}

fn dashboard_queries() -> Vec<Value> {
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
fn detects_unknown_metrics_and_labels() {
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
        assert_eq!(find_unknown_names(text), expected, "{text}");
    }
}

#[test]
fn rules_and_dashboard_use_existing_metrics() {
    let rules = read("configs/monitoring/alerts.yaml");
    let tests = read("configs/monitoring/alerts-test.yaml");
    let dashboard = read("configs/monitoring/dashboard.json");
    let mut texts: Vec<String> = rules
        .split("- alert:")
        .chain(tests.lines())
        .map(str::to_owned)
        .collect();
    texts.extend(dashboard_queries().iter().map(|target| {
        format!(
            "{} {}",
            target["expr"].as_str().unwrap(),
            target["legendFormat"].as_str().unwrap()
        )
    }));
    texts.extend(
        substrings_between(&dashboard, "label_values(", ")")
            .into_iter()
            .map(str::to_owned),
    );
    let unknown: BTreeSet<String> = texts
        .iter()
        .flat_map(|text| find_unknown_names(text))
        .collect();
    assert!(
        unknown.is_empty(),
        "telemetry/src/names.rs does not have {unknown:?}"
    );
}

#[test]
fn every_alert_has_runbook_and_test() {
    let rules = read("configs/monitoring/alerts.yaml");
    let tests = read("configs/monitoring/alerts-test.yaml");
    let rules: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(!rules.is_empty());
    for rule in rules {
        let value = |key: &str| {
            substrings_between(rule, key, "\n")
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
            "{name} does not suggest a command"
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
