//! Reads and deletes the cookies that version 0.5.0 set.

use super::session::Context;
use crate::client::data::KeyChanges;
use crate::{Error, Revoke, lock};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_verifier::{Refused, SessionId};
use serde_json::{Value, json};

const KINDS: [&str; 4] = ["-anonymous", "-logout", "-login-time", "-data"];
/// A login that is older than this at a logout had no response in transit.
const TRANSIT_MS: u64 = 600_000;
/// Proxies limit the size of a response's headers.
const DELETIONS_MAX: usize = 12;

struct Cookie<'a> {
    name: &'a str,
    kind: &'static str,
    /// The rest of the name, such as `-12`.
    suffix: &'a str,
    value: &'a str,
}

impl Context {
    /// The token of the anonymous session. Its cookie's number is lower than the time of any later
    /// logout.
    pub(super) fn legacy_anonymous_token(&self) -> Option<&str> {
        if lock(&self.state).legacy_deletions.is_some() {
            return None;
        }
        let (number, token) = self
            .legacy_cookies()
            .filter(|cookie| cookie.kind == "-anonymous" && is_canonical(cookie.value))
            .map(|cookie| {
                let number = cookie.suffix.trim_start_matches('-').parse::<u64>();
                (number.unwrap_or(0), cookie.value)
            })
            .max()?;
        self.logout_times().all(|ms| ms <= number).then_some(token)
    }

    /// Derived from the anonymous token, so that overlapping requests move the data to the same
    /// browser.
    pub(super) fn legacy_browser_id(&self) -> Option<String> {
        let text = format!("browser {}", self.legacy_anonymous_token()?);
        let hash = digest(&SHA256, text.as_bytes());
        let prefix = u128::from_be_bytes(*hash.as_ref().first_chunk()?);
        Some(format!("{prefix:032x}"))
    }

    /// The session of the browser's last login, if that login was still in progress at a logout.
    pub(super) fn late_session_id(&self) -> Option<SessionId> {
        let login = self
            .legacy_cookies()
            .find(|cookie| cookie.kind == "-login-time")?;
        let (time, id) = login.value.split_once('.')?;
        let login_ms: u64 = time.parse().ok()?;
        let window = login_ms..=login_ms.saturating_add(TRANSIT_MS);
        let is_late = self.logout_times().any(|ms| window.contains(&ms));
        id.parse().ok().filter(|_| is_late)
    }

    /// Revokes a session that the logout should have ended, and returns its rejection.
    pub(super) async fn reject_late_login(&self, id: SessionId) -> Result<Error, Error> {
        self.revoke_if_allowed(Revoke::session(id).reason("logout"))
            .await?;
        self.checker.record_revocation(id);
        Ok(Refused::Revoked.into())
    }

    /// Moves the anonymous session's data to the browser, and deletes the cookies.
    pub(super) async fn migrate_legacy_cookies(&self, has_user: bool) -> Result<(), Error> {
        if self.legacy_cookies().next().is_none() || !self.may_use_browser_id() {
            return Ok(());
        }
        let client = &self.checker.client;
        if let Some(token) = self.legacy_anonymous_token().filter(|_| !has_user)
            && let Some(stored) = client.read_data(json!({"session_token": token})).await?
            && stored.is_anonymous_in(self.checker.audience())
        {
            // If any key exists, an overlapping request has already moved the data.
            let set = stored.entries()?;
            let expect = set.keys().map(|key| (key.clone(), Value::Null)).collect();
            let changes = KeyChanges {
                set,
                expect,
                ..KeyChanges::default()
            };
            let owner = json!({"browser_id": self.ensure_browser_id()});
            client.change_keys(owner, &changes).await?;
            self.revoke_if_allowed(Revoke::token(token).reason("moved to a browser ID"))
                .await?;
        }
        if self.legacy_anonymous_token().is_some() {
            self.ensure_browser_id();
        }
        if self.ensure_cookie_is_writable().is_ok() {
            self.clear_legacy_cookies();
        }
        Ok(())
    }

    pub(super) fn clear_legacy_cookies(&self) {
        let deletions = self
            .legacy_cookies()
            .take(DELETIONS_MAX)
            .map(|cookie| self.cookies.format(&self.request, cookie.name, "", Some(0)))
            .collect();
        lock(&self.state).legacy_deletions = Some(deletions);
    }

    /// Guards don't require the `sessions:revoke` scope.
    async fn revoke_if_allowed(&self, revoke: Revoke) -> Result<(), Error> {
        match self.checker.client.revoke(revoke).await {
            Err(error) if error.code() != "insufficient_scope" => Err(error),
            _ => Ok(()),
        }
    }

    fn logout_times(&self) -> impl Iterator<Item = u64> {
        self.legacy_cookies()
            .filter(|cookie| cookie.kind == "-logout")
            .filter_map(|cookie| cookie.value.parse().ok())
    }

    fn legacy_cookies(&self) -> impl Iterator<Item = Cookie<'_>> {
        self.request.cookies().filter_map(|(name, value)| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
            KINDS.into_iter().find_map(|kind| {
                let (base, suffix) = name.rsplit_once(kind)?;
                let is_own = self.cookies.is_own_name(&self.request, base)
                    && (suffix.is_empty() || suffix.starts_with('-'))
                    && suffix.chars().all(is_plain);
                is_own.then_some(Cookie {
                    name,
                    kind,
                    suffix,
                    value,
                })
            })
        })
    }
}

/// Nodes reject a login whose `visitor_token` is not exactly 32 bytes of Base64.
fn is_canonical(token: &str) -> bool {
    let bytes = token
        .strip_prefix("cft_")
        .map(|text| URL_SAFE_NO_PAD.decode(text));
    matches!(bytes, Some(Ok(bytes)) if bytes.len() == 32)
}
