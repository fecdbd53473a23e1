//! Runs this crate's verifier against the test vectors of `verifier/docs/feed-protocol.md`. The
//! vectors are JSON scenarios that a verifier in any language can run.
//!
//! To regenerate the files with new temporary keys, run
//! `CURFEW_MAKE_VECTORS=1 cargo test -p curfew-verifier --test vectors`.

mod forge;
mod node;
mod run;
mod scenario;
mod scenarios;

use curfew_verifier::Settings;
use curfew_verifier::clock::SystemClock;
use curfew_verifier::core::Core;
use curfew_verifier::feed::Tracker;
use forge::Forge;
use scenario::Scenario;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/vectors")
}

/// Reads the scenarios by name, regenerating the files first if `CURFEW_MAKE_VECTORS` is set.
fn on_disk() -> BTreeMap<String, Scenario> {
    static ANEW: Once = Once::new();
    ANEW.call_once(|| {
        if std::env::var_os("CURFEW_MAKE_VECTORS").is_some() {
            scenarios::all(&Forge::draw()).iter().for_each(write);
        }
    });
    let files = std::fs::read_dir(folder())
        .expect("the folder of the vectors")
        .map(|entry| entry.expect("an entry of it").path());
    files
        .filter(|path| path.extension().is_some_and(|it| it == "json"))
        .map(|path| read(&path))
        .map(|it| (it.name.clone(), it))
        .collect()
}

fn write(scenario: &Scenario) {
    std::fs::write(
        folder().join(format!("{}.json", scenario.name)),
        scenario.to_file(),
    )
    .expect("a file of the vectors");
}

fn read(path: &Path) -> Scenario {
    let text = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let scenario: Scenario =
        serde_json::from_slice(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert_eq!(
        path.file_stem().and_then(|it| it.to_str()),
        Some(scenario.name.as_str()),
        "a file is named after its scenario"
    );
    scenario
}

#[test]
fn files_match_the_stories_in_code() {
    let (on_disk, received) = (on_disk(), scenarios::all(&Forge::draw()));
    let mut names: Vec<&str> = received
        .iter()
        .map(|scenario| scenario.name.as_str())
        .collect();
    names.sort_unstable();
    let files: Vec<&String> = on_disk.keys().collect();
    assert_eq!(
        files, names,
        "CURFEW_MAKE_VECTORS=1 tells them anew; remove what is told no more"
    );
    for scenario in received {
        let file = &on_disk[&scenario.name];
        assert_eq!(
            file.without_chance(),
            scenario.without_chance(),
            "{}: CURFEW_MAKE_VECTORS=1 tells it anew",
            scenario.name
        );
        assert_eq!(
            serde_json::from_str::<Scenario>(&file.to_file())
                .ok()
                .as_ref(),
            Some(file),
            "{}: the form of the files",
            scenario.name
        );
    }
}

#[test]
fn examples_in_the_documentation_are_readable() {
    let page =
        std::fs::read_to_string(folder().join("../../docs/feed-protocol.md")).expect("the page");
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
        "what the hello says makes fresh"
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
fn our_own_verifier_passes_every_story() {
    for scenario in on_disk().values() {
        for at_a_time in [1 << 20, 1, 7] {
            run::run(scenario, at_a_time);
        }
    }
}
