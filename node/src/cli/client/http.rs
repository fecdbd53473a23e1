//! An HTTP client for one listener of a node.

use super::target::ListenerUrl;
use super::trust::ServerTrust;
use crate::cli::error::CliError;
use crate::cli::terminal::show::clean;
use bytes::{Buf as _, Bytes};
use curfew_http::types::ProblemDocument;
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
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// Longer than the server's own 10 s timeout.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// With `confirm=everywhere`, the server may wait for `max_staleness`, which is at most 60 s.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(80);
/// The server may take up to 10 minutes to start sending a download.
const DOWNLOAD_SILENCE_MAX: Duration = Duration::from_secs(660);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_MAX_BYTES: usize = 64 * 1024 * 1024;
/// A lower limit for servers that may not be Curfew nodes.
const EXAMINED_MAX_BYTES: usize = 4 * 1024 * 1024;

pub(crate) enum NoResponse {
    Tls(TlsFault),
    TimedOut,
    Other(String),
}

impl NoResponse {
    fn new(error: &reqwest::Error) -> Self {
        match tls_fault(error) {
            Some(fault) => Self::Tls(fault),
            None if error.is_timeout() => Self::TimedOut,
            None => Self::Other(cause(error)),
        }
    }
}

/// A blocking client for one listener.
pub(crate) struct NodeClient {
    /// Building the client can fail, for example if the system has no CA certificates.
    client: reqwest::Result<reqwest::Client>,
    runtime: Arc<Runtime>,
    server: ListenerUrl,
    api_key: Option<String>,
}

/// A streaming response body.
pub(crate) struct ResponseBody {
    runtime: Arc<Runtime>,
    response: Response,
    unread: Bytes,
}

/// A successful response.
pub(crate) struct NodeAnswer {
    /// The body as received.
    pub(crate) text: String,
}

impl NodeAnswer {
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, CliError> {
        read_json(&self.text)
    }
}

impl NodeClient {
    pub(crate) fn new(server: ListenerUrl, api_key: String) -> Self {
        Self::within(ANSWER_TIMEOUT, server, api_key)
    }

    /// Creates a client with a longer timeout, for `confirm=everywhere`.
    pub(crate) fn for_confirmed(server: ListenerUrl, api_key: String) -> Self {
        Self::within(CONFIRM_TIMEOUT, server, api_key)
    }

    /// Creates a client that times out only if the download stalls.
    pub(crate) fn for_download(server: ListenerUrl, api_key: String) -> Self {
        Self::until_silent(DOWNLOAD_SILENCE_MAX, server, api_key)
    }

    pub(crate) fn until_silent(time: Duration, server: ListenerUrl, api_key: String) -> Self {
        Self::build(server, Some(api_key), |client| client.read_timeout(time))
    }

    pub(crate) fn within(time: Duration, server: ListenerUrl, api_key: String) -> Self {
        Self::build(server, Some(api_key), |client| client.timeout(time))
    }

    /// Like [`Self::with_timeout`], for routes that need no API key.
    pub(crate) fn without_key(time: Duration, server: ListenerUrl) -> Self {
        Self::build(server, None, |client| client.timeout(time))
    }

    /// Disables proxies and redirects, which would expose the API key.
    fn build(
        server: ListenerUrl,
        api_key: Option<String>,
        limit: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Self {
        let client = reqwest::Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT)
            .user_agent(concat!("curfew-cli/", env!("CARGO_PKG_VERSION")));
        let runtime = Builder::new_current_thread().enable_all().build();
        Self {
            client: limit(server.trust.apply(client, &server.url)).build(),
            runtime: Arc::new(runtime.expect("the system has a file descriptor left")),
            server,
            api_key,
        }
    }

    pub(crate) fn get(&self, path: &str) -> Result<NodeAnswer, CliError> {
        self.read(self.send(Method::GET, path, &[], None)?)
    }

    /// Checks that a GET request succeeds, without reading the body, which may be an endless
    /// stream.
    pub(crate) fn probe(&self, path: &str) -> Result<(), CliError> {
        let answer = self.send(Method::GET, path, &[], None)?;
        self.accepted(answer).map(|_| ())
    }

    pub(crate) fn post(&self, path: &str, body: &impl Serialize) -> Result<NodeAnswer, CliError> {
        self.post_under(None, path, body)
    }

    /// Sends a POST on the caller's runtime and returns whether it succeeded.
    pub(crate) async fn post_unread(&self, path: &str, body: &impl Serialize) -> bool {
        let Ok(request) = self.request(Method::POST, path, &[], Some(without_nulls(body))) else {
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
        let answer = self.send(Method::GET, path, &[], None)?;
        Ok((answer.status().as_u16(), self.text(answer)?))
    }

    /// Like [`Self::get_text`], but returns the raw transport error and has a lower body size
    /// limit.
    pub(crate) fn examine(&self, path: &str) -> Result<(u16, String), NoResponse> {
        let client = self.client.as_ref().map_err(NoResponse::new)?;
        let mut request = client.get(format!("{}{path}", self.server.url));
        if let Some(key) = &self.api_key {
            request = request.bearer_auth(key);
        }
        let answer = self.runtime.block_on(async {
            let (mut response, mut body) = (request.send().await?, Vec::new());
            while body.len() < EXAMINED_MAX_BYTES
                && let Some(bytes) = response.chunk().await?
            {
                body.extend_from_slice(&bytes);
            }
            let text = String::from_utf8_lossy(&body).into_owned();
            Ok::<_, reqwest::Error>((response.status().as_u16(), text))
        });
        answer.map_err(|error| NoResponse::new(&error))
    }

    /// Sends a GET request and returns the status and a streaming body.
    pub(crate) fn stream(
        &self,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<(u16, ResponseBody), CliError> {
        let answer = self.send(Method::GET, path, headers, None)?;
        Ok((answer.status().as_u16(), self.body(answer)))
    }

    /// Sends a POST with an extra header. Returns the streaming body and whether the response
    /// echoes the header.
    pub(crate) fn download(
        &self,
        path: &str,
        (name, value): (&str, &str),
        body: &impl Serialize,
    ) -> Result<(ResponseBody, bool), CliError> {
        let answer = self.send(
            Method::POST,
            path,
            &[(name, value)],
            Some(without_nulls(body)),
        )?;
        let answer = self.accepted(answer)?;
        let is_repeated = answer.headers().get(name).is_some_and(|sent| sent == value);
        Ok((self.body(answer), is_repeated))
    }

    /// Sends a POST, which is safe to retry if it has an idempotency key.
    pub(crate) fn post_under(
        &self,
        idempotency_key: Option<&str>,
        path: &str,
        body: &impl Serialize,
    ) -> Result<NodeAnswer, CliError> {
        let key = idempotency_key.map(|key| ("Idempotency-Key", key));
        self.read(self.send(
            Method::POST,
            path,
            key.as_slice(),
            Some(without_nulls(body)),
        )?)
    }

    /// Sends a PUT, conditional on the resource's version if `if_version` is set.
    pub(crate) fn put(
        &self,
        path: &str,
        body: &Map<String, Value>,
        if_version: Option<u64>,
    ) -> Result<NodeAnswer, CliError> {
        let version = if_version.map(|version| format!("\"{version}\""));
        let condition = version.as_deref().map(|version| ("If-Match", version));
        let body = serde_json::to_string(body).expect("a request is JSON");
        self.read(self.send(Method::PUT, path, condition.as_slice(), Some(body))?)
    }

    pub(crate) fn delete(&self, path: &str) -> Result<NodeAnswer, CliError> {
        self.read(self.send(Method::DELETE, path, &[], None)?)
    }

    /// Sends a request and waits for the response headers.
    fn send(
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
            .map_err(|error| unreachable(&self.server, &error))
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
        let failed = |error: &reqwest::Error| unreachable(&self.server, error);
        let client = self.client.as_ref().map_err(failed)?;
        let mut request = client.request(method, format!("{}{path}", self.server.url));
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

    fn accepted(&self, answer: Response) -> Result<Response, CliError> {
        let status = answer.status();
        if status.is_success() {
            Ok(answer)
        } else {
            Err(refusal(&self.server, status.as_u16(), &self.text(answer)?))
        }
    }

    fn body(&self, response: Response) -> ResponseBody {
        ResponseBody {
            runtime: self.runtime.clone(),
            response,
            unread: Bytes::new(),
        }
    }

    fn text(&self, answer: Response) -> Result<String, CliError> {
        let (mut body, mut text) = (self.body(answer), Vec::new());
        while text.len() < ANSWER_MAX_BYTES {
            let bytes = body.next();
            match bytes.map_err(|error| unreachable(&self.server, &error))? {
                end if end.is_empty() => break,
                bytes => text.extend_from_slice(&bytes),
            }
        }
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    fn read(&self, answer: Response) -> Result<NodeAnswer, CliError> {
        let text = self.text(self.accepted(answer)?)?;
        match serde_json::from_str(&text) {
            Ok(IgnoredAny) => Ok(NodeAnswer { text }),
            Err(_) => Err(CliError::Failed(format!(
                "{} does not respond like a Curfew node; {}",
                self.server.url,
                another_address(&self.server)
            ))),
        }
    }
}

impl ResponseBody {
    /// Returns the next chunk, which is empty at the end of the body.
    pub(crate) fn next(&mut self) -> reqwest::Result<Bytes> {
        if self.unread.is_empty() {
            let arrived = self.runtime.block_on(self.response.chunk())?;
            self.unread = arrived.unwrap_or_default();
        }
        Ok(std::mem::take(&mut self.unread))
    }
}

impl Read for ResponseBody {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let arrived = self.next();
        let mut bytes = arrived.map_err(|error| io::Error::other(cause(&error)))?;
        let length = bytes.len().min(into.len());
        bytes.copy_to_slice(&mut into[..length]);
        self.unread = bytes;
        Ok(length)
    }
}

/// Serializes a request without its `None` fields. A node from an earlier release rejects any field
/// that it doesn't know, even if the value is `null`.
fn without_nulls(request: &impl Serialize) -> String {
    let text = serde_json::to_string(request).expect("a request is JSON");
    let mut members: BTreeMap<&str, &RawValue> =
        serde_json::from_str(&text).expect("a request is an object");
    members.retain(|_, value| value.get() != "null");
    serde_json::to_string(&members).expect("a request is JSON")
}

pub(crate) fn read_json<T: DeserializeOwned>(text: &str) -> Result<T, CliError> {
    serde_json::from_str(text).map_err(unreadable)
}

pub(crate) fn unreadable(error: serde_json::Error) -> CliError {
    CliError::Unreadable(clean(&error.to_string()))
}

fn unreachable(server: &ListenerUrl, error: &reqwest::Error) -> CliError {
    if let Some(failure) = tls_failure(server, error) {
        return failure;
    }
    let what = if error.is_timeout() {
        "did not respond in time".to_owned()
    } else {
        format!("cannot be reached: {}", cause(error))
    };
    let said = format!("{} {what}; {}", server.url, another_address(server));
    if error.is_connect() {
        CliError::NotSent(said)
    } else {
        CliError::Failed(format!(
            "{said}. The request was sent, so a change may have taken effect"
        ))
    }
}

/// Returns the message of the innermost error.
pub(crate) fn cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

fn another_address(server: &ListenerUrl) -> String {
    format!("check the address, or set another one with {}", server.flag)
}

/// Converts an error response, preserving the server's message.
pub(crate) fn refusal(server: &ListenerUrl, status: u16, text: &str) -> CliError {
    let document: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
    let problem = ProblemDocument::deserialize(&document).unwrap_or_default();
    let said = if problem.detail.is_empty() {
        &problem.title
    } else {
        &problem.detail
    };
    if said.is_empty() {
        return CliError::Refused(format!(
            "{} responded with {status}, but not like a Curfew node; {}",
            server.url,
            another_address(server)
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
        said: clean(&format!("{said} ({code}{request})")),
        document,
    }
}

/// Whether `text` is `.` or `..`. The URL parser resolves these even when percent-encoded, which
/// would send the request to another route.
pub(crate) fn is_dot_segment(text: &str) -> bool {
    matches!(text, "." | "..")
}

/// Percent-encodes `text` as one path segment, or as the value of a query parameter.
pub(crate) fn segment(text: &str) -> String {
    let mut segment = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            segment.push(char::from(byte));
        } else {
            segment.push_str(&format!("%{byte:02X}"));
        }
    }
    segment
}

/// Returns a readable error if `error` comes from TLS.
fn tls_failure(server: &ListenerUrl, error: &reqwest::Error) -> Option<CliError> {
    let why = match tls_fault(error)? {
        TlsFault::Other(_) if matches!(server.trust, ServerTrust::Only(_)) => format!(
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
        "{} cannot be used: {why}",
        server.url
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::client::trust::ServerTrust;

    #[test]
    fn segment_is_percent_encoded() {
        assert_eq!(segment("user-1_a.b~c"), "user-1_a.b~c");
        assert_eq!(segment("a/b?c#d e%"), "a%2Fb%3Fc%23d%20e%25");
        assert_eq!(segment("ü"), "%C3%BC");
        assert_eq!(segment("%2e+"), "%252e%2B");
    }

    #[test]
    fn refusal_is_one_line_in_server_words() {
        let server = ListenerUrl {
            url: "http://127.0.0.1:7400".to_owned(),
            flag: "--url",
            trust: ServerTrust::default(),
        };
        let said = |text: &str| refusal(&server, 409, text).to_string();
        let problem = r#"{"title":"Conflict","detail":"the user has 5 sessions","code":"session_limit_reached","request_id":"r-1"}"#;
        assert_eq!(
            said(problem),
            "the user has 5 sessions (session_limit_reached, request r-1)"
        );
        assert_eq!(
            said(r#"{"title":"Conf\u001b[2Jlict"}"#),
            "Conf<U+001B>[2Jlict (409)"
        );
        assert!(said("<html>").contains("responded with 409, but not like a Curfew node; check the address, or set another one with --url"));
    }
}
