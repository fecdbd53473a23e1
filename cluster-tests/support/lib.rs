//! What the tests of all crates share.

mod ports;
mod skip;

pub use ports::{free_address, free_ports};
pub use skip::{is_forbidden, skip, wycheproof};
