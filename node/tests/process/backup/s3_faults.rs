//! Tests slow, busy, and unreachable buckets, through a proxy in front of `moto_server`.

use super::destination::{assert_fenced, cluster_id, revoke};
use super::s3::S3Server;
use crate::node::{ApiClient, LocalNode, TestDir, path_str};
use curfew_backup::bucket::{Bucket, S3Address};
use curfew_platform::clock::wait;
use parking_lot::Mutex;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use test_support::{free_address, wait_until};

const ALWAYS: usize = usize::MAX;
const CHUNK_BYTES: u64 = 128 << 10;
const CHUNK_INTERVAL: Duration = Duration::from_millis(100);
/// Together, these take longer than an upload may go without progress.
const SLOW_CHUNKS: usize = 140;

#[derive(Clone, Copy)]
enum Fault {
    Stall,
    Disconnect,
    Reject(&'static str),
    SlowRequest,
    TruncateResponse,
}

struct Rule {
    fault: Fault,
    pattern: String,
    hits_max: usize,
    hits: usize,
}

#[derive(Clone)]
struct Proxy {
    target: SocketAddr,
    rule: Arc<Mutex<Option<Rule>>>,
}

impl Proxy {
    /// Starts a server whose clients all connect through the proxy.
    fn start(dir: &TestDir) -> Option<(S3Server, Self)> {
        let mut s3 = S3Server::start_moto(dir)?;
        let proxy = Self {
            target: s3.address,
            rule: Arc::default(),
        };
        s3.address = free_address();
        let listener = TcpListener::bind(s3.address).expect("a free port");
        let handle = proxy.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let proxy = proxy.clone();
                std::thread::spawn(move || proxy.forward(&client));
            }
        });
        Some((s3, handle))
    }

    /// Applies `fault` to the next `hits_max` requests whose first line contains `pattern`.
    fn inject(&self, fault: Fault, pattern: &str, hits_max: usize) {
        *self.rule.lock() = Some(Rule {
            fault,
            pattern: pattern.to_owned(),
            hits_max,
            hits: 0,
        });
    }

    fn heal(&self) {
        *self.rule.lock() = None;
    }

    fn hits(&self) -> usize {
        self.rule.lock().as_ref().expect("a fault").hits
    }

    fn select_fault(&self, request_line: &str) -> Option<Fault> {
        let mut rule = self.rule.lock();
        let rule = rule
            .as_mut()
            .filter(|rule| rule.hits < rule.hits_max && request_line.contains(&rule.pattern))?;
        rule.hits += 1;
        Some(rule.fault)
    }

    /// Handles one request, because the server closes the connection after each response.
    fn forward(&self, mut client: &TcpStream) -> io::Result<u64> {
        let mut request = BufReader::new(client);
        let mut line = String::new();
        request.read_line(&mut line)?;
        let mut slow_chunks = 0;
        let mut response_bytes_max = u64::MAX;
        match self.select_fault(&line) {
            Some(Fault::Stall) => return io::copy(&mut request, &mut io::sink()),
            Some(Fault::Disconnect) => return Ok(0),
            Some(Fault::Reject(status)) => {
                write!(
                    client,
                    "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
                )?;
                return io::copy(&mut request, &mut io::sink());
            }
            Some(Fault::SlowRequest) => slow_chunks = SLOW_CHUNKS,
            Some(Fault::TruncateResponse) => response_bytes_max = CHUNK_BYTES,
            None => {}
        }
        let mut server = TcpStream::connect(self.target)?;
        server.write_all(line.as_bytes())?;
        for _ in 0..slow_chunks {
            io::copy(&mut request.by_ref().take(CHUNK_BYTES), &mut server)?;
            wait::sleep_thread(CHUNK_INTERVAL);
        }
        std::thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut request, &mut &server));
            let result = io::copy(&mut (&server).take(response_bytes_max), &mut client);
            client.shutdown(Shutdown::Both).and(result)
        })
    }
}

fn open_object(s3: &S3Server) -> (Bucket, S3Address) {
    let address = S3Address::parse_object(Path::new("s3://backups/large")).expect("an address");
    (
        Bucket::open(&address, &s3.settings()).expect("the settings are complete"),
        address,
    )
}

#[track_caller]
fn restore(s3: &S3Server, dir: &TestDir, flags: &[&str], succeeds: bool) -> String {
    let data_dir = dir.path("new");
    let secret = dir.path("old/cluster.secret");
    let args = [
        "restore",
        "s3://backups/daily",
        "--yes",
        "--data-dir",
        path_str(&data_dir),
        "--secret-file",
        path_str(&secret),
    ];
    s3.curfew(&[&args, flags].concat(), succeeds)
}

/// The retry must not depend on the five-minute idle timeout, which exceeds the test's deadline.
#[test]
fn stalled_put_is_retried() {
    let dir = TestDir::new();
    let Some((s3, proxy)) = Proxy::start(&dir) else {
        return;
    };
    let node = s3.start_node(&dir.path("old"));
    proxy.inject(Fault::Stall, "PUT ", 1);
    wait_until("a PUT hangs", || proxy.hits() == 1);
    ApiClient::root(&node).create_session("ada");
    s3.wait_until_archived(&node, 1);
}

#[test]
fn slow_upload_is_sent_only_once() {
    let dir = TestDir::new();
    let Some((s3, proxy)) = Proxy::start(&dir) else {
        return;
    };
    let (bucket, address) = open_object(&s3);
    // The rest of the body exceeds the socket buffers, so the sender sees all of the slow phase.
    let size = SLOW_CHUNKS * CHUNK_BYTES as usize + (10 << 20);
    proxy.inject(Fault::SlowRequest, "PUT ", ALWAYS);
    bucket.put(&address, vec![7; size]).unwrap();
    assert_eq!(proxy.hits(), 1);
    assert_eq!(bucket.size(&address), Ok(Some(size as u64)));
}

#[test]
fn interrupted_download_resumes() {
    let dir = TestDir::new();
    let Some((s3, proxy)) = Proxy::start(&dir) else {
        return;
    };
    let (bucket, address) = open_object(&s3);
    let content: Vec<_> = (0..=250).cycle().take(10 * CHUNK_BYTES as usize).collect();
    bucket.put(&address, content.clone()).unwrap();
    // Every response is cut short, so a download that starts over never finishes.
    proxy.inject(Fault::TruncateResponse, "GET ", ALWAYS);
    let mut downloaded = Vec::new();
    bucket
        .read(&address)
        .unwrap()
        .read_to_end(&mut downloaded)
        .unwrap();
    assert!(downloaded == content, "downloaded content differs");
    assert!(proxy.hits() > 10);
}

#[test]
fn restore_waits_out_throttling_and_never_skips_an_unreadable_segment() {
    let dir = TestDir::new();
    let Some((s3, proxy)) = Proxy::start(&dir) else {
        return;
    };
    let old = LocalNode {
        node: s3.start_node(&dir.path("old")),
    };
    old.root().create_session("ada");
    s3.wait_until_archived(&old.node, 1);
    old.root().create_session("bob");
    s3.wait_until_archived(&old.node, 2);
    let archive = format!("s3://backups/daily/changes/{}", cluster_id(&old));
    let (bucket, _) = open_object(&s3);
    let objects = bucket.list(&archive.parse().unwrap()).unwrap();
    let segment = objects
        .iter()
        .map(|object| &object.name)
        .filter(|name| name.ends_with(".segment"))
        .max()
        .unwrap();
    revoke(&old.root(), "ada");
    s3.wait_until_archived(&old.node, 1);
    drop(old);

    proxy.inject(Fault::Reject("403 Forbidden"), segment, ALWAYS);
    for flags in [&[][..], &["--accept-resurrection"]] {
        let output = restore(&s3, &dir, flags, false);
        assert!(
            output.contains(segment)
                && !output.contains("has a gap")
                && !output.contains("damaged"),
            "{output}"
        );
    }
    // `object_store` alone gives up after five attempts.
    proxy.inject(Fault::Reject("503 Slow Down"), segment, 5);
    let output = restore(&s3, &dir, &[], true);
    assert!(
        output.contains("temporarily unavailable") && output.contains("stay active: 1\n"),
        "{output}"
    );
}

#[test]
fn unreachable_bucket_neither_sets_nor_lifts_a_fence() {
    let dir = TestDir::new();
    let Some((s3, proxy)) = Proxy::start(&dir) else {
        return;
    };
    let data_dir = dir.path("old");
    let [token, _] = {
        let node = s3.start_node(&data_dir);
        ApiClient::root(&node).create_session("ada")
    };
    let restart = || LocalNode {
        node: s3.spawn_node(&data_dir),
    };

    proxy.inject(Fault::Disconnect, "", ALWAYS);
    let old = restart();
    old.node.wait_for_stdout("is ready");
    old.node.wait_for_stderr("the archive could not be updated");
    old.root().create_session("bob");
    proxy.heal();
    s3.wait_until_archived(&old.node, 2);
    assert_eq!(old.root().accepts(&token), [true; 3]);
    assert!(old.node.terminate().success());

    restore(&s3, &dir, &["--replace"], true);
    assert_fenced(&restart(), &token, "other_cluster_runs");
    proxy.inject(Fault::Reject("403 Forbidden"), "", ALWAYS);
    assert_fenced(&restart(), &token, "other_cluster_runs");
}
