//! The limits of the replicated state that can cause a command to be rejected.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! limits {
    ($($(#[$doc:meta])* $limit:ident = $name:literal,)*) => {
        /// A limit on the replicated state. The names are sent to peers and clients, so they must
        /// never change.
        #[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum StateLimit {
            $($(#[$doc])* $limit,)*
            /// An unknown limit, reported by a leader that runs a newer release.
            Other(String),
        }

        impl From<String> for StateLimit {
            fn from(name: String) -> Self {
                match name.as_str() {
                    $($name => Self::$limit,)*
                    _ => Self::Other(name),
                }
            }
        }

        impl fmt::Display for StateLimit {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$limit => $name,)*
                    Self::Other(name) => name,
                })
            }
        }
    };
}

limits! {
    /// The number of session records.
    Sessions = "sessions_max",
    /// The total size of all sessions.
    SessionBytes = "session_bytes_max",
    /// The total size of one application's sessions.
    ApplicationBytes = "application_bytes_max",
    /// The total size of the data attached to all sessions.
    DataBytes = "data_total_max_bytes",
    /// The memory that the state needs on each node.
    Memory = "memory_max_bytes",
    /// The total size of one application's non-session values.
    NonSessionBytes = "plain_quota_bytes",
    AnonymousSessions = "visitors_max",
    ImpersonationSessions = "acting_sessions_max",
    /// The number of retained revocations.
    Revocations = "revocations_max",
    /// The number of cached command outcomes.
    RememberedOutcomes = "remembered_outcomes_max",
    Applications = "applications_max",
    Providers = "providers_max",
    /// The number of provider logouts in progress.
    ProviderLogouts = "provider_logouts_max",
    /// The number of unfinished operations.
    Operations = "operations_max",
    Webhooks = "webhooks_max",
    ApiKeys = "api_keys_max",
    UsedSecrets = "used_secrets_max",
    /// The number of owners that declarations have named.
    Owners = "owners_max",
    /// The number of API keys whose verifiers accept JWTs while stale.
    AcceptingApiKeys = "accepting_keys_max",
    /// The number of signing keys in use.
    SigningKeys = "keys_in_use_max",
    Invitations = "invitations_max",
    RetiredNodes = "retired_nodes_max",
    /// The number of times that cluster time has been set back.
    ClockRecoveries = "clock_recoveries_max",
    /// The write must wait until a compromise recovery has finished revoking stored sessions.
    PendingCompromise = "pending_theft",
}

impl From<StateLimit> for String {
    fn from(limit: StateLimit) -> Self {
        limit.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};

    #[test]
    fn limit_is_encoded_by_name() {
        for (name, limit) in [
            ("visitors_max", StateLimit::AnonymousSessions),
            ("later_max", StateLimit::Other("later_max".to_owned())),
        ] {
            let bytes = encode(&name.to_owned());
            assert_eq!(encode(&limit), bytes);
            assert_eq!(decode::<StateLimit>(&bytes).unwrap(), limit);
        }
    }
}
