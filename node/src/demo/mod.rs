//! `curfew demo`: runs three nodes, a small shop, and two simulated devices on this machine. A web
//! page shows that a user who logs out everywhere is rejected within milliseconds, even while a
//! node is down or partitioned.
//!
//! `shop`, `cookies`, and `sessions` also serve as an example for your own service. They use only
//! the public interfaces: the nodes' HTTP API and the `curfew-verifier` crate.

mod browser;
mod cables;
mod cookies;
mod error;
mod nodes;
mod ordinary;
mod page;
mod scenario;
mod server;
mod sessions;
mod shop;

pub use error::DemoError;
pub use nodes::become_node;

use cables::{Cables, Relays};
use curfew_platform::clock::{Clock, wait};
use curfew_verifier::Verifier;
use nodes::DemoNodes;
use scenario::Scenario;
use sessions::DemoClient;
use shop::{Device, Pressed, Shop};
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
const START_MAX: Duration = Duration::from_secs(60);

/// Runs the demo on `port` and `port + 1` until SIGINT, SIGTERM, or SIGHUP. `notify` receives
/// messages for the user.
///
/// # Errors
/// See [`DemoError`]. Processes and files are cleaned up on failure.
pub fn run(port: u16, mut tell: impl FnMut(&str)) -> Result<(), DemoError> {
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
        tell("Starting three nodes ...");
        let relays = Relays::bind().await.map_err(|error| DemoError::Io("find free ports", error))?;
        let nodes = Arc::new(DemoNodes::start(relays.ports)?);
        // The shop's threads may still hold references to the nodes at exit, so don't rely on
        // dropping the `Arc`.
        let _end = AtEnd(&nodes);
        let cables = relays.start(&nodes);
        let (shops, scenario) = tokio::select! {
            prepared = prepare(devices, &nodes, cables) => prepared?,
            () = &mut stopped => return Ok(()),
        };
        let serving = server::serve(shops, listeners, &scenario).map_err(|error| DemoError::Io("start the shop", error))?;
        let playing = async {
            scenario.begin().await;
            let [first, second] = devices.map(|device| device.address());
            tell(&format!(
                "Open the first address in a browser:\n  {first}   (the demo)\n  \
                 {second}   (the same page, from the second instance of the shop)\nPress Ctrl-C to stop the demo."
            ));
            scenario.keep_renewing().await;
        };
        tokio::select! {
            () = playing => {}
            () = stopped => {}
        }
        serving.stop().await;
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
    wait::timeout(START_MAX, nodes.all_ready())
        .await
        .unwrap_or_else(|_| Err(nodes.why_not_ready()))?;
    let api_key = nodes.create_api_key("shop", SHOP_SCOPES).await?;
    let console_key = nodes.create_api_key("visitor", CONSOLE_SCOPES).await?;
    let clock = Clock::system();
    let sessions = Arc::new(DemoClient::new(
        nodes.client.clone(),
        nodes.api_urls(),
        api_key.clone(),
    ));
    let pressed = Arc::new(Pressed::new(clock.clone()));
    let shop = async |device, other| {
        let verifier = Verifier::builder()
            .nodes(nodes.api_urls())
            .api_key(&api_key)
            .issuer(nodes.issuer())
            .start();
        let verifier = verifier.map_err(|error| DemoError::Verifier(error.to_string()))?;
        verifier.ready().await;
        Ok::<_, DemoError>(Shop {
            device,
            other,
            sessions: sessions.clone(),
            verifier,
            pressed: pressed.clone(),
        })
    };
    let [laptop, phone] = devices;
    let shops = [shop(laptop, phone).await?, shop(phone, laptop).await?];
    let scenario = Scenario::new(&shops, nodes.clone(), cables, console_key, clock);
    Ok((shops, Arc::new(scenario)))
}

struct AtEnd<'a>(&'a DemoNodes);

impl Drop for AtEnd<'_> {
    fn drop(&mut self) {
        self.0.end();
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
