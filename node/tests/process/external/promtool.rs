//! Checks the alert rules and the dashboard in `configs/monitoring/` with `promtool` (Debian package
//! `prometheus`).

use crate::node::{CommandExt as _, TestFolders, text};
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
fn queries_of_the_dashboard_are_valid() {
    let dashboard = fs::read(root().join("configs/monitoring/dashboard.json")).expect("a file");
    let dashboard: Value = serde_json::from_slice(&dashboard).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array());
    let rule = |(at, target): (usize, &Value)| {
        let query = target["expr"].as_str().expect("a query");
        json!({"record": format!("query:{at}"), "expr": query.replace("$__rate_interval", "1m")})
    };
    let rules: Vec<Value> = targets.flatten().enumerate().map(rule).collect();
    let home = TestFolders::new();
    let file = home.path("rules.yaml");
    // Every JSON document is also YAML.
    let groups = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    fs::write(&file, groups.to_string()).expect("written");
    promtool(&["check", "rules", text(&file)]);
}

fn promtool(args: &[&str]) {
    if test_support::skip_unless_installed(&["promtool"]) {
        return;
    }
    Command::new("promtool")
        .args(args)
        .current_dir(root().join("configs/monitoring"))
        .printed(true);
}
