//! The middleware with the fake cluster, whose clock and call count the tests control.

use actix_web::dev::ServiceResponse;
use actix_web::test::{TestRequest, call_service, init_service};
use actix_web::{App, web};
use curfew_sessions::testing::Fake;
use curfew_sessions::verifier::{SessionId, sleep, timeout};
use curfew_sessions::{
    Change, CookieSettings, Curfew, Error, Login, OptionalUser, Revoke, Session, User,
};
use futures::FutureExt as _;
use futures::future::join_all;
use serde_json::{Value, json};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

async fn post(curfew: &Curfew, path: &str, header: &(&str, String)) -> ServiceResponse {
    let login =
        async |session: Session| session.login(Login::new("ada").ttl(HOUR)).await.map(|_| "");
    let extend = async |session: Session| session.extend(2 * HOUR).await.map(|()| "");
    let logout = async |session: Session| session.logout().await.map(|()| "");
    let app = App::new()
        .wrap(curfew.actix())
        .route("/public", web::to(async || ""))
        .route("/me", web::to(async |_: User| ""))
        .route("/optional", web::to(async |_: OptionalUser| ""))
        .route("/login", web::to(login))
        .route("/extend", web::to(extend))
        .route("/logout", web::to(logout))
        .route("/{action}", web::to(write));
    let request = TestRequest::post().uri(path).insert_header(header.clone());
    call_service(&init_service(app).await, request.to_request())
        .await
        .map_into_boxed_body()
}

async fn write(session: Session, action: web::Path<String>) -> Result<&'static str, Error> {
    match action.as_str() {
        "factor" => drop(session.add_factor("otp").await?),
        "change" => drop(session.change(Change::new().claim("role", "admin")).await?),
        "others" => session.logout_others().await?,
        "everywhere" => session.logout_everywhere().await?,
        id => session.logout_device(id).await?,
    }
    Ok("")
}

/// Logs in, which caches the JWT, and returns the cookie and the session's ID.
async fn log_in(curfew: &Curfew) -> ((&'static str, String), SessionId) {
    let login = post(curfew, "/login", &("cookie", String::new())).await;
    let sessions = curfew.client().list("ada").await.expect("the fake is up");
    (
        ("cookie", set_cookie(&login).to_owned()),
        sessions[0].session_id,
    )
}

fn set_cookie(response: &ServiceResponse) -> &str {
    let header = response.headers().get("set-cookie");
    header
        .and_then(|value| value.to_str().ok())
        .expect("a cookie is set")
}

#[actix_web::test]
async fn concurrent_requests_share_one_renewal_per_jwt() {
    let fake = Fake::new();
    let (curfew, ada) = (fake.curfew(), fake.login(Login::new("ada").ttl(2 * HOUR)));
    for (calls, status) in [(1, 200), (2, 200), (3, 401)] {
        let responses = join_all((0..20).map(|_| post(&curfew, "/me", &ada))).await;
        assert!(responses.iter().all(|response| response.status() == status));
        assert_eq!(post(&curfew, "/me", &ada).await.status(), status);
        assert_eq!(fake.calls(), calls);
        fake.advance(HOUR);
    }
}

#[actix_web::test]
async fn stalled_request_does_not_strand_a_shared_renewal() {
    let fake = Fake::new();
    let (curfew, ada) = (fake.curfew(), fake.login(Login::new("ada")));
    let mut requests = [(); 2].map(|()| Box::pin(post(&curfew, "/me", &ada)));
    assert!(
        requests
            .iter_mut()
            .all(|request| request.now_or_never().is_none())
    );
    let [_stalled, waiter] = requests;
    assert_eq!(waiter.await.status(), 200);
}

#[actix_web::test]
async fn outage_does_not_make_a_user_anonymous() {
    let fake = Fake::new();
    let (curfew, ada) = (fake.curfew(), fake.login(Login::new("ada")));
    for (is_available, status) in [(true, 200), (false, 503), (true, 200)] {
        fake.set_available(is_available);
        assert_eq!(post(&curfew, "/optional", &ada).await.status(), status);
        assert_eq!(post(&curfew, "/public", &ada).await.status(), 200);
    }
}

#[actix_web::test]
async fn cookie_follows_extensions_and_domain_changes() {
    let curfew = Fake::new().curfew();
    let login = post(&curfew, "/login", &("cookie", String::new())).await;
    let cookie = ("cookie", set_cookie(&login).to_owned());
    assert!(set_cookie(&post(&curfew, "/extend", &cookie).await).contains("Max-Age=7200;"));

    let curfew = curfew
        .with_cookies(CookieSettings::new().domain("example.com"))
        .unwrap();
    assert_eq!(post(&curfew, "/me", &cookie).await.status(), 401);
    let login = post(&curfew, "/login", &cookie).await;
    assert!(set_cookie(&login).starts_with("__Secure-session=cft_"));
    assert!(set_cookie(&login).ends_with("; Domain=example.com"));
    assert_eq!(curfew.client().list("ada").await.unwrap().len(), 1);
}

#[actix_web::test]
async fn logout_with_an_unusable_jwt_fails() {
    let issued = Fake::new()
        .curfew()
        .client()
        .start(Login::new("ada"))
        .await
        .unwrap();
    assert!(!format!("{issued:?}").contains("cft_"));
    let bearer = (
        "authorization",
        format!("Bearer {}", issued.session_jwt.unwrap().expose()),
    );
    assert_eq!(
        post(&Fake::new().curfew(), "/logout", &bearer)
            .await
            .status(),
        401
    );
}

#[actix_web::test]
async fn missing_middleware_is_a_server_error() {
    let app = init_service(App::new().route("/", web::to(async |_: OptionalUser| ""))).await;
    assert_eq!(
        call_service(&app, TestRequest::get().to_request())
            .await
            .status(),
        500
    );
}

#[test]
fn invalid_cookie_settings_are_rejected() {
    let new = CookieSettings::new;
    for settings in [
        new().name("a\r\nb"),
        new().domain("example.com; Secure"),
        new().name("__Host-id").domain("example.com"),
        new().secure(false).same_site_none(true),
        new().same_site_strict(true).same_site_none(true),
        new().trusted_origins(["*"]),
        new().cross_site_paths(["/*"]),
    ] {
        assert!(
            Fake::new().curfew().with_cookies(settings.clone()).is_err(),
            "{settings:?}"
        );
    }
}

#[tokio::test]
async fn verifier_reports_each_way_that_a_jwt_becomes_invalid() {
    for code in ["session_revoked", "session_changed", "token_expired"] {
        let fake = Fake::new();
        let curfew = fake.curfew();
        let (client, verifier) = (curfew.client(), curfew.verifier());
        let started = client.start(Login::new("ada")).await.unwrap();
        let id = started.session.session_id;
        let verified = verifier
            .verify(started.session_jwt.unwrap().expose())
            .unwrap();
        let mut invalidated = Box::pin(verifier.invalidated(&verified));
        assert!((&mut invalidated).now_or_never().is_none());
        match code {
            "session_revoked" => drop(client.revoke(Revoke::session(id)).await),
            "session_changed" => drop(client.change(id, Change::new().apply_now()).await),
            _ => fake.advance(HOUR),
        }
        assert_eq!(invalidated.await.code(), code);
    }
}

#[tokio::test]
async fn altering_a_claim_invalidates_jwts_unless_the_caller_waits() {
    let curfew = Fake::new().curfew();
    let claim = |name, value: Value| Change::new().claim(name, value);
    let cases = [
        (claim("role", json!("guest")), true),
        (claim("role", Value::Null), true),
        (claim("role", json!("guest")).apply_next_jwt(), false),
        (claim("role", json!("admin")), false),
        (claim("role", json!("admin")).apply_now(), true),
        (claim("plan", json!("pro")), true),
        (claim("plan", json!("pro")).apply_next_jwt(), false),
        (Change::new().factor("otp").apply_next_jwt(), true),
    ];
    for (index, (change, is_invalidated)) in cases.into_iter().enumerate() {
        let login = Login::new("ada").claim("role", "admin");
        let started = curfew.client().start(login).await.unwrap();
        let id = started.session.session_id;
        curfew.client().change(id, change).await.unwrap();
        let jwt = started.session_jwt.unwrap();
        let rejection = curfew.verifier().verify(jwt.expose()).err();
        assert_eq!(
            rejection.as_ref().map(|rejection| rejection.code()),
            is_invalidated.then_some("session_changed"),
            "case {index}"
        );
    }
}

#[actix_web::test]
async fn replaced_cookie_cannot_write() {
    for path in [
        "/factor",
        "/change",
        "/extend",
        "/others",
        "/everywhere",
        "/ID",
        "/login",
    ] {
        let curfew = Fake::new().curfew();
        let (old, id) = log_in(&curfew).await;
        let (url, body) = (
            format!("/v1/sessions/{id}"),
            json!({"add_factor": {"method": "otp"}}),
        );
        let changed: Value = curfew.client().request("PATCH", &url, body).await.unwrap();
        let response = post(&curfew, &path.replace("ID", &id.to_string()), &old).await;
        assert_eq!(response.status() == 401, path != "/login", "{path}");
        assert_eq!(post(&curfew, "/me", &old).await.status(), 401, "{path}");
        let token = changed["session_token"].as_str().unwrap();
        let new = ("authorization", format!("Bearer {token}"));
        // A login revokes the browser's previous session, even with a replaced cookie.
        let status = if path == "/login" { 401 } else { 200 };
        assert_eq!(post(&curfew, "/me", &new).await.status(), status, "{path}");
    }
}

#[actix_web::test]
async fn factor_added_elsewhere_invalidates_the_cached_cookie() {
    let curfew = Fake::new().curfew();
    let (old, id) = log_in(&curfew).await;
    let change = Change::new().factor("otp");
    curfew.client().change(id, change).await.unwrap();
    for path in ["/me", "/everywhere", "/others"] {
        let response = post(&curfew, path, &old).await;
        assert_eq!(response.status(), 401, "{path}");
        assert!(!response.headers().contains_key("set-cookie"));
    }
    assert_eq!(post(&curfew, "/logout", &old).await.status(), 200);
    let repeated = curfew.client().revoke(Revoke::session(id)).await.unwrap();
    assert_eq!(repeated.revoked, 0, "the logout revoked the session");
}

#[actix_web::test]
async fn logout_with_an_unknown_token_fails() {
    let (unknown, _) = log_in(&Fake::new().curfew()).await;
    let response = post(&Fake::new().curfew(), "/logout", &unknown).await;
    assert_eq!(response.status(), 401);
    assert!(!response.headers().contains_key("set-cookie"));
}

#[actix_web::test]
async fn fake_rejects_reserved_claims() {
    let curfew = Fake::new().curfew();
    let (client, (_, id)) = (curfew.client(), log_in(&curfew).await);
    let login = Login::new("ada").claim("sub", "bob");
    for result in [
        client.start(login.clone()).await,
        client.change(id, Change::new().claim("exp", 1)).await,
    ] {
        assert_eq!(result.unwrap_err().code(), "invalid_field");
    }
    assert!(std::panic::catch_unwind(|| Fake::new().login(login)).is_err());
}

#[actix_web::test]
async fn change_replaces_objects() {
    let curfew = Fake::new().curfew();
    let old = json!({"billing": "admin", "wiki": {"read": true, "write": true}});
    let login = Login::new("ada")
        .claim("plan", "pro")
        .claim("roles", old.clone())
        .attribute("roles", old);
    let id = curfew
        .client()
        .start(login)
        .await
        .unwrap()
        .session
        .session_id;
    for new in [json!({"wiki": {"read": true}}), json!({}), json!(["wiki"])] {
        let change = Change::new()
            .claim("roles", new.clone())
            .attribute("roles", new.clone());
        let session = curfew.client().change(id, change).await.unwrap().session;
        assert_eq!(json!(session.claims), json!({"plan": "pro", "roles": new}));
        assert_eq!(session.attributes["roles"], new);
    }
}

#[actix_web::test]
async fn long_lived_user_gets_each_renewed_jwt() {
    let fake = Fake::new();
    let request = TestRequest::get().insert_header(fake.login(Login::new("ada")));
    let app = App::new()
        .wrap(fake.curfew().actix())
        .app_data(web::Data::new(fake));
    let handler = async |user: User, fake: web::Data<Fake>| {
        for _ in 0..3 {
            let previous = user.jwt();
            // The JWT has expired, but is still within the verifier's leeway.
            fake.advance(Duration::from_secs(301));
            let reloaded = user.reload().await.unwrap();
            assert_ne!(user.jwt(), previous);
            assert_eq!(user.jwt(), reloaded.jwt());
        }
        ""
    };
    let app = init_service(app.route("/", web::to(handler))).await;
    assert_eq!(call_service(&app, request.to_request()).await.status(), 200);
}

#[actix_web::test]
async fn only_a_request_that_lasts_starts_the_renewal_task() {
    let task_count = || {
        tokio::runtime::Handle::current()
            .metrics()
            .num_alive_tasks()
    };
    let wait_until_idle = async || {
        while task_count() > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    let handler = async |user: User, session: Session, action: web::Path<String>| {
        let mut response = actix_web::HttpResponse::Ok().finish();
        match action.as_str() {
            "wait" => tokio::task::yield_now().await,
            "keep-user" => drop(response.extensions_mut().insert(user)),
            "keep-session" => drop(response.extensions_mut().insert(session)),
            _ => {}
        }
        response
    };
    let curfew = Fake::new().curfew();
    let (cookie, _) = log_in(&curfew).await;
    let app = init_service(
        App::new()
            .wrap(curfew.actix())
            .route("/{action}", web::to(handler)),
    )
    .await;
    for (path, expected) in [
        ("/quick", 0),
        ("/wait", 1),
        ("/keep-user", 1),
        ("/keep-session", 1),
    ] {
        timeout(Duration::from_secs(30), wait_until_idle())
            .await
            .unwrap();
        let request = TestRequest::get().uri(path).insert_header(cookie.clone());
        assert_eq!(call_service(&app, request.to_request()).await.status(), 200);
        assert_eq!(task_count(), expected, "{path}");
    }
}

#[actix_web::test]
async fn fake_applies_the_idle_timeout_and_a_longer_ttl() {
    let fake = Fake::new();
    fake.set_ttl_max(1000 * HOUR);
    let ada = fake.login(Login::new("ada").ttl(1000 * HOUR).idle_timeout(2 * HOUR));
    for (hours, status) in [(1, 200), (1, 200), (1, 200), (2, 401)] {
        fake.advance(hours * HOUR);
        assert_eq!(post(&fake.curfew(), "/me", &ada).await.status(), status);
    }
}
