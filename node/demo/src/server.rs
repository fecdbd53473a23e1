//! The demo's HTTP servers and their request guards. Each serves one shop instance and the page.

use super::page;
use super::scenario::Scenario;
use super::shop::{self, Shop};
use actix_web::dev::ServerHandle;
use actix_web::guard::{self, GuardContext};
use actix_web::http::Method;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, LOCATION};
use actix_web::middleware::DefaultHeaders;
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, web};
use std::io;
use std::net::TcpListener;
use std::sync::Arc;

const CSP: &str = "default-src 'self'; frame-ancestors 'none'";

const FETCH_SITE: &str = "sec-fetch-site";

pub(super) struct ServerHandles(Vec<ServerHandle>);

impl ServerHandles {
    pub(super) async fn stop(self) {
        // Don't stop gracefully, because `/watch` streams stay open indefinitely.
        futures::future::join_all(self.0.iter().map(|server| server.stop(false))).await;
    }
}

/// Serves each instance of the shop on its listener.
pub(super) fn serve(
    shops: [Shop; 2],
    listeners: Vec<TcpListener>,
    scenario: &Arc<Scenario>,
) -> io::Result<ServerHandles> {
    let mut handles = Vec::new();
    for (shop, listener) in shops.into_iter().zip(listeners) {
        let shop = web::Data::new(shop);
        let scenario = web::Data::from(scenario.clone());
        let app = move || {
            let headers = DefaultHeaders::new()
                .add((CONTENT_SECURITY_POLICY, CSP))
                .add((CACHE_CONTROL, "no-store"));
            let routes = web::scope("")
                .guard(guard::Host(shop.device.host))
                .guard(guard::fn_guard(is_get_or_same_origin))
                .configure(|config| shop::routes(config, &shop))
                .configure(page::routes);
            App::new()
                .app_data(shop.clone())
                .app_data(scenario.clone())
                .wrap(headers)
                .service(routes)
                .default_service(web::to(redirect_to_canonical_host))
        };
        let server = HttpServer::new(app)
            .workers(1)
            // Otherwise a `/watch` event can wait 40 ms for a delayed ACK.
            .tcp_nodelay(true)
            .disable_signals()
            .listen(listener)?
            .run();
        handles.push(server.handle());
        actix_web::rt::spawn(server);
    }
    Ok(ServerHandles(handles))
}

/// Guards against cross-site request forgery.
fn is_get_or_same_origin(request: &GuardContext<'_>) -> bool {
    let site = request.head().headers().get(FETCH_SITE);
    request.head().method == Method::GET || site.is_none_or(|site| site == "same-origin")
}

async fn redirect_to_canonical_host(shop: web::Data<Shop>, request: HttpRequest) -> HttpResponse {
    if request.path() == "/" {
        HttpResponse::Found()
            .insert_header((LOCATION, shop.device.address()))
            .finish()
    } else {
        HttpResponse::NotFound().finish()
    }
}
