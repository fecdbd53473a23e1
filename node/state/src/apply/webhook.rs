//! Updates webhooks, and keeps each revocation in the outbox until it has been delivered.

use super::Entry;
use super::deduplication::CommandResult;
use crate::State;
use crate::limits::{OUTBOX_SIZE_MAX, WEBHOOK_OVERLAP_MS, WEBHOOKS_MAX};
use crate::outbox::OutboxEntry;
use crate::rows::StoredOutcome;
use curfew_model::command::{
    ChangeWebhook, NewWebhook, NoteDelivery, Outcome, Rejection, ResealedValue, SWEEP_ENTRY_MAX,
    WebhookChange,
};
use curfew_model::domain::{
    AttemptHistory, LogIndex, PREVIOUS_SECRETS_MAX, Revocation, RevocationEntry, RevocationScope,
    SealedSecret, Session, StateLimit, Timestamp, Webhook, WebhookHeaders, WebhookPause,
    WebhookSecret,
};
use curfew_model::paging::page_size;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

impl State {
    pub(super) fn change_webhook(
        &mut self,
        entry: Entry,
        ChangeWebhook { name, change }: ChangeWebhook,
    ) -> Result<CommandResult, Rejection> {
        let result = CommandResult::applied(StoredOutcome::Done);
        let Some(mut webhook) = self.webhook(&name).map(|webhook| Webhook::clone(webhook)) else {
            let WebhookChange::Add(new) = change else {
                return Err(Rejection::UnknownWebhook);
            };
            return self.add_webhook(entry, name, new).map(|()| result);
        };
        match change {
            WebhookChange::Add(_) => return Err(Rejection::WebhookExists),
            WebhookChange::Remove => {
                self.tables.webhooks.remove(webhook.index, &mut self.ledger);
                self.indexes.outbox.backlogs.remove(&webhook.index);
                self.disown("webhooks", &name);
                return Ok(result);
            }
            WebhookChange::Resume if webhook.secrets.is_empty() => {
                return Err(Rejection::WebhookSecretMissing);
            }
            WebhookChange::Resume => webhook.pause = None,
            WebhookChange::Disable => webhook.is_disabled = true,
            WebhookChange::Enable => webhook.is_disabled = false,
            WebhookChange::SetHeaders(headers) => webhook.headers = headers,
            WebhookChange::SetUrl(url) => {
                webhook.url = url;
                webhook.headers = WebhookHeaders::default();
                webhook.pause.take_if(|pause| *pause == WebhookPause::Gone);
            }
            WebhookChange::Skip(index) => {
                if self.advance_cursor(&mut webhook, index..=index) {
                    webhook.dropped_through = webhook.dropped_through.max(Some(index));
                }
            }
            WebhookChange::SkipGap(through) => {
                webhook.dropped_through.take_if(|index| *index == through);
            }
            WebhookChange::Rotate(sealed) => {
                webhook.secrets.truncate(1);
                set_current_secret(&mut webhook, sealed, entry.at);
            }
            WebhookChange::AddSecret(sealed) => set_current_secret(&mut webhook, sealed, entry.at),
            WebhookChange::RestoreSecret(sealed) => {
                if !(webhook.active_secrets(entry.at)).any(|secret| *secret == sealed) {
                    return Err(Rejection::SecretReused);
                }
                webhook.secrets.retain(|secret| secret.sealed != sealed);
                set_current_secret(&mut webhook, sealed, entry.at);
            }
        }
        webhook.changed_at = entry.index;
        self.tables.webhooks.put(webhook, &mut self.ledger);
        Ok(result)
    }

    fn add_webhook(
        &mut self,
        entry: Entry,
        name: String,
        new: NewWebhook,
    ) -> Result<(), Rejection> {
        if self.tables.webhooks.len() >= WEBHOOKS_MAX {
            return Err(Rejection::Overloaded(StateLimit::Webhooks));
        }
        let application = new.application.map(|name| match self.application(&name) {
            Some(application) => Ok((name, application.users)),
            None => Err(Rejection::UnknownApplication),
        });
        let application = application.transpose()?;
        let index = self.tables.webhooks.next_key(entry.index);
        self.indexes.outbox.backlogs.insert(index, BTreeSet::new());
        let webhook = Webhook {
            index,
            name,
            url: new.url,
            application,
            secrets: vec![WebhookSecret {
                sealed: new.secret,
                until: None,
            }],
            cursor: entry.index,
            dropped_through: None,
            pause: None,
            changed_at: entry.index,
            attempts: AttemptHistory::default(),
            created_at: entry.at,
            created_by: new.created_by,
            headers: WebhookHeaders::default(),
            is_disabled: false,
        };
        self.tables.webhooks.put(webhook, &mut self.ledger);
        Ok(())
    }

    /// Removes up to [`SWEEP_ENTRY_MAX`] delivered messages from the backlog.
    pub(super) fn record_delivery(&mut self, entry: Entry, delivery: NoteDelivery) -> Outcome {
        let Some(webhook) = self.tables.webhooks.get(delivery.webhook) else {
            return Outcome::Rejected(Rejection::UnknownWebhook);
        };
        let mut webhook = Webhook::clone(webhook);
        let before = (webhook.cursor, webhook.dropped_through);
        for _ in 0..page_size(SWEEP_ENTRY_MAX as usize) {
            if !self.advance_cursor(&mut webhook, 0..=delivery.cursor) {
                break;
            }
        }
        (webhook.dropped_through).take_if(|index| Some(*index) <= delivery.dropped_through);
        if before != (webhook.cursor, webhook.dropped_through) {
            webhook.attempts.record(entry.at, None);
        }
        if delivery.error.is_some() {
            webhook.attempts.record(entry.at, delivery.error);
        }
        if delivery.is_gone {
            webhook.pause.get_or_insert(WebhookPause::Gone);
        }
        self.tables.webhooks.put(webhook, &mut self.ledger);
        Outcome::Done
    }

    /// Advances the cursor past the next backlog entry if its index is in `range`.
    fn advance_cursor(&mut self, webhook: &mut Webhook, range: RangeInclusive<LogIndex>) -> bool {
        // A draft of the configuration has no backlogs.
        let backlog = (self.indexes.outbox.backlogs.entry(webhook.index)).or_default();
        let Some(index) = backlog
            .first()
            .copied()
            .filter(|index| range.contains(index))
        else {
            return false;
        };
        backlog.remove(&index);
        webhook.cursor = index;
        if !self.indexes.outbox.is_pending(index) {
            self.drop_from_outbox(index);
        }
        true
    }

    /// Adds revocations to the outbox if they end logins that a webhook subscribes to.
    pub(super) fn enqueue_for_webhooks(&mut self, entry: Entry, revocations: &[Revocation]) {
        if self.tables.webhooks.len() == 0 {
            return;
        }
        let is_console_session = |scope: &RevocationScope| {
            matches!(scope, RevocationScope::Session(scope)
                if self.session(&scope.session_id).is_some_and(|session| session.is_console()))
        };
        let logouts = revocations.iter();
        let logouts = logouts.filter(|revocation| {
            revocation.scope.is_sent_to_webhooks() && !is_console_session(&revocation.scope)
        });
        let logouts: Vec<Revocation> = logouts.cloned().collect();
        let has_row = self.tables.outbox.get(entry.index).is_some();
        match &mut self.revocation_batch {
            Some(batch) if has_row => batch.outbox.extend(logouts),
            _ => self.append_to_outbox(entry, logouts),
        }
    }

    pub(super) fn append_to_outbox(&mut self, entry: Entry, logouts: Vec<Revocation>) {
        let existing = self.tables.outbox.get(entry.index).cloned();
        let queued = existing.iter().flat_map(|row| &row.0.revocations);
        let row = OutboxEntry(RevocationEntry {
            index: entry.index,
            at: entry.at,
            until: entry.at.plus_ms(self.revocation_retention_ms(entry.at)),
            revocations: queued.cloned().chain(logouts).collect(),
        });
        if row.0.revocations.is_empty()
            || !self
                .webhooks()
                .any(|webhook| webhook.should_deliver(&row.0))
        {
            return;
        }
        if let Some(existing) = existing {
            self.indexes.outbox.remove(&existing);
        }
        self.indexes.outbox.add(&self.tables, &row);
        self.tables.outbox.put(row, &mut self.ledger);
        while self.indexes.outbox.size > OUTBOX_SIZE_MAX
            && let Some(oldest) = self.tables.outbox.first().map(|row| row.0.index)
            && oldest < entry.index
        {
            self.drop_from_outbox(oldest);
        }
    }

    /// Notifies webhooks of revoked sessions that have no valid JWTs. The feed omits such sessions.
    pub(super) fn enqueue_ended_sessions(
        &mut self,
        entry: Entry,
        sessions: &[Session],
        reason: &str,
    ) {
        let revocations = sessions.iter().filter_map(|session| {
            let users = self.user_group(&session.client_id);
            Revocation::for_session(session, users, Some(reason.to_owned()))
        });
        let revocations: Vec<_> = revocations.collect();
        self.enqueue_for_webhooks(entry, &revocations);
    }

    /// Removes an outbox entry. Webhooks that have not delivered it will report a gap to their
    /// receivers.
    fn drop_from_outbox(&mut self, index: LogIndex) {
        let Some(row) = self.tables.outbox.remove(index, &mut self.ledger) else {
            return;
        };
        let affected = self.indexes.outbox.remove(&row);
        if affected.is_empty() {
            return;
        }
        self.update_all_webhooks(|webhook| {
            if affected.contains(&webhook.index) {
                webhook.dropped_through = webhook.dropped_through.max(Some(index));
            }
        });
    }

    pub(super) fn prune_outbox(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut pruned = 0;
        while pruned < max as u64
            && let Some(index) = self.prunable_outbox_entry(now)
        {
            self.drop_from_outbox(index);
            pruned += 1;
        }
        pruned
    }

    /// Pauses all webhooks, because the new cluster cannot know what was revoked or delivered after
    /// the backup.
    pub(super) fn pause_restored_webhooks(&mut self, entry: Entry) {
        self.update_all_webhooks(|webhook| {
            webhook.pause = Some(WebhookPause::Restored);
            webhook.dropped_through = Some(entry.index - 1);
        });
    }

    pub(super) fn clear_webhook_secrets(&mut self) {
        self.update_all_webhooks(|webhook| {
            webhook.secrets.clear();
            webhook.headers.values = None;
            webhook.pause.get_or_insert(WebhookPause::Compromised);
        });
    }

    pub(super) fn reseal_webhook_secret(&mut self, value: ResealedValue) -> Option<()> {
        let mut webhook = Webhook::clone(self.tables.webhooks.get(value.slot)?);
        let secrets = webhook.secrets.iter_mut().map(|secret| &mut secret.sealed);
        let mut sealed_values = secrets.chain(&mut webhook.headers.values);
        *sealed_values.find(|secret| secret.nonce == value.old_nonce)? = value.sealed;
        self.tables.webhooks.put(webhook, &mut self.ledger);
        Some(())
    }

    fn update_all_webhooks(&mut self, update: impl Fn(&mut Webhook)) {
        for old in self.webhooks().cloned().collect::<Vec<_>>() {
            let mut new = Webhook::clone(&old);
            update(&mut new);
            if new != *old {
                self.tables.webhooks.put(new, &mut self.ledger);
            }
        }
    }
}

/// Makes `sealed` the current secret. The secret that it replaces signs for one more day.
fn set_current_secret(webhook: &mut Webhook, sealed: SealedSecret, now: Timestamp) {
    webhook.secrets.retain_mut(|secret| {
        let until = secret.until.get_or_insert(now.plus_ms(WEBHOOK_OVERLAP_MS));
        now < *until
    });
    webhook.secrets.truncate(PREVIOUS_SECRETS_MAX);
    let until = None;
    webhook.secrets.insert(0, WebhookSecret { sealed, until });
    (webhook.pause).take_if(|pause| *pause == WebhookPause::Compromised);
}
