//! Each node acts as a Sentinel that reports itself as the master, and redirects clients when it
//! cannot serve them.
//!
//! 1. Each Sentinel reports its own node and knows the other two.
//! 2. A follower hangs. Another Sentinel publishes the failure and reports itself as the master.
//! 3. The follower is partitioned. It closes its connections and reports itself unavailable in
//!    `PING`, `ROLE`, `INFO`, and `CLUSTER SLOTS`. Its Sentinel reports no master.
//! 4. The follower shuts down. Its Sentinel first reports another node, and the open connection
//!    still works. A request that holds a session lock can send `PING` and release the lock.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::redis_client::{RedisClient, RedisReply};

const GET_MASTER_ADDR: [&str; 3] = ["SENTINEL", "get-master-addr-by-name", "any"];
const CHECK_QUORUM: [&str; 3] = ["SENTINEL", "CKQUORUM", "curfew"];

/// Formats a reply with spaces between its elements.
fn format_reply(reply: RedisReply) -> String {
    match reply {
        RedisReply::Simple(text) | RedisReply::Error(text) => text,
        RedisReply::Integer(number) => number.to_string(),
        RedisReply::Bulk(value) => String::from_utf8(value.unwrap_or_default()).expect("text"),
        RedisReply::Array(parts) => parts
            .into_iter()
            .flatten()
            .map(format_reply)
            .collect::<Vec<_>>()
            .join(" "),
    }
}

struct Fixture(TestCluster);

impl Fixture {
    fn sentinel(&self, id: u64) -> RedisClient {
        RedisClient::connect(self.0.sentinel(id), "no password is checked").expect("a connection")
    }

    fn redis(&self, id: u64) -> std::io::Result<RedisClient> {
        RedisClient::connect(self.0.redis(id), self.0.root_key())
    }

    fn address(&self, id: u64) -> String {
        self.0.redis(id).to_string().replace(':', " ")
    }

    /// Retries a command on new connections until its reply contains `expected`.
    fn wait_for_reply(
        &self,
        connect: impl Fn() -> std::io::Result<RedisClient>,
        args: &[&str],
        expected: &str,
    ) {
        wait_until(expected, || {
            match connect()
                .and_then(|mut client| client.request(args))
                .map(format_reply)
            {
                Ok(reply) if reply.contains(expected) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn wait_until_all_serving(&self) {
        for id in 1..=3 {
            let sentinel = || Ok(self.sentinel(id));
            self.wait_for_reply(sentinel, &GET_MASTER_ADDR, &self.address(id));
            self.wait_for_reply(sentinel, &["SENTINEL", "MASTERS"], "num-other-sentinels 2");
            self.wait_for_reply(
                || self.redis(id),
                &["CLUSTER", "SLOTS"],
                &format!("0 16383 {}", self.address(id)),
            );
            self.wait_for_reply(|| self.redis(id), &["ROLE"], "master 0");
            self.wait_for_reply(sentinel, &CHECK_QUORUM, "OK 3 usable Sentinels");
            self.wait_for_reply(sentinel, &["INFO"], "name=curfew,status=ok");
        }
    }

    fn subscribe(&self, id: u64) -> RedisClient {
        let mut subscriber = self.sentinel(id);
        let reply = subscriber
            .request(&["PSUBSCRIBE", "[-+]s*"])
            .expect("a reply");
        assert_eq!(format_reply(reply), "psubscribe [-+]s* 1");
        subscriber
    }
}

fn wait_for_event(subscriber: &mut RedisClient, expected: &str) {
    while !format_reply(subscriber.receive().expect(expected)).contains(expected) {}
}

#[test]
fn sentinels_send_clients_to_a_serving_node() {
    let fixture = Fixture(TestCluster::launch_with(
        ClusterPlan::new("sentinels", 3).redis(&[]).sentinels(),
    ));
    let cluster = &fixture.0;
    let leader = fixture.0.wait_leader();
    let node = leader % 3 + 1;
    fixture.wait_until_all_serving();

    let mut subscriber = fixture.subscribe(leader);
    // The Sentinel reports only a node that it has seen serving.
    cluster.kill(node);
    // The Sentinel polls its members, so it could miss a quick restart.
    fixture.wait_for_reply(
        || Ok(fixture.sentinel(leader)),
        &CHECK_QUORUM,
        "OK 2 usable",
    );
    cluster.start(node);
    wait_for_event(
        &mut subscriber,
        &format!("+sentinel sentinel {}", cluster.sentinel(node)),
    );
    cluster.pause(node);
    wait_for_event(
        &mut subscriber,
        &format!("+sdown master curfew {}", fixture.address(node)),
    );
    wait_for_event(
        &mut subscriber,
        &format!(
            "+switch-master curfew {} {}",
            fixture.address(node),
            fixture.address(leader)
        ),
    );
    cluster.resume(node);
    fixture.wait_until_all_serving();

    let mut connection = fixture.redis(node).expect("a connection");
    cluster.isolate(node);
    assert_eq!(
        connection
            .receive()
            .expect_err("the connection is closed")
            .kind(),
        std::io::ErrorKind::UnexpectedEof
    );
    fixture.wait_for_reply(|| Ok(fixture.sentinel(node)), &GET_MASTER_ADDR, "IDONTKNOW");
    fixture.wait_for_reply(
        || Ok(fixture.sentinel(node)),
        &CHECK_QUORUM,
        "NOQUORUM 1 usable",
    );
    fixture.wait_for_reply(
        || Ok(fixture.sentinel(leader)),
        &CHECK_QUORUM,
        "OK 2 usable",
    );
    let monitor = |id| {
        let mut monitor = fixture.sentinel(id);
        monitor
            .request(&["CLIENT", "SETNAME", "redis_exporter"])
            .map(|_| monitor)
    };
    fixture.wait_for_reply(
        || monitor(leader),
        &["SENTINEL", "SENTINELS", "curfew"],
        "s_down",
    );
    fixture.wait_for_reply(|| monitor(node), &["SENTINEL", "MASTERS"], "s_down,master");
    for args in [&["PING"][..], &["ROLE"], &["CLUSTER", "SLOTS"]] {
        fixture.wait_for_reply(
            || fixture.redis(node),
            args,
            "LOADING this node has no contact with a leader",
        );
    }
    fixture.wait_for_reply(|| fixture.redis(node), &["INFO"], "loading:1");
    let mut subscriber = fixture.subscribe(node);
    cluster.heal();
    wait_for_event(&mut subscriber, "+sentinel");
    fixture.wait_until_all_serving();

    let mut connection = fixture.redis(node).expect("a connection");
    let mut health_check = fixture.redis(node).expect("a connection");
    let mut send = |args: &[&str]| format_reply(connection.request(args).expect("a reply"));
    wait_until("the session is locked", || {
        send(&["SET", "key:lock", "1", "NX", "EX", "300"]);
        let lock = send(&["GET", "key:lock"]);
        (lock == "1" && send(&["GET", "key"]).is_empty())
            .then_some(())
            .ok_or(lock)
    });
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(cluster.terminate(node).success()));
        wait_for_event(
            &mut subscriber,
            &format!("+switch-master curfew {} ", fixture.address(node)),
        );
        let health = format_reply(health_check.request(&["PING"]).expect("a reply"));
        assert!(health.starts_with("LOADING"), "{health}");
        assert_eq!(send(&["SET", "key", "value"]), "OK");
        assert_eq!(send(&["PING"]), "PONG");
        assert_eq!(send(&["DEL", "key:lock"]), "1");
    });
    cluster.start(node);
    conditions::check_final_state(cluster);
}
