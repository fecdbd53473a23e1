//! The application that `clients/suite` tests. Its arguments are `actix` or `axum`, and optionally
//! `fake`.

mod data;
mod routes;

use curfew_sessions::testing::Fake;
use curfew_sessions::verifier::sleep;
use curfew_sessions::{CookieSettings, Curfew, Error, OptionalUser, Session, User};
use routes::{Content, Page};
use std::env;
use std::time::Duration;

const FRIEND: &str = "https://friend.example";
const CORS_HEADERS: [(&str, &str); 3] = [
    ("access-control-allow-origin", FRIEND),
    ("access-control-allow-credentials", "true"),
    (
        "access-control-allow-headers",
        "authorization, content-type",
    ),
];

#[actix_web::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let curfew = match env::args().nth(2) {
        Some(_) => start_fake(&env::var("CURFEW_AUDIENCE")?),
        None => Curfew::from_env()?.connect().await?,
    };
    let settings = CookieSettings::new()
        .trusted_origins([FRIEND])
        .cross_site_paths(["/callback"]);
    let curfew = curfew
        .with_cookies(settings)?
        .with_passive_paths(["/poll*"])?;
    let address = format!("127.0.0.1:{}", env::var("PORT")?);
    match env::args().nth(1).as_deref() {
        Some("axum") => Ok(serve_axum(&address, curfew).await?),
        _ => Ok(serve_actix(&address, curfew).await?),
    }
}

/// Starts a fake whose clock follows real time.
fn start_fake(audience: &str) -> Curfew {
    use curfew_sessions::verifier::clock::{Clock as _, SystemClock};
    let fake = Fake::with_audience(audience);
    let curfew = fake.curfew();
    tokio::spawn(async move {
        loop {
            let start_us = SystemClock.boot_us();
            sleep(Duration::from_millis(20)).await;
            fake.advance(Duration::from_micros(SystemClock.boot_us() - start_us));
        }
    });
    curfew
}

async fn serve_actix(address: &str, curfew: Curfew) -> std::io::Result<()> {
    use actix_web::middleware::DefaultHeaders;
    use actix_web::{App, HttpRequest, HttpResponse, HttpServer, web};

    fn respond(Page(headers, content): Page) -> HttpResponse {
        let mut response = HttpResponse::Ok();
        for header in headers {
            response.append_header(*header);
        }
        match content {
            Content::Text(text) => response.body(text),
            Content::Stream(lines) => response.streaming(lines),
        }
    }

    let app = move || {
        let guarded = async |user: User, request: HttpRequest| {
            routes::guarded(user, request.uri().to_string())
                .await
                .map(respond)
        };
        let hello = async |user: OptionalUser, request: HttpRequest| {
            respond(routes::hello(user.0, request.uri().to_string()).await)
        };
        let open = async |session: Session, request: HttpRequest, body: String| {
            let curfew = request.app_data().expect("the app has it");
            routes::open(curfew, session, request.uri().to_string(), body)
                .await
                .map(respond)
        };
        App::new()
            .app_data(curfew.clone())
            .wrap(curfew.actix())
            .wrap(
                CORS_HEADERS
                    .into_iter()
                    .fold(DefaultHeaders::new(), DefaultHeaders::add),
            )
            .service(
                web::resource(routes::GUARDED)
                    .get(guarded)
                    .post(guarded)
                    .to(HttpResponse::Ok),
            )
            .route("/hello", web::get().to(hello))
            .default_service(web::to(open))
    };
    HttpServer::new(app).workers(2).bind(address)?.run().await
}

async fn serve_axum(address: &str, curfew: Curfew) -> std::io::Result<()> {
    use axum::response::{AppendHeaders, IntoResponse as _, Response};
    use axum::{Router, body::Body, extract::State, http::Uri, routing::get};

    fn respond(Page(headers, content): Page) -> Response {
        let body = match content {
            Content::Text(text) => Body::from(text),
            Content::Stream(lines) => Body::from_stream(lines),
        };
        (AppendHeaders(headers.to_vec()), body).into_response()
    }

    async fn open(
        State(curfew): State<Curfew>,
        session: Session,
        uri: Uri,
        body: String,
    ) -> Result<Response, Error> {
        routes::open(&curfew, session, uri.to_string(), body)
            .await
            .map(respond)
    }

    let guarded =
        async |user: User, uri: Uri| routes::guarded(user, uri.to_string()).await.map(respond);
    let hello =
        async |user: Option<User>, uri: Uri| respond(routes::hello(user, uri.to_string()).await);
    let mut app = Router::new().route("/hello", get(hello)).fallback(open);
    for path in routes::GUARDED {
        app = app.route(path, get(guarded).post(guarded).options(async || ()));
    }
    let cors = axum::middleware::map_response(async |response: Response| (CORS_HEADERS, response));
    let app = app.layer(curfew.layer()).layer(cors).with_state(curfew);
    axum::serve(tokio::net::TcpListener::bind(address).await?, app).await
}
