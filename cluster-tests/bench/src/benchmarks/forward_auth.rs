//! Measures pages behind the example in `configs/proxies/nginx.conf`, which checks each request with
//! a node. The peer is the same configuration with a no-op server in place of the node.

use super::CLIENTS;
use crate::BenchError;
use crate::child_process::{self, ChildProcess};
use crate::cluster::BenchCluster;
use crate::load::wrk::Wrk;
use crate::peers::bare_server::BareServer;
use crate::report_line::ReportLine;
use crate::requests::NodeApi;
use crate::rounds::Bench;
use cluster_tests::load::raw_http::RawConnection;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

const EXAMPLE: &str = include_str!("../../../../configs/proxies/nginx.conf");
const PEER: &str = "nginx with a no-op authentication server";
const USERS: u64 = 1_000;

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let dir = &bench.options.dir;
    let wrk = Wrk::new(dir, CLIENTS)?;
    child_process::require("nginx", "nginx")?;
    let nodes = BenchCluster::launch(bench.options, 1);
    let (address, key) = (nodes.leader_api(), nodes.root_key());
    let sessions = NodeApi { address, key }.start_sessions("user", USERS, USERS)?;
    let page = |token: &str| get_request("/", &format!("Cookie: __Host-session={token}"));
    let requests = Vec::from_iter(sessions.iter().map(|session| page(&session.token)));

    // Both no-op servers repeat the node's response to this request, which has no body.
    let token = &sessions[0].token;
    let headers = format!("Curfew-Api-Key: {key}\r\nAuthorization: Bearer {token}");
    let check = get_request("/v1/forward-auth", &headers);
    let application = BareServer::start(dir, address, &check)?;
    let no_op = BareServer::start(dir, address, &check)?;
    let proxies = [
        Nginx::start(dir, address, key, application.address)?,
        Nginx::start(dir, no_op.address, key, application.address)?,
    ];
    let pids = |proxy: &Nginx, pid| vec![proxy.process.pid(), pid, application.process.pid()];
    let servers = [
        pids(&proxies[0], nodes.pid(1)),
        pids(&proxies[1], no_op.process.pid()),
    ];
    let rounds = bench.alternate_load(PEER, &servers, |trial| {
        wrk.run(trial, proxies[trial.side as usize].address, &requests)
    })?;
    let label = format!("Pages behind nginx with forward authentication: {CLIENTS} clients");
    Ok(vec![rounds.throughput_line(&label)])
}

struct Nginx {
    address: SocketAddr,
    process: ChildProcess,
}

impl Nginx {
    /// Runs the example in a single process.
    fn start(
        dir: &Path,
        authenticator: SocketAddr,
        key: &str,
        application: SocketAddr,
    ) -> Result<Self, BenchError> {
        let address = child_process::free_addresses(1)?[0];
        let example = EXAMPLE
            .replace("127.0.0.1:8000", &address.to_string())
            .replace("127.0.0.1:8080", &application.to_string())
            .replace("127.0.0.1:7400", &authenticator.to_string())
            .replace(
                "include /etc/nginx/curfew-key.conf",
                &format!("proxy_set_header Curfew-Api-Key {key}"),
            );
        let name = format!("nginx-{}", address.port());
        let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {name}-{kind};\n"))
            .concat();
        let config = format!(
            "daemon off;\nmaster_process off;\npid {name}.pid;\nevents {{}}\n\
            http {{\naccess_log off;\n{temp_paths}{example}}}\n"
        );
        let file = format!("{name}.conf");
        std::fs::write(dir.join(&file), config)?;
        let mut command = Command::new("nginx");
        command.args(["-e", "stderr", "-c", &file, "-p"]).arg(dir);
        let mut process = ChildProcess::start(&name, dir, &mut command)?;
        process.wait_until(|| RawConnection::open(address).is_ok())?;
        Ok(Self { address, process })
    }
}

fn get_request(path: &str, headers: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nHost: shop.example\r\n{headers}\r\n\r\n").into_bytes()
}
