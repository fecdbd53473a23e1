//! Measures `authenticate` on one node with many sessions. The peer is a server that only handles
//! HTTP and JSON. Both receive the same requests and return responses of the same size.
//!
//! A virtual machine's speed changes from one second to the next, so the servers alternate on the
//! same core many times per second. The clients have another core.

use super::CLIENTS;
use crate::BenchError;
use crate::load::bursts::BurstClients;
use crate::machine::affinity::with_separate_cores;
use crate::machine::procfs::wait_until_idle;
use crate::peers::bare_server::BareServer;
use crate::populated_node::PopulatedNode;
use crate::progress::format_thousands;
use crate::report_line::ReportLine;
use crate::requests::{AUTHENTICATE, NodeApi};
use crate::rounds::{Bench, Rounds};
use crate::throughput::{Completed, CpuMeter, Throughput};
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;

const PEER: &str = "bare actix-web";
const BURST: Duration = Duration::from_millis(50);
const BURSTS_PER_ROUND: u64 = 10;
/// These rounds take only a second, so there are more of them than in other benchmarks.
const ROUNDS_PER_PROCESS: u64 = 3;

pub(super) fn measure(
    bench: &Bench<'_>,
    node: &PopulatedNode,
) -> Result<Vec<ReportLine>, BenchError> {
    let api = NodeApi {
        address: node.nodes.leader_api(),
        key: node.nodes.root_key(),
    };
    let request = |name: &str, value: &str| api.build_request(AUTHENTICATE, &json!({name: value}));
    let tokens = node.sample.iter().map(|session| &session.token);
    let requests: Vec<_> = tokens
        .map(|token| request("session_token", token))
        .collect();

    let compare = |build_requests: &dyn Fn(Vec<String>) -> Vec<Vec<u8>>| {
        bench.progress.print(&format!("  taking turns with {PEER}"));
        let mut rounds = Rounds::new(PEER);
        for _ in 0..bench.options.rounds() * bench.options.size(2, 1) {
            // Two processes of the same binary can differ by 5%, so measure many of them.
            node.restart_ms();
            let bare = BareServer::start(&bench.options.dir, api.address, &requests[0])?;
            let pids = [node.nodes.pid(1), bare.process.pid()];
            // This also keeps signing out of the rounds, because the node reuses these JWTs.
            let requests = build_requests(api.fetch_jwts(&node.sample)?);
            wait_until_idle(&pids);
            with_separate_cores(&bench.options.dir, &pids, || {
                add_rounds(&mut rounds, [api.address, bare.address], pids, &requests)
            })?;
        }
        Ok::<_, BenchError>(rounds)
    };
    let by_token = compare(&|_| requests.clone())?;
    let by_jwt = compare(&|jwts| jwts.iter().map(|jwt| request("session_jwt", jwt)).collect())?;

    let sessions = format_thousands(bench.options.sessions());
    let label = format!("Authenticate by token: one node, {sessions} sessions, {CLIENTS} clients");
    Ok(vec![
        by_token.throughput_line(&label),
        by_jwt.throughput_line("The same by JWT"),
    ])
}

/// In each array, Curfew is first and the peer is second.
fn add_rounds(
    rounds: &mut Rounds<Throughput>,
    addresses: [SocketAddr; 2],
    pids: [u32; 2],
    requests: &[Vec<u8>],
) -> Result<(), BenchError> {
    let mut curfew = BurstClients::connect(addresses[0], CLIENTS, requests)?;
    // The node caches sessions and verified JWTs, so send every request once before measuring.
    let mut warm_up = Completed::default();
    while warm_up.operations < requests.len() as u64 {
        curfew.run(BURST, &mut warm_up)?;
    }
    let mut peer = BurstClients::connect(addresses[1], CLIENTS, requests)?;
    peer.run(BURST, &mut warm_up)?;
    for _ in 0..ROUNDS_PER_PROCESS {
        let curfew_cpu = CpuMeter::start(&pids[..1])?;
        let peer_cpu = CpuMeter::start(&pids[1..])?;
        let [mut curfew_total, mut peer_total] = [Completed::default(); 2];
        for _ in 0..BURSTS_PER_ROUND {
            curfew.run(BURST, &mut curfew_total)?;
            peer.run(BURST, &mut peer_total)?;
        }
        rounds.push(
            curfew_cpu.finish(curfew_total)?,
            peer_cpu.finish(peer_total)?,
        );
    }
    Ok(())
}
