//! Simulates stalled subscribers with feed streams that are never read.

use crate::cli::client::http::response_error;
use crate::cli::client::target::ListenerUrl;
use crate::cli::error::CliError;
use rustix::net::{AddressFamily, SocketAddrAny, SocketType, connect, socket, sockopt};
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel doubles this size and enforces a minimum of a few kilobytes.
const RECV_BUFFER_BYTES: usize = 2_048;
const RESPONSE_MAX_BYTES: usize = 8_192;

/// An open stream that is never read.
pub(super) struct StalledStream {
    _socket: TcpStream,
}

/// Opens a stream, and reads only the start of its status line.
pub(super) fn open(
    node: &ListenerUrl,
    api_key: &str,
    after: &str,
) -> Result<StalledStream, CliError> {
    let to_error =
        |error: io::Error| CliError::Failed(format!("{} cannot be reached: {error}", node.url));
    let Some(rest) = node.url.strip_prefix("http://") else {
        return Err(CliError::Usage(format!(
            "--stalled needs an address that begins with http://, and {} does not",
            node.url
        )));
    };
    let (host, path) = rest
        .split_once('/')
        .map_or((rest, String::new()), |(host, path)| {
            (host, format!("/{path}"))
        });
    let mut stream = dial(host).map_err(to_error)?;
    let request = format!(
        "GET {path}/v1/revocations/stream?after={after} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {api_key}\r\nAccept: text/event-stream\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).map_err(to_error)?;
    match read_status(&mut stream).map_err(to_error)? {
        200 => Ok(StalledStream { _socket: stream }),
        status => Err(response_error(node, status, &read_error_body(&mut stream))),
    }
}

/// Connects with a small receive buffer, which must be set before the connection is made.
fn dial(host: &str) -> io::Result<TcpStream> {
    let host_and_port = if host
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    {
        host.to_owned()
    } else {
        format!("{host}:80")
    };
    let unresolved = || io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    let address = host_and_port
        .to_socket_addrs()?
        .next()
        .ok_or_else(unresolved)?;
    let family = if matches!(address, SocketAddr::V4(_)) {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let socket = socket(family, SocketType::STREAM, None)?;
    sockopt::set_socket_recv_buffer_size(&socket, RECV_BUFFER_BYTES)?;
    connect(&socket, &SocketAddrAny::from(address))?;
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
    Ok(stream)
}

/// Reads exactly the 12 bytes of `HTTP/1.1 200`.
fn read_status(stream: &mut TcpStream) -> io::Result<u16> {
    let mut head = [0; 12];
    stream.read_exact(&mut head)?;
    let text = String::from_utf8_lossy(&head);
    let not_http = || io::Error::new(io::ErrorKind::InvalidData, "the response is not HTTP");
    text.strip_prefix("HTTP/1.1 ")
        .and_then(|code| code.parse().ok())
        .ok_or_else(not_http)
}

/// Reads the body of an error response on a best-effort basis.
fn read_error_body(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    let mut chunk = [0; 1_024];
    while bytes.len() < RESPONSE_MAX_BYTES && !bytes.ends_with(b"}") {
        match stream.read(&mut chunk) {
            Ok(0) | Err(_) => break,
            Ok(len) => bytes.extend_from_slice(&chunk[..len]),
        }
    }
    let text = String::from_utf8_lossy(&bytes);
    text.split_once("\r\n\r\n")
        .map_or_else(String::new, |(_, body)| body.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::client::trust::ServerTrust;
    use std::net::TcpListener;

    fn open_with_response(response: &'static str) -> (Result<StalledStream, CliError>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/base", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                request.extend(byte);
            }
            stream.write_all(response.as_bytes()).unwrap();
            String::from_utf8(request).unwrap()
        });
        let result = open(
            &ListenerUrl {
                fallbacks: Vec::new(),
                url,
                flag: "--node",
                trust: ServerTrust::default(),
            },
            "the-key",
            "7f3ac210.4",
        );
        (result, server.join().unwrap())
    }

    #[test]
    fn request_includes_api_key_and_position() {
        let (result, request) = open_with_response("HTTP/1.1 200 OK\r\n\r\n");
        assert!(result.is_ok());
        assert!(
            request.starts_with("GET /base/v1/revocations/stream?after=7f3ac210.4 HTTP/1.1\r\n"),
            "{request}"
        );
        assert!(
            request.contains("Authorization: Bearer the-key\r\n"),
            "{request}"
        );
    }

    #[test]
    fn error_includes_server_message() {
        let response = "HTTP/1.1 429 X\r\nContent-Length: 53\r\n\r\n{\"detail\":\"as many as it may\",\"code\":\"too_many_streams\"}";
        let message = open_with_response(response)
            .0
            .err()
            .map(|error| error.to_string())
            .unwrap();
        assert!(
            message.contains("as many as it may") && message.contains("too_many_streams"),
            "{message}"
        );
        assert!(
            open_with_response("SSH-2.0-x-y-z\r\n")
                .0
                .err()
                .is_some_and(|error| error.to_string().contains("HTTP"))
        );
    }
}
