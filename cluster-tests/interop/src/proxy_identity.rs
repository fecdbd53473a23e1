//! Checks that an application behind a proxy sees only the identity that Curfew authenticated.

use super::ExampleResult;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use test_support::DEADLINE;

/// The characters that a header's name can contain, apart from letters and digits.
pub(crate) const PUNCTUATION: &str = "-_.!#$%&'*+^`|~";
const HOST: &str = "shop.example.com";

/// Starts a fake application that responds with its [`identity`]. The path `/fails` returns status
/// 500.
pub(crate) fn start_backend() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let address = listener.local_addr().expect("the listener is bound");
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let status = if head.iter().any(|line| line.contains(" /fails ")) {
                "500 Internal Server Error"
            } else {
                "200 OK"
            };
            let body = read_identity(&head);
            let _ = write!(
                socket,
                "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    address
}

/// Returns the fake application's response to an authenticated request. Its response to any other
/// request is empty.
pub(crate) fn identity(user: &str, session_id: &str) -> String {
    format!("x-session-id={session_id} x-session-user={user}")
}

/// Lists the identity headers and the proxy's API key. Like a CGI server, this treats all
/// punctuation in a name alike.
fn read_identity(head: &[String]) -> String {
    let mut headers: Vec<String> = head
        .iter()
        .filter_map(|line| {
            let (name, value) = line.split_once(':')?;
            let name = name
                .replace(|c: char| !c.is_ascii_alphanumeric(), "-")
                .to_ascii_lowercase();
            ["x-session-user", "x-session-id", "curfew-api-key"]
                .contains(&name.as_str())
                .then(|| format!("{name}={}", value.trim()))
        })
        .collect();
    headers.sort();
    headers.join(" ")
}

/// Checks that forged identity headers never reach the application. `credential` is a header line
/// that authenticates as `identity`. The names of the forged headers contain `punctuation`.
pub(crate) fn check_forgeries(
    proxy: SocketAddr,
    credential: &str,
    identity: &str,
    punctuation: &str,
) -> Result<(), ExampleResult> {
    for forgery in forgeries(punctuation) {
        let headers = format!("{credential}\r\n{forgery}");
        for request in ["GET /app", "POST /app"] {
            expect(proxy, request, HOST, &headers, Some(identity))?;
            expect(proxy, request, HOST, &forgery, None)?;
        }
        for request in ["OPTIONS /app", "GET /login", "POST /login?next=/app"] {
            expect(proxy, request, HOST, &forgery, Some(""))?;
        }
    }
    for path in [
        "/login/app",
        "/login.php",
        "/app/login",
        "/login/../app",
        "/app?/login",
    ] {
        expect(proxy, &format!("GET {path}"), HOST, "Accept: */*", None)?;
    }
    Ok(())
}

/// Checks that the proxy accepts the cookies that the SDKs set, but none that a sibling domain
/// could set. `token` authenticates as `identity`, and `other_token` as another user.
pub(crate) fn check_cookie_names(
    proxy: SocketAddr,
    [token, other_token]: [&str; 2],
    identity: &str,
) -> Result<(), ExampleResult> {
    let localhost = ["localhost:8000", "127.0.0.1:8000"];
    for name in ["session", "curfew_session"] {
        let cookie = format!("Cookie: {name}={token}");
        expect(proxy, "GET /app", HOST, &cookie, None)?;
        let claimed = format!("{cookie}\r\nX-Forwarded-Host: localhost");
        expect(proxy, "GET /app", HOST, &claimed, None)?;
        for host in localhost {
            expect(proxy, "GET /app", host, &cookie, Some(identity))?;
        }
    }
    let cookies = format!("Cookie: session={other_token}; __Host-session={token}");
    let bearer = format!("Authorization: Bearer {token}");
    for host in localhost.into_iter().chain([HOST]) {
        expect(proxy, "GET /app", host, &cookies, Some(identity))?;
        expect(proxy, "GET /app", host, &bearer, Some(identity))?;
    }
    Ok(())
}

/// Returns groups of header lines that try to replace or remove the identity.
fn forgeries(punctuation: &str) -> Vec<String> {
    let mut forgeries = vec![
        "x-session-user: root\r\nX-SESSION-ID: ses_root".to_owned(),
        "X-Session-User: root\r\nX-Session-User: root\r\nx_session_user: root\r\nX_SESSION_USER: root".to_owned(),
        "Connection: X-Session-User, x-session-id\r\nX_Session_User: root".to_owned(),
        "Connection: X-Session-Id\r\nConnection: X-Session-User\r\nX-Session-User: root".to_owned(),
        "Connection: Curfew-Api-Key, Curfew-Cookie".to_owned(),
    ];
    for first in punctuation.chars() {
        let lines = punctuation.chars().flat_map(|second| {
            ["User", "Id"].map(|name| format!("X{first}Session{second}{name}: root"))
        });
        forgeries.push(lines.collect::<Vec<_>>().join("\r\n"));
    }
    forgeries
}

/// Sends the request exactly as written. `body` is the application's expected response, or `None`
/// if the proxy must return 401.
fn expect(
    proxy: SocketAddr,
    request: &str,
    host: &str,
    headers: &str,
    body: Option<&str>,
) -> Result<(), ExampleResult> {
    let text = format!(
        "{request} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\nContent-Length: 0\r\n\r\n"
    );
    let response = TcpStream::connect(proxy).and_then(|mut socket| {
        socket.set_read_timeout(Some(DEADLINE))?;
        socket.write_all(text.as_bytes())?;
        let mut response = String::new();
        socket.read_to_string(&mut response).map(|_| response)
    });
    let is_expected = |response: &String| match body {
        Some(body) => {
            response.starts_with("HTTP/1.1 200") && response.ends_with(&format!("\r\n\r\n{body}"))
        }
        None => response.starts_with("HTTP/1.1 401"),
    };
    if response.as_ref().is_ok_and(is_expected) {
        return Ok(());
    }
    Err(ExampleResult::Failed(format!(
        "{text:?} returned {response:?}"
    )))
}
