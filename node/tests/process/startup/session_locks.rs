//! A graceful shutdown waits for the requests that hold a session lock.

use crate::node::curfew;
use rustix::process::Signal;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use tempfile::TempDir;
use test_support::http::HttpConnection;
use test_support::redis::RedisClient;
use test_support::{ServeProcess, free_address, wait_until};

const OK: &str = "+OK\r\n";
const NIL: &str = "$-1\r\n";

struct Fixture {
    node: ServeProcess,
    redis: SocketAddr,
    _dir: TempDir,
}

impl Fixture {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let redis = free_address();
        let mut command = curfew();
        command.env("CURFEW__REDIS__LISTEN", redis.to_string());
        let node = ServeProcess::start(&mut command, &dir.path().join("data"));
        Self {
            node,
            redis,
            _dir: dir,
        }
    }

    fn connect(&self) -> RedisClient {
        let mut client = RedisClient::open(self.redis);
        assert_eq!(client.call(&["AUTH", &self.node.root_key()]), OK);
        client
    }

    fn lock(&self, session: &str, seconds: &str) -> RedisClient {
        let mut client = self.connect();
        let lock = format!("{session}:lock");
        assert_eq!(client.call(&["SET", &lock, "1", "NX", "EX", seconds]), OK);
        assert_eq!(client.call(&["GET", session]), NIL);
        client
    }

    fn begin_shutdown(&self) {
        self.node.signal(Signal::TERM);
        wait_until("the node is no longer ready", || {
            HttpConnection::open(self.node.api).get("/readyz").status != 200
        });
    }

    fn wait_until_clients_are_refused(&self) {
        wait_until("the node refuses new clients", || {
            let ping = |mut stream: TcpStream| {
                stream.write_all(b"PING\r\n")?;
                stream.read_exact(&mut [0])
            };
            TcpStream::connect(self.redis).and_then(ping).is_err()
        });
    }
}

fn save_and_unlock(client: &mut RedisClient, session: &str) {
    assert_eq!(client.call(&["SET", session, "value"]), OK);
    assert_eq!(client.call(&["PING"]), "+PONG\r\n");
    assert_eq!(client.call(&["DEL", &format!("{session}:lock")]), ":1\r\n");
}

#[test]
fn slow_and_late_requests_release_their_locks() {
    let fixture = Fixture::start();
    let mut slow = fixture.lock("slow", "300");
    fixture.begin_shutdown();
    assert_eq!(slow.call(&["GET", "other"]), NIL);
    // This lock lasts longer than a shutdown without locks.
    let _abandoned = fixture.lock("abandoned", "11");
    let mut observer = fixture.connect();
    wait_until("the abandoned lock expires", || {
        observer.call(&["GET", "abandoned:lock"]) == NIL
    });
    let mut late = fixture.lock("late", "300");
    save_and_unlock(&mut slow, "slow");
    fixture.wait_until_clients_are_refused();
    save_and_unlock(&mut late, "late");
    assert!(fixture.node.wait().success());
}

#[test]
fn lock_that_is_kept_after_saving_does_not_block_shutdown() {
    let fixture = Fixture::start();
    let mut client = fixture.lock("shared", "300");
    fixture.begin_shutdown();
    assert_eq!(client.call(&["SET", "shared", "value"]), OK);
    assert!(fixture.node.wait().success());
    assert!(fixture.node.stderr().contains("may be blocked"));
}

#[test]
fn second_signal_ends_the_wait() {
    let fixture = Fixture::start();
    let _client = fixture.lock("slow", "300");
    fixture.begin_shutdown();
    assert!(fixture.node.terminate().success());
    assert!(fixture.node.stderr().contains("may be blocked"));
}
