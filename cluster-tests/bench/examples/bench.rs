//! Entry point for `scripts/bench`; see [`cluster_bench`].

use clap::Parser as _;
use cluster_bench::machine::disk;
use cluster_bench::{BenchOptions, BenchReport, fleet, watchdog};
use std::error::Error;
use std::fs::File;
use std::path::Path;
use std::process::ExitCode;

const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    let first_argument = std::env::args_os().nth(1);
    let outcome = if first_argument.is_some_and(|argument| argument == fleet::PROCESS_ARGUMENT) {
        fleet::serve().map(|()| ExitCode::SUCCESS)
    } else {
        run(&BenchOptions::parse())
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}

fn run(options: &BenchOptions) -> Result<ExitCode, Box<dyn Error>> {
    if let Err(error) = check_preconditions(options) {
        eprintln!("error: {error}");
        return Ok(ExitCode::from(EXIT_USAGE));
    }
    watchdog::spawn(options.timeout());
    let report = cluster_bench::measure(options);
    write_report(&report, options.json.as_deref())?;
    if cfg!(debug_assertions) {
        eprintln!(
            "warning: the clients and the no-op server are unoptimized, so don't quote these figures"
        );
    }
    Ok(ExitCode::from(u8::from(report.has_failed())))
}

fn check_preconditions(options: &BenchOptions) -> Result<(), String> {
    if !watchdog::is_process_group_leader() {
        return Err("start it by scripts/bench, which ends all that is started here".to_owned());
    }
    if !options.node.is_file() {
        return Err(format!("--node {} is not a file", options.node.display()));
    }
    disk::detect_file_system(&options.dir)?.check_durable()?;
    match options.json.as_deref() {
        // Keep an earlier result until this run has finished.
        Some(file) if file != "-" => File::options()
            .append(true)
            .create(true)
            .open(file)
            .map(drop)
            .map_err(|error| format!("--json {} cannot be written: {error}", file.display())),
        _ => Ok(()),
    }
}

fn write_report(report: &BenchReport, json_file: Option<&Path>) -> Result<(), Box<dyn Error>> {
    let json = serde_json::to_string_pretty(report)? + "\n";
    match json_file {
        Some(file) if file == "-" => {
            eprint!("{report}");
            print!("{json}");
        }
        Some(file) => {
            print!("{report}");
            std::fs::write(file, json)?;
        }
        None => print!("{report}"),
    }
    Ok(())
}
