//! A stream from a node to a verifier. Messages can be delayed and buffered for any time, and the
//! stream can be cut at any time. Messages are never reordered or repeated.

use crate::machine::TrueTime;
use crate::node::NodeEvent;
use crate::verifier::VerifierEvent;
use crate::world::{LeaseSimulation, PlannedEvent, say};
use curfew_consensus::feed::FreshnessFields;
use curfew_model::domain::LogIndex;
use std::collections::VecDeque;

/// A message from a node.
pub(crate) enum NodeMessage {
    Hello {
        /// `None` if a `resync` follows.
        id: Option<LogIndex>,
        nonce: u32,
        freshness_fields: FreshnessFields,
    },
    Revocation(LogIndex),
    Heartbeat(FreshnessFields),
    /// A client waits until all verifiers have acknowledged everything up to this index.
    Confirm(LogIndex),
    Resync(LogIndex),
}

pub(crate) const CLUSTER_ID: &str = "7f3ac210";

pub(crate) fn position(index: LogIndex) -> String {
    format!("{CLUSTER_ID}.{index}")
}

/// A message in the format of the feed.
pub(crate) fn event(id: Option<LogIndex>, name: &str, data: &str) -> String {
    let id = id.map_or_else(String::new, |index| format!("id: {}\n", position(index)));
    format!("{id}event: {name}\ndata: {data}\n\n")
}

/// A JSON object that contains the heartbeat fields and the fields in `more`.
pub(crate) fn with_freshness(freshness_fields: &FreshnessFields, more: &str) -> String {
    let freshness_fields = serde_json::to_string(freshness_fields).expect("texts and numbers");
    if more.is_empty() {
        freshness_fields
    } else {
        format!("{{{more},{}", &freshness_fields[1..])
    }
}

/// The response to a request for the list of revocations.
pub(crate) struct ListAnswer {
    pub(crate) nonce: u32,
    pub(crate) freshness_fields: FreshnessFields,
    pub(crate) position: LogIndex,
}

/// The response to an acknowledgement.
#[derive(Clone)]
pub(crate) struct AckAnswer {
    pub(crate) stream: usize,
    pub(crate) nonce: u32,
    pub(crate) freshness_fields: FreshnessFields,
}

pub(crate) struct SimulatedStream {
    pub(crate) node: usize,
    pub(crate) verifier: usize,
    /// The number of the verifier's process.
    pub(crate) process: u32,
    /// The verifier has everything up to this index. Either the node has sent it, or the verifier
    /// has said so.
    pub(crate) position: LogIndex,
    /// Whether the node writes to it.
    pub(crate) served: bool,
    /// Whether the verifier reads from it.
    pub(crate) read: bool,
    under_way: VecDeque<NodeMessage>,
    /// No message arrives before this time. So a later message cannot overtake an earlier one.
    ready: TrueTime,
}

impl SimulatedStream {
    pub(crate) fn new(node: usize, verifier: usize, process: u32, position: LogIndex) -> Self {
        Self {
            node,
            verifier,
            process,
            position,
            served: false,
            read: true,
            under_way: VecDeque::new(),
            ready: 0,
        }
    }

    /// The next message to arrive; `None` if the verifier does not read the stream.
    pub(crate) fn next(&mut self) -> Option<NodeMessage> {
        self.under_way.pop_front().filter(|_| self.read)
    }
}

impl LeaseSimulation {
    pub(crate) fn send(&mut self, stream: usize, what: NodeMessage) {
        let arrives = self.now + self.a_hop();
        let it = &mut self.streams[stream];
        it.ready = it.ready.max(arrives);
        it.under_way.push_back(what);
        let (after, verifier, process) = (it.ready - self.now, it.verifier, it.process);
        self.plan(
            after,
            PlannedEvent::Verifier(verifier, process, VerifierEvent::Arrived(stream)),
        );
    }

    pub(crate) fn send_revocations(&mut self, stream: usize, upto: LogIndex) {
        for index in self.streams[stream].position + 1..=upto {
            self.streams[stream].position = index;
            if self.history.is_revocation(index) {
                self.send(stream, NodeMessage::Revocation(index));
            }
        }
    }

    fn a_stream(&mut self) -> Option<usize> {
        let verifier = self.random.below(self.verifiers.len());
        self.verifiers[verifier].stream
    }

    /// A proxy or a kernel holds back all messages from now on. Returns the stream, and the time
    /// until which it is held.
    pub(crate) fn hold_a_stream(&mut self) -> Option<(usize, TrueTime)> {
        let until = self.now + self.random.between(50_000, 2 * self.timing.bound);
        let stream = self.a_stream()?;
        self.streams[stream].ready = self.streams[stream].ready.max(until);
        say!(self, "stream {stream} is held back until {until}");
        Some((stream, until))
    }

    pub(crate) fn cut_a_stream(&mut self) {
        if let Some(stream) = self.a_stream() {
            say!(self, "stream {stream} is cut");
            self.leave(stream);
            self.plan_verifier(0, self.streams[stream].verifier, VerifierEvent::Cut(stream));
        }
    }

    /// The verifier stops reading the stream. The node notices this later.
    pub(crate) fn leave(&mut self, stream: usize) {
        self.streams[stream].read = false;
        let after = self.random.between(100, self.timing.bound);
        self.plan_node(after, self.streams[stream].node, NodeEvent::Lost(stream));
    }
}
