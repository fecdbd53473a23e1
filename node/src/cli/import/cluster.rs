//! Discovers the masters of a Redis Cluster. Because gossip lags, only a master's own line in
//! `CLUSTER NODES` is authoritative for the slots that it owns.

use super::super::error::CliError;
use super::address::Endpoint;
use super::connection::unexpected_reply;
use super::pool::ConnectionPool;
use curfew_platform::clock::wait::{self, Deadline};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct SlotAssignment {
    pub(super) owner: Endpoint,
    /// The owner's config epoch, which increases if the slot moves away and back.
    pub(super) epoch: u64,
    /// The server to which the keys are migrating.
    pub(super) migration_target: Option<Endpoint>,
}

const SLOTS: usize = 16_384;
/// The masters are queried sequentially, so a migrating slot can appear to have no owner or two
/// owners. The queries are retried for this long.
const TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(20);

pub(super) struct RedisCluster {
    seed: Endpoint,
    /// Every node seen so far, by ID.
    nodes: BTreeMap<String, Endpoint>,
}

/// A line of `CLUSTER NODES`.
struct RedisNode {
    id: String,
    endpoint: Endpoint,
    hostname: Option<String>,
    flags: Vec<String>,
    epoch: u64,
    slots: Vec<RangeInclusive<usize>>,
    /// Migrating slots and the IDs of their target nodes.
    migrating: Vec<(usize, String)>,
}

impl RedisCluster {
    pub(super) fn new(seed: Endpoint) -> Self {
        Self {
            seed,
            nodes: BTreeMap::new(),
        }
    }

    /// Node IDs survive restarts and failovers, so they can identify a Redis Cluster, which has no
    /// ID.
    pub(super) fn node_ids(&self) -> impl Iterator<Item = &String> {
        self.nodes.keys()
    }

    pub(super) fn slots(
        &mut self,
        pool: &mut ConnectionPool,
    ) -> Result<Vec<Rc<SlotAssignment>>, CliError> {
        let deadline = Deadline::after(TIMEOUT);
        loop {
            let (masters, failures) = self.discover_masters(pool)?;
            match assign_slots(&masters) {
                Ok(slots) => return Ok(slots),
                Err(reason) if deadline.has_passed() => {
                    let causes: String = failures
                        .iter()
                        .map(|failure| format!("; {failure}"))
                        .collect();
                    return Err(CliError::Failed(format!(
                        "in the Redis Cluster, {reason}{causes}; see `redis-cli --cluster check`"
                    )));
                }
                Err(_) => wait::sleep_thread(RETRY_DELAY),
            }
        }
    }

    /// Returns each responding master's own entry, and the errors from other nodes.
    fn discover_masters(
        &mut self,
        pool: &mut ConnectionPool,
    ) -> Result<(Vec<RedisNode>, Vec<String>), CliError> {
        let mut masters = Vec::new();
        let mut failures = Vec::new();
        let mut seeds: Vec<_> = self.nodes.values().chain([&self.seed]).cloned().collect();
        let mut pending = Vec::new();
        let mut seen = BTreeSet::new();
        while let Some(endpoint) = pending.pop().or_else(|| seeds.pop()) {
            let nodes = match fetch_nodes(pool, &endpoint) {
                Ok(nodes) => nodes,
                Err(error @ CliError::Rejected(_)) => return Err(error),
                Err(error) => {
                    failures.push(error.to_string());
                    continue;
                }
            };
            seeds.clear();
            for mut node in nodes
                .into_iter()
                .filter(|node| !node.has_flag("handshake") && !node.has_flag("noaddr"))
            {
                if node.has_flag("myself") {
                    node.endpoint = endpoint.clone();
                } else if let Some(hostname) = node.hostname.take() {
                    pool.hostnames.insert(node.endpoint.clone(), hostname);
                }
                self.nodes.insert(node.id.clone(), node.endpoint.clone());
                let is_new = node.has_flag("master") && seen.insert(node.id.clone());
                if node.has_flag("master") && node.has_flag("myself") {
                    masters.retain(|master: &RedisNode| master.id != node.id);
                    masters.push(node);
                } else if is_new && node.has_flag("fail") && node.slots.is_empty() {
                    failures.push(format!("{} has failed", node.endpoint));
                } else if is_new {
                    pending.push(node.endpoint);
                }
            }
        }
        Ok((masters, failures))
    }
}

impl RedisNode {
    /// `sender` is the server that returned `line`.
    fn parse(line: &str, sender: &Endpoint) -> Option<Self> {
        let fields: Vec<_> = line.split_whitespace().collect();
        let [id, address, flags, _, _, _, epoch, _, slots @ ..] = &fields[..] else {
            return None;
        };
        let hostname = address.split(',').nth(1).filter(|name| !name.is_empty());
        let mut node = Self {
            id: (*id).to_owned(),
            endpoint: Endpoint::parse_announced(address.split('@').next()?, sender)?,
            hostname: hostname.map(str::to_owned),
            flags: flags.split(',').map(str::to_owned).collect(),
            epoch: epoch.parse().ok()?,
            slots: Vec::new(),
            migrating: Vec::new(),
        };
        let slot = |text: &str| text.parse().ok().filter(|slot| *slot < SLOTS);
        for field in slots {
            if let Some((from, target)) = field.trim_matches(['[', ']']).split_once("->-") {
                node.migrating.push((slot(from)?, target.to_owned()));
            } else if !field.starts_with('[') {
                let (first, last) = field.split_once('-').unwrap_or((field, field));
                node.slots.push(slot(first)?..=slot(last)?);
            }
        }
        Some(node)
    }

    fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|name| name == flag)
    }
}

fn fetch_nodes(pool: &mut ConnectionPool, endpoint: &Endpoint) -> Result<Vec<RedisNode>, CliError> {
    let text: String = pool.with_connection(endpoint, |redis| redis.query("CLUSTER NODES", &[]))?;
    let nodes: Option<_> = text
        .lines()
        .map(|line| RedisNode::parse(line, endpoint))
        .collect();
    nodes.ok_or_else(|| unexpected_reply(endpoint, "CLUSTER NODES"))
}

fn assign_slots(masters: &[RedisNode]) -> Result<Vec<Rc<SlotAssignment>>, String> {
    let mut slots = vec![None; SLOTS];
    for master in masters {
        let assignment = Rc::new(SlotAssignment {
            owner: master.endpoint.clone(),
            epoch: master.epoch,
            migration_target: None,
        });
        for slot in master.slots.iter().cloned().flatten() {
            if slots[slot].replace(assignment.clone()).is_some() {
                return Err(format!("slot {slot} has two masters"));
            }
        }
        for (slot, id) in &master.migrating {
            let target = masters.iter().find(|node| node.id == *id);
            let target = target
                .ok_or_else(|| format!("slot {slot} is migrating to an unreachable master"))?;
            if master.slots.iter().any(|range| range.contains(slot)) {
                let migration_target = Some(target.endpoint.clone());
                slots[*slot] = Some(Rc::new(SlotAssignment {
                    migration_target,
                    ..SlotAssignment::clone(&assignment)
                }));
            }
        }
    }
    let slots = slots.into_iter().enumerate();
    slots
        .map(|(slot, assignment)| {
            assignment.ok_or_else(|| format!("slot {slot} has no reachable master"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_address_slots_and_migrations() {
        let sender = Endpoint {
            host: "seed".to_owned(),
            port: 1,
        };
        let line =
            "a ::1:7000@17000,one.example myself,master - 0 0 4 connected 0-9 12 [12->-b] [13-<-c]";
        let node = RedisNode::parse(line, &sender).expect("valid line");
        assert_eq!(node.endpoint.to_string(), "[::1]:7000");
        assert_eq!(node.hostname.as_deref(), Some("one.example"));
        assert_eq!((node.epoch, node.slots), (4, vec![0..=9, 12..=12]));
        assert_eq!(node.migrating, [(12, "b".to_owned())]);
        let without_host =
            RedisNode::parse("a :7000@17000 myself,master - 0 0 0 connected", &sender);
        assert_eq!(
            without_host.expect("valid line").endpoint.to_string(),
            "seed:7000"
        );
        assert!(RedisNode::parse("a :1@2 master - 0 0 0 connected 16384", &sender).is_none());
    }
}
