//! Runs the real consensus, state, feed, and verifier code in virtual time with injected faults,
//! and checks what clients observe. See `scripts/simulate` and `docs/contribute/simulator.md`.

#![forbid(unsafe_code)]

pub mod search;
mod world;

use history_checker::history;
