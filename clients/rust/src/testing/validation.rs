//! Rejects the requests that a node with the default policy rejects.

use super::record::parse_time;
use crate::Error;
use crate::client::body::check_criteria;
use crate::client::transport::parse_problem;
use curfew_verifier::SessionId;
use serde_json::{Value, json};

const RESERVED_CLAIMS: &str = "acr act amr aud auth_time azp client_id cnf curfew_change events \
    curfew_acr_times curfew_tags exp iat iss jti may_act nbf rev sid status sub sub_id";
const TEXT_MAX_BYTES: usize = 255;
const OBJECT_MAX_BYTES: usize = 4_096;
const DATA_MAX_BYTES: usize = 65_536;
const TAGS_MAX: usize = 16;
const TAG_MAX_BYTES: usize = 128;
const FACTORS_MAX: usize = 16;
const METHOD_MAX_BYTES: usize = 64;

/// Returns the error that the client would derive from a node's response.
pub(super) fn problem(status: u16, code: &str, detail: &str) -> Error {
    parse_problem(status, &json!({"code": code, "detail": detail}))
}

pub(super) fn check_body(body: &Value, ttl_max_seconds: u64) -> Result<(), Error> {
    if body["dry_run"] == true && body["confirm"] == "everywhere" {
        return Err(Error::invalid_field("a dry run can't be confirmed"));
    }
    for (name, value) in body.as_object().into_iter().flatten() {
        check_field(name, value)?;
        if matches!(name.as_str(), "ttl_seconds" | "extend_seconds")
            && value.as_u64() > Some(ttl_max_seconds)
            && body["cap_lifetimes"] != true
        {
            let detail = format!(
                "{name} exceeds {ttl_max_seconds}; if your policy allows more, call Fake::set_ttl_max"
            );
            return Err(problem(400, "above_policy_cap", &detail));
        }
    }
    Ok(())
}

pub(super) fn check_selector(selector: &Value) -> Result<(), Error> {
    check_criteria(selector)?;
    let ids = ["session_id", "except_session_id"].map(|name| selector[name].as_str());
    for id in ids.into_iter().flatten() {
        id.parse::<SessionId>().map_err(Error::invalid_field)?;
    }
    check_field("user_id", &selector["user_id"]).map_err(Error::invalid_field)
}

pub(super) fn check_field(name: &str, value: &Value) -> Result<(), Error> {
    let is_text = |value: &Value, max| {
        value
            .as_str()
            .is_some_and(|text| (1..=max).contains(&text.len()) && !text.contains(char::is_control))
    };
    let is_factor = |factor: &Value| {
        is_text(&factor["method"], METHOD_MAX_BYTES)
            && factor["method"]
                .as_str()
                .is_some_and(|method| method.bytes().all(|byte| byte.is_ascii_graphic()))
    };
    let is_valid = match name {
        _ if value.is_null() => true,
        "user_id" => is_text(value, TEXT_MAX_BYTES),
        "reason" => value
            .as_str()
            .is_some_and(|text| text.len() <= TEXT_MAX_BYTES),
        "claims" | "attributes" => value.is_object() && value.to_string().len() <= OBJECT_MAX_BYTES,
        "ttl_seconds"
        | "idle_timeout_seconds"
        | "max_age_seconds"
        | "extend_seconds"
        | "sessions_per_user_max" => value.as_u64() > Some(0),
        "tag" => is_text(value, TAG_MAX_BYTES),
        "tags" => value.as_array().is_some_and(|tags| {
            tags.len() <= TAGS_MAX && tags.iter().all(|tag| is_text(tag, TAG_MAX_BYTES))
        }),
        "issued_before" => parse_time(value).is_some(),
        "add_factor" => is_factor(value),
        "factors" => value
            .as_array()
            .is_some_and(|all| all.len() <= FACTORS_MAX && all.iter().all(is_factor)),
        _ => true,
    };
    if !is_valid {
        let code = match name {
            "user_id" => "user_id_invalid",
            "claims" if value.is_object() => "claims_too_large",
            "attributes" if value.is_object() => "attributes_too_large",
            _ => "invalid_field",
        };
        let detail = format!("{name} is empty, too large, or malformed");
        return Err(problem(400, code, &detail));
    }
    match RESERVED_CLAIMS
        .split(' ')
        .find(|claim| name == "claims" && !value[claim].is_null())
    {
        Some(claim) => Err(Error::invalid_field(format!(
            "the claim {claim} is reserved; use another name"
        ))),
        None => Ok(()),
    }
}

pub(super) fn check_data(data: &[u8]) -> Result<(), Error> {
    if data.len() > DATA_MAX_BYTES {
        return Err(problem(
            413,
            "body_too_large",
            "the session's data exceeds session_data_max_bytes",
        ));
    }
    Ok(())
}

pub(super) fn check_credential(body: &Value) -> Result<(), Error> {
    let is_valid = |name: &str, check: fn(&str) -> bool| body[name].as_str().is_none_or(check);
    if is_valid("session_token", |token| (20..=256).contains(&token.len()))
        && is_valid("session_jwt", |jwt| jwt.split('.').count() == 3)
    {
        return Ok(());
    }
    Err(problem(401, "token_invalid", "the credential is malformed"))
}

pub(super) fn has_credential(body: &Value) -> bool {
    body["session_token"].is_string() || body["session_jwt"].is_string()
}
