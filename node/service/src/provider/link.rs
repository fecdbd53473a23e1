//! Links a session to its ID token. The application has already verified the signature, so a login
//! does not wait for the provider's keys. The link contains only hashes, never the token.

use super::claims::{id, is_for, time};
use crate::call::ServiceCall;
use crate::error::Problem;
use curfew_crypto::tokens::ForeignJwt;
use curfew_model::domain::{
    ID_TOKEN_AGE_MAX_MS, Link, PROVIDER_LEEWAY_MS, Provider, Timestamp, check_user_id,
};
use curfew_telemetry::names;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The ID token paths used by express-openid-connect, mozilla-django-oidc, django-allauth, Spring
/// Security, and the Authlib and openid-client guides.
const USUAL_FIELDS: [&str; 7] = [
    "id_token",
    "oidc_id_token",
    "socialaccount_openid_connect_sessions.*.id_token",
    "token.id_token",
    "user.id_token",
    "tokenSet.id_token",
    "sessionAttr:SPRING_SECURITY_CONTEXT.authentication.principal.idToken.tokenValue",
];

pub(crate) struct ProviderLogin {
    pub(crate) link: Link,
    /// The `sub` claim, if the application uses it as the user ID.
    pub(crate) user_id: Option<String>,
}

impl ServiceCall<'_> {
    /// Builds the provider link for an ID token sent over HTTP.
    ///
    /// # Errors
    /// Fails unless one of the application's providers issued the token within the last hour.
    pub(crate) async fn link_for(self, id_token: &str) -> Result<Link, Problem> {
        let refuse = |why: &str| Problem::field(format!("id_token {why}"));
        let jwt = ForeignJwt::decode(id_token).map_err(|error| refuse(&error.to_string()))?;
        let find = || {
            let state = self.state();
            issuer_of(state.providers_of(self.caller.application())?, &jwt).cloned()
        };
        if find().is_none() {
            self.catch_up().await?;
        }
        let provider = find().ok_or_else(|| {
            refuse(&format!(
                "has an iss and aud that match no provider of the application {:?}; compare them with `curfew providers list`, or run `curfew providers add`",
                self.caller.application()
            ))
        })?;
        let link = login(&provider, &jwt)
            .ok_or_else(|| refuse("must have sub and iat"))?
            .link;
        let now = self.now();
        if link.issued_at.ms_since(now) > PROVIDER_LEEWAY_MS {
            return Err(refuse(
                "has an iat more than 60 s in the future; compare the clocks of the provider and the cluster",
            ));
        }
        if now.ms_since(link.issued_at) > ID_TOKEN_AGE_MAX_MS {
            return Err(refuse(
                "is older than an hour, so Curfew may no longer have a record of its logout; the user must log in again",
            ));
        }
        Ok(link)
    }
}

/// Extracts the provider login from the ID token in a stored value.
pub(crate) fn stored_login(
    providers: &[Arc<Provider>],
    (key, value): (&[u8], &[u8]),
    now: Timestamp,
) -> Option<ProviderLogin> {
    let own: BTreeSet<_> = providers
        .iter()
        .flat_map(|it| &it.id_token_fields)
        .collect();
    let own: Vec<_> = own.into_iter().cloned().collect();
    let text = curfew_values::whole_text_at(key, value, &own, &USUAL_FIELDS)?;
    let jwt = ForeignJwt::decode(&text).ok();
    let Some(mut login) = jwt.and_then(|jwt| login(issuer_of(providers, &jwt)?, &jwt)) else {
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
const SILENT_ISSUERS: [&str; 4] = [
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
pub(crate) fn unlinked_token(key: &[u8], value: &[u8]) -> Option<UnlinkedToken> {
    let read = |text: String, path| {
        let jwt = ForeignJwt::decode(&text).ok()?;
        let claims = jwt.claims();
        // Keycloak's other tokens differ from its ID token only in this claim.
        let is_id_token = claims.get("typ").is_none_or(|it| it == "ID")
            && jwt.typ().is_none_or(|it| it == "jwt")
            && claims.contains_key("sub");
        let is_of_curfew = claims.contains_key("rev");
        let audience = claims.get("azp").or(claims.get("aud"))?;
        let is_plain = |it: &&str| {
            let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b":/._-@".contains(&it);
            (1..=255).contains(&it.len()) && !it.starts_with('-') && it.bytes().all(is_allowed)
        };
        let issuer = claims.get("iss")?.as_str().filter(is_plain)?;
        let client_id = audience
            .get(0)
            .unwrap_or(audience)
            .as_str()
            .filter(is_plain)?;
        let is_heard = !SILENT_ISSUERS.iter().any(|it| issuer.starts_with(it));
        (is_id_token && is_heard && !is_of_curfew).then(|| UnlinkedToken {
            issuer: issuer.to_owned(),
            client_id: client_id.to_owned(),
            path,
        })
    };
    let usual = curfew_values::whole_text_at(key, value, &[], &USUAL_FIELDS);
    usual.and_then(|text| read(text, None)).or_else(|| {
        curfew_values::id_token_paths(value)
            .into_iter()
            .find_map(|path| {
                let text =
                    curfew_values::whole_text_at(key, value, std::slice::from_ref(&path), &[])?;
                read(text, Some(path))
            })
    })
}

/// Finds the provider that issued `jwt`. If several audiences match, prefers the one in `azp`.
fn issuer_of<'a>(providers: &'a [Arc<Provider>], jwt: &ForeignJwt) -> Option<&'a Arc<Provider>> {
    let claims = jwt.claims();
    let has = |name: &str, value: &str| claims.get(name).is_some_and(|it| it == value);
    let fitting = providers
        .iter()
        .filter(|it| has("iss", &it.issuer) && is_for(claims, &it.client_id));
    fitting.min_by_key(|it| !has("azp", &it.client_id))
}

fn login(provider: &Provider, jwt: &ForeignJwt) -> Option<ProviderLogin> {
    let claims = jwt.claims();
    let (sub, sid) = (id(claims.get("sub"))?, id(claims.get("sid")));
    Some(ProviderLogin {
        link: provider.link(&sub, sid.as_deref(), time(claims, "iat").ok()??),
        user_id: user_id(provider, Some(sub)),
    })
}

/// Returns `sub` if the application uses it as the user ID and it is valid.
pub(super) fn user_id(provider: &Provider, sub: Option<String>) -> Option<String> {
    sub.filter(|sub| provider.sub_is_user && check_user_id(sub).is_ok())
}
