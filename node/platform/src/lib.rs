//! Operating system services: clocks, random bytes, and limits on memory and file descriptors.
//!
//! All other crates get time and randomness from here, so that tests and the simulator can replace
//! them.

#![forbid(unsafe_code)]

pub mod budget;
pub mod clock;
pub mod faults;
pub mod memory;
pub mod open_files;
pub mod random;
pub mod threads;
