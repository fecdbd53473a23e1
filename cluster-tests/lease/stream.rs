//! A stream from a node to a verifier. It can be delayed or disconnected at any time, but never
//! reorders or duplicates messages.

use crate::clocks::TrueTime;
use crate::node::NodeEvent;
use crate::simulation::{LeaseSimulation, ScheduledEvent, log_step};
use crate::verifier::VerifierEvent;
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
pub(crate) fn format_event(id: Option<LogIndex>, name: &str, data: &str) -> String {
    let id = id.map_or_else(String::new, |index| format!("id: {}\n", position(index)));
    format!("{id}event: {name}\ndata: {data}\n\n")
}

/// Builds a JSON object from the freshness fields and `extra_fields`.
pub(crate) fn freshness_json(freshness_fields: &FreshnessFields, extra_fields: &str) -> String {
    let freshness_fields =
        serde_json::to_string(freshness_fields).expect("fields are serializable");
    if extra_fields.is_empty() {
        freshness_fields
    } else {
        format!("{{{extra_fields},{}", &freshness_fields[1..])
    }
}

pub(crate) struct ListResponse {
    pub(crate) nonce: u32,
    pub(crate) freshness_fields: FreshnessFields,
    pub(crate) position: LogIndex,
}

#[derive(Clone)]
pub(crate) struct AckResponse {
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
    pub(crate) is_node_connected: bool,
    pub(crate) is_verifier_connected: bool,
    in_flight: VecDeque<NodeMessage>,
    /// No message arrives before this time, which preserves ordering.
    earliest_delivery: TrueTime,
}

impl SimulatedStream {
    pub(crate) fn new(node: usize, verifier: usize, process: u32, position: LogIndex) -> Self {
        Self {
            node,
            verifier,
            process,
            position,
            is_node_connected: false,
            is_verifier_connected: true,
            in_flight: VecDeque::new(),
            earliest_delivery: 0,
        }
    }

    /// Takes the next message, discarding it if the verifier has disconnected.
    pub(crate) fn receive(&mut self) -> Option<NodeMessage> {
        self.in_flight
            .pop_front()
            .filter(|_| self.is_verifier_connected)
    }
}

impl LeaseSimulation {
    pub(crate) fn send(&mut self, stream: usize, message: NodeMessage) {
        let arrival = self.now + self.network_delay();
        let state = &mut self.streams[stream];
        state.earliest_delivery = state.earliest_delivery.max(arrival);
        state.in_flight.push_back(message);
        let delay = state.earliest_delivery - self.now;
        let verifier = state.verifier;
        let process = state.process;
        self.schedule(
            delay,
            ScheduledEvent::Verifier(verifier, process, VerifierEvent::MessageReceived(stream)),
        );
    }

    pub(crate) fn send_revocations(&mut self, stream: usize, last_index: LogIndex) {
        for index in self.streams[stream].position + 1..=last_index {
            self.streams[stream].position = index;
            if self.history.is_revocation(index) {
                self.send(stream, NodeMessage::Revocation(index));
            }
        }
    }

    fn random_stream(&mut self) -> Option<usize> {
        let verifier = self.rng.below(self.verifiers.len());
        self.verifiers[verifier].stream
    }

    /// Simulates buffering by a proxy or the kernel. Returns the stream and the time it resumes.
    pub(crate) fn stall_random_stream(&mut self) -> Option<(usize, TrueTime)> {
        let until = self.now + self.rng.between(50_000, 2 * self.timing.bound);
        let stream = self.random_stream()?;
        self.streams[stream].earliest_delivery = self.streams[stream].earliest_delivery.max(until);
        log_step!(self, "stream {stream} is stalled until {until}");
        Some((stream, until))
    }

    pub(crate) fn break_random_stream(&mut self) {
        if let Some(stream) = self.random_stream() {
            log_step!(self, "stream {stream} is cut");
            self.disconnect(stream);
            self.schedule_verifier(
                0,
                self.streams[stream].verifier,
                VerifierEvent::StreamBroken(stream),
            );
        }
    }

    /// Closes the verifier's end of a stream. The node notices after a delay.
    pub(crate) fn disconnect(&mut self, stream: usize) {
        self.streams[stream].is_verifier_connected = false;
        let delay = self.rng.between(100, self.timing.bound);
        self.schedule_node(
            delay,
            self.streams[stream].node,
            NodeEvent::StreamLost(stream),
        );
    }
}
