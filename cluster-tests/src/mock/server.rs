//! An HTTP server that handles connections sequentially, with one request per connection.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use test_support::DEADLINE;

pub(super) struct Request {
    pub(super) path: String,
    /// Headers, keyed by lowercase name.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: String,
}

/// A status and a JSON body. `None` closes the connection without a response.
type Response = Option<(u16, String)>;

/// A running server, which stops when dropped.
#[derive(Debug)]
pub(super) struct Server {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
}

impl Server {
    /// Starts a server that calls `handler` with its own base URL and each request.
    pub(super) fn start(handler: impl Fn(&str, Request) -> Response + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let server = Self {
            address: listener.local_addr().expect("an address"),
            is_stopped: Arc::default(),
        };
        let url = server.url();
        let is_stopped = server.is_stopped.clone();
        std::thread::spawn(move || {
            let streams = listener.incoming().flatten();
            for stream in streams.take_while(|_| !is_stopped.load(Ordering::SeqCst)) {
                // A test may kill the node in the middle of its request.
                let _ = serve(&stream, |request| handler(&url, request));
            }
        });
        server
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // Wake the accept loop so that it sees the flag.
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(mut stream: &TcpStream, handler: impl FnOnce(Request) -> Response) -> io::Result<()> {
    stream.set_read_timeout(Some(DEADLINE))?;
    let Some((status, body)) = handler(read_request(stream)?) else {
        return Ok(());
    };
    let response = format!(
        "HTTP/1.1 {status} Mock\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes())
}

fn read_request(stream: &TcpStream) -> io::Result<Request> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let headers = head.lines().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<_, _> = headers
        .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        .collect();
    let length = headers
        .get("content-length")
        .and_then(|value| value.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    Ok(Request {
        path: head.split(' ').nth(1).unwrap_or_default().to_owned(),
        headers,
        body: String::from_utf8(body).map_err(io::Error::other)?,
    })
}
