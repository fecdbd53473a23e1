//! Validates and patches a session's attributes and claims.

use crate::error::{Kind, Problem};
use crate::json;
use curfew_crypto::tokens;
use serde_json::{Map, Value};

/// Maximum size of a session's attributes as canonical JSON.
pub(crate) const ATTRIBUTES_MAX_BYTES: usize = 4096;
/// Maximum size of a session's claims as canonical JSON.
pub(crate) const CLAIMS_MAX_BYTES: usize = 4096;
/// Maximum nesting depth of attributes and claims.
pub const OBJECT_DEPTH_MAX: usize = 16;
pub fn above_cap(member: &str, cap_ms: u64) -> Problem {
    Problem::new(
        Kind::AbovePolicyCap,
        format!(
            "{member} may be at most {}, the policy's limit",
            cap_ms / 1000
        ),
    )
}

/// Validates attributes and returns them as canonical JSON.
///
/// # Errors
/// If they are too large or too deeply nested.
pub fn attributes(members: &Map<String, Value>) -> Result<String, Problem> {
    object("attributes", members, ATTRIBUTES_MAX_BYTES)
}

/// Validates claims and returns them as canonical JSON.
///
/// # Errors
/// If they are too large, are too deeply nested, or use a reserved name.
pub fn claims(members: &Map<String, Value>) -> Result<String, Problem> {
    if let Some(reserved) = members
        .keys()
        .find(|name| tokens::RESERVED_CLAIMS.contains(&name.as_str()))
    {
        return Err(reserved_claim(reserved));
    }
    object("claims", members, CLAIMS_MAX_BYTES)
}

/// Standard claims that Curfew neither sets nor supports.
const OF_STANDARDS: [&str; 7] = ["azp", "cnf", "events", "may_act", "nbf", "status", "sub_id"];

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

/// Applies a merge patch (RFC 7396): `null` removes a field, objects are merged, and other values
/// replace the old ones.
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
