//! What the routes that act on many sessions share: the selector, and the headers that keep a request
//! from overtaking them.

pub(crate) mod change;

use super::validation;
use crate::request::call::Call;
use actix_web::http::header::HeaderName;
use aws_lc_rs::digest::{SHA256, digest};
use curfew_model::command::RequestGuard;
use curfew_model::domain::{Position, SessionId, SessionLimits, check_tag};
use curfew_service::error::{Kind, Problem};
use curfew_service::sessions::selection::SessionQuery;

static REQUEST: HeaderName = HeaderName::from_static("curfew-request");
static AFTER: HeaderName = HeaderName::from_static("curfew-after");
const REQUEST_ID_MAX_BYTES: usize = 128;

/// Reads `Curfew-Request` and `Curfew-After`.
pub(super) fn request_guard(call: &Call) -> Result<Option<RequestGuard>, Problem> {
    let malformed = |detail| Problem::new(Kind::InvalidRequest, detail);
    let Some(id) = call.header(&REQUEST)? else {
        return Ok(None);
    };
    if !(1..=REQUEST_ID_MAX_BYTES).contains(&id.len()) || !id.bytes().all(|b| b.is_ascii_graphic())
    {
        return Err(malformed(
            "Curfew-Request must be 1 to 128 visible ASCII characters",
        ));
    }
    let after = (call.header(&AFTER)?.map(str::parse::<Position>).transpose())
        .map_err(|_| malformed("Curfew-After must be the position from superseded_by"))?;
    // Another cluster's position says nothing about this log.
    let after = after.filter(|after| Some(after.cluster) == call.shared.cluster.cluster_id());
    let hash = digest(&SHA256, id.as_bytes());
    Ok(Some(RequestGuard {
        id: *hash.as_ref().first_chunk().expect("a hash has 32 bytes"),
        after: after.map_or(0, |after| after.index),
    }))
}

pub(super) fn validate_query(mut query: SessionQuery) -> Result<SessionQuery, Problem> {
    if query.user_id.is_none() && query.tag.is_none() && query.provider.is_none() {
        return Err(Problem::invalid_field(
            "send at least one of user_id, tag, and provider",
        ));
    }
    if query.all_applications && query.application.is_some() {
        return Err(Problem::invalid_field(
            "all_applications is not allowed with application",
        ));
    }
    if query.application.as_deref() == Some("") {
        return Err(Problem::invalid_field("application must not be empty"));
    }
    (query.tag.as_deref().map_or(Ok(()), check_tag))
        .map_err(|error| Problem::invalid_field(error.to_string()))?;
    query.user_id = (query.user_id.map(validation::validate_user_id)).transpose()?;
    Ok(query)
}

pub(super) fn parse_exception(id: Option<&str>) -> Result<Option<SessionId>, Problem> {
    (id.map(str::parse).transpose())
        .map_err(|error| Problem::invalid_field(format!("except_session_id: {error}")))
}

/// Returns the bytes that identify a selector in the request log, which records only their keyed hash.
pub(super) fn log_subject(query: &SessionQuery) -> &[u8] {
    let mut names = [&query.user_id, &query.tag, &query.provider]
        .into_iter()
        .flatten();
    names.next().map_or(&[], String::as_bytes)
}

pub(super) fn validate_limits(
    idle_timeout_seconds: Option<u64>,
    max_age_seconds: Option<u64>,
) -> Result<SessionLimits, Problem> {
    let validate = |field, seconds| validation::validate_lifetime(field, seconds, None);
    Ok(SessionLimits {
        idle_timeout_ms: validate("idle_timeout_seconds", idle_timeout_seconds)?,
        max_age_ms: validate("max_age_seconds", max_age_seconds)?,
    })
}
