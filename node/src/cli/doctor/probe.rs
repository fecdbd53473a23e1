//! Tests addresses the way a client would, using only read requests.

use super::super::import::address::{Endpoint, Login};
use super::super::import::redis::{Redis, info_field, without_arguments};
use super::super::import::reply::Reply;
use super::super::import::tls::Tls;
use crate::cli::client::http::{NoResponse, NodeClient};
use crate::cli::client::target::ListenerUrl;
use crate::cli::client::trust::ServerTrust;
use curfew_http::types::{Checkup, ProblemDocument, Readiness};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::Clock;
use curfew_service::refusals::DOCTOR_CLIENT_NAME;
use curfew_service::scope::ApiScope;
use curfew_verifier::{TlsFault, tls_fault};
use std::io::{self, ErrorKind};
use std::thread;
use std::time::Duration;

/// The timeout for each step. A node takes a second to return its findings if a member is down.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
/// How a TLS listener's error for a plaintext client begins.
const SPEAKS_TLS: &str = "this port speaks ";
/// Curfew's Sentinel accepts any master name.
const ANY_MASTER: &str = "curfew";

pub(super) enum ProbeTarget {
    /// With an API key, the probe also requests the findings.
    Http(ListenerUrl, Option<String>),
    /// Without credentials, the probe only connects, to keep rejected commands out of the audit
    /// log.
    Redis(RedisTarget, Option<Login>),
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

pub(super) struct Probe {
    pub(super) protocol: Protocol,
    /// A URL, or a host and a port.
    pub(super) address: String,
    pub(super) fault: Option<ProbeFault>,
    pub(super) checkup: Option<TimedCheckup>,
    /// The master that a Sentinel reported.
    pub(super) master: Option<Endpoint>,
}

/// A response, with the local wall-clock times at which it was requested and received.
pub(super) struct TimedCheckup {
    pub(super) checkup: Checkup,
    pub(super) sent: Timestamp,
    pub(super) received: Timestamp,
}

#[derive(Clone, Debug)]
pub(super) enum ProbeFault {
    Unreachable(String),
    /// The node responds but cannot serve clients.
    NotReady(String),
    Tls(TlsFault),
    NeedsTls,
    NotCurfew,
    /// The address belongs to the `admin` listener instead of `api`.
    AdminListener,
    /// Contains the master names that the Sentinel lists instead of the configured one.
    OtherMasters(Vec<String>),
    KeyRefused(String),
    KeyUnfit(String),
}

/// Probes all targets concurrently.
pub(super) fn all(targets: &[ProbeTarget]) -> Vec<Probe> {
    thread::scope(|scope| {
        let running: Vec<_> = targets
            .iter()
            .map(|it| scope.spawn(move || it.probe()))
            .collect();
        let ended = running.into_iter().map(|it| it.join());
        ended
            .map(|it| it.expect("a probe does not panic"))
            .collect()
    })
}

/// Requests the findings from the `admin` listener.
pub(super) fn admin(server: &ListenerUrl, key: Option<&str>) -> Probe {
    let mut probe = Probe::new(Protocol::Http, server.url.clone());
    match checkup(server, key) {
        Ok(checkup) => probe.checkup = checkup,
        Err(fault) => probe.fault = Some(fault),
    }
    probe
}

/// Reads the issuer from an `api` listener's OAuth metadata.
pub(super) fn issuer(server: ListenerUrl) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Metadata {
        issuer: String,
    }
    let client = NodeClient::without_key(TIMEOUT, server);
    let (_, text) = client.examine("/.well-known/openid-configuration").ok()?;
    Some(serde_json::from_str::<Metadata>(&text).ok()?.issuer)
}

/// Requests the public keys without sending an API key.
pub(super) fn public_keys(server: &ListenerUrl) -> Result<(), ProbeFault> {
    match NodeClient::without_key(TIMEOUT, server.clone())
        .examine("/.well-known/jwks.json?alg=all")?
    {
        (200, _) => Ok(()),
        (status, text) => Err(refusal(status, &text)),
    }
}

impl TimedCheckup {
    /// Whether the request had an API key with this scope.
    pub(super) fn has_scope(&self, scope: ApiScope) -> bool {
        let mut scopes = self.checkup.key.iter().flat_map(|key| &key.scopes);
        scopes.any(|name| name == scope.name())
    }
}

impl Probe {
    pub(super) fn new(protocol: Protocol, address: String) -> Self {
        Self {
            protocol,
            address,
            fault: None,
            checkup: None,
            master: None,
        }
    }
}

impl ProbeTarget {
    fn probe(&self) -> Probe {
        match self {
            Self::Http(server, key) => http(server, key.as_deref()),
            Self::Redis(target, login) => Probe {
                fault: redis(target, login.as_ref()).err(),
                ..Probe::new(Protocol::Redis, target.endpoint.to_string())
            },
            Self::Sentinel(target, name) => {
                let master = sentinel(target, name.as_deref());
                Probe {
                    fault: master.clone().err(),
                    master: master.ok(),
                    ..Probe::new(Protocol::Sentinel, target.endpoint.to_string())
                }
            }
        }
    }
}

/// Sends the API key only after the server has responded like a Curfew node.
fn http(server: &ListenerUrl, key: Option<&str>) -> Probe {
    let mut probe = Probe::new(Protocol::Http, server.url.clone());
    probe.fault = readiness(server).err();
    if key.is_some() && matches!(probe.fault, None | Some(ProbeFault::NotReady(_))) {
        match checkup(server, key) {
            Ok(checkup) => probe.checkup = checkup,
            Err(refused @ ProbeFault::KeyRefused(_)) => probe.fault = Some(refused),
            Err(fault) => probe.fault = probe.fault.or(Some(fault)),
        }
    }
    if probe.checkup.is_some() && is_admin_listener(server) {
        probe.fault = Some(ProbeFault::AdminListener);
    }
    probe
}

/// Both listeners serve findings, but only `api` serves the public keys.
fn is_admin_listener(server: &ListenerUrl) -> bool {
    let answer =
        NodeClient::without_key(TIMEOUT, server.clone()).examine("/.well-known/jwks.json?alg=all");
    answer.is_ok_and(|(status, text)| status == 404 && !problem(&text).code.is_empty())
}

fn readiness(server: &ListenerUrl) -> Result<(), ProbeFault> {
    let (status, text) = NodeClient::without_key(TIMEOUT, server.clone()).examine("/readyz")?;
    match serde_json::from_str::<Readiness>(&text) {
        Ok(_) if status == 200 => Ok(()),
        Ok(it) => Err(ProbeFault::NotReady(format!(
            "it fails these checks of /readyz: {}",
            it.failing.join(", ")
        ))),
        Err(_) => Err(refusal(status, &text)),
    }
}

/// Returns `None` if the node's release does not support checkups.
fn checkup(server: &ListenerUrl, key: Option<&str>) -> Result<Option<TimedCheckup>, ProbeFault> {
    let (client, path) = match key {
        Some(key) => (
            NodeClient::within(TIMEOUT, server.clone(), key.to_owned()),
            "/v1/findings",
        ),
        None => (NodeClient::without_key(TIMEOUT, server.clone()), "/verdict"),
    };
    let now = || Timestamp(Clock::system().wall_ms());
    let (sent, (status, text), received) = (now(), client.examine(path)?, now());
    match (status, serde_json::from_str(&text)) {
        (200, Ok(checkup)) => Ok(Some(TimedCheckup {
            checkup,
            sent,
            received,
        })),
        (404, _) if !problem(&text).code.is_empty() => Ok(None),
        _ => Err(refusal(status, &text)),
    }
}

fn problem(text: &str) -> ProblemDocument {
    serde_json::from_str(text).unwrap_or_default()
}

fn refusal(status: u16, text: &str) -> ProbeFault {
    let ProblemDocument { code, detail, .. } = problem(text);
    match status {
        400 if detail.starts_with(SPEAKS_TLS) => ProbeFault::NeedsTls,
        502..=504 if code.is_empty() => {
            ProbeFault::Unreachable(format!("a proxy responds with {status}"))
        }
        _ if code.is_empty() => ProbeFault::NotCurfew,
        400 | 401 => ProbeFault::KeyRefused(detail),
        500.. => ProbeFault::NotReady(detail),
        _ => ProbeFault::NotCurfew,
    }
}

fn redis(target: &RedisTarget, login: Option<&Login>) -> Result<(), ProbeFault> {
    let mut redis = connect(target)?;
    let Some(Login { user, password }) = login else {
        return Ok(());
    };
    if let Some(password) = password {
        let words = ["AUTH"].into_iter().chain(user.as_deref());
        ask(
            &mut redis,
            &words.chain([password.as_str()]).collect::<Vec<_>>(),
        )?;
    }
    ask(&mut redis, &["PING"])?;
    info_field(&ask(&mut redis, &["INFO"])?, "curfew_version").ok_or(ProbeFault::NotCurfew)?;
    ask(&mut redis, &["CLIENT", "SETNAME", DOCTOR_CLIENT_NAME])?;
    // Unlike the commands above, this one needs a scope and a leader.
    ask(&mut redis, &["DBSIZE"]).map(drop)
}

fn sentinel(target: &RedisTarget, name: Option<&str>) -> Result<Endpoint, ProbeFault> {
    let question = [
        "SENTINEL",
        "GET-MASTER-ADDR-BY-NAME",
        name.unwrap_or(ANY_MASTER),
    ];
    let mut redis = connect(target)?;
    let address = match ask(&mut redis, &question) {
        // Curfew's Sentinel never requires a password.
        Err(ProbeFault::KeyRefused(_)) => return Err(ProbeFault::NotCurfew),
        other => other?,
    };
    // redis-py looks for its configured master name in this list.
    if let Some(name) = name {
        let masters = ask(&mut redis, &["SENTINEL", "MASTERS"])?;
        let names = masters.items().iter().filter_map(|it| it.field("name"));
        let names: Vec<String> = names.map(str::to_owned).collect();
        if !names.iter().any(|it| it.as_str() == name) {
            return Err(ProbeFault::OtherMasters(names));
        }
    }
    let master = || match address.items() {
        [host, port] => Some(Endpoint {
            host: host.text()?.to_ascii_lowercase(),
            port: port.text()?.parse().ok()?,
        }),
        _ => None,
    };
    master().ok_or(ProbeFault::NotCurfew)
}

fn connect(target: &RedisTarget) -> Result<Redis, ProbeFault> {
    let tls = |trust| Tls::trusting(trust).ok_or(ProbeFault::Tls(TlsFault::NoSystemCa));
    let tls = target.trust.as_ref().map(tls).transpose()?;
    Ok(Redis::connect_to_host(
        &target.endpoint,
        tls.as_ref(),
        TIMEOUT,
    )?)
}

fn ask(redis: &mut Redis, words: &[&str]) -> Result<Reply, ProbeFault> {
    let command = words.iter().map(|word| word.as_bytes()).collect();
    let said = match redis.exchange(&[command])?.pop() {
        Some(Reply::Error(said)) => without_arguments(&said),
        reply => return reply.ok_or(ProbeFault::NotCurfew),
    };
    let (code, why) = said.split_once(' ').unwrap_or((&said, ""));
    Err(match code {
        "WRONGPASS" | "NOAUTH" => ProbeFault::KeyRefused(why.to_owned()),
        "NOPERM" => ProbeFault::KeyUnfit(why.to_owned()),
        "ERR" if why.starts_with(SPEAKS_TLS) => ProbeFault::NeedsTls,
        // A real Redis server that has no password or doesn't support the command.
        "ERR" if why.starts_with("AUTH ") || why.starts_with("unknown ") => ProbeFault::NotCurfew,
        _ => ProbeFault::NotReady(why.to_owned()),
    })
}

impl From<NoResponse> for ProbeFault {
    fn from(why: NoResponse) -> Self {
        match why {
            NoResponse::Tls(fault) => Self::Tls(fault),
            NoResponse::TimedOut => {
                Self::Unreachable(format!("no response within {} s", TIMEOUT.as_secs()))
            }
            NoResponse::Other(cause) => Self::Unreachable(cause),
        }
    }
}

impl From<io::Error> for ProbeFault {
    fn from(error: io::Error) -> Self {
        match (tls_fault(&error), error.kind()) {
            (Some(fault), _) => Self::Tls(fault),
            (None, ErrorKind::TimedOut | ErrorKind::WouldBlock) => NoResponse::TimedOut.into(),
            (None, ErrorKind::InvalidData) => Self::NotCurfew,
            (None, _) => Self::Unreachable(error.to_string()),
        }
    }
}
