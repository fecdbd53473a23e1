//! Tests addresses the way a client would, using only read requests.

use super::super::import::address::{Endpoint, RedisCredentials};
use super::super::import::connection::{RedisConnection, error_reason};
use super::super::import::tls::TlsConnector;
use crate::cli::client::http::{NodeClient, TransportError};
use crate::cli::client::target::ListenerUrl;
use crate::cli::client::trust::ServerTrust;
use curfew_http::types::{Checkup, ProblemDocument, Readiness};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::Clock;
use curfew_service::rejections::DOCTOR_CLIENT_NAME;
use curfew_service::scope::ApiScope;
use curfew_verifier::{TlsFault, tls_fault};
use redis::{FromRedisValue, InfoDict, Value};
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::thread;
use std::time::Duration;

/// The timeout for each step. A node takes a second to return its findings if a member is down.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
/// How a TLS listener's error for a plaintext client begins.
const TLS_REQUIRED_PREFIX: &str = "this port speaks ";
/// Curfew's Sentinel accepts any master name.
const DEFAULT_MASTER_NAME: &str = "curfew";

pub(super) enum ProbeTarget {
    /// With an API key, the probe also requests the findings.
    Http(ListenerUrl, Option<String>),
    /// Without credentials, the probe only connects, to keep rejected commands out of the audit
    /// log.
    Redis(RedisTarget, Option<RedisCredentials>),
    /// Includes the master name that the Sentinel must list, if any.
    Sentinel(RedisTarget, Option<String>),
}

pub(super) struct RedisTarget {
    pub(super) endpoint: Endpoint,
    /// `None` without TLS.
    pub(super) trust: Option<ServerTrust>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protocol {
    Http,
    Redis,
    Sentinel,
}

pub(super) struct ProbeResult {
    pub(super) protocol: Protocol,
    /// A URL, or a host and a port.
    pub(super) address: String,
    pub(super) error: Option<ProbeError>,
    pub(super) checkup: Option<TimedCheckup>,
    /// The master that a Sentinel reported.
    pub(super) master: Option<Endpoint>,
}

/// A response, with the local wall-clock times at which it was requested and received.
pub(super) struct TimedCheckup {
    pub(super) checkup: Checkup,
    pub(super) sent_at: Timestamp,
    pub(super) received_at: Timestamp,
}

#[derive(Clone, Debug)]
pub(super) enum ProbeError {
    Unreachable(String),
    /// The node responds but cannot serve clients.
    NotReady(String),
    Tls(TlsFault),
    NeedsTls,
    NotCurfew,
    /// The address belongs to the `admin` listener instead of `api`.
    AdminListener,
    /// Contains the master names that the Sentinel lists instead of the configured one.
    MasterNameMismatch(Vec<String>),
    KeyRejected(String),
    MissingScope(String),
}

/// Probes all targets concurrently.
pub(super) fn run_all(targets: &[ProbeTarget]) -> Vec<ProbeResult> {
    thread::scope(|scope| {
        let handles: Vec<_> = targets
            .iter()
            .map(|target| scope.spawn(move || target.probe()))
            .collect();
        let results = handles.into_iter().map(|handle| handle.join());
        results
            .map(|result| result.expect("a probe does not panic"))
            .collect()
    })
}

/// Requests the findings from the `admin` listener.
pub(super) fn probe_admin(server: &ListenerUrl, key: Option<&str>) -> ProbeResult {
    let mut probe = ProbeResult::new(Protocol::Http, server.url.clone());
    match fetch_checkup(server, key) {
        Ok(checkup) => probe.checkup = Some(checkup),
        Err(error) => probe.error = Some(error),
    }
    probe
}

/// Reads the issuer from an `api` listener's OAuth metadata.
pub(super) fn fetch_issuer(server: ListenerUrl) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Metadata {
        issuer: String,
    }
    let client = NodeClient::without_key(TIMEOUT, server);
    let (_, text) = client
        .diagnostic_get("/.well-known/openid-configuration")
        .ok()?;
    Some(serde_json::from_str::<Metadata>(&text).ok()?.issuer)
}

/// Requests the public keys without sending an API key.
pub(super) fn fetch_public_keys(server: &ListenerUrl) -> Result<(), ProbeError> {
    match NodeClient::without_key(TIMEOUT, server.clone())
        .diagnostic_get("/.well-known/jwks.json?alg=all")?
    {
        (200, _) => Ok(()),
        (status, text) => Err(classify_http_error(status, &text)),
    }
}

impl TimedCheckup {
    /// Whether the request had an API key with this scope.
    pub(super) fn has_scope(&self, scope: ApiScope) -> bool {
        let mut scopes = self.checkup.key.iter().flat_map(|key| &key.scopes);
        scopes.any(|name| name == scope.name())
    }
}

impl ProbeResult {
    pub(super) fn new(protocol: Protocol, address: String) -> Self {
        Self {
            protocol,
            address,
            error: None,
            checkup: None,
            master: None,
        }
    }
}

impl ProbeTarget {
    fn probe(&self) -> ProbeResult {
        match self {
            Self::Http(server, key) => probe_http(server, key.as_deref()),
            Self::Redis(target, login) => ProbeResult {
                error: probe_redis(target, login.as_ref()).err(),
                ..ProbeResult::new(Protocol::Redis, target.endpoint.to_string())
            },
            Self::Sentinel(target, name) => {
                let master = probe_sentinel(target, name.as_deref());
                ProbeResult {
                    error: master.clone().err(),
                    master: master.ok(),
                    ..ProbeResult::new(Protocol::Sentinel, target.endpoint.to_string())
                }
            }
        }
    }
}

/// Sends the API key only after the server has responded like a Curfew node.
fn probe_http(server: &ListenerUrl, key: Option<&str>) -> ProbeResult {
    let mut probe = ProbeResult::new(Protocol::Http, server.url.clone());
    probe.error = check_readiness(server).err();
    if key.is_some() && matches!(probe.error, None | Some(ProbeError::NotReady(_))) {
        match fetch_checkup(server, key) {
            Ok(checkup) => probe.checkup = Some(checkup),
            Err(rejection @ ProbeError::KeyRejected(_)) => probe.error = Some(rejection),
            Err(error) => probe.error = probe.error.or(Some(error)),
        }
    }
    if probe.checkup.is_some() && is_admin_listener(server) {
        probe.error = Some(ProbeError::AdminListener);
    }
    probe
}

/// Both listeners serve findings, but only `api` serves the public keys.
fn is_admin_listener(server: &ListenerUrl) -> bool {
    let response = NodeClient::without_key(TIMEOUT, server.clone())
        .diagnostic_get("/.well-known/jwks.json?alg=all");
    response.is_ok_and(|(status, text)| status == 404 && !parse_problem(&text).code.is_empty())
}

fn check_readiness(server: &ListenerUrl) -> Result<(), ProbeError> {
    let (status, text) =
        NodeClient::without_key(TIMEOUT, server.clone()).diagnostic_get("/readyz")?;
    match serde_json::from_str::<Readiness>(&text) {
        Ok(_) if status == 200 => Ok(()),
        Ok(report) => Err(ProbeError::NotReady(format!(
            "it fails these checks of /readyz: {}",
            report.failing.join(", ")
        ))),
        Err(_) => Err(classify_http_error(status, &text)),
    }
}

fn fetch_checkup(server: &ListenerUrl, key: Option<&str>) -> Result<TimedCheckup, ProbeError> {
    let (client, path) = match key {
        Some(key) => (
            NodeClient::with_timeout(TIMEOUT, server.clone(), key.to_owned()),
            "/v1/findings",
        ),
        None => (NodeClient::without_key(TIMEOUT, server.clone()), "/verdict"),
    };
    let now = || Timestamp(Clock::system().wall_ms());
    let sent_at = now();
    let (status, text) = client.diagnostic_get(path)?;
    let received_at = now();
    match (status, serde_json::from_str(&text)) {
        (200, Ok(checkup)) => Ok(TimedCheckup {
            checkup,
            sent_at,
            received_at,
        }),
        _ => Err(classify_http_error(status, &text)),
    }
}

fn parse_problem(text: &str) -> ProblemDocument {
    serde_json::from_str(text).unwrap_or_default()
}

fn classify_http_error(status: u16, text: &str) -> ProbeError {
    let ProblemDocument { code, detail, .. } = parse_problem(text);
    match status {
        400 if detail.starts_with(TLS_REQUIRED_PREFIX) => ProbeError::NeedsTls,
        502..=504 if code.is_empty() => {
            ProbeError::Unreachable(format!("a proxy responds with {status}"))
        }
        _ if code.is_empty() => ProbeError::NotCurfew,
        400 | 401 => ProbeError::KeyRejected(detail),
        500.. => ProbeError::NotReady(detail),
        _ => ProbeError::NotCurfew,
    }
}

fn probe_redis(target: &RedisTarget, login: Option<&RedisCredentials>) -> Result<(), ProbeError> {
    let mut redis = connect(target)?;
    let Some(RedisCredentials { user, password }) = login else {
        return Ok(());
    };
    if let Some(password) = password {
        let args = ["AUTH"].into_iter().chain(user.as_deref());
        send_command::<()>(
            &mut redis,
            &args.chain([password.as_str()]).collect::<Vec<_>>(),
        )?;
    }
    send_command::<()>(&mut redis, &["PING"])?;
    let info: InfoDict = send_command(&mut redis, &["INFO"])?;
    info.find(&"curfew_version").ok_or(ProbeError::NotCurfew)?;
    send_command::<()>(&mut redis, &["CLIENT", "SETNAME", DOCTOR_CLIENT_NAME])?;
    // Unlike the commands above, this one needs a scope and a leader.
    send_command(&mut redis, &["DBSIZE"])
}

fn probe_sentinel(target: &RedisTarget, name: Option<&str>) -> Result<Endpoint, ProbeError> {
    let command = [
        "SENTINEL",
        "GET-MASTER-ADDR-BY-NAME",
        name.unwrap_or(DEFAULT_MASTER_NAME),
    ];
    let mut redis = connect(target)?;
    let address: Option<(String, u16)> = match send_command(&mut redis, &command) {
        // Curfew's Sentinel never requires a password.
        Err(ProbeError::KeyRejected(_)) => return Err(ProbeError::NotCurfew),
        other => other?,
    };
    // redis-py looks for its configured master name in this list.
    if let Some(name) = name {
        let masters: Vec<HashMap<String, String>> =
            send_command(&mut redis, &["SENTINEL", "MASTERS"])?;
        let names: Vec<String> = (masters.into_iter())
            .filter_map(|mut master| master.remove("name"))
            .collect();
        if !names.iter().any(|listed_name| listed_name.as_str() == name) {
            return Err(ProbeError::MasterNameMismatch(names));
        }
    }
    let (host, port) = address.ok_or(ProbeError::NotCurfew)?;
    Ok(Endpoint {
        host: host.to_ascii_lowercase(),
        port,
    })
}

fn connect(target: &RedisTarget) -> Result<RedisConnection, ProbeError> {
    let tls = |trust| TlsConnector::with_trust(trust).ok_or(ProbeError::Tls(TlsFault::NoSystemCa));
    let tls = target.trust.as_ref().map(tls).transpose()?;
    Ok(RedisConnection::connect_to_host(
        &target.endpoint,
        tls.as_ref(),
        TIMEOUT,
    )?)
}

fn send_command<T: FromRedisValue>(
    redis: &mut RedisConnection,
    args: &[&str],
) -> Result<T, ProbeError> {
    let error = match redis
        .exchange(redis::pipe().cmd(args[0]).arg(&args[1..]))?
        .remove(0)
    {
        Value::ServerError(error) => error,
        reply => return T::from_redis_value(reply).map_err(|_| ProbeError::NotCurfew),
    };
    let reason = error_reason(&error);
    Err(match error.code() {
        "WRONGPASS" | "NOAUTH" => ProbeError::KeyRejected(reason),
        "NOPERM" => ProbeError::MissingScope(reason),
        "ERR" if reason.starts_with(TLS_REQUIRED_PREFIX) => ProbeError::NeedsTls,
        // A real Redis server that has no password or doesn't support the command.
        "ERR" if reason.starts_with("AUTH ") || reason.starts_with("unknown ") => {
            ProbeError::NotCurfew
        }
        _ => ProbeError::NotReady(reason),
    })
}

impl From<TransportError> for ProbeError {
    fn from(error: TransportError) -> Self {
        match error {
            TransportError::Tls(fault) => Self::Tls(fault),
            TransportError::TimedOut => {
                Self::Unreachable(format!("no response within {} s", TIMEOUT.as_secs()))
            }
            TransportError::Other(cause) => Self::Unreachable(cause),
        }
    }
}

impl From<io::Error> for ProbeError {
    fn from(error: io::Error) -> Self {
        match (tls_fault(&error), error.kind()) {
            (Some(fault), _) => Self::Tls(fault),
            (None, ErrorKind::TimedOut | ErrorKind::WouldBlock) => TransportError::TimedOut.into(),
            (None, ErrorKind::InvalidData) => Self::NotCurfew,
            (None, _) => Self::Unreachable(error.to_string()),
        }
    }
}
