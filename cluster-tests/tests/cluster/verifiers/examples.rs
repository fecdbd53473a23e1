//! The example services accept active sessions and reject revoked ones within the staleness bound.
//!
//! 1. The actix-web, axum, and WebSocket examples follow a three-node cluster.
//! 2. Each service accepts a JWT in a header, in a cookie, or when opening a WebSocket, which then
//!    echoes messages. Requests without a JWT are rejected unless the route makes it optional.
//! 3. The session is revoked on one node, and no service accepts it after the bound. The two HTTP
//!    services return `session_revoked`, and the WebSocket closes with code 4401.
//! 4. A node is killed, possibly one that a service follows. Another session is accepted and then
//!    rejected as before.
//! 5. When all nodes are down, the services return 503 `verifier_stale` and never report the
//!    session as ended.

use cluster_tests::client::StartedSession;
use cluster_tests::clock::now_us;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::http::HttpResponse;
use cluster_tests::service::ServiceProcess;
use std::net::TcpStream;
use test_support::DEADLINE;
use tungstenite::client::IntoClientRequest as _;
use tungstenite::{Message, WebSocket};

const SESSION_ENDED_CLOSE_CODE: u16 = 4401;

struct Services {
    actix: ServiceProcess,
    axum: ServiceProcess,
    websocket: ServiceProcess,
}

impl Services {
    fn start(cluster: &TestCluster) -> Self {
        let start_example = |name: &str| {
            let nodes = (1..=3).map(|node| format!("http://{}", cluster.api(node)));
            let arguments: Vec<String> = std::iter::once("127.0.0.1:0".to_owned())
                .chain(nodes)
                .collect();
            ServiceProcess::start(
                cluster,
                name,
                &cluster_tests::binary::example(name),
                &arguments,
                &[],
            )
        };
        Self {
            actix: start_example("actix"),
            axum: start_example("axum"),
            websocket: start_example("websocket"),
        }
    }

    /// Queries both HTTP services, passing the JWT in a header to actix-web and in a cookie to
    /// axum.
    fn get(&self, path: &str, jwt: &str) -> [HttpResponse; 2] {
        let bearer = format!("Bearer {jwt}");
        let cookie = format!("theme=dark; __Host-session={jwt}");
        [
            self.actix.get(path, &[("Authorization", &bearer)]),
            self.axum.get(path, &[("Cookie", &cookie)]),
        ]
    }

    #[track_caller]
    fn wait_for_verdict(&self, jwt: &str, verdict: &str) -> [HttpResponse; 2] {
        wait_until(&format!("all services return {verdict}"), || {
            let responses = self.get("/me", jwt);
            if responses
                .iter()
                .all(|response| response.verdict() == verdict)
            {
                Ok(responses)
            } else {
                Err(format!("{responses:?}"))
            }
        })
    }
}

#[test]
fn example_services_reject_revoked_sessions_in_time() {
    let cluster = TestCluster::launch("examples", 3);
    let client = cluster.client("test");
    let services = Services::start(&cluster);

    let session = client.start_with_retry(1, "ada");
    check_authentication(&services, &session);
    let mut socket = open_websocket(&services.websocket, &session.jwt);
    let revocation = client.revoke_with_retry(2, &session);
    assert_rejected_in_time(&services, &session, revocation.t1);
    assert_closed(&mut socket);

    let second_session = client.start_with_retry(1, "eve");
    services.wait_for_verdict(&second_session.jwt, "200");
    let mut socket = open_websocket(&services.websocket, &second_session.jwt);
    cluster.kill(1);
    let revocation = client.revoke_with_retry(2, &second_session);
    assert_rejected_in_time(&services, &second_session, revocation.t1);
    assert_closed(&mut socket);
    cluster.start(1);
    cluster.wait_all_fresh();

    let third_session = client.start_with_retry(1, "joe");
    services.wait_for_verdict(&third_session.jwt, "200");
    (1..=3).for_each(|node| cluster.kill(node));
    for response in services.wait_for_verdict(&third_session.jwt, "503 verifier_stale") {
        assert!(
            response.header("retry-after").is_some()
                && response.header("www-authenticate").is_none(),
            "{response:?}"
        );
    }
    cluster.start_all();
    services.wait_for_verdict(&third_session.jwt, "200");
    conditions::check_final_state(&cluster);
}

#[track_caller]
fn check_authentication(services: &Services, session: &StartedSession) {
    for response in services.wait_for_verdict(&session.jwt, "200") {
        assert_eq!(response.text, "you are ada\n");
    }
    let unauthenticated = services.actix.get("/me", &[]);
    assert_eq!(
        (
            unauthenticated.verdict().as_str(),
            unauthenticated.header("cache-control")
        ),
        ("401 token_missing", Some("no-store")),
        "{unauthenticated:?}"
    );
    assert_eq!(services.axum.get("/me", &[]).verdict(), "401 token_missing");
    assert_eq!(
        services.websocket.get("/ws", &[]).verdict(),
        "401 token_missing"
    );
    for (responses, expected) in [
        (
            [
                services.actix.get("/hello", &[]),
                services.axum.get("/hello", &[]),
            ],
            "hello stranger\n",
        ),
        (services.get("/hello", &session.jwt), "hello ada\n"),
    ] {
        assert!(
            responses
                .iter()
                .all(|response| (response.status, response.text.as_str()) == (200, expected)),
            "{responses:?}"
        );
    }
    let forged = session.jwt.replace('.', ".x");
    assert!(
        services
            .get("/hello", &forged)
            .iter()
            .all(|response| response.verdict() == "401 token_invalid"),
        "optional authentication must still reject invalid JWTs"
    );
}

/// Polls until both services reject the session. Panics if either accepts it after the staleness
/// bound.
#[track_caller]
fn assert_rejected_in_time(services: &Services, session: &StartedSession, acked_us: u64) {
    let responses = wait_until("all services reject the session", || {
        let sent_us = now_us();
        let responses = services.get("/me", &session.jwt);
        let is_late = sent_us > acked_us + MAX_STALENESS_MS * 1000;
        assert!(
            !is_late || responses.iter().all(|response| response.status != 200),
            "accepted {} us after: {responses:?}",
            sent_us - acked_us
        );
        if responses
            .iter()
            .all(|response| response.verdict() == "401 session_revoked")
        {
            Ok(responses)
        } else {
            Err(format!("{responses:?}"))
        }
    });
    for response in responses {
        let challenge = response.header("www-authenticate").unwrap_or_default();
        assert!(
            challenge.starts_with("Bearer ") && challenge.contains("error=\"invalid_token\""),
            "{response:?}"
        );
        assert!(
            session
                .jwt
                .split('.')
                .all(|part| !format!("{response:?}").contains(part)),
            "the response leaks the token"
        );
    }
}

/// Opens a WebSocket with the JWT, and waits for its first echo.
#[track_caller]
fn open_websocket(service: &ServiceProcess, jwt: &str) -> WebSocket<TcpStream> {
    wait_until("a WebSocket is opened", || {
        let mut request = format!("ws://{}/ws", service.address())
            .into_client_request()
            .expect("a request");
        request.headers_mut().insert(
            "authorization",
            format!("Bearer {jwt}").parse().expect("a header"),
        );
        let stream = TcpStream::connect(service.address()).map_err(|error| error.to_string())?;
        stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        let (mut socket, _) =
            tungstenite::client(request, stream).map_err(|error| error.to_string())?;
        socket
            .send(Message::binary(&b"are you there"[..]))
            .map_err(|error| error.to_string())?;
        match socket.read() {
            Ok(Message::Binary(echo)) if &echo[..] == b"are you there" => Ok(socket),
            other => Err(format!("{other:?}")),
        }
    })
}

#[track_caller]
fn assert_closed(socket: &mut WebSocket<TcpStream>) {
    match socket.read() {
        Ok(Message::Close(Some(frame))) => {
            assert_eq!(u16::from(frame.code), SESSION_ENDED_CLOSE_CODE, "{frame:?}")
        }
        other => panic!("expected a close frame: {other:?}"),
    }
}
