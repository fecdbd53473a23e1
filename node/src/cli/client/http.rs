//! An HTTP client that fails over between the configured nodes.

use super::target::ListenerUrl;
use super::trust::ServerTrust;
use crate::cli::error::CliError;
use crate::cli::terminal::console::Console;
use crate::cli::terminal::render::escape_text;
use bytes::{Buf as _, Bytes};
pub(crate) use curfew_http::percent_encode as encode_segment;
use curfew_http::types::Warned;
use curfew_http::types::{Checkup, Finding, ProblemDocument};
use curfew_platform::random;
use curfew_verifier::{TlsFault, tls_fault};
use reqwest::header::CONTENT_TYPE;
use reqwest::{ClientBuilder, Method, RequestBuilder, Response};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// Longer than the server's own 10 s timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// With `confirm=everywhere`, the server may wait for `max_staleness`, which is at most 60 s.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(80);
/// The server may take up to 10 minutes to start sending a download.
const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(660);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const READINESS_TIMEOUT: Duration = Duration::from_secs(2);
const IDEMPOTENCY_KEY: &str = "Idempotency-Key";
const RESPONSE_MAX_BYTES: usize = 64 * 1024 * 1024;
/// A lower limit for servers that may not be Curfew nodes.
const DIAGNOSTIC_RESPONSE_MAX_BYTES: usize = 4 * 1024 * 1024;

pub(crate) enum TransportError {
    Tls(TlsFault),
    TimedOut,
    Other(String),
}

impl TransportError {
    fn new(error: &reqwest::Error) -> Self {
        match tls_fault(error) {
            Some(fault) => Self::Tls(fault),
            None if error.is_timeout() => Self::TimedOut,
            None => Self::Other(root_cause(error)),
        }
    }
}

/// A blocking client for one kind of listener.
pub(crate) struct NodeClient {
    /// Building the client can fail, for example if the system has no CA certificates.
    client: reqwest::Result<reqwest::Client>,
    runtime: Arc<Runtime>,
    servers: Vec<ListenerUrl>,
    /// The position in `servers` of the node to try first.
    current: AtomicUsize,
    api_key: Option<String>,
}

/// A streaming response body.
pub(crate) struct ResponseBody {
    runtime: Arc<Runtime>,
    response: Response,
    buffered: Bytes,
}

/// A successful response.
pub(crate) struct NodeResponse {
    /// The body as received.
    pub(crate) text: String,
}

impl NodeResponse {
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, CliError> {
        read_json(&self.text)
    }

    /// Prints the warnings about a change to the configuration.
    pub(crate) fn print_warnings(&self, console: &mut Console<'_>) {
        let warned = self.parse::<Warned<Map<String, Value>>>();
        for warning in warned.iter().flat_map(|warned| &warned.warnings) {
            console.eprint(&escape_text(&format!("warning: {warning}")));
        }
    }
}

impl NodeClient {
    pub(crate) fn new(server: ListenerUrl, api_key: String) -> Self {
        Self::with_timeout(RESPONSE_TIMEOUT, server, api_key)
    }

    /// Creates a client with a longer timeout, for `confirm=everywhere`.
    pub(crate) fn for_confirmation(server: ListenerUrl, api_key: String) -> Self {
        Self::with_timeout(CONFIRM_TIMEOUT, server, api_key)
    }

    /// Creates a client that times out only if the download stalls.
    pub(crate) fn for_download(server: ListenerUrl, api_key: String) -> Self {
        Self::with_idle_timeout(DOWNLOAD_IDLE_TIMEOUT, server, api_key)
    }

    pub(crate) fn with_idle_timeout(
        timeout: Duration,
        server: ListenerUrl,
        api_key: String,
    ) -> Self {
        Self::build(server, Some(api_key), |client| client.read_timeout(timeout))
    }

    pub(crate) fn with_timeout(timeout: Duration, server: ListenerUrl, api_key: String) -> Self {
        Self::build(server, Some(api_key), |client| client.timeout(timeout))
    }

    /// Like [`Self::with_timeout`], for routes that need no API key.
    pub(crate) fn without_key(timeout: Duration, server: ListenerUrl) -> Self {
        Self::build(server, None, |client| client.timeout(timeout))
    }

    /// Disables proxies and redirects, which would expose the API key.
    fn build(
        server: ListenerUrl,
        api_key: Option<String>,
        set_timeout: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Self {
        let client = reqwest::Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT)
            .user_agent(concat!("curfew-cli/", env!("CARGO_PKG_VERSION")));
        let secure_url = server
            .fallbacks
            .iter()
            .find(|url| url.starts_with("https:"));
        let runtime = Builder::new_current_thread().enable_all().build();
        Self {
            client: set_timeout(
                server
                    .trust
                    .apply(client, secure_url.unwrap_or(&server.url)),
            )
            .build(),
            runtime: Arc::new(runtime.expect("failed to create the Tokio runtime")),
            servers: server.candidates(),
            current: AtomicUsize::new(0),
            api_key,
        }
    }

    pub(crate) fn get(&self, path: &str) -> Result<NodeResponse, CliError> {
        self.read_response(self.send(Method::GET, path, &[], None)?)
    }

    /// Returns the finding that says whether the user has a session, and which IDs exist otherwise.
    pub(crate) fn check_user(
        &self,
        user: &str,
        application: Option<&str>,
    ) -> Result<Vec<Finding>, CliError> {
        let mut path = format!("/v1/findings?user_id={}", encode_segment(user));
        path.extend(application.map(|name| format!("&application={}", encode_segment(name))));
        Ok(self.get(&path)?.parse::<Checkup>()?.findings)
    }

    /// Checks that a GET request succeeds, without reading the body, which may be an endless
    /// stream.
    pub(crate) fn probe(&self, path: &str) -> Result<(), CliError> {
        let response = self.send(Method::GET, path, &[], None)?;
        self.error_for_status(response).map(|_| ())
    }

    pub(crate) fn post(&self, path: &str, body: &impl Serialize) -> Result<NodeResponse, CliError> {
        self.post_idempotent(None, path, body)
    }

    /// Sends a POST on the caller's runtime and returns whether it succeeded.
    pub(crate) async fn post_and_discard(&self, path: &str, body: &impl Serialize) -> bool {
        let Ok(request) = self.request(Method::POST, path, &[], Some(to_json_without_nulls(body)))
        else {
            return false;
        };
        let Ok(mut response) = request.send().await else {
            return false;
        };
        // Drain the body so that the connection can be reused.
        while let Ok(Some(_)) = response.chunk().await {}
        response.status().is_success()
    }

    /// Sends a GET request and returns the status and body, even for an error status.
    pub(crate) fn get_text(&self, path: &str) -> Result<(u16, String), CliError> {
        let response = self.send(Method::GET, path, &[], None)?;
        Ok((response.status().as_u16(), self.read_text(response)?))
    }

    /// Like [`Self::get_text`], but returns the raw transport error and has a lower body size
    /// limit.
    pub(crate) fn diagnostic_get(&self, path: &str) -> Result<(u16, String), TransportError> {
        let client = self.client.as_ref().map_err(TransportError::new)?;
        let mut request = client.get(format!("{}{path}", self.server().url));
        if let Some(key) = &self.api_key {
            request = request.bearer_auth(key);
        }
        let result = self.runtime.block_on(async {
            let mut response = request.send().await?;
            let mut body = Vec::new();
            while body.len() < DIAGNOSTIC_RESPONSE_MAX_BYTES
                && let Some(bytes) = response.chunk().await?
            {
                body.extend_from_slice(&bytes);
            }
            let text = String::from_utf8_lossy(&body).into_owned();
            Ok::<_, reqwest::Error>((response.status().as_u16(), text))
        });
        result.map_err(|error| TransportError::new(&error))
    }

    /// Sends a GET request and returns the status and a streaming body.
    pub(crate) fn stream(
        &self,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<(u16, ResponseBody), CliError> {
        let response = self.send(Method::GET, path, headers, None)?;
        Ok((response.status().as_u16(), self.body(response)))
    }

    /// Sends a POST with an extra header. Returns the streaming body.
    pub(crate) fn download(
        &self,
        path: &str,
        (name, value): (&str, &str),
        body: &impl Serialize,
    ) -> Result<ResponseBody, CliError> {
        let response = self.send(
            Method::POST,
            path,
            &[(name, value)],
            Some(to_json_without_nulls(body)),
        )?;
        Ok(self.body(self.error_for_status(response)?))
    }

    /// Sends a POST, which is safe to retry if it has an idempotency key.
    pub(crate) fn post_idempotent(
        &self,
        idempotency_key: Option<&str>,
        path: &str,
        body: &impl Serialize,
    ) -> Result<NodeResponse, CliError> {
        let key = idempotency_key.map(|key| (IDEMPOTENCY_KEY, key));
        self.read_response(self.send(
            Method::POST,
            path,
            key.as_slice(),
            Some(to_json_without_nulls(body)),
        )?)
    }

    /// Sends a PATCH, conditional on the resource's version if `if_version` is set.
    pub(crate) fn patch(
        &self,
        path: &str,
        body: &Map<String, Value>,
        if_version: Option<u64>,
    ) -> Result<NodeResponse, CliError> {
        let version = if_version.map(|version| format!("\"{version}\""));
        let condition = version.as_deref().map(|version| ("If-Match", version));
        let body = serde_json::to_string(body).expect("a request is JSON");
        self.read_response(self.send(Method::PATCH, path, condition.as_slice(), Some(body))?)
    }

    pub(crate) fn delete(&self, path: &str) -> Result<NodeResponse, CliError> {
        self.read_response(self.send(Method::DELETE, path, &[], None)?)
    }

    fn server(&self) -> &ListenerUrl {
        &self.servers[self.current.load(Ordering::Relaxed) % self.servers.len()]
    }

    /// Moves to the first node that is ready, so that a stalled node doesn't receive the request. If
    /// none is ready, this comes back to the current node.
    fn select_ready_node(&self) {
        for _ in &self.servers {
            let is_ready = self
                .request(Method::GET, "/readyz", &[], None)
                .is_ok_and(|request| {
                    let response = self
                        .runtime
                        .block_on(async { request.timeout(READINESS_TIMEOUT).send().await });
                    response.is_ok_and(|response| response.status().is_success())
                });
            if is_ready {
                return;
            }
            self.current.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Tries each node until one is available. A write whose outcome is unknown is repeated only
    /// with an idempotency key. Admin writes get none, because the cluster would store the secrets
    /// in their responses, which would make `secret replace --keep-api-keys` unsafe.
    fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<String>,
    ) -> Result<Response, CliError> {
        if self.servers.len() == 1 {
            return self.send_once(method, path, headers, body);
        }
        self.select_ready_node();
        let key = random::nonce();
        let mut headers = headers.to_vec();
        let is_write = method != Method::GET;
        let is_keyed = is_write && !path.starts_with("/admin/");
        if is_keyed && headers.iter().all(|(name, _)| *name != IDEMPOTENCY_KEY) {
            headers.push((IDEMPOTENCY_KEY, &key));
        }
        let mut unknown_outcome = None;
        let mut result = self.send_once(method.clone(), path, &headers, body.clone());
        for _ in 1..self.servers.len() {
            let is_unknown = match &result {
                Ok(response) if !response.status().is_server_error() => break,
                Ok(response) => response.status() != 503,
                Err(error) => error.is_outcome_unknown(),
            };
            if is_write && is_unknown {
                if !is_keyed {
                    break;
                }
                unknown_outcome = Some(result);
            }
            self.current.fetch_add(1, Ordering::Relaxed);
            result = self.send_once(method.clone(), path, &headers, body.clone());
        }
        match result {
            Ok(response) if response.status().is_success() => Ok(response),
            // A later failure doesn't prove that an earlier attempt had no effect.
            failure => unknown_outcome.unwrap_or(failure),
        }
    }

    /// Sends a request and waits for the response headers.
    fn send_once(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<String>,
    ) -> Result<Response, CliError> {
        let request = self.request(method, path, headers, body)?;
        // `send` starts the timeout, and timers require the runtime.
        self.runtime
            .block_on(async { request.send().await })
            .map_err(|error| connection_error(self.server(), &error))
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<String>,
    ) -> Result<RequestBuilder, CliError> {
        let route = path.split('?').next().unwrap_or(path);
        if let Some(dots) = route.split('/').find(|part| is_dot_segment(part)) {
            return Err(CliError::Usage(format!("{dots:?} is not a valid ID")));
        }
        let to_error = |error: &reqwest::Error| connection_error(self.server(), error);
        let client = self.client.as_ref().map_err(to_error)?;
        let mut request = client.request(method, format!("{}{path}", self.server().url));
        if let Some(key) = &self.api_key {
            request = request.bearer_auth(key);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if let Some(text) = body {
            request = request.header(CONTENT_TYPE, "application/json").body(text);
        }
        Ok(request)
    }

    fn error_for_status(&self, response: Response) -> Result<Response, CliError> {
        let status = response.status();
        if status.is_success() {
            Ok(response)
        } else {
            Err(response_error(
                self.server(),
                status.as_u16(),
                &self.read_text(response)?,
            ))
        }
    }

    fn body(&self, response: Response) -> ResponseBody {
        ResponseBody {
            runtime: self.runtime.clone(),
            response,
            buffered: Bytes::new(),
        }
    }

    fn read_text(&self, response: Response) -> Result<String, CliError> {
        let mut body = self.body(response);
        let mut text = Vec::new();
        while text.len() < RESPONSE_MAX_BYTES {
            let bytes = body.next_chunk();
            match bytes.map_err(|error| connection_error(self.server(), &error))? {
                end if end.is_empty() => break,
                bytes => text.extend_from_slice(&bytes),
            }
        }
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    fn read_response(&self, response: Response) -> Result<NodeResponse, CliError> {
        let text = self.read_text(self.error_for_status(response)?)?;
        match serde_json::from_str(&text) {
            Ok(IgnoredAny) => Ok(NodeResponse { text }),
            Err(_) => Err(CliError::Failed(format!(
                "{} does not respond like a Curfew node; {}",
                self.server().url,
                address_hint(self.server())
            ))),
        }
    }
}

impl ResponseBody {
    /// Returns the next chunk, which is empty at the end of the body.
    pub(crate) fn next_chunk(&mut self) -> reqwest::Result<Bytes> {
        if self.buffered.is_empty() {
            let chunk = self.runtime.block_on(self.response.chunk())?;
            self.buffered = chunk.unwrap_or_default();
        }
        Ok(std::mem::take(&mut self.buffered))
    }
}

impl Read for ResponseBody {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let chunk = self.next_chunk();
        let mut bytes = chunk.map_err(|error| io::Error::other(root_cause(&error)))?;
        let length = bytes.len().min(buffer.len());
        bytes.copy_to_slice(&mut buffer[..length]);
        self.buffered = bytes;
        Ok(length)
    }
}

/// Serializes a request without its `None` fields. A node of the previous release rejects any
/// field that it doesn't know, even if the value is `null`.
fn to_json_without_nulls(request: &impl Serialize) -> String {
    let text = serde_json::to_string(request).expect("a request is JSON");
    let mut fields: BTreeMap<&str, &RawValue> =
        serde_json::from_str(&text).expect("a request is an object");
    fields.retain(|_, value| value.get() != "null");
    serde_json::to_string(&fields).expect("a request is JSON")
}

pub(crate) fn read_json<T: DeserializeOwned>(text: &str) -> Result<T, CliError> {
    serde_json::from_str(text).map_err(invalid_response_error)
}

pub(crate) fn invalid_response_error(error: serde_json::Error) -> CliError {
    CliError::InvalidResponse(escape_text(&error.to_string()))
}

fn connection_error(server: &ListenerUrl, error: &reqwest::Error) -> CliError {
    if let Some(failure) = tls_failure(server, error) {
        return failure;
    }
    let reason = if error.is_timeout() {
        "did not respond in time".to_owned()
    } else {
        format!("cannot be reached: {}", root_cause(error))
    };
    let message = format!("{} {reason}; {}", server.url, address_hint(server));
    if error.is_connect() {
        CliError::NotSent(message + super::target::dev_cluster_hint())
    } else {
        CliError::Failed(format!(
            "{message}. The request was sent, so a change may have taken effect"
        ))
    }
}

/// Returns the message of the innermost error.
pub(crate) fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

fn address_hint(server: &ListenerUrl) -> String {
    format!("check the address, or set another one with {}", server.flag)
}

/// Converts an error response, preserving the server's message.
pub(crate) fn response_error(server: &ListenerUrl, status: u16, text: &str) -> CliError {
    let document: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
    let problem = ProblemDocument::deserialize(&document).unwrap_or_default();
    let message = if problem.detail.is_empty() {
        &problem.title
    } else {
        &problem.detail
    };
    if message.is_empty() {
        return CliError::Rejected(format!(
            "{} responded with {status}, but not like a Curfew node; {}",
            server.url,
            address_hint(server)
        ));
    }
    let code = if problem.code.is_empty() {
        status.to_string()
    } else {
        problem.code
    };
    let request = if problem.request_id.is_empty() {
        String::new()
    } else {
        format!(", request {}", problem.request_id)
    };
    CliError::Problem {
        message: escape_text(&format!("{message} ({code}{request})")),
        document,
    }
}

/// Whether `text` is `.` or `..`. The URL parser resolves these even when percent-encoded, which
/// would send the request to another route.
pub(crate) fn is_dot_segment(text: &str) -> bool {
    matches!(text, "." | "..")
}

/// Returns a readable error if `error` comes from TLS.
fn tls_failure(server: &ListenerUrl, error: &reqwest::Error) -> Option<CliError> {
    let reason = match tls_fault(error)? {
        TlsFault::Other(_) if matches!(server.trust, ServerTrust::Pinned(_)) => format!(
            "its certificate does not match the one in the local node's settings. A node takes a \
             few seconds to load a new file: try again, or set {} to the address of another node",
            server.flag
        ),
        TlsFault::UnknownCa if server.trust.ca_pem().is_some() => {
            "the CA in --ca-file did not issue its certificate; set --ca-file to the certificate of the CA that did".to_owned()
        }
        TlsFault::UnknownCa => "this system does not trust the CA that issued its certificate; set --ca-file to that CA's certificate".to_owned(),
        TlsFault::NoSystemCa => {
            "this system has no CA certificates; install the ca-certificates package, or set --ca-file to a CA certificate".to_owned()
        }
        other => other.to_string(),
    };
    Some(CliError::NotSent(format!(
        "{} cannot be used: {reason}",
        server.url
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::client::trust::ServerTrust;

    #[test]
    fn segment_is_percent_encoded() {
        assert_eq!(encode_segment("user-1_a.b~c"), "user-1_a.b~c");
        assert_eq!(encode_segment("a/b?c#d e%"), "a%2Fb%3Fc%23d%20e%25");
        assert_eq!(encode_segment("ü"), "%C3%BC");
        assert_eq!(encode_segment("%2e+"), "%252e%2B");
    }

    #[test]
    fn error_response_is_formatted_as_one_sanitized_line() {
        let server = ListenerUrl {
            fallbacks: Vec::new(),
            url: "http://127.0.0.1:7400".to_owned(),
            flag: "--url",
            trust: ServerTrust::default(),
        };
        let message = |text: &str| response_error(&server, 409, text).to_string();
        let problem = r#"{"title":"Conflict","detail":"the user has 5 sessions","code":"session_limit_reached","request_id":"r-1"}"#;
        assert_eq!(
            message(problem),
            "the user has 5 sessions (session_limit_reached, request r-1)"
        );
        assert_eq!(
            message(r#"{"title":"Conf\u001b[2Jlict"}"#),
            "Conf<U+001B>[2Jlict (409)"
        );
        assert!(message("<html>").contains("responded with 409, but not like a Curfew node; check the address, or set another one with --url"));
    }
}
