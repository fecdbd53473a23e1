//! Runs this crate's verifier against the test vectors of `verifier/docs/feed-protocol.md`. The
//! vectors are JSON scenarios that a verifier in any language can run.
//!
//! To regenerate the files with new temporary keys, run
//! `CURFEW_MAKE_VECTORS=1 cargo test -p curfew-verifier --test vectors`.

mod node;
mod runner;
mod scenario;
mod scenarios;
mod signer;

use curfew_verifier::Settings;
use curfew_verifier::clock::SystemClock;
use curfew_verifier::core::Core;
use curfew_verifier::feed::Tracker;
use scenario::Scenario;
use signer::Signer;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

fn vectors_dir() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/vectors")
}

/// Reads the scenarios by name, regenerating the files first if `CURFEW_MAKE_VECTORS` is set.
fn load_scenarios() -> BTreeMap<String, Scenario> {
    static REGENERATE: Once = Once::new();
    REGENERATE.call_once(|| {
        if std::env::var_os("CURFEW_MAKE_VECTORS").is_some() {
            scenarios::build_all(&Signer::generate())
                .iter()
                .for_each(write_scenario);
        }
    });
    let files = std::fs::read_dir(vectors_dir())
        .expect("vectors directory exists")
        .map(|entry| entry.expect("directory entry is readable").path());
    files
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "json")
        })
        .map(|path| read_scenario(&path))
        .map(|scenario| (scenario.name.clone(), scenario))
        .collect()
}

fn write_scenario(scenario: &Scenario) {
    std::fs::write(
        vectors_dir().join(format!("{}.json", scenario.name)),
        scenario.to_json(),
    )
    .expect("vector file is writable");
}

fn read_scenario(path: &Path) -> Scenario {
    let text = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let scenario: Scenario =
        serde_json::from_slice(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert_eq!(
        path.file_stem().and_then(|stem| stem.to_str()),
        Some(scenario.name.as_str()),
        "a file is named after its scenario"
    );
    scenario
}

#[test]
fn vector_files_are_up_to_date() {
    let on_disk = load_scenarios();
    let generated = scenarios::build_all(&Signer::generate());
    let mut names: Vec<&str> = generated
        .iter()
        .map(|scenario| scenario.name.as_str())
        .collect();
    names.sort_unstable();
    let files: Vec<&String> = on_disk.keys().collect();
    assert_eq!(
        files, names,
        "regenerate with CURFEW_MAKE_VECTORS=1 and delete obsolete files"
    );
    for scenario in generated {
        let file = &on_disk[&scenario.name];
        assert_eq!(
            file.without_random_data(),
            scenario.without_random_data(),
            "{}: regenerate with CURFEW_MAKE_VECTORS=1",
            scenario.name
        );
        assert_eq!(
            serde_json::from_str::<Scenario>(&file.to_json())
                .ok()
                .as_ref(),
            Some(file),
            "{}: the file must round-trip",
            scenario.name
        );
    }
}

#[test]
fn documentation_examples_parse() {
    let page = std::fs::read_to_string(vectors_dir().join("../../docs/feed-protocol.md"))
        .expect("the page");
    let block = page
        .split("```")
        .map(|block| block.trim_start_matches("text\n"))
        .find(|block| block.starts_with("{\"revocations\""))
        .expect("the examples");
    let (list, hello) = block.split_once("\n\n").expect("a list and a hello");
    let core = Core::new(Settings::default(), Arc::new(SystemClock));
    let mut tracker = Tracker::new(Arc::new(core));
    ["list-nonce", "stream-nonce"]
        .iter()
        .for_each(|nonce| tracker.asked(nonce));
    assert_eq!(
        tracker
            .list(list.as_bytes())
            .map(|page| (page.revocations, page.next_cursor)),
        Ok((1, None))
    );
    tracker.opened();
    assert_eq!(
        tracker
            .stream(format!("{hello}\n").as_bytes())
            .map(|due| due.events),
        Ok(1)
    );
    assert!(
        tracker.renewed().is_some(),
        "the hello must renew the lease"
    );
    assert_eq!(
        (
            tracker.position().map(ToString::to_string).as_deref(),
            tracker.heartbeat_ms()
        ),
        (Some("7f3ac210.4711"), Some(250))
    );
}

#[test]
fn verifier_passes_all_scenarios() {
    for scenario in load_scenarios().values() {
        for chunk_size in [1 << 20, 1, 7] {
            runner::run(scenario, chunk_size);
        }
    }
}
