//! Generates a steady web application load. Each client has a fixed number of session slots, so the
//! amount of stored data stays constant. Each request goes to a random node.

use super::SoakOptions;
use super::connection::{Connections, RequestError};
use super::journal::Journal;
use super::options::SECOND_US;
use super::session::{Session, TTL_SECONDS, start};
use cluster_tests::clock::{now_us, park};
use cluster_tests::cluster::TestCluster;
use cluster_tests::rng::Rng;
use std::collections::BTreeMap;
use std::time::Duration;

/// The mean time between two requests for a session.
const VISIT_EVERY_SECONDS: u64 = 5;
const SESSIONS_MAX: u64 = 100_000;
/// Requests per second per client.
const CLIENT_RATE: u64 = 20;
/// Each client has six connections, and the open file limit is often 1,024.
const CLIENTS_MAX: u64 = 100;
/// After a stall, clients catch up on at most this much missed load.
const BACKLOG_MAX_US: u64 = 2 * SECOND_US;

pub(super) fn sessions(rate: u64) -> u64 {
    (rate * VISIT_EVERY_SECONDS).min(SESSIONS_MAX)
}

pub(super) fn run(cluster: &TestCluster, journal: &Journal, options: &SoakOptions) {
    let (rate, rng) = (options.all_requests(), Rng::of_this_run("soak"));
    let clients = rate.div_ceil(CLIENT_RATE).min(CLIENTS_MAX);
    std::thread::scope(|scope| {
        for nth in 0..clients {
            let mut client = Client {
                journal,
                options,
                rng: rng.branch(nth),
                places: (0..sessions(options.requests).div_ceil(clients))
                    .map(|_| None)
                    .collect(),
                ended: BTreeMap::new(),
            };
            let (first_us, every_us) = (nth * SECOND_US / rate, clients * SECOND_US / rate);
            scope.spawn(move || {
                client.run(cluster, first_us, every_us, options.seconds() * SECOND_US)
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
    journal: &'a Journal,
    options: &'a SoakOptions,
    rng: Rng,
    places: Vec<Option<Session>>,
    /// Logged-out and abandoned sessions, keyed by when to verify that they have ended.
    ended: BTreeMap<u64, Session>,
}

impl Client<'_> {
    fn run(&mut self, cluster: &TestCluster, mut due_us: u64, every_us: u64, until_us: u64) {
        let journal = self.journal;
        let mut nodes = BTreeMap::new();
        while due_us.max(journal.elapsed_us()) < until_us {
            park(Duration::from_micros(
                due_us.saturating_sub(journal.elapsed_us()),
            ));
            nodes.retain(|id, _| journal.nodes().contains_key(id));
            if let Some(id) = journal.ready_node(self.rng.bits()) {
                let node = nodes
                    .entry(id)
                    .or_insert_with(|| Connections::new(cluster, id));
                count(journal, self.send_next(node));
            }
            due_us = (due_us + every_us).max(journal.elapsed_us().saturating_sub(BACKLOG_MAX_US));
        }
    }

    fn send_next(&mut self, node: &mut Connections<'_>) -> Outcome {
        if self.rng.below(self.options.all_requests()) >= self.options.requests {
            return (Operation::Login, start(node, self.rng.bits()).map(drop));
        }
        if let Some(due) = self.ended.first_entry().filter(|it| *it.key() <= now_us()) {
            return (Operation::CheckEnded, due.remove().check_ended(node));
        }
        let place = self.rng.below(self.places.len() as u64) as usize;
        let Some(session) = self.places[place].as_mut().filter(|it| it.is_usable()) else {
            return self.log_in(node, place);
        };
        match self.rng.below(100) {
            0..52 => (Operation::Read, session.read(node)),
            52..82 => (Operation::Change, session.change(node, self.rng.bits())),
            82..90 => (Operation::Renewal, session.renew(node)),
            90..98 => (Operation::Touch, session.touch(node)),
            // Abandon the session, and log in a new user.
            98 => self.log_in(node, place),
            _ => {
                let result = session.log_out(node);
                // Check early, so that expiry rarely masks a lost logout.
                let check_us = now_us() + self.rng.below(TTL_SECONDS * SECOND_US / 2);
                self.leave(place, result.is_ok().then_some(check_us));
                (Operation::Logout, result)
            }
        }
    }

    fn log_in(&mut self, node: &mut Connections<'_>, place: usize) -> Outcome {
        self.leave(place, None);
        let bytes = match place % 100 {
            0..3 => 50_000,
            3..20 => 5_000,
            _ => 500,
        };
        let session = Session::log_in(node, self.rng.bits(), bytes, self.rng.percent(50));
        let result = session.map(|session| {
            self.journal.counts().stored_bytes += bytes as u64;
            self.places[place] = Some(session);
        });
        (Operation::Login, result)
    }

    /// Frees a slot, and schedules a check that its session has ended by `check_us` (by default,
    /// its expiry).
    fn leave(&mut self, place: usize, check_us: Option<u64>) {
        if let Some(session) = self.places[place].take() {
            self.journal.counts().stored_bytes -= session.bytes as u64;
            self.ended
                .insert(check_us.unwrap_or(session.expired_us()), session);
        }
    }
}

fn count(journal: &Journal, (operation, result): Outcome) {
    match result {
        Ok(()) => {
            let mut counts = journal.counts();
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
        Err(RequestError::NotDone(why) | RequestError::Unknown(why)) => {
            journal.count_failure(format!("{operation:?}: {why}"));
        }
        Err(RequestError::Wrong(why)) => {
            journal.count_failure(format!("{operation:?}: {why}"));
            journal.fail(format!("a wrong response to {operation:?}: {why}"));
        }
    }
}
