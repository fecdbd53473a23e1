//! Loads S3 credentials from the environment or a file.

use super::BucketError;
use object_store::aws::AwsCredential;
use std::io::Read as _;
use std::path::Path;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const PROFILE: &str = "AWS_PROFILE";
pub(super) const FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
const FILE_MAX_BYTES: u64 = 1 << 20;

/// Reads an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Loads the credentials from `file` if it is given, and otherwise from the environment.
///
/// # Errors
/// The credentials are missing or incomplete.
pub(super) fn find(
    file: Option<&Path>,
    environment: Environment<'_>,
) -> Result<AwsCredential, BucketError> {
    let found = found(file, environment)?;
    // These values must be valid in HTTP headers.
    if [Some(&found.key_id), found.token.as_ref()]
        .into_iter()
        .flatten()
        .any(|value| !value.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        return Err(BucketError::new(format!(
            "{KEY_ID} and {TOKEN} for S3 must be visible ASCII without blanks"
        )));
    }
    Ok(found)
}

fn found(file: Option<&Path>, environment: Environment<'_>) -> Result<AwsCredential, BucketError> {
    if let Some(path) = file {
        return in_file(
            path,
            &environment(PROFILE).unwrap_or_else(|| "default".to_owned()),
        );
    }
    let [key_id, secret_key] =
        [KEY_ID, SECRET].map(|name| environment(name).filter(|value| !value.trim().is_empty()));
    let missing = match (key_id, secret_key) {
        (Some(key_id), Some(secret_key)) => {
            return Ok(AwsCredential {
                key_id,
                secret_key,
                token: environment(TOKEN),
            });
        }
        (Some(_), None) => SECRET.to_owned(),
        (None, Some(_)) => KEY_ID.to_owned(),
        (None, None) => format!("{KEY_ID} and {SECRET}"),
    };
    Err(BucketError::new(format!(
        "there are no credentials for S3: set {missing}, or name a file with credentials in {FILE}"
    )))
}

/// Reads a profile from a file in the format of `~/.aws/credentials`.
fn in_file(path: &Path, profile: &str) -> Result<AwsCredential, BucketError> {
    let unusable = |why: &str| {
        BucketError::new(format!(
            "the credentials for S3 in {} cannot be used: {why}",
            path.display()
        ))
    };
    let mut text = String::new();
    let file = std::fs::File::open(path).map_err(|error| unusable(&error.to_string()))?;
    file.take(FILE_MAX_BYTES)
        .read_to_string(&mut text)
        .map_err(|error| unusable(&error.to_string()))?;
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
        |name: &str| value(name).ok_or_else(|| unusable(&format!("{header} has no {name}")));
    Ok(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: value("aws_session_token"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(variables: &[(&str, &str)], file: Option<&Path>) -> Result<[String; 2], String> {
        let environment = |name: &str| {
            variables
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, value)| (*value).to_owned())
        };
        find(file, &environment)
            .map(|found| [found.key_id, found.secret_key])
            .map_err(|error| error.to_string())
    }

    #[test]
    fn error_names_missing_variables_only() {
        let (key_id, secret) = ((KEY_ID, "id"), (SECRET, "hidden"));
        assert_eq!(found(&[key_id, secret], None).unwrap(), ["id", "hidden"]);
        for (variables, missing, there) in [
            (
                vec![],
                "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
                "-",
            ),
            (vec![key_id], SECRET, KEY_ID),
            (vec![secret, (KEY_ID, "")], KEY_ID, SECRET),
        ] {
            let said = found(&variables, None).unwrap_err();
            assert!(
                said.contains(missing) && !said.contains(there) && !said.contains("hidden"),
                "{said}"
            );
        }
    }

    #[test]
    fn file_has_a_profile() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        let text = "[default]\naws_access_key_id = one\naws_secret_access_key=first\n\n[backup]\naws_access_key_id = two\n";
        std::fs::write(&path, text).unwrap();
        assert_eq!(found(&[], Some(&path)).unwrap(), ["one", "first"]);
        let said = found(&[(PROFILE, "backup")], Some(&path)).unwrap_err();
        assert!(
            said.contains("[backup] has no aws_secret_access_key"),
            "{said}"
        );
        assert!(
            found(&[], Some(&dir.path().join("missing")))
                .unwrap_err()
                .contains("missing")
        );
    }
}
