//! Simulates three geographically distant nodes. A relay in front of each node delays the traffic
//! from the other nodes and the responses to it. Results are shown alongside the network latency
//! alone.

use crate::NoFigure;
use crate::line::{Line, Unit};
use crate::nodes::Nodes;
use crate::requests::NodeApi;
use crate::rounds::{Bench, ms_since};
use cluster_tests::client::ReadLevel;
use cluster_tests::clock::{now_us, park};
use cluster_tests::proxy::LinkState;
use std::time::Duration;

const NODES: u64 = 3;
const ROUND_TRIPS_MS: [u64; 3] = [16, 80, 240];
const READS: usize = 7;
/// Time for a newly started node to measure its peer latencies.
const SETTLE: Duration = Duration::from_secs(7);

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let nodes = Nodes::form_behind_relays(bench.options, NODES);
    // Populate the log, because a long log makes failover more expensive.
    let (at, key) = (nodes.leader_api(), nodes.root_key());
    NodeApi { at, key }.start_sessions("earlier", bench.options.size(40_000, 1_000), 1)?;
    let distances = ROUND_TRIPS_MS
        .iter()
        .take(bench.options.size(3, 1) as usize);
    Ok(distances.flat_map(|ms| lines(bench, &nodes, *ms)).collect())
}

fn lines(bench: &Bench<'_>, nodes: &Nodes, round_trip_ms: u64) -> [Line; 3] {
    (1..=NODES).for_each(|id| nodes.kill(id));
    (1..=NODES).for_each(|id| nodes.set_relay(id, LinkState::Delay(round_trip_ms / 2)));
    nodes.start_all();
    let rounds = bench.options.rounds() as usize;
    let (mut reads, mut revocations, mut failovers) = (vec![], vec![], vec![]);
    for _ in 0..rounds {
        nodes.all_fresh();
        park(SETTLE);
        let (client, leader) = (nodes.client("regions"), nodes.all_fresh());
        let follower = leader % NODES + 1;
        let stream = nodes.follow_only(follower, None);
        let session = client.start_with_retry(leader, "ada");

        let mut times_ms = [(); READS].map(|()| {
            let began_us = now_us();
            let read = client.authenticate(follower, &session, ReadLevel::Strict);
            assert!(read.is_active(), "{read:?}");
            ms_since(began_us)
        });
        times_ms.sort_by(f64::total_cmp);
        reads.push(times_ms[READS / 2]);

        let acked_us = client.revoke_with_retry(leader, &session).t1;
        let heard_us = stream.wait("the revocation", |events| {
            let event = events.iter().find(|it| it.event == "revocation")?;
            Some(event.at)
        });
        revocations.push(heard_us.saturating_sub(acked_us) as f64 / 1_000.0);

        let killed_us = now_us();
        nodes.kill(leader);
        client.start_with_retry(follower, "after");
        failovers.push(ms_since(killed_us));
        nodes.start(leader);
    }
    let line = |what: &str, times_ms| {
        let what = format!("Nodes {round_trip_ms} ms apart: {what}");
        Line::new(what, Unit::Milliseconds, times_ms)
    };
    let light_ms = |share: f64| vec![round_trip_ms as f64 * share; rounds];
    [
        line("a `strict` check at a follower", reads).beside("a round trip", light_ms(1.0)),
        line("from a commit to a follower's feed", revocations).beside("one way", light_ms(0.5)),
        line("from the kill of the leader to the next write", failovers),
    ]
}
