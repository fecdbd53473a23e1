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
use crate::throughput::{Completed, Throughput, total_cpu_us};
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;

const PEER: &str = "No-op web server";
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
    let by_token: Vec<_> = tokens
        .map(|token| request("session_token", token))
        .collect();

    bench.progress.print(&format!("  taking turns with {PEER}"));
    let mut rounds = [Rounds::new(PEER), Rounds::new(PEER)];
    for _ in 0..bench.options.rounds() * bench.options.size(2, 1) {
        // Two processes of the same binary can differ by 5%, so measure many of them.
        node.restart_ms();
        let bare = BareServer::start(&bench.options.dir, api.address, &by_token[0])?;
        let pids = [node.nodes.pid(1), bare.process.pid()];
        // This also keeps signing out of the rounds, because the node reuses these JWTs.
        let jwts = api.fetch_jwts(&node.sample)?;
        let by_jwt: Vec<_> = jwts.iter().map(|jwt| request("session_jwt", jwt)).collect();
        wait_until_idle(&pids);
        with_separate_cores(&bench.options.dir, &pids, || {
            let loads = [
                BurstLoad::warm_up(api.address, pids[0], &by_token)?,
                BurstLoad::warm_up(api.address, pids[0], &by_jwt)?,
                BurstLoad::warm_up(bare.address, pids[1], &by_token)?,
            ];
            add_rounds(&mut rounds, loads)
        })?;
    }

    let sessions = format_thousands(bench.options.sessions());
    let label =
        format!("Session token validation: one core, {sessions} sessions, {CLIENTS} clients");
    let first = rounds[0].throughput_line(&label);
    let second = rounds[1].throughput_line("JWT validation: same setup");
    let second = second.showing_round_of(&first);
    Ok(vec![first, second])
}

/// Clients that send one kind of request to one server.
struct BurstLoad<'a> {
    clients: BurstClients<'a>,
    pid: u32,
}

impl<'a> BurstLoad<'a> {
    /// The node caches sessions and verified JWTs, so this sends every request once.
    fn warm_up(address: SocketAddr, pid: u32, requests: &'a [Vec<u8>]) -> Result<Self, BenchError> {
        let mut clients = BurstClients::connect(address, CLIENTS, requests)?;
        let mut sent = Completed::default();
        while sent.operations < requests.len() as u64 {
            clients.run(BURST, &mut sent)?;
        }
        Ok(Self { clients, pid })
    }
}

/// The last load is the baseline of the other two.
fn add_rounds(
    rounds: &mut [Rounds<Throughput>; 2],
    mut loads: [BurstLoad<'_>; 3],
) -> Result<(), BenchError> {
    for _ in 0..ROUNDS_PER_PROCESS {
        let mut totals = [(Completed::default(), 0); 3];
        for _ in 0..BURSTS_PER_ROUND {
            for (load, (completed, cpu_us)) in loads.iter_mut().zip(&mut totals) {
                let start_us = total_cpu_us(&[load.pid])?;
                load.clients.run(BURST, completed)?;
                *cpu_us += total_cpu_us(&[load.pid])? - start_us;
            }
        }
        let throughput = |(load, cpu_us): (Completed, u64)| Throughput {
            load,
            cpu_us_per_operation: cpu_us as f64 / load.operations as f64,
        };
        for (rounds, total) in rounds.iter_mut().zip(totals) {
            rounds.push(throughput(total), throughput(totals[2]));
        }
    }
    Ok(())
}
