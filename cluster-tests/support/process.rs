//! Spawns child processes, captures their output, signals them, and kills them when a test ends.

use crate::{retry_until_ok, wait_until};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

/// Builds a command that inherits none of the developer's Curfew, Redis, or AWS settings.
pub fn clean_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let is_setting = |prefix| name.to_string_lossy().starts_with(prefix);
        if ["CURFEW", "REDIS_", "AWS_"].into_iter().any(is_setting) {
            command.env_remove(name);
        }
    }
    command
}

/// A child process, which is killed when this value is dropped.
///
/// Its output goes to files instead of pipes, so it never blocks on a test that does not read.
#[derive(Debug)]
pub struct Process {
    child: Mutex<Child>,
    stdout: File,
    stderr: File,
}

impl Process {
    /// Spawns a process and captures its output in temporary files.
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Self {
        let [stdout, stderr] = [(); 2].map(|()| tempfile::tempfile().expect("a temporary file"));
        match Self::spawn_with_output(command, stdout, stderr) {
            Ok(process) => process,
            Err(error) => panic!("cannot start {:?}: {error}", command.get_program()),
        }
    }

    /// Spawns a process and appends its stdout and stderr to `log`.
    pub fn spawn_with_log(command: &mut Command, log: &Path) -> io::Result<Self> {
        let mut options = File::options();
        let log = options.create(true).read(true).append(true).open(log)?;
        Self::spawn_with_output(command, log.try_clone()?, log)
    }

    pub fn id(&self) -> u32 {
        self.child.lock().id()
    }

    /// Sends a signal, unless the process has exited. After `SIGSTOP`, waits until all threads have
    /// stopped, because on a busy machine some keep running long enough to serve a request.
    pub fn signal(&self, signal: Signal) {
        if self.exit_status().is_some() {
            return;
        }
        let pid = Pid::from_child(&self.child.lock());
        kill_process(pid, signal).expect("a child can be signaled");
        if signal == Signal::STOP {
            let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let result = rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), options));
            result.expect("a child can be waited for");
        }
    }

    /// Returns the exit status, or `None` if the process is still running.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        self.child
            .lock()
            .try_wait()
            .expect("a child can be waited for")
    }

    #[track_caller]
    pub fn wait(&self) -> ExitStatus {
        wait_until("the process exits", || self.exit_status())
    }

    /// Sends `SIGTERM` and waits until the process exits.
    #[track_caller]
    pub fn terminate(&self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Kills the process. If it had already exited, returns that earlier status.
    pub fn kill(&self) -> Option<ExitStatus> {
        let mut child = self.child.lock();
        let _ = child.kill();
        child.wait().ok()
    }

    /// Returns the complete lines written to stdout so far.
    pub fn stdout(&self) -> String {
        read_lines(&self.stdout)
    }

    /// Returns the complete lines written to stderr so far.
    pub fn stderr(&self) -> String {
        read_lines(&self.stderr)
    }

    /// Waits until standard output contains `text`, and returns all of it.
    #[track_caller]
    pub fn wait_for_stdout(&self, text: &str) -> String {
        self.wait_for_text(&self.stdout, text)
    }

    /// Waits until standard error contains `text`, and returns all of it.
    #[track_caller]
    pub fn wait_for_stderr(&self, text: &str) -> String {
        self.wait_for_text(&self.stderr, text)
    }

    #[track_caller]
    fn wait_for_text(&self, stream: &File, text: &str) -> String {
        // Check for an exit first, so that the output of a process that has exited is complete.
        let (Ok(output) | Err(output)) =
            retry_until_ok(|| match (self.exit_status(), read_lines(stream)) {
                (None, output) if !output.contains(text) => Err(output),
                (_, output) => Ok(output),
            });
        assert!(
            output.contains(text),
            "the process never printed {text:?} (exit status {:?}):\n{}{}",
            self.exit_status(),
            self.stdout(),
            self.stderr()
        );
        output
    }

    fn spawn_with_output(command: &mut Command, stdout: File, stderr: File) -> io::Result<Self> {
        command.stdin(Stdio::null());
        command.stdout(stdout.try_clone()?);
        command.stderr(stderr.try_clone()?);
        Ok(Self {
            child: Mutex::new(command.spawn()?),
            stdout,
            stderr,
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Reads all complete lines without seeking, because the child shares the file position.
fn read_lines(file: &File) -> String {
    let length = file.metadata().expect("an open file").len();
    let mut bytes = vec![0; usize::try_from(length).expect("the output fits in memory")];
    file.read_exact_at(&mut bytes, 0).expect("a readable file");
    let end = bytes.iter().rposition(|byte| *byte == b'\n');
    String::from_utf8_lossy(&bytes[..end.map_or(0, |end| end + 1)]).into_owned()
}
