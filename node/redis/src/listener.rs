//! Starts and stops the `redis` listener and its Sentinel.

use super::availability::Availability;
use super::connection::RedisService;
use super::sentinel::{self, Sentinel};
use super::socket::{RespServer, RespService as _};
use crate::client::Node;
use curfew_connection::server::RunningServer;
use curfew_connection::tls::{HandshakeFailures, ListenerTls, TlsServer};
use curfew_model::domain::NodeTiming;
use curfew_platform::clock::{Clock, wait};
use curfew_service::service::Service;
use curfew_stored::Store;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long a stopping node waits for clients to disconnect, because a PHP request reads and writes
/// its session on the same connection.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The Sentinel gets a third of the connection limit.
const SENTINEL_SHARE_DIVISOR: usize = 3;
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 22;

pub struct RedisListener {
    /// Already bound, so that a port conflict is reported before the node writes to disk.
    pub socket: TcpListener,
    pub advertised_address: String,
    /// TLS settings, which the Sentinel shares.
    pub tls: Option<ListenerTls>,
    pub workers: usize,
    pub sentinel: Option<SentinelListener>,
}

pub struct SentinelListener {
    pub socket: TcpListener,
    pub advertised_address: String,
    /// The master names that the Sentinel reports.
    pub names: Vec<String>,
}

#[derive(Clone)]
pub struct RunningRedis {
    /// The Redis listener, and the Sentinel listener if there is one.
    pub servers: Vec<RunningServer>,
    service: Arc<RedisService>,
    sentinel: Option<Arc<Sentinel>>,
}

impl RedisListener {
    /// Starts the listener on dedicated threads. Clients are told to retry until
    /// [`RunningRedis::open`] is called. Must be called on an actix system.
    pub fn start(
        self,
        mut connections_max: usize,
        clock: Clock,
        timing: NodeTiming,
    ) -> io::Result<RunningRedis> {
        let service = Arc::new(RedisService {
            node: OnceLock::new(),
            clock: clock.clone(),
            availability: Arc::new(Availability::new(self.advertised_address, timing)),
        });
        let start_tls = |tls| {
            TlsServer::start(
                RedisService::NAME,
                tls,
                plaintext_response,
                HandshakeFailures::default(),
            )
        };
        let tls = self.tls.map(start_tls).transpose()?;
        let mut servers = Vec::new();
        let mut sentinel = None;
        if let Some(listener) = self.sentinel {
            let shared = Arc::new(Sentinel::new(
                service.clone(),
                listener.advertised_address,
                listener.names,
            ));
            let server = RespServer::new(shared.clone(), tls.clone(), clock.clone());
            servers.push(server.start(
                listener.socket,
                1,
                connections_max / SENTINEL_SHARE_DIVISOR,
            )?);
            connections_max -= connections_max / SENTINEL_SHARE_DIVISOR;
            sentinel = Some(shared);
        }
        let server = RespServer::new(service.clone(), tls, clock);
        servers.push(server.start(self.socket, self.workers, connections_max)?);
        Ok(RunningRedis {
            servers,
            service,
            sentinel,
        })
    }
}

impl RunningRedis {
    /// Starts serving commands, including on connections that are already open.
    pub fn open(&self, node: &Arc<Service>, store: Arc<Store>) {
        let result = self.service.node.set(Node {
            service: node.clone(),
            store,
        });
        debug_assert!(result.is_ok(), "a node starts once");
        if let Some(shared) = &self.sentinel {
            actix_rt::spawn(sentinel::watch(
                Arc::downgrade(shared),
                node.cluster.clone(),
            ));
        }
    }

    /// Tells clients and load balancers to use another node. Commands still work.
    pub fn drain(&self) {
        self.service.availability.begin_shutdown();
    }

    /// Waits for clients to fail over to another node, if there is one.
    pub async fn hand_over(&self) {
        let node = self.service.node.get();
        if node.is_some_and(|node| node.cluster.has_other_members() == Some(true)) {
            let _ = wait::timeout(
                HANDOVER_TIMEOUT,
                self.service.availability.wait_until_drained(),
            )
            .await;
        }
    }

    /// Returns whether any client has locked a session on this node.
    pub fn has_seen_session_locks(&self) -> bool {
        self.service.availability.lock_holders.is_used()
    }

    /// Waits for the requests that hold a session lock, and closes all other connections.
    pub async fn wait_for_session_locks(&self) {
        let availability = &self.service.availability;
        let holders = &availability.lock_holders;
        let connections = holders.count();
        if connections > 0 {
            tracing::info!(
                connections,
                "waiting for requests to release their session locks; signal again to stop now"
            );
        }
        // Keep serving at first, so that one slow request doesn't take a single node offline.
        holders.wait_for_current().await;
        holders.close();
        tracing::info!(
            connections = holders.count(),
            "now serving only the Redis clients that hold a session lock"
        );
        availability.disconnect_clients();
        holders.wait_for_current().await;
    }

    /// Logs a warning if stopping now would leave sessions locked.
    pub fn report_session_locks(&self) {
        let connections = self.service.availability.lock_holders.count();
        if connections > 0 {
            tracing::warn!(
                connections,
                "the node is stopping while requests hold session locks, so those sessions may be blocked until the locks expire"
            );
        }
    }
}

fn plaintext_response(first_byte: u8) -> Option<String> {
    let error = "-ERR this port speaks TLS; use an address that begins with rediss://\r\n";
    (first_byte != TLS_HANDSHAKE).then(|| error.to_owned())
}
