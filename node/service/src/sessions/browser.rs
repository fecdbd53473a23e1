//! Browser IDs, by which an application tells the cluster which sessions share a browser.

use crate::call::ServiceCall;
use crate::consistency::ReadConsistency;
use crate::credential::SessionCredential;
use crate::custom_token::{InvalidCustomToken, hash_custom_token};
use crate::error::{Kind, Problem};
use crate::scope::ApiScope;
use curfew_crypto::tokens::{hash_browser_id, hash_presented_token};
use curfew_model::domain::{BrowserHash, TokenHash};

/// A well-formed browser ID, hashed so that it can't be logged.
#[derive(Clone, Copy, Debug)]
pub struct BrowserId(TokenHash);

impl BrowserId {
    /// Parses the `browser_id` field of a request.
    pub fn parse(text: Option<&str>) -> Result<Option<Self>, Problem> {
        let parse = |text| match hash_custom_token(text) {
            Err(error @ InvalidCustomToken::Characters) => {
                Err(Problem::invalid_field(format!("browser_id {error}")))
            }
            _ => Ok(Self(hash_presented_token(text))),
        };
        text.map(parse).transpose()
    }
}

impl ServiceCall<'_> {
    pub(super) fn browser_hash(self, id: BrowserId) -> BrowserHash {
        hash_browser_id(self.caller.application(), &id.0)
    }

    /// Returns the credential of a browser's anonymous session.
    pub async fn anonymous_credential(
        self,
        id: BrowserId,
        level: ReadConsistency,
    ) -> Result<SessionCredential, Problem> {
        self.caller.require_scope(ApiScope::SessionsRead)?;
        let browser = self.browser_hash(id);
        let not_found = || {
            Problem::new(
                Kind::SessionNotFound,
                "this browser has no anonymous session",
            )
        };
        let query = level.run_query(self, |state, now| {
            state.anonymous_session(browser, now).ok_or_else(not_found)
        });
        Ok(SessionCredential::Token(query.await?.token))
    }
}
