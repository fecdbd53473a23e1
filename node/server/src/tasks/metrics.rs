//! Metrics collected from the node's components on each scrape.

use curfew_consensus::feed::Hub;
use curfew_consensus::raft::{Cluster, OldCluster, Role};
use curfew_model::command::DroppedItem;
use curfew_model::domain::{Alg, Keyring, NodeId, Timestamp};
use curfew_service::actors::Actors;
use curfew_store::{Health, Stats};
use curfew_telemetry::{Telemetry, names};
use metrics::{counter, gauge, histogram};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

#[allow(
    clippy::cast_precision_loss,
    reason = "indexes and counts are small enough to be exact as f64"
)]
fn float(n: u64) -> f64 {
    n as f64
}

fn flag(is_set: bool) -> f64 {
    if is_set { 1.0 } else { 0.0 }
}

pub(crate) fn register(
    telemetry: &Telemetry,
    cluster: &Cluster,
    hub: &Hub,
    actors: &Actors,
    disk: Health,
) {
    let raft = cluster.clone();
    let feed = hub.clone();
    let actor_pool = actors.clone();
    // Register the counters up front so that they report 0 instead of being absent.
    for name in [
        names::SESSIONS_STARTED_TOTAL,
        names::SESSIONS_REVOKED_TOTAL,
        names::SESSIONS_EXPIRED_TOTAL,
        names::KEYED_WRITES_REPLAYED_TOTAL,
        names::KEYS_ROTATED_TOTAL,
        names::KEYS_WITHDRAWN_TOTAL,
        names::RAFT_LATE_ATTEMPTS_TOTAL,
    ] {
        counter!(name).increment(0);
    }
    gauge!(names::BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS).set(0.0);
    for path in ["early", "timer"] {
        counter!(names::REVOCATION_CONFIRMS_TOTAL, "path" => path).increment(0);
    }
    for name in [
        names::REVOCATION_APPLIED_SECONDS,
        names::REVOCATION_ACKNOWLEDGED_SECONDS,
    ] {
        let _ = histogram!(name);
    }
    for item in DroppedItem::ALL {
        counter!(names::LOGOUT_ITEMS_DROPPED_TOTAL, "item" => item.name()).increment(0);
    }
    for alg in Alg::ALL {
        counter!(names::JWT_ISSUED_TOTAL, "alg" => alg.name()).increment(0);
    }
    let reported_peers = Mutex::default();
    let reported_applications = Mutex::default();
    let reported_series = Mutex::default();
    telemetry.on_scrape(move || {
        record_cluster_metrics(&raft);
        record_replication_lag(&raft, &reported_peers);
        record_stored_sessions(&raft, &reported_applications);
        record_providers_and_webhooks(&raft, &reported_series);
        record_store_metrics(&disk);
        gauge!(names::REVOCATION_CONFIRMS_UNDER_WAY).set(float(raft.confirms_in_flight()));
        let hub = feed.stats();
        gauge!(names::FEED_SUBSCRIBERS).set(float(hub.subscribers));
        gauge!(names::FEED_LAG_ENTRIES).set(float(hub.lag_max));
        counter!(names::FEED_EVENTS_TOTAL).absolute(hub.events_total);
        counter!(names::FEED_RESYNCS_TOTAL).absolute(hub.resyncs_total);
        counter!(names::FEED_DROPPED_TOTAL).absolute(hub.dropped_total);
        let actors = actor_pool.stats();
        gauge!(names::ACTORS_LIVE).set(float(actors.live));
        counter!(names::ACTORS_WOKEN_TOTAL).absolute(actors.woken);
        counter!(names::ACTORS_SLEPT_TOTAL).absolute(actors.slept);
        gauge!(names::ACTORS_MAILBOX_DEPTH).set(float(actors.mailbox_depth));
        gauge!(names::ACTORS_MAILBOX_DEPTH_MAX).set(float(actors.mailbox_depth_max));
        counter!(names::ACTORS_TOUCHES_SENT_TOTAL).absolute(actors.touches_sent);
    });
}

/// Records each peer's replication lag. Former peers are reset to 0, because a stale gauge would
/// keep an alert firing forever.
fn record_replication_lag(cluster: &Cluster, reported: &Mutex<BTreeSet<NodeId>>) {
    let lags: BTreeMap<_, _> = cluster.replication_lags().into_iter().collect();
    let mut reported = reported.lock();
    reported.extend(lags.keys());
    for peer in &*reported {
        gauge!(names::RAFT_REPLICATION_LAG_ENTRIES, "peer" => peer.to_string())
            .set(float(lags.get(peer).copied().unwrap_or(0)));
    }
}

/// Records stored session counts for every application seen since startup.
fn record_stored_sessions(cluster: &Cluster, reported: &Mutex<BTreeSet<String>>) {
    let mut reported = reported.lock();
    let state = cluster.view().read();
    reported.extend(state.stored_counts().keys().cloned());
    for application in &*reported {
        let counts = state.application_stored_counts(application);
        for (name, count) in [
            (names::STORED_SESSIONS, counts.sessions),
            (names::STORED_SESSIONS_WITH_USER, counts.with_user),
            (names::STORED_SESSIONS_UNREADABLE, counts.unreadable),
        ] {
            gauge!(name, "application" => application.clone()).set(float(count));
        }
        counter!(names::LATE_WRITES_DROPPED_TOTAL, "application" => application.clone())
            .increment(0);
    }
}

/// A gauge's metric name, label name, and label value.
type Series = (&'static str, &'static str, String);

/// Gauges of removed providers and webhooks are reset to 0 so that their alerts resolve.
fn record_providers_and_webhooks(cluster: &Cluster, reported: &Mutex<BTreeMap<Series, u64>>) {
    let mut reported = reported.lock();
    reported.values_mut().for_each(|value| *value = 0);
    let now = cluster.now();
    let state = cluster.view().read();
    for entry in state.providers() {
        let series = (
            names::PROVIDER_FAILING,
            "provider",
            entry.provider.name.clone(),
        );
        reported.insert(series, entry.attempts.is_failing.into());
        counter!(names::PROVIDER_TOKENS_TOTAL, "provider" => entry.provider.name.clone(), "result" => "failed").increment(0);
    }
    for webhook in state.webhooks().filter(|webhook| !webhook.is_disabled) {
        let backlog = state.backlog(webhook);
        let attempts = &webhook.attempts;
        for (name, value) in [
            (names::WEBHOOK_BACKLOG, backlog.messages),
            (
                names::WEBHOOK_BACKLOG_AGE_SECONDS,
                backlog.since.map_or(0, |at| now.ms_since(at) / 1000),
            ),
            (names::WEBHOOK_PAUSED, webhook.pause.is_some().into()),
            (
                names::WEBHOOK_LAST_SUCCESS_TIMESTAMP_SECONDS,
                attempts.succeeded_at.map_or(0, Timestamp::unix_seconds),
            ),
            (
                names::WEBHOOK_LAST_ERROR_TIMESTAMP_SECONDS,
                attempts
                    .last_failure
                    .as_ref()
                    .map_or(0, |(at, _)| at.unix_seconds()),
            ),
        ] {
            reported.insert((name, "webhook", webhook.name.clone()), value);
        }
    }
    for ((name, label, label_value), value) in &*reported {
        gauge!(*name, *label => label_value.clone()).set(float(*value));
    }
}

fn record_cluster_metrics(cluster: &Cluster) {
    let node = cluster.node_status();
    for (role, name) in [
        (Role::Leader, "leader"),
        (Role::Follower, "follower"),
        (Role::Candidate, "candidate"),
        (Role::Learner, "learner"),
    ] {
        gauge!(names::RAFT_ROLE, "role" => name).set(flag(node.role == role));
    }
    gauge!(names::RAFT_TERM).set(float(cluster.term()));
    gauge!(names::RAFT_LAST_LOG_INDEX).set(float(node.last_log_index.unwrap_or(0)));
    gauge!(names::RAFT_COMMITTED_INDEX).set(float(node.committed_index.unwrap_or(0)));
    gauge!(names::RAFT_APPLIED_INDEX).set(float(node.applied_index.unwrap_or(0)));
    gauge!(names::RAFT_SNAPSHOT_INDEX).set(float(node.snapshot_index.unwrap_or(0)));
    gauge!(names::RAFT_PURGED_INDEX).set(float(node.purged_index.unwrap_or(0)));
    let (voters, tolerance) = cluster.voter_counts();
    gauge!(names::RAFT_VOTERS).set(float(voters as u64));
    gauge!(names::RAFT_FAILURE_TOLERANCE)
        .set(tolerance.map_or(f64::NAN, |voters| float(voters as u64)));
    gauge!(names::RAFT_FRESH).set(flag(node.freshness.fresh));
    let staleness_ms = node.freshness.staleness_ms;
    gauge!(names::RAFT_STALENESS_SECONDS).set(if staleness_ms == u64::MAX {
        f64::INFINITY
    } else {
        float(staleness_ms) / 1000.0
    });
    #[allow(
        clippy::cast_precision_loss,
        reason = "clock offsets are small enough to be exact as f64"
    )]
    let offset = cluster.clock_offset_ms() as f64 / 1000.0;
    gauge!(names::RAFT_CLOCK_OFFSET_SECONDS).set(offset);
    gauge!(names::RAFT_CLOCK_STEPPED).set(flag(cluster.clock_rejection().is_some()));
    counter!(names::RAFT_LEADER_CHANGES_TOTAL).absolute(cluster.leader_changes());
    let now = cluster.now();
    let archive = cluster.with_readiness(|readiness| readiness.archive.clone());
    let lag_ms = archive
        .as_ref()
        .map_or(0, |status| now.ms_since(status.complete_until));
    gauge!(names::BACKUP_LAG_SECONDS).set(float(lag_ms) / 1000.0);
    gauge!(names::BACKUP_GAP).set(flag(archive.is_some_and(|status| status.has_gap)));
    let old_cluster = cluster.other_cluster().map(|other| other.old);
    for (old, label) in [
        (OldCluster::This, "this"),
        (OldCluster::Other, "other"),
        (OldCluster::Unknown, "unknown"),
    ] {
        gauge!(names::OTHER_CLUSTER_SEEN, "old" => label).set(flag(old_cluster == Some(old)));
    }
    let state = cluster.view().read();
    for capacity in state.capacity(now) {
        gauge!(names::CAPACITY_USED_RATIO, "limit" => capacity.resource.limit_name())
            .set(float(capacity.used) / float(capacity.max));
    }
    let is_almost_full = state.login_capacity_if_low(now).is_some();
    gauge!(names::SESSIONS_ALMOST_FULL).set(flag(is_almost_full));
    gauge!(names::SESSIONS_ACTIVE).set(float(state.active_session_count()));
    gauge!(names::SESSIONS_VISITORS).set(float(state.anonymous_session_count()));
    gauge!(names::SESSION_DATA_BYTES).set(float(state.data_bytes()));
    gauge!(names::KEYED_WRITES).set(float(state.idempotent_write_count()));
    gauge!(names::SESSIONS_TOMBSTONES).set(float(state.tombstone_count()));
    let ca_expiry = state
        .ca_ring()
        .map(|ca_ring| ca_ring.signing.expires_at.unix_seconds());
    gauge!(names::CA_EXPIRATION_TIMESTAMP_SECONDS).set(ca_expiry.map_or(f64::INFINITY, float));
    record_key_metrics(state.keyring(), now);
}

fn record_key_metrics(keyring: &Keyring, now: Timestamp) {
    let states = ["next", "signing", "verifying", "retired", "withdrawn"];
    for name in states {
        gauge!(names::KEYS, "state" => name).set(float(
            keyring
                .keys
                .iter()
                .filter(|key| key.state.name() == name)
                .count() as u64,
        ));
    }
    if let Some(signs_from) = keyring.signing().and_then(|signer| signer.signs_from) {
        #[allow(
            clippy::cast_precision_loss,
            reason = "key ages are small enough to be exact as f64"
        )]
        gauge!(names::KEYS_SIGNER_AGE_SECONDS).set(now.ms_since(signs_from) as f64 / 1000.0);
    }
}

fn record_store_metrics(disk: &Health) {
    let stats = disk.stats();
    gauge!(names::STORE_FREE_BYTES).set(float(disk.free_space()));
    gauge!(names::STORE_FULL_IN_SECONDS).set(float(Stats::get(&stats.seconds_until_full)));
    gauge!(names::STORE_ROWS_BYTES).set(float(Stats::get(&stats.rows_bytes)));
    gauge!(names::STORE_TABLES_BYTES).set(float(Stats::get(&stats.tables_bytes)));
    counter!(names::STORE_SYNCS_TOTAL).absolute(Stats::get(&stats.syncs));
    counter!(names::STORE_SYNCED_ENTRIES_TOTAL).absolute(Stats::get(&stats.synced_entries));
    counter!(names::STORE_SYNCED_BYTES_TOTAL).absolute(Stats::get(&stats.synced_bytes));
    counter!(names::STORE_TABLE_BATCHES_TOTAL).absolute(Stats::get(&stats.table_batches));
    counter!(names::STORE_TABLE_ROWS_TOTAL).absolute(Stats::get(&stats.table_rows));
}
