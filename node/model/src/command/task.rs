//! Background tasks that propose commands. If a task's command crashes the nodes, an operator can
//! disable the task by name so that the command is not proposed again.

use serde::{Deserialize, Serialize};

macro_rules! tasks {
    ($( $(#[$meta:meta])* $variant:ident $name:literal, )+) => {
        /// A periodic task that writes to the log.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
        pub enum PeriodicTask {
            $( $(#[$meta])* #[serde(rename = $name)] $variant ),+
        }

        impl PeriodicTask {
            pub const ALL: &[Self] = &[$( Self::$variant ),+];

            /// Returns the task's name in the `node.disabled_tasks` setting.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $( Self::$variant => $name ),+ }
            }
        }
    };
}

tasks! {
    /// Records when sessions were last seen.
    Touch "touch",
    RecordApiKeyUsage "note_api_keys",
    RecordProviderStatus "note_providers",
    Audit "audit",
    /// Marks expired sessions as ended.
    Expire "expire",
    /// Marks the sessions covered by a bulk revocation as ended.
    FinalizeEndings "finalize_endings",
    DeleteExpired "delete_expired",
    /// Finishes provider logouts that span several log entries.
    ContinueLogouts "continue_logouts",
    Reindex "walk",
    SendWebhooks "send_webhooks",
    /// Rotates the signing key on schedule.
    RotateSigningKeys "rotate_signing_keys",
    RetireSigningKeys "retire_signing_keys",
    /// Deletes private keys that have stopped signing.
    DeletePrivateKeys "delete_private_keys",
    /// Raises the format level after an upgrade.
    RaiseLevel "raise_level",
    /// Enables the limit on the total size of all sessions.
    BoundSessionBytes "bound_session_bytes",
    /// Enables a separate audit log quota for each kind of API call.
    ShareAuditLog "share_audit_log",
    /// Writes the current time to the log of an idle cluster. Runs once a day, or more often if a
    /// distant leader needs log entries.
    RecordTime "record_time",
}

/// The periodic tasks that a node does not run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DisabledTasks(u32);

const _: () = assert!(PeriodicTask::ALL.len() <= u32::BITS as usize);

impl DisabledTasks {
    pub const NONE: Self = Self(0);

    #[must_use]
    pub fn new(tasks: &[PeriodicTask]) -> Self {
        Self(tasks.iter().fold(0, |set, task| set | 1 << *task as u32))
    }

    #[must_use]
    pub fn contains(self, task: PeriodicTask) -> bool {
        self.0 & 1 << task as u32 != 0
    }

    /// Returns a warning for the operator if any tasks are disabled.
    #[must_use]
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
