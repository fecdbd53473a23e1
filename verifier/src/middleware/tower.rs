//! The middleware for [`tower`](https://docs.rs/tower). It works with axum, hyper, and any service
//! whose response body can be built from a `String`.
//!
//! ```no_run
//! # fn axum() -> Result<(), Box<dyn std::error::Error>> {
//! use axum::{Extension, Router, routing::get};
//! use curfew_verifier::{Verified, Verifier, middleware::tower::VerifyLayer};
//!
//! async fn me(Extension(verified): Extension<Verified>) -> String {
//!     verified.claims().user_id.to_string()
//! }
//!
//! let verifier = Verifier::builder().nodes(["http://127.0.0.1:7400"]).api_key("...").issuer("http://127.0.0.1:7400").start()?;
//! let app: Router = Router::new().route("/me", get(me)).layer(VerifyLayer::new(verifier));
//! # Ok(())
//! # }
//! ```

use super::authenticator::Authenticator;
use super::{Answer, Carrier, CrossSite, caching};
use crate::Verifier;
use http::header::{CACHE_CONTROL, HeaderName, HeaderValue};
use http::{HeaderMap, Request, Response, StatusCode};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use tower_layer::Layer;
use tower_service::Service;

/// A layer that forwards requests with an accepted JWT, adding [`Verified`](crate::Verified) to
/// their extensions, and rejects all others.
#[derive(Clone)]
pub struct VerifyLayer(Authenticator);

impl VerifyLayer {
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

    /// Also forwards requests that have no JWT, without a [`Verified`](crate::Verified). Requests
    /// with an invalid or revoked JWT are still rejected.
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.0.optional = true;
        self
    }
}

impl fmt::Debug for VerifyLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifyLayer")
            .field("carrier", &self.0.carrier)
            .field("optional", &self.0.optional)
            .finish_non_exhaustive()
    }
}

impl<S> Layer<S> for VerifyLayer {
    type Service = Verify<S>;

    fn layer(&self, inner: S) -> Verify<S> {
        self.0.warn_if_csrf_vulnerable();
        Verify {
            authenticator: self.0.clone(),
            inner,
        }
    }
}

/// A service behind a [`VerifyLayer`].
#[derive(Clone)]
pub struct Verify<S> {
    authenticator: Authenticator,
    inner: S,
}

impl<S: fmt::Debug> fmt::Debug for Verify<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verify")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

impl<S, B, R> Service<Request<B>> for Verify<S>
where
    S: Service<Request<B>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send,
    B: Send + 'static,
    // Needed to build rejection bodies. The axum, hyper, and reqwest body types all qualify.
    R: From<String>,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<R>, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        // Use the instance that was polled ready, because its clone may not be.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let authenticator = self.authenticator.clone();
        Box::pin(async move {
            let authority = request
                .uri()
                .authority()
                .map(|authority| authority.as_str());
            let headers = request.headers();
            let tokens = authenticator.find_tokens(request.method().as_str(), authority, |name| {
                header_values(headers, HeaderName::from_static(name))
            });
            let verified = match authenticator.authenticate(tokens).await {
                Ok(verified) => verified,
                Err(rejection) => return Ok(Response::from(&*rejection)),
            };
            let has_user = verified.is_some();
            if let Some(verified) = verified {
                request.extensions_mut().insert(verified);
            }
            let mut response = inner.call(request).await?;
            let headers = response.headers_mut();
            for (name, value) in caching::headers(has_user, header_values(headers, CACHE_CONTROL)) {
                headers.append(*name, HeaderValue::from_static(value));
            }
            Ok(response)
        })
    }
}

fn header_values(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    headers.get_all(name).into_iter().map(HeaderValue::as_bytes)
}

impl<R: From<String>> From<&Answer> for Response<R> {
    fn from(rejection: &Answer) -> Self {
        let mut response = Self::new(R::from(rejection.body()));
        *response.status_mut() =
            StatusCode::from_u16(rejection.status()).expect("the status code is valid");
        for (name, value) in rejection.headers() {
            response.headers_mut().insert(
                name,
                HeaderValue::try_from(value).expect("the header values are visible ASCII"),
            );
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Verified;
    use crate::middleware::authenticator::testing::{fresh_verifier, stale_verifier};
    use std::convert::Infallible;
    use std::future::{Ready, ready};

    /// Responds with the authenticated user's ID.
    #[derive(Clone)]
    struct UserEcho;

    impl Service<Request<()>> for UserEcho {
        type Response = Response<String>;
        type Error = Infallible;
        type Future = Ready<Result<Response<String>, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: Request<()>) -> Self::Future {
            let user = request
                .extensions()
                .get::<Verified>()
                .map(|verified| verified.claims().user_id.to_string());
            ready(Ok(Response::new(user.unwrap_or_default())))
        }
    }

    async fn send(
        layer: &VerifyLayer,
        headers: &[(&'static str, &str)],
    ) -> (u16, Option<String>, String) {
        let mut request = Request::new(());
        for (name, value) in headers {
            request.headers_mut().append(*name, value.parse().unwrap());
        }
        let response = layer.layer(UserEcho).call(request).await.unwrap();
        let challenge = response
            .headers()
            .get("www-authenticate")
            .map(|value| value.to_str().unwrap().to_owned());
        (response.status().as_u16(), challenge, response.into_body())
    }

    #[tokio::test]
    async fn rejects_missing_unverifiable_and_ambiguous_tokens() {
        let layer = VerifyLayer::new(stale_verifier());
        let (status, challenge, body) = send(&layer, &[]).await;
        assert_eq!(
            (status, challenge.as_deref()),
            (401, Some("Bearer realm=\"curfew\""))
        );
        assert!(body.contains("token_missing"), "{body}");
        let (status, challenge, body) = send(&layer, &[("authorization", "Bearer a.b.c")]).await;
        assert_eq!((status, challenge), (503, None));
        assert!(body.contains("verifier_stale"), "{body}");
        let (status, challenge, _) = send(
            &layer,
            &[("authorization", "Bearer a"), ("authorization", "Bearer b")],
        )
        .await;
        assert_eq!(status, 400);
        assert!(challenge.is_some_and(|challenge| challenge.contains("error=\"invalid_request\"")));
    }

    #[tokio::test]
    async fn optional_allows_only_missing_tokens() {
        let layer = VerifyLayer::new(stale_verifier()).optional();
        assert_eq!(send(&layer, &[]).await, (200, None, String::new()));
        assert_eq!(
            send(&layer, &[("authorization", "Bearer a.b.c")]).await.0,
            503
        );
    }

    #[tokio::test]
    async fn only_accepted_requests_reach_the_service() {
        let (verifier, accepted, revoked) = fresh_verifier();
        for layer in [
            VerifyLayer::new(verifier.clone()),
            VerifyLayer::new(verifier).optional(),
        ] {
            assert_eq!(
                send(&layer, &[("authorization", &accepted)]).await,
                (200, None, "ada".to_owned())
            );
            let (status, challenge, body) = send(&layer, &[("authorization", &revoked)]).await;
            assert!(
                status == 401 && body.contains("session_revoked"),
                "{status} {body}"
            );
            assert!(
                challenge.is_some_and(|challenge| challenge.contains("error=\"invalid_token\""))
            );
            assert_eq!(
                send(&layer, &[("authorization", "Bearer a.b.c")]).await.0,
                401
            );
        }
    }

    #[tokio::test]
    async fn cookie_is_ignored_unless_configured() {
        let layer = VerifyLayer::new(stale_verifier());
        assert_eq!(send(&layer, &[("cookie", "session=cft_a")]).await.0, 401);
        let layer = layer.carried_by(Carrier::bearer_or_cookie("session").unwrap());
        assert_eq!(
            send(&layer, &[("cookie", "x=1"), ("cookie", "session=cft_a")])
                .await
                .0,
            503
        );
    }

    #[tokio::test]
    async fn cross_site_cookie_request_is_rejected() {
        let (verifier, accepted, _) = fresh_verifier();
        let layer = VerifyLayer::new(verifier)
            .carried_by(Carrier::bearer_or_cookie("session").unwrap())
            .cross_site(CrossSite::refuse());
        let cookie = accepted.replace("Bearer ", "session=");
        for (origin, status) in [("http://shop.test", 200), ("http://evil.test", 403)] {
            let headers = [
                ("upgrade", "websocket"),
                ("host", "shop.test"),
                ("origin", origin),
                ("cookie", &cookie),
            ];
            assert_eq!(send(&layer, &headers).await.0, status, "{origin}");
        }
    }

    #[tokio::test]
    async fn tokens_from_other_applications_are_ignored() {
        let (verifier, accepted, revoked) = fresh_verifier();
        let layer =
            VerifyLayer::new(verifier).carried_by(Carrier::bearer_or_cookie("session").unwrap());
        let cookie = |bearer: &str| format!("session={}", bearer.trim_start_matches("Bearer "));
        let ada = cookie(&accepted);
        let eve = cookie(&revoked);
        let flask = "session=eyJfZnJlc2giOmZhbHNlfQ.aUvVxQ.k0x";
        for extra_headers in [
            [("cookie", flask)],
            [("cookie", eve.as_str())],
            [("authorization", "Basic eDp5")],
            [("authorization", "Bearer a.b.c")],
        ] {
            assert_eq!(
                send(
                    &layer,
                    &[&extra_headers[..], &[("cookie", ada.as_str())]].concat()
                )
                .await,
                (200, None, "ada".to_owned()),
                "{extra_headers:?}"
            );
        }
        assert_eq!(
            send(&layer, &[("authorization", &revoked), ("cookie", &ada)])
                .await
                .0,
            200
        );
        assert!(
            send(&layer, &[("cookie", flask), ("cookie", &eve)])
                .await
                .2
                .contains("session_revoked")
        );
        assert_eq!(
            send(&layer.clone().optional(), &[("cookie", flask)]).await,
            (200, None, String::new())
        );
        assert!(
            send(&layer, &[("cookie", flask)])
                .await
                .2
                .contains("token_missing")
        );
    }
}
