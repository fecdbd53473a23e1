//! Tests the Redis-compatible endpoint of a real node by comparing raw replies.

mod atomic;

mod findings;
mod guesses;
mod hashes;
mod keyspace;
mod late_saves;
mod limits;
mod login_field;
mod non_session;
mod scripts;
mod stored_sessions;
mod verdicts;

use crate::node::{HttpNode, ROOT_KEY, StopHandle, start_node_with, start_shared};
use curfew_server::config::{Config, ListenAddress};
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::fs::{self, Permissions};
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use test_support::redis::{RedisClient, bulk, encode};
use test_support::wait_until;

pub(crate) fn with_redis(config: &mut Config) {
    config.redis.listen = Some(ListenAddress::loopback(0));
}

/// Returns the node shared by all tests that don't stop it.
pub(crate) fn node() -> HttpNode {
    static NODE: OnceLock<HttpNode> = OnceLock::new();
    *NODE.get_or_init(|| start_shared("redis", with_redis))
}

fn address(node: &HttpNode) -> SocketAddr {
    node.redis.expect("the listener is on")
}

/// Returns a unique key in the format that connect-redis uses.
pub(crate) fn new_key() -> String {
    static COUNTER: AtomicU64 = AtomicU64::new(0);
    let number = COUNTER.fetch_add(1, Ordering::Relaxed);
    format!("sess:GzQoI0jwT5yQ2bLkXv7nPd{number:010}")
}

fn root_client() -> RedisClient {
    node().redis_as(ROOT_KEY)
}

#[test]
fn clients_of_all_frameworks_can_connect() {
    let resp3_hello = [
        "%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n$5\r\n7.2.0\r\n$5\r\nproto\r\n:3\r\n$2\r\nid\r\n:",
        "\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n$4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*0\r\n",
    ];
    // node-redis, ioredis, redis-py and go-redis send these in one packet.
    let mut client = node().anonymous_redis();
    let packet = [
        encode(&["HELLO", "3", "AUTH", "default", ROOT_KEY]),
        encode(&["CLIENT", "SETINFO", "LIB-NAME", "node-redis"]),
        encode(&["CLIENT", "SETINFO", "LIB-VER", "6.4.0"]),
        encode(&[
            "CLIENT",
            "MAINT_NOTIFICATIONS",
            "ON",
            "moving-endpoint-type",
        ]),
        encode(&["SELECT", "0"]),
    ];
    client.send_raw(&packet.concat());
    let hello = client.read_raw();
    assert!(
        hello.starts_with(resp3_hello[0]) && hello.ends_with(resp3_hello[1]),
        "{hello}"
    );
    assert_eq!(
        [client.read_raw(), client.read_raw()],
        ["+OK\r\n", "+OK\r\n"]
    );
    assert!(client.read_raw().starts_with("-ERR unknown subcommand"));
    assert_eq!(client.read_raw(), "+OK\r\n");
    assert_eq!(client.call(&["GET", &new_key()]), "_\r\n");

    // The handshake of PHP, Ruby, and gorilla. ioredis also sends `INFO` as a readiness check.
    let mut client = node().anonymous_redis();
    assert_eq!(client.call(&["auth", "default", ROOT_KEY]), "+OK\r\n");
    assert_eq!(client.call(&["AUTH", "", ROOT_KEY]), "+OK\r\n");
    assert_eq!(client.run("SELECT 3"), "+OK\r\n");
    assert_eq!(client.run("PING"), "+PONG\r\n");
    let info = client.run("INFO");
    assert!(info.contains("\r\nredis_version:7.2.0\r\n") && info.contains("\r\nloading:0\r\n"));
    assert!(client.run("HELLO 2").starts_with("*14\r\n"));
    assert_eq!(client.call(&["GET", &new_key()]), "$-1\r\n");
    assert_eq!(client.run("QUIT"), "+OK\r\n");
    assert_eq!(client.read_to_end(), "");
}

/// Each case is a command and Redis's reply without the final CRLF. `K` and `O` are placeholders
/// for keys.
#[test]
fn replies_match_redis() {
    let mut client = root_client();
    let key = new_key();
    let other_key = new_key();
    let clock = curfew_platform::clock::Clock::system();
    let started = clock.boot();
    for (command, expected) in [
        ("GET K", "$-1"),
        ("DEL K", ":0"),
        ("SET K v EX 100", "+OK"),
        ("GET K", "$1\r\nv"),
        ("TTL K", ":100"),
        ("EXPIRE K 200", ":1"),
        ("EXPIRE K 100 GT", ":0"),
        ("EXPIRE K 300 gt", ":1"),
        ("EXPIRE K 400 NX", ":0"),
        ("EXPIRE K 400 LT", ":0"),
        ("EXPIRE K 400 XX", ":1"),
        ("TTL K", ":400"),
        ("SET K w KEEPTTL", "+OK"),
        ("TTL K", ":400"),
        ("SET K x NX", "$-1"),
        ("SET O x XX", "$-1"),
        ("SET K x NX PXAT 1", "$-1"),
        (
            "SET K x EXAT 0",
            "-ERR invalid expire time in 'set' command",
        ),
        (
            "GETEX K EX 0",
            "-ERR invalid expire time in 'getex' command",
        ),
        ("SET O x XX PXAT 1", "$-1"),
        ("SET K x XX GET EX 500", "$1\r\nw"),
        ("SETNX K y", ":0"),
        ("SETEX K 600 value", "+OK"),
        ("PSETEX K 700000 value", "+OK"),
        ("TTL K", ":700"),
        ("STRLEN K", ":5"),
        ("TYPE K", "+string"),
        ("TYPE O", "+none"),
        ("EXISTS K O K", ":2"),
        ("TTL O", ":-2"),
        ("PTTL O", ":-2"),
        ("EXPIRE O 10", ":0"),
        ("PERSIST O", ":0"),
        ("MGET K O", "*2\r\n$5\r\nvalue\r\n$-1"),
        ("GETEX K EX 800", "$5\r\nvalue"),
        ("TTL K", ":800"),
        ("MEMORY USAGE O", "$-1"),
        ("GETDEL K", "$5\r\nvalue"),
        ("GETDEL K", "$-1"),
        ("SETEX O 100 v", "+OK"),
        ("EXPIRE O -1", ":1"),
        ("EXISTS O", ":0"),
        ("SETEX O 0 v", "-ERR invalid expire time in 'setex' command"),
        ("SET O v EX 0", "-ERR invalid expire time in 'set' command"),
        ("SET O v PX", "-ERR syntax error"),
        ("SET O v NX XX", "-ERR syntax error"),
        (
            "SETEX O x v",
            "-ERR value is not an integer or out of range",
        ),
        ("GET", "-ERR wrong number of arguments for 'get' command"),
        ("ECHO hi", "$2\r\nhi"),
        ("PING hi", "$2\r\nhi"),
        ("READONLY", "+OK"),
        ("CONFIG GET save", "*2\r\n$4\r\nsave\r\n$0\r\n"),
        ("COMMAND DOCS", "*0"),
        ("NONSENSE x", "-ERR unknown command 'NONSENSE'"),
        (
            "INCR counter",
            "-ERR INCR is not supported on session keys. Declare counters as non-session keys with `curfew applications fields NAME --plain PATTERN`",
        ),
    ] {
        let args: Vec<_> = command
            .split(' ')
            .map(|arg| match arg {
                "K" => key.as_str(),
                "O" => other_key.as_str(),
                arg => arg,
            })
            .collect();
        let actual = client.call(&args);
        let seconds = |text: &str| text.trim_end().strip_prefix(':')?.parse::<i64>().ok();
        if let (true, Some(expected_ttl), Some(actual_ttl)) = (
            command.starts_with("TTL "),
            seconds(expected),
            seconds(&actual),
        ) {
            let elapsed = clock.boot().ms_since(started).cast_signed() / 1_000 + 2;
            assert!(
                (expected_ttl - elapsed..=expected_ttl).contains(&actual_ttl),
                "{command}: {actual_ttl}"
            );
        } else {
            assert_eq!(actual, format!("{expected}\r\n"), "{command}");
        }
    }
}

#[test]
fn sessions_are_listed_by_pattern() {
    let mut client = root_client();
    let prefix = new_key();
    let keys: Vec<_> = (0..25).map(|n| format!("{prefix}:{n:02}")).collect();
    for key in &keys {
        assert_eq!(client.call(&["SET", key, "v"]), "+OK\r\n");
    }
    let pattern = format!("{prefix}:*");
    let mut cursor = "0".to_owned();
    let mut scanned_keys = Vec::new();
    loop {
        let page = client.call(&["SCAN", &cursor, "MATCH", &pattern, "COUNT", "10"]);
        let lines: Vec<_> = page.lines().collect();
        cursor = lines[2].to_owned();
        scanned_keys.extend(
            lines[4..]
                .iter()
                .skip(1)
                .step_by(2)
                .map(|key| (*key).to_owned()),
        );
        if cursor == "0" {
            break;
        }
    }
    scanned_keys.sort();
    assert_eq!(scanned_keys, keys);
    assert!(client.call(&["KEYS", &pattern]).starts_with("*25\r\n"));
    let mut args = vec!["DEL"];
    args.extend(keys.iter().map(String::as_str));
    assert_eq!(client.call(&args), ":25\r\n");
    assert_eq!(client.call(&["KEYS", &pattern]), "*0\r\n");
}

#[test]
fn pipeline_may_be_split_anywhere() {
    let mut client = root_client();
    let key = new_key();
    let packet = [
        encode(&["SET", &key, "a\r\nb", "EX", "100"]),
        encode(&["GET", &key]),
        b"PING\r\n".to_vec(),
        encode(&["DEL", &key]),
    ]
    .concat();
    for split in 0..packet.len() {
        client.send_raw(&packet[..split]);
        client.send_raw(&packet[split..]);
        let replies = [(); 4].map(|()| client.read_raw());
        assert_eq!(
            replies,
            ["+OK\r\n", "$4\r\na\r\nb\r\n", "+PONG\r\n", ":1\r\n"]
        );
    }
}

#[test]
fn pipelined_commands_run_in_order() {
    let mut client = root_client();
    let keys: Vec<_> = (0..300).map(|_| new_key()).collect();
    let mut packet = Vec::new();
    let mut expected = String::new();
    for (number, key) in keys.iter().enumerate() {
        let value = number.to_string();
        for (args, reply) in [
            (vec!["SET", key, &value], "+OK\r\n".to_owned()),
            (vec!["GET", key], bulk(&value)),
        ] {
            packet.extend_from_slice(&encode(&args));
            expected.push_str(&reply);
        }
    }
    let reads = keys.iter().map(|key| encode(&["GET", key]));
    packet.extend(reads.flatten());
    expected.extend((0..300).map(|number| bulk(&number.to_string())));
    client.send_raw(&packet);
    let replies: String = (0..900).map(|_| client.read_raw()).collect();
    assert_eq!(replies, expected);
}

#[test]
fn wrong_password_is_reported_once() {
    let mut client = node().anonymous_redis();
    client.send_raw(
        &[
            encode(&["PING"]),
            encode(&["AUTH", "wrong-wrong-wrong-wrong-wrong-wrong"]),
            encode(&["GET", "key"]),
            encode(&["SET", "key", &"x".repeat(10_000)]),
            encode(&["MULTI"]),
            encode(&["AUTH", "nobody", ROOT_KEY]),
        ]
        .concat(),
    );
    let no_auth = "-NOAUTH Authentication required.\r\n";
    assert_eq!(client.read_raw(), no_auth);
    assert!(client.read_raw().starts_with("-WRONGPASS "));
    assert_eq!([(); 3].map(|()| client.read_raw()), [no_auth; 3]);
    assert!(
        client
            .read_raw()
            .starts_with("-WRONGPASS the username must be")
    );
    assert_eq!(client.call(&["AUTH", "root", ROOT_KEY]), "+OK\r\n");
    assert_eq!(client.run("PING"), "+PONG\r\n");
}

#[test]
fn revoked_api_key_is_rejected_immediately() {
    let key = node().create_api_key("redis-revoked", &["sessions:read"]);
    let mut client = node().redis_as(&key.key);
    assert_eq!(client.call(&["GET", &new_key()]), "$-1\r\n");
    node().request("DELETE", &key.path(), None).expect(200, "");
    assert_eq!(client.run("PING"), "-NOAUTH Authentication required.\r\n");
}

#[test]
fn commands_need_their_scope() {
    let key = node().create_api_key("redis-reader", &["sessions:read"]);
    let mut client = node().redis_as(&key.key);
    let session = new_key();
    assert_eq!(client.call(&["GET", &session]), "$-1\r\n");
    for (args, scope) in [
        (vec!["SET", &session, "v"], "sessions:write"),
        (vec!["EXPIRE", &session, "9"], "sessions:write"),
        (vec!["DEL", &session], "sessions:revoke"),
        (vec!["GETDEL", &session], "sessions:revoke"),
        (vec!["FLUSHDB"], "sessions:revoke"),
    ] {
        let expected = format!("-NOPERM this API key lacks the scope {scope}");
        assert!(client.call(&args).starts_with(&expected), "{args:?}");
    }
    let is_audited = || {
        let log = node().get("/admin/v1/audit").text;
        log.contains("redis-reader") && log.contains("\"REDIS\"") && log.contains("\"FLUSHDB\"")
    };
    wait_until("the audit log contains the rejections", is_audited);
}

#[test]
fn oversized_value_leaves_the_connection_usable() {
    let mut client = root_client();
    let key = new_key();
    let largest = "x".repeat(65_536);
    assert_eq!(client.call(&["SET", &key, &largest]), "+OK\r\n");
    assert_eq!(client.call(&["GET", &key]), bulk(&largest));
    let error = client.call(&["SET", &key, &(largest.clone() + "x")]);
    for part in ["-ERR", "65537", "65536", "session_data_max_bytes"] {
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(client.call(&["STRLEN", &key]), ":65536\r\n");
}

#[test]
fn transaction_runs_in_order() {
    let mut client = root_client();
    let key = new_key();
    let expires_at = "32503680000000";
    for (args, expected) in [
        (vec!["EXEC"], "-ERR EXEC without MULTI"),
        (vec!["MULTI"], "+OK"),
        (vec!["SET", &key, "v"], "+QUEUED"),
        (vec!["PEXPIREAT", &key, expires_at], "+QUEUED"),
        (vec!["GET", &key], "+QUEUED"),
        (vec!["EXEC"], "*3\r\n+OK\r\n:1\r\n$1\r\nv"),
        (vec!["MULTI"], "+OK"),
        (vec!["DEL", &key], "+QUEUED"),
        (vec!["DISCARD"], "+OK"),
        (vec!["MULTI"], "+OK"),
        (vec!["DEL", &key], "+QUEUED"),
        (
            vec!["GET"],
            "-ERR wrong number of arguments for 'get' command",
        ),
        (
            vec!["EXEC"],
            "-EXECABORT Transaction discarded because of previous errors.",
        ),
        (vec!["EXISTS", &key], ":1"),
    ] {
        assert_eq!(client.call(&args), format!("{expected}\r\n"), "{args:?}");
    }
}

#[test]
fn changing_a_watched_key_aborts_the_transaction() {
    let mut client = root_client();
    let mut other_client = root_client();
    let key = new_key();
    let transact = |client: &mut RedisClient, value: &str| {
        assert_eq!(client.run("MULTI"), "+OK\r\n");
        assert_eq!(client.call(&["SETEX", &key, "100", value]), "+QUEUED\r\n");
        client.run("EXEC")
    };
    let watch = |client: &mut RedisClient| assert_eq!(client.call(&["WATCH", &key]), "+OK\r\n");

    watch(&mut client);
    assert_eq!(transact(&mut client, "first"), "*1\r\n+OK\r\n");
    watch(&mut client);
    assert_eq!(other_client.call(&["SET", &key, "second"]), "+OK\r\n");
    assert_eq!(transact(&mut client, "third"), "*-1\r\n");
    assert_eq!(client.call(&["GET", &key]), bulk("second"));

    watch(&mut client);
    assert_eq!(other_client.call(&["DEL", &key]), ":1\r\n");
    assert_eq!(client.run("UNWATCH"), "+OK\r\n");
    assert_eq!(transact(&mut client, "fourth"), "*1\r\n+OK\r\n");

    watch(&mut client);
    assert_eq!(other_client.call(&["SET", &key, "fifth"]), "+OK\r\n");
    assert_eq!(client.run("MULTI"), "+OK\r\n");
    assert_eq!(client.run("UNWATCH"), "+QUEUED\r\n");
    assert_eq!(client.run("EXEC"), "*-1\r\n");
}

/// If `SET XX` failed, actix-session would save the session under a new key and undo the logout.
#[test]
fn late_save_with_xx_is_acknowledged_but_dropped() {
    let mut client = root_client();
    let key = new_key();
    let login = r#"{"cookie":{},"passport":{"user":"late-change"}}"#;
    assert_eq!(client.call(&["SET", &key, login]), "+OK\r\n");
    assert_eq!(client.call(&["DEL", &key]), ":1\r\n");
    assert_eq!(client.call(&["SET", &key, login, "XX"]), "+OK\r\n");
    assert_eq!(client.call(&["GET", &key]), "$-1\r\n");
    assert_eq!(client.call(&["SET", &key, "a visitor", "XX"]), "$-1\r\n");
}

#[test]
fn lock_is_released_by_its_owner_only() {
    let script = r#"if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end"#;
    let hash = "b70c2384248f88e6b75b9f89241a180f856ad852";
    let lock = new_key() + "_LOCK";
    let mut client = root_client();
    for (args, expected) in [
        (vec!["SET", &lock, "mine", "NX", "EX", "600"], "+OK"),
        (vec!["SET", &lock, "yours", "NX", "EX", "600"], "$-1"),
        (vec!["EVALSHA", hash, "1", &lock, "yours"], ":0"),
        (vec!["EVAL", script, "1", &lock, "mine"], ":1"),
        (
            vec!["EVALSHA", "00", "1", &lock, "mine"],
            "-NOSCRIPT No matching script. Please use EVAL.",
        ),
    ] {
        assert_eq!(client.call(&args), format!("{expected}\r\n"), "{args:?}");
    }
    assert!(
        client
            .call(&["EVAL", "return 1", "0"])
            .starts_with("-ERR this script")
    );
}

#[test]
fn http_request_gets_an_http_error() {
    let mut client = node().anonymous_redis();
    client.send_raw(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let response = client.read_to_end();
    assert!(
        response.starts_with("HTTP/1.1 400 ") && response.contains("speaks the Redis protocol")
    );
}

#[test]
fn every_command_is_documented() {
    let page = include_str!("../../../../docs/reference/redis.md");
    let command_list = root_client().run("COMMAND LIST").to_uppercase();
    let names: Vec<_> = command_list.lines().skip(2).step_by(2).collect();
    assert!(names.len() > 30);
    for name in names {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn listener_with_certificate_requires_tls() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let key_pair = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()])
        .unwrap()
        .self_signed(&key_pair)
        .unwrap();
    fs::write(path("redis.pem"), certificate.pem()).unwrap();
    fs::write(path("redis.key"), key_pair.serialize_pem()).unwrap();
    fs::set_permissions(path("redis.key"), Permissions::from_mode(0o600)).unwrap();
    let (node, _stopper) = start_node_with("redis-tls", |config| {
        with_redis(config);
        config.redis.certificate_file = Some(path("redis.pem"));
        config.redis.private_key_file = Some(path("redis.key"));
    });

    let plaintext_reply = node.anonymous_redis().call(&["AUTH", ROOT_KEY]);
    assert!(
        plaintext_reply.starts_with("-ERR this port speaks TLS")
            && plaintext_reply.contains("rediss://")
    );

    let mut roots = RootCertStore::empty();
    roots.add(certificate.der().clone()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = ServerName::from(address(&node).ip());
    let session = ClientConnection::new(Arc::new(config), name).unwrap();
    let mut stream = StreamOwned::new(session, test_support::connect(address(&node)).unwrap());
    stream.write_all(&encode(&["AUTH", ROOT_KEY])).unwrap();
    stream.write_all(&encode(&["PING"])).unwrap();
    let mut replies = [0; 12];
    stream.read_exact(&mut replies).unwrap();
    assert_eq!(&replies, b"+OK\r\n+PONG\r\n");
}

#[test]
fn stopping_node_closes_idle_connections() {
    let (node, stopper): (HttpNode, StopHandle) = start_node_with("redis-stop", with_redis);
    let mut idle = node.redis_as(ROOT_KEY);
    stopper.stop().unwrap();
    assert_eq!(idle.read_to_end(), "");
}
