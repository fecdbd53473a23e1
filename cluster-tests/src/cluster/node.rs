//! Starts, signals, and stops the process of one node.

use super::files::Seat;
use rustix::process::Signal;
use std::path::Path;
use std::process::ExitStatus;
use test_support::{Process, clean_command};

/// A node's settings, and its process if there is one.
#[derive(Debug)]
pub(super) struct NodeProcess {
    seat: Seat,
    process: Option<Process>,
    paused: bool,
    ended: Option<ExitStatus>,
}

impl NodeProcess {
    pub(super) fn new(seat: &Seat) -> Self {
        Self {
            seat: seat.clone(),
            process: None,
            paused: false,
            ended: None,
        }
    }

    pub(super) fn start(&mut self) {
        assert!(!self.lives(), "node {} runs already", self.seat.id);

        let mut command = clean_command(&self.seat.binary);
        command
            .arg("serve")
            .arg("--config")
            .arg(&self.seat.config_file)
            .arg("--data-dir")
            .arg(&self.seat.data_dir)
            .envs(self.seat.environment.iter().cloned());
        let _turn = crate::binary::no_start();
        let process = Process::spawn_with_log(&mut command, &self.seat.log_file)
            .unwrap_or_else(|error| panic!("node {} cannot be started: {error}", self.seat.id));
        self.process = Some(process);
        self.paused = false;
        self.ended = None;
    }

    pub(super) fn set_environment(&mut self, name: &str, value: &str) {
        self.unset_environment(name);
        self.seat
            .environment
            .push((name.to_owned(), value.to_owned()));
    }

    pub(super) fn unset_environment(&mut self, name: &str) {
        self.seat.environment.retain(|(known, _)| known != name);
    }

    pub(super) fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.seat.binary);
    }

    pub(super) fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            self.ended = process.kill();
        }
    }

    pub(super) fn terminate(&mut self) {
        self.running().signal(Signal::TERM);
    }

    pub(super) fn pause(&mut self) {
        self.running().signal(Signal::STOP);
        self.paused = true;
    }

    pub(super) fn resume(&mut self) {
        self.running().signal(Signal::CONT);
        self.paused = false;
    }

    /// Returns the exit status if the process has exited.
    pub(super) fn exited(&mut self) -> Option<ExitStatus> {
        if let Some(status) = self.process.as_ref().and_then(Process::exit_status) {
            self.ended = Some(status);
            self.process = None;
        }
        self.ended
    }

    /// Returns whether the process is alive and not paused.
    pub(super) fn runs(&mut self) -> bool {
        self.lives() && !self.paused
    }

    pub(super) fn pid(&self) -> u32 {
        self.running().id()
    }

    pub(super) fn wipe(&mut self) {
        assert!(
            !self.lives(),
            "node {} runs: its disk cannot be taken away",
            self.seat.id
        );
        std::fs::remove_dir_all(&self.seat.data_dir).expect("the data directory can be removed");
    }

    fn lives(&mut self) -> bool {
        self.exited();
        self.process.is_some()
    }

    fn running(&self) -> &Process {
        let process = self.process.as_ref();
        process.unwrap_or_else(|| panic!("node {} does not run", self.seat.id))
    }
}
