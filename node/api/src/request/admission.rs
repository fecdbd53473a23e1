//! Admits a request: checks its method, its query string, its API key with the scope, and its
//! headers. Then it waits for the position that the client has seen.
//!
//! API keys are stored and compared by their hash. Credentials of sessions are checked in
//! `sessions/credential`.

use super::body::has_body;
use super::call::{Call, Caller, Effect, Who};
use super::console_cookie;
use super::context::ApiContext;
use super::oauth_client::{self, ClientApiKey};
use super::route::{ListenerName, PathRoutes, Route, RouteAccess};
use super::scope::{ApiScope, ApiScopes};
use super::user_session;
use crate::actors::Audited;
use crate::error::{Kind, Problem, problems};
use crate::format::header::one_header;
use crate::format::json::is_jwt;
use crate::format::query::Query;
use actix_http::{Payload, Request};
use actix_web::HttpMessage as _;
use actix_web::http::Method;
use actix_web::http::header::{AUTHORIZATION, HeaderMap, HeaderName};
use bytes::Bytes;
use curfew_base::clock::BootTime;
use curfew_base::tokens;
use curfew_consensus::raft::BarrierError;
use curfew_core::domain::{ApiKey, ApiKeyStatus, Moment, SecretHash};
use std::rc::Rc;
use std::sync::Arc;

/// The longest accepted API key, bytes.
const API_KEY_MAX_BYTES: usize = 512;

/// The API key of the proxy.
static PROXY_KEY: HeaderName = HeaderName::from_static("curfew-api-key");

impl Call {
    /// Checks the method, the query string, the headers and the API key of a request.
    ///
    /// # Errors
    /// When the route does not take the method, the query string or a header is malformed, or the
    /// caller lacks the scope.
    pub(crate) async fn admit(
        shared: Arc<ApiContext>,
        path: &PathRoutes,
        request: Rc<Request>,
        payload: Payload,
        started: BootTime,
    ) -> Result<Self, Problem> {
        let route = path.find(request.method())?;
        let is_of_proxy = matches!(route.access, RouteAccess::Proxy(_));
        // A proxy passes on the query string of the user's request. It is not meant for this route.
        let query = if is_of_proxy {
            Query::default()
        } else {
            Query::parse(request.uri().query().unwrap_or_default(), route.parameters)?
        };
        let console = if path.listener == ListenerName::Admin {
            console_cookie::read(request.headers())
        } else {
            None
        };
        // Read the freshness before the state, never after it. Read later, it would prove nothing
        // about that state.
        let stale_write = route.effect.changes() && !shared.cluster.freshness().fresh;
        let mut call = Self {
            shared,
            caller: Caller::NOBODY,
            query,
            started,
            is_local: path.is_local,
            is_on_admin: path.listener == ListenerName::Admin,
            key: None,
            user_token: None,
            console,
            pattern: route.pattern,
            effect: route.effect,
            body_limit: route.body_limit,
            handler: route.handler,
            request,
            payload: Some(payload),
            body: Bytes::new(),
            name: None,
        };
        call.identify(route.access).await?;
        if route.audited().is_some_and(|kind| kind != Audited::Start) {
            call.request.extensions_mut().insert(call.caller.clone());
        }
        if route.audited() == Some(Audited::Read) {
            call.only_reads();
        }
        if !is_of_proxy {
            check_headers(route, call.headers())?;
        }
        if stale_write {
            call.catch_up().await?;
        }
        match route.effect {
            Effect::Read => call.wait_for_position().await?,
            Effect::Write | Effect::CertainWrite | Effect::ClusterChange => call.take_key().await?,
            Effect::Watch => {}
        }
        Ok(call)
    }

    /// Finds the caller, and checks the scope.
    async fn identify(&mut self, access: RouteAccess) -> Result<(), Problem> {
        if access == RouteAccess::User {
            return self.identify_user().await;
        }
        let Some((key, client_ids)) = self.presented(access).await? else {
            return Ok(());
        };
        self.caller = caller_of(&self.shared, &key.1).await?;
        self.caller.need(key.0)?;
        self.key = Some(key);
        if !client_ids.is_empty()
            && !client_ids
                .iter()
                .any(|client_id| self.caller.is_called(client_id))
        {
            let problem = Problem::new(
                Kind::ApiKeyInvalid,
                "client_id must be the name or the id of this API key",
            );
            return Err(problem.of_key(Some(key.1)));
        }
        Ok(())
    }

    /// Finds the user whose session token was sent. Another node may have started or extended the
    /// session a moment ago, so it is refused only after a barrier (G10).
    async fn identify_user(&mut self) -> Result<(), Problem> {
        let (shared, token) = (&self.shared, user_session::token(self.headers())?);
        if shared.cluster.cluster_id().is_none() {
            return Err(problems::not_formed());
        }
        let find = || {
            let (now, state) = (shared.cluster.now(), shared.cluster.view().read());
            user_session::find(&state, &token, now)
        };
        let session = match find() {
            Err(problem) if problem.may_be_outdated() => {
                catch_up_for_unknown(shared).await?;
                find()?
            }
            found => found?,
        };
        let id = session.id.to_string();
        self.caller.who = Who::User(session, id);
        self.user_token = Some(token);
        Ok(())
    }

    /// The scope that the route needs, the hash of the API key that was sent, and the client ids
    /// that came with it; `None` on a route that needs no key.
    async fn presented(
        &mut self,
        access: RouteAccess,
    ) -> Result<Option<((ApiScope, SecretHash), Vec<String>)>, Problem> {
        let (scope, hash) = match access {
            RouteAccess::Open | RouteAccess::User => return Ok(None),
            RouteAccess::Metrics if self.shared.settings.metrics_public => return Ok(None),
            RouteAccess::Metrics => (ApiScope::AdminRead, self.known_key().await?),
            RouteAccess::Scope(scope) => (scope, self.known_key().await?),
            RouteAccess::Proxy(scope) => (scope, proxy_key(self.headers())?),
            RouteAccess::Client(scope) => {
                let ClientApiKey { hash, client_ids } = {
                    let shared = self.shared.clone();
                    let is_known = |hash: &SecretHash| ApiKeyLookup::of(&shared, hash).has(hash);
                    oauth_client::key_of(self, is_known).await?
                };
                return Ok(Some(((scope, hash), client_ids)));
            }
        };
        Ok(Some(((scope, hash), Vec::new())))
    }

    /// The hash of the API key that was sent, or that a console stands for. Another node may have
    /// opened the console a moment ago, so an unknown one is refused only after a barrier (G10).
    async fn known_key(&self) -> Result<SecretHash, Problem> {
        let Some(token) = self.console() else {
            return self.key_shown();
        };
        if console_cookie::is_unknown(&self.shared, token) {
            catch_up_for_unknown(&self.shared).await?;
        }
        let console = console_cookie::opened(&self.shared, self.headers(), token)?;
        // If this cannot be noted, the console ends earlier.
        let _ = self
            .shared
            .actors
            .seen(&console.session, self.shared.cluster.now())
            .await;
        Ok(console.key)
    }

    /// Checks the caller's API key again, or the user's own session. To be called after a wait for
    /// other nodes: it may have been revoked in the meantime.
    ///
    /// # Errors
    /// When it is not valid any more.
    pub(crate) fn check_key(&self) -> Result<(), Problem> {
        if self.user_token.is_some() {
            let now = self.shared.cluster.now();
            return self
                .own_session(&self.shared.cluster.view().read(), now)
                .map(|_| ());
        }
        let Some((scope, hash)) = self.key else {
            return Ok(());
        };
        // The session of a console may have ended in the meantime too.
        let hash = if self.console.is_some() {
            self.key_shown()?
        } else {
            hash
        };
        identify(&self.shared, (scope, hash)).map(|_| ())
    }

    /// The hash of the API key in `Authorization`, or of the one that the cookie of a console
    /// stands for.
    fn key_shown(&self) -> Result<SecretHash, Problem> {
        match &self.console {
            Some(token) => console_cookie::opened(&self.shared, self.headers(), token)
                .map(|console| console.key),
            None => bearer(self.headers()).map(tokens::hash_key),
        }
    }

    /// Finds the caller on an open route that shows more to callers with this scope.
    ///
    /// # Errors
    /// When the request has no API key, or the key lacks the scope.
    pub(crate) fn identify_for(&self, scope: ApiScope) -> Result<Caller, Problem> {
        identify(&self.shared, (scope, self.key_shown()?))
    }
}

fn check_headers(route: &Route, headers: &HeaderMap) -> Result<(), Problem> {
    let takes_body = match route.method {
        Method::GET => false,
        // A `DELETE` that takes query parameters accepts the same values in a body.
        Method::DELETE => !route.parameters.is_empty(),
        _ => true,
    };
    if !takes_body && has_body(headers) {
        return Err(Problem::new(
            Kind::InvalidRequest,
            "this request takes no body; send it without one",
        ));
    }
    Ok(())
}

/// Waits for a barrier before an unknown key, console or session token is refused. A separate limit applies to
/// these requests, so that a flood of wrong keys does not block callers with known keys.
async fn catch_up_for_unknown(shared: &ApiContext) -> Result<(), Problem> {
    let _place = shared
        .unknown_keys
        .try_acquire()
        .map_err(|_| Problem::from(BarrierError::Overloaded))?;
    shared.cluster.barrier().await.map_err(Problem::from)?;
    Ok(())
}

/// Finds the holder of an API key. This node refuses an unknown key only after a barrier (G10),
/// because another node may have created the key a moment ago.
///
/// # Errors
/// When the key is not valid, or the barrier failed.
pub(crate) async fn caller_of(shared: &ApiContext, hash: &SecretHash) -> Result<Caller, Problem> {
    let known = ApiKeyLookup::of(shared, hash);
    if known.has(hash) || shared.cluster.cluster_id().is_none() {
        return known.caller(shared, hash);
    }
    catch_up_for_unknown(shared).await?;
    current_caller(shared, hash)
}

/// Finds the holder of an API key by this node's current state.
///
/// # Errors
/// When the key is not valid.
pub(crate) fn current_caller(shared: &ApiContext, hash: &SecretHash) -> Result<Caller, Problem> {
    ApiKeyLookup::of(shared, hash).caller(shared, hash)
}

/// Finds the caller by this node's current state, and checks the scope.
fn identify(shared: &ApiContext, (scope, hash): (ApiScope, SecretHash)) -> Result<Caller, Problem> {
    let caller = current_caller(shared, &hash)?;
    caller.need(scope).map(|()| caller)
}

/// Whether a text can be an API key.
pub(crate) fn is_api_key(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= API_KEY_MAX_BYTES
        && text.bytes().all(|b| b.is_ascii_graphic() && b != b',')
}

/// The API key of a request, as it was sent.
///
/// # Errors
/// [`Kind::ApiKeyMissing`] without one, [`Kind::InvalidRequest`] when the header is malformed or
/// there twice.
fn bearer(headers: &HeaderMap) -> Result<&str, Problem> {
    let mut sent = headers.get_all(AUTHORIZATION);
    let Some(header) = sent.next() else {
        return Err(Problem::new(
            Kind::ApiKeyMissing,
            "send an API key as Authorization: Bearer <key>",
        ));
    };
    if sent.next().is_some() {
        return Err(Problem::new(
            Kind::InvalidRequest,
            "the header Authorization occurs more than once; send it once",
        ));
    }
    let malformed = || {
        Problem::new(
            Kind::InvalidRequest,
            "the header Authorization must be Bearer, a space and the API key",
        )
    };
    let (scheme, key) = header
        .to_str()
        .ok()
        .and_then(|text| text.split_once(' '))
        .ok_or_else(malformed)?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(Problem::new(
            Kind::ApiKeyMissing,
            "send the API key as Authorization: Bearer <key>",
        ));
    }
    let key = key.trim_start_matches(' ');
    if key.len() > API_KEY_MAX_BYTES && is_jwt(key) {
        return Err(Problem::new(
            Kind::InvalidRequest,
            "the header Authorization contains a JWT; send an API key there, and the JWT in the body",
        ));
    }
    if is_api_key(key) {
        Ok(key)
    } else {
        Err(malformed())
    }
}

/// The API key of a proxy.
///
/// # Errors
/// [`Kind::ApiKeyMissing`] without one, [`Kind::ApiKeyInvalid`] for several.
fn proxy_key(headers: &HeaderMap) -> Result<SecretHash, Problem> {
    let sent = one_header(headers, &PROXY_KEY)
        .map_err(|problem| Problem::new(Kind::ApiKeyInvalid, problem.detail()))?;
    let missing = || {
        Problem::new(
            Kind::ApiKeyMissing,
            "the proxy must send an API key with the scope sessions:read in the header Curfew-Api-Key",
        )
    };
    sent.map(|key| tokens::hash_key(key.trim()))
        .ok_or_else(missing)
}

/// What this node knows about an API key that was sent.
struct ApiKeyLookup {
    /// The hash of the cluster's root key; `None` until the cluster has formed.
    cluster_root: Option<SecretHash>,
    /// The hash of the root key in this node's settings. It is valid until the cluster has formed.
    /// Afterwards it only selects a better error text.
    own_root: Option<SecretHash>,
    /// The API key whose current or previous secret has the hash that was sent.
    api_key: Option<Arc<ApiKey>>,
}

impl ApiKeyLookup {
    /// Looks up a hash in the replicated state and in this node's settings.
    fn of(shared: &ApiContext, hash: &SecretHash) -> Self {
        let state = shared.cluster.view().read();
        Self {
            cluster_root: state.root_key().copied(),
            own_root: shared.own_root,
            api_key: state.api_key_by_hash(hash).cloned(),
        }
    }

    /// Whether the hash belongs to a known key, which may have expired or been replaced.
    fn has(&self, hash: &SecretHash) -> bool {
        self.api_key.is_some() || self.is_root(hash)
    }

    fn is_root(&self, hash: &SecretHash) -> bool {
        self.cluster_root
            .or(self.own_root)
            .is_some_and(|root| tokens::keys_equal(&root, hash))
    }

    /// Finds the caller that has this key, and notes that the key was used.
    fn caller(self, shared: &ApiContext, hash: &SecretHash) -> Result<Caller, Problem> {
        let now = if self.is_timed() {
            shared.cluster.now()
        } else {
            Moment::default()
        };
        let caller = self
            .identify(hash, now)
            .map_err(|problem| problem.of_key(Some(*hash)))?;
        if let Some(key) = caller.api_key() {
            shared.actors.key_used(key, now);
        }
        Ok(caller)
    }

    /// Whether the key can expire or be replaced.
    fn is_timed(&self) -> bool {
        self.api_key.is_some()
    }

    /// Finds the caller that has this key at `now`. The time matters only if [`Self::is_timed`].
    ///
    /// # Errors
    /// [`Kind::ApiKeyInvalid`], or [`Kind::NotFormed`] on a node without a cluster, which knows
    /// only the root key of its settings.
    fn identify(self, hash: &SecretHash, now: Moment) -> Result<Caller, Problem> {
        let invalid = |detail: &str| Err(Problem::new(Kind::ApiKeyInvalid, detail));
        if self.is_root(hash) {
            return Ok(Caller {
                presented: Some(*hash),
                ..Caller::ROOT
            });
        }
        match self.api_key {
            Some(key) => good(key, hash, now),
            None if self.cluster_root.is_none() => Err(Problem::new(
                Kind::NotFormed,
                "this node belongs to no cluster yet; until then it accepts only the root API key of its settings",
            )),
            None if self
                .own_root
                .is_some_and(|root| tokens::keys_equal(&root, hash)) =>
            {
                invalid(
                    "this is the root API key of this node's settings, but the cluster has another one; \
                 use that one, or set a new one with `curfew api-keys reset-root`",
                )
            }
            None => invalid(
                "this cluster does not know the API key; if the root API key is lost, replace it with `curfew api-keys reset-root`",
            ),
        }
    }
}

fn good(key: Arc<ApiKey>, hash: &SecretHash, now: Moment) -> Result<Caller, Problem> {
    let detail = match key.status(hash, now) {
        ApiKeyStatus::Good => {
            return Ok(Caller {
                scopes: ApiScopes::of_bits(key.scopes),
                who: Who::Key(key),
                presented: Some(*hash),
            });
        }
        ApiKeyStatus::Expired(at) => format!("the API key expired at {at}"),
        ApiKeyStatus::Replaced(until) => {
            format!("the API key was replaced, and was valid until {until}; use the new one")
        }
    };
    Err(Problem::new(Kind::ApiKeyInvalid, detail))
}

#[cfg(test)]
mod tests;
