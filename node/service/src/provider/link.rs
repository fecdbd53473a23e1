//! Links a session to its ID token. The application has already verified the signature, so a login
//! does not wait for the provider's keys. The link contains only hashes, never the token.

use super::claims::{has_audience, parse_id, parse_timestamp};
use crate::call::ServiceCall;
use crate::error::{Kind, Problem};
use curfew_crypto::tokens::ProviderJwt;
use curfew_model::domain::{
    ID_TOKEN_AGE_MAX_MS, PROVIDER_LEEWAY_MS, Provider, ProviderLink, Timestamp, check_user_id,
};
use curfew_telemetry::names;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The ID token paths used by express-openid-connect, mozilla-django-oidc, django-allauth, Spring
/// Security, and the Authlib and openid-client guides.
const DEFAULT_ID_TOKEN_FIELDS: [&str; 7] = [
    "id_token",
    "oidc_id_token",
    "socialaccount_openid_connect_sessions.*.id_token",
    "token.id_token",
    "user.id_token",
    "tokenSet.id_token",
    "sessionAttr:SPRING_SECURITY_CONTEXT.authentication.principal.idToken.tokenValue",
];

pub struct ProviderLogin {
    pub link: ProviderLink,
    /// The `sub` claim, if the application uses it as the user ID.
    pub user_id: Option<String>,
}

impl ServiceCall<'_> {
    /// Builds the provider link for an ID token sent over HTTP.
    pub(crate) async fn build_provider_link(self, id_token: &str) -> Result<ProviderLink, Problem> {
        let reject = |reason: &str| Problem::invalid_field(format!("id_token {reason}"));
        let jwt = ProviderJwt::decode(id_token).map_err(|error| reject(&error.to_string()))?;
        let find = || {
            let state = self.state();
            find_issuing_provider(
                state.application_providers(self.caller.application())?,
                &jwt,
            )
            .cloned()
        };
        if find().is_none() {
            self.catch_up().await?;
        }
        let provider = find().ok_or_else(|| {
            reject(&format!(
                "has an iss and aud that match no provider of the application {:?}; compare them with `curfew providers list`, or run `curfew providers add`",
                self.caller.application()
            ))
        })?;
        let link = parse_login(&provider, &jwt)
            .ok_or_else(|| reject("must have sub and iat"))?
            .link;
        let now = self.now();
        if link.issued_at.ms_since(now) > PROVIDER_LEEWAY_MS {
            return Err(reject(
                "has an iat more than 60 s in the future; compare the clocks of the provider and the cluster",
            ));
        }
        if now.ms_since(link.issued_at) > ID_TOKEN_AGE_MAX_MS {
            return Err(Problem::new(
                Kind::AuthenticationTooOld,
                "id_token is older than an hour, so Curfew may no longer have a record of its logout; the user must log in again",
            ));
        }
        Ok(link)
    }
}

/// Extracts the provider login from the ID token in a stored value.
pub fn login_from_stored_value(
    providers: &[Arc<Provider>],
    (key, value): (&[u8], &[u8]),
    now: Timestamp,
) -> Option<ProviderLogin> {
    let custom_fields: BTreeSet<_> = providers
        .iter()
        .flat_map(|provider| &provider.id_token_fields)
        .collect();
    let custom_fields: Vec<_> = custom_fields.into_iter().cloned().collect();
    let text =
        curfew_values::extract_full_text(key, value, &custom_fields, &DEFAULT_ID_TOKEN_FIELDS)?;
    login_from_id_token(providers, &text, now)
}

/// Returns the provider login of an ID token that an application has stored.
pub fn login_from_id_token(
    providers: &[Arc<Provider>],
    id_token: &str,
    now: Timestamp,
) -> Option<ProviderLogin> {
    let jwt = ProviderJwt::decode(id_token).ok();
    let Some(mut login) =
        jwt.and_then(|jwt| parse_login(find_issuing_provider(providers, &jwt)?, &jwt))
    else {
        let application = providers.first()?.application.clone();
        metrics::counter!(names::ID_TOKENS_UNLINKED_TOTAL, "application" => application)
            .increment(1);
        return None;
    };
    // Clamp a future `iat`, which would otherwise let the session survive a logout.
    if login.link.issued_at.ms_since(now) > PROVIDER_LEEWAY_MS {
        login.link.issued_at = Timestamp(now.unix_seconds() * 1000);
    }
    Some(login)
}

/// These issuers do not support back-channel logout, so adding a provider for them would not help.
const ISSUERS_WITHOUT_LOGOUT: [&str; 4] = [
    "https://accounts.google.com",
    "https://appleid.apple.com",
    "https://login.microsoftonline.com/",
    "https://sts.windows.net/",
];

/// An ID token in a stored session that is not linked to a provider.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct UnlinkedToken {
    pub issuer: String,
    pub client_id: String,
    /// The token's path in the stored value, or `None` if it is a default path.
    pub path: Option<String>,
}

/// Finds an ID token in a stored value. Its claims are untrusted and end up in a command suggested
/// to operators, so tokens with special characters in them are ignored.
pub fn find_unlinked_token(key: &[u8], value: &[u8]) -> Option<UnlinkedToken> {
    let parse = |text: String, path| {
        let jwt = ProviderJwt::decode(&text).ok()?;
        let claims = jwt.claims();
        // Keycloak's other tokens differ from its ID token only in this claim.
        let is_id_token = claims.get("typ").is_none_or(|typ| typ == "ID")
            && jwt.typ().is_none_or(|typ| typ == "jwt")
            && claims.contains_key("sub");
        let is_curfew_jwt = claims.contains_key("rev");
        let audience = claims.get("azp").or(claims.get("aud"))?;
        let is_shell_safe = |claim: &&str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b":/._-@".contains(&byte);
            (1..=255).contains(&claim.len())
                && !claim.starts_with('-')
                && claim.bytes().all(is_allowed)
        };
        let issuer = claims.get("iss")?.as_str().filter(is_shell_safe)?;
        let client_id = audience
            .get(0)
            .unwrap_or(audience)
            .as_str()
            .filter(is_shell_safe)?;
        let supports_logout = !ISSUERS_WITHOUT_LOGOUT
            .iter()
            .any(|prefix| issuer.starts_with(prefix));
        (is_id_token && supports_logout && !is_curfew_jwt).then(|| UnlinkedToken {
            issuer: issuer.to_owned(),
            client_id: client_id.to_owned(),
            path,
        })
    };
    let default_token = curfew_values::extract_full_text(key, value, &[], &DEFAULT_ID_TOKEN_FIELDS);
    default_token
        .and_then(|text| parse(text, None))
        .or_else(|| {
            curfew_values::id_token_paths(value)
                .into_iter()
                .find_map(|path| {
                    let text = curfew_values::extract_full_text(
                        key,
                        value,
                        std::slice::from_ref(&path),
                        &[],
                    )?;
                    parse(text, Some(path))
                })
        })
}

/// Finds the provider that issued `jwt`. If several audiences match, prefers the one in `azp`.
fn find_issuing_provider<'a>(
    providers: &'a [Arc<Provider>],
    jwt: &ProviderJwt,
) -> Option<&'a Arc<Provider>> {
    let claims = jwt.claims();
    let claim_equals =
        |name: &str, value: &str| claims.get(name).is_some_and(|claim| claim == value);
    let candidates = providers.iter().filter(|provider| {
        claim_equals("iss", &provider.issuer) && has_audience(claims, &provider.client_id)
    });
    candidates.min_by_key(|provider| !claim_equals("azp", &provider.client_id))
}

fn parse_login(provider: &Provider, jwt: &ProviderJwt) -> Option<ProviderLogin> {
    let claims = jwt.claims();
    let sub = parse_id(claims.get("sub"))?;
    let sid = parse_id(claims.get("sid"));
    Some(ProviderLogin {
        link: provider.link(&sub, sid.as_deref(), parse_timestamp(claims, "iat").ok()??),
        user_id: user_id_from_sub(provider, Some(sub)),
    })
}

/// Returns `sub` if the application uses it as the user ID and it is valid.
pub(super) fn user_id_from_sub(provider: &Provider, sub: Option<String>) -> Option<String> {
    sub.filter(|sub| provider.sub_is_user && check_user_id(sub).is_ok())
}
