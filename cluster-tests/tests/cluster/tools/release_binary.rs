//! Environment variables cannot inject faults into `curfew`.
//!
//! The names of the fault injection variables appear in the `faulty` binary but not in `curfew`.

use cluster_tests::binary;
use std::path::Path;
use std::process::Command;

const FAULT_ENV_VARS: &[&str] = &[
    "CURFEW_FAULT_WALL_OFFSET_FILE",
    "CURFEW_FAULT_PEERS",
    "CURFEW_FAULT_PROTOCOL",
    "CURFEW_FAULT_PANIC",
    "CURFEW_FAULT_UNDECODABLE",
];

#[test]
fn release_binary_has_no_fault_injection() {
    for name in FAULT_ENV_VARS {
        assert!(
            file_contains(binary::with_faults(), name),
            "the faulty binary lacks {name}, so this test is out of date"
        );
        assert!(
            !file_contains(&binary::without_faults(), name),
            "the release binary contains {name}"
        );
    }
    assert!(
        !file_contains(&binary::without_faults(), "CURFEW_FAULT"),
        "the release binary contains a fault injection variable"
    );
}

fn file_contains(path: &Path, needle: &str) -> bool {
    // Use grep, because searching in an unoptimized build takes seconds.
    let mut grep = Command::new("grep");
    grep.args(["-qF", needle]).arg(path).env("LC_ALL", "C");
    let status = binary::spawn(&mut grep).and_then(|mut child| child.wait());
    match status.expect("grep runs").code() {
        Some(0) => true,
        Some(1) => false,
        other => panic!("grep cannot read {}: {other:?}", path.display()),
    }
}
