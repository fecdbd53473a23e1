//! Records which logins have a browser's data, in case another response overwrites or deletes the
//! login cookie. Each cookie contains an encrypted session token, which only the same user's login
//! can read, until the next logout.

use super::changes::short_hash;
use super::cookie::max_age;
use super::session::{Context, DataState};
use crate::client::SessionInfo;
use crate::client::data::{Entries, Snapshot};
use crate::{Error, Revoke, User, lock};
use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

const SUFFIX: &str = "-data-";
const FOUND_MAX: usize = 8;
const KEPT_MAX: usize = 3;

/// Whether the login is the browser's own, and came with this request.
pub(super) fn uses_data_cookie(user: &User, state: &DataState) -> bool {
    user.uses_cookie && user.actor().is_none() && !state.ignores_request
}

impl Context {
    /// Returns the tokens of the user's other logins in this browser.
    pub(super) fn displaced_tokens(&self, user: &User) -> Vec<String> {
        let mut tokens = self.recorded_tokens(user);
        tokens.retain(|token| *token != *user.credential);
        tokens
    }

    /// Revokes the other logins that the browser has for this login's user.
    pub(super) async fn revoke_displaced(&self, user: &User, reason: &str) -> Result<(), Error> {
        if user.uses_cookie && user.actor().is_none() {
            for token in self.displaced_tokens(user) {
                let revoke = Revoke::token(&token).reason(reason);
                self.checker.client.revoke(revoke).await?;
            }
        }
        Ok(())
    }

    /// Whether the request or its response has a cookie for this login's token.
    pub(super) fn has_data_cookie(&self, user: &User) -> bool {
        let name = self.data_cookie_name(&user.credential);
        let is_pending = (lock(&self.state).data_cookies.iter()).any(|set| set.starts_with(&name));
        is_pending || self.is_recorded(user, &user.credential)
    }

    fn is_recorded(&self, user: &User, token: &str) -> bool {
        self.recorded_tokens(user)
            .iter()
            .any(|found| found == token)
    }

    fn recorded_tokens(&self, user: &User) -> Vec<String> {
        self.data_cookies(user)
            .into_iter()
            .filter_map(|(_, token)| token)
            .collect()
    }

    /// Lets a later login find the data that carried over to this token, even if no data call comes
    /// first.
    pub(super) fn record_new_token(
        &self,
        user: &User,
        token: &str,
        session: &SessionInfo,
        had_data: bool,
    ) -> Result<(), Error> {
        if self.tracks_logouts() && user.actor().is_none() {
            self.prune_data_cookies(user, token, KEPT_MAX);
            if had_data || session.login_mark().is_some() {
                self.record_token(user, token, session)?;
            }
        }
        Ok(())
    }

    pub(super) fn record_location(
        &self,
        user: &User,
        state: &DataState,
        snapshot: &Snapshot,
        entries: &Entries,
    ) -> Result<(), Error> {
        if user.uses_cookie && user.actor().is_none() && self.tracks_logouts() {
            // A login that this request has created has not merged the others yet.
            let keeps_others = state.is_merge_pending || state.ignores_request;
            let kept = if keeps_others { KEPT_MAX } else { 0 };
            self.prune_data_cookies(user, &user.credential, kept);
            if !entries.is_empty() {
                self.record_token(user, &user.credential, &snapshot.session)?;
            }
        }
        Ok(())
    }

    /// Returns the name and token of each cookie, newest first.
    fn data_cookies(&self, user: &User) -> Vec<(&str, Option<String>)> {
        let is_own = |(base, hash): (&str, &str)| {
            hash.len() == 8
                && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
                && self.cookies.is_own_name(&self.request, base)
        };
        let mut found: Vec<_> = self.request.cookies().collect();
        found.retain(|(name, _)| name.rsplit_once(SUFFIX).is_some_and(is_own));
        found
            .into_iter()
            .rev()
            .take(FOUND_MAX)
            .map(|(name, value)| (name, self.decrypt(user, value)))
            .collect()
    }

    fn prune_data_cookies(&self, user: &User, own_token: &str, mut kept: usize) {
        for (name, token) in self.data_cookies(user) {
            match token {
                Some(token) if token == own_token => {}
                Some(_) if kept > 0 => kept -= 1,
                _ => self.set_data_cookie(name, "", Some(0)),
            }
        }
    }

    /// Each token has its own cookie, so that no response overwrites one.
    fn record_token(&self, user: &User, token: &str, session: &SessionInfo) -> Result<(), Error> {
        if !self.is_recorded(user, token) {
            let name = self.data_cookie_name(token);
            let value = self
                .encrypt(user, token)
                .ok_or_else(|| Error::invalid_data("cannot encrypt the data cookie"))?;
            self.set_data_cookie(&name, &value, max_age(session)?);
        }
        Ok(())
    }

    fn data_cookie_name(&self, token: &str) -> String {
        self.cookies.name_with_suffix(&self.request, SUFFIX) + &short_hash(token)
    }

    fn set_data_cookie(&self, name: &str, value: &str, max_age: Option<i64>) {
        let cookies = &mut lock(&self.state).data_cookies;
        cookies.retain(|other| other.split('=').next() != Some(name));
        cookies.push(self.cookies.format(&self.request, name, value, max_age));
    }

    fn encrypt(&self, user: &User, token: &str) -> Option<String> {
        let mut bytes = token.as_bytes().to_vec();
        let nonce = self
            .cipher()?
            .seal_in_place_append_tag(self.owner(user), &mut bytes)
            .ok()?;
        Some(URL_SAFE_NO_PAD.encode([nonce.as_ref().as_slice(), &bytes].concat()))
    }

    fn decrypt(&self, user: &User, value: &str) -> Option<String> {
        let mut bytes = URL_SAFE_NO_PAD.decode(value).ok()?;
        let (nonce, encrypted) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let token = self
            .cipher()?
            .open_in_place(Nonce::from(&*nonce), self.owner(user), encrypted)
            .ok()?;
        String::from_utf8(token.to_vec()).ok()
    }

    fn cipher(&self) -> Option<RandomizedNonceKey> {
        RandomizedNonceKey::new(&AES_256_GCM, self.checker.client.0.cookie_key()).ok()
    }

    fn owner(&self, user: &User) -> Aad<String> {
        Aad::from(format!("{};{}", self.latest_logout_ms(), user.id()))
    }
}
