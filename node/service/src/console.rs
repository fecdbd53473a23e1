//! Console sessions. Each one represents the API key with which an operator signed in.

use super::auth::signed_out_error;
use super::call::ServiceCall;
use super::caller::Caller;
use super::scope::ApiScope;
use super::service::Service;
use super::write::AppliedWrite;
use crate::error::{Kind, Problem};
use curfew_crypto::tokens::SessionToken;
use curfew_model::command::{Command, Selector, Start};
use curfew_model::domain::{CONSOLE_CLIENT_ID, ROOT_KEY_NAME};
use curfew_platform::random;

/// Prefix of a console session's user ID, followed by the API key ID or `root`.
const USER_PREFIX: &str = "console:";
/// The `aud` claim of console sessions.
pub const AUDIENCE: &str = "curfew-console";
const TTL_MS: u64 = 8 * 60 * 60 * 1_000;
const IDLE_TIMEOUT_MS: u64 = 30 * 60 * 1_000;

impl Service {
    /// Identifies the caller by console token and updates the session's last-seen time. An unknown
    /// token is rejected only after a barrier, because another node may have just issued it (G10).
    pub async fn identify_console(&self, token: &SessionToken) -> Result<Caller, Problem> {
        let hash = token.hash();
        if self.cluster.view().read().session_by_token(&hash).is_none() {
            self.catch_up_for_unknown_caller().await?;
        }
        let caller = self.console_caller(token)?;
        let session = self.console_session(&hash)?;
        // A failure here only makes the session time out sooner.
        let _ = self.actors.touch(&session, self.cluster.now()).await;
        Ok(caller)
    }

    /// Identifies the caller by console token, using only local state.
    pub fn console_caller(&self, token: &SessionToken) -> Result<Caller, Problem> {
        let session = self.console_session(&token.hash())?;
        let key_id = session.user().strip_prefix(USER_PREFIX).unwrap_or_default();
        let key_hash = {
            let state = self.cluster.view().read();
            let is_match = |hash: &_| token.matches_api_key(hash);
            match key_id.parse().ok().and_then(|id| state.api_key(id)) {
                Some(key) => key.hashes().find(is_match),
                None if key_id == ROOT_KEY_NAME => state.root_key().copied().filter(is_match),
                None => None,
            }
        };
        Ok(Caller {
            token: Some(token.hash()),
            ..self.identify_locally(&key_hash.ok_or_else(signed_out_error)?)?
        })
    }
}

impl ServiceCall<'_> {
    /// Starts a console session for the caller's API key. The result contains the token.
    pub async fn start_console_session(self) -> Result<AppliedWrite, Problem> {
        self.caller.require_scope(ApiScope::AdminRead)?;
        let key_hash = self.caller.api_key_hash.ok_or_else(signed_out_error)?;
        let token = SessionToken::for_api_key(random::bytes(), &key_hash);
        let policy = self.state().policy().clone();
        let key_id = self.caller.api_key().map(|key| key.id.to_string());
        let start = Start {
            session_id: random::session_id(),
            token: token.hash(),
            user_id: Some(format!(
                "{USER_PREFIX}{}",
                key_id.as_deref().unwrap_or(ROOT_KEY_NAME)
            )),
            client_id: CONSOLE_CLIENT_ID.to_owned(),
            ttl_ms: Some(TTL_MS.min(policy.session_ttl_max_ms)),
            idle_timeout_ms: Some(
                IDLE_TIMEOUT_MS.min(policy.idle_timeout_max_ms.unwrap_or(u64::MAX)),
            ),
            attributes: "{}".to_owned(),
            claims: "{}".to_owned(),
            factors: Vec::new(),
            audience: vec![AUDIENCE.to_owned()],
            has_custom_token: false,
            anonymous_token: None,
            previous_login: None,
            link: None,
            data: None,
            actor: None,
            rotation: false,
            sessions_per_user_max: None,
            restrictions: Default::default(),
            browser: None,
            is_provisional: false,
            tags: Vec::new(),
            max_age_ms: None,
            request: None,
            sessions_per_user_tag: None,
            data_changes: None,
        };
        self.audit
            .set_target(Some(format!("session_id {}", start.session_id)), None);
        self.write(Command::Start(start), Some(token.into_bytes()))
            .await
    }

    /// Revokes the caller's console session.
    pub async fn revoke_console_session(self) -> Result<AppliedWrite, Problem> {
        self.caller.require_scope(ApiScope::AdminRead)?;
        let detail = "this request has no console cookie, so there is no session to sign out of";
        let token = self
            .caller
            .token
            .ok_or_else(|| Problem::new(Kind::InvalidRequest, detail))?;
        self.revoke(Selector::Token(token), Some("signed out"))
            .await
    }
}
