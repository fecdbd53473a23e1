//! Sends requests to the storage provider. They are signed here because the signature must cover
//! each upload part's checksum.
//!
//! A bucket with Object Lock rejects a part without a checksum. Every provider accepts
//! `Content-MD5`, but `object_store` can send only the newer `x-amz-checksum-` headers, which some
//! providers reject.

use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{ClientOptions, HeaderValue};
use std::sync::Arc;

const CONTENT_MD5: &str = "content-md5";

/// Connects to the provider.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    pub(super) credential: Arc<AwsCredential>,
    pub(super) region: String,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(SigningClient {
            client,
            signer: self.clone(),
        }))
    }
}

#[derive(Debug)]
struct SigningClient {
    client: HttpClient,
    signer: Connector,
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
        Box::pin(async move { self.client.execute(self.signer.sign(request).await?).await })
    }
}

impl Connector {
    /// Adds the checksum of the content, and the signature.
    async fn sign(&self, mut request: HttpRequest) -> Result<HttpRequest, HttpError> {
        let (mut md5, mut sha256) = (Md5::new(), Context::new(&SHA256));
        let mut body = request.body().clone();
        while let Some(part) = body.frame().await {
            if let Some(part) = part?.data_ref() {
                md5.update(part);
                sha256.update(part);
            }
        }
        if request.method() == "PUT" {
            let md5 = HeaderValue::from_str(&STANDARD.encode(md5.finalize()));
            request.headers_mut().insert(
                CONTENT_MD5,
                md5.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?,
            );
        }
        let authorizer = AwsAuthorizer::new(&self.credential, "s3", &self.region);
        let signed = authorizer.try_authorize(&mut request, Some(sha256.finish().as_ref()));
        signed
            .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
            .map(|()| request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use object_store::PutPayload;
    use object_store::client::HttpRequestBody;

    #[test]
    fn checksum_of_a_part_is_signed() {
        let credential = AwsCredential {
            key_id: "tester".to_owned(),
            secret_key: "of-no-value".to_owned(),
            token: None,
        };
        let connector = Connector {
            credential: Arc::new(credential),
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
        // The checksums of the text `abc`, from RFC 1321 and FIPS 180.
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
