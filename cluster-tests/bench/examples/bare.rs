//! A bare actix-web server that `scripts/bench` compares with `authenticate`. It is stateless: it
//! parses a JSON body and returns JSON. Like a node, it runs one worker per core.
//!
//! Usage: `bare ADDRESS FILE`. FILE contains a complete HTTP response. For every POST, the server
//! returns that response's headers and JSON value, serializing the value each time. If the response has
//! no body, the server returns its headers for every request.

#![forbid(unsafe_code)]

use actix_web::http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use actix_web::{App, HttpResponse, HttpResponseBuilder, HttpServer, web};
use serde::Deserialize;
use serde_json::Value;
use std::io::{Error, Result};

#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Mirrors the node's `authenticate` request type.
#[derive(Deserialize)]
struct AuthenticateBody {
    session_token: Option<String>,
    session_jwt: Option<String>,
}

#[derive(Clone)]
struct CannedResponse {
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Value,
}

#[actix_web::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [listen, file] = arguments.as_slice() else {
        return Err(Error::other("usage: bare ADDRESS FILE"));
    };
    let canned = CannedResponse::parse(&std::fs::read_to_string(file)?)
        .ok_or_else(|| Error::other("the file contains no HTTP response with JSON"))?;
    let app = move || {
        let route = match canned.body {
            Value::Null => web::to(respond_without_body),
            _ => web::post().to(respond),
        };
        App::new()
            .app_data(web::Data::new(canned.clone()))
            .default_service(route)
    };
    HttpServer::new(app).bind(listen)?.run().await
}

async fn respond(
    request: web::Json<AuthenticateBody>,
    canned: web::Data<CannedResponse>,
) -> HttpResponse {
    if request.session_token.is_none() && request.session_jwt.is_none() {
        return HttpResponse::BadRequest().finish();
    }
    canned.head().json(&canned.body)
}

async fn respond_without_body(canned: web::Data<CannedResponse>) -> HttpResponse {
    canned.head().finish()
}

impl CannedResponse {
    fn head(&self) -> HttpResponseBuilder {
        let mut response = HttpResponse::Ok();
        for (name, value) in &self.headers {
            response.insert_header((name.clone(), value.clone()));
        }
        response
    }

    /// Parses an HTTP response, dropping the headers that actix-web adds automatically.
    fn parse(text: &str) -> Option<Self> {
        let (head, body) = text.split_once("\r\n\r\n")?;
        let headers = head.lines().skip(1).filter_map(|line| {
            let (name, value) = line.split_once(':')?;
            Some((
                HeaderName::from_bytes(name.to_ascii_lowercase().as_bytes()).ok()?,
                HeaderValue::from_str(value.trim()).ok()?,
            ))
        });
        let automatic_headers = [CONTENT_TYPE.as_str(), "content-length", "date"];
        let headers = headers
            .filter(|(name, _)| !automatic_headers.contains(&name.as_str()))
            .collect();
        let body = match body {
            "" => Value::Null,
            json => serde_json::from_str(json).ok()?,
        };
        Some(Self { headers, body })
    }
}
