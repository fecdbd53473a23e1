//! Applications that keep their sessions in Redis talk to a real node. The tests compare the bytes
//! of the replies.

mod atomic;

mod hashes;
mod plain;
mod refused;
mod scripts;
mod stored;
mod verdicts;

use crate::node::{HttpNode, KEY, Stopper, start_shared, start_with};
use curfew_server::config::{Config, Listen};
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
    config.redis.listen = Some(Listen::loopback(0));
}

/// The node of all tests that do not stop it.
pub(crate) fn node() -> HttpNode {
    static NODE: OnceLock<HttpNode> = OnceLock::new();
    *NODE.get_or_init(|| start_shared("redis", with_redis))
}

fn address(node: &HttpNode) -> SocketAddr {
    node.redis.expect("the listener is on")
}

/// A key as connect-redis makes it. No two tests share one.
pub(crate) fn new_key() -> String {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let number = LAST.fetch_add(1, Ordering::Relaxed);
    format!("sess:GzQoI0jwT5yQ2bLkXv7nPd{number:010}")
}

/// A client with the root key.
fn root_client() -> RedisClient {
    node().redis_as(KEY)
}

#[test]
fn clients_of_all_frameworks_can_connect() {
    let hello_in_3 = [
        "%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n$5\r\n7.2.0\r\n$5\r\nproto\r\n:3\r\n$2\r\nid\r\n:",
        "\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n$4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*0\r\n",
    ];
    // node-redis, ioredis, redis-py and go-redis send these in one packet.
    let mut client = node().anonymous_redis();
    let packet = [
        encode(&["HELLO", "3", "AUTH", "default", KEY]),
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
        hello.starts_with(hello_in_3[0]) && hello.ends_with(hello_in_3[1]),
        "{hello}"
    );
    assert_eq!(
        [client.read_raw(), client.read_raw()],
        ["+OK\r\n", "+OK\r\n"]
    );
    assert!(client.read_raw().starts_with("-ERR unknown subcommand"));
    assert_eq!(client.read_raw(), "+OK\r\n");
    assert_eq!(client.call(&["GET", &new_key()]), "_\r\n");

    // PHP, Ruby and gorilla; ioredis asks for `INFO` before it is ready.
    let mut client = node().anonymous_redis();
    assert_eq!(client.call(&["auth", "default", KEY]), "+OK\r\n");
    assert_eq!(client.call(&["AUTH", "", KEY]), "+OK\r\n");
    assert_eq!(client.say("SELECT 3"), "+OK\r\n");
    assert_eq!(client.say("PING"), "+PONG\r\n");
    let info = client.say("INFO");
    assert!(info.contains("\r\nredis_version:7.2.0\r\n") && info.contains("\r\nloading:0\r\n"));
    assert!(client.say("HELLO 2").starts_with("*14\r\n"));
    assert_eq!(client.call(&["GET", &new_key()]), "$-1\r\n");
    assert_eq!(client.say("QUIT"), "+OK\r\n");
    assert_eq!(client.read_to_end(), "");
}

/// Each line is a command and Redis's reply, without the line break. `K` stands for a key.
#[test]
fn answers_are_those_of_redis() {
    let mut client = root_client();
    let (key, other) = (new_key(), new_key());
    let clock = curfew_platform::clock::Clock::system();
    let started = clock.boot();
    for (command, answer) in [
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
        let words: Vec<_> = command
            .split(' ')
            .map(|word| match word {
                "K" => key.as_str(),
                "O" => other.as_str(),
                word => word,
            })
            .collect();
        let got = client.call(&words);
        let seconds = |text: &str| text.trim_end().strip_prefix(':')?.parse::<i64>().ok();
        if let (true, Some(asked), Some(left)) =
            (command.starts_with("TTL "), seconds(answer), seconds(&got))
        {
            let elapsed = clock.boot().ms_since(started).cast_signed() / 1_000 + 2;
            assert!(
                (asked - elapsed..=asked).contains(&left),
                "{command}: {left}"
            );
        } else {
            assert_eq!(got, format!("{answer}\r\n"), "{command}");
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
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let page = client.call(&["SCAN", &cursor, "MATCH", &pattern, "COUNT", "10"]);
        let lines: Vec<_> = page.lines().collect();
        cursor = lines[2].to_owned();
        found.extend(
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
    found.sort();
    assert_eq!(found, keys);
    assert!(client.call(&["KEYS", &pattern]).starts_with("*25\r\n"));
    let mut words = vec!["DEL"];
    words.extend(keys.iter().map(String::as_str));
    assert_eq!(client.call(&words), ":25\r\n");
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
    for at in 0..packet.len() {
        client.send_raw(&packet[..at]);
        client.send_raw(&packet[at..]);
        let answers = [(); 4].map(|()| client.read_raw());
        assert_eq!(
            answers,
            ["+OK\r\n", "$4\r\na\r\nb\r\n", "+PONG\r\n", ":1\r\n"]
        );
    }
}

#[test]
fn commands_of_a_packet_keep_their_order() {
    let mut client = root_client();
    let keys: Vec<_> = (0..300).map(|_| new_key()).collect();
    let (mut packet, mut expected) = (Vec::new(), String::new());
    for (number, key) in keys.iter().enumerate() {
        let value = number.to_string();
        for (words, answer) in [
            (vec!["SET", key, &value], "+OK\r\n".to_owned()),
            (vec!["GET", key], bulk(&value)),
        ] {
            packet.extend_from_slice(&encode(&words));
            expected.push_str(&answer);
        }
    }
    let reads = keys.iter().map(|key| encode(&["GET", key]));
    packet.extend(reads.flatten());
    expected.extend((0..300).map(|number| bulk(&number.to_string())));
    client.send_raw(&packet);
    let answers: String = (0..900).map(|_| client.read_raw()).collect();
    assert_eq!(answers, expected);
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
            encode(&["AUTH", "nobody", KEY]),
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
    assert_eq!(client.call(&["AUTH", "root", KEY]), "+OK\r\n");
    assert_eq!(client.say("PING"), "+PONG\r\n");
}

#[test]
fn revoked_api_key_ends_at_once() {
    let key = node().api_key("redis-revoked", &["sessions:read"]);
    let mut client = node().redis_as(&key.key);
    assert_eq!(client.call(&["GET", &new_key()]), "$-1\r\n");
    node().ask("DELETE", &key.path(), None).expect(200, "");
    assert_eq!(client.say("PING"), "-NOAUTH Authentication required.\r\n");
}

#[test]
fn commands_need_their_scope() {
    let key = node().api_key("redis-reader", &["sessions:read"]);
    let mut client = node().redis_as(&key.key);
    let session = new_key();
    assert_eq!(client.call(&["GET", &session]), "$-1\r\n");
    for (words, scope) in [
        (vec!["SET", &session, "v"], "sessions:write"),
        (vec!["EXPIRE", &session, "9"], "sessions:write"),
        (vec!["DEL", &session], "sessions:revoke"),
        (vec!["GETDEL", &session], "sessions:revoke"),
        (vec!["FLUSHDB"], "sessions:revoke"),
    ] {
        let refused = format!("-NOPERM this API key lacks the scope {scope}");
        assert!(client.call(&words).starts_with(&refused), "{words:?}");
    }
    let audited = || {
        let log = node().get("/admin/v1/audit").text;
        log.contains("redis-reader") && log.contains("\"REDIS\"") && log.contains("\"FLUSHDB\"")
    };
    wait_until("the audit log has the refusals", audited);
}

#[test]
fn too_large_value_leaves_the_connection_usable() {
    let mut client = root_client();
    let key = new_key();
    let largest = "x".repeat(65_536);
    assert_eq!(client.call(&["SET", &key, &largest]), "+OK\r\n");
    assert_eq!(client.call(&["GET", &key]), bulk(&largest));
    let refused = client.call(&["SET", &key, &(largest.clone() + "x")]);
    for part in ["-ERR", "65537", "65536", "session_data_max_bytes"] {
        assert!(refused.contains(part), "{refused}");
    }
    assert_eq!(client.call(&["STRLEN", &key]), ":65536\r\n");
}

#[test]
fn transaction_runs_in_order() {
    let mut client = root_client();
    let key = new_key();
    let at = "32503680000000";
    for (words, answer) in [
        (vec!["EXEC"], "-ERR EXEC without MULTI"),
        (vec!["MULTI"], "+OK"),
        (vec!["SET", &key, "v"], "+QUEUED"),
        (vec!["PEXPIREAT", &key, at], "+QUEUED"),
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
        assert_eq!(client.call(&words), format!("{answer}\r\n"), "{words:?}");
    }
}

#[test]
fn changed_session_stops_the_transaction() {
    let (mut client, mut other) = (root_client(), root_client());
    let key = new_key();
    let transact = |client: &mut RedisClient, value: &str| {
        assert_eq!(client.say("MULTI"), "+OK\r\n");
        assert_eq!(client.call(&["SETEX", &key, "100", value]), "+QUEUED\r\n");
        client.say("EXEC")
    };
    let watch = |client: &mut RedisClient| assert_eq!(client.call(&["WATCH", &key]), "+OK\r\n");

    watch(&mut client);
    assert_eq!(transact(&mut client, "first"), "*1\r\n+OK\r\n");
    watch(&mut client);
    assert_eq!(other.call(&["SET", &key, "second"]), "+OK\r\n");
    assert_eq!(transact(&mut client, "third"), "*-1\r\n");
    assert_eq!(client.call(&["GET", &key]), bulk("second"));

    watch(&mut client);
    assert_eq!(other.call(&["DEL", &key]), ":1\r\n");
    assert_eq!(client.say("UNWATCH"), "+OK\r\n");
    assert_eq!(transact(&mut client, "fourth"), "*1\r\n+OK\r\n");

    watch(&mut client);
    assert_eq!(other.call(&["SET", &key, "fifth"]), "+OK\r\n");
    assert_eq!(client.say("MULTI"), "+OK\r\n");
    assert_eq!(client.say("UNWATCH"), "+QUEUED\r\n");
    assert_eq!(client.say("EXEC"), "*-1\r\n");
}

/// If `XX` fails, actix-session saves what it has under a new key. So the login would be back.
#[test]
fn late_change_counts_as_stored() {
    let mut client = root_client();
    let (key, login) = (
        new_key(),
        r#"{"cookie":{},"passport":{"user":"late-change"}}"#,
    );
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
    for (words, answer) in [
        (vec!["SET", &lock, "mine", "NX", "EX", "600"], "+OK"),
        (vec!["SET", &lock, "yours", "NX", "EX", "600"], "$-1"),
        (vec!["EVALSHA", hash, "1", &lock, "yours"], ":0"),
        (vec!["EVAL", script, "1", &lock, "mine"], ":1"),
        (
            vec!["EVALSHA", "00", "1", &lock, "mine"],
            "-NOSCRIPT No matching script. Please use EVAL.",
        ),
    ] {
        assert_eq!(client.call(&words), format!("{answer}\r\n"), "{words:?}");
    }
    assert!(
        client
            .call(&["EVAL", "return 1", "0"])
            .starts_with("-ERR this script")
    );
}

#[test]
fn browser_gets_an_http_answer() {
    let mut client = node().anonymous_redis();
    client.send_raw(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let answer = client.read_to_end();
    assert!(answer.starts_with("HTTP/1.1 400 ") && answer.contains("speaks the Redis protocol"));
}

#[test]
fn page_has_every_command() {
    let page = include_str!("../../../../docs/reference/redis.md");
    let listed = root_client().say("COMMAND LIST").to_uppercase();
    let names: Vec<_> = listed.lines().skip(2).step_by(2).collect();
    assert!(names.len() > 30);
    for name in names {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn certificate_makes_clients_use_tls() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let authority = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()])
        .unwrap()
        .self_signed(&authority)
        .unwrap();
    fs::write(path("redis.pem"), certificate.pem()).unwrap();
    fs::write(path("redis.key"), authority.serialize_pem()).unwrap();
    fs::set_permissions(path("redis.key"), Permissions::from_mode(0o600)).unwrap();
    let (node, _stopper) = start_with("redis-tls", |config| {
        with_redis(config);
        config.redis.certificate_file = Some(path("redis.pem"));
        config.redis.private_key_file = Some(path("redis.key"));
    });

    let plain = node.anonymous_redis().call(&["AUTH", KEY]);
    assert!(plain.starts_with("-ERR this port speaks TLS") && plain.contains("rediss://"));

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
    stream.write_all(&encode(&["AUTH", KEY])).unwrap();
    stream.write_all(&encode(&["PING"])).unwrap();
    let mut answers = [0; 12];
    stream.read_exact(&mut answers).unwrap();
    assert_eq!(&answers, b"+OK\r\n+PONG\r\n");
}

#[test]
fn stopping_node_closes_idle_connections() {
    let (node, stopper): (HttpNode, Stopper) = start_with("redis-stop", with_redis);
    let mut idle = node.redis_as(KEY);
    stopper.stop().unwrap();
    assert_eq!(idle.read_to_end(), "");
}
