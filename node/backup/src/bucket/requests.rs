//! Sends requests to the storage provider. They are signed here because the signature must cover
//! each upload part's checksum.
//!
//! A bucket with Object Lock rejects a part without a checksum. Every provider accepts
//! `Content-MD5`, but `object_store` can send only the newer `x-amz-checksum-` headers, which some
//! providers reject.

use super::credentials::identity_error;
use super::large_put;
use super::progress::ProgressReporter;
use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_platform::clock::wait::{self, Deadline};
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{ClientOptions, HeaderValue};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::OnceCell;

const CONTENT_MD5: &str = "content-md5";
/// How long a failing request is retried.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(150);
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(4);
const RESPONSE_TIMEOUT_MS: u64 = 3_000;
/// A larger body is sent with [`large_put`].
const SMALL_BODY_BYTES_MAX: usize = 32 << 10;
/// A POST starts or completes a multipart upload, which can be slow.
const POST_TIMEOUT_MS: u64 = 60_000;
/// How many times the timeout can double.
const DOUBLINGS_MAX: u32 = 3;

/// Creates HTTP clients that sign their requests.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    pub(super) credentials: AwsCredentialProvider,
    pub(super) region: String,
    pub(super) reporter: Option<Arc<ProgressReporter>>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(SigningClient {
            client,
            signer: self.clone(),
            large_put_client: OnceCell::new(),
            has_responded: AtomicBool::new(false),
            doublings: Default::default(),
        }))
    }
}

#[derive(Debug)]
struct SigningClient {
    client: HttpClient,
    signer: Connector,
    large_put_client: OnceCell<reqwest::Client>,
    /// Until the first response, a connection error most likely means a wrong endpoint.
    has_responded: AtomicBool,
    /// How many times the timeout has doubled, for PUT requests and for all others.
    doublings: [AtomicU32; 2],
}

impl SigningClient {
    /// Retries temporary failures for `RETRY_TIMEOUT`, because `object_store` gives up within two
    /// seconds. Only CLI commands, which set `reporter`, retry here. Nodes must fail quickly.
    async fn send_with_retries(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Some(reporter) = &self.signer.reporter else {
            return self.send(request).await;
        };
        let deadline = Deadline::after(RETRY_TIMEOUT);
        let mut backoff = BACKOFF_MIN;
        loop {
            let result = self.send(request.clone()).await;
            let has_responded = self
                .has_responded
                .fetch_or(result.is_ok(), Ordering::Relaxed);
            let cause = match result.as_ref().map(|response| response.status()) {
                _ if deadline.has_passed() => return result,
                Ok(status) if matches!(status.as_u16(), 408 | 429 | 500 | 502..=504) => {
                    status.to_string()
                }
                Err(_) if has_responded => "no response".to_owned(),
                _ => return result,
            };
            reporter.report(format_args!(
                "the bucket is temporarily unavailable ({cause}); retrying"
            ));
            wait::sleep(backoff).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    /// Times out quickly so that `object_store` retries a stalled request. To support slow
    /// providers, the timeout doubles after each expiry and resets after a fast response.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let request = self.signer.sign(request).await?;
        let [puts, others] = &self.doublings;
        let (doublings, response_ms) = match request.method().as_str() {
            "PUT" if request.body().content_length() > SMALL_BODY_BYTES_MAX => {
                let build = async || {
                    reqwest::Client::builder()
                        .http1_only()
                        .redirect(reqwest::redirect::Policy::none())
                        .build()
                };
                let client = self.large_put_client.get_or_try_init(build).await;
                let client =
                    client.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
                return large_put::send(client, request).await;
            }
            "PUT" => (puts, RESPONSE_TIMEOUT_MS),
            "POST" => (others, POST_TIMEOUT_MS),
            _ => (others, RESPONSE_TIMEOUT_MS),
        };
        let base_timeout = Duration::from_millis(response_ms);
        let exponent = doublings.load(Ordering::Relaxed);
        let base_deadline = Deadline::after(base_timeout);
        let Ok(response) =
            wait::timeout(base_timeout * (1 << exponent), self.client.execute(request)).await
        else {
            doublings.store(DOUBLINGS_MAX.min(exponent + 1), Ordering::Relaxed);
            let error = std::io::Error::from(std::io::ErrorKind::TimedOut);
            return Err(HttpError::new(HttpErrorKind::Timeout, error));
        };
        if !base_deadline.has_passed() {
            doublings.store(0, Ordering::Relaxed);
        }
        response
    }
}

impl HttpService for SigningClient {
    fn call<'a, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'b, Result<HttpResponse, HttpError>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(self.send_with_retries(request))
    }
}

impl Connector {
    /// Adds the checksum and signature headers.
    async fn sign(&self, mut request: HttpRequest) -> Result<HttpRequest, HttpError> {
        let mut md5 = Md5::new();
        let mut sha256 = Context::new(&SHA256);
        let mut body = request.body().clone();
        while let Some(frame) = body.frame().await {
            if let Some(data) = frame?.data_ref() {
                md5.update(data);
                sha256.update(data);
            }
        }
        if request.method() == "PUT" {
            let md5 = HeaderValue::from_str(&STANDARD.encode(md5.finalize()));
            request.headers_mut().insert(
                CONTENT_MD5,
                md5.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?,
            );
        }
        let credential = self.credentials.get_credential().await;
        let credential = credential
            .map_err(|error| HttpError::new(HttpErrorKind::Unknown, identity_error(&error)))?;
        let authorizer = AwsAuthorizer::new(&credential, "s3", &self.region);
        let result = authorizer.try_authorize(&mut request, Some(sha256.finish().as_ref()));
        result
            .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
            .map(|()| request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use object_store::aws::AwsCredential;
    use object_store::client::HttpRequestBody;
    use object_store::{PutPayload, StaticCredentialProvider};

    #[test]
    fn signature_covers_part_checksum() {
        let credential = AwsCredential {
            key_id: "tester".to_owned(),
            secret_key: "of-no-value".to_owned(),
            token: None,
        };
        let connector = Connector {
            credentials: Arc::new(StaticCredentialProvider::new(credential)),
            reporter: None,
            region: "us-east-1".to_owned(),
        };
        let mut request = HttpRequest::new(HttpRequestBody::from(PutPayload::from_iter(
            ["a", "bc"].map(Bytes::from),
        )));
        *request.method_mut() = "PUT".parse().unwrap();
        *request.uri_mut() = "https://s3.example.com/backups/x?partNumber=1"
            .parse()
            .unwrap();
        let signed = futures::executor::block_on(connector.sign(request)).unwrap();
        let header = |name: &str| {
            signed
                .headers()
                .get(name)
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default()
        };
        // Test vectors for `abc` from RFC 1321 and FIPS 180.
        assert_eq!(header(CONTENT_MD5), "kAFQmDzST7DWlj99KOF/cg==");
        assert_eq!(
            header("x-amz-content-sha256"),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
        assert!(
            header("authorization").contains("SignedHeaders=content-md5;host;"),
            "{}",
            header("authorization")
        );
    }
}
