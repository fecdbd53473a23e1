//! Scopes: what an API key may do.

use curfew_model::domain::{NEW_KEY_AT_LOGIN, OF_APPLICATION, OWN_SESSIONS};
use std::fmt;

/// One permission of an API key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ApiScope {
    /// Authenticate, show and list sessions.
    SessionsRead,
    /// Start, change and extend sessions.
    SessionsWrite,
    /// End sessions.
    SessionsRevoke,
    /// List and follow revocations.
    RevocationsRead,
    /// Show the cluster, its nodes and its settings.
    AdminRead,
    /// Change the policy and the API keys, transfer the leadership, build snapshots.
    AdminWrite,
    /// Form the cluster, add and remove members.
    AdminMembers,
    /// Rotate, withdraw and rewrap signing keys.
    AdminKeys,
}

/// Stands for a scope that this release does not know, because a newer release granted it.
const UNKNOWN: &str = "of a newer release";

impl ApiScope {
    /// All scopes.
    pub const ALL: [Self; 8] = [
        Self::SessionsRead,
        Self::SessionsWrite,
        Self::SessionsRevoke,
        Self::RevocationsRead,
        Self::AdminRead,
        Self::AdminWrite,
        Self::AdminMembers,
        Self::AdminKeys,
    ];

    /// The name that callers and challenges use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::SessionsRead => "sessions:read",
            Self::SessionsWrite => "sessions:write",
            Self::SessionsRevoke => "sessions:revoke",
            Self::RevocationsRead => "revocations:read",
            Self::AdminRead => "admin:read",
            Self::AdminWrite => "admin:write",
            Self::AdminMembers => "admin:members",
            Self::AdminKeys => "admin:keys",
        }
    }
}

impl ApiScope {
    /// The scope of this name, if there is one.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.name() == name)
    }

    /// The number of the scope's bit in a stored API key. These numbers are a storage format: none
    /// is ever changed or reused.
    fn number(self) -> u8 {
        match self {
            Self::SessionsRead => 0,
            Self::SessionsWrite => 1,
            Self::SessionsRevoke => 2,
            Self::RevocationsRead => 3,
            Self::AdminRead => 4,
            Self::AdminWrite => 5,
            Self::AdminMembers => 6,
            Self::AdminKeys => 7,
        }
    }
}

impl fmt::Display for ApiScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A set of scopes, as the replicated state stores it for an API key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ApiScopes(u32);

impl ApiScopes {
    /// All scopes, also those of later releases. The root key has them.
    pub const ALL: Self = Self(u32::MAX);
    /// No scope.
    pub const NONE: Self = Self(0);

    /// The set with these bits. Bits that only a newer release knows are kept.
    #[must_use]
    pub fn of_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// The bits that are stored.
    #[must_use]
    pub fn bits(self) -> u32 {
        self.0
    }

    /// Whether the scope is in the set.
    #[must_use]
    pub fn has(self, scope: ApiScope) -> bool {
        self.0 & Self::bit(scope) != 0
    }

    /// Whether the set has a scope that begins with `admin`.
    pub fn has_admin(self) -> bool {
        self.names().iter().any(|name| name.starts_with("admin:"))
    }

    /// The set and the scope.
    #[must_use]
    pub fn with(self, scope: ApiScope) -> Self {
        Self(self.0 | Self::bit(scope))
    }

    /// The set without the scope.
    #[must_use]
    pub fn without(self, scope: ApiScope) -> Self {
        Self(self.0 & !Self::bit(scope))
    }

    /// The names of the scopes in the set, in the order of [`ApiScope::ALL`]. Scopes of a newer
    /// release are left out.
    #[must_use]
    pub fn names(self) -> Vec<&'static str> {
        ApiScope::ALL
            .into_iter()
            .filter(|scope| self.has(*scope))
            .map(ApiScope::name)
            .collect()
    }

    /// The first scope of `wanted` that this set lacks; `None` if it has them all. `OWN_SESSIONS`,
    /// `OF_APPLICATION` and `NEW_KEY_AT_LOGIN` are restrictions, not scopes.
    #[must_use]
    pub fn first_lacking(self, wanted: Self) -> Option<&'static str> {
        let lacking =
            Self(wanted.0 & !self.0 & !(OWN_SESSIONS | OF_APPLICATION | NEW_KEY_AT_LOGIN));
        (lacking != Self::NONE).then(|| lacking.names().first().copied().unwrap_or(UNKNOWN))
    }

    fn bit(scope: ApiScope) -> u32 {
        1 << scope.number()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_without_one_scope_has_all_others() {
        for scope in ApiScope::ALL {
            assert!(ApiScopes::ALL.has(scope));
            for other in ApiScope::ALL {
                assert_eq!(
                    ApiScopes::ALL.without(scope).has(other),
                    scope != other,
                    "{scope} {other}"
                );
            }
        }
    }

    #[test]
    fn scope_bits_are_a_storage_format() {
        let kept: Vec<(u32, &str)> = ApiScope::ALL
            .iter()
            .map(|scope| (ApiScopes::NONE.with(*scope).bits(), scope.name()))
            .collect();
        assert_eq!(
            kept,
            [
                (0x01, "sessions:read"),
                (0x02, "sessions:write"),
                (0x04, "sessions:revoke"),
                (0x08, "revocations:read"),
                (0x10, "admin:read"),
                (0x20, "admin:write"),
                (0x40, "admin:members"),
                (0x80, "admin:keys"),
            ]
        );
        for scope in ApiScope::ALL {
            assert_eq!(ApiScope::of_name(scope.name()), Some(scope));
        }
        assert_eq!(ApiScope::of_name("admin:*"), None);
    }

    #[test]
    fn missing_scope_is_named() {
        let two = ApiScopes::NONE
            .with(ApiScope::SessionsRead)
            .with(ApiScope::AdminWrite);
        assert_eq!(
            two.first_lacking(ApiScopes::NONE.with(ApiScope::AdminWrite)),
            None
        );
        assert_eq!(
            two.first_lacking(two.with(ApiScope::AdminKeys)),
            Some("admin:keys")
        );
        assert_eq!(
            two.first_lacking(ApiScopes::of_bits(1 << 31)),
            Some(UNKNOWN),
            "a scope of a newer release is lacked too"
        );
        assert_eq!(
            two.first_lacking(ApiScopes::of_bits(two.bits() | OWN_SESSIONS)),
            None,
            "who may do more may make a key that may do less"
        );
        assert_eq!(
            ApiScopes::ALL.first_lacking(ApiScopes::of_bits(u32::MAX)),
            None,
            "the root key has them all"
        );
        assert_eq!(two.names(), ["sessions:read", "admin:write"]);
    }
}
