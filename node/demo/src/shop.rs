//! A shop with a login, which you can use as a template for your own service.

use super::cookies::{self, clear_cookies, session_token};
use super::sessions::{DemoClient, DemoResponse};
use actix_web::http::header::USER_AGENT;
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use curfew_http::types::{
    AuthenticateRequest, ConfirmLevel, LeaseWaitView, ProblemDocument, RevokeRequest,
    RevokeResponse, StartRequest,
};
use curfew_platform::clock::{BootTime, Clock};
use curfew_verifier::middleware::actix::Verify;
use curfew_verifier::middleware::{Carrier, CrossSite};
use curfew_verifier::{Reason, Verified, Verifier};
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;

const USER_AGENT_MAX_CHARS: usize = 512;

/// The device that uses an instance of the shop, and the address of that instance.
#[derive(Clone, Copy)]
pub(super) struct Device {
    pub(super) name: &'static str,
    pub(super) model: &'static str,
    /// A fake client address, because the real one is always 127.0.0.1.
    pub(super) ip_address: &'static str,
    pub(super) host: &'static str,
    pub(super) port: u16,
}

impl Device {
    pub(super) fn address(&self) -> String {
        format!("http://{}:{}", self.host, self.port)
    }
}

/// One instance of the shop.
pub(super) struct Shop {
    pub(super) device: Device,
    pub(super) other_device: Device,
    pub(super) sessions: Arc<DemoClient>,
    pub(super) verifier: Verifier,
    pub(super) logout_timer: Arc<LogoutTimer>,
}

impl Shop {
    /// Sends a request to the cluster, preferring the verifier's current node, because the verifier
    /// avoids nodes that are down or partitioned.
    async fn post(&self, path: &'static str, body: &impl Serialize) -> Option<DemoResponse> {
        let preferred = self.verifier.status().node;
        self.sessions.post(preferred.as_deref(), path, body).await
    }
}

/// Measures the time since the user last clicked "log out everywhere".
pub(super) struct LogoutTimer {
    clock: Clock,
    started_at: Mutex<BootTime>,
}

impl LogoutTimer {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            started_at: Mutex::default(),
        }
    }

    fn restart(&self) {
        *self.started_at.lock() = self.clock.boot();
    }

    fn elapsed_us(&self) -> u64 {
        self.clock.boot().us_since(*self.started_at.lock())
    }
}

pub(super) fn routes(config: &mut web::ServiceConfig, shop: &Shop) {
    let verify = Verify::new(shop.verifier.clone())
        .carried_by(
            Carrier::bearer_or_cookie(cookies::JWT_COOKIE).expect("the cookie name is valid"),
        )
        .cross_site(CrossSite::refuse());
    config
        .route("/session/start", web::post().to(log_in))
        .route("/session/renew", web::post().to(renew))
        .route("/session/end", web::post().to(log_out))
        // The middleware verifies the JWT before a handler below runs. With `optional`, requests
        // without a login get through too.
        .service(
            web::resource("/who")
                .wrap(verify.clone().optional())
                .get(show_user),
        )
        .service(web::resource("/watch").wrap(verify.clone()).get(watch))
        .service(
            web::resource("/end-everywhere")
                .wrap(verify)
                .post(log_out_everywhere),
        );
}

#[derive(Deserialize)]
struct ShopLogin {
    user: String,
}

/// A real shop would check a password here.
async fn log_in(
    shop: web::Data<Shop>,
    request: HttpRequest,
    login: web::Json<ShopLogin>,
) -> HttpResponse {
    let user_agent = request
        .headers()
        .get(USER_AGENT)
        .and_then(|value| value.to_str().ok());
    let user_agent: String = user_agent
        .unwrap_or_default()
        .chars()
        .take(USER_AGENT_MAX_CHARS)
        .collect();
    // The console shows these attributes in the list of a user's devices.
    let attributes = json!({
        "device": shop.device.name,
        "device_name": shop.device.model,
        "user_agent": user_agent,
        "ip_address": shop.device.ip_address,
    });
    let body = StartRequest {
        user_id: Some(login.0.user),
        attributes: Some(attributes),
        ..StartRequest::default()
    };
    let Some(response) = shop.post("/v1/sessions", &body).await else {
        return HttpResponse::ServiceUnavailable().finish();
    };
    match response.parse() {
        Some(session) => HttpResponse::NoContent()
            .append_header(cookies::session_cookie(&session))
            .append_header(cookies::jwt_cookie(&session))
            .finish(),
        None => {
            let problem: ProblemDocument = response.parse().unwrap_or_default();
            HttpResponse::BadRequest().json(json!({"why": problem.detail}))
        }
    }
}

/// Exchanges the session token for a new JWT. The browser must call this before the five-minute JWT
/// expires. Clears both cookies if the session has ended.
async fn renew(shop: web::Data<Shop>, request: HttpRequest) -> HttpResponse {
    let Some(token) = session_token(&request) else {
        return HttpResponse::NoContent().finish();
    };
    let body = AuthenticateRequest {
        session_token: Some(token.to_owned()),
        ..AuthenticateRequest::default()
    };
    match shop.post("/v1/sessions/authenticate", &body).await {
        Some(response) if let Some(session) = response.parse() => HttpResponse::NoContent()
            .append_header(cookies::jwt_cookie(&session))
            .finish(),
        Some(response) if response.status == 401 => {
            clear_cookies(HttpResponse::NoContent()).finish()
        }
        // The session may still be active, so the user stays logged in.
        _ => HttpResponse::ServiceUnavailable().finish(),
    }
}

/// Logs out on this device.
async fn log_out(shop: web::Data<Shop>, request: HttpRequest) -> HttpResponse {
    let Some(token) = session_token(&request) else {
        return clear_cookies(HttpResponse::NoContent()).finish();
    };
    let body = RevokeRequest {
        session_token: Some(token.to_owned()),
        ..RevokeRequest::default()
    };
    match shop.post("/v1/sessions/revoke", &body).await {
        Some(response) if response.status == 200 => {
            clear_cookies(HttpResponse::NoContent()).finish()
        }
        _ => HttpResponse::ServiceUnavailable().finish(),
    }
}

/// Returns the current user without contacting a node.
async fn show_user(shop: web::Data<Shop>, verified: Option<Verified>) -> HttpResponse {
    let user = verified.map(|verified| verified.claims().user_id.to_string());
    let other = shop.other_device;
    HttpResponse::Ok()
        .json(json!({"user": user, "other": {"name": other.name, "address": other.address()}}))
}

#[derive(Serialize, Deserialize)]
pub(super) struct LogoutResponse {
    ms: f64,
    nodes: u64,
    verifiers: u64,
    pub(super) waited_for: Vec<LeaseWaitView>,
}

/// Logs out on all devices. Responds once no node or verifier accepts any of the user's sessions.
async fn log_out_everywhere(shop: web::Data<Shop>, verified: Verified) -> HttpResponse {
    shop.logout_timer.restart();
    let body = RevokeRequest {
        user_id: Some(verified.claims().user_id.to_string()),
        reason: Some("log out everywhere".to_owned()),
        confirm: Some(ConfirmLevel::Everywhere),
        ..RevokeRequest::default()
    };
    let response = shop.post("/v1/sessions/revoke", &body).await;
    match response.and_then(|response| response.parse::<RevokeResponse>()?.confirmed) {
        Some(confirmed) => clear_cookies(HttpResponse::Ok()).json(LogoutResponse {
            ms: us_to_ms(shop.logout_timer.elapsed_us()),
            nodes: confirmed.nodes.total,
            verifiers: confirmed.verifiers.total,
            waited_for: confirmed.waited_for,
        }),
        None => HttpResponse::ServiceUnavailable().finish(),
    }
}

/// Sends a Server-Sent Event when the verifier learns that the session was revoked.
async fn watch(shop: web::Data<Shop>, verified: Verified) -> HttpResponse {
    let mut watch = shop.verifier.watch(&verified);
    let ended = async move {
        match watch.ended().await.reason {
            Reason::Session | Reason::User | Reason::All => {
                format!(
                    "event: ended\ndata: {}\n\n",
                    us_to_ms(shop.logout_timer.elapsed_us())
                )
            }
            // The session is still active. The stream closes, and the browser reconnects with its
            // current JWT.
            _ => String::new(),
        }
    };
    let events = stream::iter([": watching\n\n".to_owned()]).chain(stream::once(ended));
    HttpResponse::Ok()
        .content_type("text/event-stream")
        .streaming(events.map(|text| Ok::<_, Infallible>(Bytes::from(text))))
}

/// Converts microseconds to milliseconds with one decimal place.
pub(super) fn us_to_ms(us: u64) -> f64 {
    f64::from(u32::try_from(us / 100).unwrap_or(u32::MAX)) / 10.0
}
