//! A node's two HTTP listeners. They respond while the node is still starting, and they finish
//! in-flight requests when it stops.

use crate::request::call::Incoming;
use crate::request::context::{
    ApiContext, ApiDeps, BoundListener, HttpSettings, sweep_response_cache,
};
use crate::request::dispatch::handle_request;
use crate::request::route::{ListenerName, PathRoutes};
use crate::router;
use crate::routes::health;
use crate::server::start_http;
use crate::startup::{StartupHandler, StartupProgress};
use actix_web::http::Uri;
use actix_web::web::ServiceConfig;
use curfew_connection::certificate_tracker::CertificateTracker;
use curfew_connection::server::RunningServer;
use curfew_connection::tls::{HandshakeFailures, ListenerTls};
use curfew_platform::clock::Clock;
use curfew_platform::open_files::ConnectionLimits;
use curfew_service::provider::key_refresh::run_key_refresh_loop;
use curfew_service::service::Service;
use curfew_service::webhooks::sender::send_while_leading;
use curfew_stored::reindex_while_leading;
use curfew_telemetry::{Telemetry, names};
use std::io;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

/// Metadata paths to which clients append the issuer's path.
const METADATA_PATHS: [&str; 2] = [
    "/.well-known/oauth-authorization-server",
    "/.well-known/openid-configuration",
];

/// One thread is enough, because only operators and Prometheus use the `admin` listener.
const ADMIN_WORKERS: usize = 1;

/// The dependencies of [`HttpListeners::start`].
pub struct ListenerDeps {
    /// The socket for applications. It is already bound, so that a port in use is reported before
    /// the node writes to disk.
    pub api: TcpListener,
    /// The socket for operators.
    pub admin: TcpListener,
    /// The certificate of the `api` listener, if it uses HTTPS.
    pub api_tls: Option<ListenerTls>,
    /// The certificate of the `admin` listener, if it uses HTTPS.
    pub admin_tls: Option<ListenerTls>,
    /// The current certificates of all the node's listeners, for status reports.
    pub certificates: CertificateTracker,
    pub connection_limits: ConnectionLimits,
    pub settings: HttpSettings,
    pub clock: Clock,
    pub telemetry: Telemetry,
}

/// A cloneable handle to a node's listeners.
#[derive(Clone)]
pub struct HttpListeners {
    dispatcher: Arc<Dispatcher>,
    servers: [RunningServer; 2],
    bound: [BoundListener; 2],
    certificates: Arc<CertificateTracker>,
}

/// Sends requests to `startup` until the node has started, and then to `node`.
struct Dispatcher {
    startup: StartupHandler,
    node: OnceLock<Arc<ApiContext>>,
}

impl HttpListeners {
    /// Starts the listeners on dedicated threads. Until [`Self::open`] is called, they report the
    /// node's startup progress. Must be called on an actix system.
    pub fn start(deps: ListenerDeps) -> io::Result<Self> {
        let ListenerDeps {
            api,
            admin,
            api_tls,
            admin_tls,
            certificates,
            connection_limits,
            settings,
            clock,
            telemetry,
        } = deps;
        let startup = StartupHandler {
            progress: StartupProgress::new(),
            clock,
            telemetry,
            metrics_public: settings.metrics_public,
        };
        let dispatcher = Arc::new(Dispatcher {
            startup,
            node: OnceLock::new(),
        });
        let api_is_local = is_loopback(&api)? && !settings.api_is_proxied;
        let admin_is_local = is_loopback(&admin)? && !settings.admin_is_proxied;
        let bound = [
            (
                api.local_addr()?,
                api_tls.is_some() || settings.api_is_proxied,
            ),
            (admin.local_addr()?, settings.admin_has_tls),
        ]
        .map(|(address, has_tls)| BoundListener { address, has_tls });
        let api = listen(
            ListenerName::Api,
            api_is_local,
            api,
            api_tls.zip(Some(certificates.api_failures.clone())),
            settings.workers,
            connection_limits.api,
            &dispatcher,
        )?;
        let admin = listen(
            ListenerName::Admin,
            admin_is_local,
            admin,
            admin_tls.zip(Some(HandshakeFailures::default())),
            ADMIN_WORKERS,
            connection_limits.admin,
            &dispatcher,
        )?;
        Ok(Self {
            dispatcher,
            servers: [api, admin],
            bound,
            certificates: Arc::new(certificates),
        })
    }

    /// Returns the handle for reporting startup progress.
    pub fn progress(&self) -> StartupProgress {
        self.dispatcher.startup.progress.clone()
    }

    /// Starts serving the full API, including on existing connections. Returns the session service,
    /// which the other protocols share.
    pub fn open(&self, deps: ApiDeps) -> Arc<Service> {
        init_metrics();
        let node = Arc::new(ApiContext::new(deps, self.certificates.clone(), self.bound));
        health::register_health_source(&node);
        actix_web::rt::spawn(reindex_while_leading(Arc::downgrade(&node.service)));
        actix_web::rt::spawn(run_key_refresh_loop(Arc::downgrade(&node.service)));
        actix_web::rt::spawn(send_while_leading(Arc::downgrade(&node.service)));
        actix_web::rt::spawn(sweep_response_cache(Arc::downgrade(&node)));
        let service = node.service.clone();
        let result = self.dispatcher.node.set(node);
        debug_assert!(result.is_ok(), "a node starts once");
        service
    }

    /// Makes `/readyz` fail, so that load balancers choose another node. Requests are still served.
    pub fn drain(&self) {
        if let Some(node) = self.dispatcher.node.get() {
            node.drain();
        }
    }

    /// Closes streams cleanly, stops accepting connections, and gives in-flight requests a few
    /// seconds to finish.
    pub async fn stop(&self) {
        self.drain();
        if let Some(node) = self.dispatcher.node.get() {
            node.hub.close_all();
        }
        futures::future::join_all(self.servers.iter().map(RunningServer::stop)).await;
        if let Some(node) = self.dispatcher.node.get() {
            node.service.wait_for_unfinished_logouts().await;
        }
    }

    /// Closes all connections immediately. Used when startup fails.
    pub async fn abort(&self) {
        futures::future::join_all(self.servers.iter().map(RunningServer::abort)).await;
    }
}

/// Initializes the counters that alerts depend on, because Prometheus can't detect an increase in a
/// series that starts at 1.
fn init_metrics() {
    metrics::counter!(names::JWT_REJECTED_TOTAL, "reason" => "withdrawn_key").increment(0);
    metrics::counter!(names::AUDIT_DROPPED_TOTAL).increment(0);
}

fn is_loopback(socket: &TcpListener) -> io::Result<bool> {
    Ok(socket.local_addr()?.ip().is_loopback())
}

fn listen(
    listener: ListenerName,
    is_local: bool,
    socket: TcpListener,
    tls: Option<(ListenerTls, HandshakeFailures)>,
    workers: usize,
    connections_max: usize,
    dispatcher: &Arc<Dispatcher>,
) -> io::Result<RunningServer> {
    let dispatcher = dispatcher.clone();
    let routes = move |config: &mut ServiceConfig| {
        // Each request clones this, so a per-thread `Rc` avoids contention on the reference count.
        let dispatcher = Rc::new(dispatcher.clone());
        let rewrite_dispatcher = dispatcher.clone();
        let rewrite_uri = move |uri: &Uri| {
            let node = rewrite_dispatcher
                .node
                .get()
                .filter(|_| listener == ListenerName::Api)?;
            rewrite_issuer_uri(node, uri)
        };
        let handler = move |path: Rc<PathRoutes>, request, payload| {
            let dispatcher = dispatcher.clone();
            async move {
                match dispatcher.node.get() {
                    Some(shared) => {
                        handle_request(shared, &path, Incoming::Alone(request), payload).await
                    }
                    None => dispatcher.startup.handle(&path, &request),
                }
            }
        };
        router::register(config, (listener, is_local), rewrite_uri, handler);
    };
    start_http(
        listener.name(),
        socket,
        workers,
        connections_max,
        tls,
        routes,
    )
}

/// Removes the issuer's path from `uri`. Returns `None` if `uri` doesn't contain it.
fn rewrite_issuer_uri(shared: &ApiContext, uri: &Uri) -> Option<Uri> {
    let state = shared.cluster.view().read();
    let path = state
        .issuer()
        .into_iter()
        .chain(state.previous_issuers())
        .find_map(|issuer| strip_issuer_path(url_path(issuer)?, uri.path()))?;
    let query = uri
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    format!("{path}{query}").parse().ok()
}

/// Returns a URL's path without trailing slashes, or `None` if it is empty.
fn url_path(issuer: &str) -> Option<&str> {
    let (_, rest) = issuer.split_once("://")?;
    let path = rest[rest.find('/')?..].trim_end_matches('/');
    Some(path).filter(|path| !path.is_empty())
}

fn strip_issuer_path<'a>(issuer_path: &str, path: &'a str) -> Option<&'a str> {
    let metadata = METADATA_PATHS.into_iter().find(|prefix| {
        path.strip_prefix(prefix)
            .is_some_and(|suffix| suffix.trim_end_matches('/') == issuer_path)
    });
    metadata.or_else(|| {
        path.strip_prefix(issuer_path)
            .filter(|rest| rest.starts_with('/'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuer_path_is_stripped() {
        for (issuer, path) in [
            ("https://a.example", None),
            ("https://a.example/", None),
            ("https://a.example/id/x", Some("/id/x")),
            ("http://a/id/", Some("/id")),
        ] {
            assert_eq!(url_path(issuer), path, "{issuer}");
        }
        for (path, expected) in [
            (
                "/.well-known/oauth-authorization-server/id",
                Some("/.well-known/oauth-authorization-server"),
            ),
            (
                "/.well-known/openid-configuration/id/",
                Some("/.well-known/openid-configuration"),
            ),
            ("/id/.well-known/jwks.json", Some("/.well-known/jwks.json")),
            ("/id/oauth2/introspect", Some("/oauth2/introspect")),
            ("/.well-known/oauth-authorization-server/other", None),
            ("/.well-known/jwks.json/id", None),
            ("/identity/.well-known/jwks.json", None),
            ("/id", None),
        ] {
            assert_eq!(strip_issuer_path("/id", path), expected, "{path}");
        }
    }
}
