//! Determines which Redis server holds which keys.

use super::super::error::CliError;
use super::address::Endpoint;
use super::cluster::{RedisCluster, SlotAssignment};
use super::connection::RedisConnection;
use super::pool::ConnectionPool;
use super::sentinel::Sentinels;
use crate::cli::terminal::render::escape_text;
use std::rc::Rc;

pub(super) enum Topology {
    Single(Endpoint),
    Sentinels(Sentinels),
    Cluster(RedisCluster),
}

/// A snapshot of the source's slot assignments.
pub(super) struct SourceLayout {
    /// Indexed by hash slot. A standalone Redis server is treated as having a single slot.
    pub(super) slots: Vec<Rc<SlotAssignment>>,
    /// A warning for the operator.
    pub(super) warning: Option<String>,
}

impl Topology {
    pub(super) fn layout(&mut self, pool: &mut ConnectionPool) -> Result<SourceLayout, CliError> {
        let (owner, epoch, warning) = match self {
            Self::Cluster(cluster) => {
                return Ok(SourceLayout {
                    slots: cluster.slots(pool)?,
                    warning: None,
                });
            }
            Self::Single(endpoint) => {
                let warning =
                    pool.with_connection(endpoint, |redis| replica_warning(redis, endpoint))?;
                (endpoint.clone(), 0, warning)
            }
            Self::Sentinels(sentinels) => {
                let (epoch, master) = sentinels.find_master()?;
                if !pool
                    .with_connection(&master, RedisConnection::role)?
                    .is_master
                {
                    return Err(CliError::Failed(format!(
                        "the Sentinels report {master} as the master, but it is a replica; wait for the failover to finish"
                    )));
                }
                (master, epoch, None)
            }
        };
        let slots = vec![Rc::new(SlotAssignment {
            owner,
            epoch,
            migration_target: None,
        })];
        Ok(SourceLayout { slots, warning })
    }

    /// Returns sorted identifiers for the source, any of which lets a later run recognize it. The
    /// master name alone isn't unique, because many deployments use `mymaster`.
    pub(super) fn source_ids(&self) -> Vec<String> {
        let mut names: Vec<_> = match self {
            Self::Single(endpoint) => vec![format!("redis {endpoint}")],
            Self::Sentinels(sentinels) => (sentinels.endpoints.iter())
                .map(|endpoint| format!("sentinel {endpoint} {}", sentinels.master_name))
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
fn replica_warning(
    redis: &mut RedisConnection,
    endpoint: &Endpoint,
) -> Result<Option<String>, CliError> {
    if redis.role()?.is_master {
        return Ok(None);
    }
    let info: redis::InfoDict = redis.query("INFO", &["replication"])?;
    let field = |name| escape_text(info.get::<String>(name).as_deref().unwrap_or("unknown"));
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
