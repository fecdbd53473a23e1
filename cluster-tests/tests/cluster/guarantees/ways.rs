//! The columns: how each entry point creates, checks, saves, and revokes a session.

use super::provider::PROVIDER;
use super::request::Request;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::wait_until;
use cluster_tests::http::HttpAnswer;
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use cluster_tests::stored::{login_value, new_key};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    Http,
    Redis,
    ForwardAuth,
    OAuth,
    Devices,
    Console,
    Import,
    Provider,
}

impl Way {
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
        let ways: &[Self] = match self {
            Self::Http => &[Self::Http, Self::Redis, Self::Import],
            Self::Redis => &[Self::Redis, Self::Import],
            Self::ForwardAuth | Self::OAuth | Self::Devices | Self::Console | Self::Provider => {
                &[Self::Http, Self::Redis]
            }
            Self::Import => &[Self::Import],
        };
        let has_id_token = self == Self::Provider;
        ways.iter().map(move |&way| Origin { way, has_id_token })
    }
}

/// How a session was created.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin {
    pub(super) way: Way,
    /// Whether the user has logged in at the caller's provider.
    pub(super) has_id_token: bool,
}

impl From<Way> for Origin {
    fn from(way: Way) -> Self {
        Self {
            way,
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
    pub(super) operator: String,
    pub(super) cookie: String,
    /// The session token for the device routes. Defaults to the target session's token.
    pub(super) device: Option<String>,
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
        self.origin.way != Way::Http
    }
}

/// The result of a call, normalized across entry points.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// The session is active, or the write was applied.
    Yes,
    /// The call was rejected or found no active session.
    No(String),
    /// The call was not applied, and the caller should retry.
    NotNow(String),
    /// The write may have been applied.
    Unknown(String),
}

impl Answer {
    /// Classifies a response. A 2xx counts as accepted only if its body satisfies `is_accepted`.
    fn from_http(answer: &HttpAnswer, is_yes: impl FnOnce(&Value) -> bool) -> Self {
        let said = format!("{} {}", answer.verdict(), answer.text);
        match answer.status {
            200..300 if is_yes(&answer.body) => Self::Yes,
            200..300 | 400..500 => Self::No(said),
            503 => Self::NotNow(said),
            504 => Self::Unknown(said),
            _ => panic!("the contract does not know this answer: {answer:?}"),
        }
    }

    #[track_caller]
    pub(super) fn settled(mut call: impl FnMut() -> Self) -> Self {
        wait_until("a final answer", || match call() {
            Self::NotNow(why) | Self::Unknown(why) => Err(why),
            answer => Ok(answer),
        })
    }

    pub(super) fn is_no(&self, text: &str) -> bool {
        matches!(self, Self::No(said) if said.contains(text))
    }
}

/// A client bound to one caller, node, and entry point.
#[derive(Clone, Copy)]
pub(super) struct Via<'a> {
    pub(super) cluster: &'a TestCluster,
    pub(super) caller: &'a Caller,
    pub(super) way: Way,
    pub(super) node: u64,
    /// Whether new sessions get an ID token.
    pub(super) has_id_token: bool,
}

impl<'a> Via<'a> {
    pub(super) fn by(self, way: impl Into<Origin>) -> Self {
        let Origin { way, has_id_token } = way.into();
        Self {
            way,
            has_id_token,
            ..self
        }
    }

    pub(super) fn with(self, caller: &'a Caller) -> Self {
        Self { caller, ..self }
    }

    /// Tries once to start a session. Also returns its token.
    pub(super) fn try_start(self, user: &str) -> (Answer, String) {
        self.try_start_with(user, self.log_in_at_provider(user).1.as_deref())
    }

    /// Returns a new `sid`, plus an ID token if `has_id_token` is set.
    fn log_in_at_provider(self, user: &str) -> (String, Option<String>) {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let sid = format!("login-{}", LAST.fetch_add(1, Ordering::Relaxed));
        let id_token = self
            .has_id_token
            .then(|| PROVIDER.id_token(&self.caller.provider, user, &sid));
        // Stored values reach the disk verbatim, ID token included, so check only HTTP logins for
        // leaks.
        if let (Way::Http, Some(id_token)) = (self.way, &id_token) {
            self.learn_signature(id_token);
        }
        (sid, id_token)
    }

    /// Makes the test fail if the token's signature appears in a log or data directory.
    pub(super) fn learn_signature(self, token: &str) {
        let (_, signature) = token.rsplit_once('.').expect("a JWT");
        self.cluster.recorder().secrets.learn(signature);
    }

    fn try_start_with(self, user: &str, id_token: Option<&str>) -> (Answer, String) {
        let linked = |mut value: Value| {
            if let Some(id_token) = id_token {
                value["id_token"] = json!(id_token);
            }
            value
        };
        match self.way {
            Way::Http => {
                let answer = self
                    .api("POST", "/v1/sessions")
                    .json(&linked(json!({"user_id": user})))
                    .ask();
                let token = answer.body["session_token"].as_str().unwrap_or_default();
                (Answer::from_http(&answer, |_| true), token.to_owned())
            }
            Way::Redis | Way::Import => {
                let key = new_key();
                (
                    Answer::settled(|| self.store(&key, &linked(login_value(user, 0)))),
                    key,
                )
            }
            Way::ForwardAuth | Way::OAuth | Way::Devices | Way::Console | Way::Provider => {
                panic!("{:?} starts no session of a user", self.way)
            }
        }
    }

    #[track_caller]
    pub(super) fn start(self, user: &str) -> Login {
        let (sid, id_token) = self.log_in_at_provider(user);
        let try_start = || self.try_start_with(user, id_token.as_deref());
        let token = wait_until("a start", || match try_start() {
            (Answer::Yes, token) => Ok(token),
            (Answer::No(why), _) => panic!("{:?} refuses a start: {why}", self.way),
            (other, _) => Err(format!("{other:?}")),
        });
        let body = json!({"session_token": token});
        let found = self
            .api("POST", "/v1/sessions/authenticate")
            .json(&body)
            .expect(200);
        let secrets = &self.cluster.recorder().secrets;
        secrets.learn(&token);
        secrets.learn_from(&found);
        Login {
            origin: Origin {
                way: self.way,
                has_id_token: self.has_id_token,
            },
            user: user.to_owned(),
            id: text(&found["session"]["session_id"]),
            token,
            jwt: text(&found["session_jwt"]),
            sid,
            id_token,
        }
    }

    /// Checks once whether a session is active. Imported sessions are read through Redis.
    pub(super) fn try_check(self, login: &Login, level: ReadLevel) -> Answer {
        let (id, query) = (&login.id, format!("?consistency={}", level.word()));
        match self.way {
            Way::Http | Way::Provider => {
                let body = json!({"session_token": login.token, "consistency": level.word()});
                let answer = self
                    .api("POST", "/v1/sessions/authenticate")
                    .json(&body)
                    .ask();
                Answer::from_http(&answer, |body| body["session"]["session_id"] == *id)
            }
            Way::Redis | Way::Import => self.command(&["GET", &login.token]),
            Way::ForwardAuth => {
                let request = match login.token.strip_prefix("sess:") {
                    Some(cookie) => self
                        .forward_auth()
                        .header("Curfew-Cookie", "sid")
                        .header("Curfew-Key-Prefix", "sess:")
                        .header("Cookie", &format!("sid={cookie}")),
                    None => self.forward_auth().bearer(&login.token),
                };
                let answer = request.ask();
                // Forward-auth returns 403 instead of 503, so check the error code.
                if answer.status == 403
                    && ["node_stale", "no_leader", "overloaded"].contains(&answer.code().as_str())
                {
                    return Answer::NotNow(answer.text);
                }
                Answer::from_http(&answer, |_| answer.header("x-session-id") == Some(id))
            }
            Way::OAuth => {
                let request = self.api("POST", &format!("/oauth2/introspect{query}"));
                Answer::from_http(&request.form("token", &login.token).ask(), |body| {
                    body["active"] == true
                })
            }
            Way::Devices => {
                let answer = self
                    .device(login, "GET", &format!("/v1/devices{query}"))
                    .ask();
                Answer::from_http(&answer, |body| body["devices"].to_string().contains(id))
            }
            Way::Console => {
                let answer = self
                    .console("GET", &format!("/admin/v1/sessions/{id}{query}"))
                    .ask();
                Answer::from_http(&answer, |body| body["session"]["status"] == "active")
            }
        }
    }

    /// Checks whether the session's original JWT is valid. Redis has no JWT check, so it uses HTTP.
    #[track_caller]
    pub(super) fn check_jwt(self, login: &Login) -> Answer {
        let (request, member) = match self.way {
            Way::Http | Way::Redis | Way::Import | Way::Provider => {
                let body = json!({"session_jwt": login.jwt});
                (
                    self.api("POST", "/v1/sessions/authenticate").json(&body),
                    None,
                )
            }
            Way::ForwardAuth => (self.forward_auth().bearer(&login.jwt), None),
            Way::OAuth => (
                self.api("POST", "/oauth2/introspect")
                    .form("token", &login.jwt),
                Some("active"),
            ),
            Way::Devices | Way::Console => panic!("{:?} takes no JWT", self.way),
        };
        Answer::from_http(&request.ask_until_applied(), |body| {
            member.is_none_or(|it| body[it] == true)
        })
    }

    /// Checks with retries whether a session is active, using a strict read where supported.
    #[track_caller]
    pub(super) fn check(self, login: &Login) -> Answer {
        if self.way == Way::ForwardAuth {
            // A strict read makes the node apply every acknowledged write.
            self.api("GET", "/v1/users/nobody/sessions?consistency=strict")
                .ask_until_applied();
        }
        Answer::settled(|| self.try_check(login, ReadLevel::Strict))
    }

    #[track_caller]
    pub(super) fn accepts(self, login: &Login) {
        assert_eq!(
            self.check(login),
            Answer::Yes,
            "node {}: {login:?}",
            self.node
        );
    }

    /// Asserts that the session itself is rejected, rather than the caller or the request.
    #[track_caller]
    pub(super) fn refuses(self, login: &Login) {
        let answer = self.check(login);
        let causes = ["401 session_", "404 session_", "200 ", "Value(None)"];
        assert!(
            matches!(&answer, Answer::No(said) if causes.iter().any(|it| said.starts_with(it))),
            "node {} says {answer:?} about {login:?}",
            self.node
        );
    }

    /// Builds the revocation request, or returns `None` for Redis. Forward-auth uses the HTTP API.
    pub(super) fn end_request(self, login: &Login) -> Option<Request> {
        let by_id = json!({"session_id": login.id});
        Some(match self.way {
            Way::Http | Way::ForwardAuth => self.api("POST", "/v1/sessions/revoke").json(&by_id),
            Way::Redis => return None,
            Way::OAuth => self
                .api("POST", "/oauth2/revoke")
                .form("token", &login.token),
            Way::Devices => self.device(login, "POST", "/v1/devices/end").json(&by_id),
            Way::Console => self.console("POST", "/v1/sessions/revoke").json(&by_id),
            Way::Import => {
                let hash =
                    aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, login.token.as_bytes());
                self.import(json!({"removed": [STANDARD.encode(hash)]}))
            }
            Way::Provider => self.logout(&PROVIDER.logout_token(
                &self.caller.provider,
                &login.user,
                Some(&login.sid),
            )),
        })
    }

    /// Tries once to revoke a session. OAuth and provider logouts don't report whether it existed.
    pub(super) fn try_end(self, login: &Login) -> Answer {
        match self.end_request(login) {
            Some(request) if self.way == Way::Provider => match request.ask() {
                // The node may have proposed the logout, and may still be trying.
                answer if answer.status == 503 => Answer::Unknown(answer.text),
                answer => Answer::from_http(&answer, |_| true),
            },
            Some(request) => Answer::from_http(&request.ask(), |body| {
                self.way == Way::OAuth || body["revoked"] == 1 || body["removed"] == 1
            }),
            None => self.command(&["DEL", &login.token]),
        }
    }

    /// Revokes an active session. After an unknown outcome, the retry may find it already revoked.
    #[track_caller]
    pub(super) fn end(self, login: &Login) {
        let mut may_have_ended = false;
        let answer = Answer::settled(|| {
            let answer = self.try_end(login);
            may_have_ended |= matches!(answer, Answer::Unknown(_));
            answer
        });
        assert!(
            answer == Answer::Yes || may_have_ended,
            "{answer:?} to the end of {login:?}"
        );
    }

    /// Tries once to replace a session's value. Returns `None` if the entry point cannot save.
    pub(super) fn try_save(self, login: &Login, value: &Value) -> Option<Answer> {
        match self.way {
            Way::Http => Some(Answer::from_http(
                &self.put_data(login, value).ask(),
                |_| true,
            )),
            Way::Redis | Way::Import => Some(self.store(&login.token, value)),
            Way::ForwardAuth | Way::OAuth | Way::Devices | Way::Console | Way::Provider => None,
        }
    }

    /// Retries the save until its result is final.
    #[track_caller]
    pub(super) fn save(self, login: &Login, value: &Value) -> Option<Answer> {
        match self.try_save(login, value)? {
            Answer::NotNow(_) | Answer::Unknown(_) => Some(Answer::settled(|| {
                self.try_save(login, value).expect("the way saves")
            })),
            answer => Some(answer),
        }
    }

    /// Returns the `save` counter in the session's value, or 0 if it has no value.
    #[track_caller]
    pub(super) fn saved(self, login: &Login) -> u64 {
        let path = format!("/v1/sessions/{}/data?consistency=strict", login.id);
        let answer = self.api("GET", &path).ask_until_applied();
        assert!(matches!(answer.status, 200 | 404), "{answer:?}");
        answer.body["save"].as_u64().unwrap_or(0)
    }

    fn store(self, key: &str, value: &Value) -> Answer {
        if self.way == Way::Redis {
            return self.command(&["SET", key, &value.to_string()]);
        }
        let answer = self
            .import(json!({"sessions": [imported(key, value)]}))
            .ask();
        match answer.body["sessions"][0].as_str() {
            Some("retry") => Answer::Unknown(answer.text),
            word => Answer::from_http(&answer, |_| matches!(word, Some("stored" | "unchanged"))),
        }
    }

    /// Sends a Redis command on a new connection. A nil or 0 reply counts as `Rejected`.
    pub(super) fn command(self, words: &[&str]) -> Answer {
        let connected = RedisClient::connect(self.cluster.redis(self.node), &self.caller.key);
        match connected.map(|mut redis| redis.ask(words)) {
            Err(error) if error.to_string().contains("LOADING") => {
                Answer::NotNow(error.to_string())
            }
            Err(error) => Answer::No(error.to_string()),
            Ok(Err(error)) => Answer::Unknown(error.to_string()),
            Ok(Ok(RedisAnswer::Error(error))) if error.starts_with("LOADING") => {
                Answer::NotNow(error)
            }
            Ok(Ok(
                no @ (RedisAnswer::Error(_) | RedisAnswer::Value(None) | RedisAnswer::Number(0)),
            )) => Answer::No(format!("{no:?}")),
            Ok(Ok(_)) => Answer::Yes,
        }
    }

    #[track_caller]
    pub(super) fn redis(self) -> RedisClient {
        wait_until("a connection", || {
            RedisClient::connect(self.cluster.redis(self.node), &self.caller.key)
                .map_err(|it| it.to_string())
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
        Request::new(self.cluster.admin(self.node), method, path)
            .header("Cookie", &self.caller.cookie)
            .header("Sec-Fetch-Site", "same-origin")
    }

    pub(super) fn import(self, mut body: Value) -> Request {
        body["application"] = json!(self.caller.application);
        Request::new(
            self.cluster.admin(self.node),
            "POST",
            "/admin/v1/sessions/import",
        )
        .bearer(&self.caller.operator)
        .json(&body)
    }

    pub(super) fn device(self, login: &Login, method: &str, path: &str) -> Request {
        let token = self.caller.device.as_ref().unwrap_or(&login.token);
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
pub(super) fn imported(key: &str, value: &Value) -> Value {
    json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value.to_string())})
}

#[track_caller]
pub(super) fn text(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is no text"))
        .to_owned()
}
