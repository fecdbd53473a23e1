//! Simulates a device's browser, which keeps its own cookies and calls its shop instance over HTTP.

use super::cookies::{JWT_COOKIE, SESSION_COOKIE};
use super::shop::{Device, LogoutResponse};
use parking_lot::Mutex;
use reqwest::header::{CONTENT_TYPE, COOKIE, HOST, SET_COOKIE, USER_AGENT};
use reqwest::{Client, Method, RequestBuilder, Response};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

/// Long enough for the shop to try every node, at up to 5 seconds each.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct DeviceBrowser {
    pub(super) device: Device,
    user_agent: &'static str,
    client: Client,
    cookies: Mutex<Cookies>,
}

#[derive(Clone, Default)]
struct Cookies {
    session: String,
    /// The browser keeps the JWT after a logout, as an attacker would.
    jwt: String,
}

/// The shop's response to the device's JWT.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(super) struct ShopVerdict {
    /// 0 if the shop did not respond.
    status: u16,
    /// The error code, if the JWT was rejected.
    code: Option<String>,
    /// The user, if the shop accepts the JWT.
    pub(super) user: Option<String>,
}

/// An open `/watch` stream.
pub(super) struct SessionWatch(Response);

impl DeviceBrowser {
    pub(super) fn new(device: Device, user_agent: &'static str, client: Client) -> Self {
        Self {
            device,
            user_agent,
            client,
            cookies: Mutex::default(),
        }
    }

    pub(super) fn jwt(&self) -> String {
        self.cookies.lock().jwt.clone()
    }

    /// Returns `None` if the shop could not start a session.
    pub(super) async fn log_in(&self, user: &str) -> Option<()> {
        let request = self
            .request(Method::POST, "/session/start")
            .header(CONTENT_TYPE, "application/json");
        let response = try_send(request.body(json!({"user": user}).to_string())).await?;
        let session = cookie_value(&response, SESSION_COOKIE)?;
        let jwt = cookie_value(&response, JWT_COOKIE)?;
        *self.cookies.lock() = Cookies { session, jwt };
        Some(())
    }

    /// Gets a new JWT, if the session is still active.
    pub(super) async fn renew(&self) {
        let session = self.cookies.lock().session.clone();
        let Some(response) = try_send(self.request(Method::POST, "/session/renew")).await else {
            return;
        };
        let mut cookies = self.cookies.lock();
        match cookie_value(&response, JWT_COOKIE) {
            // The device has logged in again meanwhile.
            _ if cookies.session != session => {}
            Some(jwt) => cookies.jwt = jwt,
            None => cookies.session.clear(),
        }
    }

    /// Sends the JWT to the shop, whose verifier checks it.
    pub(super) async fn verdict(&self) -> ShopVerdict {
        let Ok(response) = self.request(Method::GET, "/who").send().await else {
            return ShopVerdict::default();
        };
        let status = response.status().as_u16();
        let body = response.bytes().await.unwrap_or_default();
        let verdict = serde_json::from_slice(&body).unwrap_or_default();
        ShopVerdict { status, ..verdict }
    }

    /// Starts watching the session. Returns `None` if the shop rejects it.
    pub(super) async fn watch(&self) -> Option<SessionWatch> {
        try_send(self.request(Method::GET, "/watch"))
            .await
            .map(SessionWatch)
    }

    /// Returns the shop's response when the cluster has confirmed the logout.
    pub(super) async fn log_out_everywhere(&self) -> Option<LogoutResponse> {
        let response = try_send(self.request(Method::POST, "/end-everywhere")).await?;
        serde_json::from_slice(&response.bytes().await.ok()?).ok()
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let Device { host, port, .. } = self.device;
        let Cookies { session, jwt } = self.cookies.lock().clone();
        let cookies = [(SESSION_COOKIE, session), (JWT_COOKIE, jwt)]
            .into_iter()
            .filter(|(_, value)| !value.is_empty());
        let cookies: Vec<_> = cookies
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        self.client
            .request(method, format!("http://127.0.0.1:{port}{path}"))
            .header(HOST, format!("{host}:{port}"))
            .header(USER_AGENT, self.user_agent)
            .header(COOKIE, cookies.join("; "))
            .timeout(RESPONSE_TIMEOUT)
    }
}

impl SessionWatch {
    /// Waits for the stream to close, and returns whether the session was revoked.
    pub(super) async fn wait_for_revocation(self) -> bool {
        let events = self.0.text().await;
        events.is_ok_and(|events| events.contains("event: ended"))
    }
}

async fn try_send(request: RequestBuilder) -> Option<Response> {
    let response = request.send().await.ok()?;
    response.status().is_success().then_some(response)
}

/// Returns the value that a response sets for a cookie, unless it deletes the cookie.
fn cookie_value(response: &Response, name: &str) -> Option<String> {
    response
        .headers()
        .get_all(SET_COOKIE)
        .iter()
        .find_map(|header| {
            let (cookie, _attributes) = header.to_str().ok()?.split_once(';')?;
            let value = cookie.strip_prefix(name)?.strip_prefix('=')?;
            (!value.is_empty()).then(|| value.to_owned())
        })
}
