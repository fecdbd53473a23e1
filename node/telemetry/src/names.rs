//! The names, units, and descriptions of all metrics, from which docs/reference/metrics.md is
//! generated.
//!
//! Dashboards depend on these names, so a name must never change its meaning. Values tracked
//! elsewhere, such as in the store, are copied on each scrape.

use metrics::Unit;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MetricKind {
    /// Starts at zero when the process starts, and only increases.
    Counter,
    Gauge,
    Histogram,
}

#[derive(Clone, Copy, Debug)]
pub struct Metric {
    pub name: &'static str,
    pub group: &'static str,
    pub kind: MetricKind,
    pub(crate) unit: Unit,
    pub labels: &'static [&'static str],
    pub help: &'static str,
}

macro_rules! names {
    ($( $(#[doc = $intro:literal])* $group:literal {
        $( $kind:ident $unit:ident $constant:ident = $name:literal $({ $($label:ident),+ })?: $help:literal; )+
    } )+) => {
        $($( #[doc = $help] pub const $constant: &str = $name; )+)+

        /// The title and introduction of each group of metrics.
        pub const GROUPS: &[(&str, &str)] = &[$( ($group, concat!($($intro),*)) ),+];

        /// All metrics.
        pub const ALL: &[Metric] = &[
            $($( Metric {
                name: $constant,
                group: $group,
                kind: MetricKind::$kind,
                unit: Unit::$unit,
                labels: &[ $( $( stringify!($label) ),+ )? ],
                help: $help,
            }, )+)+
        ];
    };
}

names! {
    "Process" {
        Gauge Count BUILD_INFO = "curfew_build_info" {version}:
            "Always 1. The `version` label contains the Curfew release.";
        Gauge Count FINDINGS = "curfew_findings" {name, level}:
            "Findings about the cluster that `curfew doctor` gets from this node. The `level` label is `failure`, `warning`, or `ok`. The value can lag by one scrape, or by a minute for stored sessions.";
        Gauge Bytes MEMORY_BYTES = "curfew_memory_bytes":
            "Resident memory of the process. Available only on Linux.";
        Gauge Bytes WORK_MEMORY_BYTES = "curfew_work_memory_bytes":
            "Memory that connections, requests, and replies in progress hold.";
        Gauge Bytes WORK_MEMORY_MAX_BYTES = "curfew_work_memory_max_bytes":
            "The budget for that memory, which shrinks as the process approaches its limit.";
        Counter Count LOG_LINES_DROPPED_TOTAL = "curfew_log_lines_dropped_total":
            "Log lines dropped because standard error wasn't read quickly enough or couldn't be written to.";
    }
    "Requests" {
        Counter Count HTTP_REQUESTS_TOTAL = "curfew_http_requests_total" {listener, route, method, status}:
            "HTTP requests served. The `route` label contains the route pattern, not the actual path.";
        Histogram Seconds HTTP_REQUEST_DURATION_SECONDS = "curfew_http_request_duration_seconds" {listener, route, method}:
            "Time from receiving a request's headers to sending the response's headers.";
        Counter Count REDIS_COMMANDS_TOTAL = "curfew_redis_commands_total" {command, result}:
            "Redis commands processed. The `result` label is `OK`, the error code, or `UNKNOWN` if the node closed the connection without replying.";
        Histogram Seconds REDIS_COMMAND_DURATION_SECONDS = "curfew_redis_command_duration_seconds" {command}:
            "Time taken to process a Redis command.";
        Counter Count APPLICATION_REQUESTS_TOTAL = "curfew_application_requests_total" {application}:
            "HTTP requests and Redis commands that were sent with one of the application's API keys.";
    }
    "Connections and TLS" {
        Gauge Count CONNECTIONS = "curfew_connections" {listener}:
            "Open connections. The `listener` label is `api`, `admin`, `peer`, `redis`, `sentinel`, or `verifier` (in the `curfew verifier` process).";
        Gauge Count CONNECTIONS_MAX = "curfew_connections_max" {listener}:
            "Maximum number of open connections, derived from the open file limit. Additional connections have to wait.";
        Counter Count CONNECTIONS_CLOSED_TOTAL = "curfew_connections_closed_total" {listener, reason}:
            "Idle connections closed by the process. The `reason` label is `idle` if the connection was idle for too long, `full` if it was closed to make room for a new one, or `memory` if the node needed its buffers.";
        Gauge Seconds CERTIFICATE_EXPIRATION_TIMESTAMP_SECONDS = "curfew_certificate_expiration_timestamp_seconds" {listener}:
            "Unix time at which the certificate of the `api`, `admin`, or `redis` listener expires, or 0 if the expiration time can't be read.";
        Gauge Seconds CA_EXPIRATION_TIMESTAMP_SECONDS = "curfew_ca_expiration_timestamp_seconds":
            "Unix time at which the CA that signs the nodes' certificates expires, or `+Inf` if the cluster has no CA.";
        Counter Count HANDSHAKES_FAILED_TOTAL = "curfew_handshakes_failed_total" {listener}:
            "TLS handshakes that a client started but didn't complete, including attempts to connect without TLS.";
    }
    "Leader election" {
        Gauge Count RAFT_ROLE = "curfew_raft_role" {role}:
            "1 for this node's current role and 0 for the other roles. The `role` label is `leader`, `follower`, `candidate`, or `learner`.";
        Gauge Count RAFT_TERM = "curfew_raft_term":
            "This node's current Raft term.";
        Counter Count RAFT_LEADER_CHANGES_TOTAL = "curfew_raft_leader_changes_total":
            "Leader changes observed by this node.";
        Gauge Count RAFT_VOTERS = "curfew_raft_voters":
            "Number of voters in the cluster, as known to this node.";
        Gauge Count RAFT_FAILURE_TOLERANCE = "curfew_raft_failure_tolerance":
            "Number of additional voters that can fail without the cluster losing quorum. Only the leader reports a value; other nodes report `NaN`.";
    }
    "Raft log and replication" {
        Gauge Count RAFT_LAST_LOG_INDEX = "curfew_raft_last_log_index":
            "Index of the last entry in this node's log.";
        Gauge Count RAFT_COMMITTED_INDEX = "curfew_raft_committed_index":
            "Index of the last entry that this node knows to be committed.";
        Gauge Count RAFT_APPLIED_INDEX = "curfew_raft_applied_index":
            "Index of the last entry that this node has applied.";
        Gauge Count RAFT_SNAPSHOT_INDEX = "curfew_raft_snapshot_index":
            "Index of the last entry included in this node's latest snapshot.";
        Gauge Count RAFT_PURGED_INDEX = "curfew_raft_purged_index":
            "Index of the last entry that this node has purged from its log.";
        Counter Count RAFT_LATE_ATTEMPTS_TOTAL = "curfew_raft_late_attempts_total":
            "Write attempts that reached the log too late to take effect. Either another attempt had decided the outcome, or the caller had given up.";
        Histogram Seconds RAFT_COMMIT_SECONDS = "curfew_raft_commit_seconds":
            "Time from when this node proposed a write until it learned that the write was committed.";
        Histogram Seconds RAFT_ROUND_TRIP_SECONDS = "curfew_raft_round_trip_seconds" {peer}:
            "Round-trip time of this node's pings to another member.";
        Gauge Count RAFT_REPLICATION_LAG_ENTRIES = "curfew_raft_replication_lag_entries" {peer}:
            "Log entries that a member hasn't received yet. The `peer` label contains the member's node ID. Only the leader reports this metric.";
    }
    "Lease and clock" {
        Gauge Count RAFT_FRESH = "curfew_raft_fresh":
            "1 if this node is fresh (it holds a lease and can serve `local` reads), otherwise 0.";
        Gauge Seconds RAFT_STALENESS_SECONDS = "curfew_raft_staleness_seconds":
            "Upper bound on how far this node's state lags behind the cluster. The value is `+Inf` from startup until the node first becomes fresh.";
        Gauge Seconds RAFT_CLOCK_OFFSET_SECONDS = "curfew_raft_clock_offset_seconds":
            "This node's wall clock minus cluster time.";
        Gauge Count RAFT_CLOCK_STEPPED = "curfew_raft_clock_stepped":
            "1 if this node is ignoring its wall clock because the clock jumped, otherwise 0.";
    }
    /// To calculate the average batch size of log writes, divide
    /// `curfew_store_synced_entries_total` by `curfew_store_syncs_total`.
    "Storage" {
        Counter Count STORE_SYNCS_TOTAL = "curfew_store_syncs_total":
            "Number of times the log was synced to disk.";
        Counter Count STORE_SYNCED_ENTRIES_TOTAL = "curfew_store_synced_entries_total":
            "Log entries synced to disk.";
        Counter Bytes STORE_SYNCED_BYTES_TOTAL = "curfew_store_synced_bytes_total":
            "Bytes of encoded log entries synced to disk.";
        Histogram Seconds STORE_SYNC_SECONDS = "curfew_store_sync_seconds":
            "Time taken to write a batch to the log and sync it.";
        Histogram Count STORE_SYNC_ENTRIES = "curfew_store_sync_entries":
            "Number of log entries written per sync.";
        Counter Count STORE_TABLE_BATCHES_TOTAL = "curfew_store_table_batches_total":
            "Batches of rows written to the on-disk tables.";
        Counter Count STORE_TABLE_ROWS_TOTAL = "curfew_store_table_rows_total":
            "Rows written to the on-disk tables.";
        Gauge Bytes STORE_ROWS_BYTES = "curfew_store_rows_bytes":
            "Total size of all rows in the replicated state, including sessions, session data, revocations, and the audit log.";
        Gauge Bytes STORE_TABLES_BYTES = "curfew_store_tables_bytes":
            "Size of the tables file on disk.";
        Gauge Bytes STORE_FREE_BYTES = "curfew_store_free_bytes":
            "Free space on the file system that contains the data directory.";
        Gauge Seconds STORE_FULL_IN_SECONDS = "curfew_store_full_in_seconds":
            "Estimated time until that file system is too full for new sessions, at the current rate. The value is 0 if the disk isn't filling up or is already full.";
    }
    "Backups" {
        Gauge Seconds BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS = "curfew_backup_last_success_timestamp_seconds":
            "Unix time of this node's last successfully stored backup, or 0 if there has been none since the node started.";
        Gauge Seconds BACKUP_LAG_SECONDS = "curfew_backup_lag_seconds":
            "How far the archive in this node's backup destination lags behind the current time, or 0 if archiving is off.";
        Gauge Count BACKUP_GAP = "curfew_backup_gap":
            "1 if this node has found missing or damaged files in the archive, otherwise 0.";
        Gauge Count OTHER_CLUSTER_SEEN = "curfew_other_cluster_seen" {old}:
            "1 if this node's cluster was replaced or the node has recently seen a second cluster with the same secret, otherwise 0. The `old` label identifies the replaced cluster: `this`, `other`, or `unknown`.";
    }
    /// The gauges in this table describe the whole cluster. The counters include only the
    /// operations that this node handled.
    "Sessions" {
        Gauge Count SESSIONS_ACTIVE = "curfew_sessions_active":
            "Active sessions.";
        Gauge Count SESSIONS_VISITORS = "curfew_sessions_visitors":
            "Anonymous sessions. These are included in `curfew_sessions_active`.";
        Gauge Count SESSIONS_TOMBSTONES = "curfew_sessions_tombstones":
            "Revoked or expired sessions whose records are still retained.";
        Gauge Count CAPACITY_USED_RATIO = "curfew_capacity_used_ratio" {limit}:
            "The used fraction of each capacity limit. Anything that a login can evict counts as free.";
        Counter Count LOGOUT_ITEMS_DROPPED_TOTAL = "curfew_logout_items_dropped_total" {item}:
            "Logouts that were applied although their remaining `session_data` or their `idempotency_record` didn't fit, or that displaced the oldest `retired_browser` ID. Every node counts each of them.";
        Gauge Count SESSIONS_ALMOST_FULL = "curfew_sessions_almost_full":
            "1 if less than 10% of `sessions_max` remains available for logins, otherwise 0.";
        Gauge Bytes SESSION_DATA_BYTES = "curfew_session_data_bytes":
            "Total size of the data attached to all sessions.";
        Counter Count SESSIONS_STARTED_TOTAL = "curfew_sessions_started_total":
            "Sessions created through this node.";
        Counter Count SESSIONS_REVOKED_TOTAL = "curfew_sessions_revoked_total":
            "Sessions revoked through this node.";
        Counter Count SESSIONS_EXPIRED_TOTAL = "curfew_sessions_expired_total":
            "Session expirations that this node recorded while it was the leader.";
    }
    /// These metrics cover the sessions that applications store through the Redis-compatible
    /// endpoint.
    "Stored sessions" {
        Gauge Count STORED_SESSIONS = "curfew_stored_sessions" {application}:
            "Stored sessions that belong to the application.";
        Gauge Count STORED_SESSIONS_WITH_USER = "curfew_stored_sessions_with_user" {application}:
            "Stored sessions in which Curfew has identified a user.";
        Gauge Count STORED_SESSIONS_UNREADABLE = "curfew_stored_sessions_unreadable" {application}:
            "Stored sessions whose value Curfew can't parse.";
        Counter Count LATE_WRITES_DROPPED_TOTAL = "curfew_late_writes_dropped_total" {application}:
            "Late saves that were dropped because the session had already ended. Saves that a quarantine dropped have the additional label `reason=quarantine`.";
        Counter Count REFRESH_TOKENS_REUSED_TOTAL = "curfew_refresh_tokens_reused_total":
            "Sessions that were revoked because a retired refresh token was presented to this node.";
        Counter Count LIFETIMES_CUT_TOTAL = "curfew_lifetimes_cut_total" {application, setting}:
            "Writes whose requested TTL was capped by the policy. The `setting` label identifies the policy setting to raise.";
        Counter Count REDIS_REFUSALS_TOTAL = "curfew_redis_refusals_total" {application, kind}:
            "Redis commands that were rejected. The `kind` label is `command` (not supported, or not for this \
             key), `script` (not recognized), `size` (the value or request is too large), `quota` (a limit was \
             reached or the disk is full, including skipped renewals), `right` (the API key lacks permission), \
             `old_key` (the application keeps reusing an ended session's key despite `--new-key-at-login`), \
             `copy` (the application restored an ended session from its own database), `lock` (a session lock \
             was not released), or `password` (the client sent no password, so `application` is empty).";
    }
    "JWTs and signing keys" {
        Counter Count JWT_ISSUED_TOTAL = "curfew_jwt_issued_total" {alg}:
            "JWTs signed by this node, by algorithm.";
        Counter Count JWT_REJECTED_TOTAL = "curfew_jwt_rejected_total" {reason}:
            "JWTs rejected by this node, by reason, such as `unknown_key`, `withdrawn_key`, or `malformed_or_forged`.";
        Gauge Count KEYS = "curfew_keys" {state}:
            "Signing keys in the cluster. The `state` label is `next`, `signing`, `verifying`, `retired`, or `withdrawn`.";
        Gauge Seconds KEYS_SIGNER_AGE_SECONDS = "curfew_keys_signer_age_seconds":
            "Time since the current signing key started signing JWTs.";
        Counter Count KEYS_ROTATED_TOTAL = "curfew_keys_rotated_total":
            "Signing key rotations performed by this node, either on request or on schedule.";
        Counter Count KEYS_WITHDRAWN_TOTAL = "curfew_keys_withdrawn_total":
            "Signing keys withdrawn through this node.";
    }
    "Idempotent writes and the audit log" {
        Gauge Count KEYED_WRITES = "curfew_keyed_writes":
            "Writes with an `Idempotency-Key` whose results the cluster currently retains.";
        Counter Count KEYED_WRITES_REPLAYED_TOTAL = "curfew_keyed_writes_replayed_total":
            "Retried writes for which this node returned the response recorded under the same `Idempotency-Key`.";
        Counter Count AUDIT_DROPPED_TOTAL = "curfew_audit_dropped_total":
            "Audit log entries (revocations, reads, and rejected requests) that were dropped because this node's queue or the leader's disk was full.";
    }
    /// A session actor is an in-memory task that holds the current JWT of a session that is in use
    /// on this node.
    "Session actors" {
        Gauge Count ACTORS_LIVE = "curfew_actors_live":
            "Session actors currently in this node's memory.";
        Counter Count ACTORS_WOKEN_TOTAL = "curfew_actors_woken_total":
            "Session actors started by this node.";
        Counter Count ACTORS_SLEPT_TOTAL = "curfew_actors_slept_total":
            "Session actors stopped because their session was idle or to make room for other actors.";
        Gauge Count ACTORS_MAILBOX_DEPTH = "curfew_actors_mailbox_depth":
            "Messages waiting in the mailboxes of session actors.";
        Gauge Count ACTORS_MAILBOX_DEPTH_MAX = "curfew_actors_mailbox_depth_max":
            "Highest number of messages that have been waiting at one time since the process started.";
        Counter Count ACTORS_TOUCHES_SENT_TOTAL = "curfew_actors_touches_sent_total":
            "Updates to sessions' last-seen times that this node has recorded in the cluster.";
    }
    "Revocation feed" {
        Gauge Count FEED_SUBSCRIBERS = "curfew_feed_subscribers":
            "Revocation feed streams that are open on this node.";
        Gauge Count FEED_LAG_ENTRIES = "curfew_feed_lag_entries":
            "Messages that the slowest stream on this node hasn't read yet.";
        Counter Count FEED_EVENTS_TOTAL = "curfew_feed_events_total":
            "Revocation events that this node has published to the feed, one per log entry.";
        Counter Count FEED_RESYNCS_TOTAL = "curfew_feed_resyncs_total":
            "Streams that this node has instructed to fetch the full revocation list again.";
        Counter Count FEED_DROPPED_TOTAL = "curfew_feed_dropped_total":
            "Number of times a stream fell behind the in-memory message buffer and had to read from the replicated state instead. No revocations are lost when this happens.";
    }
    "Revocation latency" {
        Histogram Seconds REVOCATION_APPLIED_SECONDS = "curfew_revocation_applied_seconds":
            "Time from the leader's timestamp on a revocation until this node applied it, measured in cluster time.";
        Histogram Seconds REVOCATION_ACKNOWLEDGED_SECONDS = "curfew_revocation_acknowledged_seconds":
            "Time from the leader's timestamp on a revocation until a verifier connected to this node applied it, measured in cluster time.";
        Counter Count REVOCATION_CONFIRMS_TOTAL = "curfew_revocation_confirms_total" {path}:
            "Requests with `confirm=everywhere` that this node has completed. The `path` label is `early` if every node and verifier acknowledged the revocation, or `timer` if the node had to wait for the longest lease to expire.";
        Gauge Count REVOCATION_CONFIRMS_UNDER_WAY = "curfew_revocation_confirms_under_way":
            "Requests with `confirm=everywhere` that are currently waiting on this node.";
    }
    "Identity providers" {
        Counter Count PROVIDER_TOKENS_TOTAL = "curfew_provider_tokens_total" {provider, result}:
            "Logout tokens and Shared Signals events received by this node. The `result` label is `accepted`, `repeated`, `ignored`, `refused`, or `failed`.";
        Gauge Count PROVIDER_FAILING = "curfew_provider_failing" {provider}:
            "1 if the latest result recorded for an identity provider is an error, otherwise 0.";
        Counter Count ID_TOKENS_UNLINKED_TOTAL = "curfew_id_tokens_unlinked_total" {application}:
            "ID tokens found in stored sessions that don't belong to any of the application's providers.";
    }
    "Webhooks" {
        Gauge Count WEBHOOK_BACKLOG = "curfew_webhook_backlog" {webhook}:
            "Log entries whose messages are waiting to be delivered.";
        Gauge Seconds WEBHOOK_BACKLOG_AGE_SECONDS = "curfew_webhook_backlog_age_seconds" {webhook}:
            "Age of the oldest undelivered message.";
        Gauge Count WEBHOOK_PAUSED = "curfew_webhook_paused" {webhook}:
            "1 if the webhook is paused and needs an operator's attention, otherwise 0.";
        Gauge Seconds WEBHOOK_LAST_SUCCESS_TIMESTAMP_SECONDS = "curfew_webhook_last_success_timestamp_seconds" {webhook}:
            "Unix time of the last successful delivery, or 0 if there has been none.";
        Gauge Seconds WEBHOOK_LAST_ERROR_TIMESTAMP_SECONDS = "curfew_webhook_last_error_timestamp_seconds" {webhook}:
            "Unix time of the last failed delivery attempt, or 0 if there has been none.";
    }
    /// The standalone `curfew verifier` process exposes the [process](#process) and
    /// [connection](#connections-and-tls) metrics, plus the following:
    "Verifier process" {
        Gauge Count VERIFIER_FRESH = "curfew_verifier_fresh":
            "1 if the verifier is fresh (it holds a lease and can accept JWTs), otherwise 0.";
        Gauge Seconds VERIFIER_STALENESS_SECONDS = "curfew_verifier_staleness_seconds":
            "Upper bound on how far the verifier's revocation list lags behind the cluster.";
        Gauge Count VERIFIER_FOLLOWS = "curfew_verifier_follows" {node}:
            "1 for the node whose feed the verifier currently follows, and 0 for nodes that it followed earlier.";
        Gauge Count VERIFIER_REVOCATIONS = "curfew_verifier_revocations":
            "Revocations held in the verifier's memory.";
        Gauge Count VERIFIER_KEYS = "curfew_verifier_keys":
            "Public signing keys known to the verifier.";
        Counter Count VERIFIER_VERDICTS_TOTAL = "curfew_verifier_verdicts_total" {code}:
            "JWTs checked by the verifier. The `code` label is `accepted` or the reason the JWT was rejected.";
        Counter Count VERIFIER_STREAMS_TOTAL = "curfew_verifier_streams_total":
            "Feed streams that the verifier has opened.";
        Counter Count VERIFIER_RESYNCS_TOTAL = "curfew_verifier_resyncs_total":
            "Number of times the verifier had to fetch the full revocation list again.";
        Counter Count VERIFIER_REVOKED_TOTAL = "curfew_verifier_revoked_total":
            "Revocations that the verifier has received over feed streams.";
        Counter Count VERIFIER_ACKS_TOTAL = "curfew_verifier_acks_total":
            "Acknowledgments from the verifier that a node has accepted.";
        Histogram Seconds VERIFIER_APPLY_LAG_SECONDS = "curfew_verifier_apply_lag_seconds":
            "Time from the commit of a revocation until the verifier applied it. This measurement compares the wall clocks of two machines, so it includes any clock skew between them.";
    }
}

/// Registers the type, unit and help text of every metric.
pub(crate) fn describe() {
    for Metric {
        name,
        kind,
        unit,
        labels,
        help,
        ..
    } in ALL.iter().copied()
    {
        let help = match labels {
            [] => help.to_owned(),
            _ => format!("{help} Labels: `{}`.", labels.join("`, `")),
        };
        match kind {
            MetricKind::Counter => metrics::describe_counter!(name, unit, help),
            MetricKind::Gauge => metrics::describe_gauge!(name, unit, help),
            MetricKind::Histogram => metrics::describe_histogram!(name, unit, help),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Prometheus conventions require a common prefix, base units, and a `_total` suffix on
    /// counters.
    #[test]
    fn names_follow_prometheus_conventions() {
        let mut seen = BTreeSet::new();
        for metric in ALL {
            assert!(seen.insert(metric.name), "{} is defined twice", metric.name);
            assert!(metric.name.starts_with("curfew_"), "{}", metric.name);
            assert!(
                metric
                    .name
                    .bytes()
                    .all(|b| b.is_ascii_lowercase() || b == b'_'),
                "{}",
                metric.name
            );
            assert_eq!(
                metric.kind == MetricKind::Counter,
                metric.name.ends_with("_total"),
                "{}",
                metric.name
            );
            assert_eq!(
                metric.unit == Unit::Seconds,
                metric.name.ends_with("_seconds"),
                "{}",
                metric.name
            );
            assert_eq!(
                metric.unit == Unit::Bytes,
                metric.name.contains("_bytes"),
                "{}",
                metric.name
            );
            assert!(metric.help.ends_with('.'), "{}", metric.name);
        }
    }
}
