//! Pins the log targets, which operators use in `log.level` and in their alerts.

use std::collections::BTreeSet;
use test_support::repository;

const MACROS: &[&str] = &["error", "warn", "info", "debug", "trace", "span", "event"];

/// A file that moves must keep its target by declaring `LOG_TARGET`.
#[test]
fn log_targets_are_unchanged() {
    let mut actual = BTreeSet::new();
    for path in repository::files() {
        if let Some(module) = module_path(&path) {
            let source = std::fs::read_to_string(repository::root().join(path)).unwrap();
            actual.extend(declared_targets(&source).map(str::to_owned));
            actual.extend(uses_default_target(&source).then_some(module));
        }
    }
    let expected = include_str!("../golden/log-targets.txt").lines();
    let expected: BTreeSet<_> = expected.map(str::to_owned).collect();
    let changed: Vec<_> = actual.symmetric_difference(&expected).collect();
    assert!(changed.is_empty(), "added or removed: {changed:#?}");
}

fn module_path(file: &str) -> Option<String> {
    let file = file.strip_prefix("node")?.strip_suffix(".rs")?;
    let (package, module) = file.split_once("/src")?;
    let module = module.trim_end_matches("/mod").trim_end_matches("/lib");
    Some(format!(
        "curfew{}{}",
        package.replace('/', "_"),
        module.replace('/', "::")
    ))
}

fn declared_targets(source: &str) -> impl Iterator<Item = &str> {
    let declarations = source.split("TARGET: &str = \"").skip(1);
    let values = declarations.filter_map(|rest| rest.split('"').next());
    values.filter(|value| value.starts_with("curfew"))
}

fn uses_default_target(source: &str) -> bool {
    MACROS.iter().any(|name| {
        let call = format!("{name}!(");
        let mut arguments = source.split(&call).skip(1);
        arguments.any(|rest| !rest.trim_start().starts_with("target:"))
    })
}
