//! Records which login has a browser's data, in case another response overwrites or deletes the
//! login cookie. The cookie contains an encrypted session token, which only the same user's login
//! can read, until the next logout.

use super::cookie::max_age;
use super::session::{Context, DataState};
use crate::client::SessionInfo;
use crate::client::data::{Entries, Snapshot};
use crate::{Error, User, lock};
use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

const SUFFIX: &str = "-data";
/// A login or step-up sets a separate cookie, so that its delayed response can't overwrite that of
/// a data call.
const LOGIN_SUFFIX: &str = "-login-data";

/// Whether the login is the browser's own, and came with this request.
pub(super) fn uses_data_cookie(user: &User, state: &DataState) -> bool {
    user.uses_cookie && user.actor().is_none() && !state.ignores_request
}

impl Context {
    /// Returns the tokens of the user's other logins in this browser.
    pub(super) fn displaced_tokens(&self, user: &User) -> Vec<String> {
        let mut tokens = self.recorded_tokens(user);
        tokens.retain(|token| *token != *user.credential);
        tokens.dedup();
        tokens
    }

    pub(super) fn recorded_tokens(&self, user: &User) -> Vec<String> {
        [SUFFIX, LOGIN_SUFFIX]
            .iter()
            .filter_map(|suffix| self.read_data_cookie(suffix, user))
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
        if (had_data || session.login_mark().is_some())
            && self.tracks_logouts()
            && user.actor().is_none()
        {
            self.set_data_cookie(LOGIN_SUFFIX, user, token, session)?;
        }
        Ok(())
    }

    fn read_data_cookie(&self, suffix: &str, user: &User) -> Option<String> {
        self.request.cookies().find_map(|(name, value)| {
            let base = name.strip_suffix(suffix)?;
            self.cookies
                .is_own_name(&self.request, base)
                .then(|| self.decrypt(user, value))?
        })
    }

    pub(super) fn record_location(
        &self,
        user: &User,
        state: &DataState,
        snapshot: &Snapshot,
        entries: &Entries,
    ) -> Result<(), Error> {
        if !uses_data_cookie(user, state) || state.is_merge_pending || !self.tracks_logouts() {
            return Ok(());
        }
        let is_needed = match self.read_data_cookie(SUFFIX, user) {
            Some(token) => token != *user.credential,
            None => snapshot.data.is_some() || !entries.is_empty(),
        };
        if is_needed {
            self.set_data_cookie(SUFFIX, user, &user.credential, &snapshot.session)?;
        }
        Ok(())
    }

    fn set_data_cookie(
        &self,
        suffix: &str,
        user: &User,
        token: &str,
        session: &SessionInfo,
    ) -> Result<(), Error> {
        let name = self.cookies.name_with_suffix(&self.request, suffix);
        let value = self
            .encrypt(user, token)
            .ok_or_else(|| Error::invalid_data("cannot encrypt the data cookie"))?;
        let cookie = self
            .cookies
            .format(&self.request, &name, &value, max_age(session)?);
        let cookies = &mut lock(&self.state).data_cookies;
        cookies.retain(|other| other.split('=').next() != Some(&name));
        cookies.push(cookie);
        Ok(())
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
