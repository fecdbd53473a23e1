//! Test helpers shared by all crates.

pub mod http;
pub mod openapi;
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
pub use skip::{is_skip_forbidden, skip, skip_unless_installed};
pub use threads::run_concurrently;
pub use wait::{Condition, DEADLINE, retry_until_ok, retry_with_timeout, wait_until};
