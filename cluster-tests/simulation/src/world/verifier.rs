//! A simulated verifier: the real core and tracker, driven by a simple loop instead of the HTTP
//! client. It fails over more slowly than the real client so that leases expire.

use super::api::{self, ApiRequest};
use super::hosts::NODES;
use super::machine::{Machine, START_WALL_MS};
use super::node::ISSUER;
use super::recorder::{self, IssuedJwt};
use crate::history::{Endpoint, FeedEvent, JwtInfo, Request, Response, Verdict};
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
use parking_lot::Mutex;
use simulated_machine::network::{Host, now_ms};
use simulated_machine::rng::{log_uniform, one_in, uniform};
use std::sync::Arc;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// A JWT this close to expiry may already have expired according to a node's clock.
const EXPIRY_MARGIN_MS: u64 = 15_000;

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
        machine.set_clock_reader(move || _ = reader.reading());
        let upstream = Arc::new(Mutex::new(random_node()));
        machine.spawn(follow_feed(core.clone(), upstream.clone()));
        machine.spawn(sync_keys(core.clone(), upstream));
        core
    }

    pub(super) fn is_ready(&self) -> bool {
        self.core.lease().is_some() && !self.core.keys().is_empty()
    }

    pub(super) fn verify(&self, jwt: IssuedJwt) {
        let endpoint = Endpoint::Verifier(self.machine.host, self.restarts);
        let core = self.core.clone();
        self.machine.spawn(async move {
            let is_unexpired = START_WALL_MS + now_ms() + EXPIRY_MARGIN_MS < jwt.expires_at_ms;
            let info = JwtInfo {
                is_unexpired,
                ..jwt.info
            };
            let call = recorder::begin_call(endpoint, Request::Verify(info));
            let verdict = match core.verify(&jwt.token) {
                Ok(_) => Verdict::Active,
                Err(Refused::Stale { .. }) => {
                    return recorder::end_call(call, Response::Unavailable);
                }
                Err(Refused::Revoked) => Verdict::Revoked,
                Err(Refused::Expired) => Verdict::Expired,
                Err(Refused::KeyWithdrawn) => Verdict::KeyWithdrawn,
                Err(refused) if refused.code() == Refused::SESSION_CHANGED => Verdict::Changed,
                Err(refused) => {
                    tracing::info!(%refused, "a JWT was rejected as invalid");
                    Verdict::Invalid
                }
            };
            recorder::end_call(call, Response::Verdict(verdict, None));
        });
    }
}

fn random_node() -> Host {
    uniform((*NODES.start()).into()..=(*NODES.end()).into()) as Host
}

async fn send_request(node: Host, request: &ApiRequest) -> Option<BytesMut> {
    let response = async { api::send(node, request).await?.next().await?.ok() };
    timeout(REQUEST_TIMEOUT, response).await.ok()?
}

/// Fetches keys from the node being followed, because other nodes may not have its latest keys yet.
async fn sync_keys(core: Arc<Core>, upstream: Arc<Mutex<Host>>) {
    let mut needs_fetch = true;
    loop {
        needs_fetch |= core.keys_wanted();
        let changes = core.key_changes();
        let node = *upstream.lock();
        if needs_fetch
            && let Some(body) = send_request(node, &ApiRequest::Keys).await
            && changes == core.key_changes()
        {
            core.set_keys(Keys::from_jwks(&body).expect("a valid JWKS"));
            needs_fetch = false;
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn follow_feed(core: Arc<Core>, upstream: Arc<Mutex<Host>>) {
    let mut tracker = Tracker::new(core);
    loop {
        let node = random_node();
        *upstream.lock() = node;
        follow_node(&mut tracker, node).await;
        tracker.closed();
        sleep(RETRY_DELAY).await;
    }
}

/// Follows a node's feed until the stream fails or stops renewing the lease.
async fn follow_node(tracker: &mut Tracker, node: Host) -> Option<()> {
    resync_if_needed(tracker, node).await?;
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
    let renewal_timeout = Duration::from_millis(log_uniform(1_000..=8_000));
    let mut deadline = Deadline::after(renewal_timeout);
    loop {
        let event = timeout_at(deadline, events.next()).await.ok()??.ok()?;
        record_event(node, &mut stream, &event);
        let outcome = tracker.stream(&event).expect("a valid event");
        if outcome.renewed {
            deadline = Deadline::after(renewal_timeout);
        }
        resync_if_needed(tracker, node).await?;
        if outcome.ack == AckDue::Now || one_in(50) {
            acknowledge(tracker, if one_in(4) { random_node() } else { node }).await;
        }
    }
}

async fn resync_if_needed(tracker: &mut Tracker, node: Host) -> Option<()> {
    let mut after = None;
    while tracker.owes_list() {
        let nonce = new_nonce(tracker);
        let body = send_request(node, &ApiRequest::List { nonce, after }).await?;
        let cursor = tracker.list(&body).ok()?.next_cursor;
        after = cursor.map(|cursor| cursor.parse().expect("a valid cursor"));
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
    let body = send_request(node, &request).await;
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
    recorder::with(|recorder| {
        recorder.history.streams.push(vec![start]);
        recorder.history.streams.len() - 1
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
fn record_event(node: Host, stream: &mut usize, event: &[u8]) {
    let event = std::str::from_utf8(event).expect("an event is text");
    let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
    let parse_index = |position: &str| {
        let (_, index) = position.rsplit_once('.').expect("a position has a dot");
        let index = index.trim_end_matches(['"', '}']).parse::<u64>();
        index.expect("a position ends with a log index")
    };
    if field("event: ") == Some("resync") {
        recorder::count_event("resyncs");
        *stream = begin_stream(
            node,
            parse_index(field("data: ").expect("a resync has a position")),
        );
    } else if let Some(index) = field("id: ").map(parse_index) {
        let is_revocation = field("event: ") == Some("revocation");
        let data = is_revocation.then(|| field("data: ").expect("a revocation has data"));
        let event = feed_event(node, index, data);
        recorder::with(|recorder| recorder.history.streams[*stream].push(event));
    }
}
