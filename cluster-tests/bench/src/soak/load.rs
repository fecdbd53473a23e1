//! Generates a steady web application load. Each client has a fixed number of session slots, so the
//! amount of stored data stays constant. Each request goes to a random node.

use super::SoakOptions;
use super::connection::{Connections, RequestError};
use super::options::SECOND_US;
use super::session::{Session, TTL_SECONDS, start};
use super::state::SoakState;
use cluster_tests::clock::{now_us, sleep};
use cluster_tests::cluster::TestCluster;
use cluster_tests::rng::Rng;
use std::collections::BTreeMap;
use std::time::Duration;

/// The mean time between two requests for a session.
const VISIT_INTERVAL_SECONDS: u64 = 5;
const SESSIONS_MAX: u64 = 100_000;
/// Requests per second per client.
const CLIENT_RATE: u64 = 20;
/// Each client has six connections, and the open file limit is often 1,024.
const CLIENTS_MAX: u64 = 100;
/// After a stall, clients catch up on at most this much missed load.
const BACKLOG_MAX_US: u64 = 2 * SECOND_US;

pub(super) fn session_count(rate: u64) -> u64 {
    (rate * VISIT_INTERVAL_SECONDS).min(SESSIONS_MAX)
}

pub(super) fn run(cluster: &TestCluster, state: &SoakState, options: &SoakOptions) {
    let rate = options.total_rate();
    let rng = Rng::from_env("soak");
    let clients = rate.div_ceil(CLIENT_RATE).min(CLIENTS_MAX);
    std::thread::scope(|scope| {
        for index in 0..clients {
            let mut client = Client {
                state,
                options,
                rng: rng.fork(index),
                slots: (0..session_count(options.requests).div_ceil(clients))
                    .map(|_| None)
                    .collect(),
                ended: BTreeMap::new(),
            };
            let first_us = index * SECOND_US / rate;
            let interval_us = clients * SECOND_US / rate;
            scope.spawn(move || {
                client.run(
                    cluster,
                    first_us,
                    interval_us,
                    options.duration_seconds() * SECOND_US,
                )
            });
        }
    });
}

#[derive(Debug, Clone, Copy)]
enum Operation {
    Login,
    Read,
    Change,
    Renewal,
    Touch,
    Logout,
    CheckEnded,
}

type Outcome = (Operation, Result<(), RequestError>);

struct Client<'a> {
    state: &'a SoakState,
    options: &'a SoakOptions,
    rng: Rng,
    slots: Vec<Option<Session>>,
    /// Logged-out and abandoned sessions, keyed by when to verify that they have ended.
    ended: BTreeMap<u64, Session>,
}

impl Client<'_> {
    fn run(&mut self, cluster: &TestCluster, mut due_us: u64, interval_us: u64, deadline_us: u64) {
        let state = self.state;
        let mut nodes = BTreeMap::new();
        while due_us.max(state.elapsed_us()) < deadline_us {
            sleep(Duration::from_micros(
                due_us.saturating_sub(state.elapsed_us()),
            ));
            nodes.retain(|id, _| state.nodes().contains_key(id));
            if let Some(id) = state.ready_node(self.rng.next_u64()) {
                let node = nodes
                    .entry(id)
                    .or_insert_with(|| Connections::new(cluster, id));
                record_outcome(state, self.send_next(node));
            }
            due_us = (due_us + interval_us).max(state.elapsed_us().saturating_sub(BACKLOG_MAX_US));
        }
    }

    fn send_next(&mut self, node: &mut Connections<'_>) -> Outcome {
        if self.rng.below(self.options.total_rate()) >= self.options.requests {
            return (Operation::Login, start(node, self.rng.next_u64()).map(drop));
        }
        if let Some(due) = self
            .ended
            .first_entry()
            .filter(|entry| *entry.key() <= now_us())
        {
            return (Operation::CheckEnded, due.remove().check_ended(node));
        }
        let slot = self.rng.below(self.slots.len() as u64) as usize;
        let Some(session) = self.slots[slot]
            .as_mut()
            .filter(|session| session.is_usable())
        else {
            return self.log_in(node, slot);
        };
        match self.rng.below(100) {
            0..52 => (Operation::Read, session.read(node)),
            52..82 => (Operation::Change, session.update(node, self.rng.next_u64())),
            82..90 => (Operation::Renewal, session.renew(node)),
            90..98 => (Operation::Touch, session.touch(node)),
            // Abandon the session, and log in a new user.
            98 => self.log_in(node, slot),
            _ => {
                let result = session.log_out(node);
                // Check early, so that expiry rarely masks a lost logout.
                let check_us = now_us() + self.rng.below(TTL_SECONDS * SECOND_US / 2);
                self.release_slot(slot, result.is_ok().then_some(check_us));
                (Operation::Logout, result)
            }
        }
    }

    fn log_in(&mut self, node: &mut Connections<'_>, slot: usize) -> Outcome {
        self.release_slot(slot, None);
        let bytes = match slot % 100 {
            0..3 => 50_000,
            3..20 => 5_000,
            _ => 500,
        };
        let session = Session::log_in(node, self.rng.next_u64(), bytes, self.rng.percent(50));
        let result = session.map(|session| {
            self.state.counts().stored_bytes += bytes as u64;
            self.slots[slot] = Some(session);
        });
        (Operation::Login, result)
    }

    /// Frees a slot, and schedules a check that its session has ended by `check_us` (by default,
    /// its expiry).
    fn release_slot(&mut self, slot: usize, check_us: Option<u64>) {
        if let Some(session) = self.slots[slot].take() {
            self.state.counts().stored_bytes -= session.bytes as u64;
            self.ended
                .insert(check_us.unwrap_or(session.expiry_deadline_us()), session);
        }
    }
}

fn record_outcome(state: &SoakState, (operation, result): Outcome) {
    match result {
        Ok(()) => {
            let mut counts = state.counts();
            match operation {
                Operation::Login => counts.starts += 1,
                Operation::Read => counts.reads += 1,
                Operation::Change => counts.changes += 1,
                Operation::Renewal => counts.renewals += 1,
                Operation::Touch => counts.authentications += 1,
                Operation::Logout => counts.revocations += 1,
                Operation::CheckEnded => counts.ended_checks += 1,
            }
        }
        Err(RequestError::NotApplied(reason) | RequestError::OutcomeUnknown(reason)) => {
            state.count_failure(format!("{operation:?}: {reason}"));
        }
        Err(RequestError::UnexpectedResponse(reason)) => {
            state.count_failure(format!("{operation:?}: {reason}"));
            state.fail(format!("a wrong response to {operation:?}: {reason}"));
        }
    }
}
