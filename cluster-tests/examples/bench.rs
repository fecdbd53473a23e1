//! The `main` of `scripts/bench`; see [`cluster_tests::bench`].

use clap::Parser as _;
use cluster_tests::bench::options::BenchOptions;
use cluster_tests::bench::ours::Site;
use cluster_tests::bench::progress::{ProgressPrinter, grouped};
use cluster_tests::bench::report::BenchReport;
use cluster_tests::bench::rows::BenchContext;
use cluster_tests::bench::setting::setting;
use cluster_tests::bench::{NoFigure, disk, redis, watchdog};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

/// The exit code for wrong usage, as in all programs of Curfew.
const USAGE: u8 = 2;

fn main() -> ExitCode {
    let options = BenchOptions::parse();
    if let Err(why) = check(&options) {
        eprintln!("error: {why}");
        return ExitCode::from(USAGE);
    }
    let report = measure(&options);
    if let Err(error) = tell(&report, options.json.as_deref()) {
        eprintln!("error: the figures cannot be written: {error}");
        return ExitCode::FAILURE;
    }
    let failed = report
        .lines
        .iter()
        .any(|line| matches!(line.why_skipped(), Some(NoFigure::Failed(_))));
    if failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

/// Checks what must be true before any program is started.
fn check(options: &BenchOptions) -> Result<(), String> {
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
    let context = [
        told.notes,
        vec![redis_in_words(&options.dir, &plan, progress)],
    ]
    .concat();
    BenchReport {
        plan,
        setting,
        lines: told.lines,
        context,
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
