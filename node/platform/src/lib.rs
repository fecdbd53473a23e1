//! Operating system services: clocks, random bytes, and file descriptor limits.
//!
//! All other crates get time and randomness from here, so that tests and the simulator can replace
//! them.

#![forbid(unsafe_code)]

pub mod clock;
pub mod faults;
pub mod open_files;
pub mod random;
pub mod threads;
