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
use cluster_tests::facts::{self, wait_until};
use cluster_tests::http::HttpAnswer;
use cluster_tests::service::ServiceProcess;
use std::net::TcpStream;
use test_support::DEADLINE;
use tungstenite::client::IntoClientRequest as _;
use tungstenite::{Message, WebSocket};

const SESSION_ENDED: u16 = 4401;

struct Services {
    actix: ServiceProcess,
    axum: ServiceProcess,
    websocket: ServiceProcess,
}

impl Services {
    fn start(cluster: &TestCluster) -> Self {
        let example = |name: &str| {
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
            actix: example("actix"),
            axum: example("axum"),
            websocket: example("websocket"),
        }
    }

    /// Queries both HTTP services, passing the JWT in a header to actix-web and in a cookie to
    /// axum.
    fn ask(&self, path: &str, jwt: &str) -> [HttpAnswer; 2] {
        let (bearer, cookie) = (
            format!("Bearer {jwt}"),
            format!("theme=dark; __Host-session={jwt}"),
        );
        [
            self.actix.get(path, &[("Authorization", &bearer)]),
            self.axum.get(path, &[("Cookie", &cookie)]),
        ]
    }

    #[track_caller]
    fn all_say(&self, jwt: &str, verdict: &str) -> [HttpAnswer; 2] {
        wait_until(&format!("all services say {verdict}"), || {
            let replies = self.ask("/me", jwt);
            if replies.iter().all(|reply| reply.verdict() == verdict) {
                Ok(replies)
            } else {
                Err(format!("{replies:?}"))
            }
        })
    }
}

#[test]
fn example_services_refuse_revoked_sessions_in_time() {
    let cluster = TestCluster::formed("examples", 3);
    let client = cluster.client("test");
    let services = Services::start(&cluster);

    let session = client.start_with_retry(1, "ada");
    accepted(&services, &session);
    let mut socket = opened(&services.websocket, &session.jwt);
    let revoked = client.revoke_with_retry(2, &session);
    refused(&services, &session, revoked.t1);
    closed(&mut socket);

    let other = client.start_with_retry(1, "eve");
    services.all_say(&other.jwt, "200");
    let mut socket = opened(&services.websocket, &other.jwt);
    cluster.kill(1);
    let revoked = client.revoke_with_retry(2, &other);
    refused(&services, &other, revoked.t1);
    closed(&mut socket);
    cluster.start(1);
    cluster.all_fresh();

    let last = client.start_with_retry(1, "joe");
    services.all_say(&last.jwt, "200");
    (1..=3).for_each(|node| cluster.kill(node));
    for reply in services.all_say(&last.jwt, "503 verifier_stale") {
        assert!(
            reply.header("retry-after").is_some() && reply.header("www-authenticate").is_none(),
            "{reply:?}"
        );
    }
    cluster.start_all();
    services.all_say(&last.jwt, "200");
    facts::check_final_state(&cluster);
}

#[track_caller]
fn accepted(services: &Services, session: &StartedSession) {
    for reply in services.all_say(&session.jwt, "200") {
        assert_eq!(reply.text, "you are ada\n");
    }
    let nobody = services.actix.get("/me", &[]);
    assert_eq!(
        (nobody.verdict().as_str(), nobody.header("cache-control")),
        ("401 token_missing", Some("no-store")),
        "{nobody:?}"
    );
    assert_eq!(services.axum.get("/me", &[]).verdict(), "401 token_missing");
    assert_eq!(
        services.websocket.get("/ws", &[]).verdict(),
        "401 token_missing"
    );
    for (replies, expected) in [
        (
            [
                services.actix.get("/hello", &[]),
                services.axum.get("/hello", &[]),
            ],
            "hello stranger\n",
        ),
        (services.ask("/hello", &session.jwt), "hello ada\n"),
    ] {
        assert!(
            replies
                .iter()
                .all(|reply| (reply.status, reply.text.as_str()) == (200, expected)),
            "{replies:?}"
        );
    }
    let forged = session.jwt.replace('.', ".x");
    assert!(
        services
            .ask("/hello", &forged)
            .iter()
            .all(|reply| reply.verdict() == "401 token_invalid"),
        "optional is not open"
    );
}

/// Polls until both services reject the session. Panics if either accepts it after the staleness
/// bound.
#[track_caller]
fn refused(services: &Services, session: &StartedSession, acknowledged: u64) {
    let replies = wait_until("all services refuse", || {
        let asked = now_us();
        let replies = services.ask("/me", &session.jwt);
        let late = asked > acknowledged + MAX_STALENESS_MS * 1000;
        assert!(
            !late || replies.iter().all(|reply| reply.status != 200),
            "accepted {} us after: {replies:?}",
            asked - acknowledged
        );
        if replies
            .iter()
            .all(|reply| reply.verdict() == "401 session_revoked")
        {
            Ok(replies)
        } else {
            Err(format!("{replies:?}"))
        }
    });
    for reply in replies {
        let challenge = reply.header("www-authenticate").unwrap_or_default();
        assert!(
            challenge.starts_with("Bearer ") && challenge.contains("error=\"invalid_token\""),
            "{reply:?}"
        );
        assert!(
            session
                .jwt
                .split('.')
                .all(|part| !format!("{reply:?}").contains(part)),
            "an answer repeats the token"
        );
    }
}

/// Opens a WebSocket with the JWT, and waits for its first echo.
#[track_caller]
fn opened(service: &ServiceProcess, jwt: &str) -> WebSocket<TcpStream> {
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
fn closed(socket: &mut WebSocket<TcpStream>) {
    match socket.read() {
        Ok(Message::Close(Some(frame))) => {
            assert_eq!(u16::from(frame.code), SESSION_ENDED, "{frame:?}")
        }
        other => panic!("the WebSocket goes on: {other:?}"),
    }
}
