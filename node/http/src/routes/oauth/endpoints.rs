//! OAuth routes for clients that are configured with only the issuer: metadata (RFC 8414),
//! introspection (RFC 7662), and revocation (RFC 7009).
//!
//! A client can access sessions that its application created and sessions whose audience includes
//! its application. These routes never issue a token or extend its lifetime.

use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::context::ApiContext;
use crate::request::handler::{EarlyReturn, WriteRequest};
use actix_web::HttpResponse;
use actix_web::http::header::CACHE_CONTROL;
use curfew_crypto::tokens::{MintParams, introspection_claims};
use curfew_model::domain::Alg;
use curfew_service::caller::Access;
use curfew_service::consistency::ReadConsistency;
use curfew_service::credential::{SessionCredential, ValidatedSession, VerifiedCredential};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};

/// Supported client authentication methods, in addition to bearer tokens.
const AUTH_METHODS: [&str; 2] = ["client_secret_basic", "client_secret_post"];

#[derive(Serialize, JsonSchema)]
pub(crate) struct Metadata<'a> {
    issuer: &'a str,
    jwks_uri: String,
    introspection_endpoint: String,
    introspection_endpoint_auth_methods_supported: [&'static str; 2],
    revocation_endpoint: String,
    revocation_endpoint_auth_methods_supported: [&'static str; 2],
    /// Always empty: Curfew has no authorization endpoint. Applications log in their users
    /// themselves.
    #[schemars(with = "Vec<String>")]
    response_types_supported: [&'static str; 0],
    #[schemars(with = "Vec<String>")]
    grant_types_supported: [&'static str; 0],
    subject_types_supported: [&'static str; 1],
    id_token_signing_alg_values_supported: [&'static str; 1],
}

/// `GET /.well-known/oauth-authorization-server` and `/.well-known/openid-configuration`
pub(crate) async fn metadata(call: Call) -> HandlerResult {
    let (issuer, alg): (String, Alg) = {
        let state = call.shared.cluster.view().read();
        (
            state.issuer().ok_or_else(problems::not_formed)?.to_owned(),
            state.policy().jwt_alg,
        )
    };
    let url = |path: &str| format!("{}{path}", issuer.trim_end_matches('/'));
    let metadata = Metadata {
        issuer: &issuer,
        jwks_uri: url("/.well-known/jwks.json"),
        introspection_endpoint: url("/oauth2/introspect"),
        introspection_endpoint_auth_methods_supported: AUTH_METHODS,
        revocation_endpoint: url("/oauth2/revoke"),
        revocation_endpoint_auth_methods_supported: AUTH_METHODS,
        response_types_supported: [],
        grant_types_supported: [],
        subject_types_supported: ["public"],
        id_token_signing_alg_values_supported: [alg.name()],
    };
    // Cache only for a minute: the policy can change the issuer and the algorithm.
    Ok(HttpResponse::Ok()
        .insert_header((CACHE_CONTROL, "public, max-age=60"))
        .json(metadata))
}

/// `POST /oauth2/introspect`
pub(crate) async fn introspect(mut call: Call) -> HandlerResult {
    let consistency =
        ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::Local)?;
    let token = read_token_field(&mut call).await?;
    super::direct_clients::record(&call);
    let login = async {
        let credential = SessionCredential::parse(&token)?;
        let service = call.service();
        service
            .check_login(Access::OAuth, consistency, &credential)
            .await
    };
    let (validated, credential) = match login.await {
        Ok(login) => login,
        Err(problem) if problem.kind().status() == 401 => return Ok(inactive_response()),
        Err(problem) => return Err(problem),
    };
    let mut response =
        HttpResponse::Ok().json(introspect_session(&call.shared, &validated, &credential)?);
    set_log_subject(&mut response, &validated.session.id.0);
    Ok(response)
}

/// Whether a credential is valid, and its claims.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Introspected")]
pub(crate) struct IntrospectionResponse {
    active: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    token_type: Option<&'static str>,
    /// The claims of a JWT of the session.
    #[serde(flatten)]
    claims: Map<String, Value>,
}

/// Builds the response from the session's JWT claims, dropping custom claims that collide with a
/// response field.
fn introspect_session(
    shared: &ApiContext,
    validated: &ValidatedSession,
    credential: &VerifiedCredential,
) -> Result<IntrospectionResponse, Problem> {
    let mut claims: Map<String, Value> = match credential {
        VerifiedCredential::Jwt(verified) => verified
            .all
            .iter()
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect(),
        VerifiedCredential::Token(_) => {
            let state = shared.cluster.view().read();
            let issuer = state.issuer().ok_or_else(problems::not_formed)?;
            let params = MintParams {
                issuer,
                session: &validated.session,
                policy: state.policy(),
                now: validated.validated_at,
                jti: [0; 16],
            };
            introspection_claims(&params).map_err(problems::mint_failed)?
        }
    };
    claims.remove("active");
    claims.remove("token_type");
    Ok(IntrospectionResponse {
        active: true,
        token_type: Some("Bearer"),
        claims,
    })
}

/// `POST /oauth2/revoke`: revokes a credential's session. An unknown or invalid credential is not
/// an error.
pub(crate) struct RevokeToken(String);

impl WriteRequest for RevokeToken {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        read_token_field(call).await.map(Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let written = call.service().revoke_credential(&self.0).await?;
        written.ok_or_else(|| inactive_response().into())
    }

    async fn respond(&self, _: &Call, written: AppliedWrite) -> HandlerResult {
        let mut response = inactive_response();
        if let Ok(found) = written.session() {
            set_log_subject(&mut response, &found.session.id.0);
        }
        Ok(response)
    }
}

async fn read_token_field(call: &mut Call) -> Result<String, Problem> {
    let form = call.form().await?;
    form.get("token").map(str::to_owned).ok_or_else(|| {
        Problem::new(
            Kind::InvalidRequest,
            "the form must include the token field",
        )
    })
}

fn inactive_response() -> HttpResponse {
    HttpResponse::Ok().json(IntrospectionResponse {
        active: false,
        token_type: None,
        claims: Map::new(),
    })
}
