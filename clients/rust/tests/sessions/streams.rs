//! Streaming responses whose session is revoked, or whose cluster is lost.

use Event::{Outage, Revocation};
use actix_web::body::MessageBody as _;
use actix_web::test::{TestRequest, call_service, init_service};
use actix_web::web::{self, Bytes};
use actix_web::{App, HttpResponse};
use curfew_sessions::testing::Fake;
use curfew_sessions::{Error, ErrorKind, Login, Revoke, User};
use futures::FutureExt as _;
use futures::stream::{self, Stream, StreamExt as _};
use std::pin::pin;

const HTML: (&str, &str) = ("content-type", "text/html");
const EVENTS: (&str, &str) = ("content-type", "text/event-stream");
const WEBSOCKET: (&str, &str) = ("sec-websocket-accept", "key");

#[derive(Clone, Copy)]
enum Event {
    Revocation,
    Outage,
}

/// Returns the bytes that the client receives, and whether the response is complete.
async fn receive<S>(
    event: Event,
    header: (&'static str, &'static str),
    chunks: fn(User) -> S,
) -> (Vec<u8>, bool)
where
    S: Stream<Item = &'static str> + 'static,
{
    let fake = Fake::new();
    let request = TestRequest::get().insert_header(fake.login(Login::new("ada")));
    let handler = move |user: User, fake: web::Data<Fake>| async move {
        match event {
            Revocation => drop(
                fake.curfew()
                    .client()
                    .revoke(Revoke::user(user.id()))
                    .await?,
            ),
            Outage => fake.set_available(false),
        }
        // Like a compressor, the stream waits before each chunk.
        let body = chunks(user).then(async |text| {
            tokio::task::yield_now().await;
            Ok::<_, Error>(Bytes::from(text))
        });
        Ok::<_, Error>(HttpResponse::Ok().insert_header(header).streaming(body))
    };
    let app = App::new()
        .wrap(fake.curfew().actix())
        .app_data(web::Data::new(fake));
    let app = init_service(app.route("/", web::to(handler))).await;
    let mut body = pin!(call_service(&app, request.to_request()).await.into_body());
    let mut received = Vec::new();
    loop {
        match std::future::poll_fn(|context| body.as_mut().poll_next(context)).await {
            Some(Ok(chunk)) => received.extend(chunk),
            end => return (received, end.is_none()),
        }
    }
}

#[actix_web::test]
async fn page_is_delivered_but_streams_are_aborted() {
    let page = |_| stream::iter(["a", "b", "c"]);
    assert_eq!(receive(Revocation, HTML, page).await, (b"abc".into(), true));
    assert_eq!(receive(Revocation, EVENTS, page).await, (vec![], false));
    assert!(!receive(Revocation, HTML, |_| stream::repeat("a")).await.1);
}

#[actix_web::test]
async fn websocket_gets_a_close_frame() {
    let close = |user: User| {
        stream::once(async move {
            user.ended().await;
            "close"
        })
    };
    assert_eq!(
        receive(Revocation, WEBSOCKET, close).await,
        (b"close".into(), true)
    );
    assert_eq!(
        receive(Revocation, WEBSOCKET, |_| stream::pending()).await,
        (vec![0x88, 2, 3, 0xf0], false)
    );
}

#[actix_web::test]
async fn outage_aborts_streams_with_an_invitation_to_retry() {
    for header in [HTML, EVENTS] {
        assert!(!receive(Outage, header, |_| stream::repeat("a")).await.1);
    }
    assert_eq!(
        receive(Outage, WEBSOCKET, |_| stream::pending()).await,
        (vec![0x88, 2, 3, 0xf5], false)
    );
}

#[actix_web::test]
async fn outage_is_noticed_by_a_loop_that_keeps_restarting_the_wait() {
    let close = |user: User| {
        stream::once(async move {
            loop {
                if let Some(error) = user.ended().now_or_never() {
                    assert_eq!(error.kind(), ErrorKind::Unavailable);
                    return "close";
                }
                tokio::task::yield_now().await;
            }
        })
    };
    assert_eq!(
        receive(Outage, WEBSOCKET, close).await,
        (b"close".into(), true)
    );
}
