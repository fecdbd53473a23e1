//! The `main` of `scripts/bench`; see [`cluster_tests::bench`].

use clap::Parser as _;
use cluster_tests::bench::options::{BenchOptions, RowId};
use cluster_tests::bench::ours::Site;
use cluster_tests::bench::progress::{ProgressPrinter, grouped};
use cluster_tests::bench::report::BenchReport;
use cluster_tests::bench::rows::BenchContext;
use cluster_tests::bench::setting::setting;
use cluster_tests::bench::{disk, fleet, redis, watchdog};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

/// The exit code for wrong usage, as in all programs of Curfew.
const USAGE: u8 = 2;

fn main() -> ExitCode {
    if std::env::args_os()
        .nth(1)
        .is_some_and(|it| it == fleet::PROCESS_ARGUMENT)
    {
        return fleet::serve();
    }
    let options = BenchOptions::parse();
    if let Err(why) = check(&options) {
        eprintln!("error: {why}");
        return ExitCode::from(USAGE);
    }
    let report = measure(&options);
    let told = tell(&report, options.json.as_deref());
    let drawn = match options.picture.zip(report.picture()) {
        Some((file, picture)) => std::fs::write(file, picture),
        None => Ok(()),
    };
    if let Err(error) = told.and(drawn) {
        eprintln!("error: the figures cannot be written: {error}");
        return ExitCode::FAILURE;
    }
    if report.has_failed() {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

/// Checks what must be true before any program is started.
fn check(options: &BenchOptions) -> Result<(), String> {
    options.check()?;
    for file in options.picture.iter().chain(&options.json) {
        if file
            .parent()
            .is_some_and(|it| !it.as_os_str().is_empty() && !it.is_dir())
        {
            return Err(format!(
                "{} cannot be written; create its directory",
                file.display()
            ));
        }
    }
    if !watchdog::leads_its_group() {
        return Err("start it by scripts/bench, which ends all that is started here".to_owned());
    }
    if !options.node.is_file() {
        return Err(format!(
            "--node {} is no file; name a built curfew program",
            options.node.display()
        ));
    }
    disk::kind(&options.dir)?.durable()
}

fn measure(options: &BenchOptions) -> BenchReport {
    let (plan, progress) = (options.plan(), ProgressPrinter::begin());
    let setting = setting(options);
    progress.say(&format!(
        "rows {:?}: at most {} minutes, usually less than half of that",
        plan.rows,
        grouped(plan.bound().as_secs().div_ceil(60))
    ));
    watchdog::watch(plan.bound());
    let site = Site {
        node: options.node.clone(),
        folder: options.dir.clone(),
    };
    let bench = BenchContext {
        plan: plan.clone(),
        site,
        bare: options.bare.clone(),
        verify: options.verify.clone(),
        progress,
    };
    let told = bench.measure();
    let mut context = told.notes;
    if plan.rows != [RowId::Growth] {
        context.push(redis_in_words(&options.dir, &plan, progress));
    }
    BenchReport {
        plan,
        setting,
        lines: told.lines,
        context,
        growth: told.growth,
        noise: told.noise,
        seconds: progress.seconds(),
    }
}

fn redis_in_words(
    folder: &Path,
    plan: &cluster_tests::bench::options::BenchSizes,
    progress: ProgressPrinter,
) -> String {
    progress.say("Redis, for context");
    match redis::measure(folder, if plan.quick { 20_000 } else { 200_000 }) {
        Ok(it) => format!(
            "For context, Redis alone with 32 clients: GET {:.0}/s, SET with appendfsync always {:.0}/s.",
            it.get, it.set
        ),
        Err(why) => format!("For context, Redis: skipped ({why})."),
    }
}

/// Writes the table to standard output, and the JSON to the file that was asked for. If the JSON
/// goes to standard output, the table goes to standard error.
fn tell(report: &BenchReport, json: Option<&Path>) -> io::Result<()> {
    let (table, as_json) = (report.table(), format!("{:#}\n", report.json()));
    match json {
        Some(path) if path == Path::new("-") => {
            io::stderr().write_all(table.as_bytes())?;
            io::stdout().write_all(as_json.as_bytes())
        }
        Some(path) => {
            io::stdout().write_all(table.as_bytes())?;
            std::fs::write(path, as_json)
        }
        None => io::stdout().write_all(table.as_bytes()),
    }
}
