//! Tests `curfew recover clock` against an unresponsive node.

use crate::node::curfew;
use rustix::process::Signal;
use std::fs::File;
use test_support::{Process, wait_until};

#[test]
fn interrupt_cancels_recovery_request() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        assert_signal_cancels_request(signal);
    }
}

fn assert_signal_cancels_request(signal: Signal) {
    let data_dir = tempfile::tempdir().expect("a directory");
    let lock = File::create(data_dir.path().join("LOCK")).expect("a file");
    lock.lock().expect("lock is free");
    let command = Process::spawn(
        curfew()
            .args(["recover", "clock", "--yes", "--data-dir"])
            .arg(data_dir.path()),
    );
    let request = data_dir.path().join("recover-clock");
    wait_until("the request file exists", || request.exists());

    command.signal(signal);
    let code = command.wait().code();
    let stderr = command.stderr();
    assert_eq!(code, Some(1), "{stderr}");
    assert!(
        stderr.contains("not responded yet") && !request.exists(),
        "{stderr}"
    );
}
