//! A simulated verifier. It runs the production [`Tracker`] and [`Core`], and replaces only their
//! sockets.

use crate::machine::{TrueTime, WALL_MS};
use crate::mistakes::Mistake;
use crate::node::NodeEvent;
use crate::signer::{Signer, jwks};
use crate::stream::{
    AckAnswer, CLUSTER_ID, ListAnswer, NodeMessage, SimulatedStream, event, position,
    with_freshness,
};
use crate::world::{LeaseSimulation, say};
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
const KEEP_MS: u64 = 600_000;
/// The number of log indexes that have a session.
const SESSIONS: u64 = 256;
/// The `iat` of all JWTs, which is earlier than any simulated wall clock.
const ISSUED: u64 = 1_767_261_000;
/// Long enough that no JWT expires during a simulation.
const JWT_LIFE: Duration = Duration::from_secs(100_000);
const ISSUER: &str = "https://sessions.example.com";

/// The cluster's JWKS and one session per log index. Session 0 is never revoked.
static CLUSTER: LazyLock<(String, Vec<IssuedSession>)> = LazyLock::new(|| {
    let signer = Signer::new("EdDSA", "k1");
    (
        jwks(&[&signer]),
        (0..SESSIONS)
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
        let (session_id, expires_at) = (session_id(index), ISSUED + JWT_LIFE.as_secs());
        let jwt = signer.jwt(&json!({
            "iss": ISSUER, "sub": "ada", "aud": "curfew", "client_id": "web", "jti": "A", "sid": session_id.to_string(), "rev": 1,
            "iat": ISSUED, "exp": expires_at,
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
            issued_at: ISSUED,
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

    fn started_at(index: LogIndex) -> &'static Self {
        &CLUSTER.1[index as usize]
    }
}

fn session_id(index: LogIndex) -> SessionId {
    SessionId(u128::from(index).to_be_bytes())
}

/// A step of a verifier's process.
pub(crate) enum VerifierEvent {
    /// The verifier starts by requesting the revocation list.
    List,
    Listed(Box<ListAnswer>),
    Arrived(usize),
    Cut(usize),
    /// Stores a revocation that an injected bug delayed.
    Remember(LogIndex),
    Ack,
    Acknowledged(Box<AckAnswer>),
    Watch,
    /// Verification takes two steps: checking the lease, then looking up revocations.
    Verify,
    Look {
        began: TrueTime,
        fresh: Fresh,
    },
    /// The second step if an injected bug did the lookup first. Bit `n` of `missing_mask` is set if
    /// the lookup missed entry `last_index - n`.
    LookedFirst {
        began: TrueTime,
        last: LogIndex,
        unknown: u64,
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
    face: Arc<SimulatedClock>,
    core: Arc<Core>,
    tracker: Tracker,
    pub(crate) stream: Option<usize>,
    nonces: u32,
    /// An ack response cached by a proxy.
    cached: Option<Box<AckAnswer>>,
    heard: TrueTime,
    /// Revocations that an injected bug has kept from being stored so far.
    late: u32,
}

impl SimulatedVerifier {
    pub(crate) fn new() -> Self {
        let face = Arc::new(SimulatedClock::default());
        let settings = Settings {
            issuer: Some(ISSUER.to_owned()),
            jwt_life_max: JWT_LIFE,
            seen_max: 16,
            ..Settings::default()
        };
        let core = Arc::new(Core::new(settings, face.clone()));
        core.set_keys(Keys::from_jwks(CLUSTER.0.as_bytes()).expect("a key set"));
        Self {
            process: 0,
            face,
            tracker: Tracker::new(core.clone()),
            core,
            stream: None,
            nonces: 0,
            cached: None,
            heard: 0,
            late: 0,
        }
    }
}

impl LeaseSimulation {
    /// Starts a new process with empty state.
    pub(crate) fn start_verifier(&mut self, it: usize) {
        if let Some(stream) = self.verifiers[it].stream {
            self.leave(stream);
        }
        let process = self.verifiers[it].process + 1;
        if process > 1 {
            self.verifiers[it] = SimulatedVerifier::new();
        }
        self.verifiers[it].process = process;
        self.verifier_reading(it);
        let after = self.random.between(0, 20_000);
        self.plan_verifier(after, it, VerifierEvent::List);
        // Delay the first verification until a fault-free verifier would be fresh.
        for (from, event) in [
            (50_000, VerifierEvent::Watch),
            (50_000, VerifierEvent::Ack),
            (600_000, VerifierEvent::Verify),
        ] {
            let after = self.random.between(from, from + 200_000);
            self.plan_verifier(after, it, event);
        }
    }

    pub(crate) fn verifier_reading(&mut self, it: usize) -> Reading {
        let (machine, verifier) = (&self.machines[self.nodes.len() + it], &self.verifiers[it]);
        let boot_us = machine.boot_us(self.now);
        // Deriving the wall clock from the boot clock hides all jumps.
        let wall_ms = if self.nature.mistake == Some(Mistake::IgnoresJumps) {
            WALL_MS + boot_us / 1000
        } else {
            machine.wall_ms(self.now)
        };
        verifier.face.boot_us.store(boot_us, Ordering::Relaxed);
        verifier.face.wall_ms.store(wall_ms, Ordering::Relaxed);
        verifier.core.reading()
    }

    pub(crate) fn verifier(&mut self, it: usize, event: VerifierEvent) {
        match event {
            VerifierEvent::List => self.ask_for_list(it),
            VerifierEvent::Listed(answer) => self.listed(it, &answer),
            VerifierEvent::Arrived(stream) => self.arrived(it, stream),
            VerifierEvent::Cut(stream) if self.verifiers[it].stream == Some(stream) => {
                self.connect(it)
            }
            VerifierEvent::Cut(_) => {}
            VerifierEvent::Remember(index) => {
                self.verifiers[it].late -= 1;
                self.remember_late(it, index);
            }
            VerifierEvent::Ack => {
                let after = self.random.between(200_000, 500_000);
                self.plan_verifier(after, it, VerifierEvent::Ack);
                self.ack(it);
            }
            VerifierEvent::Acknowledged(answer) => self.acknowledged(it, answer),
            VerifierEvent::Watch => self.watch(it),
            VerifierEvent::Verify => self.verify(it),
            VerifierEvent::Look { began, fresh } => {
                self.counts.verifier_accepts += 1;
                self.evaluate(it, began, |core, session| {
                    core.memory().ends(&fresh, &session.claims).is_none()
                });
            }
            VerifierEvent::LookedFirst {
                began,
                last,
                unknown,
            } => self.evaluate_by_old_read(it, began, last, unknown),
        }
    }

    /// Registers an outgoing request and returns its nonce.
    fn ask(&mut self, it: usize) -> u32 {
        self.verifier_reading(it);
        let verifier = &mut self.verifiers[it];
        verifier.nonces += 1;
        verifier.tracker.asked(&verifier.nonces.to_string());
        verifier.nonces
    }

    fn ask_for_list(&mut self, it: usize) {
        let (node, nonce, process) = (
            self.random.below(self.nodes.len()),
            self.ask(it),
            self.verifiers[it].process,
        );
        let after = self.a_hop();
        self.plan_node(
            after,
            node,
            NodeEvent::List {
                verifier: it,
                process,
                nonce,
            },
        );
        self.verifiers[it].heard = self.now;
    }

    fn listed(
        &mut self,
        it: usize,
        ListAnswer {
            nonce,
            freshness_fields,
            position: upto,
        }: &ListAnswer,
    ) {
        if !self.verifiers[it].tracker.owes_list() {
            return;
        }
        self.verifier_reading(it);
        let ended: Vec<&str> = (1..=*upto)
            .filter(|index| self.history.is_revocation(*index))
            .map(|index| &*IssuedSession::started_at(index).revocation)
            .collect();
        let more = format!(
            r#""nonce":"{nonce}","position":"{}","next_cursor":null,"revocations":[{}]"#,
            position(*upto),
            ended.join(",")
        );
        match self.verifiers[it]
            .tracker
            .list(with_freshness(freshness_fields, &more).as_bytes())
        {
            Ok(_) => {
                say!(self, "verifier {it} has the list up to {upto}");
                self.connect(it);
            }
            Err(FeedError::Behind { .. }) => self.ask_for_list(it),
            Err(_) => {}
        }
    }

    /// Opens a stream to a random node, resuming from the verifier's position.
    pub(crate) fn connect(&mut self, it: usize) {
        let (node, process) = (
            self.random.below(self.nodes.len()),
            self.verifiers[it].process,
        );
        let Some(position) = self.verifiers[it]
            .tracker
            .position()
            .map(|position| position.index)
        else {
            return;
        };
        let (stream, nonce) = (self.streams.len(), self.ask(it));
        self.streams
            .push(SimulatedStream::new(node, it, process, position));
        let verifier = &mut self.verifiers[it];
        verifier.tracker.opened();
        (verifier.stream, verifier.heard, verifier.cached) = (Some(stream), self.now, None);
        let after = self.a_hop();
        self.plan_node(after, node, NodeEvent::Subscribe { stream, nonce });
    }

    fn watch(&mut self, it: usize) {
        self.plan_verifier(250_000, it, VerifierEvent::Watch);
        if self.now < self.verifiers[it].heard + 1_000_000 {
            return;
        }
        match self.verifiers[it].stream {
            Some(stream) => {
                say!(
                    self,
                    "verifier {it} leaves stream {stream}, which is silent"
                );
                self.leave(stream);
                self.connect(it);
            }
            None => self.ask_for_list(it),
        }
    }

    fn arrived(&mut self, it: usize, stream: usize) {
        let Some(reported) = self.streams[stream].next() else {
            return;
        };
        self.verifiers[it].heard = self.now;
        let due = match reported {
            NodeMessage::Hello {
                id,
                nonce,
                freshness_fields,
            } => {
                self.count_from_arrival(it, &freshness_fields);
                let freshness_fields = FreshnessFields {
                    fresh: freshness_fields.fresh && self.may_renew(it),
                    ..freshness_fields
                };
                let more = format!(
                    r#""subscriber":"{stream}","cluster":"{CLUSTER_ID}","nonce":"{nonce}","heartbeat_ms":250"#
                );
                self.hear(
                    it,
                    &event(id, "hello", &with_freshness(&freshness_fields, &more)),
                )
            }
            NodeMessage::Revocation(index) => {
                let late = matches!(
                    self.nature.mistake,
                    Some(Mistake::VerifierRenewsBeforeVisible | Mistake::AcknowledgesBeforeVisible)
                );
                if late {
                    let after = self.random.between(0, 300_000);
                    self.verifiers[it].late += 1;
                    self.plan_verifier(after, it, VerifierEvent::Remember(index));
                }
                let ended = if late {
                    ""
                } else {
                    &IssuedSession::started_at(index).revocation
                };
                self.hear(
                    it,
                    &event(
                        Some(index),
                        "revocation",
                        &format!(r#"{{"index":{index},"revocations":[{ended}]}}"#),
                    ),
                )
            }
            NodeMessage::Heartbeat(freshness_fields) => self.heartbeat(it, freshness_fields),
            NodeMessage::Confirm(index) => self.hear(
                it,
                &event(None, "confirm", &format!(r#"{{"index":{index}}}"#)),
            ),
            NodeMessage::Resync(index) => self.hear(
                it,
                &event(
                    None,
                    "resync",
                    &format!(r#"{{"position":"{}"}}"#, position(index)),
                ),
            ),
        };
        if due.list {
            say!(self, "verifier {it} has to begin anew");
            self.leave(stream);
            self.verifiers[it].tracker.closed();
            self.verifiers[it].stream = None;
            self.ask_for_list(it);
        } else if due.ack == AckDue::Now {
            self.ack(it);
        }
    }

    /// Passes stream data to the tracker.
    fn hear(&mut self, it: usize, text: &str) -> Due {
        self.verifier_reading(it);
        let due = self.verifiers[it]
            .tracker
            .stream(text.as_bytes())
            .expect("what a node writes can be read");
        say!(
            self,
            "verifier {it} has read {} and holds {:?}",
            text.trim_end(),
            self.verifiers[it].core.lease()
        );
        due
    }

    fn heartbeat(&mut self, it: usize, freshness_fields: FreshnessFields) -> Due {
        if !self.may_renew(it) {
            return Due::default();
        }
        self.count_from_arrival(it, &freshness_fields);
        let later_ms = if self.nature.mistake == Some(Mistake::AnchorsAfterTheBeat) {
            60_000
        } else {
            0
        };
        let freshness_fields = FreshnessFields {
            t_ms: freshness_fields.t_ms + later_ms,
            staleness_ms: freshness_fields.staleness_ms + later_ms,
            ..freshness_fields
        };
        // A node that is behind the verifier sends no id.
        let id = self.verifiers[it]
            .tracker
            .position()
            .is_none_or(|position| position.index <= freshness_fields.index)
            .then_some(freshness_fields.index);
        self.hear(
            it,
            &event(id, "heartbeat", &with_freshness(&freshness_fields, "")),
        )
    }

    /// With `AcknowledgesBeforeVisible`, renewal waits for delayed revocations so that only the
    /// acknowledgments are premature.
    fn may_renew(&self, it: usize) -> bool {
        self.nature.mistake != Some(Mistake::AcknowledgesBeforeVisible)
            || self.verifiers[it].late == 0
    }

    /// Injects `VerifierLeaseStartsOnArrival` by anchoring on a message's arrival time.
    fn count_from_arrival(&mut self, it: usize, freshness_fields: &FreshnessFields) {
        if self.nature.mistake == Some(Mistake::VerifierCountsFromArrival) {
            let nonce = self.ask(it);
            // A fake ack response creates the anchor.
            let _ = self.verifiers[it].tracker.acknowledged(
                with_freshness(freshness_fields, &format!(r#""nonce":"{nonce}""#)).as_bytes(),
            );
        }
    }

    fn remember_late(&mut self, it: usize, index: LogIndex) {
        let revocation = Revocation {
            scope: Scope::Session(session_id(index)),
            reason: None,
            keep_ms: KEEP_MS,
        };
        let reading = self.verifier_reading(it);
        self.verifiers[it]
            .core
            .remember(&[revocation], reading)
            .expect("there is room");
        say!(self, "verifier {it} knows entry {index} at last");
    }

    fn ack(&mut self, it: usize) {
        self.verifier_reading(it);
        let verifier = &mut self.verifiers[it];
        // Abandon any acknowledgment still in flight.
        verifier.tracker.not_acknowledged();
        let Some((stream, given)) = verifier.stream.zip(verifier.tracker.acknowledge()) else {
            return;
        };
        let nonce = self.ask(it);
        // Sometimes a proxy returns a cached response instead.
        if self.nature.faults
            && self.random.chance(20)
            && let Some(cached) = self.verifiers[it].cached.clone()
        {
            return self.plan_verifier(1, it, VerifierEvent::Acknowledged(cached));
        }
        let after = self.a_hop();
        self.plan_node(
            after,
            self.streams[stream].node,
            NodeEvent::Ack {
                stream,
                nonce,
                index: given.index,
            },
        );
    }

    fn acknowledged(&mut self, it: usize, answer: Box<AckAnswer>) {
        self.verifier_reading(it);
        let verifier = &mut self.verifiers[it];
        let nonce = if self.nature.mistake == Some(Mistake::AnchorsOnCachedAnswer) {
            verifier.nonces
        } else {
            answer.nonce
        };
        // The tracker rejects late and cached responses.
        let _ = verifier.tracker.acknowledged(
            with_freshness(&answer.freshness_fields, &format!(r#""nonce":"{nonce}""#)).as_bytes(),
        );
        if self.nature.mistake == Some(Mistake::RenewsByAcknowledgement)
            && verifier.tracker.subscriber().is_some()
        {
            self.heartbeat(it, answer.freshness_fields.clone());
        }
        if self.verifiers[it].stream == Some(answer.stream) {
            self.verifiers[it].cached.get_or_insert(answer);
        }
    }

    fn verify(&mut self, it: usize) {
        let again = self.random.between(100_000, 400_000);
        if self.random.chance(60) {
            self.plan_verifier(again, it, VerifierEvent::Verify);
        }
        self.counts.verifications += 1;
        let (began, after) = (self.now, self.a_step());
        if self.nature.mistake == Some(Mistake::VerifierLooksFirst) {
            let (last, memory) = (self.history.last(), self.verifiers[it].core.memory());
            let unknown = |index: &LogIndex| {
                last - index < 64
                    && memory
                        .knows(&IssuedSession::started_at(*index).claims)
                        .is_none()
            };
            let unknown = self
                .history
                .revocations(0)
                .filter(unknown)
                .fold(0, |bits, index| bits | 1 << (last - index));
            return self.plan_verifier(
                after,
                it,
                VerifierEvent::LookedFirst {
                    began,
                    last,
                    unknown,
                },
            );
        }
        let reading = self.verifier_reading(it);
        let fresh = self.verifiers[it]
            .core
            .lease()
            .and_then(|lease| lease.check(reading));
        // Signature checks are slow, so only a few requests call `verify`. The rest run its steps
        // separately, which also allows pauses between them.
        if self.random.chance(5) {
            assert_eq!(
                self.verifiers[it]
                    .core
                    .verify(&IssuedSession::started_at(0).jwt)
                    .is_ok(),
                fresh.is_some(),
                "only a fresh verifier accepts a good JWT"
            );
            self.evaluate(it, began, |core, session| core.verify(&session.jwt).is_ok());
        }
        if let Some(fresh) = fresh {
            self.plan_verifier(after, it, VerifierEvent::Look { began, fresh });
        }
    }

    fn evaluate(
        &mut self,
        it: usize,
        began: TrueTime,
        accepts: impl Fn(&Core, &IssuedSession) -> bool,
    ) {
        let core = &self.verifiers[it].core;
        let broken = self.history.revocations(0).take(4).find_map(|index| {
            let why = self.history.forbids(index, began)?;
            accepts(core, IssuedSession::started_at(index)).then_some((index, why))
        });
        if let Some((index, why)) = broken {
            self.violated(&format!("verifier {it}"), index, &why);
        }
    }

    fn evaluate_by_old_read(&mut self, it: usize, began: TrueTime, last: LogIndex, unknown: u64) {
        let reading = self.verifier_reading(it);
        if self.verifiers[it]
            .core
            .lease()
            .and_then(|lease| lease.check(reading))
            .is_none()
        {
            return;
        }
        self.counts.verifier_accepts += 1;
        let unknown = self
            .history
            .revocations(0)
            .filter(|index| *index <= last && unknown >> (last - index) & 1 == 1);
        let broken = unknown
            .into_iter()
            .find_map(|index| Some((index, self.history.forbids(index, began)?)));
        if let Some((index, why)) = broken {
            self.violated(&format!("verifier {it}"), index, &why);
        }
    }
}
