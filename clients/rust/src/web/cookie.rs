//! The session cookie's name and attributes, and the requests that may use it.

use super::request::{Environment, Request};
use crate::Error;
use crate::client::{BROWSER_COOKIE, SessionInfo};
use crate::identity::checker::is_session_token;
use curfew_verifier::middleware::{Carrier, CrossSite};
use std::sync::atomic::{AtomicU64, Ordering};

/// Limits how many calls to a node one request can cause.
const COOKIES_MAX: usize = 4;
const HOST_NAME: &str = "__Host-session";
const DOMAIN_NAME: &str = "__Secure-session";
const BROWSER_SUFFIX: &str = "-browser";
const CROSS_SITE: &str = "Secure; SameSite=None";

/// Settings for the session cookie and for cross-site request protection.
///
/// ```
/// # let curfew = curfew_sessions::testing::Fake::new().curfew();
/// use curfew_sessions::CookieSettings;
///
/// let settings = CookieSettings::new().secure(true).trusted_origins(["https://app.example.com"]);
/// let curfew = curfew.with_cookies(settings)?;
/// # Ok::<(), curfew_sessions::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct CookieSettings {
    name: Option<String>,
    domain: Option<String>,
    secure: Option<bool>,
    same_site_none: Option<bool>,
    same_site_strict: bool,
    trusted_origins: Vec<String>,
    cross_site_paths: Vec<String>,
}

impl CookieSettings {
    /// Returns the default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the name. The default is `__Host-session`, or `session` on plain HTTP at localhost.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Also sends the cookie to the subdomains of this domain, such as `example.com`.
    pub fn domain(mut self, domain: impl Into<String>) -> Self {
        self.domain = Some(domain.into());
        self
    }

    /// Sets whether the cookie is `Secure`. By default it is, except on plain HTTP at localhost.
    pub fn secure(mut self, secure: bool) -> Self {
        self.secure = Some(secure);
        self
    }

    /// Selects `SameSite=None` or `SameSite=Lax`. The default is `None` only if a trusted origin is
    /// on another site.
    pub fn same_site_none(mut self, is_none: bool) -> Self {
        self.same_site_none = Some(is_none);
        self
    }

    /// Selects `SameSite=Strict`. A browser that arrives from another site, including your identity
    /// provider, then has no login on its first page.
    pub fn same_site_strict(mut self, is_strict: bool) -> Self {
        self.same_site_strict = is_strict;
        self
    }

    /// Allows pages on these origins to send state-changing requests.
    pub fn trusted_origins(mut self, origins: impl IntoIterator<Item: Into<String>>) -> Self {
        self.trusted_origins = origins.into_iter().map(Into::into).collect();
        self
    }

    /// Allows any site to post a login to these paths, such as an identity provider's callback.
    /// Cross-site requests to them have no user.
    pub fn cross_site_paths(mut self, paths: impl IntoIterator<Item: Into<String>>) -> Self {
        self.cross_site_paths = paths.into_iter().map(Into::into).collect();
        self
    }

    fn validate(&self) -> Result<(), Error> {
        let name = self
            .name
            .as_deref()
            .unwrap_or("session")
            .to_ascii_lowercase();
        Carrier::bearer_or_cookie(&name).map_err(Error::settings)?;
        let is_domain = |text: &str| {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
        };
        let is_path = |path: &String| path.starts_with('/') && !path.contains(['?', '#', '*']);
        let problem = if !self.domain.as_deref().is_none_or(is_domain) {
            "the cookie's domain must have the form example.com"
        } else if self.domain.is_some() && name.starts_with("__host-") {
            "a __Host- cookie cannot have a domain; begin its name with __Secure-"
        } else if self.secure == Some(false)
            && (name.starts_with("__") || self.same_site_none == Some(true))
        {
            "a cookie must be secure if it has SameSite=None or a prefix such as __Host-"
        } else if self.same_site_strict && self.same_site_none == Some(true) {
            "a cookie cannot have both SameSite=Strict and SameSite=None"
        } else if !self.cross_site_paths.iter().all(is_path) {
            "a cross-site path must have the form /callback"
        } else {
            return Ok(());
        };
        Err(Error::settings(problem))
    }
}

pub(crate) struct CookiePolicy {
    settings: CookieSettings,
    cross_site: CrossSite,
    /// The number of cookies that this process has issued, for detecting concurrent logins.
    issued: AtomicU64,
}

impl CookiePolicy {
    pub(crate) fn new(settings: CookieSettings) -> Result<Self, Error> {
        settings.validate()?;
        let cross_site =
            CrossSite::refuse_except(&settings.trusted_origins).map_err(Error::settings)?;
        Ok(Self {
            settings,
            cross_site,
            issued: AtomicU64::new(0),
        })
    }

    pub(crate) fn is_callback(&self, path: &str) -> bool {
        self.settings
            .cross_site_paths
            .iter()
            .any(|allowed| allowed == path)
    }

    /// Returns the name and token of each session cookie in the request.
    pub(super) fn find<'a>(&self, request: &'a Request) -> Vec<(&'a str, &'a str)> {
        find_tokens(request, |name| self.is_own_name(request, name))
    }

    /// Returns the name and value of the browser ID's cookie.
    pub(super) fn find_browser<'a>(&self, request: &'a Request) -> Option<(&'a str, &'a str)> {
        let is_id_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        request.cookies().find(|(name, id)| {
            name.strip_suffix(BROWSER_SUFFIX)
                .is_some_and(|name| self.is_own_name(request, name))
                && (20..=256).contains(&id.len())
                && id.bytes().all(is_id_byte)
        })
    }

    /// Also returns the cookies from before `domain` was set or removed, whose sessions would
    /// return if the setting were changed back.
    pub(super) fn find_revocable<'a>(&self, request: &'a Request) -> Vec<(&'a str, &'a str)> {
        let retired = match self.name(false) {
            HOST_NAME => DOMAIN_NAME,
            DOMAIN_NAME => HOST_NAME,
            _ => return self.find(request),
        };
        [
            self.find(request),
            find_tokens(request, |name| name == retired),
        ]
        .concat()
    }

    /// Returns a `Set-Cookie` value that expires with the browser or with the session, regardless
    /// of the local clock.
    pub(super) fn issue(
        &self,
        request: &Request,
        token: &str,
        session: &SessionInfo,
    ) -> Result<String, Error> {
        if !is_session_token(token) {
            return Err(Error::settings("the node returned no session token"));
        }
        self.issued.fetch_add(1, Ordering::Relaxed);
        Ok(self.format(request, self.new_name(request), token, max_age(session)?))
    }

    /// The cookie is never `Strict`, because a request without it would replace the browser's ID.
    pub(super) fn issue_browser(
        &self,
        request: &Request,
        id: &str,
        max_age: Option<i64>,
    ) -> String {
        let name = match self.find_browser(request) {
            Some((name, _)) => name.to_owned(),
            None => format!("{}{BROWSER_SUFFIX}", self.new_name(request)),
        };
        let may_be_secure = self.settings.secure.unwrap_or_else(|| {
            self.environment(request) != Environment::Development || request.trusts_localhost()
        });
        // An identity provider's posted callback needs the ID, even in development.
        let attributes = if may_be_secure && !self.settings.cross_site_paths.is_empty() {
            CROSS_SITE
        } else {
            self.attributes(request, &name, false)
        };
        self.format_with(request, &name, id, max_age, attributes)
    }

    fn new_name(&self, request: &Request) -> &str {
        self.name(self.environment(request) == Environment::Development)
    }

    /// Whether the request may use or set the browser ID, which other sites can send if there are
    /// cross-site paths.
    pub(super) fn may_act_for_browser(&self, request: &Request) -> bool {
        if self.is_forged(request) {
            request.is_callback
        } else if self.settings.cross_site_paths.is_empty() {
            !self.violates_lax(request)
        } else {
            !self.is_embedded(request)
        }
    }

    /// Whether `SameSite` may have kept the browser from sending its cookies.
    pub(super) fn may_be_withheld(&self, request: &Request) -> bool {
        self.is_forged(request)
            || (self.settings.same_site_strict
                && request.header("sec-fetch-site") == Some("cross-site"))
    }

    pub(super) fn issued_count(&self) -> u64 {
        self.issued.load(Ordering::Relaxed)
    }

    /// Returns a `Set-Cookie` value that deletes the request's cookie, if it has one.
    pub(super) fn delete(&self, request: &Request) -> Option<String> {
        Some(self.format(request, self.find(request).first()?.0, "", Some(0)))
    }

    /// Whether this is a state-changing request or a WebSocket handshake from an untrusted origin.
    pub(super) fn is_forged(&self, request: &Request) -> bool {
        let method = if request.is_safe { "GET" } else { "POST" };
        self.cross_site
            .is_forged(method, None, |name| request.header(name).map(str::as_bytes))
    }

    /// Whether an untrusted site sent a request that has the cookie only because of
    /// `SameSite=None`.
    pub(super) fn violates_lax(&self, request: &Request) -> bool {
        let trusted = self.cross_site.trusted_origins();
        self.settings.same_site_none.unwrap_or(!trusted.is_empty()) && self.is_embedded(request)
    }

    fn is_embedded(&self, request: &Request) -> bool {
        let trusted = self.cross_site.trusted_origins();
        let origin = request.header("origin");
        let is_cross_site = match request.header("sec-fetch-site") {
            Some(site) => site == "cross-site",
            None => origin.is_some_and(|origin| !request.is_same_site(origin)),
        };
        let is_link = request.header("sec-fetch-mode") == Some("navigate")
            && matches!(request.header("sec-fetch-dest"), None | Some("document"));
        // Frames and images send no `Origin`.
        let source = origin.or(request.header("referer")).unwrap_or_default();
        let is_source = |origin: &String| source.split('/').take(3).eq(origin.split('/'));
        is_cross_site && !is_link && !trusted.iter().any(is_source)
    }

    fn is_own_name(&self, request: &Request, name: &str) -> bool {
        name == self.name(false)
            || (name == self.name(true)
                && self.settings.secure.is_none()
                && request.is_plain_loopback())
    }

    fn name(&self, is_development: bool) -> &str {
        match &self.settings.name {
            Some(name) => name,
            None if is_development || self.settings.secure == Some(false) => "session",
            None if self.settings.domain.is_some() => DOMAIN_NAME,
            None => HOST_NAME,
        }
    }

    fn environment(&self, request: &Request) -> Environment {
        match self.settings.secure {
            Some(true) => Environment::Production,
            _ => request.environment(),
        }
    }

    fn format(&self, request: &Request, name: &str, value: &str, max_age: Option<i64>) -> String {
        let attributes = self.attributes(request, name, self.settings.same_site_strict);
        self.format_with(request, name, value, max_age, attributes)
    }

    fn attributes(&self, request: &Request, name: &str, is_strict: bool) -> &'static str {
        let may_be_production = self.environment(request) != Environment::Development;
        let is_secure = self
            .settings
            .secure
            .unwrap_or(may_be_production || name.starts_with("__"));
        let trusts_other_site = self
            .cross_site
            .trusted_origins()
            .iter()
            .any(|origin| !request.is_same_site(origin));
        let is_cross_site =
            may_be_production && self.settings.same_site_none.unwrap_or(trusts_other_site);
        match (is_secure, is_cross_site) {
            (true, _) if is_strict => "Secure; SameSite=Strict",
            (false, _) if is_strict => "SameSite=Strict",
            (true, true) => CROSS_SITE,
            (true, false) => "Secure; SameSite=Lax",
            (false, _) => "SameSite=Lax",
        }
    }

    fn format_with(
        &self,
        request: &Request,
        name: &str,
        value: &str,
        max_age: Option<i64>,
        attributes: &str,
    ) -> String {
        let lifetime = max_age
            .map(|seconds| format!("; Max-Age={seconds}"))
            .unwrap_or_default();
        let cookie = format!("{name}={value}; Path=/{lifetime}; HttpOnly; {attributes}");
        match &self.settings.domain {
            Some(domain) if self.environment(request) == Environment::Production => {
                format!("{cookie}; Domain={domain}")
            }
            _ => cookie,
        }
    }
}

/// Returns `None` if the session's cookies end with the browser.
pub(super) fn max_age(session: &SessionInfo) -> Result<Option<i64>, Error> {
    let seconds = |text: &str| {
        text.parse()
            .map(jiff::Timestamp::as_second)
            .map_err(Error::settings)
    };
    let max_age = seconds(&session.expires_at)? - seconds(&session.last_seen_at)?;
    let lifetime = session.attributes.get(BROWSER_COOKIE.0);
    let is_persistent = lifetime.is_none_or(|value| value != BROWSER_COOKIE.1);
    Ok(is_persistent.then_some(max_age.max(1)))
}

fn find_tokens(request: &Request, has_name: impl Fn(&str) -> bool) -> Vec<(&str, &str)> {
    request
        .cookies()
        .filter(|(name, value)| has_name(name) && is_session_token(value))
        .take(COOKIES_MAX)
        .collect()
}
