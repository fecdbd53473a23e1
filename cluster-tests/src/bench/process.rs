//! Starts programs and makes sure that they end. Each program ends when its value is dropped, and
//! all of them end with the process group that `scripts/bench` creates.

use super::NoFigure;
use crate::clock::{now_us, park};
use rustix::process::{Resource, getrlimit, setrlimit};
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// How often a running program is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// For how long the CPU time of processes is measured, to see whether they are idle.
const BUSY_WINDOW: Duration = Duration::from_millis(250);
/// The longest wait until processes are idle.
pub const CALM_WITHIN: Duration = Duration::from_secs(5);
/// Processes are idle if all of them together use at most this many ticks of 10 ms within
/// [`BUSY_WINDOW`].
const CALM_TICKS: u64 = 4;

/// Finds a program on `PATH`.
#[must_use]
pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|it| it.join(program))
        .find(|it| it.is_file())
}

/// Free addresses on loopback.
///
/// # Errors
/// When no address is available.
pub fn free_addresses(count: usize) -> std::io::Result<Vec<SocketAddr>> {
    let _turn = crate::binary::no_start();
    crate::cluster::hold_addresses(count)
        .iter()
        .map(std::net::TcpListener::local_addr)
        .collect()
}

/// Raises this process' limit of open files as far as it may.
pub fn allow_many_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Ignore an error: the present limit may be enough.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// A server that runs until this is dropped.
#[derive(Debug)]
pub struct ServerProcess {
    child: Child,
    name: String,
    log_file: PathBuf,
}

impl ServerProcess {
    /// Starts the server. Its output goes to `<folder>/<name>.log`.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(name: &str, folder: &Path, command: &mut Command) -> Result<Self, NoFigure> {
        let log_file = folder.join(format!("{name}.log"));
        let log = File::create(&log_file)?;
        command
            .stdin(Stdio::null())
            .stderr(log.try_clone()?)
            .stdout(log);
        let child = crate::binary::start(command)
            .map_err(|e| NoFigure::because(format!("{name} cannot be started: {e}")))?;
        Ok(Self {
            child,
            name: name.to_owned(),
            log_file,
        })
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until `up` returns true.
    ///
    /// # Errors
    /// When the server ends, or the time is up. The error has the last line of its log.
    pub fn until_up(
        &mut self,
        within: Duration,
        mut up: impl FnMut() -> bool,
    ) -> Result<(), NoFigure> {
        let until = now_us() + micros(within);
        while !up() {
            if let Some(status) = self.child.try_wait()? {
                return Err(NoFigure::because(format!(
                    "{} ended: {status}: {}",
                    self.name,
                    self.last_words()
                )));
            }
            if now_us() > until {
                return Err(NoFigure::because(format!(
                    "{} was not up within {} s: {}",
                    self.name,
                    within.as_secs(),
                    self.last_words()
                )));
            }
            park(CHECK_INTERVAL);
        }
        Ok(())
    }

    fn last_words(&self) -> String {
        let text = std::fs::read_to_string(&self.log_file).unwrap_or_default();
        text.lines()
            .rfind(|line| !line.trim().is_empty())
            .unwrap_or("it said nothing")
            .to_owned()
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // The server may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a program to its end and returns what it wrote to standard output.
///
/// # Errors
/// When the program cannot be started, fails, or runs for too long. In the last case it is killed.
pub fn run(name: &str, command: &mut Command, within: Duration) -> Result<String, NoFigure> {
    let (status, out, err) = to_its_end(name, command, within)?;
    if status.success() {
        return Ok(out);
    }
    let last = err
        .lines()
        .last()
        .or(out.lines().last())
        .unwrap_or_default();
    Err(NoFigure::because(format!(
        "{name} failed: {status}: {last}"
    )))
}

/// The first line that a program prints to standard output, or else to standard error. Its exit
/// status does not matter.
///
/// # Errors
/// When it cannot be started, or the time is up.
pub fn first_line(name: &str, command: &mut Command) -> Result<String, NoFigure> {
    let (_, out, err) = to_its_end(name, command, Duration::from_secs(10))?;
    Ok(out
        .lines()
        .chain(err.lines())
        .next()
        .unwrap_or_default()
        .to_owned())
}

fn to_its_end(
    name: &str,
    command: &mut Command,
    within: Duration,
) -> Result<(ExitStatus, String, String), NoFigure> {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = crate::binary::start(command)
        .map_err(|e| NoFigure::because(format!("{name} cannot be started: {e}")))?;
    let (out, err) = (reader(child.stdout.take()), reader(child.stderr.take()));
    let until = now_us() + micros(within);
    let status = loop {
        match child.try_wait()? {
            Some(status) => break Some(status),
            None if now_us() > until => {
                // The program may have ended since `try_wait`.
                let _ = child.kill();
                let _ = child.wait();
                break None;
            }
            None => park(CHECK_INTERVAL),
        }
    };
    let (out, err) = (
        out.join().unwrap_or_default(),
        err.join().unwrap_or_default(),
    );
    status.map(|it| (it, out, err)).ok_or_else(|| {
        NoFigure::because(format!("{name} was not done within {} s", within.as_secs()))
    })
}

fn reader(from: Option<impl std::io::Read + Send + 'static>) -> std::thread::JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut from) = from {
            // After a read error, return what was read so far.
            let _ = from.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

/// Waits until these processes are almost idle, for [`CALM_WITHIN`] at most. So the work that one
/// side still has to do does not slow down the other.
pub fn calm(pids: &[u32]) {
    let until = now_us() + micros(CALM_WITHIN);
    let ticks = || pids.iter().map(|pid| cpu_ticks(*pid)).sum::<Option<u64>>();
    while let Some(before) = ticks()
        && now_us() < until
    {
        park(BUSY_WINDOW);
        if ticks().is_none_or(|after| after.saturating_sub(before) <= CALM_TICKS) {
            return;
        }
    }
}

/// What processes have used since they started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// User and system time, microseconds.
    pub cpu_us: u64,
    /// Bytes written to disk.
    pub written_bytes: u64,
}

/// What these processes have used together; `None` if the system does not report it.
#[must_use]
pub fn usage(pids: &[u32]) -> Option<Usage> {
    let sum = |of: fn(u32) -> Option<u64>| pids.iter().map(|pid| of(*pid)).sum::<Option<u64>>();
    Some(Usage {
        cpu_us: sum(cpu_ticks)? * 10_000,
        written_bytes: sum(written_bytes)?,
    })
}

/// The resident memory of a process, bytes; `None` if the system does not report it.
#[must_use]
pub fn resident_bytes(pid: u32) -> Option<u64> {
    let told = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib: u64 = told
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?
        .trim()
        .strip_suffix(" kB")?
        .parse()
        .ok()?;
    Some(kib * 1_024)
}

/// How often the threads of these processes left a processor: to wait, and in total. Each wait ends
/// with a wake-up. Threads that have ended are not counted.
#[must_use]
pub fn context_switches(pids: &[u32]) -> Option<(u64, u64)> {
    let (mut waits, mut all) = (0, 0);
    for pid in pids {
        for thread in std::fs::read_dir(format!("/proc/{pid}/task"))
            .ok()?
            .flatten()
        {
            let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            let (voluntary, forced) = switches_of(&status).unwrap_or_default();
            waits += voluntary;
            all += voluntary + forced;
        }
    }
    Some((waits, all))
}

fn switches_of(status: &str) -> Option<(u64, u64)> {
    let count = |name| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.trim().parse().ok()
    };
    count("voluntary_ctxt_switches:").zip(count("nonvoluntary_ctxt_switches:"))
}

fn written_bytes(pid: u32) -> Option<u64> {
    let told = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    told.lines()
        .find_map(|line| line.strip_prefix("write_bytes: "))?
        .parse()
        .ok()
}

/// User and system time of a process, in ticks of 10 ms. Only Linux reports it in this file.
fn cpu_ticks(pid: u32) -> Option<u64> {
    ticks_of(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

fn ticks_of(stat: &str) -> Option<u64> {
    // The name of the program is in brackets, and may itself contain brackets and spaces. After it,
    // `utime` is the 12th word and `stime` the 13th.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut words = rest.split_whitespace().skip(11);
    let (user, system): (u64, u64) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    Some(user + system)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).expect("deadlines are short")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_takes_too_long_is_ended() {
        let late = run(
            "sleep",
            Command::new("sleep").arg("60"),
            Duration::from_millis(30),
        );
        assert_eq!(
            late,
            Err(NoFigure::because("sleep was not done within 0 s"))
        );
    }

    #[test]
    fn the_last_words_of_a_failure_are_told() {
        let failed = run(
            "sh",
            Command::new("sh").args(["-c", "echo no such luck >&2; exit 3"]),
            Duration::from_secs(20),
        );
        assert!(failed.is_err_and(
            |it| it.to_string().contains("no such luck") && it.to_string().contains('3')
        ));
        assert_eq!(
            run(
                "sh",
                Command::new("sh").args(["-c", "echo done"]),
                Duration::from_secs(20)
            ),
            Ok("done\n".to_owned())
        );
    }

    #[test]
    fn a_server_that_ends_at_once_says_why() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut server = ServerProcess::start(
            "sh",
            folder.path(),
            Command::new("sh").args(["-c", "echo port taken; exit 1"]),
        )
        .expect("sh can be started");
        let why = server
            .until_up(Duration::from_secs(20), || false)
            .expect_err("it is never up");
        assert!(why.to_string().contains("port taken"), "{why}");
    }

    #[test]
    fn both_kinds_of_context_switches_are_read() {
        let status = "Name:\ta\nvoluntary_ctxt_switches:\t12\nnonvoluntary_ctxt_switches:\t5\n";
        assert_eq!(switches_of(status), Some((12, 5)));
        assert_eq!(switches_of(""), None);
    }

    #[test]
    fn the_name_of_a_program_may_hold_brackets() {
        assert_eq!(
            ticks_of("7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 40 2 0 0 20 0"),
            Some(42)
        );
        assert_eq!(ticks_of("nothing"), None);
    }
}
