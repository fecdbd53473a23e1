//! Validates and patches a session's attributes and claims.

use crate::error::{Kind, Problem};
use crate::json;
use curfew_crypto::tokens;
use serde_json::{Map, Value};

/// The longest canonical text of a session's attributes, bytes.
pub(crate) const ATTRIBUTES_MAX_BYTES: usize = 4096;
/// The longest canonical text of a session's claims, bytes.
pub(crate) const CLAIMS_MAX_BYTES: usize = 4096;
/// The deepest nesting of attributes and claims.
pub const OBJECT_DEPTH_MAX: usize = 16;
/// The error for a value above the policy's cap.
pub fn above_cap(member: &str, cap_ms: u64) -> Problem {
    Problem::new(
        Kind::AbovePolicyCap,
        format!(
            "{member} may be at most {}, the policy's limit",
            cap_ms / 1000
        ),
    )
}

/// Checks attributes and returns their canonical JSON text.
///
/// # Errors
/// When they are too large or too deep.
pub fn attributes(members: &Map<String, Value>) -> Result<String, Problem> {
    object("attributes", members, ATTRIBUTES_MAX_BYTES)
}

/// Checks claims and returns their canonical JSON text.
///
/// # Errors
/// When they are too large or too deep, or shadow a registered claim.
pub fn claims(members: &Map<String, Value>) -> Result<String, Problem> {
    if let Some(reserved) = members
        .keys()
        .find(|name| tokens::RESERVED_CLAIMS.contains(&name.as_str()))
    {
        return Err(reserved_claim(reserved));
    }
    object("claims", members, CLAIMS_MAX_BYTES)
}

/// Claims that Curfew neither sets nor supports.
const OF_STANDARDS: [&str; 7] = ["azp", "cnf", "events", "may_act", "nbf", "status", "sub_id"];

/// Why a session cannot have a claim of this name.
fn reserved_claim(name: &str) -> Problem {
    let why = match name {
        "act" => {
            "it identifies who is impersonating the user; start the session with actor instead"
        }
        name if OF_STANDARDS.contains(&name) => {
            "services would interpret it as a standard JWT claim; use another name"
        }
        _ => "Curfew sets this claim; use another name",
    };
    Problem::field(format!("claims.{name} is reserved: {why}"))
}

fn object(name: &str, members: &Map<String, Value>, max_bytes: usize) -> Result<String, Problem> {
    if json::depth_of(members) > OBJECT_DEPTH_MAX {
        return Err(Problem::field(format!(
            "{name} may be nested at most {OBJECT_DEPTH_MAX} levels deep"
        )));
    }
    let text = json::canonical(members);
    if text.len() > max_bytes {
        return Err(Problem::field(format!(
            "{name} may have at most {max_bytes} bytes as JSON, not {}",
            text.len()
        )));
    }
    Ok(text)
}

/// Applies a merge patch to an object (RFC 7396): `null` removes a member, an object is merged, any
/// other value replaces the old one.
pub fn merge(target: &mut Map<String, Value>, patch: Map<String, Value>) {
    for (name, change) in patch {
        match change {
            Value::Null => {
                target.remove(&name);
            }
            Value::Object(inner) => {
                let place = target.entry(name).or_insert(Value::Null);
                if !place.is_object() {
                    *place = Value::Object(Map::new());
                }
                if let Value::Object(members) = place {
                    merge(members, inner);
                }
            }
            plain => {
                target.insert(name, plain);
            }
        }
    }
}
