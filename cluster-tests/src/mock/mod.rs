//! Mock servers on loopback: an identity provider and a webhook receiver.

mod provider;
mod receiver;
mod server;

pub use provider::{MockProvider, ProviderKey};
pub use receiver::{MockReceiver, WebhookMessage};

/// Settings that allow nodes to connect to the mock servers.
pub const ALLOW_LOOPBACK: &str = "[outbound]\nallow_networks = [\"127.0.0.1\"]";

fn unix_seconds() -> i64 {
    rustix::time::clock_gettime(rustix::time::ClockId::Realtime).tv_sec
}
