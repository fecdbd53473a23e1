//! Tests `curfew recover clock` against an unresponsive node.

use crate::node::curfew;
use rustix::process::Signal;
use std::fs::File;
use test_support::{Process, wait_until};

#[test]
fn interrupt_withdraws_the_request() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        interrupt_with(signal);
    }
}

fn interrupt_with(signal: Signal) {
    let data_dir = tempfile::tempdir().expect("a directory");
    let lock = File::create(data_dir.path().join("LOCK")).expect("a file");
    lock.lock().expect("no node runs there");
    let command = Process::spawn(
        curfew()
            .args(["recover", "clock", "--yes", "--data-dir"])
            .arg(data_dir.path()),
    );
    let request = data_dir.path().join("recover-clock");
    wait_until("the request is there", || request.exists());

    command.signal(signal);
    let (code, said) = (command.wait().code(), command.stderr());
    assert_eq!(code, Some(1), "{said}");
    assert!(
        said.contains("not responded yet") && !request.exists(),
        "{said}"
    );
}
