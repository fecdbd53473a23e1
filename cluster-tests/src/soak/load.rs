//! The load: one thread starts sessions on all ready nodes at a steady pace. It authenticates some
//! of the new sessions and revokes a few, usually on another node.

use super::connection::{Connection, Response};
use super::journal::Journal;
use super::options::SECOND_US;
use crate::bench::nodes;
use crate::bench::requests::{AUTHENTICATE, REVOKE, START, credentials};
use crate::bench::wire::post;
use crate::clock::park;
use crate::cluster::TestCluster;
use crate::readable::ReadableSockets;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;

/// The lifetime of a session of the load: the shortest that a policy allows.
pub(super) const SESSION_TTL_SECONDS: u64 = 60;
/// One of this many sessions is authenticated.
pub(super) const AUTHENTICATE_EVERY: u64 = 10;
/// One of this many sessions is revoked.
pub(super) const REVOKE_EVERY: u64 = 500;
/// The most connections: as many as in the row `login` of the benchmark.
pub(super) const CONNECTIONS_MAX: u64 = 256;
/// A paced load sends what is due once in this time, so that one wake-up serves many requests.
const TICK_US: u64 = 1_000;
/// The load makes up for a pause of at most this long.
const BACKLOG_MAX_US: u64 = 2 * SECOND_US;
/// How long a request may take.
const GIVE_UP_US: u64 = 12 * SECOND_US;
/// The interval at which the load opens, moves and gives up connections.
const UPKEEP_US: u64 = 50_000;

/// Runs the load until second `until` of the journal, at `rate` starts a second or else as fast as
/// the nodes respond.
pub(super) fn run(
    cluster: &TestCluster,
    journal: &Journal,
    rate: Option<u64>,
    until: u64,
) -> io::Result<()> {
    // With few requests for each connection, the node would close idle ones.
    let clients = rate.map_or(CONNECTIONS_MAX, |rate| {
        (rate / 4).clamp(super::NODES, CONNECTIONS_MAX)
    });
    let mut load = Load {
        cluster,
        journal,
        poll: ReadableSockets::new()?,
        clients: (0..clients).map(|_| Client::default()).collect(),
        idle: VecDeque::new(),
        follow_ups: VecDeque::new(),
        sent_starts: 0,
    };
    let mut pace = rate.map(|rate| Pace { rate, used: 0 });
    let mut events = Vec::with_capacity(load.clients.len());
    let longest_wait = Duration::from_millis(u64::from(pace.is_none()));
    let mut upkeep_us = 0;
    loop {
        let now_us = journal.elapsed_us();
        if now_us >= until * SECOND_US {
            return Ok(());
        }
        if now_us >= upkeep_us {
            upkeep_us = now_us + UPKEEP_US;
            load.keep_up(now_us)?;
        }
        load.poll.wait(Some(longest_wait), &mut events)?;
        for nth in events.drain(..) {
            load.receive(nth);
        }
        load.send(pace.as_mut(), now_us);
        if pace.is_some() {
            park(Duration::from_micros(
                (now_us + TICK_US).saturating_sub(journal.elapsed_us()),
            ));
        }
    }
}

/// Decides when the next start is due.
struct Pace {
    rate: u64,
    /// The starts that were sent, or skipped after a long pause.
    used: u64,
}

impl Pace {
    fn take(&mut self, now_us: u64) -> bool {
        let due_at = |us: u64| us * self.rate / SECOND_US;
        self.used = self.used.max(due_at(now_us.saturating_sub(BACKLOG_MAX_US)));
        let is_due = self.used < due_at(now_us);
        self.used += u64::from(is_due);
        is_due
    }
}

#[derive(Debug, Clone, Copy)]
enum Operation {
    Start,
    Authenticate,
    Revoke,
}

impl Operation {
    /// Its name in the report, its route, and the status of its success.
    fn describe(self) -> (&'static str, &'static str, u16) {
        match self {
            Self::Start => ("start", START, 201),
            Self::Authenticate => ("authenticate", AUTHENTICATE, 200),
            Self::Revoke => ("revoke", REVOKE, 200),
        }
    }
}

#[derive(Default)]
struct Client {
    connection: Option<Connection>,
    /// The request that waits for its response, and when it was sent.
    pending: Option<(Operation, u64)>,
}

/// A request about a session that has just started.
struct FollowUp {
    operation: Operation,
    body: String,
    started_us: u64,
}

struct Load<'a> {
    cluster: &'a TestCluster,
    journal: &'a Journal,
    poll: ReadableSockets,
    clients: Vec<Client>,
    /// The clients with a connection and without a pending request, the longest idle first.
    idle: VecDeque<usize>,
    /// These are sent before any start, so there are never more of them than clients.
    follow_ups: VecDeque<FollowUp>,
    sent_starts: u64,
}

impl Load<'_> {
    /// Gives up late requests, and connects each client to the ready node whose turn it is.
    fn keep_up(&mut self, now_us: u64) -> io::Result<()> {
        for nth in 0..self.clients.len() {
            match self.clients[nth].pending {
                Some((_, sent_us)) if now_us > sent_us + GIVE_UP_US => self.close(nth, "timed out"),
                Some(_) => {}
                None => self.connect(nth)?,
            }
        }
        Ok(())
    }

    fn connect(&mut self, nth: usize) -> io::Result<()> {
        let Some(node) = self.journal.ready_node(nth as u64) else {
            return Ok(());
        };
        if self.clients[nth]
            .connection
            .as_ref()
            .is_some_and(|it| it.node == node)
        {
            return Ok(());
        }
        self.close(nth, "moved");
        match Connection::open(node, nodes::api(self.cluster, node)) {
            Ok(connection) => {
                self.poll.add(&connection.socket, nth)?;
                self.clients[nth].connection = Some(connection);
                self.idle.push_back(nth);
            }
            Err(error) => self
                .journal
                .count_failure(format!("connect: {}", error.kind())),
        }
        Ok(())
    }

    /// Closes the connection of a client. A pending request fails with this reason.
    fn close(&mut self, nth: usize, why: &str) {
        let Client {
            connection,
            pending,
        } = std::mem::take(&mut self.clients[nth]);
        if let Some(connection) = connection {
            // A node that is being started has a copy of the socket, which would keep it registered.
            self.poll.remove(&connection.socket);
        }
        match pending {
            Some((operation, _)) => self
                .journal
                .count_failure(format!("{}: {why}", operation.describe().0)),
            None => self.idle.retain(|idle| *idle != nth),
        }
    }

    fn send(&mut self, mut pace: Option<&mut Pace>, now_us: u64) {
        // The session of an older follow-up could expire before the response.
        self.follow_ups
            .retain(|it| now_us < it.started_us + GIVE_UP_US);
        while let Some(&nth) = self.idle.front() {
            let (operation, body) = if let Some(follow_up) = self.follow_ups.pop_front() {
                (follow_up.operation, follow_up.body)
            } else if pace.as_mut().is_none_or(|pace| pace.take(now_us)) {
                self.sent_starts += 1;
                let user = self.sent_starts;
                let body = format!(
                    r#"{{"user_id":"soak-{user:012}","ttl_seconds":{SESSION_TTL_SECONDS}}}"#
                );
                (Operation::Start, body)
            } else {
                return;
            };
            self.idle.pop_front();
            let client = &mut self.clients[nth];
            client.pending = Some((operation, now_us));
            let connection = client
                .connection
                .as_mut()
                .expect("an idle client has a connection");
            let to = nodes::api(self.cluster, connection.node);
            let request = post(
                to,
                operation.describe().1,
                Some(self.cluster.root_key()),
                &body,
            );
            if connection.send(&request).is_err() {
                self.close(nth, "connection lost");
            }
        }
    }

    fn receive(&mut self, nth: usize) {
        let client = &mut self.clients[nth];
        let Some(connection) = &mut client.connection else {
            return;
        };
        match (connection.receive(), client.pending) {
            (Ok(None), _) => {}
            (Ok(Some(response)), Some((operation, sent_us))) => {
                let follow_up = count(self.journal, operation, &response);
                self.follow_ups.extend(follow_up.map(|operation| FollowUp {
                    operation,
                    body: json!({"session_token": credentials(response.body).token}).to_string(),
                    started_us: sent_us,
                }));
                let node = connection.node;
                client.pending = None;
                // A busy client is never idle at the upkeep. So it lets go of a wrong node here.
                if self.journal.ready_node(nth as u64) == Some(node) {
                    self.idle.push_back(nth);
                } else {
                    self.close(nth, "moved");
                }
            }
            (Ok(Some(_)), None) | (Err(_), _) => self.close(nth, "connection lost"),
        }
    }
}

/// Counts a response. Returns what to do next with a session that has started.
fn count(journal: &Journal, operation: Operation, response: &Response<'_>) -> Option<Operation> {
    let (name, _, success) = operation.describe();
    if response.status != success {
        let problem: Value = serde_json::from_str(response.body).unwrap_or_default();
        let code = problem["code"].as_str().unwrap_or_default();
        let kind = format!("{name}: {} {code}", response.status);
        if !matches!(response.status, 503 | 504) {
            journal.fail(format!("a correct request was refused: {kind}"));
        }
        journal.count_failure(kind);
        return None;
    }
    let mut counts = journal.counts();
    match operation {
        Operation::Authenticate => counts.authentications += 1,
        Operation::Revoke => counts.revocations += 1,
        Operation::Start => {
            counts.starts += 1;
            if counts.starts.is_multiple_of(REVOKE_EVERY) {
                return Some(Operation::Revoke);
            } else if counts.starts % AUTHENTICATE_EVERY == 1 {
                return Some(Operation::Authenticate);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pace_makes_up_only_for_short_pauses() {
        let mut pace = Pace { rate: 100, used: 0 };
        let mut due_at = |second| (0..).take_while(|_| pace.take(second * SECOND_US)).count();
        assert_eq!(
            [0, 1, 1, 3, 60, 61].map(&mut due_at),
            [0, 100, 0, 200, 200, 100]
        );
    }

    #[test]
    fn only_unavailability_is_no_failed_check() {
        let journal = Journal::begin([(1, 1), (2, 2), (3, 3)]);
        let respond = |status, body| {
            count(
                &journal,
                Operation::Authenticate,
                &Response { status, body },
            )
        };
        respond(503, r#"{"code":"node_stale"}"#);
        assert!(journal.counts().problems.is_empty());
        journal.nodes().remove(&2);
        respond(401, r#"{"code":"session_unknown"}"#);
        let counts = journal.counts();
        assert_eq!(counts.problems.len(), 1);
        assert_eq!(counts.failures["authenticate: 503 node_stale"].otherwise, 1);
        assert_eq!(
            counts.failures["authenticate: 401 session_unknown"].during_kills,
            1
        );
    }
}
