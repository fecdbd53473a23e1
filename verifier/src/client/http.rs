//! HTTP requests to a node. Proxies and redirects are disabled so that only the node sees the API
//! key. Every response except the stream has a timeout and a size limit, and caching is disabled.

use super::timers;
use super::tls::tls_fault;
use crate::BuildError;
use crate::events::Loss;
use crate::feed::Position;
use reqwest::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use reqwest::{Client, ClientBuilder, Method, RequestBuilder, Response, Url};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The initial timeout for response headers. It is short so that two unresponsive nodes cannot make
/// the verifier stale, and it doubles after each round in which every node fails.
pub(super) const HEADER_TIMEOUT_MIN: Duration = Duration::from_millis(500);
pub(super) const HEADER_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// The timeout for a response, including its body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Lists the revocation scopes that this verifier supports. Nodes omit newer scopes, because a
/// verifier closes a stream that it cannot parse.
const SCOPES_HEADER: (&str, &str) = (
    "curfew-scopes",
    "session, user, all, key, change, application",
);

/// An `Authorization` header value, marked sensitive to keep it out of logs.
#[derive(Clone)]
pub(crate) struct ApiKeyHeader(HeaderValue);

impl ApiKeyHeader {
    /// Returns `None` if the key is empty or contains anything but visible ASCII.
    pub(crate) fn parse(key: &str) -> Option<Self> {
        let is_valid = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_graphic());
        let mut header =
            is_valid.then(|| HeaderValue::from_str(&format!("Bearer {key}")).ok())??;
        header.set_sensitive(true);
        Some(Self(header))
    }
}

#[derive(Clone)]
pub(super) struct HttpClient {
    client: Client,
    api_key: ApiKeyHeader,
}

/// A fully buffered response.
pub struct HttpResponse {
    /// The HTTP status.
    pub status: u16,
    /// Whether the node reports that it is stale.
    pub(super) stale: bool,
    /// The position of a write in the log.
    pub position: Option<Position>,
    /// The body.
    pub body: Vec<u8>,
}

impl HttpClient {
    pub(super) fn new(
        api_key: ApiKeyHeader,
        configure_tls: impl FnOnce(ClientBuilder) -> Result<ClientBuilder, BuildError>,
    ) -> Result<Self, BuildError> {
        let client = configure_tls(Client::builder())?
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .referer(false)
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT)
            .user_agent(concat!("curfew-verifier/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| {
                BuildError::Client(
                    tls_fault(&error)
                        .map_or_else(|| error.into(), |fault| fault.to_string().into()),
                )
            })?;
        Ok(Self { client, api_key })
    }

    /// Sends an authenticated GET request and returns the response regardless of its status.
    pub(super) async fn get(
        &self,
        url: Url,
        max_bytes: usize,
        header_timeout: Duration,
    ) -> Result<HttpResponse, Loss> {
        fetch_with_timeout(
            self.with_api_key(self.client.get(url)),
            max_bytes,
            header_timeout,
        )
        .await
    }

    /// Like `get`, but without the API key.
    pub(super) async fn get_public(
        &self,
        url: Url,
        max_bytes: usize,
        header_timeout: Duration,
    ) -> Result<HttpResponse, Loss> {
        fetch_with_timeout(self.client.get(url), max_bytes, header_timeout).await
    }

    pub(super) async fn post(
        &self,
        url: Url,
        body: String,
        max_bytes: usize,
    ) -> Result<HttpResponse, Loss> {
        fetch_with_timeout(
            self.with_api_key(self.client.post(url))
                .header(CONTENT_TYPE, "application/json")
                .body(body),
            max_bytes,
            RESPONSE_TIMEOUT,
        )
        .await
    }

    /// Opens an event stream. Only the response headers have a timeout.
    pub(super) async fn open_stream(
        &self,
        url: Url,
        header_timeout: Duration,
    ) -> Result<Response, Loss> {
        let request = self
            .with_api_key(self.client.get(url))
            .header(ACCEPT, "text/event-stream")
            .header(CACHE_CONTROL, "no-cache, no-store");
        let response = timers::timeout(header_timeout, request.send())
            .await
            .ok_or(Loss::TimedOut)?
            .map_err(|error| classify_http_error(&error))?;
        match response.status().as_u16() {
            200 => Ok(response),
            status => Err(Loss::Status(status)),
        }
    }

    /// Starts a request that is authenticated with `bearer`, or by default with the API key.
    pub(super) fn request(&self, method: Method, url: Url, bearer: Option<&str>) -> RequestBuilder {
        let request = self.client.request(method, url);
        match bearer {
            Some(token) => request.bearer_auth(token),
            None => self.with_api_key(request),
        }
    }

    fn with_api_key(&self, request: RequestBuilder) -> RequestBuilder {
        request
            .header(AUTHORIZATION, self.api_key.0.clone())
            .header(SCOPES_HEADER.0, SCOPES_HEADER.1)
    }
}

async fn fetch_with_timeout(
    request: RequestBuilder,
    max_bytes: usize,
    header_timeout: Duration,
) -> Result<HttpResponse, Loss> {
    timers::timeout(RESPONSE_TIMEOUT, fetch(request, max_bytes, header_timeout))
        .await
        .unwrap_or(Err(Loss::TimedOut))
}

pub(super) async fn fetch(
    request: RequestBuilder,
    max_bytes: usize,
    header_timeout: Duration,
) -> Result<HttpResponse, Loss> {
    let pending = request.header(CACHE_CONTROL, "no-cache, no-store").send();
    let mut response = timers::timeout(header_timeout, pending)
        .await
        .ok_or(Loss::TimedOut)?
        .map_err(|error| classify_http_error(&error))?;
    let stale = response.headers().contains_key("Curfew-Stale");
    let position = response.headers().get("Curfew-Position");
    let position = position.and_then(|value| value.to_str().ok()?.parse().ok());
    let mut body = Vec::new();
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(|error| classify_http_error(&error))?
    {
        if body.len() + chunk.len() > max_bytes {
            return Err(Loss::Malformed(format!(
                "the response is longer than {max_bytes} bytes"
            )));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(HttpResponse {
        status: response.status().as_u16(),
        stale,
        position,
        body,
    })
}

/// Classifies an error. Its message is discarded because it may contain the URL.
pub(super) fn classify_http_error(error: &reqwest::Error) -> Loss {
    if error.is_timeout() {
        Loss::TimedOut
    } else if let Some(fault) = tls_fault(error) {
        Loss::Tls(fault)
    } else if error.is_connect() {
        Loss::Unreachable
    } else {
        Loss::Ended
    }
}
