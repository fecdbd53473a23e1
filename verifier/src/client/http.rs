//! HTTP requests to a node. Proxies and redirects are disabled so that only the node sees the API
//! key. Every response except the stream has a timeout and a size limit, and caching is disabled.

use super::credentials::{CredentialFiles, Credentials};
use super::timers;
use super::tls::tls_fault;
use crate::BuildError;
use crate::events::{Loss, TlsFault};
use crate::feed::Position;
use arc_swap::ArcSwap;
use reqwest::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder, Response, Url};
use std::sync::Arc;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The initial timeout for response headers. It is short so that two unresponsive nodes cannot make
/// the verifier stale, and it doubles after each round in which every node fails.
pub(super) const HEADER_TIMEOUT_MIN: Duration = Duration::from_millis(500);
pub(super) const HEADER_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// The timeout for a response, including its body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Lists the revocation scopes that this verifier supports. Nodes omit newer scopes, because a
/// verifier closes a stream that it cannot parse.
const SCOPES_HEADER: (&str, &str) = (
    "curfew-scopes",
    "session, user, all, key, change, application",
);

#[derive(Clone)]
pub(crate) struct HttpClient {
    current: Arc<ArcSwap<Connector>>,
    files: CredentialFiles,
    pub(super) nodes: Arc<[Arc<str>]>,
}

/// A connection pool, and the credentials that it uses.
pub(super) struct Connector {
    pub(super) client: Client,
    credentials: Credentials,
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

impl HttpResponse {
    /// Checks the error code, because nodes also return 401 for a session that has ended.
    fn rejects_api_key(&self) -> bool {
        let has_code = |problem: serde_json::Value| problem["code"] == "api_key_invalid";
        self.status == 403
            || (self.status == 401 && serde_json::from_slice(&self.body).is_ok_and(has_code))
    }
}

impl Connector {
    fn new(credentials: Credentials, nodes: &[Arc<str>]) -> Result<Self, BuildError> {
        let client = credentials
            .trust
            .apply(Client::builder(), nodes)?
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
        Ok(Self {
            client,
            credentials,
        })
    }

    pub(super) fn with_api_key(&self, request: RequestBuilder) -> RequestBuilder {
        request
            .header(AUTHORIZATION, self.credentials.api_key.0.clone())
            .header(SCOPES_HEADER.0, SCOPES_HEADER.1)
    }
}

impl HttpClient {
    pub(crate) fn new(
        nodes: Vec<Arc<str>>,
        credentials: Credentials,
        files: CredentialFiles,
    ) -> Result<Self, BuildError> {
        let connector = Connector::new(credentials, &nodes)?;
        Ok(Self {
            current: Arc::new(ArcSwap::from_pointee(connector)),
            files,
            nodes: nodes.into(),
        })
    }

    /// Sends an authenticated GET request and returns the response regardless of its status.
    pub(super) async fn get(
        &self,
        url: Url,
        max_bytes: usize,
        header_timeout: Duration,
    ) -> Result<HttpResponse, Loss> {
        let build = |http: &Connector| http.with_api_key(http.client.get(url.clone()));
        self.fetch(build, max_bytes, header_timeout, RESPONSE_TIMEOUT)
            .await
    }

    /// Like `get`, but without the API key.
    pub(super) async fn get_public(
        &self,
        url: Url,
        max_bytes: usize,
        header_timeout: Duration,
    ) -> Result<HttpResponse, Loss> {
        let build = |http: &Connector| http.client.get(url.clone());
        self.fetch(build, max_bytes, header_timeout, RESPONSE_TIMEOUT)
            .await
    }

    pub(super) async fn post(
        &self,
        url: Url,
        body: String,
        max_bytes: usize,
    ) -> Result<HttpResponse, Loss> {
        let build = |http: &Connector| {
            http.with_api_key(http.client.post(url.clone()))
                .header(CONTENT_TYPE, "application/json")
                .body(body.clone())
        };
        self.fetch(build, max_bytes, RESPONSE_TIMEOUT, RESPONSE_TIMEOUT)
            .await
    }

    /// Opens an event stream. Only the response headers have a timeout.
    pub(super) async fn open_stream(
        &self,
        url: Url,
        header_timeout: Duration,
    ) -> Result<Response, Loss> {
        let open = |http: &Connector| {
            let request = http.with_api_key(http.client.get(url.clone()));
            send(request.header(ACCEPT, "text/event-stream"), header_timeout)
        };
        let is_rejected = |response: &Response| matches!(response.status().as_u16(), 401 | 403);
        let response = self.retry_if_rotated(open, is_rejected).await?;
        match response.status().as_u16() {
            200 => Ok(response),
            status => Err(Loss::Status(status)),
        }
    }

    /// Sends the request that `build` returns, and buffers the response.
    pub(super) async fn fetch(
        &self,
        build: impl Fn(&Connector) -> RequestBuilder,
        max_bytes: usize,
        header_timeout: Duration,
        timeout: Duration,
    ) -> Result<HttpResponse, Loss> {
        let attempt = |http: &Connector| fetch_once(build(http), max_bytes, header_timeout);
        let response = self.retry_if_rotated(attempt, HttpResponse::rejects_api_key);
        timers::timeout(timeout, response)
            .await
            .unwrap_or(Err(Loss::TimedOut))
    }

    /// Waits until the files contain different credentials.
    pub(super) async fn wait_for_rotation(&self) {
        let rejected = self.current.load_full();
        while self.reload(&rejected).is_none() {
            timers::sleep(FILE_POLL_INTERVAL).await;
        }
    }

    /// Repeats an attempt once if the API key or the node's certificate was rejected and the files
    /// have changed. The node has not applied such a request.
    async fn retry_if_rotated<T, F: Future<Output = Result<T, Loss>>>(
        &self,
        attempt: impl Fn(&Connector) -> F,
        rejects_api_key: impl Fn(&T) -> bool,
    ) -> Result<T, Loss> {
        let used = self.current.load_full();
        let result = attempt(&used).await;
        let is_rejected = match &result {
            Ok(response) => rejects_api_key(response),
            Err(Loss::Tls(fault)) => !matches!(fault, TlsFault::Other(_)),
            Err(_) => false,
        };
        if is_rejected && let Some(reloaded) = self.reload(&used) {
            return attempt(&reloaded).await;
        }
        result
    }

    /// Returns a replacement for `rejected`, which a concurrent request may have already created.
    fn reload(&self, rejected: &Connector) -> Option<Arc<Connector>> {
        let mut current = self.current.load_full();
        let credentials = self.files.read(&current.credentials);
        if credentials != current.credentials {
            current = Arc::new(Connector::new(credentials, &self.nodes).ok()?);
            self.current.store(current.clone());
        }
        (current.credentials != rejected.credentials).then_some(current)
    }
}

async fn send(request: RequestBuilder, header_timeout: Duration) -> Result<Response, Loss> {
    let pending = request.header(CACHE_CONTROL, "no-cache, no-store").send();
    timers::timeout(header_timeout, pending)
        .await
        .ok_or(Loss::TimedOut)?
        .map_err(|error| classify_http_error(&error))
}

async fn fetch_once(
    request: RequestBuilder,
    max_bytes: usize,
    header_timeout: Duration,
) -> Result<HttpResponse, Loss> {
    let mut response = send(request, header_timeout).await?;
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
