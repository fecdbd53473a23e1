//! Determines which Redis server holds which keys.

use super::super::error::CliError;
use super::address::Endpoint;
use super::cluster::{RedisCluster, SlotHolder};
use super::redis::{Redis, info_field};
use super::sentinel::Sentinels;
use super::servers::Servers;
use crate::cli::terminal::show::clean;
use std::rc::Rc;

pub(super) enum Topology {
    Single(Endpoint),
    Sentinels(Sentinels),
    Cluster(RedisCluster),
}

/// A snapshot of the source's slot assignments.
pub(super) struct SourceLayout {
    /// Indexed by hash slot. A standalone Redis server is treated as having a single slot.
    pub(super) slots: Vec<Rc<SlotHolder>>,
    /// A warning for the operator.
    pub(super) warning: Option<String>,
}

impl Topology {
    /// # Errors
    /// If some keys have no reachable server.
    pub(super) fn layout(&mut self, servers: &mut Servers) -> Result<SourceLayout, CliError> {
        let (owner, epoch, warning) = match self {
            Self::Cluster(cluster) => {
                return Ok(SourceLayout {
                    slots: cluster.slots(servers)?,
                    warning: None,
                });
            }
            Self::Single(endpoint) => {
                let warning = servers.with(endpoint, |redis| replica_warning(redis, endpoint))?;
                (endpoint.clone(), 0, warning)
            }
            Self::Sentinels(sentinels) => {
                let (epoch, master) = sentinels.master()?;
                if !servers.with(&master, Redis::role)?.is_master {
                    return Err(CliError::Failed(format!(
                        "the Sentinels report {master} as the master, but it is a replica; wait for the failover to finish"
                    )));
                }
                (master, epoch, None)
            }
        };
        let slots = vec![Rc::new(SlotHolder {
            owner,
            epoch,
            target: None,
        })];
        Ok(SourceLayout { slots, warning })
    }

    /// Returns sorted identifiers for the source, any of which lets a later run recognize it. The
    /// master name alone isn't unique, because many deployments use `mymaster`.
    pub(super) fn names(&self) -> Vec<String> {
        let mut names: Vec<_> = match self {
            Self::Single(endpoint) => vec![format!("redis {endpoint}")],
            Self::Sentinels(it) => (it.endpoints.iter())
                .map(|endpoint| format!("sentinel {endpoint} {}", it.master_name))
                .collect(),
            Self::Cluster(cluster) => cluster
                .node_ids()
                .map(|id| format!("cluster {id}"))
                .collect(),
        };
        names.sort();
        names
    }
}

/// Warns if the server is a replica, because a replica cannot report its lag.
fn replica_warning(redis: &mut Redis, endpoint: &Endpoint) -> Result<Option<String>, CliError> {
    if redis.role()?.is_master {
        return Ok(None);
    }
    let info = redis.ask("INFO", &["replication"])?;
    let field = |name| clean(info_field(&info, name).unwrap_or("unknown"));
    let master = format!("{} port {}", field("master_host"), field("master_port"));
    if field("master_link_status") != "up" {
        return Err(CliError::Failed(format!(
            "{endpoint} is a replica that has lost its master, so its sessions are out of date; import from the \
             master, {master}"
        )));
    }
    Ok(Some(format!(
        "{endpoint} is a replica and may be missing the latest logins and logouts; to include \
         them, import from the master, {master}"
    )))
}
