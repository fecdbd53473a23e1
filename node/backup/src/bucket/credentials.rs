//! Gets S3 credentials from a file, the environment, or the platform's identity.

use super::BucketError;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::{RetryConfig, StaticCredentialProvider};
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

const KEY_ID_VAR: &str = "AWS_ACCESS_KEY_ID";
const SECRET_VAR: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN_VAR: &str = "AWS_SESSION_TOKEN";
const PROFILE_VAR: &str = "AWS_PROFILE";
pub(super) const FILE_VAR: &str = "AWS_SHARED_CREDENTIALS_FILE";
const FILE_MAX_BYTES: u64 = 1 << 20;

const IDENTITY_RETRIES_MAX: usize = 2;
/// The variables with which a platform offers its identity.
const IDENTITY_VARS: [(&str, AmazonS3ConfigKey); 8] = {
    use AmazonS3ConfigKey as Key;
    [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
        ("AWS_ROLE_ARN", Key::RoleArn),
        ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
        ("AWS_ENDPOINT_URL_STS", Key::StsEndpoint),
        (
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            Key::ContainerCredentialsRelativeUri,
        ),
        (
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            Key::ContainerCredentialsFullUri,
        ),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            Key::ContainerAuthorizationTokenFile,
        ),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", Key::MetadataEndpoint),
    ]
};

/// Reads an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns the configured credentials, or otherwise the platform's identity, without sending a
/// request. The identity isn't shown to a provider other than Amazon unless a variable selects it.
pub(super) fn provider(
    file: Option<&Path>,
    environment: Environment<'_>,
    region: &str,
    is_amazon: bool,
) -> Result<AwsCredentialProvider, BucketError> {
    let is_set = |name| environment(name).is_some();
    let has_identity = is_amazon || IDENTITY_VARS.iter().any(|(name, _)| is_set(name));
    if file.is_some() || is_set(KEY_ID_VAR) || is_set(SECRET_VAR) || !has_identity {
        return Ok(Arc::new(StaticCredentialProvider::new(load(
            file,
            environment,
        )?)));
    }
    let mut builder = AmazonS3Builder::new()
        .with_region(region)
        .with_retry(RetryConfig {
            max_retries: IDENTITY_RETRIES_MAX,
            ..RetryConfig::default()
        });
    for (name, key) in IDENTITY_VARS {
        if let Some(value) = environment(name) {
            builder = builder.with_config(key, value.trim_end_matches('/'));
        }
    }
    // `object_store` exposes its providers only through a client.
    let client = builder.with_bucket_name("unused").build();
    Ok(client
        .map_err(|error| identity_error(&error))?
        .credentials()
        .clone())
}

pub(super) fn identity_error(error: &object_store::Error) -> BucketError {
    BucketError::new(format!(
        "there are no credentials for S3: give this machine a role, or set {KEY_ID_VAR} and {SECRET_VAR}. {error}"
    ))
}

/// Loads the credentials from `file` if it is given, and otherwise from the environment.
fn load(file: Option<&Path>, environment: Environment<'_>) -> Result<AwsCredential, BucketError> {
    let credential = load_unchecked(file, environment)?;
    // These values must be valid in HTTP headers.
    if [Some(&credential.key_id), credential.token.as_ref()]
        .into_iter()
        .flatten()
        .any(|value| !value.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        return Err(BucketError::new(format!(
            "{KEY_ID_VAR} and {TOKEN_VAR} for S3 must be visible ASCII without blanks"
        )));
    }
    Ok(credential)
}

fn load_unchecked(
    file: Option<&Path>,
    environment: Environment<'_>,
) -> Result<AwsCredential, BucketError> {
    if let Some(path) = file {
        return read_profile(
            path,
            &environment(PROFILE_VAR).unwrap_or_else(|| "default".to_owned()),
        );
    }
    let [key_id, secret_key] = [KEY_ID_VAR, SECRET_VAR]
        .map(|name| environment(name).filter(|value| !value.trim().is_empty()));
    let missing = match (key_id, secret_key) {
        (Some(key_id), Some(secret_key)) => {
            return Ok(AwsCredential {
                key_id,
                secret_key,
                token: environment(TOKEN_VAR),
            });
        }
        (Some(_), None) => SECRET_VAR.to_owned(),
        (None, Some(_)) => KEY_ID_VAR.to_owned(),
        (None, None) => format!("{KEY_ID_VAR} and {SECRET_VAR}"),
    };
    Err(BucketError::new(format!(
        "there are no credentials for S3: set {missing}, or name a file with credentials in {FILE_VAR}"
    )))
}

/// Reads a profile from a file in the format of `~/.aws/credentials`.
fn read_profile(path: &Path, profile: &str) -> Result<AwsCredential, BucketError> {
    let file_error = |reason: &str| {
        BucketError::new(format!(
            "the credentials for S3 in {} cannot be used: {reason}",
            path.display()
        ))
    };
    let mut text = String::new();
    let file = std::fs::File::open(path).map_err(|error| file_error(&error.to_string()))?;
    file.take(FILE_MAX_BYTES)
        .read_to_string(&mut text)
        .map_err(|error| file_error(&error.to_string()))?;
    let header = format!("[{profile}]");
    let section = || {
        text.lines()
            .map(str::trim)
            .skip_while(|line| *line != header)
            .skip(1)
            .take_while(|line| !line.starts_with('['))
    };
    let value = |name: &str| {
        let pairs = section().filter_map(|line| line.split_once('='));
        pairs
            .map(|(key, value)| (key.trim(), value.trim()))
            .find(|(key, value)| *key == name && !value.is_empty())
            .map(|(_, value)| value.to_owned())
    };
    let required =
        |name: &str| value(name).ok_or_else(|| file_error(&format!("{header} has no {name}")));
    Ok(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: value("aws_session_token"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_with_env(
        variables: &[(&str, &str)],
        file: Option<&Path>,
    ) -> Result<[String; 2], String> {
        let environment = |name: &str| {
            variables
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| (*value).to_owned())
        };
        load(file, &environment)
            .map(|credential| [credential.key_id, credential.secret_key])
            .map_err(|error| error.to_string())
    }

    #[test]
    fn error_lists_only_missing_variables() {
        let key_id = (KEY_ID_VAR, "id");
        let secret = (SECRET_VAR, "hidden");
        assert_eq!(
            load_with_env(&[key_id, secret], None).unwrap(),
            ["id", "hidden"]
        );
        for (variables, missing, present) in [
            (
                vec![],
                "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
                "-",
            ),
            (vec![key_id], SECRET_VAR, KEY_ID_VAR),
            (vec![secret, (KEY_ID_VAR, "")], KEY_ID_VAR, SECRET_VAR),
        ] {
            let message = load_with_env(&variables, None).unwrap_err();
            assert!(
                message.contains(missing)
                    && !message.contains(present)
                    && !message.contains("hidden"),
                "{message}"
            );
        }
    }

    #[test]
    fn reads_selected_profile_from_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        let text = "[default]\naws_access_key_id = one\naws_secret_access_key=first\n\n[backup]\naws_access_key_id = two\n";
        std::fs::write(&path, text).unwrap();
        assert_eq!(load_with_env(&[], Some(&path)).unwrap(), ["one", "first"]);
        let message = load_with_env(&[(PROFILE_VAR, "backup")], Some(&path)).unwrap_err();
        assert!(
            message.contains("[backup] has no aws_secret_access_key"),
            "{message}"
        );
        assert!(
            load_with_env(&[], Some(&dir.path().join("missing")))
                .unwrap_err()
                .contains("missing")
        );
    }
}
