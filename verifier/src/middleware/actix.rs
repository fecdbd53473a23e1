//! The middleware for actix-web.
//!
//! ```no_run
//! # fn actix() -> Result<(), Box<dyn std::error::Error>> {
//! use actix_web::{App, HttpServer, web};
//! use curfew_verifier::{Verified, Verifier, middleware::actix::Verify};
//!
//! async fn me(verified: Verified) -> String {
//!     verified.claims().user_id.to_string()
//! }
//!
//! let verifier = Verifier::builder().nodes(["http://127.0.0.1:7400"]).api_key("...").issuer("http://127.0.0.1:7400").start()?;
//! let server = HttpServer::new(move || App::new().wrap(Verify::new(verifier.clone())).route("/me", web::get().to(me)));
//! # Ok(())
//! # }
//! ```

use super::authenticator::Authenticator;
use super::{Answer, Carrier, CrossSite, caching};
use crate::{Verified, Verifier};
use actix_web::body::{BoxBody, EitherBody, MessageBody};
use actix_web::dev::{Payload, Service, ServiceRequest, ServiceResponse, Transform};
use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, HeaderMap, HeaderName, HeaderValue, VARY};
use actix_web::{Error, FromRequest, HttpMessage as _, HttpRequest, HttpResponse, ResponseError};
use std::fmt;
use std::future::{Future, Ready, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

/// Middleware that forwards requests with an accepted JWT, adding [`Verified`] to their extensions,
/// and rejects all others. A handler takes `Verified` as an argument, or `Option<Verified>` behind
/// [`Verify::optional`].
#[derive(Clone)]
pub struct Verify(Authenticator);

impl Verify {
    /// Requires a JWT in `Authorization: Bearer` from every request.
    pub fn new(verifier: Verifier) -> Self {
        Self(Authenticator::new(verifier))
    }

    /// Sets where to look for a request's JWT.
    #[must_use]
    pub fn carried_by(mut self, carrier: Carrier) -> Self {
        self.0.carrier = carrier;
        self
    }

    /// Sets how to handle cross-site requests that carry the cookie. By default, they are allowed,
    /// and the middleware prints one warning to standard error.
    #[must_use]
    pub fn cross_site(mut self, rule: CrossSite) -> Self {
        self.0.cross_site = Some(rule);
        self
    }

    /// Also forwards requests that have no JWT, without a [`Verified`]. Requests with an invalid or
    /// revoked JWT are still rejected.
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.0.optional = true;
        self
    }
}

impl fmt::Debug for Verify {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verify")
            .field("carrier", &self.0.carrier)
            .field("optional", &self.0.optional)
            .finish_non_exhaustive()
    }
}

impl<S, B> Transform<S, ServiceRequest> for Verify
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<EitherBody<B>>;
    type Error = Error;
    type Transform = VerifyService<S>;
    type InitError = ();
    type Future = Ready<Result<VerifyService<S>, ()>>;

    fn new_transform(&self, inner: S) -> Self::Future {
        self.0.warn_if_csrf_vulnerable();
        ready(Ok(VerifyService {
            authenticator: self.0.clone(),
            inner: Rc::new(inner),
        }))
    }
}

/// A service behind [`Verify`].
pub struct VerifyService<S> {
    authenticator: Authenticator,
    inner: Rc<S>,
}

impl<S> fmt::Debug for VerifyService<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifyService").finish_non_exhaustive()
    }
}

impl<S, B> Service<ServiceRequest> for VerifyService<S>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<EitherBody<B>>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Error>>>>;

    fn poll_ready(&self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&self, request: ServiceRequest) -> Self::Future {
        let authenticator = self.authenticator.clone();
        let inner = Rc::clone(&self.inner);
        Box::pin(async move {
            let authority = request
                .uri()
                .authority()
                .map(|authority| authority.as_str());
            let headers = request.headers();
            let tokens = authenticator.find_tokens(request.method().as_str(), authority, |name| {
                header_values(headers, HeaderName::from_static(name))
            });
            match authenticator.authenticate(tokens).await {
                Ok(verified) => {
                    let has_user = verified.is_some();
                    if let Some(verified) = verified {
                        request.extensions_mut().insert(verified);
                    }
                    let mut response = inner.call(request).await?;
                    let headers = response.headers_mut();
                    for (name, value) in
                        caching::headers(has_user, header_values(headers, CACHE_CONTROL))
                    {
                        headers.append(
                            HeaderName::from_static(name),
                            HeaderValue::from_static(value),
                        );
                    }
                    merge_vary(headers);
                    Ok(response.map_into_left_body())
                }
                Err(rejection) => Ok(request
                    .into_response(HttpResponse::from(&*rejection))
                    .map_into_right_body()),
            }
        })
    }
}

/// Combines the `Vary` headers into one, because actix-cors discards all but the first.
#[doc(hidden)]
pub fn merge_vary(headers: &mut HeaderMap) {
    if headers.get_all(VARY).len() > 1 {
        let merged = Vec::from_iter(header_values(headers, VARY)).join(&b", "[..]);
        headers.insert(
            VARY,
            merged.try_into().expect("each part is a header value"),
        );
    }
}

fn header_values(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    headers.get_all(name).map(HeaderValue::as_bytes)
}

impl From<&Answer> for HttpResponse {
    fn from(rejection: &Answer) -> Self {
        let status = StatusCode::from_u16(rejection.status()).expect("the status code is valid");
        let mut response = Self::build(status);
        for header in rejection.headers() {
            response.insert_header(header);
        }
        response.body(rejection.body())
    }
}

/// A handler requires [`Verified`], but the request has no JWT or the route is not behind
/// [`Verify`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the request has no verified JWT")]
pub struct NotVerified;

impl ResponseError for NotVerified {
    fn status_code(&self) -> StatusCode {
        StatusCode::UNAUTHORIZED
    }

    fn error_response(&self) -> HttpResponse<BoxBody> {
        HttpResponse::from(&Answer::missing())
    }
}

impl FromRequest for Verified {
    type Error = NotVerified;
    type Future = Ready<Result<Self, NotVerified>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(
            request
                .extensions()
                .get::<Self>()
                .cloned()
                .ok_or(NotVerified),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::middleware::authenticator::testing::{fresh_verifier, stale_verifier};
    use actix_web::test::{TestRequest, call_service, init_service, read_body_json};
    use actix_web::{App, web};
    use serde_json::Value;

    async fn send(verify: Verify, request: TestRequest) -> (u16, Option<String>, Value) {
        let handler = |verified: Option<Verified>| async move {
            web::Json(verified.map(|verified| verified.claims().user_id.clone()))
        };
        let app = init_service(App::new().wrap(verify).route("/", web::get().to(handler))).await;
        let response = call_service(&app, request.to_request()).await;
        let challenge = response
            .headers()
            .get("www-authenticate")
            .map(|value| value.to_str().expect("ASCII").to_owned());
        (
            response.status().as_u16(),
            challenge,
            read_body_json(response).await,
        )
    }

    #[actix_web::test]
    async fn rejects_missing_unverifiable_and_ambiguous_tokens() {
        let verify = Verify::new(stale_verifier());
        let (status, challenge, body) = send(verify.clone(), TestRequest::default()).await;
        assert_eq!(
            (status, challenge.as_deref(), &body["code"]),
            (
                401,
                Some("Bearer realm=\"curfew\""),
                &"token_missing".into()
            )
        );
        let (status, challenge, body) = send(
            verify.clone(),
            TestRequest::default().insert_header(("Authorization", "Bearer a.b.c")),
        )
        .await;
        assert_eq!(
            (status, challenge, &body["code"]),
            (503, None, &"verifier_stale".into())
        );
        let two_headers = TestRequest::default()
            .append_header(("Authorization", "Bearer a"))
            .append_header(("Authorization", "Bearer b"));
        let (status, challenge, body) = send(verify, two_headers).await;
        assert_eq!((status, &body["code"]), (400, &"invalid_request".into()));
        assert!(challenge.is_some_and(|challenge| challenge.contains("error=\"invalid_request\"")));
    }

    #[actix_web::test]
    async fn optional_allows_only_missing_tokens() {
        let verify = Verify::new(stale_verifier()).optional();
        assert_eq!(
            send(verify.clone(), TestRequest::default()).await,
            (200, None, Value::Null)
        );
        assert_eq!(
            send(
                verify,
                TestRequest::default().insert_header(("Authorization", "Bearer a.b.c"))
            )
            .await
            .0,
            503
        );
    }

    #[actix_web::test]
    async fn only_accepted_requests_reach_the_handler() {
        let (verifier, accepted, revoked) = fresh_verifier();
        for verify in [
            Verify::new(verifier.clone()),
            Verify::new(verifier).optional(),
        ] {
            let send_with_header = |header: &str| {
                send(
                    verify.clone(),
                    TestRequest::default().insert_header(("Authorization", header)),
                )
            };
            assert_eq!(send_with_header(&accepted).await, (200, None, "ada".into()));
            let (status, challenge, body) = send_with_header(&revoked).await;
            assert_eq!((status, &body["code"]), (401, &"session_revoked".into()));
            assert!(
                challenge.is_some_and(|challenge| challenge.contains("error=\"invalid_token\""))
            );
            assert_eq!(send_with_header("Bearer a.b.c").await.0, 401);
        }
    }

    #[actix_web::test]
    async fn cookie_is_ignored_unless_configured() {
        let cookie = || TestRequest::default().insert_header(("Cookie", "session=cft_a"));
        let verify = Verify::new(stale_verifier());
        assert_eq!(send(verify.clone(), cookie()).await.0, 401);
        assert_eq!(
            send(
                verify.carried_by(Carrier::bearer_or_cookie("session").unwrap()),
                cookie()
            )
            .await
            .0,
            503
        );
    }

    #[actix_web::test]
    async fn cross_site_request_uses_only_bearer_token() {
        let (verifier, accepted, revoked) = fresh_verifier();
        let verify = Verify::new(verifier)
            .carried_by(Carrier::bearer_or_cookie("session").unwrap())
            .cross_site(CrossSite::refuse());
        let cookie = accepted.replace("Bearer ", "session=");
        for (site, authorization, status) in [
            ("same-origin", "Basic eDp5", 200),
            ("cross-site", "Basic eDp5", 403),
            ("cross-site", &revoked, 401),
            ("cross-site", &accepted, 200),
        ] {
            let request = TestRequest::default()
                .insert_header(("Upgrade", "websocket"))
                .insert_header(("Sec-Fetch-Site", site))
                .insert_header(("Authorization", authorization))
                .insert_header(("Cookie", &*cookie));
            assert_eq!(send(verify.clone(), request).await.0, status, "{site}");
        }
    }

    #[actix_web::test]
    async fn handler_without_middleware_rejects_requests() {
        let app =
            init_service(App::new().route("/", web::get().to(|_: Verified| async { "in" }))).await;
        assert_eq!(
            call_service(&app, TestRequest::default().to_request())
                .await
                .status()
                .as_u16(),
            401
        );
    }
}
