//! A process of `curfew serve`, and requests to it.

use curfew_platform::clock::wait;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use test_support::free_address;

/// Longer than a node needs to answer on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// A process of `curfew serve`, killed when it is dropped.
pub(crate) struct ServeProcess {
    process: Child,
    pub(crate) api: SocketAddr,
    pub(crate) admin: SocketAddr,
    pub(crate) peer: SocketAddr,
}

impl ServeProcess {
    pub(crate) fn start(data_dir: &Path) -> Self {
        Self::start_by(Command::new(env!("CARGO_BIN_EXE_curfew")), data_dir)
    }

    /// A command that runs the program with a limit of open files.
    pub(crate) fn with_files(limit: usize) -> Command {
        let mut command = Command::new("sh");
        command.args([
            "-c",
            &format!("ulimit -n {limit} && exec \"$0\" \"$@\""),
            env!("CARGO_BIN_EXE_curfew"),
        ]);
        command
    }

    /// Starts a node by this command, on free ports.
    pub(crate) fn start_by(mut command: Command, data_dir: &Path) -> Self {
        let [api, admin, peer] = [0; 3].map(|_| free_address());
        for (listener, address) in [("API", api), ("ADMIN", admin), ("PEER", peer)] {
            command.env(format!("CURFEW__{listener}__LISTEN"), address.to_string());
        }
        command
            .args(["serve", "--data-dir"])
            .arg(data_dir)
            .env("CURFEW__STORE__BALLAST_BYTES", "0");
        let process = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program starts");
        Self {
            process,
            api,
            admin,
            peer,
        }
    }

    /// Reads what the process prints until a line holds `text`.
    pub(crate) fn wait_for(&mut self, text: &str) {
        let lines = BufReader::new(self.process.stdout.take().expect("nobody has read it")).lines();
        assert!(
            lines.map_while(Result::ok).any(|line| line.contains(text)),
            "the process never said {text:?}"
        );
    }

    /// Reads the log until a line holds `text`.
    pub(crate) fn logged(&mut self, text: &str) {
        let lines = BufReader::new(self.process.stderr.take().expect("nobody has read it")).lines();
        assert!(
            lines.map_while(Result::ok).any(|line| line.contains(text)),
            "the process never logged {text:?}"
        );
    }

    /// Waits until the log holds `text`. Another thread reads on, and returns the whole log when the
    /// process has ended.
    pub(crate) fn collect_log(&mut self, text: &str) -> std::thread::JoinHandle<String> {
        let mut rest = BufReader::new(self.process.stderr.take().expect("nobody has read it"));
        let mut log = String::new();
        while !log.contains(text) {
            let read = rest.read_line(&mut log).expect("text");
            assert!(read > 0, "the process never logged {text:?}: {log}");
        }
        std::thread::spawn(move || log + &std::io::read_to_string(rest).expect("text"))
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.process.try_wait().expect("it is our child").is_none()
    }

    pub(crate) fn signal(&self) {
        rustix::process::kill_process(
            rustix::process::Pid::from_child(&self.process),
            rustix::process::Signal::TERM,
        )
        .expect("it runs");
    }

    pub(crate) fn terminate(mut self) -> ExitStatus {
        self.signal();
        self.process.wait().expect("it is our child")
    }

    /// Waits until the process ends by itself. Returns its exit code and the last line of its
    /// standard error.
    pub(crate) fn end(mut self) -> (Option<i32>, String) {
        let mut said = String::new();
        self.process
            .stderr
            .take()
            .expect("nobody has read it")
            .read_to_string(&mut said)
            .expect("text");
        (
            self.process.wait().expect("it is our child").code(),
            said.lines().last().unwrap_or_default().to_owned(),
        )
    }
}

impl Drop for ServeProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Waits until `fact` returns a value.
#[track_caller]
pub(crate) fn wait_until<T>(what: &str, mut fact: impl FnMut() -> Option<T>) -> T {
    let deadline = wait::Deadline::after(PATIENCE);
    loop {
        if let Some(fact) = fact() {
            return fact;
        }
        assert!(!deadline.has_passed(), "waited in vain until {what}");
        wait::sleep_thread(Duration::from_millis(2));
    }
}

/// A connection that is kept between requests.
pub(crate) struct KeptConnection(BufReader<TcpStream>);

impl KeptConnection {
    /// Connects as soon as the node listens.
    pub(crate) fn open(to: SocketAddr) -> Self {
        let stream = wait_until("the node listens", || TcpStream::connect(to).ok());
        stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
        Self(BufReader::new(stream))
    }

    /// Sends a request without a body. Returns the head and the body of the response.
    pub(crate) fn ask(&mut self, method: &str, path: &str) -> (String, String) {
        write!(
            self.0.get_mut(),
            "{method} {path} HTTP/1.1\r\nHost: x\r\n\r\n"
        )
        .expect("the connection is open");
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(
                self.0.read_line(&mut head).expect("a response") > 0,
                "the connection was closed: {head:?}"
            );
        }
        let length = head
            .to_lowercase()
            .split("content-length: ")
            .nth(1)
            .and_then(|rest| rest.lines().next()?.parse().ok());
        let mut body = vec![0; length.expect("a length")];
        self.0.read_exact(&mut body).expect("the whole body");
        (head, String::from_utf8(body).expect("text"))
    }
}
