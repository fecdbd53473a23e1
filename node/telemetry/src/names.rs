//! The names of all metrics, with their units and meanings. Operators build dashboards on them.
//!
//! A name never changes its meaning. Values that are counted elsewhere, for example in the store,
//! are copied at each scrape.

use metrics::Unit;

/// The type of a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MetricKind {
    /// Only increases; starts at zero with the process.
    Counter,
    /// Can increase and decrease.
    Gauge,
    /// Counts samples by size.
    Histogram,
}

/// A metric and its description.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// The name in Prometheus.
    pub name: &'static str,
    /// The type.
    pub kind: MetricKind,
    /// The unit.
    pub(crate) unit: Unit,
    /// The labels of each series.
    pub labels: &'static [&'static str],
    /// The help text.
    pub(crate) help: &'static str,
}

macro_rules! names {
    ($( $kind:ident $unit:ident $constant:ident = $name:literal $({ $($label:ident),+ })?: $help:literal; )+) => {
        $( #[doc = $help] pub const $constant: &str = $name; )+

        /// All metrics.
        pub const ALL: &[Metric] = &[
            $( Metric {
                name: $constant,
                kind: MetricKind::$kind,
                unit: Unit::$unit,
                labels: &[ $( $( stringify!($label) ),+ )? ],
                help: $help,
            } ),+
        ];
    };
}

names! {
    Gauge Count BUILD_INFO = "curfew_build_info" {version}:
        "Always 1; label `version`: the release of this process.";
    Counter Count LOG_LINES_DROPPED_TOTAL = "curfew_log_lines_dropped_total":
        "Log lines dropped because standard error was not read in time or could not be written to.";
    Gauge Bytes MEMORY_BYTES = "curfew_memory_bytes":
        "Resident memory of this process; on Linux only.";

    Counter Count HTTP_REQUESTS_TOTAL = "curfew_http_requests_total" {listener, route, method, status}:
        "HTTP requests answered; labels `listener`, `route` (the pattern, not the path), `method`, `status`.";
    Histogram Seconds HTTP_REQUEST_DURATION_SECONDS = "curfew_http_request_duration_seconds" {listener, route, method}:
        "Seconds from the headers of a request to the headers of its response; labels `listener`, `route`, `method`.";

    Counter Count REDIS_COMMANDS_TOTAL = "curfew_redis_commands_total" {command, result}:
        "Commands answered by the `redis` listener; labels `command`, `result`: OK, or the code of the error.";
    Histogram Seconds REDIS_COMMAND_DURATION_SECONDS = "curfew_redis_command_duration_seconds" {command}:
        "Seconds that a command of the `redis` listener took; label `command`.";
    Gauge Count STORED_SESSIONS = "curfew_stored_sessions" {application}:
        "Sessions that an application keeps by the Redis protocol; label `application`.";
    Gauge Count STORED_SESSIONS_WITH_USER = "curfew_stored_sessions_with_user" {application}:
        "Those of them in which Curfew sees a user; label `application`.";
    Gauge Count STORED_SESSIONS_UNREADABLE = "curfew_stored_sessions_unreadable" {application}:
        "Those of them whose value Curfew cannot read; label `application`.";
    Counter Count LATE_WRITES_DROPPED_TOTAL = "curfew_late_writes_dropped_total" {application}:
        "Saves that were dropped because their session had ended; label `application`.";
    Counter Count REDIS_REFUSALS_TOTAL = "curfew_redis_refusals_total" {application, kind}:
        "Redis commands that an application was refused; labels `application`, `kind`: `command`, `script`, `size`, `quota`, `right`, `old_key` or `copy`.";
    Counter Count LIFETIMES_CUT_TOTAL = "curfew_lifetimes_cut_total" {application, setting}:
        "Writes that asked for a longer lifetime than the policy allows; labels `application`, `setting`: the one to raise.";

    Gauge Count CONNECTIONS = "curfew_connections" {listener}:
        "Open connections; label `listener`: api, admin, peer, redis, sentinel, or verifier (the process `curfew verifier`).";
    Gauge Count CONNECTIONS_MAX = "curfew_connections_max" {listener}:
        "Maximum number of open connections, from the limit of open files; further connections wait; label `listener`.";
    Counter Count CONNECTIONS_CLOSED_TOTAL = "curfew_connections_closed_total" {listener, reason}:
        "Connections without a request that the process closed; labels `listener`, `reason`: idle (for too long) or full (to make room).";
    Gauge Seconds CERTIFICATE_EXPIRATION_TIMESTAMP_SECONDS = "curfew_certificate_expiration_timestamp_seconds" {listener}:
        "Time when the certificate of a listener expires, in seconds since the Unix epoch; label `listener`: api, admin, redis.";
    Counter Count HANDSHAKES_FAILED_TOTAL = "curfew_handshakes_failed_total" {listener}:
        "TLS handshakes that a client has begun and not completed, and connections without TLS; label `listener`.";
    Gauge Seconds CA_EXPIRATION_TIMESTAMP_SECONDS = "curfew_ca_expiration_timestamp_seconds":
        "Time when the CA that signs the certificates of the nodes expires, in seconds since the Unix epoch; +Inf without a CA.";

    Gauge Count RAFT_ROLE = "curfew_raft_role" {role}:
        "1 for the current role of this node, 0 for the others; label `role`: leader, follower, candidate, learner.";
    Gauge Count RAFT_TERM = "curfew_raft_term":
        "Current Raft term of this node.";
    Gauge Count RAFT_LAST_LOG_INDEX = "curfew_raft_last_log_index":
        "Index of the last entry in the log of this node.";
    Gauge Count RAFT_COMMITTED_INDEX = "curfew_raft_committed_index":
        "Index of the last log entry that this node knows to be committed.";
    Gauge Count RAFT_APPLIED_INDEX = "curfew_raft_applied_index":
        "Index of the last log entry that this node has applied.";
    Gauge Count RAFT_SNAPSHOT_INDEX = "curfew_raft_snapshot_index":
        "Index of the last log entry in the newest snapshot of this node.";
    Gauge Count RAFT_PURGED_INDEX = "curfew_raft_purged_index":
        "Index of the last log entry that this node has purged.";
    Gauge Count RAFT_REPLICATION_LAG_ENTRIES = "curfew_raft_replication_lag_entries" {peer}:
        "Log entries that a member does not have yet, reported by the leader; label `peer`: the id of the member.";
    Gauge Count RAFT_VOTERS = "curfew_raft_voters":
        "Voters of the cluster, as far as this node knows.";
    Gauge Count RAFT_FAILURE_TOLERANCE = "curfew_raft_failure_tolerance":
        "Voters that may still fail before the cluster stops, reported by the leader; NaN on other nodes.";
    Gauge Count RAFT_FRESH = "curfew_raft_fresh":
        "1 while this node is fresh and can answer `local` reads, else 0.";
    Gauge Seconds RAFT_STALENESS_SECONDS = "curfew_raft_staleness_seconds":
        "Maximum age of the state of this node, in seconds.";
    Gauge Seconds RAFT_CLOCK_OFFSET_SECONDS = "curfew_raft_clock_offset_seconds":
        "Wall clock of this node minus cluster time, in seconds.";
    Gauge Count RAFT_CLOCK_STEPPED = "curfew_raft_clock_stepped":
        "1 while this node ignores its wall clock because that clock stepped, else 0.";
    Counter Count RAFT_LATE_ATTEMPTS_TOTAL = "curfew_raft_late_attempts_total":
        "Log entries that did nothing, because another attempt had decided their write, or its caller had given up.";
    Counter Count RAFT_LEADER_CHANGES_TOTAL = "curfew_raft_leader_changes_total":
        "Changes of the leader that this node has seen.";

    Counter Count STORE_SYNCS_TOTAL = "curfew_store_syncs_total":
        "Syncs of the log to disk.";
    Histogram Count STORE_SYNC_ENTRIES = "curfew_store_sync_entries":
        "Log entries that one sync wrote to disk.";
    Counter Count STORE_SYNCED_ENTRIES_TOTAL = "curfew_store_synced_entries_total":
        "Log entries synced to disk.";
    Counter Bytes STORE_SYNCED_BYTES_TOTAL = "curfew_store_synced_bytes_total":
        "Bytes of encoded log entries synced to disk.";
    Counter Count STORE_TABLE_BATCHES_TOTAL = "curfew_store_table_batches_total":
        "Batches of rows written to the tables on disk.";
    Counter Count STORE_TABLE_ROWS_TOTAL = "curfew_store_table_rows_total":
        "Rows written to the tables on disk.";
    Gauge Bytes STORE_FREE_BYTES = "curfew_store_free_bytes":
        "Free bytes on the file system of the data directory.";
    Gauge Seconds STORE_FULL_IN_SECONDS = "curfew_store_full_in_seconds":
        "Seconds until that file system is too full for new sessions, at its present pace; 0 if that is not in sight, or has happened.";
    Gauge Bytes STORE_ROWS_BYTES = "curfew_store_rows_bytes":
        "Size of all rows of the state: sessions, their data, revocations, the audit log and the rest.";
    Gauge Bytes STORE_TABLES_BYTES = "curfew_store_tables_bytes":
        "Size of the file of the tables.";

    Gauge Seconds BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS = "curfew_backup_last_success_timestamp_seconds":
        "Time of the last complete and stored backup from this node, in seconds since the Unix epoch; 0 if there was none since its start.";
    Gauge Seconds BACKUP_LAG_SECONDS = "curfew_backup_lag_seconds":
        "For how long this node has not stored the logouts beside its backups; 0 if it stores none.";
    Gauge Count BACKUP_GAP = "curfew_backup_gap":
        "1 if logouts since the newest backup are missing in the backup directory or bucket of this node.";

    Gauge Count FEED_SUBSCRIBERS = "curfew_feed_subscribers":
        "Streams of the revocation feed that are open on this node.";
    Gauge Count FEED_LAG_ENTRIES = "curfew_feed_lag_entries":
        "Messages that the slowest stream of this node has not read yet.";
    Counter Count FEED_EVENTS_TOTAL = "curfew_feed_events_total":
        "Log entries with revocations that this node has published in the feed.";
    Counter Count FEED_RESYNCS_TOTAL = "curfew_feed_resyncs_total":
        "Streams that this node told to fetch the list of revocations again.";
    Counter Count FEED_DROPPED_TOTAL = "curfew_feed_dropped_total":
        "Times that a stream was too slow for the messages in memory and had to read from the replicated state.";

    Histogram Seconds REVOCATION_APPLIED_SECONDS = "curfew_revocation_applied_seconds":
        "Seconds from the leader's time stamp of a revocation until this node applied it, by cluster time.";
    Histogram Seconds REVOCATION_ACKNOWLEDGED_SECONDS = "curfew_revocation_acknowledged_seconds":
        "Seconds from the leader's time stamp of a revocation until a verifier of this node applied it, by cluster time.";
    Gauge Count REVOCATION_CONFIRMS_UNDER_WAY = "curfew_revocation_confirms_under_way":
        "Requests with `confirm` = `everywhere` that wait on this node now.";
    Counter Count REVOCATION_CONFIRMS_TOTAL = "curfew_revocation_confirms_total" {path}:
        "Requests with `confirm` = `everywhere` that this node completed; label `path`: early, or timer (the longest lease had to expire).";

    Gauge Count SESSIONS_ACTIVE = "curfew_sessions_active":
        "Active sessions in the replicated state.";
    Gauge Count SESSIONS_ALMOST_FULL = "curfew_sessions_almost_full":
        "1 if less than a tenth of `sessions_max` is left for logins, else 0.";
    Gauge Count SESSIONS_TOMBSTONES = "curfew_sessions_tombstones":
        "Ended sessions whose records are still kept.";
    Gauge Count SESSIONS_VISITORS = "curfew_sessions_visitors":
        "Sessions of visitors who have not logged in. They are among the active ones.";
    Gauge Bytes SESSION_DATA_BYTES = "curfew_session_data_bytes":
        "Bytes of the data beside all sessions.";
    Counter Count SESSIONS_STARTED_TOTAL = "curfew_sessions_started_total":
        "Sessions started through this node.";
    Counter Count SESSIONS_REVOKED_TOTAL = "curfew_sessions_revoked_total":
        "Sessions revoked through this node.";
    Counter Count SESSIONS_EXPIRED_TOTAL = "curfew_sessions_expired_total":
        "Expired sessions that this node has recorded as the leader.";
    Gauge Count KEYED_WRITES = "curfew_keyed_writes":
        "Writes with an Idempotency-Key that the cluster remembers.";
    Counter Count KEYED_WRITES_REPLAYED_TOTAL = "curfew_keyed_writes_replayed_total":
        "Repeated writes that this node answered with the recorded response to the same Idempotency-Key.";
    Counter Count AUDIT_DROPPED_TOTAL = "curfew_audit_dropped_total":
        "Revocations, reads and refused calls that are missing in the audit log because too many of them waited on this node.";
    Counter Count PROVIDER_TOKENS_TOTAL = "curfew_provider_tokens_total" {provider, result}:
        "Logout tokens and signals that this node has received; labels `provider`, `result`: accepted, repeated, ignored, refused, failed.";
    Gauge Count PROVIDER_FAILING = "curfew_provider_failing" {provider}:
        "1 if no success has followed the last error of a provider, else 0; label `provider`.";
    Counter Count ID_TOKENS_UNLINKED_TOTAL = "curfew_id_tokens_unlinked_total" {application}:
        "ID tokens in stored sessions that belong to no provider of the application; label `application`.";
    Gauge Count WEBHOOK_BACKLOG = "curfew_webhook_backlog" {webhook}:
        "Messages that wait for a receiver; label `webhook`.";
    Gauge Seconds WEBHOOK_BACKLOG_AGE_SECONDS = "curfew_webhook_backlog_age_seconds" {webhook}:
        "Age of the oldest of them, in seconds; label `webhook`.";
    Gauge Count WEBHOOK_PAUSED = "curfew_webhook_paused" {webhook}:
        "1 while a webhook waits for an operator, else 0; label `webhook`.";
    Gauge Seconds WEBHOOK_LAST_SUCCESS_TIMESTAMP_SECONDS = "curfew_webhook_last_success_timestamp_seconds" {webhook}:
        "Time of the last delivery, in seconds since the Unix epoch; 0 if there was none; label `webhook`.";
    Gauge Seconds WEBHOOK_LAST_ERROR_TIMESTAMP_SECONDS = "curfew_webhook_last_error_timestamp_seconds" {webhook}:
        "Time of the last failed attempt, in seconds since the Unix epoch; 0 if there was none; label `webhook`.";
    Counter Count JWT_ISSUED_TOTAL = "curfew_jwt_issued_total" {alg}:
        "JWTs signed by this node; label `alg`.";
    Counter Count JWT_REJECTED_TOTAL = "curfew_jwt_rejected_total" {reason}:
        "JWTs refused by this node; label `reason`.";

    Gauge Seconds KEYS_SIGNER_AGE_SECONDS = "curfew_keys_signer_age_seconds":
        "Seconds since the current signing key began to sign.";
    Gauge Count KEYS = "curfew_keys" {state}:
        "Signing keys that the cluster keeps; label `state`: next, signing, verifying, retired, withdrawn.";
    Counter Count KEYS_ROTATED_TOTAL = "curfew_keys_rotated_total":
        "Rotations of the signing key by this node, on request or automatically.";
    Counter Count KEYS_WITHDRAWN_TOTAL = "curfew_keys_withdrawn_total":
        "Signing keys withdrawn through this node.";

    Gauge Count ACTORS_LIVE = "curfew_actors_live":
        "Session actors in the memory of this node.";
    Counter Count ACTORS_WOKEN_TOTAL = "curfew_actors_woken_total":
        "Session actors started by this node.";
    Counter Count ACTORS_SLEPT_TOTAL = "curfew_actors_slept_total":
        "Session actors stopped because their session was not in use, or to make room for others.";
    Gauge Count ACTORS_MAILBOX_DEPTH = "curfew_actors_mailbox_depth":
        "Messages that wait in the mailboxes of session actors.";
    Gauge Count ACTORS_MAILBOX_DEPTH_MAX = "curfew_actors_mailbox_depth_max":
        "Highest number of messages that waited at the same time since the start of the process.";
    Counter Count ACTORS_TOUCHES_SENT_TOTAL = "curfew_actors_touches_sent_total":
        "Last-seen times of sessions that this node has recorded in the cluster.";

    Gauge Count VERIFIER_FRESH = "curfew_verifier_fresh":
        "1 while the verifier can prove that it knows every revocation, else 0.";
    Gauge Seconds VERIFIER_STALENESS_SECONDS = "curfew_verifier_staleness_seconds":
        "Maximum time since the verifier knew every revocation, in seconds.";
    Gauge Count VERIFIER_REVOCATIONS = "curfew_verifier_revocations":
        "Revocations in the memory of the verifier.";
    Gauge Count VERIFIER_KEYS = "curfew_verifier_keys":
        "Public keys of the cluster that the verifier knows.";
    Gauge Count VERIFIER_FOLLOWS = "curfew_verifier_follows" {node}:
        "1 for the node whose feed the verifier follows, 0 for nodes that it followed before; label `node`.";
    Counter Count VERIFIER_STREAMS_TOTAL = "curfew_verifier_streams_total":
        "Streams that the verifier has opened to nodes.";
    Counter Count VERIFIER_REVOKED_TOTAL = "curfew_verifier_revoked_total":
        "Revocations that the verifier has received on streams.";
    Counter Count VERIFIER_ACKS_TOTAL = "curfew_verifier_acks_total":
        "Acknowledgements of the verifier that nodes have accepted.";
    Counter Count VERIFIER_RESYNCS_TOTAL = "curfew_verifier_resyncs_total":
        "Times that the verifier had to fetch the list of revocations again.";
    Histogram Seconds VERIFIER_APPLY_LAG_SECONDS = "curfew_verifier_apply_lag_seconds":
        "Seconds from the commit of a revocation until the verifier applied it, by the wall clocks of both machines.";
    Counter Count VERIFIER_VERDICTS_TOTAL = "curfew_verifier_verdicts_total" {code}:
        "JWTs that the verifier has checked; label `code`: accepted, or the reason of the refusal.";
}

/// Registers the type, unit and help text of every metric.
pub(crate) fn describe() {
    for Metric {
        name,
        kind,
        unit,
        help,
        ..
    } in ALL.iter().copied()
    {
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

    /// The conventions of Prometheus: one prefix, base units, `_total` for counters.
    #[test]
    fn names_follow_the_conventions() {
        let mut seen = BTreeSet::new();
        for metric in ALL {
            assert!(seen.insert(metric.name), "{} is there twice", metric.name);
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
            assert_eq!(
                metric.help.contains("; label"),
                !metric.labels.is_empty(),
                "{}",
                metric.name
            );
            assert!(
                metric
                    .labels
                    .iter()
                    .all(|label| metric.help.contains(&format!("`{label}`"))),
                "{}",
                metric.name
            );
        }
    }
}
