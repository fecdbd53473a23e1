//! Login redirects, proxies, and response headers.

use actix_web::http::{Method, header::HeaderMap};
use actix_web::test::{TestRequest, call_service, init_service};
use actix_web::{App, HttpResponse, web};
use curfew_sessions::testing::Fake;
use curfew_sessions::{Change, CookieSettings, Curfew, Login, Revoke, Session, User};
use std::time::Duration;

async fn send(curfew: &Curfew, request: TestRequest) -> (u16, HeaderMap) {
    let login = async |session: Session| session.login(Login::new("ada")).await.map(|_| "");
    let logout = async |session: Session| session.logout().await.map(|()| "");
    let write = async |session: Session| session.data().set("cart", &1).await.map(|()| "");
    let page = async |_: User| {
        HttpResponse::Ok()
            .insert_header(("vary", "Accept"))
            .finish()
    };
    let app = App::new()
        .wrap(curfew.actix())
        .route("/login", web::to(login))
        .route("/leave", web::to(logout))
        .route("/cart", web::to(write))
        .default_service(web::to(page));
    let response = call_service(&init_service(app).await, request.to_request()).await;
    (response.status().as_u16(), response.headers().clone())
}

#[actix_web::test]
async fn only_pages_without_a_login_are_redirected() {
    let fake = Fake::new();
    let curfew = fake.curfew().with_login_url("/login").unwrap();
    let html = ("accept", "text/html,*/*");
    let page = || TestRequest::get().uri("/orders?page=2").insert_header(html);
    let (status, headers) = send(&curfew, page()).await;
    assert_eq!(status, 303);
    assert_eq!(
        headers.get("location").unwrap(),
        "/login?next=%2Forders%3Fpage%3D2"
    );
    for request in [TestRequest::get(), TestRequest::post().insert_header(html)] {
        assert_eq!(send(&curfew, request).await.0, 401);
    }
    let ada = fake.login(Login::new("ada"));
    fake.set_available(false);
    assert_eq!(send(&curfew, page().insert_header(ada)).await.0, 503);
}

#[actix_web::test]
async fn replaced_cookie_is_redirected_only_after_its_session_has_ended() {
    let curfew = Fake::new().curfew().with_login_url("/login").unwrap();
    let client = curfew.client();
    let started = client.start(Login::new("ada")).await.unwrap();
    let (id, token) = (started.session.session_id, started.session_token.unwrap());
    client
        .change(id, Change::new().factor("otp"))
        .await
        .unwrap();
    let logout = || {
        TestRequest::get()
            .uri("/logout")
            .insert_header(("accept", "text/html"))
            .insert_header(("cookie", format!("__Host-session={}", token.expose())))
    };
    let (status, headers) = send(&curfew, logout()).await;
    assert_eq!(status, 401);
    assert_eq!(headers.get("content-type").unwrap(), "text/plain");
    assert_eq!(
        headers.get("refresh").unwrap(),
        "10; url=/login?next=%2Flogout"
    );
    let (status, headers) = send(&curfew, logout().method(Method::POST)).await;
    assert_eq!(status, 401);
    assert_eq!(headers.get("content-type").unwrap(), "text/plain");
    assert_eq!(headers.get("refresh").unwrap(), "10; url=/login?next=%2F");
    assert_eq!(client.revoke(Revoke::session(id)).await.unwrap().revoked, 1);
    assert_eq!(send(&curfew, logout()).await.0, 303);
}

#[actix_web::test]
async fn login_records_the_first_untrusted_address() {
    assert!(
        Fake::new()
            .curfew()
            .with_trusted_proxies(["proxy"])
            .is_err()
    );
    for (peer, forwarded, expected) in [
        ("192.0.2.1:1", "192.0.2.2", Some("192.0.2.1")),
        (
            "10.0.0.1:1",
            "192.0.2.9, 192.0.2.2, 10.1.0.1",
            Some("192.0.2.2"),
        ),
        ("[::ffff:10.0.0.1]:1", "192.0.2.2:443", Some("192.0.2.2")),
        ("[::1]:1", "2001:db8::1", Some("2001:db8::1")),
        ("10.0.0.1:1", "192.0.2.9, unknown", None),
    ] {
        let curfew = Fake::new()
            .curfew()
            .with_trusted_proxies(["10.0.0.0/8", "::1"])
            .unwrap();
        let request = TestRequest::post()
            .uri("/login")
            .peer_addr(peer.parse().unwrap())
            .append_header(("x-forwarded-for", "192.0.2.8"))
            .append_header(("x-forwarded-for", forwarded));
        send(&curfew, request).await;
        let sessions = curfew.client().list("ada").await.unwrap();
        let address = sessions[0].attributes.get("ip_address");
        assert_eq!(address.and_then(|value| value.as_str()), expected);
    }
}

#[actix_web::test]
async fn strict_cookie_stays_strict_with_a_trusted_site() {
    let settings = CookieSettings::new()
        .same_site_strict(true)
        .trusted_origins(["https://friend.example"]);
    let curfew = Fake::new().curfew().with_cookies(settings).unwrap();
    let (_, headers) = send(&curfew, TestRequest::post().uri("/login")).await;
    let cookie = headers.get("set-cookie").unwrap().to_str().unwrap();
    assert!(cookie.ends_with("; Secure; SameSite=Strict"), "{cookie}");
}

/// actix-cors keeps only the first `Vary` header.
#[actix_web::test]
async fn first_vary_header_is_complete() {
    let fake = Fake::new();
    let request = TestRequest::get().insert_header(fake.login(Login::new("ada")));
    let (_, headers) = send(&fake.curfew(), request).await;
    assert_eq!(
        headers.get("vary").unwrap(),
        "Accept, Cookie, Authorization"
    );
}

#[actix_web::test]
async fn form_that_overlaps_a_new_login_gets_a_warning() {
    let curfew = Fake::new().curfew().with_login_url("/login").unwrap();
    let started = curfew.client().start(Login::new("ada")).await.unwrap();
    let token = started.session_token.unwrap();
    let form = || {
        TestRequest::post()
            .insert_header(("accept", "text/html"))
            .insert_header(("sec-fetch-dest", "document"))
            .insert_header(("cookie", format!("__Host-session={}", token.expose())))
    };
    assert_eq!(send(&curfew, form().uri("/login")).await.0, 200);
    let (status, headers) = send(&curfew, form()).await;
    assert_eq!(status, 401);
    assert_eq!(headers.get("content-type").unwrap(), "text/plain");
    assert!(!headers.contains_key("set-cookie"));
    assert_eq!(send(&curfew, form().method(Method::GET)).await.0, 303);
}

#[actix_web::test]
async fn login_blocks_writes_with_the_previous_cookie_for_a_minute() {
    for first_path in ["/cart", "/login"] {
        let fake = Fake::new();
        let curfew = fake.curfew();
        let first = TestRequest::post().insert_header(("sec-fetch-dest", "document"));
        let cookies = cookies_of(&send(&curfew, first.uri(first_path)).await.1);
        let page = |path| {
            TestRequest::get()
                .uri(path)
                .insert_header(("sec-fetch-dest", "document"))
                .insert_header(("sec-fetch-mode", "navigate"))
                .insert_header(("cookie", cookies.as_str()))
        };
        assert_eq!(
            send(&curfew, page("/login").method(Method::POST)).await.0,
            200
        );
        for (seconds, status) in [(59, 401), (2, 200)] {
            fake.advance(Duration::from_secs(seconds));
            assert_eq!(send(&curfew, page("/cart")).await.0, status);
        }
    }
}

#[actix_web::test]
async fn delayed_login_cannot_undo_a_logout_over_plain_http() {
    let curfew = Fake::new()
        .curfew()
        .with_cookies(CookieSettings::new().secure(false))
        .unwrap();
    let post = async |path, cookies: &str| {
        let form = TestRequest::post()
            .uri(path)
            .insert_header(("host", "intranet"))
            .insert_header(("cookie", cookies))
            .insert_header(("user-agent", "Mozilla/5.0"));
        cookies_of(&send(&curfew, form).await.1)
    };
    let browser_id = post("/cart", "").await;
    let login = post("/login", &browser_id).await;
    let page = || TestRequest::get().insert_header(("cookie", login.as_str()));
    assert_eq!(send(&curfew, page()).await.0, 200);
    post("/leave", &browser_id).await;
    assert_eq!(send(&curfew, page()).await.0, 401);
}

fn cookies_of(headers: &HeaderMap) -> String {
    let lines = headers.get_all("set-cookie");
    Vec::from_iter(lines.filter_map(|line| line.to_str().ok()?.split(';').next())).join("; ")
}
