//! Authenticates a connection, whose password is an API key.

use super::error::{CommandError, CommandResult};
use super::limits::{RequestLimits, VALUE_MAX_BYTES, value_max_bytes};
use curfew_crypto::tokens;
use curfew_model::domain::SecretHash;
use curfew_service::auth::is_api_key;
use curfew_service::caller::Caller;
use curfew_service::service::Service;

/// The username implied by `AUTH password`.
pub(crate) const DEFAULT_USER: &[u8] = b"default";

/// An authenticated client.
pub(crate) struct RedisLogin {
    key: SecretHash,
    pub(crate) caller: Caller,
    pub(crate) value_max_bytes: usize,
}

impl RedisLogin {
    pub(crate) async fn authenticate(
        node: &Service,
        user: &[u8],
        password: &[u8],
    ) -> CommandResult<Self> {
        let password = std::str::from_utf8(password)
            .ok()
            .filter(|password| is_api_key(password))
            .ok_or(CommandError::invalid_credentials(
                "the password is not an API key; create one with `curfew applications add`",
            ))?;
        let key = tokens::hash_api_key(password);
        let caller = node
            .identify(&key)
            .await
            .map_err(|problem| CommandError::auth_failed(&problem))?;
        let matches_username =
            |user| std::str::from_utf8(user).is_ok_and(|user| caller.matches_client_id(user));
        if !user.is_empty() && user != DEFAULT_USER && !matches_username(user) {
            return Err(CommandError::invalid_credentials(
                "the username must be `default`, or the API key's name or ID",
            ));
        }
        Ok(Self::new(node, key, caller))
    }

    /// Returns `None` if the API key is no longer valid.
    pub(crate) fn revalidate(self, node: &Service) -> Option<Self> {
        let caller = node.identify_locally(&self.key).ok()?;
        Some(Self::new(node, self.key, caller))
    }

    pub(crate) fn limits(&self) -> RequestLimits {
        RequestLimits::for_value_size(VALUE_MAX_BYTES)
    }

    fn new(node: &Service, key: SecretHash, caller: Caller) -> Self {
        Self {
            key,
            caller,
            value_max_bytes: value_max_bytes(node),
        }
    }
}
