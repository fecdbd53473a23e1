//! Parses the address of a Redis server, in the `REDIS_URL` format, or of its Sentinels.

use super::super::error::CliError;
use crate::cli::terminal::render::escape_text;
use curfew_http::percent_decode;
use reqwest::Url;
use std::fmt;

const DEFAULT_PORT: u16 = 6379;
pub(in crate::cli) const SENTINEL_PORT: u16 = 26379;
pub(super) const SENTINEL_EXAMPLE: &str = "redis+sentinel://host-1:26379,host-2:26379/mymaster/0";

/// A parsed Redis URL.
pub(in crate::cli) struct RedisAddress {
    /// One server, or at least one Sentinel.
    pub(in crate::cli) endpoints: Vec<Endpoint>,
    /// The name of the master, if the endpoints are Sentinels.
    pub(in crate::cli) master_name: Option<String>,
    pub(in crate::cli) has_tls: bool,
    pub(in crate::cli) login: RedisCredentials,
    pub(super) database: u16,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(in crate::cli) struct Endpoint {
    /// IPv6 addresses are stored without brackets.
    pub(in crate::cli) host: String,
    pub(in crate::cli) port: u16,
}

#[derive(Clone, Default)]
pub(in crate::cli) struct RedisCredentials {
    pub(in crate::cli) user: Option<String>,
    pub(in crate::cli) password: Option<String>,
}

impl RedisAddress {
    /// # Errors
    /// If the address is invalid. The message omits the URL, which may contain a password.
    pub(in crate::cli) fn parse(text: &str) -> Result<Self, CliError> {
        Self::parse_url(text.trim()).map_err(|reason| {
            CliError::Usage(format!(
                "the Redis address {reason}: use a format like redis://old-server:6379/0 or {SENTINEL_EXAMPLE}"
            ))
        })
    }

    fn parse_url(text: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = text.split_once("://").ok_or("is not a URL")?;
        let (has_tls, has_sentinels) = match scheme.to_ascii_lowercase().as_str() {
            "redis" => (false, false),
            "rediss" => (true, false),
            "redis+sentinel" => (false, true),
            "rediss+sentinel" => (true, true),
            _ => return Err("has an unknown scheme"),
        };
        // `Url` supports only one host, so parse the host list separately.
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let url = Url::parse(&format!("redis://{login}@host{path}")).map_err(|_| "is not a URL")?;
        let port = if has_sentinels {
            SENTINEL_PORT
        } else {
            DEFAULT_PORT
        };
        let endpoints = hosts.split(',').map(|host| Endpoint::parse(host, port));
        let endpoints: Option<Vec<_>> = endpoints.collect();
        let endpoints = endpoints.ok_or("has no valid host and port")?;
        let decode_component = |text: &str| {
            let decoded = percent_decode(text, false).ok_or("is not percent-encoded UTF-8")?;
            Ok::<_, &str>(Some(decoded).filter(|component| !component.is_empty()))
        };
        let path = url.path().trim_matches('/');
        let (master_name, database) = if has_sentinels {
            let (name, database) = path.split_once('/').unwrap_or((path, ""));
            (
                Some(decode_component(name)?.ok_or("does not specify a master name")?),
                database,
            )
        } else if endpoints.len() > 1 {
            return Err("has several hosts; for a Redis Cluster, specify just one node");
        } else {
            (None, path)
        };
        Ok(Self {
            endpoints,
            master_name,
            has_tls,
            login: RedisCredentials {
                user: decode_component(url.username())?,
                password: decode_component(url.password().unwrap_or_default())?,
            },
            database: match database {
                "" => 0,
                number => number
                    .parse()
                    .map_err(|_| "must end with a database number")?,
            },
        })
    }
}

impl Endpoint {
    /// Parses a `host:port` announced by `sender`. An empty host means the sender's own host.
    pub(super) fn parse_announced(text: &str, sender: &Self) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let host = match host.trim_matches(['[', ']']) {
            "" => &sender.host,
            host => host,
        };
        Some(Self {
            host: host.to_owned(),
            port: port.parse().ok()?,
        })
    }

    pub(in crate::cli) fn parse(text: &str, default_port: u16) -> Option<Self> {
        let url = Url::parse(&format!("redis://{text}")).ok()?;
        let host = url.host_str().filter(|host| !host.is_empty())?;
        Some(Self {
            host: host.trim_matches(['[', ']']).to_ascii_lowercase(),
            port: url.port().unwrap_or(default_port),
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = escape_text(&self.host);
        let port = self.port;
        if host.contains(':') {
            write!(out, "[{host}]:{port}")
        } else {
            write!(out, "{host}:{port}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> (RedisAddress, Vec<String>) {
        let address = RedisAddress::parse(text).unwrap_or_else(|error| panic!("{error}"));
        let endpoints = address.endpoints.iter().map(Endpoint::to_string).collect();
        (address, endpoints)
    }

    #[test]
    fn parses_user_password_and_database() {
        let (address, endpoints) = parse("rediss://app:p%40ss%3a,@old-server:6380/3");
        assert_eq!(endpoints, ["old-server:6380"]);
        assert!(address.has_tls && address.database == 3);
        assert_eq!(address.login.user.as_deref(), Some("app"));
        assert_eq!(address.login.password.as_deref(), Some("p@ss:,"));
        let (plain, endpoints) = parse("redis://[::1]");
        assert_eq!(endpoints, ["[::1]:6379"]);
        assert!(plain.login.user.is_none() && plain.login.password.is_none() && !plain.has_tls);
    }

    #[test]
    fn parses_sentinel_hosts_and_master_name() {
        let (address, endpoints) = parse("rediss+sentinel://app@one,[::1]:5000/shop/2");
        assert_eq!(endpoints, ["one:26379", "[::1]:5000"]);
        assert_eq!(address.master_name.as_deref(), Some("shop"));
        assert!(address.has_tls && address.database == 2);
    }

    #[test]
    fn invalid_address_error_does_not_leak_password() {
        for invalid in [
            "old-server:6379",
            "http://:hush@x",
            "redis://:hush@/0",
            "redis://:hush@x/sessions",
            "redis://:hush%f@x",
            "redis://:hush%+f@x",
            "redis://:hush@x,y",
            "redis+sentinel://:hush@x",
            "redis+sentinel://:hush@x,/shop",
        ] {
            let Err(error) = RedisAddress::parse(invalid) else {
                panic!("{invalid} was accepted");
            };
            assert!(!error.to_string().contains("hush"), "{error}");
        }
    }
}
