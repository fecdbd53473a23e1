//! The types and the cost of session data. `clients/suite` tests its lifecycle.

use actix_web::test::{TestRequest, call_service, init_service};
use actix_web::{App, FromRequest as _, web};
use curfew_sessions::Session;
use curfew_sessions::testing::Fake;
use futures::future::try_join_all;

/// Runs `handler` for a request without cookies, and returns the session after the response.
async fn handle<F: Future<Output = ()> + 'static>(
    handler: impl Fn(Session, Fake) -> F + Clone + 'static,
) -> Session {
    let fake = Fake::new();
    let app = App::new().wrap(fake.curfew().actix());
    let route = web::to(move |session: Session| {
        let done = handler(session, fake.clone());
        async {
            done.await;
            ""
        }
    });
    let app = init_service(app.route("/", route)).await;
    let response = call_service(&app, TestRequest::get().to_request()).await;
    Session::extract(response.request())
        .await
        .expect("the middleware ran")
}

#[actix_web::test]
async fn reads_create_no_session_and_late_first_write_fails() {
    let session = handle(async |session: Session, fake: Fake| {
        assert_eq!(session.data().get::<u8>("a").await.unwrap(), None);
        assert_eq!(session.data().remove::<u8>("a").await.unwrap(), None);
        assert_eq!(fake.calls(), 0);
    })
    .await;
    assert_eq!(
        session.data().set("a", 1).await.unwrap_err().code(),
        "response_begun"
    );
}

#[actix_web::test]
async fn concurrent_first_writes_share_a_session() {
    handle(async |session: Session, fake: Fake| {
        let increment = |_| {
            session
                .data()
                .update("count", |count: &mut u128| *count += 1 << 64)
        };
        try_join_all((0..5).map(increment)).await.unwrap();
        let calls = fake.calls();
        assert_eq!(
            session.data().get("count").await.unwrap(),
            Some(5_u128 << 64)
        );
        assert_eq!(fake.calls(), calls);
    })
    .await;
}

#[actix_web::test]
async fn failed_writes_change_and_reveal_nothing() {
    handle(async |session: Session, fake: Fake| {
        let data = session.data();
        data.set("state", "secret").await.unwrap();
        let error = data.update("state", |_: &mut u8| {}).await.unwrap_err();
        assert_eq!(error.code(), "session_data_invalid");
        assert!(!error.to_string().contains("secret"));
        let error = data.set("state", "x".repeat(70_000)).await.unwrap_err();
        assert_eq!(error.code(), "session_data_too_large");
        fake.set_available(false);
        assert_eq!(data.set("state", "new").await.unwrap_err().status(), 503);
        fake.set_available(true);
        assert_eq!(
            data.get::<String>("state").await.unwrap().unwrap(),
            "secret"
        );
    })
    .await;
}
