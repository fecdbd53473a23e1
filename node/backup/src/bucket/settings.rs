//! S3 connection settings.

use super::BucketError;
use super::credentials::{self, Environment};
use super::progress::ProgressReporter;
use super::requests::{Connector, RETRY_TIMEOUT};
use object_store::aws::AmazonS3Builder;
use object_store::{ClientOptions, RetryConfig};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The upper limit for any wait. `requests.rs` sets a shorter timeout for each response.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
const RETRIES_MAX: usize = 4;

/// Provider-specific settings. Unset values fall back to the standard `AWS_*` variables.
#[derive(Clone, Debug, Default)]
pub struct S3Settings {
    /// The provider's URL. Defaults to AWS.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// Whether to allow an unencrypted endpoint.
    pub allow_http: bool,
    /// A file in the format of `~/.aws/credentials`.
    pub credentials_file: Option<PathBuf>,
    /// If set, requests keep retrying temporary failures and report progress here. Nodes leave this
    /// unset to fail quickly, so that the problem is reported and another node can take over.
    pub reporter: Option<Arc<ProgressReporter>>,
}

impl S3Settings {
    /// Fills in missing settings from the environment and validates them.
    pub(super) fn builder(
        &self,
        environment: Environment<'_>,
    ) -> Result<AmazonS3Builder, BucketError> {
        // Kubernetes secrets often end with a newline.
        let environment = |name: &str| {
            environment(name)
                .map(|value| value.trim().to_owned())
                .filter(|value| !value.is_empty())
        };
        let first_set = |names: &[&str]| names.iter().find_map(|name| environment(name));
        let endpoint = self
            .endpoint
            .clone()
            .or_else(|| first_set(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
        let allow_http =
            self.allow_http || first_set(&["AWS_ALLOW_HTTP"]).is_some_and(|value| value == "true");
        let region = self
            .region
            .clone()
            .or_else(|| first_set(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
        let file = self
            .credentials_file
            .clone()
            .or_else(|| first_set(&[credentials::FILE_VAR]).map(PathBuf::from));
        let region = match (region, &endpoint) {
            (Some(region), _) => region,
            (None, Some(_)) => "us-east-1".to_owned(),
            (None, None) => {
                return Err(BucketError::new(
                    "the region of the bucket is missing: set AWS_REGION or backup.s3_region",
                ));
            }
        };
        if !region
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            return Err(BucketError::new(
                "the region of the bucket may have letters, digits and hyphens: correct AWS_REGION or backup.s3_region",
            ));
        }
        let credentials =
            credentials::provider(file.as_deref(), &environment, &region, endpoint.is_none())?;
        let options = ClientOptions::new()
            .with_allow_http(allow_http)
            .with_timeout_disabled();
        let options = options
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_read_timeout(READ_TIMEOUT);
        let builder = AmazonS3Builder::new()
            .with_region(&region)
            .with_credentials(credentials.clone())
            .with_skip_signature(true)
            .with_http_connector(Connector {
                credentials,
                reporter: self.reporter.clone(),
                region,
            })
            // Some providers, including Google, don't support bulk deletes.
            .with_disable_bulk_delete(true)
            .with_client_options(options)
            .with_retry(RetryConfig {
                max_retries: RETRIES_MAX,
                retry_timeout: RETRY_TIMEOUT,
                ..RetryConfig::default()
            });
        match endpoint {
            Some(endpoint) => {
                validate_endpoint(&endpoint, allow_http).map(|()| builder.with_endpoint(endpoint))
            }
            None => Ok(builder),
        }
    }
}

fn validate_endpoint(endpoint: &str, allow_http: bool) -> Result<(), BucketError> {
    let (is_http, rest) = match (
        endpoint.strip_prefix("http://"),
        endpoint.strip_prefix("https://"),
    ) {
        (Some(rest), _) => (true, rest),
        (_, Some(rest)) => (false, rest),
        _ => (false, ""),
    };
    let authority = rest.split('/').next().unwrap_or_default();
    // A colon inside brackets belongs to an IPv6 address, not to a port.
    let port = authority
        .rsplit_once(':')
        .filter(|(_, port)| !port.ends_with(']'));
    let is_port_valid =
        port.is_none_or(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if authority.is_empty()
        || !is_port_valid
        || rest.contains(['@', '?', '#'])
        || !rest.bytes().all(|byte| byte.is_ascii_graphic())
    {
        return Err(BucketError::new(
            "the S3 endpoint is not a URL such as https://s3.example.com: correct AWS_ENDPOINT_URL or backup.s3_endpoint",
        ));
    }
    if is_http && !allow_http {
        let advice = "use https, or set AWS_ALLOW_HTTP=true or backup.s3_allow_http = true";
        return Err(BucketError::new(format!(
            "the endpoint for S3, {endpoint}, does not encrypt the connection: {advice}"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validation_error(settings: &S3Settings, variables: &[(&str, &str)]) -> Option<String> {
        let keys = [
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "hidden"),
        ];
        let environment = |name: &str| {
            variables
                .iter()
                .chain(&keys)
                .find(|(key, _)| *key == name)
                .map(|(_, value)| (*value).to_owned())
        };
        settings
            .builder(&environment)
            .err()
            .map(|error| error.to_string())
    }

    #[test]
    fn plain_http_requires_opt_in() {
        let mut settings = S3Settings {
            endpoint: Some("http://127.0.0.1:9000".to_owned()),
            ..S3Settings::default()
        };
        assert!(
            validation_error(&settings, &[])
                .unwrap()
                .contains("does not encrypt")
        );
        assert_eq!(
            validation_error(&settings, &[("AWS_ALLOW_HTTP", "true")]),
            None
        );
        settings.allow_http = true;
        assert_eq!(validation_error(&settings, &[]), None);
    }

    #[test]
    fn region_and_endpoint_are_checked() {
        let defaults = S3Settings::default();
        assert!(
            validation_error(&defaults, &[])
                .unwrap()
                .contains("AWS_REGION")
        );
        assert_eq!(
            validation_error(&defaults, &[("AWS_REGION", "eu-central-1\n")]),
            None
        );
        assert!(
            validation_error(&defaults, &[("AWS_REGION", "eu\ncentral")])
                .unwrap()
                .contains("hyphens")
        );
        for valid in [
            "https://s3.example.com",
            "https://minio:9000/path",
            "https://[::1]:9000",
            "https://[::1]",
        ] {
            assert_eq!(
                validation_error(&defaults, &[("AWS_ENDPOINT_URL", valid)]),
                None,
                "{valid}"
            );
        }
        for invalid in [
            "s3.example.com",
            "https://",
            "https://:9000",
            "https://minio:90000",
            "https://a b",
            "https://user:hidden@s3.example.com",
        ] {
            let message = validation_error(&defaults, &[("AWS_ENDPOINT_URL", invalid)]).unwrap();
            assert!(
                message.contains("is not a URL") && !message.contains("hidden"),
                "{message}"
            );
        }
    }
}
