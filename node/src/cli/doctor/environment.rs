//! Reads an application's settings from its environment or from a file of `NAME=VALUE` lines.

use super::super::import::address::{Endpoint, RedisAddress, RedisCredentials, SENTINEL_PORT};
use super::probe::{ProbeTarget, RedisTarget};
use crate::cli::client::target::{ListenerUrl, different_keys_error, read_file};
use crate::cli::client::trust::ServerTrust;
use crate::cli::terminal::env_file::find_variable;
use curfew_crypto::tokens::API_KEY_PREFIX;
use curfew_server::config::parse_api_key;
use curfew_verifier::variables::{parse_list, parse_value};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const URL: &str = "CURFEW_URL";
const API_KEY: &str = "CURFEW_API_KEY";
const KEY_FILE: &str = "CURFEW_KEY_FILE";
const AUDIENCE: &str = "CURFEW_AUDIENCE";
const ISSUER: &str = "CURFEW_ISSUER";
pub(super) const CA_FILE: &str = "CURFEW_CA_FILE";
const REDIS_URL: &str = "REDIS_URL";
const SENTINELS: &str = "REDIS_SENTINELS";
const SENTINEL_NAME: &str = "REDIS_SENTINEL_NAME";
const NAMES: [&str; 9] = [
    URL,
    API_KEY,
    KEY_FILE,
    AUDIENCE,
    ISSUER,
    CA_FILE,
    REDIS_URL,
    SENTINELS,
    SENTINEL_NAME,
];

/// Maximum addresses per list, because each is probed on its own thread.
const ADDRESSES_MAX: usize = 32;

/// The relevant, non-empty environment variables.
pub(super) struct Variables {
    values: BTreeMap<&'static str, String>,
    /// The first process variable whose value ends with a carriage return.
    crlf_variable: Option<&'static str>,
}

/// An error message. It never includes an address, which could contain a password.
pub(super) type SettingError = String;

/// An application's connection settings.
pub(super) struct ApplicationEnvironment {
    pub(super) urls: Vec<ListenerUrl>,
    key: Option<String>,
    pub(super) audience: Option<String>,
    pub(super) issuer: Option<String>,
    pub(super) redis: Option<RedisSettings>,
}

pub(super) struct RedisSettings {
    server: Option<Endpoint>,
    pub(super) sentinels: Vec<Endpoint>,
    master_name: Option<String>,
    login: RedisCredentials,
    /// `None` without TLS.
    trust: Option<ServerTrust>,
}

impl Variables {
    pub(super) fn from_process() -> Self {
        let values = NAMES.into_iter().filter_map(|name| {
            let value = std::env::var_os(name)?;
            Some((name, value.to_string_lossy().trim().to_owned()))
        });
        let ends_with_cr = |name: &&str| {
            std::env::var_os(name).is_some_and(|value| value.to_string_lossy().ends_with('\r'))
        };
        Self {
            crlf_variable: NAMES.into_iter().find(ends_with_cr),
            ..Self::without_empty(values.collect())
        }
    }

    /// Ignores unrelated lines, such as comments and PEM data.
    pub(super) fn from_file(text: &str) -> Self {
        let values = NAMES
            .into_iter()
            .filter_map(|name| Some((name, find_variable(text, name)?.to_owned())));
        Self::without_empty(values.collect())
    }

    pub(super) fn has_server_address(&self) -> bool {
        [URL, REDIS_URL, SENTINELS]
            .iter()
            .any(|name| self.values.contains_key(name))
    }

    fn without_empty(mut values: BTreeMap<&'static str, String>) -> Self {
        values.retain(|_, value| !value.is_empty());
        Self {
            values,
            crlf_variable: None,
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Parses a list separated by commas or spaces.
    fn parse_list<T>(
        &self,
        name: &str,
        example: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Vec<T>, SettingError> {
        let items = parse_list(self.get(name).unwrap_or_default());
        let items: Option<Vec<T>> = items.map(parse).collect();
        items
            .filter(|items| {
                items.len() <= ADDRESSES_MAX && (!items.is_empty() || self.get(name).is_none())
            })
            .ok_or_else(|| {
                format!("{name} is not a list of 1 to {ADDRESSES_MAX} addresses such as {example}")
            })
    }

    /// Rejects an API key in the wrong variable, where it would be printed or sent in a DNS lookup.
    fn reject_misplaced_key(&self) -> Result<(), SettingError> {
        let key = self.get(API_KEY);
        for (name, value) in self.values.iter().filter(|(name, _)| **name != API_KEY) {
            let visible_part = match *name {
                REDIS_URL => value.rsplit('@').next().unwrap_or_default(),
                _ => value,
            };
            if visible_part.contains(API_KEY_PREFIX) || key == Some(visible_part) {
                return Err(format!(
                    "{name} contains an API key, which does not belong there"
                ));
            }
        }
        Ok(())
    }

    fn key(&self) -> Result<Option<String>, SettingError> {
        let parse = |name: &str, text: &str| {
            let key = parse_api_key(text).key;
            if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(format!("{name} does not contain exactly one API key"));
            }
            Ok(key)
        };
        let read = |file| match read_file(Path::new(file)) {
            Ok(text) => parse(KEY_FILE, &text),
            Err(error) => Err(format!("{KEY_FILE} cannot be read: {error}")),
        };
        let key = self.get(API_KEY).map(|text| parse(API_KEY, text));
        match (key.transpose()?, self.get(KEY_FILE).map(read).transpose()?) {
            (Some(key), Some(other)) if key != other => Err(different_keys_error(API_KEY)),
            (key, from_file) => Ok(key.or(from_file)),
        }
    }
}

impl ApplicationEnvironment {
    pub(super) fn api_key(&self) -> Option<String> {
        self.key.clone().or_else(|| self.redis_api_key())
    }

    pub(super) fn read(variables: &Variables) -> Result<Self, SettingError> {
        if !variables.has_server_address() {
            return Err(format!("None of {URL}, {REDIS_URL} and {SENTINELS} is set"));
        }
        if let Some(name) = variables.crlf_variable {
            return Err(format!(
                "The value of {name} ends with a carriage return: its file must use LF line endings, not CRLF"
            ));
        }
        variables.reject_misplaced_key()?;
        let trust = ServerTrust::from_ca_file(CA_FILE, variables.get(CA_FILE).map(Path::new));
        let trust = trust.map_err(|error| error.to_string())?;
        let urls = variables.parse_list(URL, "https://10.0.0.1:7400", |url| {
            ListenerUrl::new(url, URL, &trust).ok()
        })?;
        let key = variables.key()?;
        if key.is_none() && variables.get(REDIS_URL).is_none() {
            return Err(format!("Neither {API_KEY} nor {KEY_FILE} is set"));
        }
        let has_https = urls.iter().any(|server| server.url.starts_with("https:"));
        Ok(Self {
            redis: RedisSettings::read(variables, key.as_ref(), has_https, trust)?,
            urls,
            key,
            audience: variables
                .get(AUDIENCE)
                .and_then(parse_value)
                .map(str::to_owned),
            issuer: variables
                .get(ISSUER)
                .and_then(parse_value)
                .map(str::to_owned),
        })
    }

    /// Returns configuration errors that don't prevent probing.
    pub(super) fn setting_errors(&self) -> Vec<SettingError> {
        let mut errors = Vec::new();
        match (&self.key, self.redis_api_key()) {
            (None, _) if !self.urls.is_empty() => {
                errors.push(format!(
                    "{URL} is set, but neither {API_KEY} nor {KEY_FILE} is"
                ));
            }
            (Some(key), Some(password)) if *key != password => {
                errors.push(format!(
                    "{REDIS_URL} contains a different API key from {API_KEY}"
                ));
            }
            _ => {}
        }
        let lacks_name =
            |redis: &RedisSettings| !redis.sentinels.is_empty() && redis.master_name.is_none();
        if self.redis.as_ref().is_some_and(lacks_name) {
            errors.push(format!("{SENTINELS} is set, but {SENTINEL_NAME} is not"));
        }
        errors
    }

    /// Whether a Redis-only application uses Sentinels but has its API key only in `REDIS_URL`.
    pub(super) fn has_sentinels_without_key(&self) -> bool {
        let has_both =
            |redis: &RedisSettings| redis.server.is_some() && !redis.sentinels.is_empty();
        self.key.is_none() && self.urls.is_empty() && self.redis.as_ref().is_some_and(has_both)
    }

    pub(super) fn probe_targets(&self) -> Vec<ProbeTarget> {
        let mut targets: Vec<_> = self
            .urls
            .iter()
            .map(|server| ProbeTarget::Http(server.clone(), self.api_key()))
            .collect();
        if let Some(redis) = &self.redis {
            targets.extend(
                redis
                    .server
                    .clone()
                    .map(|endpoint| redis.probe_target(endpoint)),
            );
            let sentinel = |endpoint: &Endpoint| {
                ProbeTarget::Sentinel(
                    redis.redis_target(endpoint.clone()),
                    redis.master_name.clone(),
                )
            };
            targets.extend(redis.sentinels.iter().map(sentinel));
        }
        targets
    }

    /// Returns targets for the masters that the Sentinels reported, excluding the configured
    /// server.
    pub(super) fn master_targets(&self, masters: BTreeSet<Endpoint>) -> Vec<ProbeTarget> {
        let Some(redis) = &self.redis else {
            return Vec::new();
        };
        let others = masters
            .into_iter()
            .filter(|endpoint| Some(endpoint) != redis.server.as_ref());
        others
            .map(|endpoint| redis.probe_target(endpoint))
            .collect()
    }

    /// Whether the Redis password is the API key that the HTTP probes use.
    pub(super) fn redis_uses_same_key(&self) -> bool {
        let password = self
            .redis
            .as_ref()
            .and_then(|redis| redis.login.password.as_ref());
        password.is_some() && (self.key.is_none() || password == self.key.as_ref())
    }

    pub(super) fn secrets(&self) -> Vec<String> {
        let password = self
            .redis
            .as_ref()
            .and_then(|redis| redis.login.password.clone());
        self.key.clone().into_iter().chain(password).collect()
    }

    /// Returns the Redis password only if it is an API key, so that another server's password is
    /// never sent to the cluster.
    fn redis_api_key(&self) -> Option<String> {
        let password = self.redis.as_ref()?.login.password.clone();
        password.filter(|password| password.starts_with(API_KEY_PREFIX))
    }
}

impl RedisSettings {
    /// Without `REDIS_URL`, the password and TLS settings are taken from the HTTP settings.
    fn read(
        variables: &Variables,
        key: Option<&String>,
        has_https: bool,
        trust: ServerTrust,
    ) -> Result<Option<Self>, SettingError> {
        let mut settings = Self {
            server: None,
            sentinels: variables.parse_list(SENTINELS, "10.0.0.1:26379", |address| {
                Endpoint::parse(address, SENTINEL_PORT).filter(|_| !address.contains(['/', '@']))
            })?,
            master_name: variables.get(SENTINEL_NAME).map(str::to_owned),
            login: RedisCredentials {
                user: None,
                password: key.cloned(),
            },
            trust: (has_https || variables.get(CA_FILE).is_some()).then(|| trust.clone()),
        };
        let Some(url) = variables.get(REDIS_URL) else {
            return Ok(Some(settings).filter(|redis| !redis.sentinels.is_empty()));
        };
        let mut address = RedisAddress::parse(url)
            .ok()
            .filter(|address| address.endpoints.len() <= ADDRESSES_MAX)
            .filter(|address| {
                !address
                    .login
                    .user
                    .as_ref()
                    .is_some_and(|user| user.starts_with(API_KEY_PREFIX))
            })
            .ok_or_else(|| {
                format!("{REDIS_URL} is not an address such as rediss://:API_KEY@10.0.0.1:6379")
            })?;
        match address.master_name {
            Some(name) => {
                settings.master_name = Some(name);
                settings.sentinels = address.endpoints;
            }
            None => settings.server = address.endpoints.pop(),
        }
        settings.login = address.login;
        settings.trust = address.has_tls.then_some(trust);
        Ok(Some(settings))
    }

    fn redis_target(&self, endpoint: Endpoint) -> RedisTarget {
        RedisTarget {
            endpoint,
            trust: self.trust.clone(),
        }
    }

    fn probe_target(&self, endpoint: Endpoint) -> ProbeTarget {
        ProbeTarget::Redis(self.redis_target(endpoint), Some(self.login.clone()))
    }
}
