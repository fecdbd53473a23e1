//! OpenID Connect logins. The user is the ID token's `sub` claim.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::lookup::Lookup;
use super::user_id::parse_user_id;
use crate::fields::{Fields, ROOT, Value};
use crate::formats::json;

/// express-openid-connect stores the raw ID token after verifying its signature.
pub(super) fn express_user(fields: &Fields) -> Lookup {
    Lookup::descend(fields.get(fields.top(), "data"), |data| {
        let token = fields
            .get(data, "id_token")
            .filter(|token| !fields.is_blank(*token));
        token.map_or(Lookup::Absent, |token| {
            subject(fields, token).map_or(Lookup::Unreadable, Lookup::Found)
        })
    })
}

fn subject(fields: &Fields, token: Value) -> Option<String> {
    let token = token.text()?;
    let claims = token.split(|byte| *byte == b'.').nth(1)?;
    let claims = URL_SAFE_NO_PAD.decode(claims).ok()?;
    parse_user_id(json::read(&claims, fields.scan())?.get(ROOT, "sub")?)
}

/// Authlib applications usually store either the claims or a token response with the claims in
/// `userinfo`. Requiring `iss` and `exp` distinguishes claims from form data.
pub(super) fn authlib_user(fields: &Fields) -> Lookup {
    Lookup::first(["user", "userinfo", "token"].iter().filter_map(|name| {
        let stored = fields.group(fields.top(), name)?;
        let claims = fields.group(stored, "userinfo").unwrap_or(stored);
        let are_claims = fields.has(claims, "iss") && fields.get(claims, "exp")?.is_timestamp();
        are_claims.then(|| Lookup::id_at(fields, claims, "sub"))
    }))
}
