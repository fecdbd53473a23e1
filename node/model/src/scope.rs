//! API key scopes.

use crate::domain::{
    ALL_APPLICATIONS, APPLICATION_SCOPED, NEW_KEY_AT_LOGIN, OWN_AUDIENCES, OWN_SESSIONS,
};
use std::fmt;

/// One permission of an API key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ApiScope {
    /// Authenticate, get, and list sessions.
    SessionsRead,
    /// Start, update, and extend sessions.
    SessionsWrite,
    /// Revoke sessions.
    SessionsRevoke,
    /// List and follow revocations.
    RevocationsRead,
    /// View the cluster, its nodes, and its settings.
    AdminRead,
    /// Change the policy and API keys, transfer leadership, and build snapshots.
    AdminWrite,
    /// Form the cluster, and add or remove members.
    AdminMembers,
    /// Rotate, withdraw and rewrap signing keys.
    AdminKeys,
}

/// Placeholder name for a scope that only a newer release recognizes.
const UNKNOWN_SCOPE_NAME: &str = "of a newer release";

impl ApiScope {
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

    /// Returns the name used in the API and in authentication challenges.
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
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.name() == name)
    }

    /// Returns the scope's bit position. These values are persisted, so they must never be changed
    /// or reused.
    fn bit_index(self) -> u8 {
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

/// A set of scopes, stored as a bitmask.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ApiScopes(u32);

impl ApiScopes {
    /// All scopes, including those added by future releases. Used for the root key.
    pub const ALL: Self = Self(u32::MAX);
    pub const NONE: Self = Self(0);

    /// Returns every scope that this release defines.
    pub fn known() -> Self {
        ApiScope::ALL.into_iter().fold(Self::NONE, Self::with)
    }

    /// Creates a set from a bitmask, preserving unknown bits.
    pub fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    pub fn bits(self) -> u32 {
        self.0
    }

    pub fn contains(self, scope: ApiScope) -> bool {
        self.0 & Self::bit(scope) != 0
    }

    /// Returns whether the set contains any `admin:` scope.
    pub fn has_admin(self) -> bool {
        self.names().iter().any(|name| name.starts_with("admin:"))
    }

    pub fn with(self, scope: ApiScope) -> Self {
        Self(self.0 | Self::bit(scope))
    }

    pub fn without(self, scope: ApiScope) -> Self {
        Self(self.0 & !Self::bit(scope))
    }

    /// Returns the scope names in [`ApiScope::ALL`] order, omitting unknown scopes.
    pub fn names(self) -> Vec<&'static str> {
        ApiScope::ALL
            .into_iter()
            .filter(|scope| self.contains(*scope))
            .map(ApiScope::name)
            .collect()
    }

    /// Returns the first scope in `required` that is missing from this set. Ignores bits that are
    /// restrictions rather than scopes.
    pub fn first_missing(self, required: Self) -> Option<&'static str> {
        let flags =
            OWN_SESSIONS | OWN_AUDIENCES | APPLICATION_SCOPED | ALL_APPLICATIONS | NEW_KEY_AT_LOGIN;
        let missing = Self(required.0 & !self.0 & !flags);
        (missing != Self::NONE).then(|| {
            missing
                .names()
                .first()
                .copied()
                .unwrap_or(UNKNOWN_SCOPE_NAME)
        })
    }

    fn bit(scope: ApiScope) -> u32 {
        1 << scope.bit_index()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_a_scope_keeps_all_others() {
        for scope in ApiScope::ALL {
            assert!(ApiScopes::ALL.contains(scope));
            for other in ApiScope::ALL {
                assert_eq!(
                    ApiScopes::ALL.without(scope).contains(other),
                    scope != other,
                    "{scope} {other}"
                );
            }
        }
    }

    #[test]
    fn scope_bits_and_names_are_stable() {
        let actual: Vec<(u32, &str)> = ApiScope::ALL
            .iter()
            .map(|scope| (ApiScopes::NONE.with(*scope).bits(), scope.name()))
            .collect();
        assert_eq!(
            actual,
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
            assert_eq!(ApiScope::from_name(scope.name()), Some(scope));
        }
        assert_eq!(ApiScope::from_name("admin:*"), None);
    }

    #[test]
    fn first_missing_returns_the_scope_name() {
        let scopes = ApiScopes::NONE
            .with(ApiScope::SessionsRead)
            .with(ApiScope::AdminWrite);
        assert_eq!(
            scopes.first_missing(ApiScopes::NONE.with(ApiScope::AdminWrite)),
            None
        );
        assert_eq!(
            scopes.first_missing(scopes.with(ApiScope::AdminKeys)),
            Some("admin:keys")
        );
        assert_eq!(
            scopes.first_missing(ApiScopes::from_bits(1 << 31)),
            Some(UNKNOWN_SCOPE_NAME),
            "an unknown scope counts as missing"
        );
        assert_eq!(
            scopes.first_missing(ApiScopes::from_bits(scopes.bits() | OWN_SESSIONS)),
            None,
            "a restriction is not a missing scope"
        );
        assert_eq!(
            ApiScopes::ALL.first_missing(ApiScopes::from_bits(u32::MAX)),
            None,
            "the root key has every scope"
        );
        assert_eq!(scopes.names(), ["sessions:read", "admin:write"]);
    }
}
