//! A simulated verifier. It runs the production [`Tracker`] and [`Core`], and replaces only their
//! sockets.

use crate::clocks::{TrueTime, WALL_MS};
use crate::injected_bugs::InjectedBug;
use crate::node::NodeEvent;
use crate::signer::{Signer, jwks};
use crate::simulation::{LeaseSimulation, log_step};
use crate::stream::{
    AckResponse, CLUSTER_ID, ListResponse, NodeMessage, SimulatedStream, format_event,
    freshness_json, position,
};
use curfew_consensus::feed::FreshnessFields;
use curfew_model::domain::LogIndex;
use curfew_verifier::clock::{Clock, Reading};
use curfew_verifier::core::Core;
use curfew_verifier::feed::{AckDue, Due, FeedError, Tracker};
use curfew_verifier::freshness::Fresh;
use curfew_verifier::jwt::Claims;
use curfew_verifier::memory::{Revocation, Scope};
use curfew_verifier::{Keys, SessionId, Settings};
use serde_json::json;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Longer than any simulation.
const RETENTION_MS: u64 = 600_000;
/// The number of log indexes that have a session.
const SESSION_COUNT: u64 = 256;
/// The `iat` of all JWTs, which is earlier than any simulated wall clock.
const ISSUED_AT: u64 = 1_767_261_000;
/// Long enough that no JWT expires during a simulation.
const JWT_LIFETIME: Duration = Duration::from_secs(100_000);
const ISSUER: &str = "https://sessions.example.com";

/// The cluster's JWKS and one session per log index. Session 0 is never revoked.
static FIXTURES: LazyLock<(String, Vec<IssuedSession>)> = LazyLock::new(|| {
    let signer = Signer::new("EdDSA", "k1");
    (
        jwks(&[&signer]),
        (0..SESSION_COUNT)
            .map(|index| IssuedSession::new(index, &signer))
            .collect(),
    )
});

struct IssuedSession {
    claims: Claims,
    jwt: String,
    /// The session's revocation in feed format.
    revocation: String,
}

impl IssuedSession {
    fn new(index: LogIndex, signer: &Signer) -> Self {
        let session_id = session_id(index);
        let expires_at = ISSUED_AT + JWT_LIFETIME.as_secs();
        let jwt = signer.jwt(&json!({
            "iss": ISSUER, "sub": "ada", "aud": "curfew", "client_id": "web", "jti": "A", "sid": session_id.to_string(), "rev": 1,
            "iat": ISSUED_AT, "exp": expires_at,
        }));
        let revocation = json!({
            "index": index, "scope": "session", "session_id": session_id.to_string(), "user_id": "ada",
            "at": "2026-01-01T10:00:00.000Z", "until": "2026-01-01T10:10:00.000Z",
        });
        let claims = Claims {
            session_id,
            user_id: "ada".into(),
            rev: 1,
            kid: "k1".into(),
            issued_at: ISSUED_AT,
            not_before: None,
            expires_at,
            jwt_id: "A".into(),
            audience: std::iter::empty().collect(),
            all: curfew_verifier::jwt::AllClaims::default(),
        };
        Self {
            claims,
            jwt,
            revocation: revocation.to_string(),
        }
    }

    fn for_index(index: LogIndex) -> &'static Self {
        &FIXTURES.1[index as usize]
    }
}

fn session_id(index: LogIndex) -> SessionId {
    SessionId(u128::from(index).to_be_bytes())
}

/// A step of a verifier's process.
pub(crate) enum VerifierEvent {
    /// The verifier starts by requesting the revocation list.
    RequestList,
    ListReceived(Box<ListResponse>),
    MessageReceived(usize),
    StreamBroken(usize),
    /// Stores a revocation that an injected bug delayed.
    StoreRevocation(LogIndex),
    SendAck,
    AckResponseReceived(Box<AckResponse>),
    CheckIdleTimeout,
    /// Verification takes two steps: checking the lease, then looking up revocations.
    Verify,
    LookUpRevocations {
        started_at: TrueTime,
        fresh: Fresh,
    },
    /// The second step if an injected bug did the lookup first. Bit `n` of `missing_mask` is set if
    /// the lookup missed entry `last_index - n`.
    LateLeaseCheck {
        started_at: TrueTime,
        last_index: LogIndex,
        missing_mask: u64,
    },
}

#[derive(Default)]
struct SimulatedClock {
    boot_us: AtomicU64,
    wall_ms: AtomicU64,
}

impl Clock for SimulatedClock {
    fn boot_us(&self) -> u64 {
        self.boot_us.load(Ordering::Relaxed)
    }

    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::Relaxed)
    }
}

pub(crate) struct SimulatedVerifier {
    pub(crate) process: u32,
    clock: Arc<SimulatedClock>,
    core: Arc<Core>,
    tracker: Tracker,
    pub(crate) stream: Option<usize>,
    last_nonce: u32,
    /// An ack response cached by a proxy.
    cached_response: Option<Box<AckResponse>>,
    last_activity: TrueTime,
    /// Revocations that an injected bug has kept from being stored so far.
    delayed_revocations: u32,
}

impl SimulatedVerifier {
    pub(crate) fn new() -> Self {
        let clock = Arc::new(SimulatedClock::default());
        let settings = Settings {
            issuer: Some(ISSUER.to_owned()),
            jwt_life_max: JWT_LIFETIME,
            seen_max: 16,
            ..Settings::default()
        };
        let core = Arc::new(Core::new(settings, clock.clone()));
        core.set_keys(Keys::from_jwks(FIXTURES.0.as_bytes()).expect("a key set"));
        Self {
            process: 0,
            clock,
            tracker: Tracker::new(core.clone()),
            core,
            stream: None,
            last_nonce: 0,
            cached_response: None,
            last_activity: 0,
            delayed_revocations: 0,
        }
    }
}

impl LeaseSimulation {
    /// Starts a new process with empty state.
    pub(crate) fn start_verifier(&mut self, verifier_id: usize) {
        if let Some(stream) = self.verifiers[verifier_id].stream {
            self.disconnect(stream);
        }
        let process = self.verifiers[verifier_id].process + 1;
        if process > 1 {
            self.verifiers[verifier_id] = SimulatedVerifier::new();
        }
        self.verifiers[verifier_id].process = process;
        self.read_verifier_clock(verifier_id);
        let delay = self.rng.between(0, 20_000);
        self.schedule_verifier(delay, verifier_id, VerifierEvent::RequestList);
        // Delay the first verification until a fault-free verifier would be fresh.
        for (min_delay, event) in [
            (50_000, VerifierEvent::CheckIdleTimeout),
            (50_000, VerifierEvent::SendAck),
            (600_000, VerifierEvent::Verify),
        ] {
            let delay = self.rng.between(min_delay, min_delay + 200_000);
            self.schedule_verifier(delay, verifier_id, event);
        }
    }

    pub(crate) fn read_verifier_clock(&mut self, verifier_id: usize) -> Reading {
        let machine = &self.machines[self.nodes.len() + verifier_id];
        let verifier = &self.verifiers[verifier_id];
        let boot_us = machine.boot_us(self.now);
        // Deriving the wall clock from the boot clock hides all jumps.
        let wall_ms = if self.config.bug == Some(InjectedBug::IgnoresClockJumps) {
            WALL_MS + boot_us / 1000
        } else {
            machine.wall_ms(self.now)
        };
        verifier.clock.boot_us.store(boot_us, Ordering::Relaxed);
        verifier.clock.wall_ms.store(wall_ms, Ordering::Relaxed);
        verifier.core.reading()
    }

    pub(crate) fn handle_verifier_event(&mut self, verifier_id: usize, event: VerifierEvent) {
        match event {
            VerifierEvent::RequestList => self.request_list(verifier_id),
            VerifierEvent::ListReceived(response) => self.on_list_response(verifier_id, &response),
            VerifierEvent::MessageReceived(stream) => self.on_message(verifier_id, stream),
            VerifierEvent::StreamBroken(stream)
                if self.verifiers[verifier_id].stream == Some(stream) =>
            {
                self.connect(verifier_id)
            }
            VerifierEvent::StreamBroken(_) => {}
            VerifierEvent::StoreRevocation(index) => {
                self.verifiers[verifier_id].delayed_revocations -= 1;
                self.store_delayed_revocation(verifier_id, index);
            }
            VerifierEvent::SendAck => {
                let delay = self.rng.between(200_000, 500_000);
                self.schedule_verifier(delay, verifier_id, VerifierEvent::SendAck);
                self.send_ack(verifier_id);
            }
            VerifierEvent::AckResponseReceived(response) => {
                self.on_ack_response(verifier_id, response)
            }
            VerifierEvent::CheckIdleTimeout => self.check_idle_timeout(verifier_id),
            VerifierEvent::Verify => self.verify(verifier_id),
            VerifierEvent::LookUpRevocations { started_at, fresh } => {
                self.counts.verifier_accepts += 1;
                self.check_revocations_enforced(verifier_id, started_at, |core, session| {
                    core.memory().ends(&fresh, &session.claims).is_none()
                });
            }
            VerifierEvent::LateLeaseCheck {
                started_at,
                last_index,
                missing_mask,
            } => self.check_lease_after_lookup(verifier_id, started_at, last_index, missing_mask),
        }
    }

    /// Registers an outgoing request and returns its nonce.
    fn register_request(&mut self, verifier_id: usize) -> u32 {
        self.read_verifier_clock(verifier_id);
        let verifier = &mut self.verifiers[verifier_id];
        verifier.last_nonce += 1;
        verifier.tracker.asked(&verifier.last_nonce.to_string());
        verifier.last_nonce
    }

    fn request_list(&mut self, verifier_id: usize) {
        let node = self.rng.below(self.nodes.len());
        let nonce = self.register_request(verifier_id);
        let process = self.verifiers[verifier_id].process;
        let delay = self.network_delay();
        self.schedule_node(
            delay,
            node,
            NodeEvent::List {
                verifier: verifier_id,
                process,
                nonce,
            },
        );
        self.verifiers[verifier_id].last_activity = self.now;
    }

    fn on_list_response(
        &mut self,
        verifier_id: usize,
        ListResponse {
            nonce,
            freshness_fields,
            position: last_index,
        }: &ListResponse,
    ) {
        if !self.verifiers[verifier_id].tracker.owes_list() {
            return;
        }
        self.read_verifier_clock(verifier_id);
        let revocations: Vec<&str> = (1..=*last_index)
            .filter(|index| self.history.is_revocation(*index))
            .map(|index| &*IssuedSession::for_index(index).revocation)
            .collect();
        let extra_fields = format!(
            r#""nonce":"{nonce}","position":"{}","next_cursor":null,"revocations":[{}]"#,
            position(*last_index),
            revocations.join(",")
        );
        match self.verifiers[verifier_id]
            .tracker
            .list(freshness_json(freshness_fields, &extra_fields).as_bytes())
        {
            Ok(_) => {
                log_step!(
                    self,
                    "verifier {verifier_id} has the list up to {last_index}"
                );
                self.connect(verifier_id);
            }
            Err(FeedError::Behind { .. }) => self.request_list(verifier_id),
            Err(_) => {}
        }
    }

    /// Opens a stream to a random node, resuming from the verifier's position.
    pub(crate) fn connect(&mut self, verifier_id: usize) {
        let node = self.rng.below(self.nodes.len());
        let process = self.verifiers[verifier_id].process;
        let Some(position) = self.verifiers[verifier_id]
            .tracker
            .position()
            .map(|position| position.index)
        else {
            return;
        };
        let stream = self.streams.len();
        let nonce = self.register_request(verifier_id);
        self.streams
            .push(SimulatedStream::new(node, verifier_id, process, position));
        let verifier = &mut self.verifiers[verifier_id];
        verifier.tracker.opened();
        verifier.stream = Some(stream);
        verifier.last_activity = self.now;
        verifier.cached_response = None;
        let delay = self.network_delay();
        self.schedule_node(delay, node, NodeEvent::Subscribe { stream, nonce });
    }

    fn check_idle_timeout(&mut self, verifier_id: usize) {
        self.schedule_verifier(250_000, verifier_id, VerifierEvent::CheckIdleTimeout);
        if self.now < self.verifiers[verifier_id].last_activity + 1_000_000 {
            return;
        }
        match self.verifiers[verifier_id].stream {
            Some(stream) => {
                log_step!(
                    self,
                    "verifier {verifier_id} leaves stream {stream}, which is silent"
                );
                self.disconnect(stream);
                self.connect(verifier_id);
            }
            None => self.request_list(verifier_id),
        }
    }

    fn on_message(&mut self, verifier_id: usize, stream: usize) {
        let Some(message) = self.streams[stream].receive() else {
            return;
        };
        self.verifiers[verifier_id].last_activity = self.now;
        let due = match message {
            NodeMessage::Hello {
                id,
                nonce,
                freshness_fields,
            } => {
                self.inject_arrival_anchor(verifier_id, &freshness_fields);
                let freshness_fields = FreshnessFields {
                    fresh: freshness_fields.fresh && self.may_renew(verifier_id),
                    ..freshness_fields
                };
                let extra_fields = format!(
                    r#""subscriber":"{stream}","cluster":"{CLUSTER_ID}","nonce":"{nonce}","heartbeat_ms":250"#
                );
                self.feed_tracker(
                    verifier_id,
                    &format_event(
                        id,
                        "hello",
                        &freshness_json(&freshness_fields, &extra_fields),
                    ),
                )
            }
            NodeMessage::Revocation(index) => {
                let is_delayed = matches!(
                    self.config.bug,
                    Some(
                        InjectedBug::VerifierRenewsBeforeVisible
                            | InjectedBug::AcknowledgesBeforeVisible
                    )
                );
                if is_delayed {
                    let delay = self.rng.between(0, 300_000);
                    self.verifiers[verifier_id].delayed_revocations += 1;
                    self.schedule_verifier(
                        delay,
                        verifier_id,
                        VerifierEvent::StoreRevocation(index),
                    );
                }
                let revocations = if is_delayed {
                    ""
                } else {
                    &IssuedSession::for_index(index).revocation
                };
                self.feed_tracker(
                    verifier_id,
                    &format_event(
                        Some(index),
                        "revocation",
                        &format!(r#"{{"index":{index},"revocations":[{revocations}]}}"#),
                    ),
                )
            }
            NodeMessage::Heartbeat(freshness_fields) => {
                self.on_heartbeat(verifier_id, freshness_fields)
            }
            NodeMessage::Confirm(index) => self.feed_tracker(
                verifier_id,
                &format_event(None, "confirm", &format!(r#"{{"index":{index}}}"#)),
            ),
            NodeMessage::Resync(index) => self.feed_tracker(
                verifier_id,
                &format_event(
                    None,
                    "resync",
                    &format!(r#"{{"position":"{}"}}"#, position(index)),
                ),
            ),
        };
        if due.list {
            log_step!(self, "verifier {verifier_id} must resync");
            self.disconnect(stream);
            self.verifiers[verifier_id].tracker.closed();
            self.verifiers[verifier_id].stream = None;
            self.request_list(verifier_id);
        } else if due.ack == AckDue::Now {
            self.send_ack(verifier_id);
        }
    }

    /// Passes stream data to the tracker.
    fn feed_tracker(&mut self, verifier_id: usize, text: &str) -> Due {
        self.read_verifier_clock(verifier_id);
        let due = self.verifiers[verifier_id]
            .tracker
            .stream(text.as_bytes())
            .expect("node messages are well-formed");
        log_step!(
            self,
            "verifier {verifier_id} has read {} and holds {:?}",
            text.trim_end(),
            self.verifiers[verifier_id].core.lease()
        );
        due
    }

    fn on_heartbeat(&mut self, verifier_id: usize, freshness_fields: FreshnessFields) -> Due {
        if !self.may_renew(verifier_id) {
            return Due::default();
        }
        self.inject_arrival_anchor(verifier_id, &freshness_fields);
        let shift_ms = if self.config.bug == Some(InjectedBug::AnchorsEarlierHeartbeat) {
            60_000
        } else {
            0
        };
        let freshness_fields = FreshnessFields {
            t_ms: freshness_fields.t_ms + shift_ms,
            staleness_ms: freshness_fields.staleness_ms + shift_ms,
            ..freshness_fields
        };
        // A node that is behind the verifier sends no id.
        let id = self.verifiers[verifier_id]
            .tracker
            .position()
            .is_none_or(|position| position.index <= freshness_fields.index)
            .then_some(freshness_fields.index);
        self.feed_tracker(
            verifier_id,
            &format_event(id, "heartbeat", &freshness_json(&freshness_fields, "")),
        )
    }

    /// With `AcknowledgesBeforeVisible`, renewal waits for delayed revocations so that only the
    /// acknowledgments are premature.
    fn may_renew(&self, verifier_id: usize) -> bool {
        self.config.bug != Some(InjectedBug::AcknowledgesBeforeVisible)
            || self.verifiers[verifier_id].delayed_revocations == 0
    }

    /// Injects `VerifierLeaseStartsOnArrival` by anchoring on a message's arrival time.
    fn inject_arrival_anchor(&mut self, verifier_id: usize, freshness_fields: &FreshnessFields) {
        if self.config.bug == Some(InjectedBug::VerifierLeaseStartsOnArrival) {
            let nonce = self.register_request(verifier_id);
            // A fake ack response creates the anchor.
            let _ = self.verifiers[verifier_id].tracker.acknowledged(
                freshness_json(freshness_fields, &format!(r#""nonce":"{nonce}""#)).as_bytes(),
            );
        }
    }

    fn store_delayed_revocation(&mut self, verifier_id: usize, index: LogIndex) {
        let revocation = Revocation {
            scope: Scope::Session(session_id(index)),
            reason: None,
            keep_ms: RETENTION_MS,
        };
        let reading = self.read_verifier_clock(verifier_id);
        self.verifiers[verifier_id]
            .core
            .remember(&[revocation], reading)
            .expect("memory is not full");
        log_step!(self, "verifier {verifier_id} stored delayed entry {index}");
    }

    fn send_ack(&mut self, verifier_id: usize) {
        self.read_verifier_clock(verifier_id);
        let verifier = &mut self.verifiers[verifier_id];
        // Abandon any acknowledgment still in flight.
        verifier.tracker.not_acknowledged();
        let Some((stream, ack)) = verifier.stream.zip(verifier.tracker.acknowledge()) else {
            return;
        };
        let nonce = self.register_request(verifier_id);
        // Sometimes a proxy returns a cached response instead.
        if self.config.inject_faults
            && self.rng.chance(20)
            && let Some(cached) = self.verifiers[verifier_id].cached_response.clone()
        {
            return self.schedule_verifier(
                1,
                verifier_id,
                VerifierEvent::AckResponseReceived(cached),
            );
        }
        let delay = self.network_delay();
        self.schedule_node(
            delay,
            self.streams[stream].node,
            NodeEvent::Ack {
                stream,
                nonce,
                index: ack.index,
            },
        );
    }

    fn on_ack_response(&mut self, verifier_id: usize, response: Box<AckResponse>) {
        self.read_verifier_clock(verifier_id);
        let verifier = &mut self.verifiers[verifier_id];
        let nonce = if self.config.bug == Some(InjectedBug::AnchorsOnCachedResponse) {
            verifier.last_nonce
        } else {
            response.nonce
        };
        // The tracker rejects late and cached responses.
        let _ = verifier.tracker.acknowledged(
            freshness_json(&response.freshness_fields, &format!(r#""nonce":"{nonce}""#)).as_bytes(),
        );
        if self.config.bug == Some(InjectedBug::RenewsOnAckResponse)
            && verifier.tracker.subscriber().is_some()
        {
            self.on_heartbeat(verifier_id, response.freshness_fields.clone());
        }
        if self.verifiers[verifier_id].stream == Some(response.stream) {
            self.verifiers[verifier_id]
                .cached_response
                .get_or_insert(response);
        }
    }

    fn verify(&mut self, verifier_id: usize) {
        let next_delay = self.rng.between(100_000, 400_000);
        if self.rng.chance(60) {
            self.schedule_verifier(next_delay, verifier_id, VerifierEvent::Verify);
        }
        self.counts.verifications += 1;
        let started_at = self.now;
        let delay = self.scheduler_delay();
        if self.config.bug == Some(InjectedBug::VerifierChecksLeaseLast) {
            let last_index = self.history.last_index();
            let memory = self.verifiers[verifier_id].core.memory();
            let is_missing = |index: &LogIndex| {
                last_index - index < 64
                    && memory
                        .knows(&IssuedSession::for_index(*index).claims)
                        .is_none()
            };
            let missing_mask = self
                .history
                .revocations_after(0)
                .filter(is_missing)
                .fold(0, |bits, index| bits | 1 << (last_index - index));
            return self.schedule_verifier(
                delay,
                verifier_id,
                VerifierEvent::LateLeaseCheck {
                    started_at,
                    last_index,
                    missing_mask,
                },
            );
        }
        let reading = self.read_verifier_clock(verifier_id);
        let fresh = self.verifiers[verifier_id]
            .core
            .lease()
            .and_then(|lease| lease.check(reading));
        // Signature checks are slow, so only a few requests call `verify`. The rest run its steps
        // separately, which also allows pauses between them.
        if self.rng.chance(5) {
            assert_eq!(
                self.verifiers[verifier_id]
                    .core
                    .verify(&IssuedSession::for_index(0).jwt)
                    .is_ok(),
                fresh.is_some(),
                "only a fresh verifier accepts a good JWT"
            );
            self.check_revocations_enforced(verifier_id, started_at, |core, session| {
                core.verify(&session.jwt).is_ok()
            });
        }
        if let Some(fresh) = fresh {
            self.schedule_verifier(
                delay,
                verifier_id,
                VerifierEvent::LookUpRevocations { started_at, fresh },
            );
        }
    }

    fn check_revocations_enforced(
        &mut self,
        verifier_id: usize,
        started_at: TrueTime,
        accepts: impl Fn(&Core, &IssuedSession) -> bool,
    ) {
        let core = &self.verifiers[verifier_id].core;
        let violation = self.history.revocations_after(0).take(4).find_map(|index| {
            let reason = self.history.violation_if_accepted(index, started_at)?;
            accepts(core, IssuedSession::for_index(index)).then_some((index, reason))
        });
        if let Some((index, reason)) = violation {
            self.record_violation(&format!("verifier {verifier_id}"), index, &reason);
        }
    }

    fn check_lease_after_lookup(
        &mut self,
        verifier_id: usize,
        started_at: TrueTime,
        last_index: LogIndex,
        missing_mask: u64,
    ) {
        let reading = self.read_verifier_clock(verifier_id);
        if self.verifiers[verifier_id]
            .core
            .lease()
            .and_then(|lease| lease.check(reading))
            .is_none()
        {
            return;
        }
        self.counts.verifier_accepts += 1;
        let missing_indexes = self
            .history
            .revocations_after(0)
            .filter(|index| *index <= last_index && missing_mask >> (last_index - index) & 1 == 1);
        let violation = missing_indexes.into_iter().find_map(|index| {
            Some((
                index,
                self.history.violation_if_accepted(index, started_at)?,
            ))
        });
        if let Some((index, reason)) = violation {
            self.record_violation(&format!("verifier {verifier_id}"), index, &reason);
        }
    }
}
