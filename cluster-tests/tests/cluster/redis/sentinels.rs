//! Each node acts as a Sentinel that reports itself as the master, and redirects clients when it
//! cannot serve them.
//!
//! 1. Each Sentinel reports its own node and knows the other two.
//! 2. A follower hangs. Another Sentinel publishes the failure and reports itself as the master.
//! 3. The follower is partitioned. It closes its connections and reports itself unavailable in
//!    `PING`, `ROLE`, `INFO`, and `CLUSTER SLOTS`. Its Sentinel reports no master.
//! 4. The follower shuts down. Its Sentinel first reports another node, and the open connection
//!    still works.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::redis_client::{RedisAnswer, RedisClient};

const ADDRESS: [&str; 3] = ["SENTINEL", "get-master-addr-by-name", "any"];
const QUORUM: [&str; 3] = ["SENTINEL", "CKQUORUM", "curfew"];

/// Formats a reply with spaces between its elements.
fn text(answer: RedisAnswer) -> String {
    match answer {
        RedisAnswer::Word(text) | RedisAnswer::Error(text) => text,
        RedisAnswer::Number(number) => number.to_string(),
        RedisAnswer::Value(value) => String::from_utf8(value.unwrap_or_default()).expect("text"),
        RedisAnswer::List(parts) => parts
            .into_iter()
            .flatten()
            .map(text)
            .collect::<Vec<_>>()
            .join(" "),
    }
}

struct Stage(TestCluster);

impl Stage {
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
    fn answers(
        &self,
        connect: impl Fn() -> std::io::Result<RedisClient>,
        words: &[&str],
        wanted: &str,
    ) {
        wait_until(wanted, || {
            match connect().and_then(|mut it| it.ask(words)).map(text) {
                Ok(answer) if answer.contains(wanted) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn all_serve(&self) {
        for id in 1..=3 {
            let sentinel = || Ok(self.sentinel(id));
            self.answers(sentinel, &ADDRESS, &self.address(id));
            self.answers(sentinel, &["SENTINEL", "MASTERS"], "num-other-sentinels 2");
            self.answers(
                || self.redis(id),
                &["CLUSTER", "SLOTS"],
                &format!("0 16383 {}", self.address(id)),
            );
            self.answers(|| self.redis(id), &["ROLE"], "master 0");
            self.answers(sentinel, &QUORUM, "OK 3 usable Sentinels");
            self.answers(sentinel, &["INFO"], "name=curfew,status=ok");
        }
    }

    fn subscribe(&self, id: u64) -> RedisClient {
        let mut subscriber = self.sentinel(id);
        let subscribed = subscriber
            .ask(&["PSUBSCRIBE", "[-+]s*"])
            .expect("an answer");
        assert_eq!(text(subscribed), "psubscribe [-+]s* 1");
        subscriber
    }
}

fn hears(subscriber: &mut RedisClient, wanted: &str) {
    while !text(subscriber.answer().expect(wanted)).contains(wanted) {}
}

#[test]
fn sentinels_send_clients_to_a_serving_node() {
    let stage = Stage(TestCluster::formed_as(
        ClusterPlan::new("sentinels", 3).redis(&[]).sentinels(),
    ));
    let (cluster, leader) = (&stage.0, stage.0.wait_leader());
    let node = leader % 3 + 1;
    stage.all_serve();

    let mut subscriber = stage.subscribe(leader);
    // The Sentinel reports only a node that it has seen serving.
    cluster.kill(node);
    cluster.start(node);
    hears(
        &mut subscriber,
        &format!("+sentinel sentinel {}", cluster.sentinel(node)),
    );
    cluster.pause(node);
    hears(
        &mut subscriber,
        &format!("+sdown master curfew {}", stage.address(node)),
    );
    hears(
        &mut subscriber,
        &format!(
            "+switch-master curfew {} {}",
            stage.address(node),
            stage.address(leader)
        ),
    );
    cluster.resume(node);
    stage.all_serve();

    let mut open = stage.redis(node).expect("a connection");
    cluster.cut_off(node);
    assert_eq!(
        open.answer().expect_err("it is closed").kind(),
        std::io::ErrorKind::UnexpectedEof
    );
    stage.answers(|| Ok(stage.sentinel(node)), &ADDRESS, "IDONTKNOW");
    stage.answers(|| Ok(stage.sentinel(node)), &QUORUM, "NOQUORUM 1 usable");
    stage.answers(|| Ok(stage.sentinel(leader)), &QUORUM, "OK 2 usable");
    let monitor = |id| {
        let mut monitor = stage.sentinel(id);
        monitor
            .ask(&["CLIENT", "SETNAME", "redis_exporter"])
            .map(|_| monitor)
    };
    stage.answers(
        || monitor(leader),
        &["SENTINEL", "SENTINELS", "curfew"],
        "s_down",
    );
    stage.answers(|| monitor(node), &["SENTINEL", "MASTERS"], "s_down,master");
    for words in [&["PING"][..], &["ROLE"], &["CLUSTER", "SLOTS"]] {
        stage.answers(
            || stage.redis(node),
            words,
            "LOADING this node has no contact with a leader",
        );
    }
    stage.answers(|| stage.redis(node), &["INFO"], "loading:1");
    let mut subscriber = stage.subscribe(node);
    cluster.heal();
    hears(&mut subscriber, "+sentinel");
    stage.all_serve();

    let mut open = stage.redis(node).expect("a connection");
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(cluster.terminate(node).success()));
        hears(
            &mut subscriber,
            &format!("+switch-master curfew {} ", stage.address(node)),
        );
        assert_eq!(
            open.ask(&["SET", "key", "value"])
                .map(text)
                .expect("an answer"),
            "OK"
        );
    });
    cluster.start(node);
    facts::check_final_state(cluster);
}
