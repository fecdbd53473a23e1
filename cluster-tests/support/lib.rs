//! Test helpers shared by all crates.

pub mod http;
mod ports;
mod process;
pub mod redis;
pub mod repository;
mod serve;
mod skip;
mod threads;
mod wait;

pub use ports::{connect, free_address, free_ports};
pub use process::{Process, clean_command};
pub use serve::ServeProcess;
pub use skip::{is_forbidden, skip, skip_unless_installed, wycheproof};
pub use threads::concurrently;
pub use wait::{Condition, DEADLINE, try_until, try_within, wait_until};
