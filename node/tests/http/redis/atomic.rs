//! Commands that both read and write a key are atomic, even when clients compete.

use crate::node::ROOT_KEY;
use crate::redis::stored_sessions::{self, TestApp};
use crate::redis::{new_key, node};
use std::collections::BTreeSet;
use std::thread;
use test_support::redis::{RedisClient, RedisReply, bulk, encode};

const ROUNDS: usize = 30;

fn clients<const N: usize>() -> [RedisClient; N] {
    [(); N].map(|()| node().redis_as(ROOT_KEY))
}

/// Sends a command on every client before reading any reply.
fn race<const N: usize>(clients: &mut [RedisClient; N], commands: [&[&str]; N]) -> [String; N] {
    for (client, args) in clients.iter_mut().zip(commands) {
        client.send_raw(&encode(args));
    }
    clients.each_mut().map(RedisClient::read_raw)
}

#[test]
fn concurrent_getdel_returns_the_value_once() {
    let mut clients = clients();
    for _ in 0..ROUNDS {
        let key = new_key();
        clients[0].call(&["SET", &key, "token"]);
        let mut replies = race(&mut clients, [&["GETDEL", &key]; 3]);
        replies.sort();
        assert_eq!(replies, ["$-1\r\n", "$-1\r\n", &bulk("token")]);
    }
}

/// Sends a transaction without waiting for any reply.
fn send_transaction(client: &mut RedisClient, commands: &[String]) {
    let commands = commands
        .iter()
        .map(|command| encode(&command.split(' ').collect::<Vec<_>>()));
    let packet = [encode(&["MULTI"])]
        .into_iter()
        .chain(commands)
        .chain([encode(&["EXEC"])]);
    client.send_raw(&packet.flatten().collect::<Vec<_>>());
}

/// Returns the reply to `EXEC`.
fn receive_transaction(client: &mut RedisClient) -> RedisReply {
    loop {
        match client.receive().expect("a reply") {
            RedisReply::Simple(_) => {}
            reply => return reply,
        }
    }
}

pub(crate) fn transact(client: &mut RedisClient, commands: &[String]) -> String {
    send_transaction(client, commands);
    receive_transaction(client).text()
}

#[test]
fn transaction_of_any_size_consumes_a_token_once() {
    let mut clients = clients::<3>();
    // Two new sessions don't fit in one log entry, and neither do 600 keys.
    for (sessions, missing_keys) in [(0, 0), (2, 0), (0, 600)] {
        for _ in 0..ROUNDS / 10 {
            let token = new_key();
            clients[0].call(&["SET", &token, "secret", "EX", "600"]);
            for client in &mut clients {
                let mut commands = vec![format!("GET {token}")];
                commands.extend((0..sessions).map(|_| format!("SET {} v EX 600", new_key())));
                let keys: Vec<_> = (0..missing_keys).map(|_| new_key() + " ").collect();
                commands.push(format!("DEL {}{token}", keys.concat()));
                send_transaction(client, &commands);
            }
            let mut replies = clients
                .each_mut()
                .map(|client| receive_transaction(client).text());
            replies.sort();
            let saves = " OK".repeat(sessions);
            let lost = format!("{saves} 0");
            assert_eq!(replies, [lost.clone(), lost, format!("secret{saves} 1")]);
        }
    }
}

#[test]
fn transactions_on_a_busy_counter_get_distinct_replies() {
    let app = TestApp::with_non_session_keys("busy-counter", &["n"]);
    let mut clients = [(); 8].map(|()| stored_sessions::node().redis_as(&app.key));
    let commands = ["SET n 0 NX", "INCR n", "EXPIRE n 600 NX", "GET n"].map(str::to_owned);
    transact(&mut clients[0], &commands);
    let mut replies = BTreeSet::new();
    for _ in 0..ROUNDS {
        for client in &mut clients {
            send_transaction(client, &commands);
        }
        replies.extend(
            clients
                .each_mut()
                .map(|client| receive_transaction(client).text()),
        );
    }
    let expected = (2..8 * ROUNDS + 2).map(|count| format!(" {count} 0 {count}"));
    assert_eq!(replies, expected.collect());
}

#[test]
fn mget_never_sees_half_of_a_transaction() {
    let [mut writer, mut reader] = clients();
    let keys = [(); 20].map(|()| new_key());
    for key in &keys {
        writer.call(&["SET", key, "start", "EX", "600"]);
    }
    let mut mget = vec!["MGET"];
    mget.extend(keys.iter().map(String::as_str));
    thread::scope(|scope| {
        let writes = scope.spawn(|| {
            for round in 0..ROUNDS {
                let commands = keys
                    .each_ref()
                    .map(|key| format!("SET {key} {round} EX 600"));
                transact(&mut writer, &commands);
            }
        });
        while !writes.is_finished() {
            let reply = reader.request_with_retry(&mget).text();
            assert_eq!(
                reply.split(' ').collect::<BTreeSet<_>>().len(),
                1,
                "{reply}"
            );
        }
    });
}

#[test]
fn set_with_get_returns_each_value_once() {
    let mut clients = clients();
    for _ in 0..ROUNDS {
        let key = new_key();
        let replies = race(
            &mut clients,
            [&["SET", &key, "a", "GET"], &["SET", &key, "b", "GET"]],
        );
        let last = clients[0].call(&["GET", &key]);
        let seen: BTreeSet<_> = replies.into_iter().chain([last]).collect();
        assert_eq!(seen, ["$-1\r\n".to_owned(), bulk("a"), bulk("b")].into());
    }
}

#[test]
fn only_one_of_two_conflicting_transactions_commits() {
    let mut clients = clients::<2>();
    for round in 0..ROUNDS {
        let key = new_key();
        let log = new_key();
        if round % 2 == 0 {
            clients[0].call(&["SET", &key, "0"]);
        }
        for (client, value) in clients.iter_mut().zip(["a", "b"]) {
            client.call(&["WATCH", &key]);
            client.run("MULTI");
            client.call(&["SET", &log, value]);
            client.call(&["SET", &key, value]);
        }
        let replies = race(&mut clients, [&["EXEC"]; 2]);
        let committed = "*2\r\n+OK\r\n+OK\r\n";
        let aborted = "*-1\r\n";
        let winner = if replies[0] == committed { "a" } else { "b" };
        assert!(
            replies == [committed, aborted] || replies == [aborted, committed],
            "{replies:?}"
        );
        assert_eq!(
            clients[0].call(&["MGET", &key, &log]),
            format!("*2\r\n{0}{0}", bulk(winner))
        );
    }
}

#[test]
fn transaction_with_watch_sees_its_own_writes() {
    let [mut client] = clients();
    let watched_key = new_key();
    let deleted_key = new_key();
    let created_key = new_key();
    client.call(&["SET", &watched_key, "1"]);
    client.call(&["SET", &deleted_key, "1"]);
    client.call(&["WATCH", &watched_key]);
    client.run("MULTI");
    let steps: [(&[&str], &str); 9] = [
        (&["SET", &watched_key, "2", "NX"], "$-1\r\n"),
        (&["EXPIRE", &watched_key, "3000"], ":1\r\n"),
        (&["TTL", &watched_key], ":3000\r\n"),
        (&["GETDEL", &deleted_key], "$1\r\n1\r\n"),
        (&["EXISTS", &deleted_key], ":0\r\n"),
        (&["SET", &created_key, "3", "EX", "2000"], "+OK\r\n"),
        (&["SET", &created_key, "4", "KEEPTTL", "GET"], "$1\r\n3\r\n"),
        (&["DEL", &deleted_key], ":0\r\n"),
        (&["TTL", &created_key], ":2000\r\n"),
    ];
    for (args, _) in steps {
        assert_eq!(client.call(args), "+QUEUED\r\n");
    }
    assert_eq!(
        client.run("EXEC"),
        format!("*9\r\n{}", steps.map(|(_, reply)| reply).concat())
    );
    assert_eq!(
        client.call(&["MGET", &watched_key, &deleted_key, &created_key]),
        "*3\r\n$1\r\n1\r\n$-1\r\n$1\r\n4\r\n"
    );
    assert_ne!(client.call(&["TTL", &watched_key]), ":-1\r\n");
}

#[test]
fn half_closed_client_receives_its_replies() {
    let [mut client] = clients();
    let key = new_key();
    client.send_raw(&[encode(&["SET", &key, "1"]), encode(&["GETDEL", &key])].concat());
    client.shutdown_write().unwrap();
    assert_eq!(
        [client.read_raw(), client.read_raw()],
        ["+OK\r\n", &bulk("1")]
    );
}

#[test]
fn watch_follows_a_missing_key_that_another_database_also_uses() {
    let app = super::stored_sessions::TestApp::new("watch-databases");
    let connect = || super::stored_sessions::node().redis_as(&app.key);
    let (mut watcher, mut other) = (connect(), connect());
    watcher.run("SELECT 1");
    for (key, is_created) in [("first", false), ("second", true)] {
        watcher.run(&format!("WATCH {key}"));
        other.run(&format!("SET {key} a"));
        if is_created {
            watcher.run(&format!("SET {key} b"));
            other.run(&format!("DEL {key}"));
        }
        watcher.run("MULTI");
        let expected = if is_created { "*-1\r\n" } else { "*0\r\n" };
        assert_eq!(watcher.run("EXEC"), expected, "{key}");
    }
}
