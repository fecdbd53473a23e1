//! Middleware and extractors for actix-web.
//!
//! ```no_run
#![doc = include_str!("../examples/actix_login.rs")]
//! ```

pub use crate::web::body::WatchedBody;

use crate::web::body::{BodyKind, Chunk};
use crate::web::request::{Request, copy_headers};
use crate::web::response::Headers;
use crate::{BoxFuture, Curfew, Error, OptionalUser, ReturnPath, Session, User};
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{Payload, Service, ServiceRequest, ServiceResponse, Transform};
use actix_web::http::header::{CACHE_CONTROL, HeaderMap, HeaderName, HeaderValue};
use actix_web::http::{StatusCode, Version};
use actix_web::web::Bytes;
use actix_web::{FromRequest, HttpMessage as _, HttpRequest, HttpResponse, ResponseError};
use curfew_verifier::middleware::actix::merge_vary;
use std::borrow::Cow;
use std::future::{Ready, ready};
use std::pin::{Pin, pin};
use std::task::Context;

impl Curfew {
    /// Returns the middleware for `App::wrap`. It doesn't require a login; handlers do that by
    /// taking a [`User`].
    pub fn actix(&self) -> SessionMiddleware {
        SessionMiddleware(self.clone())
    }
}

/// The middleware that [`Curfew::actix`] returns.
#[derive(Clone, Debug)]
pub struct SessionMiddleware(Curfew);

/// A service behind [`SessionMiddleware`].
#[derive(Debug)]
pub struct SessionService<S>(Curfew, S);

impl<S, B> Transform<S, ServiceRequest> for SessionMiddleware
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Future: 'static>,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<WatchedBody<BoxBody>>;
    type Error = S::Error;
    type Transform = SessionService<S>;
    type InitError = ();
    type Future = Ready<Result<Self::Transform, ()>>;

    fn new_transform(&self, inner: S) -> Self::Future {
        ready(Ok(SessionService(self.0.clone(), inner)))
    }
}

impl<S, B> Service<ServiceRequest> for SessionService<S>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Future: 'static>,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<WatchedBody<BoxBody>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>>>>;

    fn poll_ready(&self, context: &mut Context<'_>) -> std::task::Poll<Result<(), S::Error>> {
        self.1.poll_ready(context)
    }

    fn call(&self, request: ServiceRequest) -> Self::Future {
        let Curfew {
            checker,
            cookies,
            site,
        } = self.0.clone();
        let redirects = site.as_ref().is_some_and(|site| {
            let accept = request.headers().get("accept").map(AsRef::as_ref);
            site.redirects(request.method().as_str(), accept)
        });
        let headers = request
            .headers()
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_bytes()));
        let copy = Request {
            is_tls: request.app_config().secure(),
            is_safe: request.method().is_safe(),
            is_http_10: request.version() == Version::HTTP_10,
            is_callback: cookies.is_callback(request.path()),
            is_passive: site
                .as_ref()
                .is_some_and(|site| site.is_passive(request.path())),
            page: request
                .uri()
                .path_and_query()
                .filter(|_| redirects)
                .map(ToString::to_string),
            peer: request.peer_addr().map(|address| address.ip()),
            headers: copy_headers(headers, request.uri().authority().map(AsRef::as_ref)),
        };
        let session = Session::new(checker, cookies, site, copy);
        request.extensions_mut().insert(session.clone());
        let response = self.1.call(request);
        Box::pin(async move {
            let mut response = session.run(pin!(response)).await?;
            // The response contains the request, which has the second clone.
            let user = session.finish(response.headers_mut(), 2);
            let kind = match response.response().body().size() {
                BodySize::Stream => {
                    BodyKind::of_stream(|name| response.headers().get(name).map(AsRef::as_ref))
                }
                _ => BodyKind::Document,
            };
            Ok(response.map_body(|_, body| WatchedBody::new(body.boxed(), user, kind)))
        })
    }
}

impl FromRequest for Session {
    type Error = Error;
    type Future = Ready<Result<Self, Error>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let session = request.extensions().get().cloned();
        ready(session.ok_or_else(|| {
            Error::settings("the route has no session; add .wrap(curfew.actix()) to the App")
        }))
    }
}

impl FromRequest for User {
    type Error = Error;
    type Future = BoxFuture<'static, Result<Self, Error>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let session = Session::extract(request).into_inner();
        Box::pin(async { session?.require_user().await })
    }
}

impl FromRequest for OptionalUser {
    type Error = Error;
    type Future = BoxFuture<'static, Result<Self, Error>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let session = Session::extract(request).into_inner();
        Box::pin(async { session?.user().await.map(Self) })
    }
}

impl FromRequest for ReturnPath {
    type Error = Error;
    type Future = Ready<Result<Self, Error>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(Ok(Self::from_query(request.query_string())))
    }
}

impl ResponseError for Error {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.status()).expect("the status is valid")
    }

    fn error_response(&self) -> HttpResponse {
        let (headers, body) = self.render();
        let mut response = HttpResponse::build(self.status_code());
        for header in headers {
            response.insert_header(header);
        }
        response.body(body)
    }
}

impl Headers for HeaderMap {
    fn cache_control(&self) -> impl Iterator<Item = &str> {
        self.get_all(CACHE_CONTROL)
            .filter_map(|value| value.to_str().ok())
    }

    fn content_type(&self) -> Option<&[u8]> {
        self.get("content-type").map(AsRef::as_ref)
    }

    fn add(&mut self, name: &'static str, value: Cow<'static, str>) {
        let value = match value {
            Cow::Borrowed(text) => HeaderValue::from_static(text),
            Cow::Owned(text) => text.try_into().expect("the value is visible ASCII"),
        };
        let name_count = self.len_keys();
        self.append(HeaderName::from_static(name), value);
        if name == "vary" && self.len_keys() == name_count {
            merge_vary(self);
        }
    }

    fn delete(&mut self, name: &'static str) {
        self.remove(name);
    }
}

impl MessageBody for WatchedBody<BoxBody> {
    type Error = Box<dyn std::error::Error>;

    fn size(&self) -> BodySize {
        self.inner.size()
    }

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Chunk<Bytes, Self::Error> {
        self.get_mut()
            .poll_chunk(context, BoxBody::poll_next, Bytes::from_static, Into::into)
    }

    fn try_into_bytes(mut self) -> Result<Bytes, Self> {
        match self.inner.try_into_bytes() {
            Ok(bytes) => Ok(bytes),
            Err(stream) => {
                self.inner = stream;
                Err(self)
            }
        }
    }
}
