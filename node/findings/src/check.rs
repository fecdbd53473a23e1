//! Defines all checks and the structure of a finding. docs/reference/findings.md is generated from
//! the doc comments of the checks, so their links are relative to that page.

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
    pub fn forbids_restart(&self) -> bool {
        self.remedy.iter().any(|step| step == Self::NO_RESTART)
    }

    /// Adds a step to the remedy.
    #[must_use]
    pub fn step(mut self, step: impl Into<String>) -> Self {
        self.remedy.push(step.into());
        self
    }

    pub fn steps(mut self, steps: impl IntoIterator<Item = String>) -> Self {
        self.remedy.extend(steps);
        self
    }

    pub(super) fn with_summary(mut self, summary: impl Into<String>) -> Self {
        self.summary = summary.into();
        self
    }
}

macro_rules! checks {
    ($( $(#[doc = $intro:literal])* $group:literal {
        $( $(#[doc = $doc:literal])+ $variant:ident $name:literal $level:ident; )+
    } )+) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Check {
            $($( #[doc = $name] $variant, )+)+
        }

        impl Check {
            pub const ALL: &[Self] = &[$($( Self::$variant, )+)+];

            /// The title, introduction, and checks of each group.
            pub const GROUPS: &[(&str, &str, &[Self])] =
                &[$( ($group, concat!($($intro),*), &[$( Self::$variant ),+]) ),+];

            /// Describes when the finding is reported.
            pub fn condition(self) -> &'static str {
                match self { $($( Self::$variant => concat!($($doc),+), )+)+ }
            }

            pub fn name(self) -> &'static str {
                match self { $($( Self::$variant => $name, )+)+ }
            }

            pub fn level(self) -> Level {
                match self { $($( Self::$variant => Level::$level, )+)+ }
            }
        }
    };
}

checks! {
    "Availability and node health" {
        /// No other cluster finding applies.
        Healthy "healthy" Ok;
        /// This node's cluster has been replaced, or a member has detected a second cluster with
        /// the same cluster secret within the last 15 seconds. See [Two clusters are
        /// running](../run/disaster-recovery.md#two-clusters-are-running).
        OtherClusterRuns "other_cluster_runs" Failure;
        /// The node doesn't belong to a cluster yet.
        NotFormed "not_formed" Failure;
        /// The node can't reach a quorum (a majority of the voters). If those machines are
        /// permanently lost, the finding recommends `curfew restore` and reports whether the backup
        /// is known to be up to date. `curfew recover quorum` is the last resort.
        NoMajority "no_majority" Failure;
        /// The node can reach a quorum, but not a leader.
        NoLeader "no_leader" Failure;
        /// A member doesn't have the signing keys, [disagrees with other nodes about the
        /// state](../run/troubleshooting.md#nodes-disagree-about-the-state), or can't determine the
        /// time.
        NodeNotReady "node_not_ready" Failure;
        /// Every reachable voter has a full disk.
        AllDisksFull "all_disks_full" Failure;
        /// The cluster has reached [`sessions_max`](policy.md#sessions) and has no room for new
        /// logins.
        SessionsFull "sessions_full" Failure;
        /// A member is up to date but hasn't received a certificate from the cluster's CA yet.
        CertificateMissing "certificate_missing" Failure;
        /// A listener's certificate or the cluster's CA has expired.
        CertificateExpired "certificate_expired" Failure;
        /// A listener's certificate isn't valid yet.
        CertificateNotYetValid "certificate_not_yet_valid" Failure;
        /// A member isn't responding to the leader. Spares are reported only while they are needed.
        NodeDown "node_down" Warning;
        /// The cluster has fewer voters than the policy's `voters`.
        VotersMissing "voters_missing" Warning;
        /// A member is stale, which means that it may have missed a revocation. If it [can't catch
        /// up](../run/troubleshooting.md#a-node-does-not-catch-up), the finding gives the cause.
        NodeBehind "node_behind" Warning;
        /// A member is shutting down.
        NodeStopping "node_stopping" Warning;
        /// A member can't communicate with another node, or the member isn't reachable at its own
        /// address. The member's `peers` or `address` readiness condition is failing.
        NodeNotReached "node_not_reached" Warning;
        /// A [copy of a running node](../run/disaster-recovery.md#a-machine-was-cloned) tried to
        /// connect within the last 10 minutes.
        CopyRefused "copy_refused" Warning;
        /// A member's disk is full.
        DiskFull "disk_full" Warning;
        /// A member's disk is [filling up](../run/troubleshooting.md#the-disk-is-filling). The
        /// finding estimates when it will be full.
        DiskFilling "disk_filling" Warning;
        /// At least 80% of a [capacity limit](policy.md#capacity) is in use. The finding names the
        /// largest consumer, and becomes a failure at 99%.
        CapacityLow "capacity_low" Warning;
        /// Less than 10% of `sessions_max` remains available for logins.
        SessionsAlmostFull "sessions_almost_full" Warning;
        /// A member is ignoring its wall clock, or its wall clock is behind cluster time.
        ClockWrong "clock_wrong" Warning;
        /// A certificate expires in less than 14 days and has less than a quarter of its lifetime
        /// remaining, or the cluster's CA expires in less than 180 days.
        CertificateExpires "certificate_expires" Warning;
    }
    "Backups and maintenance" {
        /// A member's most recent scheduled backup or archive update failed.
        BackupFailed "backup_failed" Warning;
        /// Backups are scheduled, but the age of the latest backup exceeds both 25 hours and 105%
        /// of the backup interval.
        BackupLate "backup_late" Warning;
        /// A member is up to date, but [the archive](../run/backup.md#monitor-backups) in its
        /// backup destination is more than 15 seconds behind.
        BackupLags "backup_lags" Warning;
        /// Files are missing or damaged in the archive in a member's backup destination.
        BackupGap "backup_gap" Warning;
        /// A member's backup destination contains the backups of another cluster, and this cluster
        /// wasn't restored from them.
        BackupOfOtherCluster "backup_of_other_cluster" Warning;
        /// A member has [`node.disabled_tasks`](tasks.md) set.
        TasksDisabled "tasks_disabled" Warning;
        /// A member is still running an earlier release.
        UpgradeUnfinished "upgrade_unfinished" Warning;
        /// Because of the [network latency between this node and the voters](../run/regions.md), a
        /// leader failover may take longer than `max_staleness`.
        LeaderChangeTooSlow "leader_change_too_slow" Warning;
    }
    /// In this table, a session is *linked* if Curfew has associated it with a login at an
    /// [identity provider](../use/providers.md). A *signal* is a Shared Signals event sent by a
    /// provider.
    "Integrations" {
        /// Curfew [rejected a Redis command](redis.md#errors) from an application because of an
        /// unsupported command or script, a size limit, a quota, or a missing permission. This
        /// finding also appears when `--new-key-at-login` has caused Curfew to drop three saves
        /// under the same session key, when a request leaves its ended session locked, and when a
        /// client sends commands without a password.
        ApplicationRefused "application_refused" Warning;
        /// The most recent result recorded for a provider is an error. This finding also appears if
        /// a node has rejected either a signed signal or a logout token that refers to a linked
        /// session. In that case, it clears when Curfew accepts a token of the same kind.
        ProviderFailing "provider_failing" Warning;
        /// Users have logged in through a provider, but Curfew hasn't received a logout from it
        /// yet. If the provider advertises back-channel logout, only a logout token clears this
        /// finding. Otherwise, a signal can clear it too.
        ProviderUntried "provider_untried" Warning;
        /// A provider's logout URL points to a single node.
        ProviderAtOneNode "provider_at_one_node" Warning;
        /// The provider's application has at least one unlinked login among the 1,000 newest
        /// sessions. That alone isn't a problem, because the application may also offer password
        /// logins. The finding therefore appears in only two cases: when the provider's last logout
        /// revoked nothing, and when the provider has no linked sessions and hasn't sent a logout
        /// yet.
        LoginsUnlinked "logins_unlinked" Warning;
        /// Logouts are arriving from a provider, but none of them has revoked a session, and Curfew
        /// has no logins for the provider's application. `doctor --env-file` also reports this if
        /// the application has no sessions in Curfew.
        LoginsMissing "logins_missing" Warning;
        /// A provider has paused or disabled its Shared Signals stream.
        SignalsStopped "signals_stopped" Warning;
        /// A TLS handshake failed on the `api` listener within the last day, and at least one
        /// provider hasn't reached the cluster since then.
        HandshakesFailing "handshakes_failing" Warning;
        /// A [webhook](../use/webhooks.md) is paused, or its most recent delivery attempt failed.
        WebhookFailing "webhook_failing" Warning;
    }
    /// To see the findings about services, memory, the root API key, and backup destinations,
    /// either use an API key with the `admin:read` scope or run `curfew doctor` on a node's
    /// machine.
    "Production readiness" {
        /// The cluster has fewer than three voters.
        FewVoters "few_voters" Warning;
        /// The cluster would lose its quorum if one [zone or host](../run/cluster.md#zones) failed.
        ZoneHasMajority "zone_has_majority" Warning;
        /// The policy sets `voters`, but a member that lost its data would form a new cluster or
        /// couldn't [join by itself](../run/cluster.md#replace-machines-automatically).
        CannotRejoin "cannot_rejoin" Warning;
        /// Within the last day, a plain JWT library or an introspection client used one node's own
        /// address instead of [a load
        /// balancer](../use/verifiers.md#put-a-load-balancer-in-front-of-the-issuer). Restarting
        /// that node also clears the finding.
        IssuerAtOneNode "issuer_at_one_node" Warning;
        /// A member isn't running under a recognized process supervisor that would restart it, and
        /// `node.supervised` isn't set.
        ServiceMissing "service_missing" Warning;
        /// A recent backup exists.
        BackupMade "backup_made" Ok;
        /// The cluster has neither a recent backup nor a backup schedule.
        BackupMissing "backup_missing" Warning;
        /// The cluster has backups, but no member archives changes, so a restore would revoke all
        /// sessions.
        BackupEndsSessions "backup_ends_sessions" Warning;
        /// Every member that archives changes writes its backups to the same file system as its
        /// data directory.
        BackupOnOwnDisk "backup_on_own_disk" Warning;
        /// The cluster has several members, but only one of them keeps its archive and its data
        /// directory on separate file systems.
        BackupOnOneNode "backup_on_one_node" Warning;
        /// A member has too little [memory](../run/hardware.md#memory) for the data that the cluster
        /// already holds.
        MemoryShort "memory_short" Warning;
        /// A member's `[policy]` section or `cluster.issuer` differs from the cluster's policy.
        /// These settings apply only when a cluster forms.
        SettingIgnored "setting_ignored" Warning;
        /// A member's data directory contains `root.key`.
        RootKeyInData "root_key_in_data" Warning;
        /// Every member responds, a recent backup exists, and the report contains no warning or
        /// failure, including `not_checked`.
        ProductionReady "production_ready" Ok;
    }
    /// These findings apply to applications that use the Redis-compatible endpoint.
    "Stored sessions" {
        /// Curfew has identified a user in the application's stored sessions within the last week,
        /// or the application uses only the HTTP API.
        UsersSeen "users_seen" Ok;
        /// None of the application's stored sessions contains a user that Curfew can identify, its
        /// user IDs look encrypted, or the user in `curfew doctor --user` has no session.
        UsersNotSeen "users_not_seen" Warning;
        /// Some session values are unreadable, or the policy has capped some TTLs.
        StoredSessionsDoubtful "stored_sessions_doubtful" Warning;
        /// Curfew has seen the application end a login, as a logout or a change of session ID does,
        /// and blocks evident [late saves](../use/redis.md#late-saves). The finding also counts dropped
        /// saves.
        LogoutSafe "logout_safe" Ok;
        /// The application's quarantine is turned off, or a recent login was restored from a
        /// remember-me cookie.
        LogoutUnsafe "logout_unsafe" Warning;
        /// A new login was saved under the key of a revoked session that belonged to the same user,
        /// or was restored from a remember-me cookie after a revocation. The finding remains for a
        /// day or until the application's settings change, and for as long as that login is active.
        LoginReturned "login_returned" Warning;
        /// Within the last day, Curfew couldn't tell whether a new PHP session ID was a new login,
        /// so that session's [maximum age](../concepts/sessions.md#maximum-age) may be wrong.
        MaxAgeUncertain "max_age_uncertain" Warning;
        /// At least one of the first 10,000 non-session keys contains a login in the session format
        /// of a known web framework.
        LoginsArePlain "logins_are_plain" Warning;
        /// One of the application's configured field paths matches nothing in a sample of 10,000
        /// sessions. Paths aren't checked while every user is logged out.
        FieldUnmatched "field_unmatched" Warning;
        /// In a sample of 1,000 stored sessions that aren't linked to a provider, at least one
        /// contains an ID token. ID tokens from Google, Apple, and Microsoft Entra are ignored.
        IdTokenUnlinked "id_token_unlinked" Warning;
        /// Shows when an identity provider's last logout arrived, and when a logout last revoked a
        /// session.
        ProviderLogouts "provider_logouts" Ok;
    }
    "Settings and connectivity" {
        /// An environment variable is missing or malformed, or it conflicts with another variable
        /// or with what the Sentinels report.
        SettingWrong "setting_wrong" Failure;
        /// The environment file has a byte-order mark, or `CURFEW_API_KEY` isn't set although a
        /// Sentinel client may need it.
        SettingDoubtful "setting_doubtful" Warning;
        /// A listener responds, and its certificate is accepted.
        AddressWorks "address_works" Ok;
        /// A listener is unreachable, or its node isn't ready. This finding also appears if the
        /// [issuer URL](../run/upgrade.md#change-the-issuer) is unreachable, for example after a
        /// restore at a new address. The default issuer is only a placeholder, so it isn't tested.
        /// Any other issuer with a loopback address is tested only if the whole cluster runs on
        /// this machine's loopback interface.
        AddressFails "address_fails" Warning;
        /// None of the addresses configured for a protocol leads to a node that is ready.
        NoAddressWorks "no_address_works" Failure;
        /// A Sentinel responds, but it points to a Redis-compatible endpoint that is unreachable.
        MasterUnreachable "master_unreachable" Failure;
        /// A URL's scheme doesn't match the listener's TLS configuration: `http` and `https`, or
        /// `redis` and `rediss`, are mixed up.
        SchemeWrong "scheme_wrong" Failure;
        /// The addresses in `CURFEW_URL` belong to more than one cluster.
        ClustersDiffer "clusters_differ" Failure;
        /// The address belongs to a different server or to the wrong Curfew listener.
        NotCurfew "not_curfew" Failure;
        /// This machine doesn't trust the listener's certificate.
        CertificateUntrusted "certificate_untrusted" Failure;
        /// The listener's certificate was issued for a different host name.
        CertificateNameWrong "certificate_name_wrong" Failure;
        /// Some checks were not run. This happens if no node returned its findings. On a node's
        /// machine, it also happens if you have no API key, your key lacks a required scope, or a
        /// listener's certificate was issued by an unknown CA.
        NotChecked "not_checked" Warning;
    }
    "API keys and JWTs" {
        /// The API key has the scopes that an application needs.
        KeyWorks "key_works" Ok;
        /// The API key is missing, unknown, revoked, or expired.
        KeyRefused "key_refused" Failure;
        /// The API key has none of the application scopes, or it lacks a scope that a Redis client
        /// needs.
        KeyUnfit "key_unfit" Failure;
        /// The API key lacks some of the application scopes.
        KeyLacksScope "key_lacks_scope" Warning;
        /// The API key has an `admin` scope.
        KeyTooWide "key_too_wide" Warning;
        /// The API key expires in less than 14 days. With `admin:read`, all API keys are checked.
        KeyExpires "key_expires" Warning;
        /// The audience and issuer that the application expects match those in its JWTs. This
        /// finding also notes if the issuer is one node's address.
        JwtsFit "jwts_fit" Ok;
        /// The application expects a different audience from the one in its JWTs.
        AudienceWrong "audience_wrong" Failure;
        /// The application expects a different issuer from the one in its JWTs.
        IssuerWrong "issuer_wrong" Failure;
    }
    "Clock and failover" {
        /// This machine's clock is within 5 seconds of cluster time.
        ClockAgrees "clock_agrees" Ok;
        /// This machine's clock differs from cluster time by more than 5 seconds.
        ClockDiffers "clock_differs" Warning;
        /// The application's settings list every node.
        FailoverConfigured "failover_configured" Ok;
        /// A node is missing from `CURFEW_URL` or `REDIS_SENTINELS`.
        NodesMissing "nodes_missing" Warning;
        /// The application connects directly to one node's Redis-compatible endpoint instead of
        /// using Sentinels.
        NoSentinels "no_sentinels" Warning;
    }
}

impl Check {
    /// Creates a finding with no remedy steps.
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
