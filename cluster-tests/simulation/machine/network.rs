//! The simulated network and global clock.
//!
//! Connections behave like TCP: bytes arrive in order or not at all, so a fault can only delay them
//! or close the connection. Data that a host has already sent still arrives after it closes the
//! connection.

use crate::rng;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::task::Waker;

/// A host ID. The host's address is `127.0.0.<id>`.
pub type Host = u8;

/// The time until TCP keepalive detects a dead peer.
const KEEPALIVE_MS: u64 = 60_000;
/// TCP's minimum retransmission timeout.
const RETRANSMISSION_MS: u64 = 200;

thread_local! {
    static NETWORK: RefCell<Network> = RefCell::default();
}

/// Calls `f` with the current thread's network.
pub fn with<T>(f: impl FnOnce(&mut Network) -> T) -> T {
    NETWORK.with_borrow_mut(f)
}

/// Returns the time since the simulation started, unaffected by clock skew.
pub fn now_ms() -> u64 {
    with(|network| network.now_ms)
}

pub fn address(host: Host, port: u16) -> SocketAddr {
    (Ipv4Addr::new(127, 0, 0, host), port).into()
}

/// All hosts and their connections.
#[derive(Default)]
pub struct Network {
    now_ms: u64,
    /// The host whose code is currently running.
    pub current_host: Host,
    /// One in this many packets is lost and retransmitted. 0 disables packet loss.
    pub packet_loss_one_in: u64,
    links: BTreeMap<(Host, Host), Link>,
    /// How many bytes each limited link can still deliver in this millisecond.
    budgets: BTreeMap<(Host, Host), usize>,
    powered_off: BTreeSet<Host>,
    pub(crate) listeners: BTreeMap<SocketAddr, Backlog>,
    /// A connection's two endpoints have the IDs `n` and `n ^ 1`.
    endpoints: BTreeMap<u64, Endpoint>,
    /// The endpoints that are waiting for a packet or a reset.
    pending_endpoints: BTreeSet<u64>,
    next_endpoint_id: u64,
    trace: DefaultHasher,
}

/// A one-way link between two hosts.
#[derive(Default, Clone, Copy)]
struct Link {
    delay_ms: u64,
    /// The number of active partitions that block this link.
    partitions: u32,
    /// The bandwidth that all connections on this link share, or `None` if it is unlimited.
    bytes_per_ms: Option<usize>,
}

/// The connections that a listener has not accepted yet.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) endpoints: VecDeque<u64>,
    pub(crate) waker: Option<Waker>,
}

/// One side of a connection, including its inbound packets.
#[derive(Default)]
pub(crate) struct Endpoint {
    host: Host,
    pub(crate) peer: Host,
    /// Inbound packets and their earliest arrival times. An empty packet closes the connection.
    in_flight: VecDeque<(u64, Bytes)>,
    stalled_until_ms: u64,
    reset_at_ms: Option<u64>,
    /// Whether all inbound packets are dropped.
    is_blackholed: bool,
    /// Whether the owning process has closed this endpoint or exited.
    is_closed: bool,
    pub(crate) received: VecDeque<Bytes>,
    pub(crate) is_reset: bool,
    pub(crate) waker: Option<Waker>,
}

impl Network {
    /// Advances time by one millisecond and delivers the packets that are due.
    pub fn tick(&mut self) {
        self.now_ms += 1;
        for (hosts, budget) in &mut self.budgets {
            *budget = self.links[hosts].bytes_per_ms.unwrap_or(usize::MAX);
        }
        // A random order gives each connection an equal share of a limited link.
        let mut pending = Vec::from_iter(std::mem::take(&mut self.pending_endpoints));
        while !pending.is_empty() {
            let next = rng::below(pending.len() as u64) as usize;
            self.deliver(pending.swap_remove(next));
        }
    }

    /// Returns a hash of the time and destination of every delivery so far.
    pub fn trace_hash(&self) -> u64 {
        self.trace.finish()
    }

    /// Sets the latency in both directions between two hosts.
    pub fn set_latency(&mut self, host: Host, peer: Host, one_way_ms: u64) {
        for direction in [(host, peer), (peer, host)] {
            self.links.entry(direction).or_default().delay_ms = one_way_ms;
        }
    }

    /// Limits the bandwidth in one direction. `None` removes the limit. Send buffers are unbounded,
    /// so a sender can't tell that the link is slow.
    pub fn set_bandwidth(&mut self, from: Host, to: Host, bytes_per_ms: Option<usize>) {
        self.links.entry((from, to)).or_default().bytes_per_ms = bytes_per_ms;
        match bytes_per_ms {
            Some(budget) => self.budgets.insert((from, to), budget),
            None => self.budgets.remove(&(from, to)),
        };
    }

    /// Blocks all packets in one direction.
    pub fn partition(&mut self, from: Host, to: Host) {
        self.links.entry((from, to)).or_default().partitions += 1;
    }

    /// Undoes one [`Self::partition`]. Each connection retransmits its lost packets after a random
    /// delay.
    pub fn heal(&mut self, from: Host, to: Host) {
        self.links.entry((from, to)).or_default().partitions -= 1;
        for endpoint in self.endpoints.values_mut() {
            if (endpoint.peer, endpoint.host) == (from, to) && !endpoint.in_flight.is_empty() {
                let due_ms = self.now_ms + rng::below(RETRANSMISSION_MS);
                endpoint.stalled_until_ms = endpoint.stalled_until_ms.max(due_ms);
            }
        }
    }

    /// Returns the open endpoints on both sides of the host's connections.
    pub fn local_and_remote_endpoints(&self, host: Host) -> Vec<u64> {
        let open = self
            .endpoints
            .iter()
            .filter(|(_, endpoint)| !endpoint.is_closed);
        let matching = open.filter(|(_, endpoint)| endpoint.host == host || endpoint.peer == host);
        matching.map(|(id, _)| *id).collect()
    }

    /// Returns the host's open endpoints.
    pub fn local_endpoints(&self, host: Host) -> Vec<u64> {
        let open = self
            .endpoints
            .iter()
            .filter(|(_, endpoint)| !endpoint.is_closed);
        let matching = open.filter(|(_, endpoint)| endpoint.host == host);
        matching.map(|(id, _)| *id).collect()
    }

    /// Delays all packets to an endpoint for `duration_ms`.
    pub fn stall(&mut self, id: u64, duration_ms: u64) {
        self.endpoint_mut(id).stalled_until_ms = self.now_ms + duration_ms;
    }

    /// Silently drops all packets to an endpoint, like a firewall that has lost its connection
    /// state.
    pub fn blackhole(&mut self, id: u64) {
        let endpoint = self.endpoint_mut(id);
        endpoint.is_blackholed = true;
        endpoint.in_flight.clear();
        self.reset(id, KEEPALIVE_MS);
        self.reset(id ^ 1, KEEPALIVE_MS);
    }

    /// Schedules a connection reset for an endpoint.
    pub fn reset(&mut self, id: u64, after_ms: u64) {
        let at_ms = self.now_ms + after_ms;
        if let Some(endpoint) = self.endpoints.get_mut(&id) {
            endpoint.reset_at_ms = Some(
                endpoint
                    .reset_at_ms
                    .map_or(at_ms, |scheduled_ms| scheduled_ms.min(at_ms)),
            );
            self.pending_endpoints.insert(id);
        }
    }

    /// Powers off a host without notifying its peers.
    pub fn power_off(&mut self, host: Host) {
        self.powered_off.insert(host);
    }

    pub fn power_on(&mut self, host: Host) {
        self.powered_off.remove(&host);
    }

    /// Returns the round-trip time in milliseconds and whether `to` is currently reachable.
    pub fn probe(&self, from: Host, to: Host) -> (u64, bool) {
        let outbound = self.link(from, to);
        let inbound = self.link(to, from);
        let is_reachable =
            outbound.partitions + inbound.partitions == 0 && !self.powered_off.contains(&to);
        (outbound.delay_ms + inbound.delay_ms, is_reachable)
    }

    /// Connects the current host to a listener. Returns the local endpoint, or `None` if nothing is
    /// listening.
    pub(crate) fn connect(&mut self, to: Host, port: u16) -> Option<u64> {
        let id = self.next_endpoint_id;
        let backlog = self.listeners.get_mut(&address(to, port))?;
        backlog.endpoints.push_back(id ^ 1);
        backlog.waker.take().into_iter().for_each(Waker::wake);
        for (id, host, peer) in [(id, self.current_host, to), (id ^ 1, to, self.current_host)] {
            let endpoint = Endpoint {
                host,
                peer,
                ..Endpoint::default()
            };
            self.endpoints.insert(id, endpoint);
        }
        self.next_endpoint_id += 2;
        Some(id)
    }

    pub(crate) fn send(&mut self, from: u64, packet: Bytes) {
        let host = self.endpoint_mut(from).host;
        let peer = self.endpoint_mut(from).peer;
        let mut arrival_ms = self.now_ms + self.link(host, peer).delay_ms;
        if self.packet_loss_one_in > 0 && rng::one_in(self.packet_loss_one_in) {
            arrival_ms += RETRANSMISSION_MS;
        }
        let endpoint = self.endpoint_mut(from ^ 1);
        if !endpoint.is_blackholed {
            endpoint.in_flight.push_back((arrival_ms, packet));
            self.pending_endpoints.insert(from ^ 1);
        }
    }

    pub(crate) fn close(&mut self, id: u64) {
        let endpoint = self.endpoint_mut(id);
        endpoint.is_closed = true;
        endpoint.waker = None;
        let host = endpoint.host;
        if self.endpoint_mut(id ^ 1).is_closed {
            self.endpoints.remove(&id);
            self.endpoints.remove(&(id ^ 1));
        } else if self.powered_off.contains(&host) {
            self.reset(id ^ 1, KEEPALIVE_MS);
        } else {
            self.send(id, Bytes::new());
        }
    }

    pub(crate) fn endpoint_mut(&mut self, id: u64) -> &mut Endpoint {
        let endpoint = self.endpoints.get_mut(&id);
        endpoint.expect("a connection exists until both ends are closed")
    }

    fn link(&self, from: Host, to: Host) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    fn deliver(&mut self, id: u64) {
        let Some((host, peer)) = self
            .endpoints
            .get(&id)
            .map(|endpoint| (endpoint.host, endpoint.peer))
        else {
            return;
        };
        let now_ms = self.now_ms;
        let link = self.link(peer, host);
        let is_reachable = link.partitions == 0 && !self.powered_off.contains(&host);
        let mut unlimited = usize::MAX;
        let budget = self
            .budgets
            .get_mut(&(peer, host))
            .unwrap_or(&mut unlimited);
        let endpoint = self.endpoints.get_mut(&id).expect("endpoint exists");
        let previous_len = endpoint.received.len();
        while is_reachable
            && endpoint.stalled_until_ms <= now_ms
            && *budget > 0
            && let Some((arrival_ms, mut packet)) = endpoint
                .in_flight
                .pop_front_if(|(arrival_ms, _)| *arrival_ms <= now_ms)
        {
            if packet.len() > *budget {
                endpoint
                    .in_flight
                    .push_front((arrival_ms, packet.split_off(*budget)));
            }
            *budget -= packet.len();
            endpoint.received.push_back(packet);
        }
        let is_reset = endpoint
            .reset_at_ms
            .take_if(|at_ms| *at_ms <= now_ms)
            .is_some();
        endpoint.is_reset |= is_reset;
        let has_events = is_reset || endpoint.received.len() > previous_len;
        let is_closed = endpoint.is_closed;
        if has_events && let Some(waker) = endpoint.waker.take() {
            waker.wake();
        }
        if !endpoint.in_flight.is_empty() || endpoint.reset_at_ms.is_some() {
            self.pending_endpoints.insert(id);
        }
        if has_events {
            (now_ms, id).hash(&mut self.trace);
        }
        if has_events && is_closed {
            self.endpoint_mut(id).received.clear();
            self.reset(id ^ 1, link.delay_ms);
        }
    }
}
