//! Turns a failed storage request into a readable message.

use super::{BucketError, S3Address};
use object_store::Error::{self, NotFound, PermissionDenied, Unauthenticated};

/// Converts a request error, explaining its cause if known.
pub(super) fn to_bucket_error(address: &S3Address, error: &Error) -> BucketError {
    let text = error.to_string();
    let code = parse_error_code(&text);
    let code_suffix = code.map(|code| format!(" ({code})")).unwrap_or_default();
    let kind = match error {
        NotFound { .. } => std::io::ErrorKind::NotFound,
        _ if has_status(&text, "507") || code.is_some_and(|code| code.contains("Quota")) => {
            std::io::ErrorKind::StorageFull
        }
        _ => std::io::ErrorKind::Other,
    };
    let message = match (code, error) {
        (Some("RequestTimeTooSkewed" | "RequestExpired"), _) => {
            format!(
                "{address} refuses the time of this machine: set its clock, for example with chrony{code_suffix}"
            )
        }
        (Some("ExpiredToken"), _) => {
            format!("the credentials for {address} have expired: replace them{code_suffix}")
        }
        (Some("InvalidObjectState"), _) => {
            format!(
                "{address} is archived: restore it to a storage class that can be read{code_suffix}"
            )
        }
        (_, NotFound { .. }) => format!(
            "{address} does not exist: check its name, and whether the bucket exists{code_suffix}"
        ),
        (_, error) if is_denied(error, &text) => {
            format!("the credentials do not give access to {address}: check them{code_suffix}")
        }
        _ if let Some(cause) = find_io_error(error) => {
            format!("{address} cannot be reached: {cause}")
        }
        // Strip the response body, which may echo the signed request.
        _ => {
            let text = text
                .split('<')
                .next()
                .unwrap_or_default()
                .trim_end_matches([' ', ':', '\n']);
            format!("{address} cannot be used: {text}{code_suffix}")
        }
    };
    BucketError::with_kind(kind, message)
}

/// Finds the underlying I/O error, which `object_store` omits from its message.
fn find_io_error(error: &Error) -> Option<&std::io::Error> {
    std::iter::successors(std::error::Error::source(error), |source| source.source())
        .find_map(|source| source.downcast_ref())
}

/// Whether the provider rejected the request, in which case the response body may give the reason.
pub(super) fn is_rejection(error: &Error) -> bool {
    let text = error.to_string();
    is_denied(error, &text) || has_status(&text, "400")
}

fn is_denied(error: &Error, text: &str) -> bool {
    matches!(error, PermissionDenied { .. } | Unauthenticated { .. })
        || ["401", "403"].iter().any(|status| has_status(text, status))
}

fn has_status(text: &str, status: &str) -> bool {
    text.contains(&format!("status code: {status}"))
}

/// Extracts an S3 error code, such as `AccessDenied`.
fn parse_error_code(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("<Code>")?;
    let (code, _) = rest.split_once("</Code>")?;
    (code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric())).then_some(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_message(status: &str, body: &str) -> String {
        let source = format!(
            "Error performing GET https://s3.example.com/b in 2ms - Server returned non-2xx status code: {status}: {body}"
        );
        let error = match status {
            "403 Forbidden" => PermissionDenied {
                path: "b".to_owned(),
                source: source.into(),
            },
            _ => Error::Generic {
                store: "S3",
                source: source.into(),
            },
        };
        to_bucket_error(&"s3://backups/b".parse().unwrap(), &error).to_string()
    }

    #[test]
    fn error_message_explains_cause() {
        let body = |code: &str| {
            format!(
                "<?xml version=\"1.0\"?>\n<Error><Code>{code}</Code><StringToSign>hidden</StringToSign></Error>"
            )
        };
        for (status, code, cause) in [
            ("403 Forbidden", "RequestTimeTooSkewed", "set its clock"),
            (
                "403 Forbidden",
                "SignatureDoesNotMatch",
                "the credentials do not give access",
            ),
            ("403 Forbidden", "InvalidObjectState", "is archived"),
            ("400 Bad Request", "ExpiredToken", "have expired"),
            (
                "501 Not Implemented",
                "NotImplemented",
                "status code: 501 Not Implemented",
            ),
        ] {
            let message = error_message(status, &body(code));
            assert!(
                message.contains(cause)
                    && message.contains(&format!("({code})"))
                    && !message.contains("hidden"),
                "{message}"
            );
        }
        assert!(error_message("403 Forbidden", "").ends_with("s3://backups/b: check them"));
    }
}
