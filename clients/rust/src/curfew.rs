//! The application's connection to a cluster.

use crate::error::warn;
use crate::identity::checker::Checker;
use crate::web::cookie::CookiePolicy;
use crate::web::proxies::TrustedProxies;
use crate::web::redirect::LoginUrl;
use crate::web::session::Site;
use crate::{Client, CookieSettings, Error};
use curfew_verifier::{Fact, Verifier};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A connection to a cluster. Create one per process, and clone it as needed.
#[derive(Clone)]
pub struct Curfew {
    pub(crate) checker: Arc<Checker>,
    pub(crate) cookies: Arc<CookiePolicy>,
    pub(crate) site: Option<Arc<Site>>,
}

/// A [`Curfew`] that is not connected yet. To specify the connection settings in code, convert a
/// [`verifier::Builder`](curfew_verifier::Builder) with `Builder::from`.
#[derive(Debug)]
pub struct Builder(curfew_verifier::Builder);

impl Curfew {
    /// Reads [the variables](curfew_verifier::Builder::from_env) that `curfew applications add`
    /// prints.
    pub fn from_env() -> Result<Builder, Error> {
        Ok(Builder(
            curfew_verifier::Builder::from_env()?.observer(log_event),
        ))
    }

    /// Replaces the cookie and cross-site settings. Fails if a setting is invalid.
    pub fn with_cookies(self, settings: CookieSettings) -> Result<Self, Error> {
        let cookies = Arc::new(CookiePolicy::new(settings)?);
        Ok(Self { cookies, ..self })
    }

    /// Redirects a browser to `url`, such as `/login`, when it opens a page that requires a
    /// [`User`](crate::User). The login handler can take a [`ReturnPath`](crate::ReturnPath) to
    /// send it back. Requests other than a `GET` for HTML still receive 401.
    pub fn with_login_url(mut self, url: &str) -> Result<Self, Error> {
        self.site_mut().login_url = Some(LoginUrl::parse(url)?);
        Ok(self)
    }

    /// Trusts `X-Forwarded-For` from these addresses or networks, such as `10.0.0.0/8`, so that a
    /// login records the client's address instead of the proxy's.
    pub fn with_trusted_proxies(
        mut self,
        proxies: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<Self, Error> {
        self.site_mut().proxies = TrustedProxies::parse(proxies)?;
        Ok(self)
    }

    /// Keeps requests for these paths, such as `/poll` or `/poll/*`, from resetting the idle timeout.
    pub fn with_passive_paths(
        mut self,
        paths: impl IntoIterator<Item: Into<String>>,
    ) -> Result<Self, Error> {
        let paths: Vec<String> = paths.into_iter().map(Into::into).collect();
        let is_valid = |path: &String| {
            let prefix = path.strip_suffix('*').unwrap_or(path);
            prefix.starts_with('/') && !prefix.contains(['?', '#', '*'])
        };
        if !paths.iter().all(is_valid) {
            return Err(Error::settings(
                "a passive path must have the form /poll or /poll/*",
            ));
        }
        self.site_mut().passive_paths = paths;
        Ok(self)
    }

    /// Sets the lifetime of logins that don't specify a [`ttl`](crate::Login::ttl). The policy's
    /// maximum caps it. Fails if it is shorter than a second.
    pub fn with_lifetime(mut self, lifetime: Duration) -> Result<Self, Error> {
        self.site_mut().lifetime_seconds = Some(whole_seconds(lifetime)?);
        Ok(self)
    }

    /// Sets the default [idle timeout](crate::Login::idle_timeout) of logins, like
    /// [`with_lifetime`](Self::with_lifetime).
    pub fn with_idle_timeout(mut self, timeout: Duration) -> Result<Self, Error> {
        self.site_mut().idle_timeout_seconds = Some(whole_seconds(timeout)?);
        Ok(self)
    }

    /// Sets the default for [`Login::remember`](crate::Login::remember).
    #[must_use]
    pub fn with_remember(mut self, remember: bool) -> Self {
        self.site_mut().remember = Some(remember);
        self
    }

    /// Returns the client, for operations such as revoking another user's sessions.
    pub fn client(&self) -> &Client {
        &self.checker.client
    }

    /// Returns the verifier, for example to report its status in a health check.
    pub fn verifier(&self) -> &Verifier {
        &self.checker.verifier
    }

    fn site_mut(&mut self) -> &mut Site {
        Arc::make_mut(self.site.get_or_insert_default())
    }

    pub(crate) fn new(client: Client, verifier: Verifier) -> Self {
        let cookies = CookiePolicy::new(CookieSettings::new()).expect("the defaults are valid");
        Self {
            checker: Arc::new(Checker::new(client, verifier)),
            cookies: Arc::new(cookies),
            site: None,
        }
    }
}

impl Builder {
    /// Connects to the cluster. Fails if the API key is rejected, a certificate is not trusted, or
    /// no node is ready within 30 seconds.
    pub async fn connect(self) -> Result<Curfew, Error> {
        Ok(Curfew::new(Client::new(&self.0)?, self.0.connect().await?))
    }

    /// Connects in the background, so that the application can start during an outage.
    pub fn start(self) -> Result<Curfew, Error> {
        Ok(Curfew::new(Client::new(&self.0)?, self.0.start()?))
    }
}

impl From<curfew_verifier::Builder> for Builder {
    fn from(settings: curfew_verifier::Builder) -> Self {
        Self(settings)
    }
}

impl fmt::Debug for Curfew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Curfew").field(self.verifier()).finish()
    }
}

fn whole_seconds(duration: Duration) -> Result<u64, Error> {
    match duration.as_secs() {
        0 => Err(Error::settings("a lifetime must be at least one second")),
        seconds => Ok(seconds),
    }
}

fn log_event(event: &Fact) {
    match event {
        Fact::Stale => warn("the revocation feed is interrupted; reconnecting"),
        Fact::KeyRefused { node, status } => {
            warn(format!("{node} rejected the API key with status {status}"))
        }
        _ => log::debug!(target: "curfew_sessions", "{event:?}"),
    }
}
