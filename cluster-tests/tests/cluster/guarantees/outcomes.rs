//! Row G7: the reported outcome of a write is accurate.

use super::cells::{Cases, Cells};
use super::entry_points::{EntryPoint, Login, Outcome};
use super::fixture::{Fixture, new_user};
use super::request::Connection;
use super::{late_attempts, provider};
use cluster_tests::clock::{now_us, sleep};
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::conditions::{assert_holds_for, wait_for, wait_until};
use cluster_tests::proxy::LinkState;
use cluster_tests::redis_client::{RedisClient, RedisReply};
use cluster_tests::stored_sessions::{login_value, new_key};
use parking_lot::{Mutex, MutexGuard};
use std::io::ErrorKind;
use std::time::Duration;

/// Longer than the 1.5 s deadline after which a node rejects a queued save.
const PAST_SAVE_DEADLINE: Duration = Duration::from_secs(2);
const RACE_ROUNDS: usize = 20;

pub(super) fn check_write_outcomes(cells: &Cells) {
    let fixture = Fixture::new("g7", 3);
    retries_are_idempotent(cells, &fixture);
    rejected_writes_are_not_applied(cells, &fixture);
    resumed_node_rejects_expired_writes(cells, &fixture);
    for scenario in [
        late_attempts::rejected_start_is_not_applied_later,
        late_attempts::retry_returns_original_outcome,
        catch_up_does_not_reset_write_deadline,
    ] {
        cells.check(&vec![(EntryPoint::Http, scenario)], |_, scenario| {
            scenario(&fixture)
        });
    }
    let scenarios: [fn(&Fixture); 4] = [
        unknown_outcome_closes_the_connection,
        concurrent_getdel_has_one_winner,
        concurrent_watch_exec_has_one_winner,
        long_pipeline_is_not_rejected,
    ];
    for scenario in scenarios {
        cells.check(&vec![(EntryPoint::Redis, scenario)], |_, scenario| {
            scenario(&fixture)
        });
    }
}

fn retries_are_idempotent(cells: &Cells, fixture: &Fixture) {
    let cases = cells.prepare(|_, origin| {
        let user = new_user();
        [(); 2].map(|()| fixture.client(origin, 1).start(&user))
    });
    cells.check(&cases, |entry_point, logins @ [login, other]| {
        if entry_point == EntryPoint::Provider {
            return provider::assert_replay_has_no_effect(fixture, logins);
        }
        let mut caller = fixture.shop.clone();
        caller.device_token = Some(other.token.clone());
        let [first, second] =
            [1, 2].map(|node| fixture.client(entry_point, node).with_caller(&caller));
        if matches!(entry_point, EntryPoint::Redis | EntryPoint::Import) {
            // These entry points have no idempotency key; the session key identifies the write.
            for client in [first, second] {
                assert_eq!(
                    client.save(login, &login_value(&login.user, 0)),
                    Some(Outcome::Accepted)
                );
            }
            let listing = first
                .api("GET", &format!("/v1/users/{}/sessions", login.user))
                .expect_status(200);
            assert_eq!(
                listing["sessions"].as_array().map(Vec::len),
                Some(2),
                "{listing}"
            );
            fixture.client(EntryPoint::Http, 3).assert_accepts(login);
            return;
        }
        let [original, retry] = [first, second].map(|client| {
            let request = client.revoke_request(login).expect("a request");
            request
                .header("Idempotency-Key", &format!("end-{}", login.id))
                .send_with_retry()
        });
        assert_eq!(
            (original.status, retry.status),
            (200, 200),
            "{original:?} {retry:?}"
        );
        assert_eq!(
            (&original.body["revoked"], &original.position),
            (&retry.body["revoked"], &retry.position)
        );
        assert_eq!(retry.header("idempotency-replayed"), Some("true"));
    });
}

#[derive(Debug, Clone, Copy)]
enum Write {
    Revoke,
    Save,
}

/// Pauses both followers. The leader receives writes while it still believes it has a quorum, and
/// again once it is stale. The followers then resume and commit the leader's log.
fn rejected_writes_are_not_applied(cells: &Cells, fixture: &Fixture) {
    let mut cases = Cases::new();
    for (write, when_stale) in [
        (Write::Revoke, false),
        (Write::Revoke, true),
        (Write::Save, false),
        (Write::Save, true),
    ] {
        cases.extend(cells.prepare(|_, origin| (fixture.login(origin, 1), write, when_stale)));
    }
    let (logouts, cases): (Cases<_>, Cases<_>) = cases
        .into_iter()
        .partition(|(entry_point, _)| *entry_point == EntryPoint::Provider);
    let (leader, _) = fixture.leader_and_follower();
    let send_logouts = |is_stale: bool| {
        let due = logouts.iter().filter(|(_, (_, write, when_stale))| {
            matches!(write, Write::Revoke) && *when_stale == is_stale
        });
        due.map(|(entry_point, (login, ..))| {
            (*entry_point, PendingLogout::send(fixture, leader, login))
        })
        .collect::<Cases<_>>()
    };
    let mut waiting = Cases::new();
    let outcomes = with_followers_paused(fixture, leader, || {
        waiting.extend(send_logouts(false));
        let is_stale = || {
            fixture
                .cluster
                .status(leader)
                .is_some_and(|status| !status.node.fresh)
        };
        let write = |entry_point, (login, write, _): &(Login, Write, bool)| {
            let client = fixture.client(entry_point, leader);
            let outcome = match write {
                Write::Revoke => Some(client.try_revoke(login)),
                Write::Save => client.try_save(login, &login_value(&login.user, 1)),
            };
            (login.clone(), *write, outcome)
        };
        let stale = std::sync::OnceLock::new();
        let outcomes = cells.step(&cases, |entry_point, case @ (_, _, when_stale)| {
            if *when_stale {
                stale.get_or_init(|| wait_for("the leader is stale", || is_stale().then_some(())));
            }
            let result = write(entry_point, case);
            let is_loading =
                matches!(&result.2, Some(Outcome::Unavailable(message)) if message.contains("LOADING"));
            assert!(
                is_loading || entry_point != EntryPoint::Redis || !when_stale,
                "{result:?}"
            );
            result
        });
        waiting.extend(send_logouts(true));
        assert_holds_for(
            "the logouts wait for a majority",
            Duration::from_millis(300),
            || {
                waiting
                    .iter()
                    .all(|(_, logout)| logout.connection().is_waiting())
            },
        );
        outcomes
    });
    cells.check(&waiting, |entry_point, logout| {
        let response = logout.connection().receive().expect("a response");
        assert_eq!(response.status, 200, "{response:?}");
        fixture
            .client(entry_point, leader)
            .assert_rejects(&logout.login);
    });
    cells.check(&outcomes, |entry_point, (login, write, outcome)| {
        let client = fixture.client(entry_point, leader);
        match outcome {
            None => {}
            Some(Outcome::Unavailable(_)) => {
                assert_eq!(
                    client.check(login),
                    Outcome::Accepted,
                    "{write:?} got {outcome:?}"
                );
                assert_eq!(client.saved_version(login), 0, "{write:?} got {outcome:?}");
            }
            Some(Outcome::Unknown(_)) => {
                Outcome::retry_until_final(|| client.try_revoke(login));
                client.assert_rejects(login);
            }
            Some(Outcome::Accepted | Outcome::Rejected(_)) => {
                panic!("{write:?} got {outcome:?} without a majority")
            }
        }
    });
}

/// A provider logout that awaits a quorum. The node retries for 30 s before it responds.
struct PendingLogout {
    login: Login,
    connection: Mutex<Connection>,
}

impl PendingLogout {
    fn send(fixture: &Fixture, node: u64, login: &Login) -> Self {
        let request = fixture
            .client(EntryPoint::Provider, node)
            .revoke_request(login)
            .expect("a request");
        let mut connection = request.connect().expect("a connection");
        connection.send(&request).expect("the request is sent");
        Self {
            login: login.clone(),
            connection: Mutex::new(connection),
        }
    }

    fn connection(&self) -> MutexGuard<'_, Connection> {
        self.connection.lock()
    }
}

/// Runs `work` with both followers paused, then waits until the leader's log is committed or
/// replaced.
fn with_followers_paused<T>(fixture: &Fixture, leader: u64, work: impl FnOnce() -> T) -> T {
    let followers = [1 + leader % 3, 1 + (leader + 1) % 3];
    followers
        .into_iter()
        .for_each(|node| fixture.cluster.pause(node));
    let result = work();
    followers
        .into_iter()
        .for_each(|node| fixture.cluster.resume(node));
    fixture.cluster.wait_all_fresh();
    fixture.login(EntryPoint::Http, leader);
    result
}

fn unknown_outcome_closes_the_connection(fixture: &Fixture) {
    // Retry if leadership changes just before the `SET`, because the outcome is then known.
    wait_until("a SET in the log of a leader without a majority", || {
        let login = fixture.login(EntryPoint::Redis, 1);
        let client = fixture.client(EntryPoint::Redis, fixture.leader_and_follower().0);
        let mut redis = client.redis();
        let value = login_value(&login.user, 1).to_string();
        match with_followers_paused(fixture, client.node, || {
            redis.request(&["SET", &login.token, &value])
        }) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            Ok(RedisReply::Error(error)) if error.starts_with("LOADING") => {
                assert_eq!(client.saved_version(&login), 0, "the SET got {error}");
                Err(error)
            }
            other => panic!("{other:?} without a majority"),
        }
    });
}

/// What a client does with its connection when it gives up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientBehavior {
    Waits,
    StopsSending,
    Closes,
}

/// Clients write to a paused node, give up, and save a newer value at another node.
fn resumed_node_rejects_expired_writes(cells: &Cells, fixture: &Fixture) {
    let (leader, paused_node) = fixture.leader_and_follower();
    let leader_client = fixture.client(EntryPoint::Redis, leader);
    let paused_client = fixture.client(EntryPoint::Redis, paused_node);
    let login = || fixture.login(EntryPoint::Redis, paused_node);
    let behaviors = [
        ClientBehavior::Waits,
        ClientBehavior::StopsSending,
        ClientBehavior::Closes,
    ];
    let commands = behaviors.map(|behavior| {
        ["SET", "DEL", "EXPIRE"].map(|name| (behavior, name, login(), paused_client.redis()))
    });
    let puts = [ClientBehavior::Waits, ClientBehavior::Closes].map(|behavior| {
        [true, false].map(|reuse_connection| (behavior, reuse_connection, login()))
    });
    let puts = puts
        .into_iter()
        .flatten()
        .map(|(behavior, reuse_connection, login)| {
            let request = paused_client.api("GET", "/livez");
            let open_connection = reuse_connection.then(|| {
                let mut connection = request.connect().expect("a connection");
                connection
                    .send(&request)
                    .and_then(|()| connection.receive())
                    .expect("a response");
                connection
            });
            (behavior, login, open_connection)
        });
    let puts: Vec<_> = puts.collect();

    fixture.cluster.pause(paused_node);
    wait_for("all threads of the node have stopped", || {
        is_stopped(fixture.cluster.pid(paused_node)).then_some(())
    });
    let mut cases = Cases::new();
    let mut waiting = Vec::new();
    let mut waiting_puts = Vec::new();
    for (behavior, name, login, mut redis) in commands.into_iter().flatten() {
        let value = login_value(&login.user, 1).to_string();
        let args: &[&str] = match name {
            "SET" => &[name, &login.token, &value],
            "EXPIRE" => &[name, &login.token, "600"],
            _ => &[name, &login.token],
        };
        redis.send(args).expect("the kernel buffers the command");
        if behavior == ClientBehavior::StopsSending {
            redis.shutdown_write().expect("the connection is open");
        }
        waiting.extend((behavior != ClientBehavior::Closes).then_some(redis));
        cases.push((EntryPoint::Redis, (login, name, behavior)));
    }
    for (behavior, login, open_connection) in puts {
        let put = paused_client.put_data(&login, &login_value(&login.user, 1));
        let mut connection = open_connection
            .unwrap_or_else(|| put.connect().expect("the kernel accepts the connection"));
        connection
            .send(&put)
            .expect("the kernel buffers the request");
        waiting_puts.extend((behavior != ClientBehavior::Closes).then_some(connection));
        cases.push((EntryPoint::Http, (login, "PUT", behavior)));
    }
    sleep(PAST_SAVE_DEADLINE);
    cells.step(&cases, |entry_point, (login, ..)| {
        assert_eq!(
            leader_client
                .via(entry_point)
                .save(login, &login_value(&login.user, 2)),
            Some(Outcome::Accepted)
        );
    });
    fixture.cluster.resume(paused_node);

    let replies: Vec<_> = waiting.iter_mut().map(RedisClient::receive).collect();
    let put_statuses: Vec<_> = waiting_puts
        .iter_mut()
        .map(|connection| connection.receive().map(|response| response.status))
        .collect();
    fixture.cluster.wait_all_fresh();
    cells.check(&cases, |_, (login, name, behavior)| {
        let mut redis = leader_client.redis();
        // A closed connection gets no reply, so observe the state for a while instead.
        assert_holds_for(
            &format!("the old {name} of a client that {behavior:?} has not run"),
            Duration::from_millis(500),
            || {
                let ttl = redis.request_with_retry(&["TTL", &login.token]);
                leader_client.saved_version(login) == 2
                    && !matches!(ttl, RedisReply::Integer(0..=600))
            },
        );
    });
    let is_loading =
        |reply: &_| matches!(reply, Ok(RedisReply::Error(error)) if error.starts_with("LOADING"));
    assert!(replies.iter().all(is_loading), "{replies:?}");
    assert!(
        put_statuses
            .iter()
            .all(|status| matches!(status, Ok(408 | 503))),
        "{put_statuses:?}"
    );

    // The node rejects the expired commands, but their connections stay usable.
    let login = login();
    let set = [
        "SET",
        &login.token,
        &login_value(&login.user, 3).to_string(),
    ];
    assert_eq!(waiting[0].request_with_retry(&set), ok());
    wait_until("a reply for a client that has stopped sending", || {
        let mut redis = paused_client.redis();
        let reply = redis
            .send(&set)
            .and_then(|()| redis.shutdown_write())
            .and_then(|()| redis.receive());
        reply
            .as_ref()
            .is_ok_and(|reply| *reply == ok())
            .then_some(())
            .ok_or(format!("{reply:?}"))
    });
}

/// After a long pause, a node catches up before it reads a request body. This must not reset the
/// write's deadline.
fn catch_up_does_not_reset_write_deadline(fixture: &Fixture) {
    let (leader, paused_node) = fixture.leader_and_follower();
    let login = fixture.login(EntryPoint::Redis, paused_node);
    let put = fixture
        .client(EntryPoint::Http, paused_node)
        .put_data(&login, &login_value(&login.user, 1));
    fixture.cluster.pause(paused_node);
    wait_for("all threads of the node have stopped", || {
        is_stopped(fixture.cluster.pid(paused_node)).then_some(())
    });
    let mut connection = put.connect().expect("the kernel accepts the connection");
    connection
        .send(&put)
        .expect("the kernel buffers the request");
    sleep(Duration::from_millis(MAX_STALENESS_MS));
    fixture
        .cluster
        .set_node_links(paused_node, LinkState::Delay(60));
    fixture.cluster.resume(paused_node);
    let status = connection.receive().map(|response| response.status);
    fixture.cluster.heal();
    assert!(matches!(status, Ok(408 | 503)), "{status:?}");
    assert_eq!(
        fixture
            .client(EntryPoint::Redis, leader)
            .saved_version(&login),
        0
    );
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

fn ok() -> RedisReply {
    RedisReply::Simple("OK".to_owned())
}

/// Races the same command on two nodes and asserts that exactly one client wins. Rounds with an
/// unknown outcome are retried.
fn assert_single_winner(
    fixture: &Fixture,
    prepare: fn(&mut RedisClient, &str, &str),
    command: fn(&str) -> Vec<&str>,
) {
    let mut round = || {
        let key = new_key();
        let client = fixture.client(EntryPoint::Redis, 1);
        assert_eq!(
            Outcome::retry_until_final(
                || client.redis_command(&["SET", &key, "first", "EX", "600"])
            ),
            Outcome::Accepted
        );
        let mut clients = [2, 3].map(|node| {
            let mut redis = fixture.client(EntryPoint::Redis, node).redis();
            prepare(&mut redis, &key, &format!("of node {node}"));
            redis
        });
        clients
            .iter_mut()
            .for_each(|redis| redis.send(&command(&key)).expect("the connection is open"));
        let has_won = clients.map(|mut redis| match redis.receive() {
            Ok(RedisReply::Bulk(value)) => Some(value.is_some()),
            Ok(RedisReply::Array(replies)) => Some(replies.is_some()),
            _ => None,
        });
        let [first, second] = has_won;
        assert_ne!(
            first?,
            second?,
            "both or neither won {:?}",
            command("the key")
        );
        Some(())
    };
    for _ in 0..RACE_ROUNDS {
        wait_for("a race is decided", &mut round);
    }
}

fn concurrent_getdel_has_one_winner(fixture: &Fixture) {
    assert_single_winner(fixture, |_, _, _| {}, |key| vec!["GETDEL", key]);
}

fn concurrent_watch_exec_has_one_winner(fixture: &Fixture) {
    let prepare = |redis: &mut RedisClient, key: &str, value: &str| {
        for args in [&["WATCH", key][..], &["MULTI"], &["SET", key, value]] {
            assert!(
                matches!(redis.request_with_retry(args), RedisReply::Simple(_)),
                "{args:?}"
            );
        }
    };
    assert_single_winner(fixture, prepare, |_| vec!["EXEC"]);
}

/// Commands for the same key run sequentially. On slow links, the last one waits longer than the
/// deadline for a save, even though the node is healthy.
fn long_pipeline_is_not_rejected(fixture: &Fixture) {
    const SAVES: u64 = 100;
    (1..=3).for_each(|node| fixture.cluster.set_node_links(node, LinkState::Delay(12)));
    // Retry, because a busy machine can stall the node. A real bug would fail every attempt.
    wait_until("a pipeline without a rejection", || {
        let login = fixture.login(EntryPoint::Redis, 1);
        let client = fixture.client(EntryPoint::Redis, fixture.leader_and_follower().0);
        let mut redis = client.redis();
        let start_us = now_us();
        for save in 1..=SAVES {
            let value = login_value(&login.user, save).to_string();
            redis
                .send(&["SET", &login.token, &value])
                .map_err(|error| error.to_string())?;
        }
        for save in 1..=SAVES {
            match redis.receive() {
                Ok(reply) if reply == ok() => {}
                other => return Err(format!("save {save} got {other:?}")),
            }
        }
        assert!(
            Duration::from_micros(now_us() - start_us) > PAST_SAVE_DEADLINE,
            "the pipeline finished before the save deadline"
        );
        assert_eq!(client.saved_version(&login), SAVES);
        Ok(())
    });
}
