//! Row G7: the reported outcome of a write is accurate.

use super::cells::{Cases, Cells};
use super::request::Connection;
use super::stage::{Stage, new_user};
use super::ways::{Answer, Login, Way};
use super::{late_attempts, provider};
use cluster_tests::clock::{now_us, park};
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::facts::{holds_for, wait_for, wait_until};
use cluster_tests::proxy::LinkState;
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use cluster_tests::stored::{login_value, new_key};
use std::io::ErrorKind;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// Longer than the 1.5 s deadline after which a node rejects a queued save.
const TOO_OLD: Duration = Duration::from_secs(2);
const RACES: usize = 20;

pub(super) fn clear_outcomes(cells: &Cells) {
    let stage = Stage::new("g7", 3);
    retries_do_nothing_twice(cells, &stage);
    refused_writes_are_not_done(cells, &stage);
    paused_node_runs_no_old_write(cells, &stage);
    for history in [
        late_attempts::refused_start_does_not_happen_later,
        late_attempts::lost_response_keeps_the_first_outcome,
        catching_up_makes_no_write_new,
    ] {
        cells.check(&vec![(Way::Http, history)], |_, history| history(&stage));
    }
    let histories: [fn(&Stage); 4] = [
        unknown_outcome_closes_the_connection,
        one_client_gets_the_value_of_getdel,
        one_watching_transaction_runs,
        long_pipeline_is_not_refused,
    ];
    for history in histories {
        cells.check(&vec![(Way::Redis, history)], |_, history| history(&stage));
    }
}

fn retries_do_nothing_twice(cells: &Cells, stage: &Stage) {
    let cases = cells.prepare(|_, origin| {
        let user = new_user();
        [(); 2].map(|()| stage.via(origin, 1).start(&user))
    });
    cells.check(&cases, |way, logins @ [login, other]| {
        if way == Way::Provider {
            return provider::replay_ends_nothing(stage, logins);
        }
        let mut caller = stage.shop.clone();
        caller.device = Some(other.token.clone());
        let [first, second] = [1, 2].map(|node| stage.via(way, node).with(&caller));
        if matches!(way, Way::Redis | Way::Import) {
            // These entry points have no idempotency key; the session key identifies the write.
            for via in [first, second] {
                assert_eq!(
                    via.save(login, &login_value(&login.user, 0)),
                    Some(Answer::Yes)
                );
            }
            let listed = first
                .api("GET", &format!("/v1/users/{}/sessions", login.user))
                .expect(200);
            assert_eq!(
                listed["sessions"].as_array().map(Vec::len),
                Some(2),
                "{listed}"
            );
            stage.via(Way::Http, 3).accepts(login);
            return;
        }
        let [done, again] = [first, second].map(|via| {
            let request = via.end_request(login).expect("a request");
            request
                .header("Idempotency-Key", &format!("end-{}", login.id))
                .ask_until_applied()
        });
        assert_eq!(
            (done.status, again.status),
            (200, 200),
            "{done:?} {again:?}"
        );
        assert_eq!(
            (&done.body["revoked"], &done.position),
            (&again.body["revoked"], &again.position)
        );
        assert_eq!(again.header("idempotency-replayed"), Some("true"));
    });
}

#[derive(Debug, Clone, Copy)]
enum Write {
    End,
    Save,
}

/// Pauses both followers. The leader receives writes while it still believes it has a quorum, and
/// again once it is stale. The followers then resume and commit the leader's log.
fn refused_writes_are_not_done(cells: &Cells, stage: &Stage) {
    let mut cases = Cases::new();
    for (write, when_stale) in [
        (Write::End, false),
        (Write::End, true),
        (Write::Save, false),
        (Write::Save, true),
    ] {
        cases.extend(cells.prepare(|_, origin| (stage.login(origin, 1), write, when_stale)));
    }
    let (logouts, cases): (Cases<_>, Cases<_>) = cases
        .into_iter()
        .partition(|(way, _)| *way == Way::Provider);
    let (leader, _) = stage.roles();
    let send_logouts = |is_stale: bool| {
        let due = logouts.iter().filter(|(_, (_, write, when_stale))| {
            matches!(write, Write::End) && *when_stale == is_stale
        });
        due.map(|(way, (login, ..))| (*way, WaitingLogout::send(stage, leader, login)))
            .collect::<Cases<_>>()
    };
    let mut waiting = Cases::new();
    let answers = without_followers(stage, leader, || {
        waiting.extend(send_logouts(false));
        let is_stale = || {
            stage
                .cluster
                .status(leader)
                .is_some_and(|it| !it.node.fresh)
        };
        let write = |way, (login, write, _): &(Login, Write, bool)| {
            let via = stage.via(way, leader);
            let answer = match write {
                Write::End => Some(via.try_end(login)),
                Write::Save => via.try_save(login, &login_value(&login.user, 1)),
            };
            (login.clone(), *write, answer)
        };
        let stale = std::sync::OnceLock::new();
        let answers = cells.step(&cases, |way, case @ (_, _, when_stale)| {
            if *when_stale {
                stale.get_or_init(|| wait_for("the leader is stale", || is_stale().then_some(())));
            }
            let written = write(way, case);
            let is_loading =
                matches!(&written.2, Some(Answer::NotNow(said)) if said.contains("LOADING"));
            assert!(
                is_loading || way != Way::Redis || !when_stale,
                "{written:?}"
            );
            written
        });
        waiting.extend(send_logouts(true));
        holds_for(
            "the logouts wait for a majority",
            Duration::from_millis(300),
            || waiting.iter().all(|(_, it)| it.connection().is_waiting()),
        );
        answers
    });
    cells.check(&waiting, |way, logout| {
        let answer = logout.connection().answer().expect("an answer");
        assert_eq!(answer.status, 200, "{answer:?}");
        stage.via(way, leader).refuses(&logout.login);
    });
    cells.check(&answers, |way, (login, write, answer)| {
        let via = stage.via(way, leader);
        match answer {
            None => {}
            Some(Answer::NotNow(_)) => {
                assert_eq!(via.check(login), Answer::Yes, "{write:?} got {answer:?}");
                assert_eq!(via.saved(login), 0, "{write:?} got {answer:?}");
            }
            Some(Answer::Unknown(_)) => {
                Answer::settled(|| via.try_end(login));
                via.refuses(login);
            }
            Some(Answer::Yes | Answer::No(_)) => {
                panic!("{write:?} got {answer:?} without a majority")
            }
        }
    });
}

/// A provider logout that awaits a quorum. The node retries for 30 s before it responds.
struct WaitingLogout {
    login: Login,
    connection: Mutex<Connection>,
}

impl WaitingLogout {
    fn send(stage: &Stage, node: u64, login: &Login) -> Self {
        let request = stage
            .via(Way::Provider, node)
            .end_request(login)
            .expect("a request");
        let mut connection = request.connect().expect("a connection");
        connection.send(&request).expect("the request is sent");
        Self {
            login: login.clone(),
            connection: Mutex::new(connection),
        }
    }

    fn connection(&self) -> MutexGuard<'_, Connection> {
        self.connection.lock().expect("one thread uses it")
    }
}

/// Runs `work` with both followers paused, then waits until the leader's log is committed or
/// replaced.
fn without_followers<T>(stage: &Stage, leader: u64, work: impl FnOnce() -> T) -> T {
    let followers = [1 + leader % 3, 1 + (leader + 1) % 3];
    followers
        .into_iter()
        .for_each(|node| stage.cluster.pause(node));
    let result = work();
    followers
        .into_iter()
        .for_each(|node| stage.cluster.resume(node));
    stage.cluster.all_fresh();
    stage.login(Way::Http, leader);
    result
}

fn unknown_outcome_closes_the_connection(stage: &Stage) {
    // Retry if leadership changes just before the `SET`, because the outcome is then known.
    wait_until("a SET in the log of a leader without a majority", || {
        let login = stage.login(Way::Redis, 1);
        let via = stage.via(Way::Redis, stage.roles().0);
        let (mut redis, value) = (via.redis(), login_value(&login.user, 1).to_string());
        match without_followers(stage, via.node, || {
            redis.ask(&["SET", &login.token, &value])
        }) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            Ok(RedisAnswer::Error(error)) if error.starts_with("LOADING") => {
                assert_eq!(via.saved(&login), 0, "the SET got {error}");
                Err(error)
            }
            other => panic!("{other:?} without a majority"),
        }
    });
}

/// What a client does with its connection when it gives up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Client {
    Waits,
    StopsSending,
    Closes,
}

/// Clients write to a paused node, give up, and save a newer value at another node.
fn paused_node_runs_no_old_write(cells: &Cells, stage: &Stage) {
    let (leader, sleeper) = stage.roles();
    let (at_leader, at_sleeper) = (
        stage.via(Way::Redis, leader),
        stage.via(Way::Redis, sleeper),
    );
    let login = || stage.login(Way::Redis, sleeper);
    let clients = [Client::Waits, Client::StopsSending, Client::Closes];
    let commands = clients.map(|client| {
        ["SET", "DEL", "EXPIRE"].map(|name| (client, name, login(), at_sleeper.redis()))
    });
    let puts = [Client::Waits, Client::Closes]
        .map(|client| [true, false].map(|is_kept| (client, is_kept, login())));
    let puts = puts.into_iter().flatten().map(|(client, is_kept, login)| {
        let request = at_sleeper.api("GET", "/livez");
        let kept = is_kept.then(|| {
            let mut connection = request.connect().expect("a connection");
            connection
                .send(&request)
                .and_then(|()| connection.answer())
                .expect("an answer");
            connection
        });
        (client, login, kept)
    });
    let puts: Vec<_> = puts.collect();

    stage.cluster.pause(sleeper);
    wait_for("all threads of the node have stopped", || {
        is_stopped(stage.cluster.pid(sleeper)).then_some(())
    });
    let (mut cases, mut waiting, mut waiting_puts) = (Cases::new(), Vec::new(), Vec::new());
    for (client, name, login, mut redis) in commands.into_iter().flatten() {
        let value = login_value(&login.user, 1).to_string();
        let words: &[&str] = match name {
            "SET" => &[name, &login.token, &value],
            "EXPIRE" => &[name, &login.token, "600"],
            _ => &[name, &login.token],
        };
        redis.send(words).expect("the kernel takes the command");
        if client == Client::StopsSending {
            redis.stop_sending().expect("the connection is open");
        }
        waiting.extend((client != Client::Closes).then_some(redis));
        cases.push((Way::Redis, (login, name, client)));
    }
    for (client, login, kept) in puts {
        let put = at_sleeper.put_data(&login, &login_value(&login.user, 1));
        let mut connection =
            kept.unwrap_or_else(|| put.connect().expect("the kernel takes the connection"));
        connection.send(&put).expect("the kernel takes the request");
        waiting_puts.extend((client != Client::Closes).then_some(connection));
        cases.push((Way::Http, (login, "PUT", client)));
    }
    park(TOO_OLD);
    cells.step(&cases, |way, (login, ..)| {
        assert_eq!(
            at_leader.by(way).save(login, &login_value(&login.user, 2)),
            Some(Answer::Yes)
        );
    });
    stage.cluster.resume(sleeper);

    let answers: Vec<_> = waiting.iter_mut().map(RedisClient::answer).collect();
    let answers_of_puts: Vec<_> = waiting_puts
        .iter_mut()
        .map(|it| it.answer().map(|it| it.status))
        .collect();
    stage.cluster.all_fresh();
    cells.check(&cases, |_, (login, name, client)| {
        let mut redis = at_leader.redis();
        // A closed connection gets no reply, so observe the state for a while instead.
        holds_for(
            &format!("the old {name} of a client that {client:?} has not run"),
            Duration::from_millis(500),
            || {
                let ttl = redis.ask_until_applied(&["TTL", &login.token]);
                at_leader.saved(login) == 2 && !matches!(ttl, RedisAnswer::Number(0..=600))
            },
        );
    });
    let is_loading =
        |it: &_| matches!(it, Ok(RedisAnswer::Error(error)) if error.starts_with("LOADING"));
    assert!(answers.iter().all(is_loading), "{answers:?}");
    assert!(
        answers_of_puts.iter().all(|it| matches!(it, Ok(408 | 503))),
        "{answers_of_puts:?}"
    );

    // The node rejects the expired commands, but their connections stay usable.
    let login = login();
    let set = [
        "SET",
        &login.token,
        &login_value(&login.user, 3).to_string(),
    ];
    assert_eq!(waiting[0].ask_until_applied(&set), ok());
    wait_until("an answer for a client that has stopped sending", || {
        let mut redis = at_sleeper.redis();
        let answer = redis
            .send(&set)
            .and_then(|()| redis.stop_sending())
            .and_then(|()| redis.answer());
        answer
            .as_ref()
            .is_ok_and(|it| *it == ok())
            .then_some(())
            .ok_or(format!("{answer:?}"))
    });
}

/// After a long pause, a node catches up before it reads a request body. This must not reset the
/// write's deadline.
fn catching_up_makes_no_write_new(stage: &Stage) {
    let (leader, sleeper) = stage.roles();
    let login = stage.login(Way::Redis, sleeper);
    let put = stage
        .via(Way::Http, sleeper)
        .put_data(&login, &login_value(&login.user, 1));
    stage.cluster.pause(sleeper);
    wait_for("all threads of the node have stopped", || {
        is_stopped(stage.cluster.pid(sleeper)).then_some(())
    });
    let mut connection = put.connect().expect("the kernel takes the connection");
    connection.send(&put).expect("the kernel takes the request");
    park(Duration::from_millis(MAX_STALENESS_MS));
    stage.cluster.set_links_of(sleeper, LinkState::Delay(60));
    stage.cluster.resume(sleeper);
    let status = connection.answer().map(|it| it.status);
    stage.cluster.heal();
    assert!(matches!(status, Ok(408 | 503)), "{status:?}");
    assert_eq!(stage.via(Way::Redis, leader).saved(&login), 0);
}

/// Returns whether `SIGSTOP` has reached every thread. Always true if `/proc` is unavailable.
fn is_stopped(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let mut states =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
    states.all(|state| state.contains(") T "))
}

fn ok() -> RedisAnswer {
    RedisAnswer::Word("OK".to_owned())
}

/// Races the same command on two nodes and asserts that exactly one client wins. Rounds with an
/// unknown outcome are retried.
fn race(stage: &Stage, ready: fn(&mut RedisClient, &str, &str), last: fn(&str) -> Vec<&str>) {
    let mut round = || {
        let (key, via) = (new_key(), stage.via(Way::Redis, 1));
        assert_eq!(
            Answer::settled(|| via.command(&["SET", &key, "first", "EX", "600"])),
            Answer::Yes
        );
        let mut clients = [2, 3].map(|node| {
            let mut redis = stage.via(Way::Redis, node).redis();
            ready(&mut redis, &key, &format!("of node {node}"));
            redis
        });
        clients
            .iter_mut()
            .for_each(|it| it.send(&last(&key)).expect("the connection is open"));
        let has_won = clients.map(|mut it| match it.answer() {
            Ok(RedisAnswer::Value(value)) => Some(value.is_some()),
            Ok(RedisAnswer::List(answers)) => Some(answers.is_some()),
            _ => None,
        });
        let [first, second] = has_won;
        assert_ne!(first?, second?, "both or neither won {:?}", last("the key"));
        Some(())
    };
    for _ in 0..RACES {
        wait_for("a race is decided", &mut round);
    }
}

fn one_client_gets_the_value_of_getdel(stage: &Stage) {
    race(stage, |_, _, _| {}, |key| vec!["GETDEL", key]);
}

fn one_watching_transaction_runs(stage: &Stage) {
    let ready = |redis: &mut RedisClient, key: &str, value: &str| {
        for words in [&["WATCH", key][..], &["MULTI"], &["SET", key, value]] {
            assert!(
                matches!(redis.ask_until_applied(words), RedisAnswer::Word(_)),
                "{words:?}"
            );
        }
    };
    race(stage, ready, |_| vec!["EXEC"]);
}

/// Commands for the same key run sequentially. On slow links, the last one waits longer than the
/// deadline for a save, even though the node is healthy.
fn long_pipeline_is_not_refused(stage: &Stage) {
    const SAVES: u64 = 100;
    (1..=3).for_each(|node| stage.cluster.set_links_of(node, LinkState::Delay(12)));
    // Retry, because a busy machine can stall the node. A real bug would fail every attempt.
    wait_until("a pipeline without a refusal", || {
        let (login, via) = (
            stage.login(Way::Redis, 1),
            stage.via(Way::Redis, stage.roles().0),
        );
        let (mut redis, began) = (via.redis(), now_us());
        for save in 1..=SAVES {
            let value = login_value(&login.user, save).to_string();
            redis
                .send(&["SET", &login.token, &value])
                .map_err(|it| it.to_string())?;
        }
        for save in 1..=SAVES {
            match redis.answer() {
                Ok(answer) if answer == ok() => {}
                other => return Err(format!("save {save} got {other:?}")),
            }
        }
        assert!(
            Duration::from_micros(now_us() - began) > TOO_OLD,
            "the pipeline is too short to show it"
        );
        assert_eq!(via.saved(&login), SAVES);
        Ok(())
    });
}
