//! `INFO`: the fields that clients read at startup, and statistics for monitoring tools.

use super::call::{CommandCall, CommandReply, is_option};
use super::server::REDIS_VERSION;
use crate::availability::{host_and_port, run_id};
use crate::reply::Reply;
use crate::stats;
use curfew_platform::memory;
use curfew_service::scope::ApiScope;

/// `INFO [section ..]`. Keys are counted only for `keyspace` or `all`, so that a plain `INFO` works
/// without a leader.
pub(crate) async fn info(call: CommandCall<'_>) -> CommandReply {
    let is_requested = |section: &str| call.args.iter_from(1).any(|arg| is_option(arg, section));
    let wants_all = is_requested("all") || is_requested("everything");
    let mut sections = default_sections(call);
    if wants_all || is_requested("commandstats") {
        sections.push(("Commandstats", stats::format_command_stats()));
    }
    if is_requested("keyspace")
        || wants_all
            && call
                .store
                .call
                .caller
                .scopes
                .contains(ApiScope::SessionsRead)
    {
        let databases = call.store.count_by_database().await?;
        let lines = databases.into_iter().map(|(number, (keys, permanent))| {
            let expiring = keys - permanent;
            format!("db{number}:keys={keys},expires={expiring},avg_ttl=0\r\n")
        });
        sections.push(("Keyspace", lines.collect::<Vec<_>>().concat()));
    }
    let formatted = sections
        .iter()
        .map(|(name, lines)| format!("# {name}\r\n{lines}"));
    Ok(Reply::text(formatted.collect::<Vec<_>>().join("\r\n")))
}

fn default_sections(call: CommandCall<'_>) -> Vec<(&'static str, String)> {
    let availability = &call.connection.availability;
    let node = call.store.call.service;
    let loading = if availability.has_leader(node) {
        "0"
    } else {
        "1\r\nloading_eta_seconds:1"
    };
    // Reporting a replica role makes clients and load balancers choose another node.
    let role = match call.check_availability() {
        Ok(()) => "master",
        Err(_) => "slave\r\nmaster_link_status:down",
    };
    let server = format!(
        "redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\narch_bits:{}\r\ncurfew_version:{}\r\n\
         run_id:{}\r\ntcp_port:{}\r\nuptime_in_seconds:{}\r\n",
        usize::BITS,
        env!("CARGO_PKG_VERSION"),
        run_id(&availability.address),
        host_and_port(&availability.address).1,
        node.cluster.uptime_seconds(),
    );
    let memory = memory::resident_bytes()
        .map(|bytes| format!("used_memory:{bytes}\r\nused_memory_rss:{bytes}\r\n"));
    let (open, total) = availability.connection_counts();
    vec![
        ("Server", server),
        (
            "Clients",
            format!("connected_clients:{open}\r\nblocked_clients:0\r\n"),
        ),
        (
            "Memory",
            format!("{}maxmemory:0\r\n", memory.unwrap_or_default()),
        ),
        ("Persistence", format!("loading:{loading}\r\n")),
        (
            "Stats",
            format!(
                "total_connections_received:{total}\r\n{}",
                stats::format_totals()
            ),
        ),
        (
            "Replication",
            format!("role:{role}\r\nconnected_slaves:0\r\n"),
        ),
        ("Cluster", "cluster_enabled:0\r\n".to_owned()),
    ]
}
