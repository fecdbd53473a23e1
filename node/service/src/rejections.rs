//! Counts the commands that this node rejects, per application. Many applications hide these
//! errors, so the operator needs to see them here.
//!
//! `findings/src/rejections.rs` turns the counts into findings.

use curfew_consensus::raft::Cluster;
use curfew_model::domain::{LogIndex, RejectedCommands, RejectionKind};
use curfew_state::State;
use curfew_telemetry::names;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// How long a rejection is reported after it last occurred.
const RETENTION_MS: u64 = 24 * 3_600_000;
/// Maximum number of entries in a report. The metric is not limited.
const REPORT_ENTRIES_MAX: usize = 200;
/// Maximum number of distinct errors per application and kind. The rest share one entry.
const DISTINCT_ERRORS_MAX: usize = 16;

/// The client name of `curfew doctor`, which triggers rejections on purpose and reports them
/// itself.
pub const DOCTOR_CLIENT_NAME: &str = "curfew-doctor";

/// The rejections by application, kind, and unsupported command or script.
#[derive(Default)]
pub struct RejectionCounts(Mutex<BTreeMap<(String, RejectionKind, String), RejectionEntry>>);

struct RejectionEntry {
    settings: SettingsVersion,
    rejected: RejectedCommands,
}

/// The versions of the policy and the application's field settings. Changing either may fix the
/// cause of a rejection.
type SettingsVersion = (u64, LogIndex);

fn settings_version(state: &State, application: &str) -> SettingsVersion {
    let policy = state.active_policy().version;
    (policy, state.fields_version(application))
}

impl RejectionCounts {
    /// Counts a rejection and logs the first of its kind. `error` must not contain keys or values.
    pub fn record(&self, cluster: &Cluster, application: &str, kind: RejectionKind, error: &str) {
        metrics::counter!(names::REDIS_REFUSALS_TOTAL, "application" => application.to_owned(), "kind" => kind.name())
            .increment(1);
        if self.record_for_findings(cluster, application, kind, error) {
            tracing::warn!(
                application,
                kind = kind.name(),
                error,
                "an application's Redis command was rejected"
            );
        }
    }

    /// Stores a rejection for the findings report. Returns whether it is the first of its kind.
    pub(crate) fn record_for_findings(
        &self,
        cluster: &Cluster,
        application: &str,
        kind: RejectionKind,
        error: &str,
    ) -> bool {
        let now = cluster.now();
        let settings = settings_version(&cluster.view().read(), application);
        let mut entries = self.0.lock();
        let shared_key = (application.to_owned(), kind, String::new());
        let distinct_key = (application.to_owned(), kind, error.to_owned());
        let siblings = entries
            .range(&shared_key..)
            .take_while(|(key, _)| key.0 == application && key.1 == kind);
        let has_space =
            siblings.count() < DISTINCT_ERRORS_MAX || entries.contains_key(&distinct_key);
        let key = if kind.is_unsupported() && has_space {
            distinct_key
        } else {
            shared_key
        };
        let previous = entries.get(&key).filter(|entry| {
            entry.settings == settings && now.ms_since(entry.rejected.last_at) < RETENTION_MS
        });
        let is_first = previous.is_none();
        let rejected = RejectedCommands {
            application: application.to_owned(),
            kind,
            count: previous.map_or(0, |entry| entry.rejected.count) + 1,
            last_at: now,
            last_error: error.to_owned(),
        };
        entries.insert(key, RejectionEntry { settings, rejected });
        is_first
    }

    /// Returns the last 24 hours of rejections, except those whose settings have since changed.
    pub fn recent(&self, cluster: &Cluster) -> Vec<RejectedCommands> {
        let now = cluster.now();
        let state = cluster.view().read();
        let mut entries = self.0.lock();
        entries.retain(|(application, ..), entry| {
            entry.settings == settings_version(&state, application)
                && now.ms_since(entry.rejected.last_at) < RETENTION_MS
        });
        let reported = entries.values().take(REPORT_ENTRIES_MAX);
        reported.map(|entry| entry.rejected.clone()).collect()
    }
}
