//! The simulated network and global clock.
//!
//! Connections behave like TCP: bytes arrive in order or not at all, so a fault can only delay them
//! or close the connection. Data that a host has already sent still arrives after it closes the
//! connection.

use crate::chance;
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
pub fn with<T>(work: impl FnOnce(&mut Network) -> T) -> T {
    NETWORK.with_borrow_mut(work)
}

/// Returns the time since the simulation started, unaffected by clock skew.
#[must_use]
pub fn now_ms() -> u64 {
    with(|network| network.now_ms)
}

#[must_use]
pub fn address(host: Host, port: u16) -> SocketAddr {
    (Ipv4Addr::new(127, 0, 0, host), port).into()
}

/// All hosts and their connections.
#[derive(Default)]
pub struct Network {
    now_ms: u64,
    /// The host whose code is currently running.
    pub current: Host,
    /// One in this many packets is lost and retransmitted. 0 disables packet loss.
    pub loses_one_in: u64,
    links: BTreeMap<(Host, Host), Link>,
    /// How many bytes each limited link can still deliver in this millisecond.
    budgets: BTreeMap<(Host, Host), usize>,
    powered_off: BTreeSet<Host>,
    pub(crate) listeners: BTreeMap<SocketAddr, Backlog>,
    /// A connection's two endpoints have the IDs `n` and `n ^ 1`.
    ends: BTreeMap<u64, End>,
    /// The endpoints that are waiting for a packet or a reset.
    awaiting: BTreeSet<u64>,
    next_end: u64,
    trace: DefaultHasher,
}

/// A one-way link between two hosts.
#[derive(Default, Clone, Copy)]
struct Link {
    delay_ms: u64,
    /// The number of active partitions that block this link.
    cuts: u32,
    /// The bandwidth that all connections on this link share, or `None` if it is unlimited.
    bytes_per_ms: Option<usize>,
}

/// The connections that a listener has not accepted yet.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) ends: VecDeque<u64>,
    pub(crate) waker: Option<Waker>,
}

/// One side of a connection, including its inbound packets.
#[derive(Default)]
pub(crate) struct End {
    host: Host,
    pub(crate) peer: Host,
    /// Inbound packets and their earliest arrival times. An empty packet closes the connection.
    under_way: VecDeque<(u64, Bytes)>,
    stalled_until_ms: u64,
    reset_at_ms: Option<u64>,
    /// Whether all inbound packets are dropped.
    is_lost: bool,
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
        let mut awaiting = Vec::from_iter(std::mem::take(&mut self.awaiting));
        while !awaiting.is_empty() {
            let next = chance::below(awaiting.len() as u64) as usize;
            self.deliver(awaiting.swap_remove(next));
        }
    }

    /// Returns a hash of the time and destination of every delivery so far.
    #[must_use]
    pub fn trace(&self) -> u64 {
        self.trace.finish()
    }

    /// Sets the latency in both directions between two hosts.
    pub fn set_distance(&mut self, one: Host, other: Host, one_way_ms: u64) {
        for way in [(one, other), (other, one)] {
            self.links.entry(way).or_default().delay_ms = one_way_ms;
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
    pub fn cut(&mut self, from: Host, to: Host) {
        self.links.entry((from, to)).or_default().cuts += 1;
    }

    /// Undoes one [`Self::partition`]. Each connection retransmits its lost packets after a random
    /// delay.
    pub fn mend(&mut self, from: Host, to: Host) {
        self.links.entry((from, to)).or_default().cuts -= 1;
        for end in self.ends.values_mut() {
            if (end.peer, end.host) == (from, to) && !end.under_way.is_empty() {
                let due_ms = self.now_ms + chance::below(RETRANSMISSION_MS);
                end.stalled_until_ms = end.stalled_until_ms.max(due_ms);
            }
        }
    }

    /// Returns the open endpoints on both sides of the host's connections.
    #[must_use]
    pub fn ends_around(&self, host: Host) -> Vec<u64> {
        let open = self.ends.iter().filter(|(_, end)| !end.is_closed);
        let around = open.filter(|(_, end)| end.host == host || end.peer == host);
        around.map(|(number, _)| *number).collect()
    }

    /// Returns the host's open endpoints.
    #[must_use]
    pub fn ends_of(&self, host: Host) -> Vec<u64> {
        let open = self.ends.iter().filter(|(_, end)| !end.is_closed);
        let own = open.filter(|(_, end)| end.host == host);
        own.map(|(number, _)| *number).collect()
    }

    /// Delays all packets to an endpoint for `duration_ms`.
    pub fn stall(&mut self, end: u64, ms: u64) {
        self.end(end).stalled_until_ms = self.now_ms + ms;
    }

    /// Silently drops all packets to an endpoint, like a firewall that has lost its connection
    /// state.
    pub fn lose(&mut self, end: u64) {
        let lost = self.end(end);
        lost.is_lost = true;
        lost.under_way.clear();
        self.reset(end, KEEPALIVE_MS);
        self.reset(end ^ 1, KEEPALIVE_MS);
    }

    /// Schedules a connection reset for an endpoint.
    pub fn reset(&mut self, number: u64, after_ms: u64) {
        let at_ms = self.now_ms + after_ms;
        if let Some(end) = self.ends.get_mut(&number) {
            end.reset_at_ms = Some(end.reset_at_ms.map_or(at_ms, |it| it.min(at_ms)));
            self.awaiting.insert(number);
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
    #[must_use]
    pub fn reach(&self, from: Host, to: Host) -> (u64, bool) {
        let (there, back) = (self.link(from, to), self.link(to, from));
        let is_open = there.cuts + back.cuts == 0 && !self.powered_off.contains(&to);
        (there.delay_ms + back.delay_ms, is_open)
    }

    /// Connects the current host to a listener. Returns the local endpoint, or `None` if nothing is
    /// listening.
    pub(crate) fn connect(&mut self, to: Host, port: u16) -> Option<u64> {
        let (number, backlog) = (self.next_end, self.listeners.get_mut(&address(to, port))?);
        backlog.ends.push_back(number ^ 1);
        backlog.waker.take().into_iter().for_each(Waker::wake);
        for (number, host, peer) in [(number, self.current, to), (number ^ 1, to, self.current)] {
            let end = End {
                host,
                peer,
                ..End::default()
            };
            self.ends.insert(number, end);
        }
        self.next_end += 2;
        Some(number)
    }

    pub(crate) fn send(&mut self, from: u64, packet: Bytes) {
        let (host, peer) = (self.end(from).host, self.end(from).peer);
        let mut at_ms = self.now_ms + self.link(host, peer).delay_ms;
        if self.loses_one_in > 0 && chance::one_in(self.loses_one_in) {
            at_ms += RETRANSMISSION_MS;
        }
        let end = self.end(from ^ 1);
        if !end.is_lost {
            end.under_way.push_back((at_ms, packet));
            self.awaiting.insert(from ^ 1);
        }
    }

    pub(crate) fn close(&mut self, number: u64) {
        let end = self.end(number);
        (end.is_closed, end.waker) = (true, None);
        let host = end.host;
        if self.end(number ^ 1).is_closed {
            self.ends.remove(&number);
            self.ends.remove(&(number ^ 1));
        } else if self.powered_off.contains(&host) {
            self.reset(number ^ 1, KEEPALIVE_MS);
        } else {
            self.send(number, Bytes::new());
        }
    }

    pub(crate) fn end(&mut self, number: u64) -> &mut End {
        let end = self.ends.get_mut(&number);
        end.expect("a connection exists until both ends are closed")
    }

    fn link(&self, from: Host, to: Host) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    fn deliver(&mut self, number: u64) {
        let Some((host, peer)) = self.ends.get(&number).map(|end| (end.host, end.peer)) else {
            return;
        };
        let (now_ms, link) = (self.now_ms, self.link(peer, host));
        let is_open = link.cuts == 0 && !self.powered_off.contains(&host);
        let mut unlimited = usize::MAX;
        let budget = self
            .budgets
            .get_mut(&(peer, host))
            .unwrap_or(&mut unlimited);
        let end = self.ends.get_mut(&number).expect("it was found above");
        let before = end.received.len();
        while is_open
            && end.stalled_until_ms <= now_ms
            && *budget > 0
            && let Some((at_ms, mut packet)) =
                end.under_way.pop_front_if(|(at_ms, _)| *at_ms <= now_ms)
        {
            if packet.len() > *budget {
                end.under_way.push_front((at_ms, packet.split_off(*budget)));
            }
            *budget -= packet.len();
            end.received.push_back(packet);
        }
        let is_reset = end.reset_at_ms.take_if(|at_ms| *at_ms <= now_ms).is_some();
        end.is_reset |= is_reset;
        let (has_news, is_closed) = (is_reset || end.received.len() > before, end.is_closed);
        if has_news && let Some(waker) = end.waker.take() {
            waker.wake();
        }
        if !end.under_way.is_empty() || end.reset_at_ms.is_some() {
            self.awaiting.insert(number);
        }
        if has_news {
            (now_ms, number).hash(&mut self.trace);
        }
        if has_news && is_closed {
            self.end(number).received.clear();
            self.reset(number ^ 1, link.delay_ms);
        }
    }
}
