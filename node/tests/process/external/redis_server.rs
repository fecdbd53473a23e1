//! Sends the same seeded random commands to a node and to a real `redis-server`, and compares the
//! replies.
//!
//! The values have no user, and the TTLs are either long or already past, so neither late saves nor
//! the clock can affect a reply.

use crate::node::{ApiClient, TestFolders, curfew};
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
const COMMANDS: &[&str] = &[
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
const COUNTERS: &[&str] = &[
    "INCR k",
    "INCR k",
    "DECR k",
    "INCRBY k n",
    "DECRBY k n",
    "SET k n",
];
const ODD_NUMBERS: &[&str] = &[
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

struct RandomCommands {
    state: u64,
    /// Keeps TTLs distinct, because comparing equal TTLs would depend on timing.
    lifetimes: u64,
    now_seconds: u64,
}

impl RandomCommands {
    fn below(&mut self, bound: usize) -> usize {
        self.state = self
            .state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.state >> 33).expect("31 bits") % bound
    }

    fn one_of(&mut self, words: &[&'static str]) -> &'static str {
        words[self.below(words.len())]
    }

    fn time(&mut self, unit: &str) -> String {
        if self.below(5) == 0 {
            // Avoid `i64::MAX` as a timestamp: Redis accepts it, but Curfew's policy caps the TTL.
            let odd = self.one_of(ODD_NUMBERS);
            return odd.replace("807", if unit == "M" { "809" } else { "807" });
        }
        self.lifetimes += 1;
        let seconds = 3_600 + self.lifetimes * 37 % 1_009 * 1_000;
        let base = if matches!(unit, "S" | "M") {
            self.now_seconds
        } else {
            0
        };
        ((base + seconds) * if matches!(unit, "m" | "M") { 1_000 } else { 1 }).to_string()
    }

    fn words(&mut self, template: &str) -> Vec<String> {
        let mut words = Vec::new();
        for part in template.split(' ') {
            match part {
                "k" => words.push(self.one_of(&["a", "b", "c"]).to_owned()),
                "v" => words.push(self.one_of(&["one", "two", "", "t h r e e"]).to_owned()),
                "f" => words.push(self.one_of(&["x", "y"]).to_owned()),
                "n" => words.push(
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
                "r" => words.push(
                    self.one_of(&["NX", "XX", "gt", "LT", "GT", "lt", "EX"])
                        .to_owned(),
                ),
                "s" | "m" | "S" | "M" => words.push(self.time(part)),
                "o" => {
                    let option = self.one_of(&[
                        "NX", "xx", "GET", "KEEPTTL", "PERSIST", "EX s", "px m", "EXAT S", "PXAT M",
                    ]);
                    words.extend(self.words(option));
                }
                word => words.push(word.to_owned()),
            }
        }
        words
    }
}

/// Returns whether two replies are equal, allowing for the time that passed between them.
fn are_alike(ours: &str, theirs: &str) -> bool {
    let number = |line: &str| {
        line.strip_prefix(':')?
            .parse::<i64>()
            .ok()
            .filter(|it| *it > 1_000)
    };
    let is_near = |(ours, theirs): (i64, i64)| {
        let is_in_ms = (2_000_000..1_500_000_000).contains(&theirs) || theirs > 100_000_000_000;
        (ours - theirs).abs() <= TOLERANCE_SECONDS * if is_in_ms { 1_000 } else { 1 }
    };
    let is_alike =
        |(ours, theirs)| ours == theirs || number(ours).zip(number(theirs)).is_some_and(is_near);
    ours.lines().count() == theirs.lines().count() && ours.lines().zip(theirs.lines()).all(is_alike)
}

#[test]
fn random_commands_get_the_answers_of_redis() {
    if test_support::skip_unless_installed(&["redis-server"]) {
        return;
    }
    let (home, ours, theirs) = (TestFolders::new(), free_address(), free_address());
    let _redis = Process::spawn(
        Command::new("redis-server")
            .args(["--bind", "127.0.0.1", "--save", ""])
            .args(["--port", &theirs.port().to_string()])
            .current_dir(home.path("")),
    );
    wait_until("redis-server listens", || test_support::connect(theirs));
    let node = ServeProcess::start(
        curfew().env("CURFEW__REDIS__LISTEN", ours.to_string()),
        &home.path("data"),
    );
    let admin = ApiClient::admin(&node);
    let added = admin.post("/admin/v1/applications", &json!({"name": "shop"}));
    let key = added.expect(201, "").text_of("/key");
    let first_seed = std::env::var("CURFEW_TEST_SEED").map_or(0, |seed| {
        seed.parse::<u64>().expect("CURFEW_TEST_SEED is a number")
    });
    for round in 0..ROUNDS {
        let seed = first_seed.wrapping_add(round);
        let mut clients = [RedisClient::log_in(ours, &key), RedisClient::open(theirs)];
        let mut templates = COMMANDS.to_vec();
        if round >= ROUNDS / 2 {
            let plain = json!({"plain": {"patterns": ["?"]}});
            admin
                .post("/admin/v1/applications/shop/fields", &plain)
                .expect(200, "");
            clients[0].say("DEL a b c");
            templates.extend(COUNTERS);
        }
        assert_eq!(
            clients.each_mut().map(|it| it.say("FLUSHALL")),
            ["+OK\r\n"; 2]
        );
        let now_seconds = Clock::system().wall_ms() / 1000;
        let (mut random, mut sent) = (
            RandomCommands {
                state: seed,
                lifetimes: 0,
                now_seconds,
            },
            Vec::new(),
        );
        for _ in 0..COMMANDS_PER_ROUND {
            let template = random.one_of(&templates);
            let words = random.words(template);
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let [ours, theirs] = clients.each_mut().map(|it| it.call(&words));
            sent.push(words.join(" "));
            let last = &sent[sent.len().saturating_sub(30)..];
            assert!(
                are_alike(&ours, &theirs),
                "CURFEW_TEST_SEED={first_seed}, round {round}: {ours:?}, but Redis {theirs:?}, after {last:#?}"
            );
        }
    }
    assert!(node.terminate().success());
}
