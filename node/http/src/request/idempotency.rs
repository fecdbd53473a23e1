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

use super::call::Call;
use crate::format::header::one_header;
use actix_web::HttpResponse;
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use aws_lc_rs::digest::{Context, SHA256};
use curfew_model::domain::Idempotency;
use curfew_service::error::{Kind, Problem};
use curfew_service::write::AppliedWrite;

pub(crate) static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The response header that marks a replay.
const REPLAYED: &str = "idempotency-replayed";
const KEY_MAX_BYTES: usize = 255;
/// The domain separation prefix for idempotency hashes.
const LABEL: &[u8] = b"curfew idempotency v1";

impl Call {
    /// Reads the `Idempotency-Key`, if any. Called for every write, including reads that turn out
    /// to need a write.
    ///
    /// # Errors
    /// Fails if the header is malformed or the body can't be read.
    pub(crate) async fn take_key(&mut self) -> Result<(), Problem> {
        let Some(key) = key(self.request.headers())?.map(str::to_owned) else {
            return Ok(());
        };
        let body = self.bytes().await?;
        let (method, path, query) = (
            self.request.method().as_str(),
            self.request.uri().path(),
            self.request.uri().query().unwrap_or_default(),
        );
        let named = Named {
            caller: self.caller.identity(),
            method,
            path,
            key: &key,
            query,
            body: &body,
        };
        self.name = Some(named.hashed());
        Ok(())
    }
}

/// Looks up the write recorded under the request's `Idempotency-Key` before the request runs.
/// Changes outside the replicated state always check with a quorum, because `apply` can't detect
/// their retries.
///
/// # Errors
/// Fails if the write can't be replayed or no quorum responds.
pub(crate) async fn known_before(call: &Call) -> Result<Option<AppliedWrite>, Problem> {
    let Some(name) = &call.name else {
        return Ok(None);
    };
    let known_here = || {
        call.shared
            .cluster
            .view()
            .read()
            .done_before(name, call.shared.cluster.now())
            .is_some()
    };
    if !call.changes_cluster() && !known_here() {
        return Ok(None);
    }
    // The response contains the current session and possibly a secret, so catch up first. This also
    // revalidates the API key.
    call.service().catch_up().await?;
    call.service().done_before()
}

pub(crate) fn mark(response: &mut HttpResponse) {
    response.headers_mut().insert(
        HeaderName::from_static(REPLAYED),
        HeaderValue::from_static("true"),
    );
}

/// Returns whether an earlier request with the same `Idempotency-Key` may have caused `problem`.
pub(crate) fn may_be_repeated(call: &Call, problem: &Problem) -> bool {
    call.name.is_some() && may_be_of_a_repetition(problem.kind())
}

/// Excludes errors in the request itself, because an earlier attempt would have failed too.
fn may_be_of_a_repetition(kind: Kind) -> bool {
    let of_the_request = [
        Kind::InvalidRequest,
        Kind::InvalidJson,
        Kind::UnknownField,
        Kind::CredentialInQuery,
        Kind::InsufficientScope,
        Kind::BodyTimeout,
        Kind::BodyTooLarge,
        Kind::UnsupportedMediaType,
    ];
    kind == Kind::OutcomeUnknown || (kind.status() < 500 && !of_the_request.contains(&kind))
}

/// Parses the optional `Idempotency-Key`, which must be 1 to 255 visible ASCII characters. The IETF
/// draft defines a structured field, so surrounding quotes are stripped, and a quoted key may
/// contain spaces.
///
/// # Errors
/// Fails if the header is repeated or malformed.
pub(crate) fn key(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let Some(sent) = one_header(headers, &IDEMPOTENCY_KEY)? else {
        return Ok(None);
    };
    let quoted = sent
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let key = quoted.unwrap_or(sent);
    let may_stand = |byte: u8| byte.is_ascii_graphic() || (byte == b' ' && quoted.is_some());
    let well_formed = (1..=KEY_MAX_BYTES).contains(&key.len()) && key.bytes().all(may_stand);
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
pub(crate) struct Named<'a> {
    /// The ID of the caller's API key.
    pub(crate) caller: &'a [u8],
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
    pub(crate) key: &'a str,
    pub(crate) query: &'a str,
    pub(crate) body: &'a [u8],
}

impl Named<'_> {
    /// Computes the hashes that are stored in the log entry.
    pub(crate) fn hashed(&self) -> Idempotency {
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
    fn idempotency_key_is_read_without_its_quotes() {
        let longest = "k".repeat(KEY_MAX_BYTES);
        let quoted = format!("\"{longest}\"");
        for (sent, key_is) in [
            ("k", "k"),
            ("\"order 1\"", "order 1"),
            ("\"8e03978e-40d5\"", "8e03978e-40d5"),
            (&longest, &longest),
            (&quoted, &longest),
            ("a\"", "a\""),
            ("\"", "\""),
        ] {
            assert_eq!(key(&headers(&[sent])).expect("a key"), Some(key_is));
        }
        assert_eq!(key(&headers(&[])).expect("no key"), None);
        for malformed in [
            vec![""],
            vec!["\"\""],
            vec!["a b"],
            vec!["a\tb"],
            vec!["a", "a"],
            vec![&*format!("{longest}k")],
        ] {
            assert_eq!(
                key(&headers(&malformed)).expect_err("malformed").kind(),
                Kind::InvalidRequest,
                "{malformed:?}"
            );
        }
    }

    #[test]
    fn every_part_of_a_write_changes_its_hash() {
        let named = || Named {
            caller: b"root",
            method: "POST",
            path: "/v1/sessions",
            key: "k",
            query: "",
            body: b"{}",
        };
        let first = named().hashed();
        assert_eq!(first, named().hashed());
        for other in [
            Named {
                caller: b"app",
                ..named()
            },
            Named {
                method: "DELETE",
                ..named()
            },
            Named {
                path: "/v1/session",
                key: "sk",
                ..named()
            },
            Named {
                key: "K",
                ..named()
            },
        ] {
            assert_ne!(other.hashed().scope, first.scope);
        }
        for other in [
            Named {
                body: b"{ }",
                ..named()
            },
            Named {
                query: "a",
                ..named()
            },
            Named {
                query: "{",
                body: b"}",
                ..named()
            },
        ] {
            let other = other.hashed();
            assert!(other.scope == first.scope && other.body != first.body);
        }
    }

    #[test]
    fn refusal_by_an_earlier_run_is_recognized() {
        for kind in [
            Kind::SessionEnded,
            Kind::UnknownSession,
            Kind::VersionMismatch,
            Kind::AbovePolicyCap,
            Kind::SessionLimit,
            Kind::OutcomeUnknown,
        ] {
            assert!(may_be_of_a_repetition(kind), "{kind:?}");
        }
        for kind in [
            Kind::InvalidJson,
            Kind::InsufficientScope,
            Kind::NoLeader,
            Kind::Internal,
        ] {
            assert!(!may_be_of_a_repetition(kind), "{kind:?}");
        }
    }
}
