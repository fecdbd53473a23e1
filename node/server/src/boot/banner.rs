//! The startup banner, printed to standard output. With JSON logging, the same information is
//! emitted as two log events.

use super::ListenAddresses;
use super::secrets::LocalRootKey;
use crate::config::{CA_FILE, Config};
use crate::tasks::certificate_issuer::is_ca_published;
use curfew_consensus::raft::Cluster;
use curfew_platform::clock::wait;
use curfew_telemetry::{self as telemetry, LogFormat};
use std::fmt::Write as _;
use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const READY_POLL_INTERVAL_MS: u64 = 20;

/// The listeners' URL schemes.
#[derive(Clone, Copy)]
pub(super) struct Schemes {
    api: &'static str,
    admin: &'static str,
    redis: &'static str,
    uses_ca: bool,
}

impl Schemes {
    pub(super) fn from_config(config: &Config) -> Self {
        let scheme = |has_certificate| if has_certificate { "https" } else { "http" };
        Self {
            api: scheme(config.api_certificate().is_some()),
            admin: scheme(config.admin_certificate().is_some()),
            redis: match config.redis_certificate() {
                Some(_) => "rediss",
                None => "redis",
            },
            uses_ca: config.uses_ca(),
        }
    }
}

pub(super) async fn print(
    cluster: Cluster,
    addresses: ListenAddresses,
    schemes: Schemes,
    data_dir: PathBuf,
    resumed: bool,
    root_key: Arc<LocalRootKey>,
) {
    let json = telemetry::log_format() == LogFormat::Json;
    if json {
        let ListenAddresses {
            api,
            admin,
            peer,
            redis,
            sentinel,
        } = addresses;
        let [redis, sentinel] =
            [redis, sentinel].map(|address| address.map(tracing::field::display));
        let version = env!("CARGO_PKG_VERSION");
        let node = cluster.node_id();
        let data_dir = data_dir.display();
        tracing::info!(
            version,
            node,
            %data_dir,
            resumed,
            %api,
            %admin,
            %peer,
            redis,
            sentinel,
            "the node has started"
        );
    } else {
        telemetry::print(&startup_message(
            &cluster, addresses, schemes, &data_dir, resumed,
        ));
    }
    while !is_serving(&cluster).await {
        wait::sleep(Duration::from_millis(READY_POLL_INTERVAL_MS)).await;
    }
    while schemes.uses_ca && !is_ca_published(&cluster, &data_dir) {
        wait::sleep(Duration::from_millis(READY_POLL_INTERVAL_MS)).await;
    }
    if json {
        let id = cluster.cluster_id().map(|id| id.to_string());
        let root_key = holds_root_key(&cluster, &root_key).then(|| root_key.location());
        tracing::info!(cluster = id, root_key, "the node is ready");
    } else {
        telemetry::print(&ready_message(
            &cluster, addresses, schemes, &root_key, resumed,
        ));
    }
}

/// A new cluster appears in the state shortly before its signing keys are decrypted. A single
/// node's barrier doesn't wait for the keys, so this also waits until the entry is fully applied.
async fn is_serving(cluster: &Cluster) -> bool {
    let visible_index = {
        let state = cluster.view().read();
        state.cluster().map(|_| state.last_applied())
    };
    let Some(index) = visible_index.filter(|_| cluster.freshness().fresh) else {
        return false;
    };
    let timeout = Duration::from_millis(READY_POLL_INTERVAL_MS);
    cluster.barrier().await.is_ok() && cluster.wait_for_applied(index, timeout).await.is_ok()
}

fn startup_message(
    cluster: &Cluster,
    addresses: ListenAddresses,
    schemes: Schemes,
    data_dir: &Path,
    resumed: bool,
) -> String {
    let state = if resumed { "resumed" } else { "new" };
    let mut text = String::new();
    let _ = writeln!(
        text,
        "curfew {} node {}",
        env!("CARGO_PKG_VERSION"),
        cluster.node_id()
    );
    let _ = writeln!(text, "  data   {} ({state})", data_dir.display());
    let ListenAddresses {
        api,
        admin,
        peer,
        redis,
        sentinel,
    } = addresses;
    // An operator who exposed the peer port probably expects the API to be reachable too.
    let loopback_hint = |listener: SocketAddr| {
        if !peer.ip().is_loopback() && listener.ip().is_loopback() {
            "  (this machine only: TLS is off; use --tls for remote access)"
        } else {
            ""
        }
    };
    let _ = writeln!(
        text,
        "  api    {}://{api}{}\n  admin  {}://{admin}\n  peer   {peer}",
        schemes.api,
        loopback_hint(api),
        schemes.admin
    );
    if let Some(redis) = redis {
        let _ = writeln!(
            text,
            "  redis  {}://{redis}{}",
            schemes.redis,
            loopback_hint(redis)
        );
    }
    if let Some(sentinel) = sentinel {
        let _ = writeln!(text, "  sentinel {sentinel}");
    }
    let _ = writeln!(text, "  console {}://{admin}/console", schemes.admin);
    if schemes.uses_ca {
        let file = data_dir.join(CA_FILE);
        let _ = writeln!(
            text,
            "  ca     {} (issues the certificate of this node; clients need this file)",
            file.display()
        );
    }
    text
}

fn holds_root_key(cluster: &Cluster, root_key: &LocalRootKey) -> bool {
    cluster.view().read().root_key().copied() == root_key.hash_if_known()
}

fn ready_message(
    cluster: &Cluster,
    addresses: ListenAddresses,
    schemes: Schemes,
    root_key: &LocalRootKey,
    resumed: bool,
) -> String {
    let mut text = String::new();
    if let Some(id) = cluster.cluster_id() {
        let _ = writeln!(text, "  cluster {id} is ready");
    }
    if !resumed && let Some(issuer) = cluster.view().read().issuer() {
        let _ = writeln!(
            text,
            "  JWT issuer: {issuer} (change it with `curfew policy set issuer=URL`)"
        );
    }
    if !holds_root_key(cluster, root_key) {
        let _ = writeln!(
            text,
            "  this node does not have the root API key: it is on the node that formed the cluster or last reset the key"
        );
        return text + next_step(cluster, addresses);
    }
    match root_key.take_generated_key() {
        Some(key) if std::io::stdout().is_terminal() => {
            let _ = writeln!(
                text,
                "  root API key, shown once: {}\n  kept in {}",
                key.reveal(),
                root_key.location()
            );
        }
        _ => {
            let _ = writeln!(text, "  root API key in {}", root_key.location());
        }
    }
    text += next_step(cluster, addresses);
    // With TLS, the examples would need a host name and CA that only the operator knows.
    if schemes.api == "http" {
        text + &examples(addresses, &root_key.shell_expression())
    } else {
        text
    }
}

/// Suggests the next setup step, unless an application already exists.
fn next_step(cluster: &Cluster, addresses: ListenAddresses) -> &'static str {
    if cluster.view().read().applications().next().is_some() {
        return "";
    }
    match cluster.member_addresses().len() {
        1 if !addresses.peer.ip().is_loopback() => {
            "  next: `curfew cluster invite --uses 2` here, then `curfew join` on two more machines\n"
        }
        2 => "  next: `curfew join` on a third machine\n",
        _ => "  next: to connect an application, run `curfew applications add shop > shop.env`\n",
    }
}

/// Returns three copy-and-paste examples. The key is piped to curl to keep it out of the process
/// list, and `--noproxy` keeps it away from proxies.
fn examples(addresses: ListenAddresses, key: &str) -> String {
    let api = addresses.api;
    let curl =
        format!("printf 'Authorization: Bearer %s' \"{key}\" | curl -sS --noproxy '*' -H @-");
    let json = "-H 'Content-Type: application/json'";
    format!(
        "\nStart a session, list the user's sessions, end them all:\n\
         \x20 {curl} {json} -d '{{\"user_id\":\"user-123\"}}' http://{api}/v1/sessions\n\
         \x20 {curl} http://{api}/v1/users/user-123/sessions\n\
         \x20 {curl} {json} -d '{{\"user_id\":\"user-123\",\"reason\":\"logout\"}}' http://{api}/v1/sessions/revoke\n"
    )
}
