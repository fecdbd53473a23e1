//! Lists all keys in the source store, even while slots migrate and servers fail over.
//!
//! `SCAN` returns every key that stays on a server, but it can miss a key that moves. A pass
//! therefore consists of rounds. A slot is complete if its assignment is the same before and after
//! a round, and the next round scans the servers of the remaining slots.

use super::super::Console;
use super::super::error::CliError;
use super::address::{Endpoint, RedisAddress, RedisCredentials};
use super::cluster::{RedisCluster, SlotAssignment};
use super::connection::RedisConnection;
use super::pool::ConnectionPool;
use super::sender::ImportSource;
use super::sentinel::Sentinels;
use super::tls::TlsConnector;
use super::topology::Topology;
use super::values::{self, Page};
use curfew_platform::clock::wait::{self, Deadline};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const SCAN_COUNT: &str = "1000";
/// Maximum values per pipeline. Each can be up to a megabyte.
const READ_BATCH_MAX: usize = 200;
/// A failed pass is retried until this much time has passed and [`RETRIES_MIN`] is reached.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRIES_MIN: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Maximum rounds per attempt.
const ROUNDS_MAX: u32 = 50;

pub(super) struct SourceStore {
    topology: Topology,
    pool: ConnectionPool,
    database: u16,
    pattern: String,
    master_count: usize,
    last_warning: Option<String>,
    progress: ScanProgress,
    /// This pass's failure count and retry deadline.
    failures: Option<(u32, Deadline)>,
}

#[derive(Default)]
struct ScanProgress {
    rounds: u32,
    /// Incomplete slots and their assignments at the start of the round.
    pending_slots: Vec<(usize, Rc<SlotAssignment>)>,
    /// The servers left to scan in this round, in reverse order.
    pending_servers: Vec<Endpoint>,
    scan: Option<ServerScan>,
}

struct ServerScan {
    endpoint: Endpoint,
    /// `None` once the scan is complete.
    cursor: Option<String>,
    /// Keys whose values have not been read yet.
    keys: Vec<Vec<u8>>,
}

impl SourceStore {
    pub(super) fn connect(
        address: RedisAddress,
        sentinel_login: RedisCredentials,
        tls: Option<TlsConnector>,
        pattern: String,
    ) -> Result<Self, CliError> {
        let mut pool = ConnectionPool::new(address.login, address.database, tls.clone());
        let first = address.endpoints[0].clone();
        let mut topology = match address.master_name {
            Some(master_name) => Topology::Sentinels(Sentinels {
                endpoints: address.endpoints,
                master_name,
                login: sentinel_login,
                tls,
                epoch: 0,
            }),
            None if pool.with_connection(&first, RedisConnection::role)?.mode == "cluster" => {
                Topology::Cluster(RedisCluster::new(first))
            }
            None => Topology::Single(first),
        };
        topology.layout(&mut pool)?;
        Ok(Self {
            topology,
            pool,
            database: address.database,
            pattern,
            master_count: 1,
            last_warning: None,
            progress: ScanProgress::default(),
            failures: None,
        })
    }

    pub(super) fn origin(&self) -> ImportSource {
        let database = self.database;
        let names = self.topology.source_ids();
        let sources = names
            .iter()
            .map(|name| format!("{name} {database} {}", self.pattern));
        ImportSource {
            sources: sources.collect(),
            database,
        }
    }

    pub(super) fn master_count(&self) -> usize {
        self.master_count
    }

    /// Whether a server has failed during this pass.
    pub(super) fn has_failed(&self) -> bool {
        self.failures.is_some()
    }

    pub(super) fn begin_pass(&mut self) {
        self.progress = ScanProgress::default();
        self.failures = None;
    }

    /// Returns the next page, or `None` when the pass is complete. Keys may repeat.
    pub(super) fn next_page(
        &mut self,
        console: &mut Console<'_>,
    ) -> Result<Option<Page>, CliError> {
        loop {
            let message = match self.advance(console) {
                Err(CliError::Failed(message) | CliError::NotSent(message)) => message,
                page => return page,
            };
            let (count, deadline) = self.failures.get_or_insert_with(|| {
                console.eprint(&format!("warning: {message}; trying again"));
                (0, Deadline::after(RETRY_TIMEOUT))
            });
            *count += 1;
            if *count > RETRIES_MIN && deadline.has_passed() {
                return Err(CliError::Failed(format!(
                    "{message}; run the command again to continue"
                )));
            }
            self.progress = ScanProgress::default();
            wait::sleep_thread(RETRY_DELAY);
        }
    }

    fn advance(&mut self, console: &mut Console<'_>) -> Result<Option<Page>, CliError> {
        loop {
            if let Some(scan) = &mut self.progress.scan
                && let Some(page) = scan.next_page(&mut self.pool, &self.pattern)?
            {
                return Ok(Some(page));
            }
            if self.progress.pending_servers.is_empty() {
                self.plan_round(console)?;
            }
            let Some(endpoint) = self.progress.pending_servers.pop() else {
                return Ok(None);
            };
            self.progress.scan = Some(ServerScan {
                endpoint,
                cursor: Some("0".to_owned()),
                keys: Vec::new(),
            });
        }
    }

    fn plan_round(&mut self, console: &mut Console<'_>) -> Result<(), CliError> {
        let layout = self.topology.layout(&mut self.pool)?;
        if let Some(warning) = layout
            .warning
            .filter(|warning| self.last_warning.as_ref() != Some(warning))
        {
            console.eprint(&format!("warning: {}", self.last_warning.insert(warning)));
        }
        self.progress.begin_round(layout.slots)?;
        if self.progress.rounds == 1 {
            self.master_count = self
                .progress
                .pending_servers
                .iter()
                .collect::<BTreeSet<_>>()
                .len();
        }
        Ok(())
    }
}

impl ScanProgress {
    fn begin_round(&mut self, slots: Vec<Rc<SlotAssignment>>) -> Result<(), CliError> {
        if self.rounds == 0 {
            self.pending_slots = slots.into_iter().enumerate().collect();
        } else {
            self.pending_slots.retain_mut(|(slot, assignment)| {
                std::mem::replace(assignment, slots[*slot].clone()) != slots[*slot]
            });
        }
        self.rounds += 1;
        if self.rounds > ROUNDS_MAX {
            return Err(CliError::Failed(
                "the Redis Cluster's slots are migrating faster than they can be read".to_owned(),
            ));
        }
        // Scan migration targets after owners, so that at least one scan sees each migrating key.
        let assignments = || self.pending_slots.iter().map(|(_, assignment)| assignment);
        let owners: BTreeSet<_> = assignments().map(|assignment| &assignment.owner).collect();
        let targets: BTreeSet<_> = assignments()
            .filter_map(|assignment| assignment.migration_target.as_ref())
            .collect();
        self.pending_servers = targets.into_iter().chain(owners).cloned().collect();
        Ok(())
    }
}

impl ServerScan {
    fn next_page(
        &mut self,
        pool: &mut ConnectionPool,
        pattern: &str,
    ) -> Result<Option<Page>, CliError> {
        while self.keys.is_empty() {
            let Some(cursor) = self.cursor.take() else {
                return Ok(None);
            };
            let arguments = [&cursor, "MATCH", pattern, "COUNT", SCAN_COUNT];
            let (next, keys): (String, _) =
                pool.with_connection(&self.endpoint, |redis| redis.query("SCAN", &arguments))?;
            self.cursor = (next != "0").then_some(next);
            self.keys = keys;
        }
        let keys = self.keys.drain(..self.keys.len().min(READ_BATCH_MAX));
        values::read(pool, &self.endpoint, keys.collect()).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Begins a round with these `(owner, target)` slots and returns the ports in scan order.
    fn ports_in_scan_order(
        progress: &mut ScanProgress,
        slots: [(u16, Option<u16>); 2],
    ) -> Vec<u16> {
        let endpoint = |port| Endpoint {
            host: "old".to_owned(),
            port,
        };
        let slots = slots.map(|(owner, target)| {
            Rc::new(SlotAssignment {
                owner: endpoint(owner),
                epoch: 0,
                migration_target: target.map(endpoint),
            })
        });
        progress
            .begin_round(slots.into())
            .expect("round limit not reached");
        progress
            .pending_servers
            .iter()
            .rev()
            .map(|server| server.port)
            .collect()
    }

    #[test]
    fn moved_slot_is_scanned_again() {
        let progress = &mut ScanProgress::default();
        assert_eq!(
            ports_in_scan_order(progress, [(1, None), (2, None)]),
            [2, 1]
        );
        assert_eq!(
            ports_in_scan_order(progress, [(1, Some(2)), (2, None)]),
            [1, 2]
        );
        assert_eq!(
            ports_in_scan_order(progress, [(2, None), (2, Some(3))]),
            [2]
        );
        assert!(ports_in_scan_order(progress, [(2, None), (3, None)]).is_empty());
    }
}
