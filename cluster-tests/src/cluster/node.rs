//! Starts, signals, and stops the process of one node.

use super::layout::NodeLayout;
use rustix::process::Signal;
use std::path::Path;
use std::process::ExitStatus;
use test_support::{Process, clean_command};

/// A node's settings, and its process if there is one.
#[derive(Debug)]
pub(super) struct NodeProcess {
    layout: NodeLayout,
    process: Option<Process>,
    paused: bool,
    exit_status: Option<ExitStatus>,
}

impl NodeProcess {
    pub(super) fn new(layout: &NodeLayout) -> Self {
        Self {
            layout: layout.clone(),
            process: None,
            paused: false,
            exit_status: None,
        }
    }

    pub(super) fn start(&mut self) {
        assert!(
            !self.is_alive(),
            "node {} is already running",
            self.layout.id
        );

        let mut command = clean_command(&self.layout.binary);
        command
            .arg("serve")
            .arg("--config")
            .arg(&self.layout.config_file)
            .arg("--data-dir")
            .arg(&self.layout.data_dir)
            .envs(self.layout.environment.iter().cloned());
        let _guard = crate::binary::spawn_lock();
        let process = Process::spawn_with_log(&mut command, &self.layout.log_file)
            .unwrap_or_else(|error| panic!("node {} cannot be started: {error}", self.layout.id));
        self.process = Some(process);
        self.paused = false;
        self.exit_status = None;
    }

    pub(super) fn set_environment(&mut self, name: &str, value: &str) {
        self.unset_environment(name);
        self.layout
            .environment
            .push((name.to_owned(), value.to_owned()));
    }

    pub(super) fn unset_environment(&mut self, name: &str) {
        self.layout.environment.retain(|(key, _)| key != name);
    }

    pub(super) fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.layout.binary);
    }

    pub(super) fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            self.exit_status = process.kill();
        }
    }

    pub(super) fn terminate(&mut self) {
        self.process().signal(Signal::TERM);
    }

    pub(super) fn pause(&mut self) {
        self.process().signal(Signal::STOP);
        self.paused = true;
    }

    pub(super) fn resume(&mut self) {
        self.process().signal(Signal::CONT);
        self.paused = false;
    }

    /// Returns the exit status if the process has exited.
    pub(super) fn try_wait(&mut self) -> Option<ExitStatus> {
        if let Some(status) = self.process.as_ref().and_then(Process::exit_status) {
            self.exit_status = Some(status);
            self.process = None;
        }
        self.exit_status
    }

    /// Returns whether the process is alive and not paused.
    pub(super) fn is_running(&mut self) -> bool {
        self.is_alive() && !self.paused
    }

    pub(super) fn pid(&self) -> u32 {
        self.process().id()
    }

    pub(super) fn wipe(&mut self) {
        assert!(
            !self.is_alive(),
            "cannot wipe node {} while it is running",
            self.layout.id
        );
        std::fs::remove_dir_all(&self.layout.data_dir).expect("the data directory can be removed");
    }

    fn is_alive(&mut self) -> bool {
        self.try_wait();
        self.process.is_some()
    }

    fn process(&self) -> &Process {
        let process = self.process.as_ref();
        process.unwrap_or_else(|| panic!("node {} is not running", self.layout.id))
    }
}
