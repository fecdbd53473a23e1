//! Discovers the Redis master through Sentinels.

use super::super::error::CliError;
use super::address::{Endpoint, RedisCredentials};
use super::connection::{RedisConnection, unexpected_reply};
use super::tls::TlsConnector;
use std::collections::HashMap;
use std::time::Duration;

/// A dead Sentinel delays each pass by twice this timeout.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Sentinels {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) master_name: String,
    pub(super) login: RedisCredentials,
    pub(super) tls: Option<TlsConnector>,
    /// The highest config epoch seen. A Sentinel with a lower epoch reports an outdated master.
    pub(super) epoch: u64,
}

impl Sentinels {
    /// Returns the highest epoch that any Sentinel reports, and its master.
    pub(super) fn find_master(&mut self) -> Result<(u64, Endpoint), CliError> {
        let mut masters = Vec::new();
        let mut failures = Vec::new();
        for endpoint in &self.endpoints {
            match self.query_master(endpoint) {
                Ok(master) if master.0 >= self.epoch => masters.push(master),
                Ok(_) => failures.push(format!("{endpoint} has missed a failover")),
                Err(error) => failures.push(error.to_string()),
            }
        }
        let master = masters.into_iter().max().ok_or_else(|| {
            CliError::Failed(format!(
                "no Sentinel reports the master {:?}: {}",
                self.master_name,
                failures.join("; ")
            ))
        })?;
        self.epoch = master.0;
        Ok(master)
    }

    fn query_master(&self, endpoint: &Endpoint) -> Result<(u64, Endpoint), CliError> {
        let mut sentinel = RedisConnection::connect(endpoint, None, self.tls.as_ref(), TIMEOUT)?;
        sentinel.log_in(&self.login)?;
        // During a failover, `MASTER` shows the new epoch with the old address.
        let mut state: HashMap<String, String> =
            sentinel.query("SENTINEL MASTER", &[&self.master_name])?;
        let (host, port) =
            sentinel.query("SENTINEL GET-MASTER-ADDR-BY-NAME", &[&self.master_name])?;
        let epoch = state
            .remove("config-epoch")
            .and_then(|epoch| epoch.parse().ok());
        let epoch = epoch.ok_or_else(|| unexpected_reply(endpoint, "SENTINEL MASTER"))?;
        Ok((epoch, Endpoint { host, port }))
    }
}
