//! Defines all checks and the structure of a finding. docs/reference/findings.md lists the same
//! checks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The severity of a finding.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "FindingLevel")]
pub enum Level {
    /// Something is not working.
    Failure,
    /// Logins still work, but an operator should take action.
    Warning,
    /// No action is needed.
    Ok,
}

/// The result of a diagnostic check. Text in backticks is a command or a name. Timestamps use RFC
/// 3339.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The name of the check. Names are stable, but the messages may change between releases.
    pub name: String,
    /// The severity.
    pub level: Level,
    /// A short label for use in a page header.
    pub summary: String,
    /// The condition that was detected.
    pub title: String,
    /// The effect on users.
    pub effect: String,
    /// The steps to fix the problem.
    pub remedy: Vec<String>,
}

impl Finding {
    /// The remedy step added when quorum depends on every remaining voter. The CLI matches this
    /// text across releases, so it must not change.
    pub const NO_RESTART: &str = "Don't restart any other node in the meantime.";

    /// Whether the finding reports that restarting a voter would cost the cluster its quorum.
    #[must_use]
    pub fn forbids_restart(&self) -> bool {
        self.remedy.iter().any(|step| step == Self::NO_RESTART)
    }

    /// Adds a step to the remedy.
    #[must_use]
    pub fn step(mut self, step: impl Into<String>) -> Self {
        self.remedy.push(step.into());
        self
    }

    pub(super) fn steps(mut self, steps: impl IntoIterator<Item = String>) -> Self {
        self.remedy.extend(steps);
        self
    }

    pub(super) fn with_summary(mut self, summary: impl Into<String>) -> Self {
        self.summary = summary.into();
        self
    }
}

macro_rules! checks {
    ($( $variant:ident $name:literal $level:ident; )+) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Check {
            $( #[doc = $name] $variant ),+
        }

        impl Check {
            pub const ALL: &[Self] = &[$( Self::$variant ),+];

            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $( Self::$variant => $name ),+ }
            }

            #[must_use]
            pub fn level(self) -> Level {
                match self { $( Self::$variant => Level::$level ),+ }
            }
        }
    };
}

checks! {
    // Cluster health.
    Healthy "healthy" Ok;
    OtherClusterRuns "other_cluster_runs" Failure;
    NotFormed "not_formed" Failure;
    NoMajority "no_majority" Failure;
    NoLeader "no_leader" Failure;
    NodeNotReady "node_not_ready" Failure;
    AllDisksFull "all_disks_full" Failure;
    SessionsFull "sessions_full" Failure;
    CertificateMissing "certificate_missing" Failure;
    CertificateExpired "certificate_expired" Failure;
    CertificateNotYetValid "certificate_not_yet_valid" Failure;
    NodeDown "node_down" Warning;
    NodeBehind "node_behind" Warning;
    NodeStopping "node_stopping" Warning;
    NodeNotReached "node_not_reached" Warning;
    DiskFull "disk_full" Warning;
    DiskFilling "disk_filling" Warning;
    SessionsAlmostFull "sessions_almost_full" Warning;
    ClockWrong "clock_wrong" Warning;
    CertificateExpires "certificate_expires" Warning;
    BackupFailed "backup_failed" Warning;
    BackupLate "backup_late" Warning;
    BackupLags "backup_lags" Warning;
    BackupGap "backup_gap" Warning;
    BackupOfOtherCluster "backup_of_other_cluster" Warning;
    TasksDisabled "tasks_disabled" Warning;
    UpgradeUnfinished "upgrade_unfinished" Warning;
    LeaderChangeTooSlow "leader_change_too_slow" Warning;
    ApplicationRefused "application_refused" Warning;
    SessionsCopied "sessions_copied" Warning;
    ProviderFailing "provider_failing" Warning;
    ProviderUntried "provider_untried" Warning;
    ProviderAtOneNode "provider_at_one_node" Warning;
    LoginsUnlinked "logins_unlinked" Warning;
    LoginsMissing "logins_missing" Warning;
    SignalsStopped "signals_stopped" Warning;
    HandshakesFailing "handshakes_failing" Warning;
    WebhookFailing "webhook_failing" Warning;
    // Production readiness.
    FewVoters "few_voters" Warning;
    IssuerAtOneNode "issuer_at_one_node" Warning;
    ServiceMissing "service_missing" Warning;
    BackupMade "backup_made" Ok;
    BackupMissing "backup_missing" Warning;
    BackupEndsSessions "backup_ends_sessions" Warning;
    BackupOnOwnDisk "backup_on_own_disk" Warning;
    BackupOnOneNode "backup_on_one_node" Warning;
    MemoryShort "memory_short" Warning;
    RootKeyInData "root_key_in_data" Warning;
    ProductionReady "production_ready" Ok;
    UsersSeen "users_seen" Ok;
    UsersNotSeen "users_not_seen" Warning;
    StoredSessionsDoubtful "stored_sessions_doubtful" Warning;
    LogoutSafe "logout_safe" Ok;
    LogoutUnsafe "logout_unsafe" Warning;
    LoginReturned "login_returned" Warning;
    LoginsArePlain "logins_are_plain" Warning;
    ValuesWillEnd "values_will_end" Warning;
    FieldUnmatched "field_unmatched" Warning;
    IdTokenUnlinked "id_token_unlinked" Warning;
    ProviderLogouts "provider_logouts" Ok;
    // Local checks run by `curfew doctor`.
    SettingWrong "setting_wrong" Failure;
    SettingDoubtful "setting_doubtful" Warning;
    AddressWorks "address_works" Ok;
    AddressFails "address_fails" Warning;
    NoAddressWorks "no_address_works" Failure;
    MasterUnreachable "master_unreachable" Failure;
    SchemeWrong "scheme_wrong" Failure;
    ClustersDiffer "clusters_differ" Failure;
    NotCurfew "not_curfew" Failure;
    CertificateUntrusted "certificate_untrusted" Failure;
    CertificateNameWrong "certificate_name_wrong" Failure;
    NotChecked "not_checked" Warning;
    KeyWorks "key_works" Ok;
    KeyRefused "key_refused" Failure;
    KeyUnfit "key_unfit" Failure;
    KeyLacksScope "key_lacks_scope" Warning;
    KeyTooWide "key_too_wide" Warning;
    KeyExpires "key_expires" Warning;
    JwtsFit "jwts_fit" Ok;
    AudienceWrong "audience_wrong" Failure;
    IssuerWrong "issuer_wrong" Failure;
    ClockAgrees "clock_agrees" Ok;
    ClockDiffers "clock_differs" Warning;
    FailoverConfigured "failover_configured" Ok;
    NodesMissing "nodes_missing" Warning;
    NoSentinels "no_sentinels" Warning;
}

impl Check {
    /// Creates a finding with no remedy steps.
    #[must_use]
    pub fn finding(self, title: impl Into<String>, effect: impl Into<String>) -> Finding {
        let title = title.into();
        Finding {
            name: self.name().to_owned(),
            level: self.level(),
            summary: title.clone(),
            title,
            effect: effect.into(),
            remedy: Vec::new(),
        }
    }
}
