//! Background tasks that propose commands. If a task's command crashes the nodes, an operator can
//! disable the task by name so that the command is not proposed again.

use serde::{Deserialize, Serialize};

macro_rules! tasks {
    ($( $(#[doc = $doc:literal])+ $variant:ident $name:literal [$($command:ident)+], )+) => {
        /// A periodic task that writes to the log.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
        pub enum PeriodicTask {
            $( #[serde(rename = $name)] $variant ),+
        }

        impl PeriodicTask {
            pub const ALL: &[Self] = &[$( Self::$variant ),+];

            /// Each task's name, the commands that it proposes, and the effect of disabling it.
            pub const DESCRIPTIONS: &[(&str, &[&str], &str)] =
                &[$( ($name, &[$( stringify!($command) ),+], concat!($($doc),+)) ),+];

            /// Returns the task's name in the `node.disabled_tasks` setting.
            pub fn name(self) -> &'static str {
                match self { $( Self::$variant => $name ),+ }
            }
        }
    };
}

// Each entry lists the commands that the task proposes. docs/reference/tasks.md is generated from
// the doc comments, which describe what happens while the task is disabled.
tasks! {
    /// Session activity isn't recorded, so **sessions reach their idle timeout even while in use**.
    Touch "touch" [Touch],
    /// The last-used time of API keys isn't recorded.
    RecordApiKeyUsage "note_api_keys" [NoteApiKeys],
    /// Identity provider errors appear only in the node's log.
    RecordProviderStatus "note_providers" [NoteProvider],
    /// **Requests to this node are missing from the audit log.** They are counted in
    /// `curfew_audit_dropped_total`.
    Audit "audit" [Audit],
    /// Expired sessions are still rejected, but their records accumulate and count toward
    /// `sessions_max`.
    Expire "expire" [Expire],
    /// Sessions covered by a bulk revocation are still rejected, but their records accumulate and
    /// count toward `sessions_max`.
    FinalizeEndings "finalize_endings" [FinalizeEndings],
    /// Old session records and revocations accumulate and count toward their limits. A lower
    /// `session_max_age_seconds` applies only to new sessions.
    DeleteExpired "delete_expired" [DeleteExpired],
    /// **If an identity provider logout, or a revocation or change of many sessions, is interrupted,
    /// some of its sessions stay as they were** until it is repeated.
    ContinueLogouts "continue_logouts" [ContinueLogout ContinueOperation],
    /// If you change an application's session fields or key patterns, Curfew applies the change to
    /// an existing Redis key only when that key is next used.
    Reindex "walk" [Reread MoveKeys],
    /// Webhook messages stay queued, for at most four days.
    SendWebhooks "send_webhooks" [NoteDelivery],
    /// The signing key isn't rotated on schedule.
    RotateSigningKeys "rotate_signing_keys" [RotateSigningKey],
    /// Old signing keys aren't retired on schedule.
    RetireSigningKeys "retire_signing_keys" [RetireSigningKeys],
    /// The private parts of old signing keys remain in the replicated state.
    DeletePrivateKeys "delete_private_keys" [RewrapSigningKeys],
    /// After an upgrade, features that require a newer data format remain disabled.
    RaiseLevel "raise_level" [RaiseLevel],
    /// The cluster doesn't start enforcing the `session_bytes_max` limit.
    BoundSessionBytes "bound_session_bytes" [BoundSessionBytes],
    /// The `memory_max_bytes` limit doesn't follow the memory of the voters, so **a node can run
    /// out of memory**.
    RecordMemory "record_memory" [SetMemory],
    /// The cluster doesn't start reserving a share of the audit log for each kind of entry.
    ShareAuditLog "share_audit_log" [ShareAuditLog],
    /// An idle cluster no longer records the time in its log. If you restart the cluster after 30
    /// days without a write, it mistakes the idle period for a [long
    /// outage](../run/troubleshooting.md#clock_unconfirmed). If the leader is [far from the other
    /// voters](../run/regions.md#request-latency), a write may take two additional round trips.
    RecordTime "record_time" [DeleteExpired],
}

/// The periodic tasks that a node does not run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DisabledTasks(u32);

const _: () = assert!(PeriodicTask::ALL.len() <= u32::BITS as usize);

impl DisabledTasks {
    pub const NONE: Self = Self(0);

    pub fn new(tasks: &[PeriodicTask]) -> Self {
        Self(tasks.iter().fold(0, |set, task| set | 1 << *task as u32))
    }

    pub fn contains(self, task: PeriodicTask) -> bool {
        self.0 & 1 << task as u32 != 0
    }

    /// Returns a warning for the operator if any tasks are disabled.
    pub fn warning(self) -> Option<String> {
        (self != Self::NONE).then(|| {
            let disabled = PeriodicTask::ALL.iter().filter(|task| self.contains(**task));
            let names: Vec<_> = disabled.map(|task| task.name()).collect();
            format!(
                "node.disabled_tasks turns off {}; remove the setting when the nodes run a release without the bug",
                names.join(", ")
            )
        })
    }
}
