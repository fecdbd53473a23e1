//! The routes that the suite requires, independent of the framework.

use actix_web::web::{Bytes, Query};
use curfew_sessions::verifier::sleep;
use curfew_sessions::{Acr, Curfew, Error, Login, Session, StepUp, User};
use futures::stream::{self, BoxStream, StreamExt as _};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

type Header = (&'static str, &'static str);

pub(crate) const GUARDED: [&str; 5] = ["/me", "/strong", "/checked", "/download", "/events"];
const JSON: Header = ("content-type", "application/json");
const PUBLIC: Header = ("cache-control", "public, max-age=60");

pub(crate) struct Page(pub(crate) &'static [Header], pub(crate) Content);

pub(crate) enum Content {
    Text(String),
    Stream(BoxStream<'static, Result<Bytes, Error>>),
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Parameters {
    user: String,
    role: Option<String>,
    ttl: Option<u64>,
    wait: u64,
    rows: usize,
    keep: u8,
    end: Option<String>,
    options: String,
    steps: String,
    remember: Option<u8>,
    limit: Option<u32>,
    seconds: u64,
}

/// The arguments of [`StepUp`]. In an ordinary application, the compiler checks them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "only the types matter")]
struct GuardOptions {
    acr: Option<Acr>,
    max_age: Option<u64>,
}

pub(crate) async fn hello(user: Option<User>, uri: String) -> Page {
    parse_and_wait(&uri).await;
    text(
        &[("vary", "Accept-Language")],
        user.as_ref().map_or("nobody", User::id),
    )
}

pub(crate) async fn guarded(user: User, uri: String) -> Result<Page, Error> {
    let (path, parameters) = parse_and_wait(&uri).await;
    let two_factors = StepUp::new().acr(Acr::Aal2);
    let ticks = stream::repeat(Duration::from_millis(100)).then(sleep);
    match path {
        "/strong" => user.require(two_factors.max_age(Duration::from_secs(300)))?,
        "/checked" => user.require(two_factors)?,
        "/download" => {
            let rows = ticks.take(parameters.rows).map(|()| Ok("a,b\n".into()));
            return Ok(Page(
                &[("content-type", "text/csv")],
                Content::Stream(rows.boxed()),
            ));
        }
        "/events" => {
            let events = ticks.then(move |()| role_event(user.clone()));
            return Ok(Page(
                &[("content-type", "text/event-stream")],
                Content::Stream(events.boxed()),
            ));
        }
        _ => {
            let (session_id, role) = (user.session_id().to_string(), user.claims().get("role"));
            let body = json!({"user_id": user.id(), "session_id": session_id, "role": role});
            return Ok(text(&[JSON], body));
        }
    }
    Ok(text(&[], &path[1..]))
}

pub(crate) async fn open(
    curfew: &Curfew,
    session: Session,
    uri: String,
    body: String,
) -> Result<Page, Error> {
    if uri.starts_with("/jwt") {
        // Identify the user before the wait, as an extractor would.
        session.user().await?;
    }
    let (path, parameters) = parse_and_wait(&uri).await;
    match path {
        "/login" | "/callback" => {
            let mut login = Login::new(parameters.user).factor("pwd");
            if let Some(role) = parameters.role {
                login = login.claim("role", role);
            }
            if let Some(seconds) = parameters.ttl {
                login = login.ttl(Duration::from_secs(seconds));
            }
            if let Some(limit) = parameters.limit {
                login = login.sessions_per_user_max(limit);
            }
            session
                .login(login.remember(parameters.remember != Some(0)))
                .await?;
            return Ok(text(&[PUBLIC, ("set-cookie", "theme=dark")], ""));
        }
        "/jwt" => {
            return Ok(text(
                &[],
                session.user().await?.as_ref().map_or("", User::jwt),
            ));
        }
        "/poll" => {
            let user = session.user().await?;
            let cart: Option<String> = session.data().get("cart").await?;
            let user_id = user.as_ref().map_or("null", User::id);
            let body = format!("{user_id} {}", cart.unwrap_or_default());
            return Ok(text(&[], body));
        }
        "/data" => {
            let results = crate::data::run(curfew, &session, &parameters.steps).await?;
            return Ok(text(&[JSON], json!({"results": results})));
        }
        "/role" => {
            let changed = curfew
                .client()
                .change_claims(&parameters.user, [("role", parameters.role)])
                .await?;
            return Ok(text(&[JSON], json!({"changed": changed})));
        }
        "/extend" => {
            session
                .extend(Duration::from_secs(parameters.seconds))
                .await?
        }
        "/logout" => session.logout().await?,
        "/logout-everywhere" if parameters.keep == 1 => session.logout_others().await?,
        "/logout-everywhere" => session.logout_everywhere().await?,
        "/factor" => drop(session.add_factor("otp").await?),
        "/devices" => match parameters.end.as_deref() {
            Some("others") => session.logout_others().await?,
            Some(session_id) => session.logout_device(session_id).await?,
            None => return Ok(text(&[JSON], json!(session.devices().await?))),
        },
        "/guard" => {
            let options = serde_json::from_str::<GuardOptions>(&parameters.options);
            return Ok(text(&[], options.map_or("refused", |_| "made")));
        }
        "/client" => return Ok(text(&[JSON], call_client(curfew, &body).await?)),
        // Unlike `/client`, this reveals every error's code, for the contract suite.
        "/outcome" => {
            let describe = |error: Error| json!({"error": error.code(), "status": error.status()});
            return Ok(text(
                &[JSON],
                call_client(curfew, &body).await.unwrap_or_else(describe),
            ));
        }
        _ => return Ok(text(&[PUBLIC], "public")),
    }
    Ok(text(&[], ""))
}

async fn call_client(curfew: &Curfew, body: &str) -> Result<Value, Error> {
    let call: Value = serde_json::from_str(body).expect("the suite sends JSON");
    let [method, path] = ["method", "path"].map(|name| call[name].as_str().unwrap_or_default());
    curfew
        .client()
        .request(method, path, call["body"].clone())
        .await
}

/// Ignores the end of the session, so that only the middleware can end the stream.
async fn role_event(user: User) -> Result<Bytes, Error> {
    let user = user.reload().await.unwrap_or(user);
    let role = user.claims().get("role").and_then(Value::as_str);
    Ok(format!("data: {}\n\n", role.unwrap_or_default()).into())
}

async fn parse_and_wait(uri: &str) -> (&str, Parameters) {
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    let Query::<Parameters>(parameters) = Query::from_query(query).expect("the query is valid");
    sleep(Duration::from_millis(parameters.wait)).await;
    (path, parameters)
}

fn text(headers: &'static [Header], body: impl ToString) -> Page {
    Page(headers, Content::Text(body.to_string()))
}
