//! The `curfew` binary, which runs a cluster node and provides the command-line interface.

#![forbid(unsafe_code)]

use std::process::ExitCode;

/// mimalloc is fast for our workload, where each request makes dozens of small allocations and
/// frees them on the same thread.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    curfew_node::cli::run(std::env::args_os(), |config, launch| {
        ExitCode::from(curfew_server::boot::serve::serve(config, launch))
    })
}
