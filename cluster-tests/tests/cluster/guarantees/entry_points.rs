//! The columns: how each entry point creates, checks, saves, and revokes a session.

use super::provider::PROVIDER;
use super::request::Request;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_until;
use cluster_tests::http::HttpResponse;
use cluster_tests::redis_client::{RedisClient, RedisReply};
use cluster_tests::stored_sessions::{login_value, new_key};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EntryPoint {
    Http,
    Redis,
    ForwardAuth,
    OAuth,
    Devices,
    Console,
    Import,
    Provider,
}

impl EntryPoint {
    pub(super) const ALL: [Self; 8] = [
        Self::Http,
        Self::Redis,
        Self::ForwardAuth,
        Self::OAuth,
        Self::Devices,
        Self::Console,
        Self::Import,
        Self::Provider,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Http => "HTTP",
            Self::Redis => "redis",
            Self::ForwardAuth => "forward-auth",
            Self::OAuth => "OAuth",
            Self::Devices => "devices",
            Self::Console => "console",
            Self::Import => "import",
            Self::Provider => "provider",
        }
    }

    /// Returns the session origins to test this entry point with.
    pub(super) fn origins(self) -> impl Iterator<Item = Origin> {
        let entry_points: &[Self] = match self {
            Self::Http => &[Self::Http, Self::Redis, Self::Import],
            Self::Redis => &[Self::Redis, Self::Import],
            Self::ForwardAuth | Self::OAuth | Self::Devices | Self::Console | Self::Provider => {
                &[Self::Http, Self::Redis]
            }
            Self::Import => &[Self::Import],
        };
        let has_id_token = self == Self::Provider;
        entry_points.iter().map(move |&entry_point| Origin {
            entry_point,
            has_id_token,
        })
    }
}

/// How a session was created.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin {
    pub(super) entry_point: EntryPoint,
    /// Whether the user has logged in at the caller's provider.
    pub(super) has_id_token: bool,
}

impl From<EntryPoint> for Origin {
    fn from(entry_point: EntryPoint) -> Self {
        Self {
            entry_point,
            has_id_token: false,
        }
    }
}

/// A caller's credentials for every entry point.
#[derive(Debug, Clone)]
pub(super) struct Caller {
    pub(super) application: String,
    /// The API key for HTTP, `redis`, forward-auth and OAuth.
    pub(super) key: String,
    /// The API key for imports.
    pub(super) operator_key: String,
    /// The cookie and the console secret.
    pub(super) console_login: (String, String),
    /// The session token for the device routes. Defaults to the target session's token.
    pub(super) device_token: Option<String>,
    /// The provider's name, which is also its client ID.
    pub(super) provider: String,
}

/// A user's session and its credentials.
#[derive(Debug, Clone)]
pub(super) struct Login {
    pub(super) origin: Origin,
    pub(super) user: String,
    pub(super) id: String,
    /// The session token. For a stored session, this is its Redis key.
    pub(super) token: String,
    pub(super) jwt: String,
    /// The provider's session ID. Its `sub` claim equals `user`.
    pub(super) sid: String,
    pub(super) id_token: Option<String>,
}

impl Login {
    pub(super) fn is_stored(&self) -> bool {
        self.origin.entry_point != EntryPoint::Http
    }
}

/// The result of a call, normalized across entry points.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The session is active, or the write was applied.
    Accepted,
    /// The call was rejected or found no active session.
    Rejected(String),
    /// The call was not applied, and the caller should retry.
    Unavailable(String),
    /// The write may have been applied.
    Unknown(String),
}

impl Outcome {
    /// Classifies a response. A 2xx counts as accepted only if its body satisfies `is_accepted`.
    fn from_http(response: &HttpResponse, is_accepted: impl FnOnce(&Value) -> bool) -> Self {
        let message = format!("{} {}", response.verdict(), response.text);
        match response.status {
            200..300 if is_accepted(&response.body) => Self::Accepted,
            200..300 | 400..500 => Self::Rejected(message),
            503 => Self::Unavailable(message),
            504 => Self::Unknown(message),
            _ => panic!("unexpected response: {response:?}"),
        }
    }

    #[track_caller]
    pub(super) fn retry_until_final(mut call: impl FnMut() -> Self) -> Self {
        wait_until("a final outcome", || match call() {
            Self::Unavailable(reason) | Self::Unknown(reason) => Err(reason),
            outcome => Ok(outcome),
        })
    }

    pub(super) fn is_rejected_with(&self, text: &str) -> bool {
        matches!(self, Self::Rejected(message) if message.contains(text))
    }
}

/// A client bound to one caller, node, and entry point.
#[derive(Clone, Copy)]
pub(super) struct SessionClient<'a> {
    pub(super) cluster: &'a TestCluster,
    pub(super) caller: &'a Caller,
    pub(super) entry_point: EntryPoint,
    pub(super) node: u64,
    /// Whether new sessions get an ID token.
    pub(super) has_id_token: bool,
}

impl<'a> SessionClient<'a> {
    pub(super) fn via(self, origin: impl Into<Origin>) -> Self {
        let Origin {
            entry_point,
            has_id_token,
        } = origin.into();
        Self {
            entry_point,
            has_id_token,
            ..self
        }
    }

    pub(super) fn with_caller(self, caller: &'a Caller) -> Self {
        Self { caller, ..self }
    }

    /// Tries once to start a session. Also returns its token.
    pub(super) fn try_start(self, user: &str) -> (Outcome, String) {
        self.try_start_with(user, self.log_in_at_provider(user).1.as_deref())
    }

    /// Returns a new `sid`, plus an ID token if `has_id_token` is set.
    fn log_in_at_provider(self, user: &str) -> (String, Option<String>) {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let sid = format!("login-{}", NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let id_token = self
            .has_id_token
            .then(|| PROVIDER.id_token(&self.caller.provider, user, &sid));
        // Stored values reach the disk verbatim, ID token included, so check only HTTP logins for
        // leaks.
        if let (EntryPoint::Http, Some(id_token)) = (self.entry_point, &id_token) {
            self.track_secret(id_token);
        }
        (sid, id_token)
    }

    /// Makes the test fail if the token's signature appears in a log or data directory.
    pub(super) fn track_secret(self, token: &str) {
        let (_, signature) = token.rsplit_once('.').expect("a JWT");
        self.cluster.recorder().secrets.add(signature);
    }

    fn try_start_with(self, user: &str, id_token: Option<&str>) -> (Outcome, String) {
        let with_id_token = |mut value: Value| {
            if let Some(id_token) = id_token {
                value["id_token"] = json!(id_token);
            }
            value
        };
        match self.entry_point {
            EntryPoint::Http => {
                let response = self
                    .api("POST", "/v1/sessions")
                    .json(&with_id_token(json!({"user_id": user})))
                    .send();
                let token = response.body["session_token"].as_str().unwrap_or_default();
                (Outcome::from_http(&response, |_| true), token.to_owned())
            }
            EntryPoint::Redis | EntryPoint::Import => {
                let key = new_key();
                (
                    Outcome::retry_until_final(|| {
                        self.store(&key, &with_id_token(login_value(user, 0)))
                    }),
                    key,
                )
            }
            EntryPoint::ForwardAuth
            | EntryPoint::OAuth
            | EntryPoint::Devices
            | EntryPoint::Console
            | EntryPoint::Provider => {
                panic!("{:?} cannot start a user session", self.entry_point)
            }
        }
    }

    #[track_caller]
    pub(super) fn start(self, user: &str) -> Login {
        let (sid, id_token) = self.log_in_at_provider(user);
        let try_start = || self.try_start_with(user, id_token.as_deref());
        let token = wait_until("a start", || match try_start() {
            (Outcome::Accepted, token) => Ok(token),
            // A revocation that closely follows a logout delays the next login.
            (Outcome::Rejected(reason), _) if reason.contains("LATESAVE") => Err(reason),
            (Outcome::Rejected(reason), _) => {
                panic!("{:?} rejected the login: {reason}", self.entry_point)
            }
            (other, _) => Err(format!("{other:?}")),
        });
        let body = json!({"session_token": token});
        let response = self
            .api("POST", "/v1/sessions/authenticate")
            .json(&body)
            .expect_status(200);
        let secrets = &self.cluster.recorder().secrets;
        secrets.add(&token);
        secrets.add_from_response(&response);
        Login {
            origin: Origin {
                entry_point: self.entry_point,
                has_id_token: self.has_id_token,
            },
            user: user.to_owned(),
            id: expect_string(&response["session"]["session_id"]),
            token,
            jwt: expect_string(&response["session_jwt"]),
            sid,
            id_token,
        }
    }

    /// Checks once whether a session is active. Imported sessions are read through Redis.
    pub(super) fn try_check(self, login: &Login, level: ReadLevel) -> Outcome {
        let id = &login.id;
        let query = format!("?consistency={}", level.as_str());
        match self.entry_point {
            EntryPoint::Http | EntryPoint::Provider => {
                let body = json!({"session_token": login.token, "consistency": level.as_str()});
                let response = self
                    .api("POST", "/v1/sessions/authenticate")
                    .json(&body)
                    .send();
                Outcome::from_http(&response, |body| body["session"]["session_id"] == *id)
            }
            EntryPoint::Redis | EntryPoint::Import => self.redis_command(&["GET", &login.token]),
            EntryPoint::ForwardAuth => {
                let request = match login.token.strip_prefix("sess:") {
                    Some(cookie) => self
                        .forward_auth()
                        .header("Curfew-Cookie", "sid")
                        .header("Curfew-Key-Prefix", "sess:")
                        .header("Cookie", &format!("sid={cookie}")),
                    None => self.forward_auth().bearer(&login.token),
                };
                let response = request.send();
                // Forward-auth returns 403 instead of 503, so check the error code.
                if response.status == 403
                    && ["node_stale", "no_leader", "overloaded"].contains(&response.code().as_str())
                {
                    return Outcome::Unavailable(response.text);
                }
                Outcome::from_http(&response, |_| response.header("x-session-id") == Some(id))
            }
            EntryPoint::OAuth => {
                let request = self.api("POST", &format!("/oauth2/introspect{query}"));
                Outcome::from_http(&request.form("token", &login.token).send(), |body| {
                    body["active"] == true
                })
            }
            EntryPoint::Devices => {
                let response = self
                    .device(login, "GET", &format!("/v1/devices{query}"))
                    .send();
                Outcome::from_http(&response, |body| body["devices"].to_string().contains(id))
            }
            EntryPoint::Console => {
                let response = self
                    .console("GET", &format!("/admin/v1/sessions/{id}{query}"))
                    .send();
                Outcome::from_http(&response, |body| body["session"]["status"] == "active")
            }
        }
    }

    /// Checks whether the session's original JWT is valid. Redis has no JWT check, so it uses HTTP.
    #[track_caller]
    pub(super) fn check_jwt(self, login: &Login) -> Outcome {
        let (request, active_field) = match self.entry_point {
            EntryPoint::Http | EntryPoint::Redis | EntryPoint::Import | EntryPoint::Provider => {
                let body = json!({"session_jwt": login.jwt});
                (
                    self.api("POST", "/v1/sessions/authenticate").json(&body),
                    None,
                )
            }
            EntryPoint::ForwardAuth => (self.forward_auth().bearer(&login.jwt), None),
            EntryPoint::OAuth => (
                self.api("POST", "/oauth2/introspect")
                    .form("token", &login.jwt),
                Some("active"),
            ),
            EntryPoint::Devices | EntryPoint::Console => {
                panic!("{:?} takes no JWT", self.entry_point)
            }
        };
        Outcome::from_http(&request.send_with_retry(), |body| {
            active_field.is_none_or(|field| body[field] == true)
        })
    }

    /// Checks with retries whether a session is active, using a strict read where supported.
    #[track_caller]
    pub(super) fn check(self, login: &Login) -> Outcome {
        if self.entry_point == EntryPoint::ForwardAuth {
            // A strict read makes the node apply every acknowledged write.
            self.api("GET", "/v1/users/nobody/sessions?consistency=strict")
                .send_with_retry();
        }
        Outcome::retry_until_final(|| self.try_check(login, ReadLevel::Strict))
    }

    #[track_caller]
    pub(super) fn assert_accepts(self, login: &Login) {
        assert_eq!(
            self.check(login),
            Outcome::Accepted,
            "node {}: {login:?}",
            self.node
        );
    }

    /// Asserts that the session itself is rejected, rather than the caller or the request.
    #[track_caller]
    pub(super) fn assert_rejects(self, login: &Login) {
        let outcome = self.check(login);
        let causes = ["401 session_", "404 session_", "200 ", "Bulk(None)"];
        assert!(
            matches!(&outcome, Outcome::Rejected(message) if causes.iter().any(|cause| message.starts_with(cause))),
            "node {} returned {outcome:?} for {login:?}",
            self.node
        );
    }

    /// Builds the revocation request, or returns `None` for Redis. Forward-auth uses the HTTP API.
    pub(super) fn revoke_request(self, login: &Login) -> Option<Request> {
        let by_id = json!({"session_id": login.id});
        Some(match self.entry_point {
            EntryPoint::Http | EntryPoint::ForwardAuth => {
                self.api("POST", "/v1/sessions/revoke").json(&by_id)
            }
            EntryPoint::Redis => return None,
            EntryPoint::OAuth => self
                .api("POST", "/oauth2/revoke")
                .form("token", &login.token),
            EntryPoint::Devices => self.device(login, "POST", "/v1/devices/end").json(&by_id),
            EntryPoint::Console => self.console("POST", "/v1/sessions/revoke").json(&by_id),
            EntryPoint::Import => {
                let hash =
                    aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, login.token.as_bytes());
                self.import(json!({"removed": [STANDARD.encode(hash)]}))
            }
            EntryPoint::Provider => self.logout(&PROVIDER.logout_token(
                &self.caller.provider,
                &login.user,
                Some(&login.sid),
            )),
        })
    }

    /// Tries once to revoke a session. OAuth and provider logouts don't report whether it existed.
    pub(super) fn try_revoke(self, login: &Login) -> Outcome {
        match self.revoke_request(login) {
            Some(request) if self.entry_point == EntryPoint::Provider => match request.send() {
                // The node may have proposed the logout, and may still be trying.
                response if response.status == 503 => Outcome::Unknown(response.text),
                response => Outcome::from_http(&response, |_| true),
            },
            Some(request) => Outcome::from_http(&request.send(), |body| {
                self.entry_point == EntryPoint::OAuth
                    || body["revoked"] == 1
                    || body["removed"] == 1
            }),
            None => self.redis_command(&["DEL", &login.token]),
        }
    }

    /// Revokes an active session. After an unknown outcome, the retry may find it already revoked.
    #[track_caller]
    pub(super) fn revoke(self, login: &Login) {
        let mut may_be_revoked = false;
        let outcome = Outcome::retry_until_final(|| {
            let outcome = self.try_revoke(login);
            may_be_revoked |= matches!(outcome, Outcome::Unknown(_));
            outcome
        });
        assert!(
            outcome == Outcome::Accepted || may_be_revoked,
            "{outcome:?} when revoking {login:?}"
        );
    }

    /// Tries once to replace a session's value. Returns `None` if the entry point cannot save.
    pub(super) fn try_save(self, login: &Login, value: &Value) -> Option<Outcome> {
        match self.entry_point {
            EntryPoint::Http => Some(Outcome::from_http(
                &self.put_data(login, value).send(),
                |_| true,
            )),
            EntryPoint::Redis | EntryPoint::Import => Some(self.store(&login.token, value)),
            EntryPoint::ForwardAuth
            | EntryPoint::OAuth
            | EntryPoint::Devices
            | EntryPoint::Console
            | EntryPoint::Provider => None,
        }
    }

    /// Retries the save until its result is final.
    #[track_caller]
    pub(super) fn save(self, login: &Login, value: &Value) -> Option<Outcome> {
        match self.try_save(login, value)? {
            Outcome::Unavailable(_) | Outcome::Unknown(_) => {
                Some(Outcome::retry_until_final(|| {
                    self.try_save(login, value)
                        .expect("the entry point can save")
                }))
            }
            outcome => Some(outcome),
        }
    }

    /// Returns the `save` counter in the session's value, or 0 if it has no value.
    #[track_caller]
    pub(super) fn saved_version(self, login: &Login) -> u64 {
        let path = format!("/v1/sessions/{}/data?consistency=strict", login.id);
        let response = self.api("GET", &path).send_with_retry();
        assert!(matches!(response.status, 200 | 404), "{response:?}");
        response.body["save"].as_u64().unwrap_or(0)
    }

    fn store(self, key: &str, value: &Value) -> Outcome {
        if self.entry_point == EntryPoint::Redis {
            return self.redis_command(&["SET", key, &value.to_string()]);
        }
        let response = self
            .import(json!({"sessions": [import_entry(key, value)]}))
            .send();
        match response.body["sessions"][0].as_str() {
            Some("retry") => Outcome::Unknown(response.text),
            status => Outcome::from_http(&response, |_| {
                matches!(status, Some("stored" | "unchanged"))
            }),
        }
    }

    /// Sends a Redis command on a new connection. A nil or 0 reply counts as `Rejected`.
    pub(super) fn redis_command(self, args: &[&str]) -> Outcome {
        let connection = RedisClient::connect(self.cluster.redis(self.node), &self.caller.key);
        match connection.map(|mut redis| redis.request(args)) {
            Err(error) if error.to_string().contains("LOADING") => {
                Outcome::Unavailable(error.to_string())
            }
            Err(error) => Outcome::Rejected(error.to_string()),
            Ok(Err(error)) => Outcome::Unknown(error.to_string()),
            Ok(Ok(RedisReply::Error(error))) if error.starts_with("LOADING") => {
                Outcome::Unavailable(error)
            }
            Ok(Ok(
                reply @ (RedisReply::Error(_) | RedisReply::Bulk(None) | RedisReply::Integer(0)),
            )) => Outcome::Rejected(format!("{reply:?}")),
            Ok(Ok(_)) => Outcome::Accepted,
        }
    }

    #[track_caller]
    pub(super) fn redis(self) -> RedisClient {
        wait_until("a connection", || {
            RedisClient::connect(self.cluster.redis(self.node), &self.caller.key)
                .map_err(|error| error.to_string())
        })
    }

    pub(super) fn api(self, method: &str, path: &str) -> Request {
        Request::new(self.cluster.api(self.node), method, path).bearer(&self.caller.key)
    }

    pub(super) fn put_data(self, login: &Login, value: &Value) -> Request {
        self.api("PUT", &format!("/v1/sessions/{}/data", login.id))
            .json(value)
    }

    pub(super) fn console(self, method: &str, path: &str) -> Request {
        let (cookie, secret) = &self.caller.console_login;
        // The cookie's name contains the port of the node that set it, which is node 1.
        let port = |node| {
            self.cluster
                .admin(node)
                .rsplit(':')
                .next()
                .unwrap_or_default()
                .to_owned()
        };
        let cookie = cookie.replacen(&port(1), &port(self.node), 1);
        Request::new(self.cluster.admin(self.node), method, path)
            .header("Cookie", &cookie)
            .header("Curfew-Console-Secret", secret)
            .header("Sec-Fetch-Site", "same-origin")
    }

    pub(super) fn import(self, mut body: Value) -> Request {
        body["application"] = json!(self.caller.application);
        Request::new(
            self.cluster.admin(self.node),
            "POST",
            "/admin/v1/sessions/import",
        )
        .bearer(&self.caller.operator_key)
        .json(&body)
    }

    pub(super) fn device(self, login: &Login, method: &str, path: &str) -> Request {
        let token = self.caller.device_token.as_ref().unwrap_or(&login.token);
        Request::new(self.cluster.api(self.node), method, path).bearer(token)
    }

    pub(super) fn logout(self, token: &str) -> Request {
        let path = format!("/v1/providers/{}/logout", self.caller.provider);
        Request::new(self.cluster.api(self.node), "POST", &path).form("logout_token", token)
    }

    fn forward_auth(self) -> Request {
        Request::new(self.cluster.api(self.node), "GET", "/v1/forward-auth")
            .header("Curfew-Api-Key", &self.caller.key)
    }
}

/// Builds one session entry for an import request.
pub(super) fn import_entry(key: &str, value: &Value) -> Value {
    json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value.to_string())})
}

#[track_caller]
pub(super) fn expect_string(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is not a string"))
        .to_owned()
}
