//! Servers on loopback that the nodes call: a login provider, and a receiver of webhooks.

mod provider;
mod receiver;
mod server;

pub use provider::{MockProvider, ProviderKey};
pub use receiver::{MockReceiver, WebhookMessage};

/// The settings under which nodes may call these servers.
pub const ALLOW_LOOPBACK: &str = "[outbound]\nallow_networks = [\"127.0.0.1\"]";

/// The wall clock of the machine, in seconds since 1970.
fn unix_seconds() -> i64 {
    rustix::time::clock_gettime(rustix::time::ClockId::Realtime).tv_sec
}
