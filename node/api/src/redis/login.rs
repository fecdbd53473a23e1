//! The API key of a connection, which is its password.

use super::error::{CommandError, CommandResult};
use super::limits::{RequestLimits, value_max_bytes};
use super::node::RedisNode;
use crate::request::admission::{caller_of, current_caller, is_api_key};
use crate::request::call::Caller;
use curfew_base::tokens;
use curfew_core::domain::SecretHash;

/// The user of a client that has only a password.
pub(crate) const DEFAULT_USER: &[u8] = b"default";

/// A client whose API key was valid when this was made.
pub(crate) struct Login {
    key: SecretHash,
    pub(crate) caller: Caller,
    /// The longest value that the policy allows.
    pub(crate) value_max_bytes: usize,
}

impl Login {
    /// Finds the API key that a client sent as its password.
    pub(crate) async fn find(
        node: &RedisNode,
        user: &[u8],
        password: &[u8],
    ) -> CommandResult<Self> {
        let password = std::str::from_utf8(password)
            .ok()
            .filter(|password| is_api_key(password))
            .ok_or(CommandError::new(
                "WRONGPASS the password is no API key; create one with `curfew api-keys create`",
            ))?;
        let key = tokens::hash_key(password);
        let caller = caller_of(&node.shared, &key)
            .await
            .map_err(|problem| CommandError::of_login(&problem))?;
        let is_called = |user| std::str::from_utf8(user).is_ok_and(|user| caller.is_called(user));
        if !user.is_empty() && user != DEFAULT_USER && !is_called(user) {
            return Err(CommandError::new(
                "WRONGPASS the user name must be `default`, or the name or the id of the API key",
            ));
        }
        Ok(Self::new(node, key, caller))
    }

    /// Looks the API key up again; `None` if it is not valid any more.
    pub(crate) fn again(self, node: &RedisNode) -> Option<Self> {
        let caller = current_caller(&node.shared, &self.key).ok()?;
        Some(Self::new(node, self.key, caller))
    }

    /// How large the requests of this client may be.
    pub(crate) fn limits(&self) -> RequestLimits {
        RequestLimits::for_values(self.value_max_bytes)
    }

    fn new(node: &RedisNode, key: SecretHash, caller: Caller) -> Self {
        Self {
            key,
            caller,
            value_max_bytes: value_max_bytes(&node.shared),
        }
    }
}
