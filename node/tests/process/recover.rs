//! `curfew recover clock` beside a node that does not answer.

use crate::node::wait_until;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::process::{Command, Stdio};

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
    let command = Command::new(env!("CARGO_BIN_EXE_curfew"))
        .args(["recover", "clock", "--yes", "--data-dir"])
        .arg(data_dir.path())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program runs");
    let request = data_dir.path().join("recover-clock");
    wait_until("the request is there", || request.exists().then_some(()));

    kill_process(Pid::from_child(&command), signal).expect("it runs");
    let output = command.wait_with_output().expect("it is our child");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(
        said.contains("not answered yet") && !request.exists(),
        "{said}"
    );
}
