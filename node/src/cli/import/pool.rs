//! Caches one connection per source server.

use super::super::error::CliError;
use super::address::{Endpoint, RedisCredentials, SENTINEL_EXAMPLE};
use super::connection::RedisConnection;
use super::tls::TlsConnector;
use std::collections::HashMap;
use std::time::Duration;

/// Applies to connecting and to each read.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct ConnectionPool {
    login: RedisCredentials,
    database: u16,
    tls: Option<TlsConnector>,
    /// The hostnames that Redis Cluster nodes announce in addition to their IP addresses.
    pub(super) hostnames: HashMap<Endpoint, String>,
    connections: HashMap<Endpoint, RedisConnection>,
}

impl ConnectionPool {
    pub(super) fn new(login: RedisCredentials, database: u16, tls: Option<TlsConnector>) -> Self {
        Self {
            login,
            database,
            tls,
            hostnames: HashMap::new(),
            connections: HashMap::new(),
        }
    }

    /// Runs `operation` on a server's connection. A failure closes the connection, because replies
    /// may still be in flight.
    pub(super) fn with_connection<T>(
        &mut self,
        endpoint: &Endpoint,
        operation: impl FnOnce(&mut RedisConnection) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let mut redis = match self.connections.remove(endpoint) {
            Some(redis) => redis,
            None => self.prepare(self.connect(endpoint)?, endpoint)?,
        };
        let result = operation(&mut redis)?;
        self.connections.insert(endpoint.clone(), redis);
        Ok(result)
    }

    fn connect(&self, endpoint: &Endpoint) -> Result<RedisConnection, CliError> {
        let hostname = self.hostnames.get(endpoint).map(String::as_str);
        let connect = |endpoint: &Endpoint| {
            RedisConnection::connect(endpoint, hostname, self.tls.as_ref(), TIMEOUT)
        };
        connect(endpoint).or_else(|error| match hostname {
            Some(host) => connect(&Endpoint {
                host: host.to_owned(),
                port: endpoint.port,
            })
            .map_err(|_| error),
            None => Err(error),
        })
    }

    /// Authenticates and selects the database.
    fn prepare(
        &self,
        mut redis: RedisConnection,
        endpoint: &Endpoint,
    ) -> Result<RedisConnection, CliError> {
        let auth_result = redis.log_in(&self.login);
        // A Sentinel may reject the Redis password but still report its role.
        let role = match auth_result {
            Ok(()) | Err(CliError::Rejected(_)) => redis.role(),
            Err(error) => return Err(self.with_tls_advice(error)),
        };
        if role.as_ref().is_ok_and(|role| role.mode == "sentinel") {
            return Err(CliError::Usage(format!(
                "{endpoint} is a Sentinel; include the master name in the address, as in {SENTINEL_EXAMPLE}"
            )));
        }
        auth_result
            .and(role)
            .map_err(|error| self.with_tls_advice(error))?;
        if self.database > 0 {
            redis.query::<()>("SELECT", &[&self.database.to_string()])?;
        }
        Ok(redis)
    }

    /// In TLS 1.3, a rejected client certificate is reported only on the first read.
    fn with_tls_advice(&self, error: CliError) -> CliError {
        let advice = match self.tls {
            Some(_) => "if it requires a client certificate, check --redis-certificate-file",
            None => "if it uses TLS, begin the address with rediss",
        };
        match error {
            CliError::Failed(message) => CliError::Failed(format!("{message}; {advice}")),
            other => other,
        }
    }
}
