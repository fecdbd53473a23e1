//! The routes and fields that the fake implements. It rejects all others, because a test that relied
//! on an ignored field could pass here and fail against a node.

use super::validation::problem;
use crate::Error;
use curfew_verifier::NodeRequest;
use percent_encoding::percent_decode_str;
use serde_json::Value;

/// Fields that nodes accept. This list only tells them apart from misspellings.
const UNIMPLEMENTED_FIELDS: &str = "actor application audience cap_lifetimes data_changes limit \
    max_factor_age_seconds others provider provisional replace_token required_acr rotation";

/// Returns the query parameters and body fields of a route, or the fields of a nested object.
fn implemented_fields(name: &str) -> Option<&'static str> {
    Some(match name {
        "POST /v1/sessions" => {
            "user_id claims attributes ttl_seconds idle_timeout_seconds factors audience data tags \
            replaces_token inherit_data visitor_token id_token session_token sessions_per_user_max \
            browser_id cap_lifetimes max_age_seconds sessions_per_user_tag"
        }
        "POST /v1/sessions/authenticate" => {
            "session_token session_jwt browser_id extend_seconds with_data consistency touch"
        }
        "POST /v1/sessions/data" => "session_token session_jwt browser_id expect clear remove set",
        "POST /v1/sessions/revoke" => {
            "session_id session_token session_jwt browser_id user_id tag application issued_before \
            except_session_id all_applications reason confirm dry_run replace_token consistency"
        }
        "POST /v1/sessions/change" => {
            "user_id tag issued_before except_session_id all_applications claims max_age_seconds \
            idle_timeout_seconds confirm dry_run"
        }
        "POST /v1/sessions/explain" => "session_id session_token session_jwt consistency",
        "PATCH /v1/sessions/{id}" => {
            "claims attributes add_factor apply confirm replaces_jwt tags idle_timeout_seconds \
            max_age_seconds replace_claims"
        }
        "GET /v1/sessions" => {
            "user_id tag issued_before except_session_id limit cursor consistency"
        }
        "GET /v1/sessions/{id}" | "GET /v1/sessions/{id}/data" | "GET /v1/devices" => "consistency",
        "PUT /v1/sessions/{id}/data" => "",
        "POST /v1/devices/end" => "session_id",
        "factors" | "add_factor" => "method at",
        _ => return None,
    })
}

/// Returns the route, the session ID in its path, and the query parameters and body fields.
pub(super) fn parse<'a>(request: &NodeRequest<'a>) -> Result<(String, &'a str, Value), Error> {
    let (path, query) = request.path.split_once('?').unwrap_or((request.path, ""));
    let id = path.split('/').find(|part| part.starts_with("ses_"));
    let path = id.map_or(path.to_owned(), |id| path.replace(id, "{id}"));
    let route = format!("{} {path}", request.method);
    let implemented = implemented_fields(&route).ok_or_else(|| unimplemented(&route))?;
    let mut fields = Value::from_iter(request.query.iter().copied());
    for pair in query.split_terminator('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        fields[name] = (percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy()).into();
    }
    // The body of a PUT is the session's data.
    let body = request.body.as_object().filter(|_| request.method != "PUT");
    for (name, value) in body.into_iter().flatten() {
        fields[name] = value.clone();
    }
    check_fields(&fields, implemented)?;
    Ok((route, id.unwrap_or_default(), fields))
}

pub(super) fn unimplemented(feature: &str) -> Error {
    let detail = format!("the fake does not implement {feature}; test this call with a real node");
    problem(501, "not_in_stand_in", &detail)
}

fn check_fields(object: &Value, implemented: &str) -> Result<(), Error> {
    if let Some(items) = object.as_array() {
        return (items.iter()).try_for_each(|item| check_fields(item, implemented));
    }
    for (name, value) in object.as_object().into_iter().flatten() {
        let is_in = |list: &str| list.split(' ').any(|field| field == name);
        if is_in(implemented) {
            implemented_fields(name).map_or(Ok(()), |nested| check_fields(value, nested))?;
        } else if !is_in(UNIMPLEMENTED_FIELDS) {
            return Err(problem(400, "unknown_field", &format!("no field {name}")));
        } else if !value.is_null() {
            return Err(unimplemented(&format!("the field {name} in this request")));
        }
    }
    Ok(())
}
