//! A simulated verifier: the real core and tracker, driven by a simple loop instead of the HTTP
//! client. It fails over more slowly than the real client so that leases expire.

use super::api::{self, ApiRequest};
use super::hosts::NODES;
use super::machine::{Machine, WALL_MS_AT_START};
use super::node::ISSUER;
use super::notes::{self, HeldJwt};
use crate::history::{FeedEvent, JwtFacts, Place, Request, Response, Verdict};
use bytes::BytesMut;
use curfew_platform::clock::Clock;
use curfew_platform::clock::wait::{Deadline, sleep, timeout, timeout_at};
use curfew_platform::random;
use curfew_verifier::Keys;
use curfew_verifier::Refused;
use curfew_verifier::Settings;
use curfew_verifier::core::Core;
use curfew_verifier::feed::{AckDue, Tracker};
use futures::StreamExt as _;
use simulated_machine::chance::{magnitude, one_in, within};
use simulated_machine::network::{Host, now_ms};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(20);
/// A JWT this close to expiry may already have expired according to a node's clock.
const YOUNG_MS: u64 = 15_000;

pub(super) struct VerifierHost {
    pub(super) machine: Machine,
    core: Arc<Core>,
    restarts: u32,
}

struct HostClock(Clock);

impl curfew_verifier::clock::Clock for HostClock {
    fn boot_us(&self) -> u64 {
        self.0.boot().0
    }

    fn wall_ms(&self) -> u64 {
        self.0.wall_ms()
    }
}

impl VerifierHost {
    pub(super) fn start(host: Host) -> Self {
        let mut machine = Machine::new(host);
        let core = Self::start_process(&mut machine);
        Self {
            machine,
            core,
            restarts: 0,
        }
    }

    pub(super) fn restart(&mut self) {
        self.machine.kill();
        self.restarts += 1;
        self.core = Self::start_process(&mut self.machine);
    }

    fn start_process(machine: &mut Machine) -> Arc<Core> {
        let settings = Settings {
            issuer: Some(ISSUER.to_owned()),
            audience: None,
            ..Settings::default()
        };
        let core = Arc::new(Core::new(settings, Arc::new(HostClock(machine.start()))));
        let reader = core.clone();
        machine.read_clocks_by(move || _ = reader.reading());
        let followed = Arc::new(Mutex::new(any_node()));
        machine.spawn(follow(core.clone(), followed.clone()));
        machine.spawn(keep_keys(core.clone(), followed));
        core
    }

    pub(super) fn is_ready(&self) -> bool {
        self.core.lease().is_some() && !self.core.keys().is_empty()
    }

    pub(super) fn verify(&self, jwt: HeldJwt) {
        let (place, core) = (
            Place::Verifier(self.machine.host, self.restarts),
            self.core.clone(),
        );
        self.machine.spawn(async move {
            let is_young = WALL_MS_AT_START + now_ms() + YOUNG_MS < jwt.expires_at_ms;
            let facts = JwtFacts {
                is_young,
                ..jwt.facts
            };
            let call = notes::begin_call(place, Request::Verify(facts));
            let verdict = match core.verify(&jwt.text) {
                Ok(_) => Verdict::Active,
                Err(Refused::Stale { .. }) => return notes::end_call(call, Response::Unavailable),
                Err(Refused::Revoked) => Verdict::Revoked,
                Err(Refused::Expired) => Verdict::Expired,
                Err(Refused::KeyWithdrawn) => Verdict::KeyWithdrawn,
                Err(refused) if refused.code() == Refused::SESSION_CHANGED => Verdict::Changed,
                Err(refused) => {
                    tracing::info!(%refused, "a JWT is called invalid");
                    Verdict::Invalid
                }
            };
            notes::end_call(call, Response::Verdict(verdict, None));
        });
    }
}

fn any_node() -> Host {
    within((*NODES.start()).into()..=(*NODES.end()).into()) as Host
}

async fn ask(node: Host, request: &ApiRequest) -> Option<BytesMut> {
    let response = async { api::send(node, request).await?.next().await?.ok() };
    timeout(REQUEST_TIMEOUT, response).await.ok()?
}

/// Fetches keys from the node being followed, because other nodes may not have its latest keys yet.
async fn keep_keys(core: Arc<Core>, followed: Arc<Mutex<Host>>) {
    let mut is_due = true;
    loop {
        is_due |= core.keys_wanted();
        let changes = core.key_changes();
        let node = *followed.lock().expect("no holder panics");
        if is_due
            && let Some(body) = ask(node, &ApiRequest::Keys).await
            && changes == core.key_changes()
        {
            core.set_keys(Keys::from_jwks(&body).expect("a node has written it"));
            is_due = false;
        }
        sleep(RETRY).await;
    }
}

async fn follow(core: Arc<Core>, followed: Arc<Mutex<Host>>) {
    let mut tracker = Tracker::new(core);
    loop {
        let node = any_node();
        *followed.lock().expect("no holder panics") = node;
        attend(&mut tracker, node).await;
        tracker.closed();
        sleep(RETRY).await;
    }
}

/// Follows a node's feed until the stream fails or stops renewing the lease.
async fn attend(tracker: &mut Tracker, node: Host) -> Option<()> {
    list_if_owed(tracker, node).await?;
    let position = tracker.position()?.clone();
    let request = ApiRequest::Stream {
        nonce: new_nonce(tracker),
        after: Some(position.to_string()),
    };
    let mut events = timeout(REQUEST_TIMEOUT, api::send(node, &request))
        .await
        .ok()??;
    tracker.opened();
    let mut stream = begin_stream(node, position.index);
    let time_limit = Duration::from_millis(magnitude(1_000..=8_000));
    let mut renewal_due = Deadline::after(time_limit);
    loop {
        let event = timeout_at(renewal_due, events.next()).await.ok()??.ok()?;
        note_event(node, &mut stream, &event);
        let due = tracker.stream(&event).expect("a node has written it");
        if due.renewed {
            renewal_due = Deadline::after(time_limit);
        }
        list_if_owed(tracker, node).await?;
        if due.ack == AckDue::Now || one_in(50) {
            acknowledge(tracker, if one_in(4) { any_node() } else { node }).await;
        }
    }
}

async fn list_if_owed(tracker: &mut Tracker, node: Host) -> Option<()> {
    let mut after = None;
    while tracker.owes_list() {
        let nonce = new_nonce(tracker);
        let body = ask(node, &ApiRequest::List { nonce, after }).await?;
        let cursor = tracker.list(&body).ok()?.next_cursor;
        after = cursor.map(|cursor| cursor.parse().expect("a node has written it"));
    }
    Some(())
}

async fn acknowledge(tracker: &mut Tracker, node: Host) {
    let Some(ack) = tracker.acknowledge() else {
        return;
    };
    let request = ApiRequest::Ack {
        nonce: new_nonce(tracker),
        subscriber: ack.subscriber.to_string(),
        index: ack.index,
    };
    let body = ask(node, &request).await;
    if body.is_none_or(|body| tracker.acknowledged(&body).is_err()) {
        tracker.not_acknowledged();
    }
}

fn new_nonce(tracker: &mut Tracker) -> String {
    let nonce = random::nonce();
    tracker.asked(&nonce);
    nonce
}

/// Returns the index of the new stream in the history.
fn begin_stream(node: Host, after: u64) -> usize {
    let start = feed_event(node, after, None);
    notes::with(|notes| {
        notes.history.streams.push(vec![start]);
        notes.history.streams.len() - 1
    })
}

fn feed_event(node: Host, index: u64, revocation: Option<&str>) -> FeedEvent {
    FeedEvent {
        position: Some(index),
        revocation: revocation.map(str::to_owned),
        origin: format!("node {node} at {} ms", now_ms()),
    }
}

/// Records a feed event in the history, parsing it independently of the verifier.
fn note_event(node: Host, stream: &mut usize, event: &[u8]) {
    let event = std::str::from_utf8(event).expect("an event is text");
    let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
    let index = |position: &str| {
        let (_, index) = position.rsplit_once('.').expect("a position has a dot");
        let index = index.trim_end_matches(['"', '}']).parse::<u64>();
        index.expect("a position ends with a log index")
    };
    if field("event: ") == Some("resync") {
        notes::reach("resyncs");
        *stream = begin_stream(node, index(field("data: ").expect("it names a position")));
    } else if let Some(index) = field("id: ").map(index) {
        let is_revocation = field("event: ") == Some("revocation");
        let data = is_revocation.then(|| field("data: ").expect("a revocation has data"));
        let event = feed_event(node, index, data);
        notes::with(|notes| notes.history.streams[*stream].push(event));
    }
}
