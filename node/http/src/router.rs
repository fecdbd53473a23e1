//! Registers the route table with the actix-web router. The router matches only the path. The
//! method is checked later, so that a request with the wrong method gets the same headers, log
//! line, and metrics as any other request.

use crate::request::route::{ListenerName, PathRoutes};
use crate::routes::table::ROUTES;
use crate::server::handler_service;
use actix_web::dev::{Payload, Service as _};
use actix_web::http::Uri;
use actix_web::web::{self, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};
use std::rc::Rc;

/// The pages whose addresses people type, so they also accept a trailing slash.
const PAGES: [&str; 2] = ["/console", "/docs"];

/// Registers a listener's paths. If no path matches, `rewrite_uri` may rewrite the request, which
/// is then routed again. `handler` also receives requests that still don't match.
pub(crate) fn register<Fut: Future<Output = HttpResponse> + 'static>(
    config: &mut ServiceConfig,
    (listener, is_local): (ListenerName, bool),
    rewrite_uri: impl Fn(&Uri) -> Option<Uri> + Clone + 'static,
    handler: impl Fn(Rc<PathRoutes>, HttpRequest, Payload) -> Fut + Clone + 'static,
) {
    let service = |path: Rc<PathRoutes>| {
        let handler = handler.clone();
        handler_service(move |request, payload| handler(path.clone(), request, payload))
    };
    let mut patterns = Vec::new();
    for path in PathRoutes::for_listener(ROUTES, listener, is_local)
        .into_iter()
        .map(Rc::new)
    {
        let with_slash = PAGES
            .contains(&path.pattern)
            .then(|| format!("{}/", path.pattern));
        patterns.extend(
            path.patterns()
                .into_iter()
                .chain(with_slash)
                .map(|pattern| (pattern, path.clone())),
        );
    }
    // The router tries the patterns in order. Most requests are for `authenticate`, and comparing
    // strings is cheaper than matching regular expressions.
    patterns
        .sort_by_key(|(pattern, _)| (!pattern.ends_with("/authenticate"), pattern.contains('{')));
    let register_patterns = |config: &mut ServiceConfig| {
        for (pattern, path) in &patterns {
            config.service(web::service(pattern).finish(service(path.clone())));
        }
    };
    let rewrite_scope =
        web::scope("")
            .configure(register_patterns)
            .wrap_fn(move |mut request, router| {
                if let Some(uri) = rewrite_uri(request.uri()) {
                    request.match_info_mut().get_mut().update(&uri);
                    request.head_mut().uri = uri;
                }
                router.call(request)
            });
    config
        .configure(register_patterns)
        .service(rewrite_scope)
        .default_service(service(Rc::new(PathRoutes::unknown(ROUTES, listener))));
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::App;
    use actix_web::test::{TestRequest, call_and_read_body, init_service};

    /// Asserts that each URI is routed to its pattern. URIs may start with `/issuer`.
    async fn assert_routed(listener: ListenerName, table: &[(&str, &str)]) {
        let rewrite_uri = |uri: &Uri| uri.path().strip_prefix("/issuer")?.parse().ok();
        let handler =
            |path: Rc<PathRoutes>, _, _| async move { HttpResponse::Ok().body(path.pattern) };
        let app =
            App::new().configure(|config| register(config, (listener, true), rewrite_uri, handler));
        let app = init_service(app).await;
        for (uri, pattern) in table {
            let request = TestRequest::get().uri(uri).to_request();
            assert_eq!(call_and_read_body(&app, request).await, *pattern, "{uri}");
        }
    }

    #[actix_rt::test]
    async fn paths_match_expected_patterns() {
        let table = [
            ("/v1/sessions/authenticate", "/v1/sessions/authenticate"),
            ("/v1/sessions/%61uthenticate", "/v1/sessions/authenticate"),
            ("/v1/sessions/ses_x", "/v1/sessions/{session_id}"),
            ("/v1/sessions/ses%2Fx", "/v1/sessions/{session_id}"),
            ("/v1/sessions/%FF%00", "/v1/sessions/{session_id}"),
            ("/v1/forward-auth", "/v1/forward-auth"),
            ("/v1/forward-auth/app/x?y", "/v1/forward-auth"),
            ("/issuer/oauth2/introspect", "/oauth2/introspect"),
            ("/issuer/keys/a.pem", "/keys/{kid}.pem"),
            ("/issuer/issuer/livez", "unknown"),
            ("/v1/forward-authority", "unknown"),
            ("/v1/sessions/", "unknown"),
            ("/v1/sessions/ses_x/", "unknown"),
            ("/docs/", "/docs"),
            ("/issuer/docs/", "/docs"),
            ("/console/", "unknown"),
            ("/metrics", "unknown"),
            ("/", "/"),
            ("*", "unknown"),
        ];
        assert_routed(ListenerName::Api, &table).await;
    }

    #[actix_rt::test]
    async fn no_pattern_shadows_another() {
        for listener in [ListenerName::Api, ListenerName::Admin] {
            let paths = PathRoutes::for_listener(ROUTES, listener, true);
            let uris: Vec<_> = paths
                .iter()
                .map(|path| path.pattern.replace(['{', '}'], ""))
                .collect();
            let table: Vec<_> = uris
                .iter()
                .zip(&paths)
                .map(|(uri, path)| (uri.as_str(), path.pattern))
                .collect();
            assert_routed(listener, &table).await;
        }
    }
}
