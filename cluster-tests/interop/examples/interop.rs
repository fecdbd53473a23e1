//! Runs the examples and applications of the pages in `docs/`. Start it with `scripts/interop`.

use cluster_interop::ExampleResult;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut has_failed = false;
    cluster_interop::run(std::env::args().nth(1).as_deref(), |name, outcome| {
        let said = match outcome {
            ExampleResult::Works => "works".to_owned(),
            ExampleResult::Failed(why) => format!("FAILED: {why}"),
            ExampleResult::Skipped(why) => format!("SKIPPED: {why}"),
        };
        println!("{name:26}{said}");
        has_failed |= match outcome {
            ExampleResult::Works => false,
            ExampleResult::Failed(_) => true,
            ExampleResult::Skipped(_) => test_skip::is_forbidden(),
        };
    });
    ExitCode::from(u8::from(has_failed))
}
