//! Entry point for `scripts/interop`, which tests the examples in `docs/`.

use cluster_interop::ExampleResult;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut has_run = false;
    let mut has_failed = false;
    cluster_interop::run(std::env::args().nth(1).as_deref(), |name, outcome| {
        let status = match outcome {
            ExampleResult::Passed => "works".to_owned(),
            ExampleResult::Failed(reason) => format!("FAILED: {reason}"),
            ExampleResult::Skipped(reason) => format!("SKIPPED: {reason}"),
        };
        println!("{name:26} {status}");
        has_run = true;
        has_failed |= match outcome {
            ExampleResult::Passed => false,
            ExampleResult::Failed(_) => true,
            ExampleResult::Skipped(_) => test_support::is_skip_forbidden(),
        };
    });
    if !has_run {
        eprintln!("error: no part and no example has this name; see scripts/interop --help");
        return ExitCode::from(2);
    }
    ExitCode::from(u8::from(has_failed))
}
