//! Commands that both read and write a key are atomic, even when clients compete.

use crate::node::KEY;
use crate::redis::{new_key, node};
use std::collections::BTreeSet;
use test_support::redis::{RedisClient, bulk, encode};

const ROUNDS: usize = 30;

fn clients<const N: usize>() -> [RedisClient; N] {
    [(); N].map(|()| node().redis_as(KEY))
}

/// Sends a command on every client before reading any reply.
fn race<const N: usize>(clients: &mut [RedisClient; N], commands: [&[&str]; N]) -> [String; N] {
    for (client, words) in clients.iter_mut().zip(commands) {
        client.send_raw(&encode(words));
    }
    clients.each_mut().map(RedisClient::read_raw)
}

#[test]
fn one_client_gets_the_value_of_getdel() {
    let mut clients = clients();
    for _ in 0..ROUNDS {
        let key = new_key();
        clients[0].call(&["SET", &key, "token"]);
        let mut answers = race(&mut clients, [&["GETDEL", &key]; 3]);
        answers.sort();
        assert_eq!(answers, ["$-1\r\n", "$-1\r\n", &bulk("token")]);
    }
}

#[test]
fn set_with_get_returns_each_value_once() {
    let mut clients = clients();
    for _ in 0..ROUNDS {
        let key = new_key();
        let answers = race(
            &mut clients,
            [&["SET", &key, "a", "GET"], &["SET", &key, "b", "GET"]],
        );
        let last = clients[0].call(&["GET", &key]);
        let seen: BTreeSet<_> = answers.into_iter().chain([last]).collect();
        assert_eq!(seen, ["$-1\r\n".to_owned(), bulk("a"), bulk("b")].into());
    }
}

#[test]
fn one_of_two_watching_transactions_runs() {
    let mut clients = clients::<2>();
    for round in 0..ROUNDS {
        let (key, log) = (new_key(), new_key());
        if round % 2 == 0 {
            clients[0].call(&["SET", &key, "0"]);
        }
        for (client, value) in clients.iter_mut().zip(["a", "b"]) {
            client.call(&["WATCH", &key]);
            client.say("MULTI");
            client.call(&["SET", &log, value]);
            client.call(&["SET", &key, value]);
        }
        let answers = race(&mut clients, [&["EXEC"]; 2]);
        let (ran, stopped) = ("*2\r\n+OK\r\n+OK\r\n", "*-1\r\n");
        let winner = if answers[0] == ran { "a" } else { "b" };
        assert!(
            answers == [ran, stopped] || answers == [stopped, ran],
            "{answers:?}"
        );
        assert_eq!(
            clients[0].call(&["MGET", &key, &log]),
            format!("*2\r\n{0}{0}", bulk(winner))
        );
    }
}

#[test]
fn watching_transaction_sees_its_own_writes() {
    let [mut client] = clients();
    let (kept, gone, new) = (new_key(), new_key(), new_key());
    client.call(&["SET", &kept, "1"]);
    client.call(&["SET", &gone, "1"]);
    client.call(&["WATCH", &kept]);
    client.say("MULTI");
    let steps: [(&[&str], &str); 9] = [
        (&["SET", &kept, "2", "NX"], "$-1\r\n"),
        (&["EXPIRE", &kept, "3000"], ":1\r\n"),
        (&["TTL", &kept], ":3000\r\n"),
        (&["GETDEL", &gone], "$1\r\n1\r\n"),
        (&["EXISTS", &gone], ":0\r\n"),
        (&["SET", &new, "3", "EX", "2000"], "+OK\r\n"),
        (&["SET", &new, "4", "KEEPTTL", "GET"], "$1\r\n3\r\n"),
        (&["DEL", &gone], ":0\r\n"),
        (&["TTL", &new], ":2000\r\n"),
    ];
    for (words, _) in steps {
        assert_eq!(client.call(words), "+QUEUED\r\n");
    }
    assert_eq!(
        client.say("EXEC"),
        format!("*9\r\n{}", steps.map(|(_, answer)| answer).concat())
    );
    assert_eq!(
        client.call(&["MGET", &kept, &gone, &new]),
        "*3\r\n$1\r\n1\r\n$-1\r\n$1\r\n4\r\n"
    );
    assert_ne!(client.call(&["TTL", &kept]), ":-1\r\n");
}

#[test]
fn half_closed_client_gets_its_answers() {
    let [mut client] = clients();
    let key = new_key();
    client.send_raw(&[encode(&["SET", &key, "1"]), encode(&["GETDEL", &key])].concat());
    client.stop_sending().unwrap();
    assert_eq!(
        [client.read_raw(), client.read_raw()],
        ["+OK\r\n", &bulk("1")]
    );
}
