//! The public keys, for services that verify JWTs.

use crate::format::etag;
use crate::request::call::{Call, HandlerResult};
use actix_web::HttpResponse;
use actix_web::http::header::{
    ACCEPT, ACCESS_CONTROL_ALLOW_ORIGIN, CACHE_CONTROL, ETAG, HeaderMap, VARY,
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_crypto::tokens::SigningKeys;
use curfew_model::domain::Alg;
use curfew_service::error::{Kind, Problem};
use curfew_service::jwt;

/// Upper bound on `max-age` for public keys. `max-age` is also capped at half the key lead time, so
/// that clients fetch the next key before it starts signing. A stale node disables caching, because
/// it may have missed a withdrawal.
const CACHE_TTL_MAX_SECONDS: u64 = 300;

/// The content type that every client accepts for a JWK Set.
const JSON: &str = "application/json";
/// The registered content type of a JWK Set (RFC 7517, section 8.5.1), for clients that ask for it.
const JWK_SET: &str = "application/jwk-set+json";
const PEM: &str = "application/x-pem-file";

/// `GET /.well-known/jwks.json`: returns the keys for one algorithm, which defaults to the current
/// signing algorithm.
pub(crate) async fn jwks(call: Call) -> HandlerResult {
    // Check freshness first. A later check could be true of a newer state than the keys came from.
    let fresh = call.shared.cluster.freshness().fresh;
    let keys = jwt::signing_keys(&call.shared)?;
    let document = select_jwks(&keys, call.query.get("alg"))?;
    // Curfew's own verifiers request all algorithms, and fail over between nodes.
    if call.query.get("alg") != Some("all") {
        super::direct_clients::record(&call);
    }
    let media_type = if accepts_media_type(call.headers(), JWK_SET) {
        JWK_SET
    } else {
        JSON
    };
    Ok(cacheable_response(&call, fresh, document, media_type))
}

fn select_jwks<'a>(keys: &'a SigningKeys, alg: Option<&str>) -> Result<&'a str, Problem> {
    match alg {
        None => Ok(keys.jwks()),
        Some("all") => Ok(keys.combined_jwks()),
        Some(name) => {
            let supported_algs = || Alg::ALL.map(Alg::name).join(", ");
            Alg::from_name(name)
                .map(|alg| keys.jwks_for_alg(alg))
                .ok_or_else(|| {
                    Problem::invalid_field(format!("alg must be {} or all", supported_algs()))
                })
        }
    }
}

/// `GET /keys/{kid}.pem`
pub(crate) async fn pem(call: Call) -> HandlerResult {
    let fresh = call.shared.cluster.freshness().fresh;
    let keys = jwt::signing_keys(&call.shared)?;
    let not_found = || {
        Problem::new(
            Kind::UnknownSigningKey,
            "no published signing key has this kid",
        )
    };
    let pem = keys.pem(&call.path_param("kid")?).ok_or_else(not_found)?;
    Ok(cacheable_response(&call, fresh, pem, PEM))
}

/// Builds a response with caching headers, or a 304 if the client's `ETag` matches.
fn cacheable_response(call: &Call, fresh: bool, body: &str, media_type: &str) -> HttpResponse {
    let etag = format!(
        "\"{}\"",
        URL_SAFE_NO_PAD.encode(digest(&SHA256, body.as_bytes()))
    );
    let not_modified = etag::is_not_modified(call.headers(), &etag);
    let lead_seconds = call.shared.cluster.view().read().policy().key_lead_ms / 1_000;
    let max_age = if fresh {
        CACHE_TTL_MAX_SECONDS.min(lead_seconds / 2)
    } else {
        0
    };
    let mut response = if not_modified {
        HttpResponse::NotModified()
    } else {
        HttpResponse::Ok()
    };
    response.insert_header((CACHE_CONTROL, format!("public, max-age={max_age}")));
    response.insert_header((VARY, ACCEPT.as_str()));
    // Scripts in web pages may verify JWTs too, and the keys are public.
    response.insert_header((ACCESS_CONTROL_ALLOW_ORIGIN, "*"));
    if !fresh {
        response.insert_header(("Curfew-Stale", "true"));
    }
    response.insert_header((ETAG, etag));
    if not_modified {
        response.finish()
    } else {
        response.content_type(media_type).body(body.to_owned())
    }
}

/// Returns whether `Accept` explicitly lists `media_type`. Quality values are ignored.
fn accepts_media_type(headers: &HeaderMap, media_type: &str) -> bool {
    let is_match = |part: &str| {
        part.split(';')
            .next()
            .is_some_and(|essence| essence.trim().eq_ignore_ascii_case(media_type))
    };
    headers.get_all(ACCEPT).any(|value| {
        value
            .to_str()
            .is_ok_and(|value| value.split(',').any(is_match))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    #[test]
    fn jwk_set_media_type_requires_explicit_accept() {
        let accepts = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, HeaderValue::from_static(value));
            accepts_media_type(&headers, JWK_SET)
        };
        assert!(
            accepts("application/jwk-set+json")
                && accepts("application/json;q=0.5, Application/JWK-Set+json; q=1")
        );
        assert!(
            !accepts("*/*")
                && !accepts("application/json")
                && !accepts_media_type(&HeaderMap::new(), JWK_SET)
        );
    }
}
