//! Counts the commands that this node rejects, per application. Many applications hide these
//! errors, so the operator needs to see them here.

use curfew_consensus::raft::Cluster;
use curfew_model::domain::{LogIndex, RefusalKind, RefusedCommands};
use curfew_state::State;
use curfew_telemetry::names;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

const LOG_TARGET: &str = "curfew_api::service::refusals";

/// How long a rejection is reported after it last occurred.
const REPORTED_MS: u64 = 24 * 3_600_000;
/// Maximum number of entries in a report. The metric is not limited.
const REPORTED_MAX: usize = 200;
/// Maximum number of distinct errors per application and kind. The rest share one entry.
const DISTINCT_MAX: usize = 16;

/// The client name of `curfew doctor`, which triggers rejections on purpose and reports them
/// itself.
pub const DOCTOR_CLIENT_NAME: &str = "curfew-doctor";

/// The rejections by application, kind, and unsupported command or script.
#[derive(Default)]
pub struct RefusalCounts(Mutex<BTreeMap<(String, RefusalKind, String), Counted>>);

struct Counted {
    settings: SettingsVersion,
    refused: RefusedCommands,
}

/// The versions of the policy and the application's field settings. Changing either may fix the
/// cause of a rejection.
type SettingsVersion = (u64, LogIndex);

fn settings_version(state: &State, application: &str) -> SettingsVersion {
    let policy = state.policy_in_force().version;
    (policy, state.fields_version(application))
}

impl RefusalCounts {
    /// Counts a rejection and logs the first of its kind. `error` must not contain keys or values.
    pub fn note(&self, cluster: &Cluster, application: &str, kind: RefusalKind, error: &str) {
        metrics::counter!(names::REDIS_REFUSALS_TOTAL, "application" => application.to_owned(), "kind" => kind.name())
            .increment(1);
        if self.remember(cluster, application, kind, error) {
            tracing::warn!(target: LOG_TARGET,
                application,
                kind = kind.name(),
                error,
                "an application's Redis command was rejected"
            );
        }
    }

    /// Stores a rejection for the findings report. Returns whether it is the first of its kind.
    pub(crate) fn remember(
        &self,
        cluster: &Cluster,
        application: &str,
        kind: RefusalKind,
        error: &str,
    ) -> bool {
        let now = cluster.now();
        let settings = settings_version(&cluster.view().read(), application);
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = (application.to_owned(), kind, String::new());
        let distinct = (application.to_owned(), kind, error.to_owned());
        let siblings = all
            .range(&shared..)
            .take_while(|(key, _)| key.0 == application && key.1 == kind);
        let has_space = siblings.count() < DISTINCT_MAX || all.contains_key(&distinct);
        let key = if kind.is_unsupported() && has_space {
            distinct
        } else {
            shared
        };
        let earlier = all
            .get(&key)
            .filter(|it| it.settings == settings && now.ms_since(it.refused.last_at) < REPORTED_MS);
        let is_first = earlier.is_none();
        let refused = RefusedCommands {
            application: application.to_owned(),
            kind,
            count: earlier.map_or(0, |it| it.refused.count) + 1,
            last_at: now,
            last_error: error.to_owned(),
        };
        all.insert(key, Counted { settings, refused });
        is_first
    }

    /// Returns the last 24 hours of rejections, except those whose settings have since changed.
    #[must_use]
    pub fn recent(&self, cluster: &Cluster) -> Vec<RefusedCommands> {
        let now = cluster.now();
        let state = cluster.view().read();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(application, ..), it| {
            it.settings == settings_version(&state, application)
                && now.ms_since(it.refused.last_at) < REPORTED_MS
        });
        let reported = all.values().take(REPORTED_MAX);
        reported.map(|it| it.refused.clone()).collect()
    }
}
