//! Runs seeds on all cores until one fails, and prints how to reproduce the failure.
//!
//! Each seed runs in a new process, because dependencies keep global state. For example, tokio's
//! task IDs come from a global counter, and determine the order in which a crash drops tasks.

use crate::world::{self, Summary};
use curfew_platform::clock::Clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{env, io, thread};

/// Unoptimized openraft futures need a large stack.
const STACK_BYTES: usize = 16 << 20;
/// Per-seed trace hashes are printed only for searches up to this size.
const TRACED_SEEDS_MAX: u64 = 64;

/// Runs a search over a seed range (`FIRST END SECONDS`), or a single seed (`SEED`) when invoked as
/// a child process.
pub fn run(arguments: &[String]) -> ExitCode {
    let numbers: Result<Vec<u64>, _> = arguments.iter().map(|argument| argument.parse()).collect();
    if let Ok(filter) = env::var("CURFEW_SIMULATION_LOG") {
        let Ok(filter) = filter.parse() else {
            eprintln!("CURFEW_SIMULATION_LOG must be like info,openraft=debug");
            return ExitCode::from(2);
        };
        world::init_logging(filter);
    }
    let has_passed = match numbers.as_deref() {
        Ok(&[seed]) => run_in_this_process(seed),
        Ok(&[first, end, seconds]) if first < end && seconds > 0 => search(first..end, seconds),
        _ => {
            eprintln!(
                "usage: simulate FIRST END SECONDS; it runs the seeds below END, and begins none after SECONDS"
            );
            return ExitCode::from(2);
        }
    };
    ExitCode::from(u8::from(!has_passed))
}

/// Returns whether all seeds have passed.
fn search(seeds: Range<u64>, seconds: u64) -> bool {
    let focus = env::var("CURFEW_SIMULATION_FOCUS").unwrap_or_default();
    let next = AtomicU64::new(seeds.start);
    let has_failed = AtomicBool::new(false);
    let children = Children::default();
    let total = Mutex::new(Summary::default());
    let clock = Clock::system();
    let start = clock.boot();
    let worker = || {
        while !has_failed.load(Ordering::Relaxed)
            && clock.boot().ms_since(start) / 1000 < seconds
            && let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < seeds.end
        {
            if !world::has_features(seed, &focus) {
                continue;
            }
            match children.run(seed) {
                Ok(summary) => {
                    if seeds.end - seeds.start <= TRACED_SEEDS_MAX {
                        println!("seed {seed} has trace {:016x}", summary.trace);
                    }
                    total.lock().add(&summary);
                }
                Err(_) if has_failed.swap(true, Ordering::Relaxed) => {}
                Err(reason) => {
                    children.kill_all();
                    println!(
                        "seed {seed} FAILED: {reason}\nrepeat it with: scripts/simulate {seed}"
                    );
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(worker);
        }
    });
    print!("{}", total.into_inner());
    !has_failed.into_inner()
}

/// The running child processes, by seed.
#[derive(Default)]
struct Children(Mutex<BTreeMap<u64, Child>>);

impl Children {
    fn run(&self, seed: u64) -> Result<Summary, String> {
        let mut command = Command::new(env::current_exe().expect("the binary has a path"));
        command.arg(seed.to_string()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the binary can run again");
        let stdout = child.stdout.take().expect("stdout is piped");
        self.0.lock().insert(seed, child);
        let output = io::read_to_string(stdout).unwrap_or_default();
        let child = self.0.lock().remove(&seed);
        let status = child
            .expect("the child was registered")
            .wait()
            .expect("failed to wait for the child");
        match status.code() {
            Some(0) => Ok(serde_json::from_str(&output).expect("the child prints a summary")),
            Some(1) => Err(output),
            _ => Err(format!("the simulator crashed ({status})")),
        }
    }

    fn kill_all(&self) {
        for child in self.0.lock().values_mut() {
            let _ = child.kill();
        }
    }
}

/// Prints the summary as JSON, or the violation as text. Returns whether the seed passed.
fn run_in_this_process(seed: u64) -> bool {
    // Unwinding through several runtimes can panic again, so exit at the first panic.
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);
        println!(
            "an assertion failed: {}",
            panic.payload_as_str().unwrap_or_default()
        );
        std::process::exit(1);
    }));
    let builder = thread::Builder::new().stack_size(STACK_BYTES);
    let handle = builder.spawn(move || world::run(seed));
    let join_result = handle.expect("failed to spawn a thread").join();
    let result = join_result.expect("a panic exits the process");
    match &result {
        Ok(summary) => print!("{}", serde_json::json!(summary)),
        Err(violation) => print!("{violation}"),
    }
    result.is_ok()
}
