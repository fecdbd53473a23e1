//! Checks the alert rules and the dashboard in `configs/monitoring/` with `promtool` (Debian package
//! `prometheus`).

use crate::node::{CommandExt as _, TestDir, path_str};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use test_support::repository::root;

#[test]
fn alert_rules_pass_their_tests() {
    promtool(&["test", "rules", "alerts-test.yaml"]);
}

/// promtool does not check dashboards, so this test turns each query into a rule.
#[test]
fn dashboard_queries_are_valid() {
    let dashboard = fs::read(root().join("configs/monitoring/dashboard.json")).expect("a file");
    let dashboard: Value = serde_json::from_slice(&dashboard).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array());
    let rule = |(i, target): (usize, &Value)| {
        let query = target["expr"].as_str().expect("a query");
        json!({"record": format!("query:{i}"), "expr": query.replace("$__rate_interval", "1m")})
    };
    let rules: Vec<Value> = targets.flatten().enumerate().map(rule).collect();
    let dir = TestDir::new();
    let file = dir.path("rules.yaml");
    // Every JSON document is also YAML.
    let groups = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    fs::write(&file, groups.to_string()).expect("write file");
    promtool(&["check", "rules", path_str(&file)]);
}

fn promtool(args: &[&str]) {
    if test_support::skip_unless_installed(&["promtool"]) {
        return;
    }
    Command::new("promtool")
        .args(args)
        .current_dir(root().join("configs/monitoring"))
        .run_checked(true);
}
