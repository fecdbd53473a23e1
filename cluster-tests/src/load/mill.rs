//! Generates many revocations cheaply. When a user is limited to one session, each new session
//! evicts the previous one, so a single log entry both creates and revokes a session.

use super::wire::{self, Wire, WireReply};
use crate::client::index_of;
use crate::clock::park;
use crate::cluster::TestCluster;
use crate::load::SetOnDrop;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const POSITION: &str = "curfew-position";
const CREATED: u16 = 201;
/// How long a worker waits after a 503, a 504, or a connection error.
const PAUSE: Duration = Duration::from_millis(20);

/// Runs `scenario` while `workers` users start sessions on all nodes until `target` revocations are
/// acknowledged. `scenario` receives the running count. Returns its result and the revocations' log
/// indexes. The feed may contain more revocations, because unacknowledged requests may also have
/// been applied.
///
/// The policy must limit each user to one session and evict the oldest. These requests are not
/// recorded in the history.
pub fn with_revocations<T>(
    cluster: &TestCluster,
    workers: u64,
    wanted: u64,
    scenario: impl FnOnce(&AtomicU64) -> T,
) -> (T, BTreeSet<u64>) {
    let nodes: Vec<SocketAddr> = (1..=3)
        .map(|id| cluster.api(id).parse().expect("an address"))
        .collect();
    let (so_far, over) = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let stop_after_a_panic = SetOnDrop(&over);
        let running: Vec<_> = (0..workers)
            .map(|number| {
                let mut worker = Worker::new(number, &nodes, cluster.root_key());
                let (so_far, over) = (&so_far, &over);
                scope.spawn(move || {
                    while so_far.load(Ordering::SeqCst) < wanted && !over.load(Ordering::SeqCst) {
                        worker.start_one(so_far);
                    }
                    worker.revoked
                })
            })
            .collect();
        let received = scenario(&so_far);
        std::mem::forget(stop_after_a_panic);
        (
            received,
            running
                .into_iter()
                .flat_map(|it| it.join().expect("a worker does not fail"))
                .collect(),
        )
    })
}

struct Worker {
    requests: Vec<(SocketAddr, Vec<u8>)>,
    at: usize,
    wire: Option<Wire>,
    /// Whether the user already has a session for the next one to evict.
    has_one: bool,
    revoked: Vec<u64>,
}

impl Worker {
    fn new(number: u64, nodes: &[SocketAddr], key: &str) -> Self {
        // Use the longest allowed user ID to make feed events large.
        let body = format!("{{\"user_id\":\"{:x<255}\"}}", format!("user-{number}-"));
        let requests = nodes
            .iter()
            .map(|to| (*to, wire::post(*to, "/v1/sessions", Some(key), &body)));
        let at = usize::try_from(number).expect("few workers") % nodes.len();
        Self {
            requests: requests.collect(),
            at,
            wire: None,
            has_one: false,
            revoked: Vec::new(),
        }
    }

    fn start_one(&mut self, so_far: &AtomicU64) {
        match self.ask() {
            Some(reply) if reply.status == CREATED => {
                if std::mem::replace(&mut self.has_one, true) {
                    self.revoked.push(
                        position_of(&reply)
                            .unwrap_or_else(|| panic!("a start without a position: {reply:?}")),
                    );
                    so_far.fetch_add(1, Ordering::SeqCst);
                }
            }
            Some(reply) => {
                assert!(
                    matches!(reply.status, 503 | 504),
                    "a start was answered with {reply:?}"
                );
                self.elsewhere();
            }
            None => self.elsewhere(),
        }
    }

    fn ask(&mut self) -> Option<WireReply> {
        let (to, request) = &self.requests[self.at];
        if self.wire.is_none() {
            self.wire = Wire::open(*to).ok();
        }
        let reply = self.wire.as_mut()?.ask(request).ok();
        if reply.is_none() {
            self.wire = None;
        }
        reply
    }

    fn elsewhere(&mut self) {
        self.wire = None;
        self.at = (self.at + 1) % self.requests.len();
        park(PAUSE);
    }
}

fn position_of(reply: &WireReply) -> Option<u64> {
    reply
        .head
        .lines()
        .filter_map(|line| line.split_once(':'))
        .find(|it| it.0.eq_ignore_ascii_case(POSITION))
        .and_then(|it| index_of(it.1.trim()))
}
