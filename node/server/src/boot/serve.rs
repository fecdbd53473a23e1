//! Runs a node or sidecar until it receives a shutdown signal.

use super::error::fail;
use super::rejoin::start_again;
use super::runtimes::aside;
use super::{BootError, DRAIN_NOTICE_MS, Node, banner, join};
use crate::config::{Config, Flags};
use crate::sidecar::{Sidecar, SidecarSettings};
use curfew_consensus::raft::InvitationCode;
use curfew_platform::clock::wait;
use curfew_platform::open_files;
use curfew_telemetry::{self as telemetry, LogFormat, LogSettings, Telemetry};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

const LOG_TARGET: &str = "curfew_node::boot::serve";

/// Command-line inputs that are not part of [`Config`].
pub struct Launch {
    /// The flags used to load the settings.
    pub flags: Flags,
    /// The invitation, if the node must first join a cluster.
    pub invitation: Option<InvitationCode>,
}

/// Runs a node for `curfew serve` or `curfew join` until a signal stops it. Returns exit code 0
/// after a clean shutdown, 1 if a restart may help, or 2 if the settings or data directory prevent
/// startup.
#[must_use]
pub fn serve(config: Config, launch: Launch) -> u8 {
    #[cfg(target_os = "linux")]
    super::huge_pages::postpone();
    actix_rt::System::new().block_on(async move {
        let mut signals = StopSignals::listen();
        let telemetry = match Telemetry::install(&config.log) {
            Ok(telemetry) => telemetry,
            Err(error) => return fail(2, &error),
        };
        open_files::raise_limit();
        let started = tokio::select! {
            started = start(config, launch, telemetry) => started,
            signal = signals.next() => {
                // Exiting is safe because nothing has been acknowledged yet and the store tolerates
                // crashes.
                tracing::info!(target: LOG_TARGET, signal, "stopped before startup was complete");
                return 0;
            }
        };
        match started {
            Ok((node, schemes)) => run(node, signals, schemes).await,
            Err(error) => fail(error.exit_code(), &error),
        }
    })
}

async fn start(
    config: Config,
    Launch { flags, invitation }: Launch,
    telemetry: Telemetry,
) -> Result<(Node, banner::Schemes), BootError> {
    let config = match invitation {
        Some(code) => join::join(config, &flags, code).await?,
        None => config,
    };
    let schemes = banner::Schemes::from_config(&config);
    let node = Node::start(config, telemetry).await?;
    let (kept, data_dir) = (flags.kept(), node.data_dir.path.clone());
    // A node with a full disk must still start.
    if let Err(error) = aside(move || Ok(kept.keep(&data_dir))).await? {
        tracing::warn!(
            target: LOG_TARGET,
            %error,
            "the node cannot save its flags in the data directory; pass them again at the next start"
        );
    }
    Ok((node, schemes))
}

/// Runs a started node until a signal or a failure stops it. Returns the exit code.
async fn run(mut node: Node, mut signals: StopSignals, schemes: banner::Schemes) -> u8 {
    let banner = tokio::spawn(banner::when_ready(
        node.cluster.clone(),
        node.addresses,
        schemes,
        node.data_dir.path.clone(),
        node.resumed,
        node.data_dir.root_key.clone(),
    ));
    let cluster = node.cluster.clone();
    let ended = tokio::select! {
        signal = signals.next() => Ok(signal),
        admitted = cluster.admitted() => {
            banner.abort();
            return start_again(node, admitted).await;
        }
        why = &mut node.died => Err(why.unwrap_or_else(|_| "the Raft runtime stopped".to_owned())),
    };
    banner.abort();
    match ended {
        // The store can no longer be trusted, so skip the flush and the leadership transfer.
        Err(why) => fail(1, &why),
        Ok(signal) => {
            tracing::info!(target: LOG_TARGET, signal, "stopping");
            // A second signal skips the delay.
            tokio::select! {
                () = node.serve_on() => {}
                _ = signals.next() => {}
            }
            match node.stop().await {
                Ok(()) => {
                    tracing::info!(target: LOG_TARGET, "stopped");
                    0
                }
                Err(why) => fail(1, &why),
            }
        }
    }
}

/// Shutdown signal handlers. Register them early, because the kernel drops unhandled signals sent
/// to a container's PID 1.
pub struct StopSignals {
    term: Option<Signal>,
    int: Option<Signal>,
    hang_up: Option<Signal>,
}

impl StopSignals {
    /// Must be called on a runtime.
    pub fn listen() -> Self {
        Self {
            term: signal(SignalKind::terminate()).ok(),
            int: signal(SignalKind::interrupt()).ok(),
            hang_up: None,
        }
    }

    /// Adds SIGHUP. Must be called on a runtime.
    #[must_use]
    pub fn and_hang_up(mut self) -> Self {
        self.hang_up = signal(SignalKind::hangup()).ok();
        self
    }

    /// Returns the next signal received since [`Self::listen`], waiting if necessary.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            () = received(&mut self.term) => "SIGTERM",
            () = received(&mut self.int) => "SIGINT",
            () = received(&mut self.hang_up) => "SIGHUP",
        }
    }
}

async fn received(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        // Without a handler, the signal itself terminates the process.
        None => std::future::pending().await,
    }
}

/// Runs a sidecar for `curfew verifier` until a signal stops it. Returns exit code 0 after a clean
/// shutdown, or 2 if startup failed.
#[must_use]
pub fn serve_verifier(settings: SidecarSettings, log: &LogSettings) -> u8 {
    actix_rt::System::new().block_on(async move {
        let mut signals = StopSignals::listen();
        let telemetry = match Telemetry::install(log) {
            Ok(telemetry) => telemetry,
            Err(error) => return fail(2, &error),
        };
        open_files::raise_limit();
        let nodes = settings.nodes.join(" ");
        let sidecar = match Sidecar::start(settings, telemetry) {
            Ok(sidecar) => sidecar,
            Err(error) => return fail(2, &error),
        };
        let address = sidecar.address();
        if !address.ip().is_loopback() {
            tracing::warn!(
                target: LOG_TARGET,
                %address,
                "the verifier does not listen on loopback: any machine that can reach this port can use it, and JWTs are sent unencrypted"
            );
        }
        announce(address, &nodes);
        let signal = signals.next().await;
        tracing::info!(target: LOG_TARGET, signal, "stopping");
        sidecar.drain();
        wait::sleep(Duration::from_millis(DRAIN_NOTICE_MS)).await;
        sidecar.stop().await;
        tracing::info!(target: LOG_TARGET, "stopped");
        0
    })
}

/// Prints the sidecar's address to standard output, or logs it if the log format is JSON.
fn announce(address: SocketAddr, nodes: &str) {
    let version = env!("CARGO_PKG_VERSION");
    match telemetry::log_format() {
        LogFormat::Json => {
            tracing::info!(target: LOG_TARGET, version, %address, nodes, "the verifier has started")
        }
        LogFormat::Human => telemetry::print(&format!(
            "curfew {version} verifier\n  listen http://{address}\n  nodes  {nodes}\n"
        )),
    }
}
