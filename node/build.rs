//! Sets the default number of test threads for this package to twice the number of cores.
//!
//! The HTTP tests spend most of their time waiting for timers, so one thread per core leaves the
//! machine idle. Cargo passes `rustc-env` variables to the tests that it runs, which is the only way
//! to compute this default for a plain `cargo test`.

use std::num::NonZero;
use std::{env, thread};

fn main() {
    println!("cargo::rerun-if-env-changed=RUST_TEST_THREADS");
    if env::var_os("RUST_TEST_THREADS").is_none() {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        println!("cargo::rustc-env=RUST_TEST_THREADS={}", 2 * cores);
    }
}
