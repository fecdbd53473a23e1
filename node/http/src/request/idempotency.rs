//! `Idempotency-Key` support: a retried write receives the original response (G7) from any node.
//!
//! [`write`](super::handler::write) implements this for every route. A route builds its response
//! from what was written, so the first request and a retry produce the same response.
//!
//! A new write does not check with a quorum before it is proposed. Changes outside the replicated
//! state are the exception, because `apply` cannot detect that they are retries. If this node
//! already knows about the write, it replays the response after a barrier, because the response
//! includes the session's current status. If the route rejects the request, this node looks for a
//! recorded write after a barrier, because the first request may have caused the rejection.
//!
//! `state/src/apply/deduplication.rs` stores the results.

use super::call::Call;
use crate::format::header::single_header;
use actix_web::HttpResponse;
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use aws_lc_rs::digest::{Context, SHA256};
use curfew_model::domain::Idempotency;
use curfew_service::error::{Kind, Problem};
use curfew_service::write::AppliedWrite;

pub(crate) static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The response header that marks a replay.
const REPLAYED_HEADER: &str = "idempotency-replayed";
const KEY_MAX_BYTES: usize = 255;
/// The domain separation prefix for idempotency hashes.
const LABEL: &[u8] = b"curfew idempotency v1";

impl Call {
    /// Reads the `Idempotency-Key`, if any. Called for every write, including reads that turn out
    /// to need a write.
    pub(crate) async fn read_idempotency_key(&mut self) -> Result<(), Problem> {
        let Some(key) = parse_key(self.request.headers())?.map(str::to_owned) else {
            return Ok(());
        };
        let body = self.bytes().await?;
        let method = self.request.method.as_str();
        let path = self.request.uri.path();
        let query = self.request.uri.query().unwrap_or_default();
        let identity = WriteIdentity {
            caller: self.caller.identity(),
            method,
            path,
            key: &key,
            query,
            body: &body,
        };
        self.idempotency = Some(Box::new(identity.digest()));
        Ok(())
    }
}

/// Looks up the write recorded under the request's `Idempotency-Key` before the request runs.
/// Changes outside the replicated state always check with a quorum, because `apply` can't detect
/// their retries.
pub(crate) async fn find_recorded_write(call: &Call) -> Result<Option<AppliedWrite>, Problem> {
    let Some(idempotency) = &call.idempotency else {
        return Ok(None);
    };
    let is_recorded_locally = || {
        call.shared
            .cluster
            .view()
            .read()
            .check_idempotency(idempotency, call.shared.cluster.now())
            .is_some()
    };
    if !call.changes_cluster() && !is_recorded_locally() {
        return Ok(None);
    }
    // The response contains the current session and possibly a secret, so catch up first. This also
    // revalidates the API key.
    call.service().catch_up().await?;
    call.service().find_previous_write()
}

pub(crate) fn mark_replayed(response: &mut HttpResponse) {
    response.headers_mut().insert(
        HeaderName::from_static(REPLAYED_HEADER),
        HeaderValue::from_static("true"),
    );
}

/// Returns whether an earlier request with the same `Idempotency-Key` may have caused `problem`.
pub(crate) fn may_be_retry(call: &Call, problem: &Problem) -> bool {
    call.idempotency.is_some() && may_result_from_earlier_attempt(problem.kind())
}

/// Excludes errors in the request itself, because an earlier attempt would have failed too.
fn may_result_from_earlier_attempt(kind: Kind) -> bool {
    let request_errors = [
        Kind::InvalidRequest,
        Kind::InvalidJson,
        Kind::UnknownField,
        Kind::CredentialInQuery,
        Kind::InsufficientScope,
        Kind::BodyTimeout,
        Kind::BodyTooLarge,
        Kind::UnsupportedMediaType,
    ];
    kind == Kind::OutcomeUnknown || (kind.status() < 500 && !request_errors.contains(&kind))
}

/// Parses the optional `Idempotency-Key`, which must be 1 to 255 visible ASCII characters. The IETF
/// draft defines a structured field, so surrounding quotes are stripped, and a quoted key may
/// contain spaces.
pub(crate) fn parse_key(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let Some(header) = single_header(headers, &IDEMPOTENCY_KEY)? else {
        return Ok(None);
    };
    let quoted = header
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let key = quoted.unwrap_or(header);
    let is_allowed = |byte: u8| byte.is_ascii_graphic() || (byte == b' ' && quoted.is_some());
    let well_formed = (1..=KEY_MAX_BYTES).contains(&key.len()) && key.bytes().all(is_allowed);
    let malformed = || {
        Problem::new(
            Kind::InvalidRequest,
            format!(
                "Idempotency-Key must be 1 to {KEY_MAX_BYTES} visible ASCII characters, in quotes if it contains spaces"
            ),
        )
    };
    if well_formed {
        Ok(Some(key))
    } else {
        Err(malformed())
    }
}

/// A write is identified by its caller, method, path, and key. A retry must also have the same
/// query and body.
pub(crate) struct WriteIdentity<'a> {
    /// The ID of the caller's API key.
    pub(crate) caller: &'a [u8],
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
    pub(crate) key: &'a str,
    pub(crate) query: &'a str,
    pub(crate) body: &'a [u8],
}

impl WriteIdentity<'_> {
    /// Computes the hashes that are stored in the log entry.
    pub(crate) fn digest(&self) -> Idempotency {
        let scope = hash(&[
            self.caller,
            self.method.as_bytes(),
            self.path.as_bytes(),
            self.key.as_bytes(),
        ]);
        Idempotency {
            scope,
            body: hash(&[self.query.as_bytes(), self.body]),
            sealed: None,
            application: String::new(),
        }
    }
}

/// Hashes the parts with SHA-256. Length prefixes make the encoding unambiguous.
fn hash(parts: &[&[u8]]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    context.update(LABEL);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    context
        .finish()
        .as_ref()
        .try_into()
        .expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    fn headers(values: &[&str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(
                IDEMPOTENCY_KEY.clone(),
                HeaderValue::from_str(value).expect("a header value"),
            );
        }
        headers
    }

    #[test]
    fn idempotency_key_is_unquoted_and_validated() {
        let longest = "k".repeat(KEY_MAX_BYTES);
        let quoted = format!("\"{longest}\"");
        for (header, expected) in [
            ("k", "k"),
            ("\"order 1\"", "order 1"),
            ("\"8e03978e-40d5\"", "8e03978e-40d5"),
            (&longest, &longest),
            (&quoted, &longest),
            ("a\"", "a\""),
            ("\"", "\""),
        ] {
            assert_eq!(
                parse_key(&headers(&[header])).expect("a key"),
                Some(expected)
            );
        }
        assert_eq!(parse_key(&headers(&[])).expect("no key"), None);
        for malformed in [
            vec![""],
            vec!["\"\""],
            vec!["a b"],
            vec!["a\tb"],
            vec!["a", "a"],
            vec![&*format!("{longest}k")],
        ] {
            assert_eq!(
                parse_key(&headers(&malformed))
                    .expect_err("malformed")
                    .kind(),
                Kind::InvalidRequest,
                "{malformed:?}"
            );
        }
    }

    #[test]
    fn every_request_field_affects_the_hash() {
        let base = || WriteIdentity {
            caller: b"root",
            method: "POST",
            path: "/v1/sessions",
            key: "k",
            query: "",
            body: b"{}",
        };
        let original = base().digest();
        assert_eq!(original, base().digest());
        for modified in [
            WriteIdentity {
                caller: b"app",
                ..base()
            },
            WriteIdentity {
                method: "DELETE",
                ..base()
            },
            WriteIdentity {
                path: "/v1/session",
                key: "sk",
                ..base()
            },
            WriteIdentity { key: "K", ..base() },
        ] {
            assert_ne!(modified.digest().scope, original.scope);
        }
        for modified in [
            WriteIdentity {
                body: b"{ }",
                ..base()
            },
            WriteIdentity {
                query: "a",
                ..base()
            },
            WriteIdentity {
                query: "{",
                body: b"}",
                ..base()
            },
        ] {
            let modified = modified.digest();
            assert!(modified.scope == original.scope && modified.body != original.body);
        }
    }

    #[test]
    fn recognizes_errors_that_an_earlier_attempt_can_cause() {
        for kind in [
            Kind::SessionEnded,
            Kind::UnknownSession,
            Kind::VersionMismatch,
            Kind::AbovePolicyCap,
            Kind::SessionLimit,
            Kind::OutcomeUnknown,
        ] {
            assert!(may_result_from_earlier_attempt(kind), "{kind:?}");
        }
        for kind in [
            Kind::InvalidJson,
            Kind::InsufficientScope,
            Kind::NoLeader,
            Kind::Internal,
        ] {
            assert!(!may_result_from_earlier_attempt(kind), "{kind:?}");
        }
    }
}
