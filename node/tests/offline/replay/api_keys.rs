//! The reference model of API keys: a single list that every query searches linearly.

use curfew_model::command::{CreateApiKey, NoteApiKeys, Outcome, Refusal, RotateApiKey};
use curfew_model::domain::{
    ApiKey, ApiKeyId, LogIndex, PreviousApiKey, ROOT_KEY_NAME, SecretHash, Timestamp,
};
use curfew_state::{API_KEY_NOTE_INTERVAL_MS, EXPIRED_API_KEY_LIFE_MS};

#[derive(Default)]
pub(super) struct ApiKeys {
    pub(super) root: Option<SecretHash>,
    /// In creation order.
    pub(super) keys: Vec<ApiKey>,
}

impl ApiKeys {
    fn is_taken(&self, hash: SecretHash) -> bool {
        self.root == Some(hash)
            || self
                .keys
                .iter()
                .any(|it| it.hash == hash || it.previous.as_ref().is_some_and(|it| it.hash == hash))
    }

    fn find(&mut self, id: ApiKeyId) -> Option<&mut ApiKey> {
        self.keys.iter_mut().find(|it| it.id == id)
    }

    pub(super) fn create(
        &mut self,
        index: LogIndex,
        now: Timestamp,
        create: &CreateApiKey,
    ) -> Outcome {
        if self.find(create.id).is_some() || self.is_taken(create.hash) {
            return Outcome::Refused(Refusal::Taken(()));
        }
        if create.name == ROOT_KEY_NAME || self.keys.iter().any(|it| it.name == create.name) {
            return Outcome::Refused(Refusal::NameTaken(()));
        }
        let CreateApiKey {
            id,
            name,
            application,
            scopes,
            hash,
            expires_at,
            by,
        } = create.clone();
        let (previous, rotated_at, last_used_at) = (None, None, None);
        let (created_at, created_by) = (now, by);
        self.keys.push(ApiKey {
            index,
            id,
            name,
            application,
            scopes,
            hash,
            previous,
            created_at,
            rotated_at,
            expires_at,
            last_used_at,
            created_by,
        });
        Outcome::Done(())
    }

    pub(super) fn rotate(&mut self, now: Timestamp, rotate: &RotateApiKey) -> Outcome {
        if self.find(rotate.id).is_none() {
            return Outcome::Refused(Refusal::UnknownApiKey(()));
        }
        if self.is_taken(rotate.hash) {
            return Outcome::Refused(Refusal::Taken(()));
        }
        let key = self.find(rotate.id).expect("it was there");
        let old = std::mem::replace(&mut key.hash, rotate.hash);
        key.previous = if rotate.overlap_ms == 0 {
            None
        } else {
            Some(PreviousApiKey {
                hash: old,
                until: now.plus_ms(rotate.overlap_ms),
            })
        };
        key.rotated_at = Some(now);
        Outcome::Done(())
    }

    pub(super) fn revoke(&mut self, id: ApiKeyId) -> Outcome {
        let before = self.keys.len();
        self.keys.retain(|it| it.id != id);
        if self.keys.len() < before {
            Outcome::Done(())
        } else {
            Outcome::Refused(Refusal::UnknownApiKey(()))
        }
    }

    pub(super) fn note(&mut self, now: Timestamp, note: &NoteApiKeys) -> Outcome {
        let mut noted = 0;
        for (id, at) in &note.used {
            let used = (*at).min(now);
            if let Some(key) = self.find(*id)
                && key
                    .last_used_at
                    .is_none_or(|last| used.0 >= last.0 + API_KEY_NOTE_INTERVAL_MS)
            {
                key.last_used_at = Some(used);
                noted += 1;
            }
        }
        Outcome::Count(noted)
    }

    pub(super) fn trim(&mut self, now: Timestamp, max: u64) {
        let old = |it: &ApiKey| {
            it.expires_at
                .filter(|at| now.ms_since(*at) > EXPIRED_API_KEY_LIFE_MS)
                .map(|at| (at, it.index))
        };
        let mut all: Vec<_> = self.keys.iter().filter_map(old).collect();
        all.sort_unstable();
        all.truncate(usize::try_from(max.min(1_000)).expect("bounded"));
        self.keys
            .retain(|it| !all.iter().any(|(_, index)| *index == it.index));
    }
}
