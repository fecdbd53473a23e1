//! Serves the demo page and the routes that its script calls.

use super::nodes::NODE_COUNT;
use super::scenario::Scenario;
use actix_web::{HttpResponse, web};
use curfew_http::console_file;
use serde_json::json;

const JAVASCRIPT_TYPE: &str = "text/javascript; charset=utf-8";
/// Tuples of `(path, media type, contents)`.
const STATIC_FILES: &[(&str, &str, &str)] = &[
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
    ("/demo.js", JAVASCRIPT_TYPE, include_str!("page/demo.js")),
    ("/guide.js", JAVASCRIPT_TYPE, include_str!("page/guide.js")),
    ("/next.js", JAVASCRIPT_TYPE, include_str!("page/next.js")),
    ("/view.js", JAVASCRIPT_TYPE, include_str!("page/view.js")),
];

pub(super) fn routes(config: &mut web::ServiceConfig) {
    for &(path, media_type, text) in STATIC_FILES.iter() {
        let file = move || async move { HttpResponse::Ok().content_type(media_type).body(text) };
        config.route(path, web::get().to(file));
    }
    config
        .route("/programs.js", web::get().to(programs_script))
        .route("/story", web::get().to(get_scenario))
        .route("/console-key", web::post().to(console_key))
        .route("/devices/{name}/{action}", web::post().to(device_action))
        .route("/nodes", web::get().to(node_readiness))
        .route("/nodes/{id}/{action}", web::post().to(node_action));
}

async fn programs_script() -> HttpResponse {
    let (media_type, text) = console_file("programs.js").expect("the console has this file");
    HttpResponse::Ok().content_type(media_type).body(text)
}

async fn get_scenario(scenario: web::Data<Scenario>) -> HttpResponse {
    HttpResponse::Ok().json(scenario.view().await)
}

/// Returns the API key for signing in to the console.
async fn console_key(scenario: web::Data<Scenario>) -> HttpResponse {
    HttpResponse::Ok().json(json!({"key": scenario.console_key}))
}

/// Logs in on a device, or logs out everywhere from it.
async fn device_action(
    scenario: web::Data<Scenario>,
    path: web::Path<(String, String)>,
) -> HttpResponse {
    let (name, action) = path.into_inner();
    let result = match (scenario.find_device(&name), action.as_str()) {
        (Some(index), "login") => scenario.log_in(index).await,
        (Some(index), "logout") => scenario.into_inner().log_out_everywhere(index).await,
        _ => return HttpResponse::NotFound().finish(),
    };
    match result {
        Ok(()) => HttpResponse::NoContent().finish(),
        Err(error) => HttpResponse::ServiceUnavailable().json(json!({"why": error.to_string()})),
    }
}

async fn node_readiness(scenario: web::Data<Scenario>) -> HttpResponse {
    HttpResponse::Ok().json(scenario.nodes.readiness().await)
}

/// Kills, starts, unplugs, or reconnects a node.
async fn node_action(
    scenario: web::Data<Scenario>,
    path: web::Path<(usize, String)>,
) -> HttpResponse {
    let (id, action) = path.into_inner();
    let Some(index) = id.checked_sub(1).filter(|index| *index < NODE_COUNT) else {
        return HttpResponse::NotFound().finish();
    };
    let nodes = scenario.nodes.clone();
    let succeeded = match action.as_str() {
        "kill" => web::block(move || nodes.kill(index)).await.is_ok(),
        "start" => web::block(move || nodes.start_node(index))
            .await
            .is_ok_and(|result| result.is_ok()),
        "unplug" | "plug" => {
            scenario.cables.set_unplugged(index, action == "unplug");
            true
        }
        _ => return HttpResponse::NotFound().finish(),
    };
    if succeeded {
        HttpResponse::NoContent().finish()
    } else {
        HttpResponse::InternalServerError().finish()
    }
}
