//! Simulates three geographically distant nodes. A relay in front of each node delays the traffic
//! from the other nodes and the responses to it. Results are shown alongside the network latency
//! alone.

use crate::BenchError;
use crate::cluster::BenchCluster;
use crate::report_line::{ReportLine, Unit};
use crate::requests::NodeApi;
use crate::rounds::{Bench, ms_since};
use cluster_tests::client::ReadLevel;
use cluster_tests::clock::{now_us, sleep};
use cluster_tests::proxy::LinkState;
use std::time::Duration;

const NODES: u64 = 3;
const ROUND_TRIPS_MS: [u64; 3] = [16, 80, 240];
const READS: usize = 7;
/// Time for a newly started node to measure its peer latencies.
const SETTLE_TIME: Duration = Duration::from_secs(7);

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let nodes = BenchCluster::launch_behind_relays(bench.options, NODES);
    // Populate the log, because a long log makes failover more expensive.
    let address = nodes.leader_api();
    let key = nodes.root_key();
    NodeApi { address, key }.start_sessions("earlier", bench.options.size(40_000, 1_000), 1)?;
    let round_trips = ROUND_TRIPS_MS
        .iter()
        .take(bench.options.size(3, 1) as usize);
    Ok(round_trips
        .flat_map(|ms| measure_with_latency(bench, &nodes, *ms))
        .collect())
}

fn measure_with_latency(
    bench: &Bench<'_>,
    nodes: &BenchCluster,
    round_trip_ms: u64,
) -> [ReportLine; 3] {
    (1..=NODES).for_each(|id| nodes.kill(id));
    (1..=NODES).for_each(|id| nodes.set_relay(id, LinkState::Delay(round_trip_ms / 2)));
    nodes.start_all();
    let rounds = bench.options.rounds() as usize;
    let mut reads = vec![];
    let mut revocations = vec![];
    let mut failovers = vec![];
    for _ in 0..rounds {
        nodes.wait_all_fresh();
        sleep(SETTLE_TIME);
        let client = nodes.client("regions");
        let leader = nodes.wait_all_fresh();
        let follower = leader % NODES + 1;
        let stream = nodes.subscribe_pinned(follower, None);
        let session = client.start_with_retry(leader, "ada");

        let mut times_ms = [(); READS].map(|()| {
            let start_us = now_us();
            let read = client.authenticate(follower, &session, ReadLevel::Strict);
            assert!(read.is_active(), "{read:?}");
            ms_since(start_us)
        });
        times_ms.sort_by(f64::total_cmp);
        reads.push(times_ms[READS / 2]);

        let acked_us = client.revoke_with_retry(leader, &session).t1;
        let received_us = stream.wait("the revocation", |events| {
            let event = events.iter().find(|event| event.event == "revocation")?;
            Some(event.received_us)
        });
        revocations.push(received_us.saturating_sub(acked_us) as f64 / 1_000.0);

        let killed_us = now_us();
        nodes.kill(leader);
        client.start_with_retry(follower, "after");
        failovers.push(ms_since(killed_us));
        nodes.start(leader);
    }
    let line = |label: &str, times_ms| {
        let label = format!("{label}: {round_trip_ms} ms RTT");
        ReportLine::new(label, Unit::Milliseconds, times_ms)
    };
    let network_ms = |fraction: f64| vec![round_trip_ms as f64 * fraction; rounds];
    [
        line("`strict` validation on a follower", reads).with_peer("RTT", network_ms(1.0)),
        line(
            "Time from a commit until the revocation is in a follower's feed",
            revocations,
        )
        .with_peer("One-way delay", network_ms(0.5)),
        line(
            "Time from killing the leader until the next successful write",
            failovers,
        ),
    ]
}
