//! A stream from a node to a verifier. It can be delayed or disconnected at any time, but never
//! reorders or duplicates messages.

use crate::machine::TrueTime;
use crate::node::NodeEvent;
use crate::verifier::VerifierEvent;
use crate::world::{LeaseSimulation, PlannedEvent, say};
use curfew_consensus::feed::FreshnessFields;
use curfew_model::domain::LogIndex;
use std::collections::VecDeque;

pub(crate) enum NodeMessage {
    Hello {
        /// `None` if a `resync` follows.
        id: Option<LogIndex>,
        nonce: u32,
        freshness_fields: FreshnessFields,
    },
    Revocation(LogIndex),
    Heartbeat(FreshnessFields),
    /// Requests an acknowledgment up to this index.
    Confirm(LogIndex),
    Resync(LogIndex),
}

pub(crate) const CLUSTER_ID: &str = "7f3ac210";

pub(crate) fn position(index: LogIndex) -> String {
    format!("{CLUSTER_ID}.{index}")
}

/// Formats a Server-Sent Event.
pub(crate) fn event(id: Option<LogIndex>, name: &str, data: &str) -> String {
    let id = id.map_or_else(String::new, |index| format!("id: {}\n", position(index)));
    format!("{id}event: {name}\ndata: {data}\n\n")
}

/// Builds a JSON object from the freshness fields and `extra_fields`.
pub(crate) fn with_freshness(freshness_fields: &FreshnessFields, more: &str) -> String {
    let freshness_fields = serde_json::to_string(freshness_fields).expect("texts and numbers");
    if more.is_empty() {
        freshness_fields
    } else {
        format!("{{{more},{}", &freshness_fields[1..])
    }
}

pub(crate) struct ListAnswer {
    pub(crate) nonce: u32,
    pub(crate) freshness_fields: FreshnessFields,
    pub(crate) position: LogIndex,
}

#[derive(Clone)]
pub(crate) struct AckAnswer {
    pub(crate) stream: usize,
    pub(crate) nonce: u32,
    pub(crate) freshness_fields: FreshnessFields,
}

pub(crate) struct SimulatedStream {
    pub(crate) node: usize,
    pub(crate) verifier: usize,
    /// The verifier's process number.
    pub(crate) process: u32,
    /// The last index sent, or initially the verifier's resume position.
    pub(crate) position: LogIndex,
    pub(crate) served: bool,
    pub(crate) read: bool,
    under_way: VecDeque<NodeMessage>,
    /// No message arrives before this time, which preserves ordering.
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

    /// Takes the next message, discarding it if the verifier has disconnected.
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

    /// Simulates buffering by a proxy or the kernel. Returns the stream and the time it resumes.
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

    /// Closes the verifier's end of a stream. The node notices after a delay.
    pub(crate) fn leave(&mut self, stream: usize) {
        self.streams[stream].read = false;
        let after = self.random.between(100, self.timing.bound);
        self.plan_node(after, self.streams[stream].node, NodeEvent::Lost(stream));
    }
}
