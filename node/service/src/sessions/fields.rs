//! Validates a session's attributes, claims, tags, factors, and lifetimes.

use crate::error::{Kind, Problem};
use crate::json::{self, DateTime};
use curfew_crypto::tokens;
use curfew_model::domain::{
    CLAIMS_MAX_BYTES, Factor, METHOD_MAX_CHARS, TAGS_MAX, Timestamp, check_tag, is_valid_method,
};
use curfew_state::FACTORS_MAX;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Maximum size of a session's attributes as canonical JSON.
pub(crate) const ATTRIBUTES_MAX_BYTES: usize = 4096;
/// Maximum nesting depth of attributes and claims.
pub const OBJECT_DEPTH_MAX: usize = 16;
/// How far in the future a factor's timestamp may be, to allow for application clock skew.
const FACTOR_SKEW_MAX_MS: u64 = 60_000;

/// A factor with which the user has authenticated.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FactorRequest {
    /// The method, such as `pwd` or `otp`.
    #[schemars(length(min = 1, max = METHOD_MAX_CHARS))]
    pub method: String,
    /// When your application verified the factor. The default is now.
    pub at: Option<DateTime>,
}

pub fn policy_cap_error(field: &str, cap_ms: u64) -> Problem {
    Problem::new(
        Kind::AbovePolicyCap,
        format!(
            "{field} may be at most {}, the policy's limit",
            cap_ms / 1000
        ),
    )
}

/// Validates attributes and returns them as canonical JSON.
pub fn validate_attributes(fields: &Map<String, Value>) -> Result<String, Problem> {
    validate_object(
        "attributes",
        fields,
        ATTRIBUTES_MAX_BYTES,
        Kind::AttributesTooLarge,
    )
}

/// Validates claims and returns them as canonical JSON.
pub fn validate_claims(fields: &Map<String, Value>) -> Result<String, Problem> {
    if let Some(reserved) = fields
        .keys()
        .find(|name| tokens::RESERVED_CLAIMS.contains(&name.as_str()))
    {
        return Err(reserved_claim_error(reserved));
    }
    validate_object("claims", fields, CLAIMS_MAX_BYTES, Kind::ClaimsTooLarge)
}

/// Standard claims that Curfew neither sets nor supports.
const UNSUPPORTED_CLAIMS: [&str; 7] =
    ["azp", "cnf", "events", "may_act", "nbf", "status", "sub_id"];

fn reserved_claim_error(name: &str) -> Problem {
    let reason = match name {
        "act" => {
            "it identifies who is impersonating the user; start the session with actor instead"
        }
        name if UNSUPPORTED_CLAIMS.contains(&name) => {
            "services would interpret it as a standard JWT claim; use another name"
        }
        _ => "Curfew sets this claim; use another name",
    };
    Problem::invalid_field(format!("claims.{name} is reserved: {reason}"))
}

fn validate_object(
    name: &str,
    fields: &Map<String, Value>,
    max_bytes: usize,
    too_large: Kind,
) -> Result<String, Problem> {
    if json::object_depth(fields) > OBJECT_DEPTH_MAX {
        return Err(Problem::new(
            too_large,
            format!("{name} may be nested at most {OBJECT_DEPTH_MAX} levels deep"),
        ));
    }
    let text = json::to_canonical_string(fields);
    if text.len() > max_bytes {
        return Err(Problem::new(
            too_large,
            format!(
                "{name} may have at most {max_bytes} bytes as JSON, not {}",
                text.len()
            ),
        ));
    }
    Ok(text)
}

/// Validates tags, and returns them sorted and without duplicates.
pub fn validate_tags(mut tags: Vec<String>) -> Result<Vec<String>, Problem> {
    json::check_count("tags", tags.len(), TAGS_MAX)?;
    (tags.iter().try_for_each(|tag| check_tag(tag)))
        .map_err(|error| Problem::invalid_field(format!("tags: {error}")))?;
    tags.sort_unstable();
    tags.dedup();
    Ok(tags)
}

/// Checks a lifetime and converts it from seconds to milliseconds.
pub fn validate_lifetime(
    field: &str,
    seconds: Option<u64>,
    cap_ms: Option<u64>,
) -> Result<Option<u64>, Problem> {
    let Some(seconds) = seconds else {
        return Ok(None);
    };
    if seconds == 0 {
        return Err(Problem::invalid_field(format!(
            "{field} must be at least 1"
        )));
    }
    let ms = seconds.saturating_mul(1000);
    match cap_ms {
        Some(cap) if ms > cap => Err(policy_cap_error(field, cap)),
        _ => Ok(Some(ms)),
    }
}

/// Validates a factor. A timestamp that is missing or slightly in the future becomes `now`.
pub fn validate_factor(
    field: &str,
    entry: FactorRequest,
    now: Timestamp,
) -> Result<Factor, Problem> {
    let FactorRequest { method, at } = entry;
    if !is_valid_method(&method) {
        return Err(Problem::invalid_field(format!(
            "{field}.method must be 1 to {METHOD_MAX_CHARS} visible ASCII characters"
        )));
    }
    let at = at.map_or(now, |DateTime(at)| at);
    if at > now.plus_ms(FACTOR_SKEW_MAX_MS) {
        return Err(Problem::invalid_field(format!(
            "{field}.at must not be in the future; cluster time is {now}"
        )));
    }
    Ok(Factor {
        method,
        at: at.min(now),
    })
}

pub fn validate_factors(
    factors: Vec<FactorRequest>,
    now: Timestamp,
) -> Result<Vec<Factor>, Problem> {
    json::check_count("factors", factors.len(), FACTORS_MAX)?;
    (factors.into_iter().enumerate())
        .map(|(index, entry)| validate_factor(&format!("factors[{index}]"), entry, now))
        .collect()
}
