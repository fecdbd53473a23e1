//! Runs the real consensus, state, feed and verifier in virtual time, under faults, and checks what the
//! callers saw. `scripts/simulate` builds and runs it; `docs/contribute/simulator.md` describes it.

#![forbid(unsafe_code)]

pub mod search;
mod world;

use history_checker::history;
