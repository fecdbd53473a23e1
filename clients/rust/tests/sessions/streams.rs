//! Streaming responses whose handler revokes its own user.

use actix_web::body::MessageBody as _;
use actix_web::test::{TestRequest, call_service, init_service};
use actix_web::web::{self, Bytes};
use actix_web::{App, HttpResponse};
use curfew_sessions::testing::Fake;
use curfew_sessions::{Error, Login, Revoke, User};
use futures::stream::{self, Stream, StreamExt as _};
use std::pin::pin;

const HTML: (&str, &str) = ("content-type", "text/html");
const WEBSOCKET: (&str, &str) = ("sec-websocket-accept", "key");

/// Returns the bytes that the client receives, and whether the response is complete.
async fn receive<S>(header: (&'static str, &'static str), chunks: fn(User) -> S) -> (Vec<u8>, bool)
where
    S: Stream<Item = &'static str> + 'static,
{
    let fake = Fake::new();
    let request = TestRequest::get().insert_header(fake.login(Login::new("ada")));
    let handler = move |user: User, fake: web::Data<Fake>| async move {
        fake.curfew()
            .client()
            .revoke(Revoke::user(user.id()))
            .await?;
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
    assert_eq!(receive(HTML, page).await, (b"abc".into(), true));
    assert_eq!(
        receive(("content-type", "text/event-stream"), page).await,
        (vec![], false)
    );
    assert!(!receive(HTML, |_| stream::repeat("a")).await.1);
}

#[actix_web::test]
async fn websocket_gets_a_close_frame() {
    let close = |user: User| {
        stream::once(async move {
            user.ended().await;
            "close"
        })
    };
    assert_eq!(receive(WEBSOCKET, close).await, (b"close".into(), true));
    assert_eq!(
        receive(WEBSOCKET, |_| stream::pending()).await,
        (vec![0x88, 2, 3, 0xf0], false)
    );
}
