//! `curfew demo`: runs three nodes, a small shop, and two simulated devices on this machine. A web
//! page shows that a user who logs out everywhere is rejected within milliseconds, even while a
//! node is down or partitioned.
//!
//! `shop`, `cookies`, and `sessions` also serve as an example for your own service. They use only
//! the public interfaces: the nodes' HTTP API and the `curfew-verifier` crate.

#![forbid(unsafe_code)]

mod browser;
mod cookies;
mod error;
mod network;
mod nodes;
mod page;
mod plain_jwt;
mod scenario;
mod server;
mod sessions;
mod shop;

pub use error::DemoError;
pub use nodes::init_node_process;

use curfew_platform::clock::{Clock, wait};
use curfew_verifier::Verifier;
use network::{Cables, Relays};
use nodes::DemoNodes;
use scenario::Scenario;
use sessions::DemoClient;
use shop::{Device, LogoutTimer, Shop};
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const SHOP_SCOPES: &[&str] = &[
    "sessions:read",
    "sessions:write",
    "sessions:revoke",
    "revocations:read",
];
/// Every local user can see this key on the page, so it must not be able to reconfigure the
/// cluster.
const CONSOLE_SCOPES: &[&str] = &[
    "admin:read",
    "sessions:read",
    "sessions:revoke",
    "revocations:read",
];
/// How long the nodes may take to form a cluster.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the demo on `port` and `port + 1` until SIGINT, SIGTERM, or SIGHUP. `notify` receives
/// messages for the user.
///
/// # Errors
/// See [`DemoError`]. Processes and files are cleaned up on failure.
pub fn run(port: u16, mut notify: impl FnMut(&str)) -> Result<(), DemoError> {
    let devices = devices(port);
    let mut listeners = Vec::new();
    for device in &devices {
        listeners.push(
            TcpListener::bind(("127.0.0.1", device.port))
                .map_err(|error| DemoError::Port(device.address(), error))?,
        );
    }
    actix_web::rt::System::new().block_on(async {
        let stopped = stop_signal().map_err(|error| DemoError::Io("wait for signals", error))?;
        tokio::pin!(stopped);
        notify("Starting three nodes ...");
        let relays = Relays::bind().await.map_err(|error| DemoError::Io("find free ports", error))?;
        let nodes = Arc::new(DemoNodes::start(relays.ports)?);
        // The shop's threads may still hold references to the nodes at exit, so don't rely on
        // dropping the `Arc`.
        let _guard = ShutdownGuard(&nodes);
        let cables = relays.start(&nodes);
        let (shops, scenario) = tokio::select! {
            prepared = prepare(devices, &nodes, cables) => prepared?,
            () = &mut stopped => return Ok(()),
        };
        let servers = server::serve(shops, listeners, &scenario).map_err(|error| DemoError::Io("start the shop", error))?;
        let run_scenario = async {
            scenario.begin().await;
            let [first, second] = devices.map(|device| device.address());
            notify(&format!(
                "Open the first address in a browser:\n  {first}   (the demo)\n  \
                 {second}   (the same page, from the second instance of the shop)\nPress Ctrl-C to stop the demo."
            ));
            scenario.run_renewal_loop().await;
        };
        tokio::select! {
            () = run_scenario => {}
            () = stopped => {}
        }
        servers.stop().await;
        Ok(())
    })
}

/// The devices use different hostnames, because browsers share cookies across ports. Their IP
/// addresses are reserved for documentation (RFC 5737).
fn devices(port: u16) -> [Device; 2] {
    [
        Device {
            name: "Laptop",
            model: "MacBook Air",
            ip_address: "203.0.113.69",
            host: "127.0.0.1",
            port,
        },
        Device {
            name: "Phone",
            model: "iPhone",
            ip_address: "198.51.100.24",
            host: "localhost",
            port: port.saturating_add(1),
        },
    ]
}

/// Waits for the cluster, then creates a shop instance with a dedicated verifier for each device.
async fn prepare(
    devices: [Device; 2],
    nodes: &Arc<DemoNodes>,
    cables: Cables,
) -> Result<([Shop; 2], Arc<Scenario>), DemoError> {
    wait::timeout(STARTUP_TIMEOUT, nodes.wait_until_ready())
        .await
        .unwrap_or_else(|_| Err(nodes.startup_timeout_error()))?;
    let api_key = nodes.create_api_key("shop", SHOP_SCOPES).await?;
    let console_key = nodes.create_api_key("visitor", CONSOLE_SCOPES).await?;
    let clock = Clock::system();
    let sessions = Arc::new(DemoClient::new(
        nodes.client.clone(),
        nodes.api_urls(),
        api_key.clone(),
    ));
    let pressed = Arc::new(LogoutTimer::new(clock.clone()));
    let shop = async |device, other_device| {
        let verifier = Verifier::builder()
            .nodes(nodes.api_urls())
            .api_key(&api_key)
            .issuer(nodes.issuer())
            .start();
        let verifier = verifier.map_err(|error| DemoError::Verifier(error.to_string()))?;
        verifier.ready().await;
        Ok::<_, DemoError>(Shop {
            device,
            other_device,
            sessions: sessions.clone(),
            verifier,
            logout_timer: pressed.clone(),
        })
    };
    let [laptop, phone] = devices;
    let shops = [shop(laptop, phone).await?, shop(phone, laptop).await?];
    let scenario = Scenario::new(&shops, nodes.clone(), cables, console_key, clock);
    Ok((shops, Arc::new(scenario)))
}

struct ShutdownGuard<'a>(&'a DemoNodes);

impl Drop for ShutdownGuard<'_> {
    fn drop(&mut self) {
        self.0.shutdown();
    }
}

fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let mut signals = [
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
        signal(SignalKind::hangup())?,
    ];
    Ok(async move {
        let [interrupt, terminate, hangup] = &mut signals;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}
