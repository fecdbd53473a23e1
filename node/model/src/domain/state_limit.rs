//! The limits of the replicated state that can cause a command to be rejected.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! limits {
    ($($(#[$doc:meta])* $limit:ident = $name:literal,)*) => {
        /// A limit of the replicated state. Peers and callers get its name, so a name never changes.
        #[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum StateLimit {
            $($(#[$doc])* $limit,)*
            /// A limit that only the later release of the leader knows.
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
    /// The number of stored sessions.
    Sessions = "sessions_max",
    /// The bytes of all sessions.
    SessionBytes = "session_bytes_max",
    /// The bytes of one application's sessions.
    ApplicationBytes = "application_bytes_max",
    /// The total size of the data attached to all sessions.
    DataBytes = "data_total_max_bytes",
    /// The bytes of the plain values of one application.
    PlainBytes = "plain_quota_bytes",
    /// The number of sessions without a user.
    Visitors = "visitors_max",
    /// The number of sessions in which one user acts as another.
    ActingSessions = "acting_sessions_max",
    /// The number of retained revocations.
    Revocations = "revocations_max",
    /// The number of remembered outcomes.
    RememberedOutcomes = "remembered_outcomes_max",
    /// The number of applications.
    Applications = "applications_max",
    /// The number of login providers.
    Providers = "providers_max",
    /// The number of logouts at providers that have sessions left to end.
    ProviderLogouts = "provider_logouts_max",
    /// The number of webhooks.
    Webhooks = "webhooks_max",
    /// The number of API keys.
    ApiKeys = "api_keys_max",
    /// The number of API keys whose verifiers accept while stale.
    AcceptingApiKeys = "accepting_keys_max",
    /// The number of signing keys in use.
    SigningKeys = "keys_in_use_max",
    /// The number of invitations.
    Invitations = "invitations_max",
    /// The number of retired node ids.
    RetiredNodes = "retired_nodes_max",
    /// How often cluster time can be set back.
    ClockRecoveries = "clock_recoveries_max",
    /// A session cannot become a stored session while stored sessions are being revoked after a
    /// compromise.
    PendingTheft = "pending_theft",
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
    fn limit_travels_as_its_name() {
        for (name, limit) in [
            ("visitors_max", StateLimit::Visitors),
            ("later_max", StateLimit::Other("later_max".to_owned())),
        ] {
            let bytes = encode(&name.to_owned());
            assert_eq!(encode(&limit), bytes);
            assert_eq!(decode::<StateLimit>(&bytes).unwrap(), limit);
        }
    }
}
