//! Serves the demo page and the routes that its script calls.

use super::nodes::COUNT;
use super::scenario::Scenario;
use actix_web::{HttpResponse, web};
use curfew_http::console_file;
use serde_json::json;

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// Tuples of `(path, media type, contents)`.
const FILES: &[(&str, &str, &str)] = &[
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("page/index.html"),
    ),
    (
        "/demo.css",
        "text/css; charset=utf-8",
        include_str!("page/demo.css"),
    ),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/demo.js", SCRIPT, include_str!("page/demo.js")),
    ("/guide.js", SCRIPT, include_str!("page/guide.js")),
    ("/next.js", SCRIPT, include_str!("page/next.js")),
    ("/view.js", SCRIPT, include_str!("page/view.js")),
];

pub(super) fn routes(config: &mut web::ServiceConfig) {
    for &(path, media_type, text) in FILES.iter() {
        let file = move || async move { HttpResponse::Ok().content_type(media_type).body(text) };
        config.route(path, web::get().to(file));
    }
    config
        .route("/programs.js", web::get().to(programs))
        .route("/story", web::get().to(show))
        .route("/console-key", web::post().to(console_key))
        .route("/devices/{name}/{action}", web::post().to(use_device))
        .route("/nodes", web::get().to(nodes))
        .route("/nodes/{id}/{action}", web::post().to(change_node));
}

async fn programs() -> HttpResponse {
    let (media_type, text) = console_file("programs.js").expect("the console has this file");
    HttpResponse::Ok().content_type(media_type).body(text)
}

async fn show(scenario: web::Data<Scenario>) -> HttpResponse {
    HttpResponse::Ok().json(scenario.view().await)
}

/// Returns the API key for signing in to the console.
async fn console_key(scenario: web::Data<Scenario>) -> HttpResponse {
    HttpResponse::Ok().json(json!({"key": scenario.console_key}))
}

/// Logs in on a device, or logs out everywhere from it.
async fn use_device(
    scenario: web::Data<Scenario>,
    path: web::Path<(String, String)>,
) -> HttpResponse {
    let (name, action) = path.into_inner();
    let done = match (scenario.device_named(&name), action.as_str()) {
        (Some(at), "login") => scenario.log_in(at).await,
        (Some(at), "logout") => scenario.into_inner().log_out_everywhere(at).await,
        _ => return HttpResponse::NotFound().finish(),
    };
    match done {
        Ok(()) => HttpResponse::NoContent().finish(),
        Err(error) => HttpResponse::ServiceUnavailable().json(json!({"why": error.to_string()})),
    }
}

async fn nodes(scenario: web::Data<Scenario>) -> HttpResponse {
    HttpResponse::Ok().json(scenario.nodes.are_ready().await)
}

/// Kills, starts, unplugs, or reconnects a node.
async fn change_node(
    scenario: web::Data<Scenario>,
    path: web::Path<(usize, String)>,
) -> HttpResponse {
    let (id, action) = path.into_inner();
    let Some(at) = id.checked_sub(1).filter(|at| *at < COUNT) else {
        return HttpResponse::NotFound().finish();
    };
    let nodes = scenario.nodes.clone();
    let done = match action.as_str() {
        "kill" => web::block(move || nodes.kill(at)).await.is_ok(),
        "start" => web::block(move || nodes.run(at))
            .await
            .is_ok_and(|started| started.is_ok()),
        "unplug" | "plug" => {
            scenario.cables.set_pulled(at, action == "unplug");
            true
        }
        _ => return HttpResponse::NotFound().finish(),
    };
    if done {
        HttpResponse::NoContent().finish()
    } else {
        HttpResponse::InternalServerError().finish()
    }
}
