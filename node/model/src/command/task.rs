//! Background tasks that write commands. An operator can disable a task by name, to stop it from
//! rewriting an entry that crashed the nodes.

use serde::{Deserialize, Serialize};

macro_rules! tasks {
    ($( $(#[$meta:meta])* $variant:ident $name:literal, )+) => {
        /// A periodic task that writes to the log.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
        pub enum PeriodicTask {
            $( $(#[$meta])* #[serde(rename = $name)] $variant ),+
        }

        impl PeriodicTask {
            /// All tasks.
            pub const ALL: &[Self] = &[$( Self::$variant ),+];

            /// Its name in the setting `node.disabled_tasks`.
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
    /// Records when API keys were last used.
    NoteApiKeys "note_api_keys",
    /// Records the successes and failures of providers.
    NoteProviders "note_providers",
    /// Writes the audit log.
    Audit "audit",
    /// Writes the endings of expired sessions.
    Expire "expire",
    /// Writes the endings after a wide revocation.
    FinalizeEndings "finalize_endings",
    /// Deletes old records.
    DeleteExpired "delete_expired",
    /// Finishes large logouts of providers.
    ContinueLogouts "continue_logouts",
    /// Reads the stored sessions again.
    Reindex "walk",
    /// Sends the messages of webhooks.
    SendWebhooks "send_webhooks",
    /// Rotates the signing key on schedule.
    RotateSigningKeys "rotate_signing_keys",
    /// Retires old signing keys.
    RetireSigningKeys "retire_signing_keys",
    /// Deletes private keys that have stopped signing.
    DeletePrivateKeys "delete_private_keys",
    /// Raises the format level after an upgrade.
    RaiseLevel "raise_level",
    /// Begins to bound the bytes of the sessions.
    BoundSessionBytes "bound_session_bytes",
    /// Gives each kind of call its share of the audit log.
    ShareAuditLog "share_audit_log",
    /// Records the time in an idle cluster: once a day, or as often as a far leader needs an entry.
    RecordTime "record_time",
}

/// The periodic tasks that a node does not run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DisabledTasks(u32);

const _: () = assert!(PeriodicTask::ALL.len() <= u32::BITS as usize);

impl DisabledTasks {
    /// All tasks run.
    pub const NONE: Self = Self(0);

    /// Disables these tasks.
    #[must_use]
    pub fn new(tasks: &[PeriodicTask]) -> Self {
        Self(tasks.iter().fold(0, |set, task| set | 1 << *task as u32))
    }

    /// Whether the task is disabled.
    #[must_use]
    pub fn contains(self, task: PeriodicTask) -> bool {
        self.0 & 1 << task as u32 != 0
    }

    /// A warning for the operator; `None` if all tasks run.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        (self != Self::NONE).then(|| {
            let disabled = PeriodicTask::ALL.iter().filter(|it| self.contains(**it));
            let names: Vec<_> = disabled.map(|task| task.name()).collect();
            format!(
                "node.disabled_tasks turns off {}; remove the setting when the nodes run a release without the bug",
                names.join(", ")
            )
        })
    }
}
