//! The process of one node: starts it, sends it signals and ends it.

use super::files::Seat;
use crate::binary::without_settings;
use rustix::process::Signal;
use std::fs::OpenOptions;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

/// A node's settings, and its process if there is one.
#[derive(Debug)]
pub(super) struct NodeProcess {
    seat: Seat,
    process: Option<Child>,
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
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.seat.log_file)
            .expect("the log can be written");
        let mut command = Command::new(&self.seat.binary);
        command
            .arg("serve")
            .arg("--config")
            .arg(&self.seat.config_file)
            .arg("--data-dir")
            .arg(&self.seat.data_dir);
        without_settings(&mut command).envs(
            self.seat
                .environment
                .iter()
                .map(|(name, value)| (name, value)),
        );
        command
            .stdin(Stdio::null())
            .stderr(log.try_clone().expect("a descriptor"))
            .stdout(log);
        self.process = Some(
            crate::binary::start(&mut command)
                .unwrap_or_else(|e| panic!("node {} cannot be started: {e}", self.seat.id)),
        );
        self.paused = false;
        self.ended = None;
    }

    /// Sets an environment variable for the next starts.
    pub(super) fn set_environment(&mut self, name: &str, value: &str) {
        self.unset_environment(name);
        self.seat
            .environment
            .push((name.to_owned(), value.to_owned()));
    }

    /// Removes an environment variable for the next starts.
    pub(super) fn unset_environment(&mut self, name: &str) {
        self.seat.environment.retain(|(known, _)| known != name);
    }

    /// Sets the program for the next starts.
    pub(super) fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.seat.binary);
    }

    pub(super) fn kill(&mut self) {
        if let Some(process) = &mut self.process {
            // The process may have ended by itself. Then `kill` does nothing, and `wait` says how
            // it ended.
            let _ = process.kill();
            self.ended = process.wait().ok();
        }
        self.process = None;
    }

    pub(super) fn terminate(&mut self) {
        self.signal(Signal::TERM);
    }

    pub(super) fn pause(&mut self) {
        self.signal(Signal::STOP);
        self.paused = true;
    }

    pub(super) fn resume(&mut self) {
        self.signal(Signal::CONT);
        self.paused = false;
    }

    /// How the process ended, if it has.
    pub(super) fn exited(&mut self) -> Option<ExitStatus> {
        if let Some(process) = &mut self.process
            && let Some(status) = process.try_wait().expect("a child can be waited for")
        {
            self.ended = Some(status);
            self.process = None;
        }
        self.ended
    }

    /// Whether the process runs and is not paused.
    pub(super) fn runs(&mut self) -> bool {
        self.lives() && !self.paused
    }

    pub(super) fn pid(&self) -> u32 {
        self.process
            .as_ref()
            .unwrap_or_else(|| panic!("node {} does not run", self.seat.id))
            .id()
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

    fn signal(&mut self, signal: Signal) {
        crate::binary::signal(self.pid(), signal)
            .unwrap_or_else(|e| panic!("node {} cannot be signalled: {e}", self.seat.id));
    }
}
