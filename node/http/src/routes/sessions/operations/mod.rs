//! What the routes that act on many sessions share, such as the headers that keep a request from
//! overtaking them.

pub(crate) mod change;

use crate::request::call::Call;
use actix_web::http::header::HeaderName;
use aws_lc_rs::digest::{SHA256, digest};
use curfew_model::command::RequestGuard;
use curfew_model::domain::{Position, SessionLimits, Timestamp};
use curfew_service::error::{Kind, Problem};
use curfew_service::sessions::fields;
use curfew_service::sessions::selector::Criteria;

static REQUEST: HeaderName = HeaderName::from_static("curfew-request");
static AFTER: HeaderName = HeaderName::from_static("curfew-after");
static STARTED: HeaderName = HeaderName::from_static("curfew-started");
const REQUEST_ID_MAX_BYTES: usize = 128;

/// Reads `Curfew-Request`, `Curfew-After`, and `Curfew-Started`.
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
    let started_ms = (call.header(&STARTED)?.map(str::parse).transpose())
        .map_err(|_| malformed("Curfew-Started must be a whole number of milliseconds"))?;
    let started_at = (started_ms.map(Timestamp))
        .filter(|_| call.service().state().includes_overlapping_changes());
    let hash = digest(&SHA256, id.as_bytes());
    Ok(Some(RequestGuard {
        id: *hash.as_ref().first_chunk().expect("a hash has 32 bytes"),
        after: after.map_or(0, |after| after.index),
        started_at,
    }))
}

/// Returns the bytes that identify a selector in the request log, which records only their keyed hash.
pub(super) fn log_subject(criteria: &Criteria) -> &[u8] {
    let mut names = [&criteria.user_id, &criteria.tag, &criteria.provider]
        .into_iter()
        .flatten();
    names.next().map_or(&[], String::as_bytes)
}

pub(super) fn validate_limits(
    idle_timeout_seconds: Option<u64>,
    max_age_seconds: Option<u64>,
) -> Result<SessionLimits, Problem> {
    let validate = |field, seconds| fields::validate_lifetime(field, seconds, None);
    Ok(SessionLimits {
        idle_timeout_ms: validate("idle_timeout_seconds", idle_timeout_seconds)?,
        max_age_ms: validate("max_age_seconds", max_age_seconds)?,
    })
}
