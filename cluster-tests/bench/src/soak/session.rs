//! A simulated user session that sends requests and validates the responses.

use super::connection::{Connections, RequestError};
use super::options::SECOND_US;
use crate::requests::{AUTHENTICATE, Credentials, REVOKE, START, parse_credentials};
use cluster_tests::clock::now_us;
use cluster_tests::redis_client::RedisReply;
use cluster_tests::rng::Rng;
use serde_json::{Value, json};
use std::fmt::Write as _;

/// The shortest TTL that the policy allows.
pub(super) const TTL_SECONDS: u64 = 60;
/// A node records a touch after a tenth of this time.
const IDLE_TIMEOUT_SECONDS: u64 = 300;
/// A safety margin that exceeds the maximum request duration.
const MARGIN_SECONDS: u64 = 15;

/// A session whose login was acknowledged. Only one client uses it, with one request at a time.
pub(super) struct Session {
    /// The session token or Redis key.
    token: String,
    /// The HTTP path for the session's data, or `None` for a Redis session.
    data_route: Option<String>,
    user: u64,
    pub(super) bytes: usize,
    /// The last acknowledged version of its data.
    version: u64,
    /// The versions whose outcome is unknown.
    unknown_versions: Vec<u64>,
    /// When the last acknowledged renewal was sent.
    renewed_us: u64,
    /// When the last renewal was sent, whatever its outcome.
    attempted_us: u64,
}

/// Starts an empty session over HTTP.
pub(super) fn start(node: &mut Connections<'_>, user: u64) -> Result<Credentials, RequestError> {
    let body = json!({
        "user_id": format!("soak-{user:x}"),
        "ttl_seconds": TTL_SECONDS,
        "idle_timeout_seconds": IDLE_TIMEOUT_SECONDS,
    });
    Ok(parse_credentials(&node.http(
        "POST",
        START,
        &body.to_string(),
        201,
    )?))
}

impl Session {
    pub(super) fn log_in(
        node: &mut Connections<'_>,
        user: u64,
        bytes: usize,
        uses_http: bool,
    ) -> Result<Self, RequestError> {
        let mut session = Self {
            token: format!("sess:{user:032x}"),
            data_route: None,
            user,
            bytes,
            version: user,
            unknown_versions: Vec::new(),
            renewed_us: now_us(),
            attempted_us: now_us(),
        };
        if uses_http {
            let credentials = start(node, user)?;
            session.token = credentials.token;
            session.data_route = Some(format!("{START}/{}/data", credentials.session_id));
        }
        session.update(node, user)?;
        Ok(session)
    }

    /// Whether the session will remain valid long enough for another request.
    pub(super) fn is_usable(&self) -> bool {
        now_us() < self.renewed_us + (TTL_SECONDS - MARGIN_SECONDS) * SECOND_US
    }

    /// Returns the latest possible expiry time. A node may extend the TTL by 10%.
    pub(super) fn expiry_deadline_us(&self) -> u64 {
        self.attempted_us + (TTL_SECONDS * 11 / 10 + MARGIN_SECONDS) * SECOND_US
    }

    pub(super) fn read(&self, node: &mut Connections<'_>) -> Result<(), RequestError> {
        let data = match &self.data_route {
            Some(route) => node
                .http("GET", &format!("{route}?consistency=strict"), "", 200)?
                .into_bytes(),
            None => match node.redis(&["GET", &self.token])? {
                RedisReply::Bulk(Some(data)) => data,
                _ => return ensure(false, "an acknowledged session is lost"),
            },
        };
        let mut allowed = [&self.version].into_iter().chain(&self.unknown_versions);
        let is_allowed = allowed.any(|version| self.data(*version).as_bytes() == data);
        ensure(
            is_allowed,
            "the data is not that of the last acknowledged change",
        )
    }

    pub(super) fn update(
        &mut self,
        node: &mut Connections<'_>,
        version: u64,
    ) -> Result<(), RequestError> {
        let data = self.data(version);
        let result = match &self.data_route {
            Some(route) => node.http("PUT", route, &data, 204).map(drop),
            None => self.renew_with(|session| {
                node.redis(&["SET", &session.token, &data, "EX", &TTL_SECONDS.to_string()])
                    .map(drop)
            }),
        };
        match result {
            Ok(()) => self.version = version,
            Err(RequestError::OutcomeUnknown(_)) => self.unknown_versions.push(version),
            Err(_) => {}
        }
        result
    }

    pub(super) fn renew(&mut self, node: &mut Connections<'_>) -> Result<(), RequestError> {
        self.renew_with(|session| match session.data_route {
            Some(_) => session.post(
                node,
                AUTHENTICATE,
                json!({"extend_seconds": TTL_SECONDS}),
                200,
            ),
            None => expect_one_key(node, &["EXPIRE", &session.token, &TTL_SECONDS.to_string()]),
        })
    }

    pub(super) fn touch(&self, node: &mut Connections<'_>) -> Result<(), RequestError> {
        match self.data_route {
            Some(_) => self.post(node, AUTHENTICATE, json!({}), 200),
            None => expect_one_key(node, &["TOUCH", &self.token]),
        }
    }

    pub(super) fn log_out(&self, node: &mut Connections<'_>) -> Result<(), RequestError> {
        match self.data_route {
            Some(_) => self.post(node, REVOKE, json!({}), 200),
            None => node.redis(&["DEL", &self.token]).map(drop),
        }
    }

    pub(super) fn check_ended(&self, node: &mut Connections<'_>) -> Result<(), RequestError> {
        match self.data_route {
            Some(_) => self.post(node, AUTHENTICATE, json!({"consistency": "strict"}), 401),
            None => ensure(
                node.redis(&["GET", &self.token])? == RedisReply::Bulk(None),
                "an ended session has a value",
            ),
        }
    }

    fn renew_with(
        &mut self,
        send: impl FnOnce(&Self) -> Result<(), RequestError>,
    ) -> Result<(), RequestError> {
        self.attempted_us = now_us();
        send(self)?;
        self.renewed_us = self.attempted_us;
        Ok(())
    }

    fn post(
        &self,
        node: &mut Connections<'_>,
        route: &str,
        mut body: Value,
        status: u16,
    ) -> Result<(), RequestError> {
        body["session_token"] = json!(self.token);
        node.http("POST", route, &body.to_string(), status)
            .map(drop)
    }

    /// Generates an Express session, padded with pseudorandom digits seeded by `version`.
    fn data(&self, version: u64) -> String {
        const COOKIE: &str = r#"{"originalMaxAge":null,"httpOnly":true,"path":"/"}"#;
        let user = self.user;
        let mut rng = Rng::from_seed(version);
        let mut data =
            format!(r#"{{"cookie":{COOKIE},"passport":{{"user":"soak-{user:x}"}},"basket":""#);
        while data.len() < self.bytes {
            write!(data, "{:x}", rng.next_u64()).expect("writing to a String cannot fail");
        }
        data.truncate(self.bytes - 2);
        data + "\"}"
    }
}

/// Sends a command, and checks that it matched exactly one key.
fn expect_one_key(node: &mut Connections<'_>, args: &[&str]) -> Result<(), RequestError> {
    ensure(
        node.redis(args)? == RedisReply::Integer(1),
        "an acknowledged session is lost",
    )
}

fn ensure(condition: bool, problem: &str) -> Result<(), RequestError> {
    condition
        .then_some(())
        .ok_or_else(|| RequestError::UnexpectedResponse(problem.to_owned()))
}
