//! Sends the same seeded random commands to a node and to a real `redis-server`, and compares the
//! replies.
//!
//! The values have no user, and the TTLs are either long or already past, so neither late saves nor
//! the clock can affect a reply.

use crate::node::{ApiClient, TestDir, curfew};
use curfew_platform::clock::Clock;
use serde_json::json;
use std::process::Command;
use test_support::redis::RedisClient;
use test_support::{Process, ServeProcess, free_address, wait_until};

/// The second half of the rounds uses non-session keys.
const ROUNDS: u64 = 8;
const COMMANDS_PER_ROUND: usize = 1_000;
/// Maximum difference between two TTL or expiration replies.
const TOLERANCE_SECONDS: i64 = 300;

/// Commands that list a hash's fields are tested elsewhere, because Redis does not guarantee their
/// order.
///
/// Placeholders: `k` key, `v` value, `f` field, `n` number, `o` option, `r` expiry condition,
/// `s`/`m` TTL in seconds/milliseconds, and `S`/`M` Unix time in seconds/milliseconds.
const COMMAND_TEMPLATES: &[&str] = &[
    "SET k v",
    "SET k v o",
    "SET k v o o",
    "SET k v o o o",
    "SETEX k s v",
    "PSETEX k m v",
    "SETNX k v",
    "GET k",
    "GET k",
    "MGET k k k",
    "GETDEL k",
    "GETEX k",
    "GETEX k o",
    "GETEX k o o",
    "STRLEN k",
    "TYPE k",
    "EXISTS k k",
    "TOUCH k k",
    "DEL k",
    "UNLINK k k",
    "RENAME k k",
    "RENAMENX k k",
    "EXPIRE k s",
    "EXPIRE k s r",
    "PEXPIRE k m r r",
    "EXPIREAT k S r",
    "PEXPIREAT k M",
    "PERSIST k",
    "TTL k",
    "PTTL k",
    "EXPIRETIME k",
    "PEXPIRETIME k",
    "HSET k f v",
    "HSET k f v f",
    "HMSET k f v f v",
    "HSETNX k f v",
    "HINCRBY k f n",
    "HGET k f",
    "HMGET k f f",
    "HEXISTS k f",
    "HLEN k",
    "HDEL k f f",
    "DBSIZE",
    "KEYS k",
    "PING",
    "ECHO v",
    "MULTI",
    "EXEC",
    "EXEC",
    "EXEC v",
    "DISCARD",
    "UNWATCH",
    "GET",
    "FLUSHDB v",
];
/// Counters work only on non-session keys.
const COUNTER_TEMPLATES: &[&str] = &[
    "INCR k",
    "INCR k",
    "DECR k",
    "INCRBY k n",
    "DECRBY k n",
    "SET k n",
];
const EDGE_CASE_NUMBERS: &[&str] = &[
    "0",
    "-1",
    "1.5",
    "+0",
    "-0",
    "00",
    "+7200",
    "",
    "9223372036854775807",
    "9223372036854775808",
];

struct CommandGenerator {
    state: u64,
    /// Keeps TTLs distinct, because comparing equal TTLs would depend on timing.
    ttl_counter: u64,
    now_seconds: u64,
}

impl CommandGenerator {
    fn random_below(&mut self, bound: usize) -> usize {
        self.state = self
            .state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.state >> 33).expect("31 bits") % bound
    }

    fn one_of(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.random_below(choices.len())]
    }

    fn random_expiry(&mut self, unit: &str) -> String {
        if self.random_below(5) == 0 {
            // Avoid `i64::MAX` as a timestamp: Redis accepts it, but Curfew's policy caps the TTL.
            let edge_case = self.one_of(EDGE_CASE_NUMBERS);
            return edge_case.replace("807", if unit == "M" { "809" } else { "807" });
        }
        self.ttl_counter += 1;
        let seconds = 3_600 + self.ttl_counter * 37 % 1_009 * 1_000;
        let base = if matches!(unit, "S" | "M") {
            self.now_seconds
        } else {
            0
        };
        ((base + seconds) * if matches!(unit, "m" | "M") { 1_000 } else { 1 }).to_string()
    }

    fn expand_template(&mut self, template: &str) -> Vec<String> {
        let mut args = Vec::new();
        for part in template.split(' ') {
            match part {
                "k" => args.push(self.one_of(&["a", "b", "c"]).to_owned()),
                "v" => args.push(self.one_of(&["one", "two", "", "t h r e e"]).to_owned()),
                "f" => args.push(self.one_of(&["x", "y"]).to_owned()),
                "n" => args.push(
                    self.one_of(&[
                        "7",
                        "-3",
                        "0",
                        "07",
                        "9223372036854775807",
                        "-9223372036854775808",
                    ])
                    .to_owned(),
                ),
                "r" => args.push(
                    self.one_of(&["NX", "XX", "gt", "LT", "GT", "lt", "EX"])
                        .to_owned(),
                ),
                "s" | "m" | "S" | "M" => args.push(self.random_expiry(part)),
                "o" => {
                    let option = self.one_of(&[
                        "NX", "xx", "GET", "KEEPTTL", "PERSIST", "EX s", "px m", "EXAT S", "PXAT M",
                    ]);
                    args.extend(self.expand_template(option));
                }
                word => args.push(word.to_owned()),
            }
        }
        args
    }
}

/// Returns whether two replies are equal, allowing for the time that passed between them.
fn replies_match(actual: &str, expected: &str) -> bool {
    let number = |line: &str| {
        line.strip_prefix(':')?
            .parse::<i64>()
            .ok()
            .filter(|value| *value > 1_000)
    };
    let is_near = |(actual, expected): (i64, i64)| {
        let is_in_ms = (2_000_000..1_500_000_000).contains(&expected) || expected > 100_000_000_000;
        (actual - expected).abs() <= TOLERANCE_SECONDS * if is_in_ms { 1_000 } else { 1 }
    };
    let lines_match = |(actual, expected)| {
        actual == expected || number(actual).zip(number(expected)).is_some_and(is_near)
    };
    actual.lines().count() == expected.lines().count()
        && actual.lines().zip(expected.lines()).all(lines_match)
}

#[test]
fn replies_to_random_commands_match_redis() {
    if test_support::skip_unless_installed(&["redis-server"]) {
        return;
    }
    let dir = TestDir::new();
    let curfew_address = free_address();
    let redis_address = free_address();
    let _redis = Process::spawn(
        Command::new("redis-server")
            .args(["--bind", "127.0.0.1", "--save", ""])
            .args(["--port", &redis_address.port().to_string()])
            .current_dir(dir.path("")),
    );
    wait_until("redis-server listens", || {
        test_support::connect(redis_address)
    });
    let node = ServeProcess::start(
        curfew().env("CURFEW__REDIS__LISTEN", curfew_address.to_string()),
        &dir.path("data"),
    );
    let admin = ApiClient::admin(&node);
    let response = admin.post("/admin/v1/applications", &json!({"name": "shop"}));
    let key = response.expect(201, "").json_string("/key");
    let first_seed = std::env::var("CURFEW_TEST_SEED").map_or(0, |seed| {
        seed.parse::<u64>().expect("CURFEW_TEST_SEED is a number")
    });
    for round in 0..ROUNDS {
        let seed = first_seed.wrapping_add(round);
        let mut clients = [
            RedisClient::log_in(curfew_address, &key),
            RedisClient::open(redis_address),
        ];
        let mut templates = COMMAND_TEMPLATES.to_vec();
        if round >= ROUNDS / 2 {
            let body = json!({"plain": {"patterns": ["?"]}});
            admin
                .post("/admin/v1/applications/shop/fields", &body)
                .expect(200, "");
            clients[0].run("DEL a b c");
            templates.extend(COUNTER_TEMPLATES);
        }
        assert_eq!(
            clients.each_mut().map(|client| client.run("FLUSHALL")),
            ["+OK\r\n"; 2]
        );
        let now_seconds = Clock::system().wall_ms() / 1000;
        let mut generator = CommandGenerator {
            state: seed,
            ttl_counter: 0,
            now_seconds,
        };
        let mut history = Vec::new();
        for _ in 0..COMMANDS_PER_ROUND {
            let template = generator.one_of(&templates);
            let args = generator.expand_template(template);
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            let [actual, expected] = clients.each_mut().map(|client| client.call(&args));
            history.push(args.join(" "));
            let recent = &history[history.len().saturating_sub(30)..];
            assert!(
                replies_match(&actual, &expected),
                "CURFEW_TEST_SEED={first_seed}, round {round}: {actual:?}, but Redis {expected:?}, after {recent:#?}"
            );
        }
    }
    assert!(node.terminate().success());
}
