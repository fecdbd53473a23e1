//! Lists all keys in the source store, even while slots migrate and servers fail over.
//!
//! `SCAN` returns every key that stays on a server, but it can miss a key that moves. A pass
//! therefore consists of rounds. A slot is complete if its assignment is the same before and after
//! a round, and the next round scans the servers of the remaining slots.

use super::super::Console;
use super::super::error::CliError;
use super::address::{Endpoint, Login, RedisAddress};
use super::cluster::{RedisCluster, SlotHolder};
use super::layout::Topology;
use super::redis::{Redis, unexpected};
use super::reply::Reply;
use super::send::SessionsOrigin;
use super::sentinel::Sentinels;
use super::servers::Servers;
use super::tls::Tls;
use super::values::{self, Page};
use curfew_platform::clock::wait::{self, Deadline};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const SCAN_COUNT: &str = "1000";
/// Maximum values per pipeline. Each can be up to a megabyte.
const VALUES_AT_ONCE: usize = 200;
/// A failed pass is retried until this much time has passed and [`RETRIES_MIN`] is reached.
const TIMEOUT: Duration = Duration::from_secs(120);
const RETRIES_MIN: u32 = 3;
const PAUSE: Duration = Duration::from_millis(250);
/// Maximum rounds per attempt.
const ROUNDS_MAX: u32 = 50;

pub(super) struct SourceStore {
    topology: Topology,
    servers: Servers,
    database: u16,
    pattern: String,
    masters: usize,
    warning: Option<String>,
    progress: ScanProgress,
    /// This pass's failure count and retry deadline.
    failures: Option<(u32, Deadline)>,
}

#[derive(Default)]
struct ScanProgress {
    rounds: u32,
    /// Incomplete slots and their assignments at the start of the round.
    open_slots: Vec<(usize, Rc<SlotHolder>)>,
    /// The servers left to scan in this round, in reverse order.
    waiting: Vec<Endpoint>,
    scan: Option<SourceScan>,
}

struct SourceScan {
    endpoint: Endpoint,
    /// `None` once the scan is complete.
    cursor: Option<String>,
    /// Keys whose values have not been read yet.
    keys: Vec<Vec<u8>>,
}

impl SourceStore {
    /// # Errors
    /// If some keys have no reachable server.
    pub(super) fn connect(
        address: RedisAddress,
        sentinel_login: Login,
        tls: Option<Tls>,
        pattern: String,
    ) -> Result<Self, CliError> {
        let mut servers = Servers::new(address.login, address.database, tls.clone());
        let first = address.endpoints[0].clone();
        let mut topology = match address.master_name {
            Some(master_name) => Topology::Sentinels(Sentinels {
                endpoints: address.endpoints,
                master_name,
                login: sentinel_login,
                tls,
                epoch: 0,
            }),
            None if servers.with(&first, Redis::role)?.mode == "cluster" => {
                Topology::Cluster(RedisCluster::new(first))
            }
            None => Topology::Single(first),
        };
        topology.layout(&mut servers)?;
        Ok(Self {
            topology,
            servers,
            database: address.database,
            pattern,
            masters: 1,
            warning: None,
            progress: ScanProgress::default(),
            failures: None,
        })
    }

    pub(super) fn origin(&self) -> SessionsOrigin {
        let (database, names) = (self.database, self.topology.names());
        let sources = names
            .iter()
            .map(|name| format!("{name} {database} {}", self.pattern));
        SessionsOrigin {
            sources: sources.collect(),
            database,
        }
    }

    pub(super) fn masters(&self) -> usize {
        self.masters
    }

    /// Whether a server has failed during this pass.
    pub(super) fn has_failed(&self) -> bool {
        self.failures.is_some()
    }

    pub(super) fn begin_pass(&mut self) {
        (self.progress, self.failures) = (ScanProgress::default(), None);
    }

    /// Returns the next page, or `None` when the pass is complete. Keys may repeat.
    pub(super) fn next_page(
        &mut self,
        console: &mut Console<'_>,
    ) -> Result<Option<Page>, CliError> {
        loop {
            let what = match self.advance(console) {
                Err(CliError::Failed(what) | CliError::NotSent(what)) => what,
                page => return page,
            };
            let (count, deadline) = self.failures.get_or_insert_with(|| {
                console.note(&format!("warning: {what}; trying again"));
                (0, Deadline::after(TIMEOUT))
            });
            *count += 1;
            if *count > RETRIES_MIN && deadline.has_passed() {
                return Err(CliError::Failed(format!(
                    "{what}; run the command again to continue"
                )));
            }
            self.progress = ScanProgress::default();
            wait::sleep_thread(PAUSE);
        }
    }

    fn advance(&mut self, console: &mut Console<'_>) -> Result<Option<Page>, CliError> {
        loop {
            if let Some(scan) = &mut self.progress.scan
                && let Some(page) = scan.next_page(&mut self.servers, &self.pattern)?
            {
                return Ok(Some(page));
            }
            if self.progress.waiting.is_empty() {
                self.plan_round(console)?;
            }
            let Some(endpoint) = self.progress.waiting.pop() else {
                return Ok(None);
            };
            self.progress.scan = Some(SourceScan {
                endpoint,
                cursor: Some("0".to_owned()),
                keys: Vec::new(),
            });
        }
    }

    fn plan_round(&mut self, console: &mut Console<'_>) -> Result<(), CliError> {
        let layout = self.topology.layout(&mut self.servers)?;
        if let Some(warning) = layout
            .warning
            .filter(|it| self.warning.as_ref() != Some(it))
        {
            console.note(&format!("warning: {}", self.warning.insert(warning)));
        }
        self.progress.begin_round(layout.slots)?;
        if self.progress.rounds == 1 {
            self.masters = self.progress.waiting.iter().collect::<BTreeSet<_>>().len();
        }
        Ok(())
    }
}

impl ScanProgress {
    fn begin_round(&mut self, slots: Vec<Rc<SlotHolder>>) -> Result<(), CliError> {
        if self.rounds == 0 {
            self.open_slots = slots.into_iter().enumerate().collect();
        } else {
            self.open_slots.retain_mut(|(slot, holder)| {
                std::mem::replace(holder, slots[*slot].clone()) != slots[*slot]
            });
        }
        self.rounds += 1;
        if self.rounds > ROUNDS_MAX {
            return Err(CliError::Failed(
                "the Redis Cluster's slots are migrating faster than they can be read".to_owned(),
            ));
        }
        // Scan migration targets after owners, so that at least one scan sees each migrating key.
        let holders = || self.open_slots.iter().map(|(_, holder)| holder);
        let owners: BTreeSet<_> = holders().map(|it| &it.owner).collect();
        let targets: BTreeSet<_> = holders().filter_map(|it| it.target.as_ref()).collect();
        self.waiting = targets.into_iter().chain(owners).cloned().collect();
        Ok(())
    }
}

impl SourceScan {
    fn next_page(
        &mut self,
        servers: &mut Servers,
        pattern: &str,
    ) -> Result<Option<Page>, CliError> {
        while self.keys.is_empty() {
            let Some(cursor) = self.cursor.take() else {
                return Ok(None);
            };
            let arguments = [&cursor, "MATCH", pattern, "COUNT", SCAN_COUNT];
            let reply = servers.with(&self.endpoint, |redis| redis.ask("SCAN", &arguments))?;
            let [Reply::Text(next), Reply::List(keys)] = reply.items() else {
                return Err(unexpected(&self.endpoint, "SCAN"));
            };
            self.cursor = (next != b"0").then(|| String::from_utf8_lossy(next).into_owned());
            self.keys.extend(keys.iter().filter_map(|key| match key {
                Reply::Text(key) => Some(key.clone()),
                _ => None,
            }));
        }
        let keys = self.keys.drain(..self.keys.len().min(VALUES_AT_ONCE));
        values::read(servers, &self.endpoint, keys.collect()).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Begins a round with these `(owner, target)` slots and returns the ports in scan order.
    fn round(progress: &mut ScanProgress, slots: [(u16, Option<u16>); 2]) -> Vec<u16> {
        let at = |port| Endpoint {
            host: "old".to_owned(),
            port,
        };
        let slots = slots.map(|(owner, target)| {
            Rc::new(SlotHolder {
                owner: at(owner),
                epoch: 0,
                target: target.map(at),
            })
        });
        progress.begin_round(slots.into()).expect("few rounds");
        progress.waiting.iter().rev().map(|it| it.port).collect()
    }

    #[test]
    fn moved_slot_is_scanned_again() {
        let progress = &mut ScanProgress::default();
        assert_eq!(round(progress, [(1, None), (2, None)]), [2, 1]);
        assert_eq!(round(progress, [(1, Some(2)), (2, None)]), [1, 2]);
        assert_eq!(round(progress, [(2, None), (2, Some(3))]), [2]);
        assert!(round(progress, [(2, None), (3, None)]).is_empty());
    }
}
