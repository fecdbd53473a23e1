//! Environment variables cannot inject faults into `curfew`.
//!
//! The names of the fault injection variables appear in the `faulty` binary but not in `curfew`.

use cluster_tests::binary;
use std::path::Path;
use std::process::Command;

const NAMES: &[&str] = &[
    "CURFEW_FAULT_WALL_OFFSET_FILE",
    "CURFEW_FAULT_PEERS",
    "CURFEW_FAULT_PROTOCOL",
    "CURFEW_FAULT_PANIC",
    "CURFEW_FAULT_UNDECODABLE",
];

#[test]
fn a_release_has_no_faults() {
    for name in NAMES {
        assert!(
            holds(binary::with_faults(), name),
            "the faulty node knows {name}: else this test proves nothing"
        );
        assert!(
            !holds(&binary::plain(), name),
            "the plain node knows {name}"
        );
    }
    assert!(
        !holds(&binary::plain(), "CURFEW_FAULT"),
        "the plain node knows some fault"
    );
}

fn holds(program: &Path, name: &str) -> bool {
    // Use grep, because searching in an unoptimized build takes seconds.
    let mut grep = Command::new("grep");
    grep.args(["-qF", name]).arg(program).env("LC_ALL", "C");
    let status = binary::start(&mut grep).and_then(|mut it| it.wait());
    match status.expect("grep runs").code() {
        Some(0) => true,
        Some(1) => false,
        other => panic!("grep cannot read {}: {other:?}", program.display()),
    }
}
