//! Commands that both read and write a key are atomic, even when clients compete.

use crate::node::ROOT_KEY;
use crate::redis::{new_key, node};
use std::collections::BTreeSet;
use test_support::redis::{RedisClient, bulk, encode};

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
