//! Sends the same seeded commands to three nodes and to a real `redis-server`, and compares the
//! replies. Redis is the specification, except for the differences that the manual lists.
//!
//! 1. Three clients take turns, each on its own node.
//! 2. Six clients run transactions at once. Each transaction increments a counter, which reveals
//!    their order, and Redis then runs them in that order.
//!
//! The values have no user, and the TTLs are either long or already past, so neither late saves nor
//! the clock can affect a reply.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::wait_until;
use cluster_tests::redis_client::{RedisClient, RedisReply};
use cluster_tests::rng::Rng;
use serde_json::json;
use std::net::SocketAddr;
use std::process::Command;
use std::thread;
use test_support::{Process, free_address};

const COMMANDS_PER_ROUND: usize = 1_200;
const TRANSACTIONS_PER_CLIENT: usize = 50;
/// Maximum difference between two TTL or expiration replies.
const TOLERANCE_SECONDS: i64 = 300;

/// Placeholders: `k` key, `v` value, `f` field, `n` number, `o` option, `r` expiry condition,
/// `s`/`m` TTL in seconds/milliseconds, and `S`/`M` Unix time in seconds/milliseconds.
const KEY_TEMPLATES: &[&str] = &[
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
    "HGETALL k",
    "HKEYS k",
    "HVALS k",
    "EXPIRE k s NX",
];
const DATABASE_TEMPLATES: &[&str] = &[
    "DBSIZE",
    "KEYS *",
    "KEYS [ab]",
    "SCAN 0 COUNT 1000",
    "SCAN 0 COUNT 1000 MATCH [^a] TYPE hash",
    "SCAN 0 COUNT 0",
];
const CONNECTION_TEMPLATES: &[&str] = &[
    "PING",
    "ECHO v",
    "SELECT 0",
    "SELECT 1",
    "MULTI",
    "MULTI",
    "MULTI",
    "WATCH k",
    "WATCH k k",
    "UNWATCH",
    "EXEC",
    "EXEC v",
    "DISCARD",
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

type Args = Vec<String>;

struct CommandGenerator {
    rng: Rng,
    keys: &'static [&'static str],
    /// Keeps TTLs apart, because comparing or renewing similar TTLs would depend on timing.
    ttl_counter: u64,
    now_seconds: u64,
}

impl CommandGenerator {
    fn new(rng: Rng, keys: &'static [&'static str]) -> Self {
        let now_seconds = jiff::Timestamp::now().as_second().unsigned_abs();
        Self {
            rng,
            keys,
            ttl_counter: 0,
            now_seconds,
        }
    }

    fn one_of(&mut self, choices: &[&'static str]) -> &'static str {
        self.rng.pick::<&str>(choices)
    }

    fn command(&mut self, templates: &[&'static str]) -> Args {
        let template = self.one_of(templates);
        self.expand_template(template)
    }

    fn random_expiry(&mut self, unit: &str) -> String {
        if self.rng.percent(20) {
            // Avoid `i64::MAX` as a timestamp: Redis accepts it, but Curfew's policy caps the TTL.
            let edge_case = self.one_of(EDGE_CASE_NUMBERS);
            return edge_case.replace("807", if unit == "M" { "809" } else { "807" });
        }
        self.ttl_counter += 1;
        let seconds = (0..self.ttl_counter * 37 % 101).fold(3_600, |ttl, _| ttl + ttl / 18);
        let base = if matches!(unit, "S" | "M") {
            self.now_seconds
        } else {
            0
        };
        ((base + seconds) * if matches!(unit, "m" | "M") { 1_000 } else { 1 }).to_string()
    }

    fn expand_template(&mut self, template: &str) -> Args {
        let mut args = Vec::new();
        for part in template.split(' ') {
            match part {
                "k" => args.push(self.one_of(self.keys).to_owned()),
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

/// Sorts the replies whose order Redis doesn't guarantee.
fn normalize(command: &str, reply: &mut RedisReply) {
    let RedisReply::Array(Some(items)) = reply else {
        return;
    };
    match command {
        "KEYS" | "HKEYS" | "HVALS" => items.sort_by_key(RedisReply::text),
        "HGETALL" => (items.as_chunks_mut::<2>().0).sort_by_key(|[name, _]| name.text()),
        "SCAN" => normalize("KEYS", &mut items[1]),
        _ => {}
    }
}

/// Returns whether two replies to a command agree, allowing for the time between them.
fn replies_match(args: &Args, actual: &RedisReply, expected: &RedisReply) -> bool {
    let command = args[0].as_str();
    let tolerance = match command {
        "TTL" | "EXPIRETIME" => TOLERANCE_SECONDS,
        "PTTL" | "PEXPIRETIME" => TOLERANCE_SECONDS * 1_000,
        _ => 0,
    };
    let mut replies = [actual.clone(), expected.clone()];
    for reply in &mut replies {
        normalize(command, reply);
    }
    match replies {
        [
            RedisReply::Integer(actual @ 1..),
            RedisReply::Integer(expected @ 1..),
        ] => (actual - expected).abs() <= tolerance,
        [actual, expected] => actual == expected,
    }
}

/// Like [`replies_match`], for the `EXEC` of these commands.
fn transactions_match(commands: &[Args], actual: &RedisReply, expected: &RedisReply) -> bool {
    let (RedisReply::Array(Some(actual)), RedisReply::Array(Some(expected))) = (actual, expected)
    else {
        return actual == expected;
    };
    let mut replies = commands.iter().zip(actual.iter().zip(expected));
    [actual.len(), expected.len()] == [commands.len(); 2]
        && replies.all(|(args, (actual, expected))| replies_match(args, actual, expected))
}

fn send(client: &mut RedisClient, args: &[impl AsRef<str>]) -> RedisReply {
    client.request_with_retry(&args.iter().map(AsRef::as_ref).collect::<Vec<_>>())
}

/// Runs a transaction, and repeats it if the node reports that it wasn't applied.
fn transact(client: &mut RedisClient, commands: &[Args]) -> RedisReply {
    wait_until("the transaction is applied", || {
        send(client, &["MULTI"]);
        for args in commands {
            send(client, args);
        }
        match send(client, &["EXEC"]) {
            RedisReply::Error(error) if error.starts_with("LOADING") => Err(error),
            reply => Ok(reply),
        }
    })
}

struct Servers {
    cluster: TestCluster,
    api_key: String,
    redis_address: SocketAddr,
    _redis: Process,
}

impl Servers {
    /// Declares the uppercase keys as non-session keys.
    fn start(scenario: &str) -> Option<Self> {
        if test_support::skip_unless_installed(&["redis-server"]) {
            return None;
        }
        let cluster = TestCluster::launch_with(ClusterPlan::new(scenario, 3).redis(&[]));
        let leader = cluster.wait_all_fresh();
        let redis_address = free_address();
        let redis = Process::spawn(
            Command::new("redis-server")
                .args(["--bind", "127.0.0.1", "--save", ""])
                .args(["--port", &redis_address.port().to_string()])
                .current_dir(cluster.data_dir(leader)),
        );
        test_support::wait_until("redis-server listens", || {
            test_support::connect(redis_address)
        });
        let post = |path, body| {
            let outcome = cluster
                .client("setup")
                .admin_write(leader, "POST", path, Some(&body));
            outcome.expect_applied(path).body
        };
        let created = post("/admin/v1/applications", json!({"name": "shop"}));
        post(
            "/admin/v1/applications/shop/fields",
            json!({"plain": {"patterns": ["[A-Z]"]}}),
        );
        Some(Self {
            api_key: created["key"].as_str().expect("an API key").to_owned(),
            cluster,
            redis_address,
            _redis: redis,
        })
    }

    fn curfew(&self, client: u64) -> RedisClient {
        RedisClient::log_in(self.cluster.redis(client % 3 + 1), &self.api_key)
    }

    fn redis(&self) -> RedisClient {
        RedisClient::open(self.redis_address)
    }
}

/// One client's connections to both servers.
struct Client {
    curfew: RedisClient,
    redis: RedisClient,
    /// The commands of the open transaction.
    queued: Option<Vec<Args>>,
    /// Each watched key, its database, and its content at the time.
    watched: Vec<(String, String, [String; 2])>,
}

impl Client {
    fn next_command(&self, generator: &mut CommandGenerator, templates: &[&'static str]) -> Args {
        let is_open = self.queued.is_some();
        if is_open && generator.rng.percent(20) {
            return vec!["EXEC".to_owned()];
        }
        // The manual lists the commands that a transaction after `WATCH` doesn't fully support.
        let is_limited = is_open && !self.watched.is_empty();
        loop {
            let args = match generator.rng.below(200) {
                0 if !is_limited => generator.command(&["FLUSHDB", "FLUSHALL"]),
                1..12 if !is_limited => generator.command(DATABASE_TEMPLATES),
                12..50 => generator.command(CONNECTION_TEMPLATES),
                _ => generator.command(templates),
            };
            if !(is_limited && args[0].starts_with("RENAME")) {
                return args;
            }
        }
    }

    /// Sends a command to both servers. `observer` is another connection to Redis.
    fn compare(&mut self, args: &Args, observer: &mut RedisClient) -> Result<(), String> {
        let mut content = |key: &str, database: &str| {
            observer.call(&["SELECT", database]);
            ["DUMP", "PEXPIRETIME"].map(|command| observer.call(&[command, key]))
        };
        let is_exec = args[0] == "EXEC";
        let is_unchanged = is_exec
            && (self.watched.iter()).all(|(key, database, old)| content(key, database) == *old);
        let expected = send(&mut self.redis, args);
        if is_unchanged && expected == RedisReply::Array(None) {
            // `WATCH` may miss writes that leave a key as it was.
            self.curfew.run("DISCARD");
        } else {
            let actual = send(&mut self.curfew, args);
            let is_match = match &self.queued {
                Some(commands) if is_exec => transactions_match(commands, &actual, &expected),
                _ => replies_match(args, &actual, &expected),
            };
            if !is_match {
                return Err(format!("Curfew replied {actual:?}, but Redis {expected:?}"));
            }
        }
        match (args[0].as_str(), expected.text().as_str(), &mut self.queued) {
            (_, "QUEUED", Some(commands)) => commands.push(args.clone()),
            ("MULTI", "OK", queued) => *queued = Some(Vec::new()),
            ("WATCH", "OK", _) => {
                let info = self.redis.run("CLIENT INFO");
                let database = info.split(' ').find_map(|field| field.strip_prefix("db="));
                let database = database.expect("the selected database");
                for key in &args[1..] {
                    self.watched
                        .push((key.clone(), database.to_owned(), content(key, database)));
                }
            }
            ("EXEC" | "DISCARD", _, Some(_)) | ("UNWATCH", ..) => {
                self.queued = None;
                self.watched.clear();
            }
            ("EXEC", reply, None) if reply.starts_with("EXECABORT") => self.watched.clear(),
            _ => {}
        }
        Ok(())
    }
}

#[test]
fn interleaved_commands_match_redis() {
    let Some(servers) = Servers::start("differential_commands") else {
        return;
    };
    let rng = Rng::from_env("differential_commands");
    let rounds: [(&[&str], _); 2] = [
        (&["a", "b", "c"], KEY_TEMPLATES.to_vec()),
        (
            &["A", "B", "C"],
            [KEY_TEMPLATES, COUNTER_TEMPLATES].concat(),
        ),
    ];
    let mut observer = servers.redis();
    for (round, (keys, templates)) in (0..).zip(rounds) {
        let mut generator = CommandGenerator::new(rng.fork(round), keys);
        let mut clients = [0, 1, 2].map(|number| Client {
            curfew: servers.curfew(number),
            redis: servers.redis(),
            queued: None,
            watched: Vec::new(),
        });
        let mut history = Vec::new();
        for _ in 0..COMMANDS_PER_ROUND {
            let number = *generator.rng.pick(&[0, 1, 2]);
            let args = clients[number].next_command(&mut generator, &templates);
            history.push(format!("client {number}: {}", args.join(" ")));
            if let Err(difference) = clients[number].compare(&args, &mut observer) {
                panic!(
                    "{difference}, after {:#?}",
                    &history[history.len().saturating_sub(60)..]
                );
            }
        }
    }
}

#[test]
fn concurrent_transactions_match_redis_in_some_order() {
    let Some(servers) = Servers::start("differential_transactions") else {
        return;
    };
    // One log entry can create only one session, so only one key may be a session.
    let rng = Rng::from_env("differential_transactions");
    let mut generator = CommandGenerator::new(rng, &["s"]);
    let mut templates = KEY_TEMPLATES.to_vec();
    // These transactions can run in any order, so their TTLs can't be kept apart for `GT` and `LT`.
    templates.retain(|template| !template.ends_with(" r") && !template.starts_with("RENAME"));
    let declared_templates = [templates.as_slice(), COUNTER_TEMPLATES, &["RENAME k k"]].concat();
    let mut generate_transaction = || {
        let mut commands = vec![generator.expand_template("INCR N")];
        for _ in 0..=generator.rng.below(4) {
            let is_session = generator.rng.percent(30);
            generator.keys = if is_session { &["s"] } else { &["A", "B"] };
            commands.push(generator.command(if is_session {
                &templates
            } else {
                &declared_templates
            }));
        }
        commands
    };
    let scripts = [0, 1, 2, 3, 4, 5].map(|number| {
        let transactions = (0..TRANSACTIONS_PER_CLIENT).map(|_| generate_transaction());
        (servers.curfew(number), transactions.collect::<Vec<_>>())
    });
    let mut results: Vec<_> = thread::scope(|scope| {
        let clients = scripts.map(|(mut client, transactions)| {
            let run = move |commands: Vec<Args>| (transact(&mut client, &commands), commands);
            scope.spawn(move || transactions.into_iter().map(run).collect::<Vec<_>>())
        });
        clients
            .into_iter()
            .flat_map(|client| client.join().expect("the client finishes"))
            .collect()
    });
    results.sort_by_key(|(reply, _)| reply.text().split(' ').next()?.parse::<u64>().ok());
    let mut redis = servers.redis();
    for (position, (actual, commands)) in results.iter().enumerate() {
        let expected = transact(&mut redis, commands);
        assert!(
            transactions_match(commands, actual, &expected),
            "Curfew replied {actual:?}, but Redis {expected:?}, after {:#?}",
            results[position.saturating_sub(10)..=position]
                .iter()
                .map(|(_, commands)| format!("{commands:?}"))
                .collect::<Vec<_>>()
        );
    }
}
