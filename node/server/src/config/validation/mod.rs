//! Validates value ranges and constraints between settings.

mod addresses;

use super::Config;
use super::error::SettingProblem;
use super::limits::AUDIENCE_MAX_BYTES;
use curfew_backup::bucket::{S3Address, is_s3};
use curfew_model::domain::check_issuer;
use curfew_platform::open_files::WORKERS_MAX;
use curfew_service::configuration::LimitName;
use std::ops::RangeInclusive;

/// Returns all problems in `config`. `key_source` describes where a key was set.
pub(super) fn validate(
    config: &Config,
    key_source: &dyn Fn(&str) -> String,
) -> Vec<SettingProblem> {
    let mut validator = Validator {
        key_source,
        problems: Vec::new(),
    };
    validator.check_node(config);
    validator.check_listeners(config);
    validator.check_peer_addresses(config);
    validator.check_members(config);
    validator.check_join(config);
    validator.check_issuer_and_audience(config);
    validator.check_timing(config);
    validator.check_policy(config);
    validator.check_components(config);
    validator.problems
}

struct Validator<'a> {
    key_source: &'a dyn Fn(&str) -> String,
    problems: Vec<SettingProblem>,
}

const MIB: u64 = 1024 * 1024;
const GIB: u64 = 1024 * MIB;

impl Validator<'_> {
    fn reject(&mut self, key: &str, message: impl Into<String>) {
        self.problems.push(SettingProblem {
            key: key.to_owned(),
            source: (self.key_source)(key),
            message: message.into(),
        });
    }

    fn check_range(&mut self, key: &str, value: u64, allowed: RangeInclusive<u64>) {
        if !allowed.contains(&value) {
            self.reject(
                key,
                format!(
                    "must be {} to {}, not {value}",
                    allowed.start(),
                    allowed.end()
                ),
            );
        }
    }

    fn check_node(&mut self, config: &Config) {
        self.check_range("node.id", config.node.id, 1..=u64::from(u32::MAX));
        self.check_range(
            "node.shutdown_delay_seconds",
            config.node.shutdown_delay_seconds,
            0..=300,
        );
        if let Some(bytes) = config.node.memory_bytes {
            self.check_range("node.memory_bytes", bytes, 16 << 20..=1 << 50);
        }
        for (key, name, max) in [
            ("node.zone", &config.node.zone, 63),
            ("node.host", &config.node.host, 253),
        ] {
            let name = name.as_deref().unwrap_or_default();
            if name.len() > max || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
                self.reject(
                    key,
                    format!("must have at most {max} ASCII characters and no spaces"),
                );
            }
        }
        if config.node.data_dir.as_os_str().is_empty() {
            self.reject("node.data_dir", "must specify a directory");
        }
    }

    fn check_issuer_and_audience(&mut self, config: &Config) {
        let is_valid_audience = |text: &str| {
            !text.is_empty()
                && text.len() <= AUDIENCE_MAX_BYTES
                && text.bytes().all(|b| b.is_ascii_graphic())
        };
        if let Err(error) = check_issuer(&config.initial_issuer()) {
            self.reject("cluster.issuer", error.to_string());
        }
        let audience = config.cluster.initial_default_audience();
        if !is_valid_audience(audience) {
            self.reject(
                "cluster.default_audience",
                format!(
                    "must be 1 to {AUDIENCE_MAX_BYTES} visible ASCII characters, not {audience:?}"
                ),
            );
        }
    }

    fn check_timing(&mut self, config: &Config) {
        let raft = &config.raft;
        self.check_range("raft.heartbeat_ms", raft.heartbeat_ms, 10..=5_000);
        self.check_range(
            "raft.refresh_interval_ms",
            raft.refresh_interval_ms,
            10..=10_000,
        );
        self.check_range(
            "raft.election_min_ms",
            raft.election_min_ms,
            raft.heartbeat_ms.saturating_mul(2)..=60_000,
        );
        self.check_range(
            "raft.election_max_ms",
            raft.election_max_ms,
            raft.election_min_ms.saturating_add(1)..=120_000,
        );
        self.check_range("raft.leader_priority", raft.leader_priority, 0..=100);
        self.check_range("feed.heartbeat_ms", config.feed.heartbeat_ms, 50..=10_000);
    }

    /// The rules live in `curfew-model` because the admin API also validates policies.
    fn check_policy(&mut self, config: &Config) {
        for violation in config
            .policy
            .policy()
            .violations(Some(config.policy.preset()), &config.node_timing())
        {
            self.reject(&format!("policy.{}", violation.setting), violation.message);
        }
        if config.policy.policy().sessions_per_user.is_none()
            && config.policy.0.sessions_per_user_mode == Some(LimitName::Reject)
        {
            self.reject(
                "policy.sessions_per_user_mode",
                "has no effect without policy.sessions_per_user_max: set both, or remove this one",
            );
        }
    }

    fn check_components(&mut self, config: &Config) {
        let Config {
            raft,
            feed,
            actors,
            store,
            backup,
            log,
            ..
        } = config;
        self.check_range(
            "raft.snapshot_min_entries",
            raft.snapshot_min_entries,
            100..=10_000_000,
        );
        self.check_range(
            "raft.snapshot_state_share_percent",
            raft.snapshot_state_share_percent,
            0..=1_000,
        );
        self.check_range(
            "raft.purge_keep_entries",
            raft.purge_keep_entries,
            0..=10_000_000,
        );
        self.check_range(
            "feed.subscriber_queue_max",
            feed.subscriber_queue_max,
            16..=65_536,
        );
        self.check_range("feed.subscribers_max", feed.subscribers_max, 1..=1_000_000);
        self.check_range(
            "feed.streams_per_key_max",
            feed.streams_per_key_max,
            1..=1_000_000,
        );
        self.check_range("actors.workers", actors.workers, 1..=WORKERS_MAX);
        self.check_range("actors.live_max", actors.live_max, 1..=10_000_000);
        self.check_range(
            "actors.dormant_after_seconds",
            actors.dormant_after_seconds,
            1..=86_400,
        );
        self.check_range("actors.mailbox_max", actors.mailbox_max, 16..=65_536);
        self.check_range(
            "store.log_cache_bytes",
            store.log_cache_bytes,
            MIB..=64 * GIB,
        );
        self.check_range(
            "store.tables_cache_bytes",
            store.tables_cache_bytes,
            MIB..=64 * GIB,
        );
        self.check_range("store.ballast_bytes", store.ballast_bytes, 0..=GIB);
        self.check_range(
            "store.free_space_floor_bytes",
            store.free_space_floor_bytes,
            MIB..=64 * GIB,
        );
        self.check_range(
            "store.log_tail_entries",
            store.log_tail_entries,
            1_000..=10_000_000,
        );
        self.check_range("store.snapshots_kept", store.snapshots_kept, 1..=16);
        self.check_range("backup.keep", backup.keep, 1..=10_000);
        if let Some(directory) = backup
            .directory
            .as_deref()
            .filter(|directory| is_s3(directory))
            && let Err(error) = directory.to_str().unwrap_or_default().parse::<S3Address>()
        {
            self.reject("backup.directory", error.to_string());
        }
        if !(60..=366 * 86_400).contains(&backup.every.seconds()) {
            self.reject(
                "backup.every",
                format!("must be 1m to 366d, not {}", backup.every),
            );
        }
        if let Err(message) = curfew_telemetry::validate_log_level(&log.level) {
            self.reject("log.level", message);
        }
    }
}

#[cfg(test)]
mod tests;
