//! The `curfew` binary with fault injection enabled. See `curfew_platform::faults`.

#![forbid(unsafe_code)]

use std::process::ExitCode;

/// The same allocator as in `curfew`.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Err(error) = curfew_platform::faults::enable() {
        eprintln!("error: {error}");
        return ExitCode::from(2);
    }
    curfew_node::cli::run(std::env::args_os(), |config, invitation| {
        ExitCode::from(curfew_server::boot::serve::serve(config, invitation))
    })
}
