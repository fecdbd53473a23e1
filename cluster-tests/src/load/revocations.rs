//! Generates many revocations cheaply. When a user is limited to one session, each new session
//! evicts the previous one, so a single log entry both creates and revokes a session.

use super::raw_http::{self, RawConnection, RawResponse};
use crate::client::parse_index;
use crate::clock::sleep;
use crate::cluster::TestCluster;
use crate::load::SetOnDrop;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const POSITION_HEADER: &str = "curfew-position";
const CREATED: u16 = 201;
/// How long a worker waits after a 503, a 504, or a connection error.
const RETRY_DELAY: Duration = Duration::from_millis(20);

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
    target: u64,
    scenario: impl FnOnce(&AtomicU64) -> T,
) -> (T, BTreeSet<u64>) {
    let nodes: Vec<SocketAddr> = (1..=3)
        .map(|id| cluster.api(id).parse().expect("an address"))
        .collect();
    let count = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let panic_guard = SetOnDrop(&stop);
        let handles: Vec<_> = (0..workers)
            .map(|id| {
                let mut worker = Worker::new(id, &nodes, cluster.root_key());
                let count = &count;
                let stop = &stop;
                scope.spawn(move || {
                    while count.load(Ordering::SeqCst) < target && !stop.load(Ordering::SeqCst) {
                        worker.start_session(count);
                    }
                    worker.revocation_indexes
                })
            })
            .collect();
        let result = scenario(&count);
        std::mem::forget(panic_guard);
        (
            result,
            handles
                .into_iter()
                .flat_map(|handle| handle.join().expect("a worker does not fail"))
                .collect(),
        )
    })
}

struct Worker {
    requests: Vec<(SocketAddr, Vec<u8>)>,
    node_index: usize,
    connection: Option<RawConnection>,
    /// Whether the user already has a session for the next one to evict.
    has_session: bool,
    revocation_indexes: Vec<u64>,
}

impl Worker {
    fn new(id: u64, nodes: &[SocketAddr], key: &str) -> Self {
        // Use the longest allowed user ID to make feed events large.
        let body = format!("{{\"user_id\":\"{:x<255}\"}}", format!("user-{id}-"));
        let requests = nodes.iter().map(|address| {
            (
                *address,
                raw_http::encode_post(*address, "/v1/sessions", Some(key), &body),
            )
        });
        let node_index = usize::try_from(id).expect("few workers") % nodes.len();
        Self {
            requests: requests.collect(),
            node_index,
            connection: None,
            has_session: false,
            revocation_indexes: Vec::new(),
        }
    }

    fn start_session(&mut self, count: &AtomicU64) {
        match self.send_request() {
            Some(response) if response.status == CREATED => {
                if std::mem::replace(&mut self.has_session, true) {
                    self.revocation_indexes.push(
                        log_index(&response)
                            .unwrap_or_else(|| panic!("a start without a position: {response:?}")),
                    );
                    count.fetch_add(1, Ordering::SeqCst);
                }
            }
            Some(response) => {
                assert!(
                    matches!(response.status, 503 | 504),
                    "unexpected response: {response:?}"
                );
                self.switch_node();
            }
            None => self.switch_node(),
        }
    }

    fn send_request(&mut self) -> Option<RawResponse> {
        let (address, request) = &self.requests[self.node_index];
        if self.connection.is_none() {
            self.connection = RawConnection::open(*address).ok();
        }
        let response = self.connection.as_mut()?.request(request).ok();
        if response.is_none() {
            self.connection = None;
        }
        response
    }

    fn switch_node(&mut self) {
        self.connection = None;
        self.node_index = (self.node_index + 1) % self.requests.len();
        sleep(RETRY_DELAY);
    }
}

fn log_index(response: &RawResponse) -> Option<u64> {
    response
        .head
        .lines()
        .filter_map(|line| line.split_once(':'))
        .find(|header| header.0.eq_ignore_ascii_case(POSITION_HEADER))
        .and_then(|header| parse_index(header.1.trim()))
}
