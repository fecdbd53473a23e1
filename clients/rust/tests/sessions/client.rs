//! Retries and errors, with nodes that return scripted responses.

use actix_web::test::{TestRequest, call_service, init_service};
use actix_web::{App, web};
use axum::http::{HeaderMap, StatusCode};
use curfew_sessions::verifier::{self, BuildError, Loss, SessionId, TlsFault, Verifier};
use curfew_sessions::{
    Builder, Change, ChangeSessions, Client, Error, ErrorKind, Login, Revoke, Selector, Session,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;

type Requests = Arc<Mutex<Vec<HeaderMap>>>;

/// Starts a node for each status and error code, and records the requests to all of them.
async fn start_nodes(responses: &[(u16, &'static str)]) -> (verifier::Builder, Requests) {
    let requests = Requests::default();
    let mut urls = Vec::new();
    for &(status, code) in responses {
        let requests = requests.clone();
        let respond = move |headers: HeaderMap, _body: String| async move {
            requests.lock().push(headers);
            let body =
                json!({"code": code, "detail": "no changes were made", "revoked": 1}).to_string();
            let status = StatusCode::from_u16(status).expect("the status is valid");
            (status, [("curfew-position", "abc.7")], body)
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port is free");
        urls.push(format!(
            "http://{}",
            listener.local_addr().expect("it is bound")
        ));
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future());
    }
    (
        Verifier::builder()
            .nodes(urls)
            .api_key("cfk_secret")
            .issuer("test"),
        requests,
    )
}

#[tokio::test]
async fn retries_share_an_idempotency_key_and_reads_follow_writes() {
    let (settings, requests) = start_nodes(&[(504, "outcome_unknown"), (200, "")]).await;
    let client = Client::new(&settings).unwrap();
    let take_keys = || {
        let requests = std::mem::take(&mut *requests.lock());
        Vec::from_iter(
            requests
                .iter()
                .map(|headers| headers["idempotency-key"].clone()),
        )
    };
    assert_eq!(client.revoke(Revoke::user("ada")).await.unwrap().revoked, 1);
    let keys = take_keys();
    assert_eq!(keys[0], keys[1]);
    client.revoke(Revoke::user("ada")).await.unwrap();
    assert!(!take_keys().contains(&keys[0]));
    client
        .request::<Value>("GET", "/", Value::Null)
        .await
        .unwrap();
    assert_eq!(requests.lock()[0]["curfew-position"], "abc.7");
}

#[actix_web::test]
async fn calls_carry_the_valid_trace_headers_of_their_request() {
    let (settings, requests) = start_nodes(&[(401, "session_revoked")]).await;
    let curfew = Builder::from(settings).start().unwrap();
    let client = curfew.client().clone();
    let handler = move |session: Session| {
        let client = client.clone();
        async move {
            assert!(session.user().await.unwrap().is_none());
            client.revoke(Revoke::user("ada")).await.unwrap_err();
            ""
        }
    };
    let app = App::new().wrap(curfew.actix());
    let app = init_service(app.default_service(web::to(handler))).await;
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    for (id, expected) in [("req-1", Some("req-1")), ("two words", None)] {
        let token = format!("Bearer cft_{}", "a".repeat(40 + id.len()));
        let request = TestRequest::get()
            .insert_header(("authorization", token))
            .insert_header(("traceparent", parent))
            .insert_header(("x-request-id", id));
        call_service(&app, request.to_request()).await;
        // The verifier's requests have no body, and belong to no handler.
        let (calls, background): (Vec<_>, Vec<_>) = std::mem::take(&mut *requests.lock())
            .into_iter()
            .partition(|headers| headers.contains_key("content-type"));
        assert_eq!(calls.len(), 2);
        for headers in calls {
            assert_eq!(headers["traceparent"], parent);
            assert_eq!(
                headers.get("x-request-id").map(|id| id.to_str().unwrap()),
                expected
            );
        }
        assert!(
            background
                .iter()
                .all(|headers| !headers.contains_key("traceparent"))
        );
    }
}

#[tokio::test]
async fn write_is_unknown_only_if_an_attempt_may_have_been_applied() {
    for (first, expected) in [
        ((503, "no_leader"), ErrorKind::Invalid),
        ((504, "outcome_unknown"), ErrorKind::OutcomeUnknown),
        ((503, "<a proxy's page>"), ErrorKind::OutcomeUnknown),
        ((410, "first_answer_gone"), ErrorKind::OutcomeUnknown),
    ] {
        let (settings, _) = start_nodes(&[first, (401, "api_key_invalid")]).await;
        let result = Client::new(&settings)
            .unwrap()
            .revoke(Revoke::user("ada"))
            .await;
        let error = result.unwrap_err();
        assert_eq!(error.kind(), expected, "{first:?}");
        assert_eq!(
            error.to_string().contains("no changes"),
            expected == ErrorKind::Invalid
        );
    }
}

#[tokio::test]
async fn known_outage_is_not_retried() {
    let (settings, requests) = start_nodes(&[(503, "node_stale")]).await;
    let client = Client::new(&settings).unwrap();
    client.authenticate("token").await.unwrap_err();
    requests.lock().clear();
    for result in futures::future::join_all((0..20).map(|_| client.authenticate("token"))).await {
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Unavailable);
    }
    assert!(requests.lock().len() < 20);
    requests.lock().clear();
    let error = client.start(Login::new("ada")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(requests.lock().len() <= 1);
}

#[tokio::test]
async fn relative_path_is_rejected() {
    let (settings, _) = start_nodes(&[(200, "")]).await;
    let client = Client::new(&settings).unwrap();
    let result = client.request::<Value>("GET", "?query", Value::Null).await;
    assert_eq!(result.unwrap_err().kind(), ErrorKind::Invalid);
}

#[tokio::test]
async fn connect_reports_a_rejected_api_key() {
    let (settings, _) = start_nodes(&[(401, "api_key_invalid")]).await;
    let error = Builder::from(settings).connect().await.unwrap_err();
    let error = format!("{error:?}");
    assert!(error.starts_with("Invalid: "), "{error}");
    assert!(
        error.contains("rejected the API key") && !error.contains("cfk_secret"),
        "{error}"
    );
}

#[tokio::test]
async fn tls_misconfiguration_is_not_an_outage() {
    let kind = |loss: Loss| Error::from(BuildError::Connect(loss.to_string())).kind();
    for fault in [
        TlsFault::UnknownCa,
        TlsFault::NoSystemCa,
        TlsFault::PlainHttp,
    ] {
        assert_eq!(kind(Loss::Tls(fault)), ErrorKind::Invalid);
    }
    assert_eq!(kind(Loss::Unreachable), ErrorKind::Unavailable);

    let (settings, _) = start_nodes(&[(200, "")]).await;
    let url = settings.node_client().unwrap().nodes()[0].replace("http:", "https:");
    let settings = Verifier::builder().nodes([url]).api_key("cfk_secret");
    let result = async { Client::new(&settings)?.authenticate("token").await };
    assert_eq!(result.await.unwrap_err().kind(), ErrorKind::Invalid);
}

#[tokio::test]
async fn misused_builders_send_nothing() {
    let (settings, requests) = start_nodes(&[(200, "")]).await;
    let client = Client::new(&settings).unwrap();
    let id = SessionId([1; 16]);
    let revoke = Revoke::user("ada").except(id).except(SessionId([2; 16]));
    let change = Change::new().factor("otp").factor("hwk");
    for (error, text) in [
        (client.revoke(revoke).await.unwrap_err(), "Revoke::except"),
        (
            client.change(id, change).await.unwrap_err(),
            "Change::factor",
        ),
        (client.change(id, Change::new()).await.unwrap_err(), "empty"),
        (
            client.revoke(Revoke::token("")).await.unwrap_err(),
            "session_token",
        ),
        (
            client.change_claims("", [("a", 1)]).await.unwrap_err(),
            "user_id",
        ),
    ] {
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(text), "{error}");
    }
    for selector in [
        Selector::user("").and_tag("acme"),
        Selector::user("ada").and_tag(""),
        Selector::tag("acme").and_provider(""),
        Selector::tag("acme").in_application(""),
    ] {
        let change = ChangeSessions::new(selector.clone()).merge_claim("role", "admin");
        for error in [
            client.change_sessions(change).await.unwrap_err(),
            client.list_matching(selector.clone()).await.unwrap_err(),
            client.revoke(Revoke::matching(selector)).await.unwrap_err(),
        ] {
            assert_eq!(error.code(), "invalid_field");
        }
    }
    assert!(requests.lock().is_empty());
}

#[tokio::test]
async fn replacing_an_object_is_conditional_and_retried() {
    // Another writer adds the key `new` between the first read and the first patch.
    let patches = Arc::new(Mutex::new(Vec::<(HeaderMap, Value)>::new()));
    let (seen_by_read, seen_by_write) = (patches.clone(), patches.clone());
    let read = move || async move {
        let count = seen_by_read.lock().len();
        let key = ["old", "new"][count];
        json!({"session": {"version": count, "claims": {"roles": {key: true}}}}).to_string()
    };
    let write = move |headers: HeaderMap, body: String| async move {
        let mut patches = seen_by_write.lock();
        patches.push((headers, serde_json::from_str(&body).unwrap()));
        match patches.len() {
            1 => (
                StatusCode::PRECONDITION_FAILED,
                r#"{"code":"version_mismatch"}"#,
            ),
            _ => (StatusCode::CONFLICT, r#"{"code":"session_ended"}"#),
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let routes = axum::Router::new().fallback(axum::routing::get(read).patch(write));
    tokio::spawn(axum::serve(listener, routes).into_future());

    let client = Client::new(&Verifier::builder().nodes([url]).api_key("cfk_secret")).unwrap();
    let change = Change::new().claim("roles", json!({}));
    let error = client.change(SessionId([1; 16]), change).await.unwrap_err();
    assert_eq!(error.code(), "session_ended");
    let (headers, body) = patches.lock().pop().unwrap();
    assert_eq!(headers["if-match"], "\"1\"");
    assert_eq!(body, json!({"claims": {"roles": {"new": null}}}));
}

#[tokio::test]
async fn blocked_worker_does_not_stall_another() {
    let (settings, requests) = start_nodes(&[(200, "")]).await;
    let client = Client::new(&settings).unwrap();
    let run_workers = move || {
        // Each runtime stays alive after its call, but nothing polls it, as if it were blocked.
        let _blocked = [(); 3].map(|()| {
            let worker = actix_web::rt::Runtime::new().unwrap();
            worker.block_on(client.revoke(Revoke::user("ada"))).unwrap();
            worker
        });
    };
    tokio::task::spawn_blocking(run_workers).await.unwrap();
    assert_eq!(requests.lock().len(), 3);
}

#[tokio::test]
async fn rejected_api_key_is_reloaded_and_tried_once() {
    for (code, in_file, expected) in [
        ("api_key_invalid", "new", &["cfk_secret", "new", "new"][..]),
        ("api_key_invalid", "not a key", &["cfk_secret"; 2]),
        ("session_revoked", "new", &["cfk_secret"; 2]),
    ] {
        let (settings, requests) = start_nodes(&[(401, code)]).await;
        let files = verifier::CredentialFiles {
            api_key: Some(Arc::new(|| Some(in_file.to_owned()))),
            ca_pem: None,
        };
        let client = Client::new(&settings.reload_from(files)).unwrap();
        for _ in 0..2 {
            assert_eq!(client.authenticate("token").await.unwrap_err().code(), code);
        }
        let requests = requests.lock();
        let keys = requests
            .iter()
            .map(|headers| &headers["authorization"].to_str().unwrap()["Bearer ".len()..]);
        assert_eq!(Vec::from_iter(keys), expected);
    }
}

#[tokio::test]
async fn long_operation_is_awaited_while_it_makes_progress() {
    let received = Requests::default();
    let requests = received.clone();
    let respond = move |headers: HeaderMap, _body: String| async move {
        let mut requests = requests.lock();
        requests.push(headers);
        // With the usual backoff, this many attempts would exceed the timeout.
        let status = if requests.len() < 100 { 504 } else { 200 };
        let progress = json!({"sessions": requests.len()});
        let body = json!({"code": "outcome_unknown", "in_progress": progress, "revoked": 100});
        (StatusCode::from_u16(status).unwrap(), body.to_string())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future());
    let client = Client::new(&Verifier::builder().nodes([url]).api_key("cfk_secret")).unwrap();
    let revoke = Revoke::matching(Selector::tag("org:acme"));
    assert_eq!(client.revoke(revoke).await.unwrap().revoked, 100);
    let requests = received.lock();
    assert_eq!(
        requests[0]["idempotency-key"],
        requests[99]["idempotency-key"]
    );
}
