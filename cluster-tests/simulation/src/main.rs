//! The binary that `scripts/simulate` runs.

use std::process::ExitCode;

fn main() -> ExitCode {
    if !cfg!(curfew_simulation) {
        eprintln!("this build has no simulated machines; run scripts/simulate");
        return ExitCode::from(2);
    }
    simulation::search::run(&std::env::args().skip(1).collect::<Vec<_>>())
}
