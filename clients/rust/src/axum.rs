//! A layer and extractors for axum.
//!
//! ```no_run
#![doc = include_str!("../examples/axum_login.rs")]
//! ```

use crate::web::body::{BodyKind, Chunk, WatchedBody};
use crate::web::request::{Request, copy_headers};
use crate::web::response::Headers;
use crate::{BoxFuture, Curfew, Error, OptionalUser, ReturnPath, Session, User};
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{ConnectInfo, FromRequestParts, OptionalFromRequestParts};
use axum::http::{self, HeaderMap, StatusCode, Version, request::Parts};
use axum::response::{AppendHeaders, IntoResponse, Response};
use http_body::{Frame, SizeHint};
use std::borrow::Cow;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use tower_layer::Layer;
use tower_service::Service;

impl Curfew {
    /// Returns the layer for your outermost `Router`. It doesn't require a login; handlers do that
    /// by taking a [`User`].
    pub fn layer(&self) -> SessionLayer {
        SessionLayer(self.clone())
    }
}

/// The layer that [`Curfew::layer`] returns.
#[derive(Clone, Debug)]
pub struct SessionLayer(Curfew);

/// A service behind [`SessionLayer`].
#[derive(Clone, Debug)]
pub struct SessionService<S>(Curfew, S);

impl<S> Layer<S> for SessionLayer {
    type Service = SessionService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        SessionService(self.0.clone(), inner)
    }
}

impl<S, B> Service<http::Request<B>> for SessionService<S>
where
    S: Service<http::Request<B>, Response: IntoResponse, Future: Send + 'static>,
{
    type Response = Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.1.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<B>) -> Self::Future {
        let Curfew {
            checker,
            cookies,
            site,
        } = self.0.clone();
        let redirects = site.as_ref().is_some_and(|site| {
            let accept = request.headers().get("accept").map(AsRef::as_ref);
            site.redirects(request.method().as_str(), accept)
        });
        let uri = request.uri();
        let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
        let headers = request
            .headers()
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_bytes()));
        let copy = Request {
            is_tls: uri.scheme_str() == Some("https"),
            is_safe: request.method().is_safe(),
            is_http_10: request.version() == Version::HTTP_10,
            is_callback: cookies.is_callback(uri.path()),
            is_passive: site
                .as_ref()
                .is_some_and(|site| site.is_passive(uri.path())),
            page: request
                .uri()
                .path_and_query()
                .filter(|_| redirects)
                .map(ToString::to_string),
            peer: peer.map(|address| address.ip()),
            headers: copy_headers(headers, uri.authority().map(AsRef::as_ref)),
        };
        let session = Session::new(checker, cookies, site, copy);
        request.extensions_mut().insert(session.clone());
        let response = self.1.call(request);
        Box::pin(async move {
            let mut response = session.run(pin!(response)).await?.into_response();
            let user = session.finish(response.headers_mut(), 1);
            let kind = match response.body().size_hint().exact() {
                None => BodyKind::of_stream(|name| response.headers().get(name).map(AsRef::as_ref)),
                Some(_) => BodyKind::Document,
            };
            Ok(response.map(|body| Body::new(WatchedBody::new(body, user, kind))))
        })
    }
}

impl<S: Sync> FromRequestParts<S> for Session {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        find_session(parts).cloned()
    }
}

impl<S: Sync> FromRequestParts<S> for User {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        find_session(parts)?.require_user().await
    }
}

/// In axum, `Option<User>` behaves like [`OptionalUser`].
impl<S: Sync> OptionalFromRequestParts<S> for User {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Error> {
        find_session(parts)?.user().await
    }
}

impl<S: Sync> FromRequestParts<S> for OptionalUser {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        find_session(parts)?.user().await.map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for ReturnPath {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        Ok(Self::from_query(parts.uri.query().unwrap_or_default()))
    }
}

fn find_session(parts: &Parts) -> Result<&Session, Error> {
    parts.extensions.get().ok_or_else(|| {
        Error::settings("the route has no session; add .layer(curfew.layer()) after the routes")
    })
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status()).expect("the status is valid");
        let (headers, body) = self.render();
        (status, AppendHeaders(headers), Body::from(body)).into_response()
    }
}

impl Headers for HeaderMap {
    fn cache_control(&self) -> impl Iterator<Item = &str> {
        self.get_all(http::header::CACHE_CONTROL)
            .into_iter()
            .filter_map(|value| value.to_str().ok())
    }

    fn content_type(&self) -> Option<&[u8]> {
        self.get("content-type").map(AsRef::as_ref)
    }

    fn add(&mut self, name: &'static str, value: Cow<'static, str>) {
        self.append(name, value.parse().expect("the value is visible ASCII"));
    }

    fn delete(&mut self, name: &'static str) {
        self.remove(name);
    }
}

impl HttpBody for WatchedBody<Body> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Chunk<Frame<Bytes>, axum::Error> {
        self.get_mut().poll_chunk(
            context,
            Body::poll_frame,
            |bytes| Frame::data(bytes.into()),
            axum::Error::new,
        )
    }

    fn is_end_stream(&self) -> bool {
        !self.is_truncated && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
