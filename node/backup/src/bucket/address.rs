//! Addresses such as `s3://bucket/prefix/name`.

use super::BucketError;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

const SCHEME: &str = "s3://";
/// The maximum key length that S3 accepts.
const KEY_MAX_BYTES: usize = 1_024;

/// Whether `path` starts with `s3://`.
pub fn is_s3(path: &Path) -> bool {
    path.to_str().is_some_and(|text| text.starts_with(SCHEME))
}

/// A bucket name and an object key or key prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct S3Address {
    pub bucket: String,
    /// The key without leading or trailing slashes, or empty for the whole bucket.
    pub key: String,
}

impl S3Address {
    /// Parses the address of an object.
    pub fn parse_object(path: &Path) -> Result<Self, BucketError> {
        let address: Self = path.to_str().unwrap_or_default().parse()?;
        if address.key.is_empty() {
            return Err(BucketError::new(format!(
                "{address} names no object: add its name, as in {address}/curfew.backup"
            )));
        }
        Ok(address)
    }
}

impl FromStr for S3Address {
    type Err = BucketError;

    fn from_str(text: &str) -> Result<Self, BucketError> {
        // Don't echo an address containing `@`, because it may include credentials.
        let subject = if text.contains('@') {
            "this".to_owned()
        } else {
            format!("{text:?}")
        };
        let invalid = |reason: &str| {
            BucketError::new(format!(
                "{subject} is no address such as s3://bucket/prefix: {reason}"
            ))
        };
        let rest = text
            .strip_prefix(SCHEME)
            .ok_or_else(|| invalid("it must begin with s3://"))?;
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
        if !(3..=63).contains(&bucket.len())
            || !bucket.bytes().all(is_allowed)
            || bucket.contains("..")
        {
            return Err(invalid(
                "the name of a bucket has 3 to 63 lower-case letters, digits, hyphens and dots",
            ));
        }
        let key = key.strip_suffix('/').unwrap_or(key);
        let is_valid_segment =
            |segment: &str| !segment.is_empty() && segment != "." && segment != "..";
        if key.len() > KEY_MAX_BYTES
            || key.chars().any(char::is_control)
            || !(key.is_empty() || key.split('/').all(is_valid_segment))
        {
            return Err(invalid(
                "the key has an empty part, a control character or more than 1024 bytes",
            ));
        }
        Ok(Self {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
        })
    }
}

impl fmt::Display for S3Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.key.is_empty() { "" } else { "/" };
        write!(f, "{SCHEME}{}{separator}{}", self.bucket, self.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_bucket_and_key() {
        let address: S3Address = "s3://backups/curfew/daily/".parse().unwrap();
        assert_eq!(
            (address.bucket.as_str(), address.key.as_str()),
            ("backups", "curfew/daily")
        );
        assert!(
            S3Address::parse_object(Path::new("s3://backups/"))
                .unwrap_err()
                .to_string()
                .contains("names no object")
        );
        for invalid in [
            "",
            "backups/x",
            "s3://",
            "s3://ab/x",
            "s3://Backups/x",
            "s3://key:secret@host/x",
            "s3://backups//x",
            "s3://backups/../x",
        ] {
            assert!(invalid.parse::<S3Address>().is_err(), "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "(s3://)?.*") {
            if let Ok(address) = text.parse::<S3Address>() {
                prop_assert_eq!(address.to_string().parse::<S3Address>().unwrap(), address);
            }
        }
    }
}
