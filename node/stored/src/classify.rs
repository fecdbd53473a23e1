//! Decides whether a value is stored as a session or under a non-session key.

use crate::handle::StoredSessions;
use crate::non_session::NonSessionKey;
use crate::value_reader::{ParsedValue, ValueReader};
use curfew_model::command::RequestedLifetime;
use curfew_model::domain::TokenHash;
use curfew_service::error::Problem;
use curfew_values::Guess;

impl StoredSessions<'_> {
    /// Returns the non-session key to write, unless the value is to be stored as a session.
    pub(crate) async fn non_session_target<'k>(
        self,
        key: &'k [u8],
        value: &[u8],
        lifetime: RequestedLifetime,
    ) -> Result<Option<NonSessionKey<'k>>, Problem> {
        let current = self.resolve_non_session_key(key).await?;
        if current.is_some() && self.is_non_session_key(key) {
            return Ok(current);
        }
        if lifetime.ms().is_some() {
            return Ok(None);
        }
        let (token, reader) = (self.token(key)?, self.reader());
        let is_session = self
            .call
            .state()
            .last_login(&token, self.application())
            .is_some()
            || current.is_none() && self.has_ttl(&token, lifetime)?;
        let is_record = !is_session
            && reader.is_record(
                reader.patterns(),
                key,
                &Box::pin(reader.read(key, value, None)).await?,
            );
        is_record.then(|| self.non_session_key(key)).transpose()
    }

    /// Parses a value that is about to be saved as a session.
    pub(crate) async fn parse_save(
        self,
        reader: &ValueReader,
        (key, token): (&[u8], &TokenHash),
        value: &[u8],
        lifetime: RequestedLifetime,
    ) -> Result<ParsedValue, Problem> {
        let mut parsed = reader.read(key, value, lifetime.ms()).await?;
        // Below level 28, other nodes may guess from more fields. Changing their guess would end
        // the login, so the reindex at that level does it.
        if !reader.classifies_values
            && (parsed.inspection.user.is_none() || parsed.guess.is_some())
            && let Ok(Some(old)) = self.find_active(token)
            && let Some(stored) = old.value.filter(|_| old.session.is_provisional)
            && Box::pin(reader.read(key, &stored.value, None))
                .await?
                .inspection
                .user
                != old.session.user_id
        {
            parsed.inspection.user.clone_from(&old.session.user_id);
            parsed.guess = Some(Guess::default());
        }
        Ok(parsed)
    }

    /// Whether the key's session will have a TTL after a write with this lifetime.
    fn has_ttl(self, token: &TokenHash, lifetime: RequestedLifetime) -> Result<bool, Problem> {
        if lifetime != RequestedLifetime::Keep {
            return Ok(lifetime.ms().is_some());
        }
        let pending = self.draft.and_then(|draft| {
            let draft = draft.try_borrow().ok()?;
            Some(draft.keys.iter().find(|key| key.token == *token)?.value())
        });
        let stored = match pending {
            Some(stored) => stored,
            None => self.find_active(token)?.and_then(|active| active.value),
        };
        Ok(stored.is_some_and(|stored| stored.ttl_ms.is_some()))
    }
}
