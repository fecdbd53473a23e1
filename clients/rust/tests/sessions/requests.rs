//! What a handler sees after a change or a rejection, and which defaults apply to its response.

use actix_web::dev::ServiceResponse;
use actix_web::test::{TestRequest, call_service, init_service, read_body};
use actix_web::{App, FromRequest, Handler, HttpResponse, Responder, web};
use curfew_sessions::testing::Fake;
use curfew_sessions::{Acr, Change, Curfew, Error, Login, Revoke, Session, StepUp, User};
use serde_json::{Value, json};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);
const NO_LOGIN: (&str, &str) = ("cookie", "");

async fn send<Args: FromRequest + 'static>(
    curfew: &Curfew,
    header: (&str, &str),
    handler: impl Handler<Args, Output: Responder + 'static>,
) -> ServiceResponse {
    let app = App::new().wrap(curfew.actix());
    let app = init_service(app.default_service(web::to(handler))).await;
    let request = TestRequest::post().insert_header(header).to_request();
    call_service(&app, request).await.map_into_boxed_body()
}

async fn log_in(curfew: &Curfew, login: Login) -> ServiceResponse {
    let handler = move |session: Session| {
        let login = login.clone();
        async move { session.login(login).await.map(|_| "") }
    };
    send(curfew, NO_LOGIN, handler).await
}

fn header<'a>(response: &'a ServiceResponse, name: &str) -> &'a str {
    let value = response.headers().get(name);
    value.and_then(|value| value.to_str().ok()).unwrap_or("")
}

/// Returns a new session's cookie and its JWT, as request headers.
async fn credentials(curfew: &Curfew) -> [(&'static str, String); 2] {
    let login = Login::new("ada").claim("role", "admin");
    let started = curfew.client().start(login).await.expect("the fake is up");
    let (token, jwt) = started
        .session_token
        .zip(started.session_jwt)
        .expect("a login has both");
    [
        ("cookie", format!("__Host-session={}", token.expose())),
        ("authorization", format!("Bearer {}", jwt.expose())),
    ]
}

#[actix_web::test]
async fn html_of_a_logged_in_user_is_not_stored() {
    let curfew = Fake::new().curfew();
    let [(name, cookie), _] = credentials(&curfew).await;
    let ada = (name, cookie.as_str());
    let html = "Text/HTML; charset=utf-8";
    for (login, reads_user, content_type, own, expected) in [
        (ada, true, html, None, "private, no-store"),
        (ada, false, html, None, "private, no-store"),
        (ada, true, html, Some("max-age=60"), "private, max-age=60"),
        (ada, true, "application/json", None, "private"),
        (ada, false, "text/css", None, ""),
        (NO_LOGIN, true, html, None, ""),
    ] {
        let handler = move |session: Session| async move {
            if reads_user {
                session.user().await.unwrap();
            }
            let mut response = HttpResponse::Ok();
            if let Some(value) = own {
                response.insert_header(("cache-control", value));
            }
            response.content_type(content_type).finish()
        };
        let response = send(&curfew, login, handler).await;
        assert_eq!(header(&response, "cache-control"), expected);
    }
}

#[actix_web::test]
async fn claims_and_jwt_follow_the_requests_own_changes() {
    for index in 0..2 {
        let curfew = Fake::new().curfew();
        let (name, value) = &credentials(&curfew).await[index];
        let verifier = curfew.verifier().clone();
        let handler = move |earlier: User, session: Session| {
            let verifier = verifier.clone();
            async move {
                for role in ["editor", "guest"] {
                    let returned = session.change(Change::new().claim("role", role)).await?;
                    for user in [&earlier, &returned, &session.user().await?.unwrap()] {
                        assert_eq!(user.claims().get("role").unwrap(), role);
                        let verified = verifier.verify(user.jwt()).unwrap();
                        assert_eq!(verified.claims().get("role").unwrap(), role);
                    }
                }
                Ok::<_, Error>("")
            }
        };
        assert_eq!(send(&curfew, (name, value), handler).await.status(), 200);
    }
}

#[actix_web::test]
async fn jwt_cannot_add_a_factor() {
    let curfew = Fake::new().curfew();
    let [_, (name, jwt)] = credentials(&curfew).await;
    let handler = async |session: Session| session.add_factor("otp").await.map(|_| "");
    assert_eq!(send(&curfew, (name, &jwt), handler).await.status(), 401);
}

#[actix_web::test]
async fn only_the_handler_learns_why_a_session_ended() {
    let fake = Fake::new();
    let curfew = fake.curfew();
    let explain = async |session: Session| match session.end_reason().await {
        Some(end) => format!("{} {:?}", end.cause, end.reason),
        None => "none".to_owned(),
    };
    let headers = credentials(&curfew).await;
    // This also caches the cookie's JWT, so that the later rejection comes from memory.
    for (name, value) in &headers {
        assert_eq!(
            read_body(send(&curfew, (name, value), explain).await).await,
            "none"
        );
    }
    let revoke = Revoke::user("ada").reason("fraud");
    curfew.client().revoke(revoke).await.unwrap();
    for (name, value) in &headers {
        let body = read_body(send(&curfew, (name, value), explain).await).await;
        assert_eq!(body, r#"revoked Some("fraud")"#);
    }

    let (name, value) = fake.login(Login::new("bob").idle_timeout(DAY));
    fake.advance(2 * DAY);
    assert_eq!(
        read_body(send(&curfew, (name, &value), explain).await).await,
        "idle None"
    );
    let (name, value) = fake.login(Login::new("eve"));
    let revoke = Revoke::user("eve").reason("fraud");
    curfew.client().revoke(revoke).await.unwrap();
    let body = read_body(send(&curfew, (name, &value), async |_: User| "").await).await;
    let text = String::from_utf8_lossy(&body);
    assert!(text.contains("session_revoked") && !text.contains("fraud"));
}

#[actix_web::test]
async fn error_that_depends_on_the_user_keeps_its_code() {
    let curfew = Fake::new().curfew();
    let large = "x".repeat(5_000);
    for (login, code) in [
        (
            Login::new("ada").claim("groups", &*large),
            "claims_too_large",
        ),
        (
            Login::new("ada").attribute("note", &*large),
            "attributes_too_large",
        ),
        (Login::new(&*large), "user_id_invalid"),
        (Login::new("ada").claim("sub", "bob"), "internal"),
    ] {
        let body = read_body(log_in(&curfew, login).await).await;
        let problem: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(problem["code"], code);
    }
}

#[actix_web::test]
async fn middleware_sets_the_default_lifetimes() {
    let fake = Fake::new();
    assert!(fake.curfew().with_lifetime(Duration::ZERO).is_err());
    let with_days = |days: u32| fake.curfew().with_lifetime(days * DAY).unwrap();
    let ada = || Login::new("ada");
    for (curfew, login, max_age) in [
        (with_days(14), ada(), Some("1209600")),
        (with_days(31), ada(), Some("2592000")),
        (with_days(14), ada().ttl(DAY), Some("86400")),
        (with_days(14).with_remember(false), ada(), None),
        (
            with_days(1).with_remember(false),
            ada().remember(true),
            Some("86400"),
        ),
    ] {
        let response = log_in(&curfew, login).await;
        let cookie = header(&response, "set-cookie");
        assert!(cookie.contains("=cft_"));
        let actual = cookie
            .split("; ")
            .find_map(|part| part.strip_prefix("Max-Age="));
        assert_eq!(actual, max_age);
    }

    let curfew = fake.curfew().with_idle_timeout(DAY).unwrap();
    let response = log_in(&curfew, ada()).await;
    fake.advance(2 * DAY);
    let cookie = ("cookie", header(&response, "set-cookie"));
    assert_eq!(
        send(&curfew, cookie, async |_: User| "").await.status(),
        401
    );
}

#[actix_web::test]
async fn switch_replaces_the_claims_that_a_change_merges() {
    for index in 0..2 {
        let curfew = Fake::new().curfew();
        let (name, value) = &credentials(&curfew).await[index];
        let handler = async |session: Session| {
            let to = |org: &str| Change::new().tags([org]).claim("org", json!({org: true}));
            let first = session.change(to("acme")).await?.claims().clone();
            assert!(first.get("role").is_some());
            let second = session.switch_to(to("globex")).await?.claims().clone();
            assert_eq!(second.get("role"), None);
            assert_eq!(second.get("org"), Some(&json!({"globex": true})));
            assert_ne!(first.get("curfew_tags"), second.get("curfew_tags"));
            let without_tags = session.switch_to(Change::new().claim("org", "acme")).await;
            assert_eq!(without_tags.unwrap_err().code(), "invalid_field");
            Ok::<_, Error>("")
        };
        assert_eq!(send(&curfew, (name, value), handler).await.status(), 200);
    }
}

/// Runs `write` in a request during which another caller posts `body` to `path`. Returns the status,
/// and either the user's `plan` claim or the error.
async fn overlap(
    path: &'static str,
    body: Value,
    write: impl AsyncFn(Session) -> Result<User, Error> + Copy + 'static,
) -> (u16, String) {
    let curfew = Fake::new().curfew();
    let [(name, cookie), _] = credentials(&curfew).await;
    let client = curfew.client().clone();
    client
        .change_claims("ada", [("plan", "trial")])
        .await
        .expect("the fake is up");
    let handler = move |session: Session| {
        let (client, body) = (client.clone(), body.clone());
        async move {
            // Another task is outside of this request.
            let other = async move { client.request::<Value>("POST", path, body).await };
            tokio::spawn(other).await.expect("it doesn't panic")?;
            let user = write(session).await?;
            Ok::<_, Error>(json!(user.claims().get("plan")).to_string())
        }
    };
    let response = send(&curfew, (name, &cookie), handler).await;
    let status = response.status().as_u16();
    (
        status,
        String::from_utf8_lossy(&read_body(response).await).into(),
    )
}

#[actix_web::test]
async fn write_gets_the_changes_that_overlap_its_request() {
    let path = "/v1/sessions/change";
    let upgrade = || json!({"user_id": "ada", "claims": {"plan": "pro"}});
    let login =
        async |session: Session| session.login(Login::new("ada").claim("plan", "free")).await;
    let update = async |session: Session| session.change(Change::new().claim("plan", "free")).await;
    let step_up = async |session: Session| session.add_factor("otp").await;
    let upgraded = (200, r#""pro""#.to_owned());
    assert_eq!(overlap(path, upgrade(), login).await, upgraded);
    assert_eq!(overlap(path, upgrade(), update).await, upgraded);
    assert_eq!(overlap(path, upgrade(), step_up).await, upgraded);
    let unrelated = json!({"user_id": "bob", "claims": {"plan": "pro"}});
    assert_eq!(overlap(path, unrelated, login).await.1, r#""free""#);
}

#[actix_web::test]
async fn login_cannot_overtake_a_revocation_of_any_kind() {
    let login = async |session: Session| session.login(Login::new("ada")).await;
    for selector in [
        json!({"user_id": "ada"}),
        json!({"application": "shop"}),
        json!({"issued_before": "2999-01-01T00:00:00Z"}),
    ] {
        let (status, body) = overlap("/v1/sessions/revoke", selector, login).await;
        assert!(
            status == 409 && body.contains("Your access changed"),
            "{body}"
        );
    }
}

#[actix_web::test]
async fn missing_level_is_explained_and_totp_reaches_it() {
    let fake = Fake::new();
    let handler = async |user: User| user.require(StepUp::new().acr(Acr::Aal2)).map(|()| "");
    let explanation = "requires aal2, but the session has aal1 with the methods [pwd, email]";
    for (method, status) in [("totp", 200), ("hotp", 200), ("email", 401)] {
        let (name, value) = fake.login(Login::new("ada").factor("pwd").factor(method));
        let response = send(&fake.curfew(), (name, &value), handler).await;
        assert_eq!(response.status(), status);
        let body = read_body(response).await;
        assert!(status == 200 || String::from_utf8_lossy(&body).contains(explanation));
    }
}

#[actix_web::test]
async fn another_cookies_value_is_never_a_credential() {
    let curfew = Fake::new().curfew();
    let [(name, cookie), _] = credentials(&curfew).await;
    for (header, status) in [
        (format!("theme=a; {cookie}"), 200),
        (format!("theme=a%3B%20{cookie}"), 401),
        (format!("theme=a%3B{}", cookie.replace('=', "%3D")), 401),
        (cookie.replacen('_', "%5F", 1), 401),
    ] {
        let response = send(&curfew, (name, &header), async |_: User| "").await;
        assert_eq!(response.status(), status);
    }
}

#[actix_web::test]
async fn only_a_touch_restarts_the_fakes_idle_timeout() {
    for touch in [true, false] {
        let fake = Fake::new();
        let curfew = fake.curfew();
        let (_, header) = fake.login(Login::new("ada").idle_timeout(3 * DAY));
        let token = header.trim_start_matches("Bearer ");
        let body = json!({"session_token": token, "touch": touch});
        fake.advance(2 * DAY);
        let path = "/v1/sessions/authenticate";
        let _: Value = curfew.client().request("POST", path, body).await.unwrap();
        fake.advance(2 * DAY);
        assert_eq!(curfew.client().authenticate(token).await.is_ok(), touch);
    }
}
