//! Runs seeds on all cores until one fails, and prints how to reproduce the failure.

use crate::world::{self, Summary};
use curfew_platform::clock::Clock;
use history_checker::Violation;
use std::fmt::Display;
use std::ops::Range;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

/// The stack of a simulation: openraft's futures are large without optimisation.
const STACK_BYTES: usize = 16 << 20;

/// Takes the first seed, the seed after the last one, and the most seconds to run.
#[must_use]
pub fn run(arguments: &[String]) -> ExitCode {
    let numbers: Result<Vec<u64>, _> = arguments.iter().map(|it| it.parse()).collect();
    let (seeds, seconds) = match numbers.as_deref() {
        Ok(&[first, end, seconds]) if first < end && seconds > 0 => (first..end, seconds),
        _ => {
            eprintln!(
                "usage: simulate FIRST END SECONDS; it runs the seeds below END, and begins none after SECONDS"
            );
            return ExitCode::from(2);
        }
    };
    if let Ok(filter) = std::env::var("CURFEW_SIMULATION_LOG") {
        let Ok(filter) = filter.parse() else {
            eprintln!("CURFEW_SIMULATION_LOG must be like info,openraft=debug");
            return ExitCode::from(2);
        };
        world::print_logs(filter);
    }
    end_at_a_panic();
    if search(seeds, seconds) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn print_failure(seed: impl Display, why: impl Display) {
    println!("seed {seed} FAILED: {why}\nrepeat it with: scripts/simulate {seed}");
}

/// Unwinding through several runtimes can panic again, which would abort the process without the seed.
fn end_at_a_panic() {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);
        if let Some(seed) = thread::current()
            .name()
            .and_then(|it| it.strip_prefix("seed "))
        {
            print_failure(seed, "an assertion has failed; its message is above");
        }
        std::process::exit(1);
    }));
}

/// Returns whether all seeds have passed.
fn search(seeds: Range<u64>, seconds: u64) -> bool {
    let (next, has_failed) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let (clock, total) = (Clock::system(), Mutex::new(Summary::default()));
    let began = clock.boot();
    let work = || {
        while !has_failed.load(Ordering::Relaxed)
            && clock.boot().ms_since(began) / 1000 < seconds
            && let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < seeds.end
        {
            match simulate(seed) {
                Ok(summary) => total.lock().expect("no panic").add(&summary),
                Err(why) => {
                    has_failed.store(true, Ordering::Relaxed);
                    print_failure(seed, &why);
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    print!("{}", total.into_inner().expect("no panic"));
    !has_failed.into_inner()
}

/// Each seed runs on a new thread, and therefore gets a new network and RNG.
fn simulate(seed: u64) -> Result<Summary, Violation> {
    let thread = thread::Builder::new().name(format!("seed {seed}"));
    let running = thread
        .stack_size(STACK_BYTES)
        .spawn(move || world::run(seed));
    let result = running.expect("there is room for a thread").join();
    result.expect("a panic ends the process")
}
