//! Verifies the JWTs that callers present.

use super::service::Service;
use crate::error::{Kind, Problem, problems};
use curfew_crypto::tokens::{Expect, JwtError, SigningKeys, VerifiedJwt, VerifyError};
use curfew_state::State;
use curfew_telemetry::names;
use std::sync::Arc;

/// Returns this node's signing keys.
pub fn signing_keys(service: &Service) -> Result<Arc<SigningKeys>, Problem> {
    service.keys.load_full().ok_or_else(|| {
        let kind = if service.cluster.view().read().cluster().is_some() {
            Kind::SigningKeysUnavailable
        } else {
            Kind::NotFormed
        };
        Problem::new(kind, missing_keys_reason(service))
    })
}

/// Explains to the operator why this node has no signing keys.
pub fn missing_keys_reason(service: &Service) -> &'static str {
    if service.cluster.view().read().cluster().is_some() {
        "this node lacks the cluster secret that encrypts the signing keys: add that secret to the node and restart it"
    } else {
        "this node has no signing keys yet, because its cluster has not formed"
    }
}

/// Verifies a session JWT, allowing expired ones. Failures that a stale keyring, policy, or clock
/// could cause are rechecked after a barrier (G10).
///
/// # Errors
/// [`Kind::TokenInvalid`] if verification fails; the cause appears only in logs and metrics.
/// [`Kind::NodeStale`] if the barrier fails.
pub(crate) async fn verify(service: &Service, jwt: &str) -> Result<VerifiedJwt, Problem> {
    let mut result = verify_detailed(service, jwt, None)?;
    if result.as_ref().is_err_and(is_retryable_after_barrier) {
        service.cluster.barrier().await.map_err(Problem::from)?;
        result = verify_detailed(service, jwt, None)?;
    }
    result.map_err(|cause| {
        metrics::counter!(names::JWT_REJECTED_TOTAL, "reason" => rejection_metric_label(&cause))
            .increment(1);
        tracing::debug!(%cause, "a JWT was rejected");
        invalid_jwt_error()
    })
}

fn is_retryable_after_barrier(error: &VerifyError) -> bool {
    matches!(
        error,
        VerifyError::UnknownKey
            | VerifyError::Jwt(JwtError::Life | JwtError::IssuedInFuture | JwtError::NotYet)
    )
}

/// Verifies a JWT and returns the detailed result. Expired JWTs are allowed. If `audience` is
/// `None`, any audience is accepted.
pub fn verify_detailed(
    service: &Service,
    jwt: &str,
    audience: Option<&str>,
) -> Result<Result<VerifiedJwt, VerifyError>, Problem> {
    let keys = signing_keys(service)?;
    let now_ms = service.cluster.now().0;
    let issuers: Vec<String> = {
        let state = service.cluster.view().read();
        let is_issuer = |name: &str| accepted_issuers(&state).any(|issuer| issuer == name);
        if let Some(verdict) = keys.verify_cached(
            jwt,
            expected_claims(&state, "", audience, now_ms),
            is_issuer,
        ) {
            return Ok(verdict);
        }
        accepted_issuers(&state).map(str::to_owned).collect()
    };
    let current_issuer = issuers.first().ok_or_else(problems::not_formed)?;
    let expected = expected_claims(
        &service.cluster.view().read(),
        current_issuer,
        audience,
        now_ms,
    );
    let mut result = Err(VerifyError::Jwt(JwtError::Issuer));
    for issuer in &issuers {
        // A byte-for-byte match with a JWT that this node minted skips the signature check. All
        // other checks still apply.
        result = keys
            .inspect(jwt, Expect { issuer, ..expected })
            .and_then(|unverified| {
                let minted = service.actors.cached_jwt(unverified.rev());
                let verified = unverified.verify_signature(minted.as_ref())?;
                let text = minted
                    .filter(|minted| *minted.jwt == *jwt)
                    .map_or_else(|| jwt.into(), |minted| minted.jwt);
                keys.cache_jwt(text, issuer, &verified);
                Ok(verified)
            });
        if !matches!(result, Err(VerifyError::Jwt(JwtError::Issuer))) {
            break;
        }
    }
    Ok(result)
}

/// Returns the generic error for a JWT that fails verification.
pub(crate) fn invalid_jwt_error() -> Problem {
    Problem::new(
        Kind::TokenInvalid,
        "the JWT is malformed, forged, from another cluster, or signed with a key that is no longer valid",
    )
}

/// Returns the accepted issuers, starting with the current one.
fn accepted_issuers(state: &State) -> impl Iterator<Item = &str> {
    state.issuer().into_iter().chain(state.previous_issuers())
}

fn expected_claims<'a>(
    state: &State,
    issuer: &'a str,
    audience: Option<&'a str>,
    now_ms: u64,
) -> Expect<'a> {
    let policy = state.policy();
    let max_ttl_seconds = policy
        .jwt_ttl_seconds
        .max(state.keyring().longest_verifiable_jwt_ttl_seconds());
    Expect {
        issuer,
        audience,
        leeway_seconds: policy.leeway_seconds,
        now_ms,
        max_ttl_seconds,
        allow_expired: true,
    }
}

fn rejection_metric_label(cause: &VerifyError) -> &'static str {
    let error = match cause {
        VerifyError::UnknownKey | VerifyError::RetiredKey => return "unknown_key",
        VerifyError::WithdrawnKey => return "withdrawn_key",
        VerifyError::Jwt(error) => error,
    };
    match error {
        JwtError::Jws(_) => "malformed_or_forged",
        JwtError::Typ => "type",
        JwtError::Kid => "unknown_key",
        JwtError::Claims(_) | JwtError::Claim(_) | JwtError::Bound => "claims",
        JwtError::Issuer => "issuer",
        JwtError::Audience => "audience",
        JwtError::Life | JwtError::IssuedInFuture | JwtError::NotYet => "times",
        JwtError::Expired => "expired",
    }
}
