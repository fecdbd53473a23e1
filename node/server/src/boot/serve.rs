//! Runs a node or sidecar until it receives a shutdown signal.

use super::error::fail;
use super::runtimes::run_on_thread;
use super::{BootError, DRAIN_NOTICE_MS, Node, banner, join, rejoin};
use crate::config::{Config, Flags};
use crate::sidecar::{Sidecar, SidecarSettings};
use curfew_consensus::raft::InvitationCode;
use curfew_platform::clock::wait;
use curfew_platform::{budget, memory, open_files};
use curfew_telemetry::{self as telemetry, LogFormat, LogSettings, Telemetry};
use nix::sys::signal::{SIGINT, SIGTERM, SigSet};
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Command-line inputs that are not part of [`Config`].
pub struct LaunchOptions {
    /// The flags used to load the settings.
    pub flags: Flags,
    /// The invitation, if the node must first join a cluster.
    pub invitation: Option<InvitationCode>,
}

/// Runs a node for `curfew serve` or `curfew join` until a signal stops it. Returns exit code 0
/// after a clean shutdown, 1 if a restart may help, or 2 if the settings or data directory prevent
/// startup.
pub fn serve(config: Config, options: LaunchOptions) -> u8 {
    if let Some(bytes) = config.node.memory_bytes {
        memory::set_limit(bytes);
    }
    #[cfg(target_os = "linux")]
    crate::tasks::huge_pages::suspend();
    actix_rt::System::new().block_on(async move {
        let mut signals = StopSignals::listen();
        let signal_thread = match SignalThread::start() {
            Ok(thread) => thread,
            Err(error) => return fail(1, &error),
        };
        let telemetry = match Telemetry::install(&config.log) {
            Ok(telemetry) => telemetry,
            Err(error) => return fail(2, &error),
        };
        open_files::raise_limit();
        if let Err(error) = budget::start() {
            return fail(1, &error);
        }
        let result = tokio::select! {
            result = start(config, options, telemetry) => result,
            signal = signals.next() => {
                // Exiting is safe because nothing has been acknowledged yet and the store tolerates
                // crashes.
                tracing::info!(signal, "stopped before startup was complete");
                return 0;
            }
        };
        match result {
            Ok((node, schemes)) => run(node, signals, signal_thread, schemes).await,
            Err(error) => fail(error.exit_code(), &error),
        }
    })
}

async fn start(
    config: Config,
    LaunchOptions { flags, invitation }: LaunchOptions,
    telemetry: Telemetry,
) -> Result<(Node, banner::Schemes), BootError> {
    let is_joining = invitation.is_some();
    let config = match invitation {
        Some(code) => join::join(config, &flags, code).await?,
        None => config,
    };
    let schemes = banner::Schemes::from_config(&config);
    let mut node = Node::start(config, telemetry).await?;
    node.resumed &= !is_joining;
    let saved_flags = flags.to_saved();
    let data_dir = node.data_dir.path.clone();
    // A node with a full disk must still start.
    if let Err(error) = run_on_thread(move || Ok(saved_flags.save(&data_dir))).await? {
        tracing::warn!(
            %error,
            "the node cannot save its flags in the data directory; pass them again at the next start"
        );
    }
    Ok((node, schemes))
}

/// Runs a started node until a signal or a failure stops it. Returns the exit code.
async fn run(
    mut node: Node,
    mut signals: StopSignals,
    signal_thread: SignalThread,
    schemes: banner::Schemes,
) -> u8 {
    let banner = tokio::spawn(banner::print(
        node.cluster.clone(),
        node.addresses,
        schemes,
        node.data_dir.path.clone(),
        node.resumed,
        node.data_dir.root_key.clone(),
    ));
    let cluster = node.cluster.clone();
    let outcome = tokio::select! {
        signal = signals.next() => Ok(signal),
        restart = cluster.wait_for_restart() => {
            banner.abort();
            if let Err(reason) = rejoin::prepare(node, restart).await {
                return fail(1, &reason);
            }
            signal_thread.stop();
            // The runtime needs one turn to report a signal that has already arrived.
            return match wait::timeout(Duration::from_millis(1), signals.next()).await {
                Ok(signal) => {
                    tracing::info!(signal, "stopped instead of restarting");
                    0
                }
                Err(_) => rejoin::execute_again(),
            };
        }
        reason = &mut node.fatal_error => Err(reason.unwrap_or_else(|_| "the Raft runtime stopped".to_owned())),
    };
    banner.abort();
    match outcome {
        // The store can no longer be trusted, so skip the flush and the leadership transfer.
        Err(reason) => fail(1, &reason),
        Ok(signal) => {
            tracing::info!(signal, "stopping");
            // A second signal skips the delay.
            tokio::select! {
                () = node.delay_shutdown() => {}
                _ = signals.next() => {}
            }
            match node.stop().await {
                Ok(()) => {
                    tracing::info!("stopped");
                    0
                }
                Err(reason) => fail(1, &reason),
            }
        }
    }
}

/// The only thread that receives stop signals. Once it has stopped, a signal stays pending, even
/// across `exec`, so a node that restarts itself can't lose one.
struct SignalThread(mpsc::Sender<()>, JoinHandle<()>);

impl SignalThread {
    /// Must be called before any other thread starts, because threads inherit the signal mask.
    fn start() -> std::io::Result<Self> {
        let signals = SigSet::from_iter([SIGTERM, SIGINT]);
        signals.thread_unblock()?;
        let (sender, receiver) = mpsc::channel();
        let thread = std::thread::Builder::new().name("signals".to_owned());
        let thread = thread.spawn(move || receiver.recv().unwrap_or_default())?;
        signals.thread_block()?;
        Ok(Self(sender, thread))
    }

    fn stop(self) {
        drop(self.0);
        let _ = self.1.join();
    }
}

/// Shutdown signal handlers. Register them early, because the kernel drops unhandled signals sent
/// to a container's PID 1.
pub struct StopSignals {
    term: Option<Signal>,
    int: Option<Signal>,
    hangup: Option<Signal>,
}

impl StopSignals {
    /// Must be called on a runtime.
    pub fn listen() -> Self {
        Self {
            term: signal(SignalKind::terminate()).ok(),
            int: signal(SignalKind::interrupt()).ok(),
            hangup: None,
        }
    }

    /// Adds SIGHUP. Must be called on a runtime.
    #[must_use]
    pub fn with_hangup(mut self) -> Self {
        self.hangup = signal(SignalKind::hangup()).ok();
        self
    }

    /// Returns the next signal received since [`Self::listen`], waiting if necessary.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            () = wait_for_signal(&mut self.term) => "SIGTERM",
            () = wait_for_signal(&mut self.int) => "SIGINT",
            () = wait_for_signal(&mut self.hangup) => "SIGHUP",
        }
    }
}

async fn wait_for_signal(signal: &mut Option<Signal>) {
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
                %address,
                "the verifier does not listen on loopback: any machine that can reach this port can use it, and JWTs are sent unencrypted"
            );
        }
        announce(address, &nodes);
        let signal = signals.next().await;
        tracing::info!(signal, "stopping");
        sidecar.drain();
        wait::sleep(Duration::from_millis(DRAIN_NOTICE_MS)).await;
        sidecar.stop().await;
        tracing::info!("stopped");
        0
    })
}

/// Prints the sidecar's address to standard output, or logs it if the log format is JSON.
fn announce(address: SocketAddr, nodes: &str) {
    let version = env!("CARGO_PKG_VERSION");
    match telemetry::log_format() {
        LogFormat::Json => {
            tracing::info!(version, %address, nodes, "the verifier has started")
        }
        LogFormat::Human => telemetry::print(&format!(
            "curfew {version} verifier\n  listen http://{address}\n  nodes  {nodes}\n"
        )),
    }
}
