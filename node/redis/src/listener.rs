//! Starts and stops the `redis` listener and its Sentinel.

use super::availability::Availability;
use super::connection::RedisService;
use super::sentinel::{self, Sentinel};
use super::socket::{RespServer, RespService as _};
use curfew_connection::server::RunningServer;
use curfew_connection::tls::{HandshakeFailures, ListenerTls, TlsServer};
use curfew_model::domain::NodeTiming;
use curfew_platform::clock::{Clock, wait};
use curfew_service::node::Service;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long a node that stops waits for its clients to leave. A PHP request reads and writes its
/// session on one connection.
const HANDOVER_MAX: Duration = Duration::from_secs(1);
/// The Sentinel gets one of this many connections.
const SENTINEL_PART: usize = 3;
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 22;

/// The socket of the listener, and its settings.
pub struct RedisListener {
    /// The socket. It is already bound, so that a port in use is reported before the node writes to
    /// disk.
    pub socket: TcpListener,
    /// The address at which clients reach it.
    pub advertised: String,
    /// The certificate, if clients use TLS. The Sentinel has it too.
    pub tls: Option<ListenerTls>,
    /// The number of threads.
    pub workers: usize,
    /// The Sentinel, if it is on.
    pub sentinel: Option<SentinelListener>,
}

/// The socket of the Sentinel, and its settings.
pub struct SentinelListener {
    /// The socket, already bound.
    pub socket: TcpListener,
    /// The address at which clients reach it.
    pub advertised: String,
    /// The names under which it lists the cluster.
    pub names: Vec<String>,
}

/// A listener that runs.
#[derive(Clone)]
pub struct RunningRedis {
    /// The Redis listener, and the Sentinel listener if there is one.
    pub servers: Vec<RunningServer>,
    service: Arc<RedisService>,
    sentinel: Option<Arc<Sentinel>>,
}

impl RedisListener {
    /// Starts the listener on threads of its own. Until [`RunningRedis::open`], clients are asked to
    /// retry. Must be called on an actix system.
    pub fn start(
        self,
        mut connections_max: usize,
        clock: Clock,
        timing: NodeTiming,
    ) -> io::Result<RunningRedis> {
        let service = Arc::new(RedisService {
            node: OnceLock::new(),
            clock: clock.clone(),
            availability: Arc::new(Availability::new(self.advertised, timing)),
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
        let (mut servers, mut sentinel) = (Vec::new(), None);
        if let Some(listener) = self.sentinel {
            let shared = Arc::new(Sentinel::new(
                service.clone(),
                listener.advertised,
                listener.names,
            ));
            let server = RespServer::new(shared.clone(), tls.clone(), clock.clone());
            servers.push(server.start(listener.socket, 1, connections_max / SENTINEL_PART)?);
            connections_max -= connections_max / SENTINEL_PART;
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
    /// Serves the complete node from the next command on, also on connections that are open already.
    pub fn open(&self, node: &Arc<Service>) {
        let opened = self.service.node.set(node.clone());
        debug_assert!(opened.is_ok(), "a node starts once");
        if let Some(shared) = &self.sentinel {
            actix_rt::spawn(sentinel::watch(
                Arc::downgrade(shared),
                node.cluster.clone(),
            ));
        }
    }

    /// Tells clients and balancers to use another node. Commands still work.
    pub fn drain(&self) {
        self.service.availability.begin_to_stop();
    }

    /// Gives the clients time to go to another node, if there is one.
    pub async fn hand_over(&self) {
        let node = self.service.node.get();
        if node.is_some_and(|node| node.cluster.has_other_members() == Some(true)) {
            let _ = wait::timeout(HANDOVER_MAX, self.service.availability.deserted()).await;
        }
    }
}

fn plaintext_response(first_byte: u8) -> Option<String> {
    let error = "-ERR this port speaks TLS; use an address that begins with rediss://\r\n";
    (first_byte != TLS_HANDSHAKE).then(|| error.to_owned())
}
