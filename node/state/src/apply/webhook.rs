//! Updates webhooks, and keeps each revocation in the outbox until it has been delivered.

use super::Entry;
use super::remember::CommandResult;
use crate::State;
use crate::bounds::{OUTBOX_SIZE_MAX, WEBHOOK_OVERLAP_MS, WEBHOOKS_MAX};
use crate::outbox::OutboxEntry;
use crate::rows::StoredOutcome;
use curfew_model::command::{
    ChangeWebhook, NewWebhook, NoteDelivery, Outcome, Refusal, Resealed, SWEEP_ENTRY_MAX,
    WebhookChange,
};
use curfew_model::domain::{
    Attempts, LogIndex, Revocation, RevocationEntry, RevocationScope, RevokedSession, Session,
    StateLimit, Timestamp, Webhook, WebhookHeaders, WebhookPause, WebhookSecret,
};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

impl State {
    pub(super) fn change_webhook(
        &mut self,
        entry: Entry,
        ChangeWebhook { name, change }: ChangeWebhook,
    ) -> Result<CommandResult, Refusal> {
        let done = CommandResult::once(StoredOutcome::Done(()));
        let present = self.webhook(&name).map(|it| Webhook::clone(it));
        let mut webhook = match (change, present) {
            (WebhookChange::Add(_), Some(_)) => return Err(Refusal::WebhookExists(())),
            (WebhookChange::Add(new), None) => self.new_webhook(entry, name, new)?,
            (_, None) => return Err(Refusal::UnknownWebhook(())),
            (WebhookChange::Remove(()), Some(webhook)) => {
                self.tables.webhooks.remove(webhook.index, &mut self.ledger);
                self.indexes.outbox.backlogs.remove(&webhook.index);
                return Ok(done);
            }
            (WebhookChange::Resume(()), Some(webhook)) if webhook.secrets.is_empty() => {
                return Err(Refusal::WebhookLacksSecret(()));
            }
            (WebhookChange::Resume(()), Some(webhook)) => Webhook {
                pause: None,
                ..webhook
            },
            (WebhookChange::SetHeaders(headers), Some(webhook)) => Webhook { headers, ..webhook },
            (WebhookChange::Skip(index), Some(mut webhook)) => {
                if self.pass_next(&mut webhook, index..=index) {
                    webhook.dropped_through = webhook.dropped_through.max(Some(index));
                }
                webhook
            }
            (WebhookChange::SkipGap(through), Some(mut webhook)) => {
                webhook.dropped_through.take_if(|it| *it == through);
                webhook
            }
            (WebhookChange::Rotate(sealed), Some(mut webhook)) => {
                webhook.secrets.truncate(1);
                for earlier in &mut webhook.secrets {
                    earlier.until = Some(entry.at.plus_ms(WEBHOOK_OVERLAP_MS));
                }
                let until = None;
                webhook.secrets.insert(0, WebhookSecret { sealed, until });
                webhook.pause.take_if(|it| *it == WebhookPause::Stolen(()));
                webhook
            }
        };
        webhook.changed_at = entry.index;
        self.tables.webhooks.put(webhook, &mut self.ledger);
        Ok(done)
    }

    fn new_webhook(
        &mut self,
        entry: Entry,
        name: String,
        new: NewWebhook,
    ) -> Result<Webhook, Refusal> {
        if self.tables.webhooks.len() >= WEBHOOKS_MAX {
            return Err(Refusal::Overloaded(StateLimit::Webhooks));
        }
        let application = new.application.map(|name| match self.application(&name) {
            Some(application) => Ok((name, application.users)),
            None => Err(Refusal::UnknownApplication(())),
        });
        let application = application.transpose()?;
        let backlogs = &mut self.indexes.outbox.backlogs;
        backlogs.insert(entry.index, BTreeSet::new());
        Ok(Webhook {
            index: entry.index,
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
            attempts: Attempts::default(),
            created_at: entry.at,
            created_by: new.by,
            headers: WebhookHeaders::default(),
        })
    }

    /// Removes up to [`SWEEP_ENTRY_MAX`] delivered messages from the backlog.
    pub(super) fn note_delivery(&mut self, entry: Entry, note: NoteDelivery) -> Outcome {
        let Some(webhook) = self.tables.webhooks.get(note.webhook) else {
            return Outcome::Refused(Refusal::UnknownWebhook(()));
        };
        let mut webhook = Webhook::clone(webhook);
        let before = (webhook.cursor, webhook.dropped_through);
        for _ in 0..SWEEP_ENTRY_MAX {
            if !self.pass_next(&mut webhook, 0..=note.cursor) {
                break;
            }
        }
        (webhook.dropped_through).take_if(|it| Some(*it) <= note.dropped_through);
        if before != (webhook.cursor, webhook.dropped_through) {
            webhook.attempts.note(entry.at, None);
        }
        if note.error.is_some() {
            webhook.attempts.note(entry.at, note.error);
        }
        if note.is_gone {
            webhook.pause.get_or_insert(WebhookPause::Gone(()));
        }
        self.tables.webhooks.put(webhook, &mut self.ledger);
        Outcome::Done(())
    }

    /// Advances the cursor past the next backlog entry if its index is in `range`.
    fn pass_next(&mut self, webhook: &mut Webhook, within: RangeInclusive<LogIndex>) -> bool {
        let backlog = self.indexes.outbox.backlogs.get_mut(&webhook.index);
        let backlog = backlog.expect("each webhook has a backlog");
        let Some(index) = backlog.first().copied().filter(|it| within.contains(it)) else {
            return false;
        };
        backlog.remove(&index);
        webhook.cursor = index;
        if !self.indexes.outbox.is_awaited(index) {
            self.drop_from_outbox(index);
        }
        true
    }

    /// Adds revocations to the outbox if they end logins that a webhook subscribes to.
    pub(super) fn post(&mut self, entry: Entry, revocations: &[Revocation]) {
        if self.tables.webhooks.len() == 0 {
            return;
        }
        let is_of_console = |scope: &RevocationScope| {
            matches!(scope, RevocationScope::Session(it)
                if self.session(&it.session_id).is_some_and(|it| it.is_of_console()))
        };
        let logins = revocations.iter();
        let logins = logins.filter(|it| it.scope.ends_logins() && !is_of_console(&it.scope));
        let logins: Vec<Revocation> = logins.cloned().collect();
        let has_row = self.tables.outbox.get(entry.index).is_some();
        match &mut self.gathered {
            Some(gathered) if has_row => gathered.posted.extend(logins),
            _ => self.append_to_outbox(entry, logins),
        }
    }

    pub(super) fn append_to_outbox(&mut self, entry: Entry, logins: Vec<Revocation>) {
        let earlier = self.tables.outbox.get(entry.index).cloned();
        let all = earlier.iter().flat_map(|it| &it.0.revocations);
        let row = OutboxEntry(RevocationEntry {
            index: entry.index,
            at: entry.at,
            until: entry.at.plus_ms(self.revocation_retention_ms(entry.at)),
            revocations: all.cloned().chain(logins).collect(),
        });
        if row.0.revocations.is_empty() || !self.webhooks().any(|it| it.hears(&row.0)) {
            return;
        }
        if let Some(earlier) = earlier {
            self.indexes.outbox.remove(&earlier);
        }
        self.indexes.outbox.add(&self.tables, &row);
        self.tables.outbox.put(row, &mut self.ledger);
        while self.indexes.outbox.size > OUTBOX_SIZE_MAX
            && let Some(oldest) = self.tables.outbox.first().map(|it| it.0.index)
            && oldest < entry.index
        {
            self.drop_from_outbox(oldest);
        }
    }

    /// Notifies webhooks of revoked sessions that the feed omits because they have no valid JWTs.
    pub(super) fn post_ended(&mut self, entry: Entry, sessions: &[Session], reason: &str) {
        let revocations = sessions.iter().filter_map(|session| {
            let mut revocation =
                super::sessions::session::of_session(session, Some(reason.to_owned()))?;
            revocation.sessions.push(RevokedSession {
                session_id: session.id,
                users: self.user_group(&session.client_id),
            });
            Some(revocation)
        });
        let revocations: Vec<_> = revocations.collect();
        self.post(entry, &revocations);
    }

    /// Removes an outbox entry. Webhooks that have not delivered it will report a gap to their
    /// receivers.
    fn drop_from_outbox(&mut self, index: LogIndex) {
        let Some(row) = self.tables.outbox.remove(index, &mut self.ledger) else {
            return;
        };
        let waited = self.indexes.outbox.remove(&row);
        if waited.is_empty() {
            return;
        }
        self.change_webhooks(|webhook| {
            if waited.contains(&webhook.index) {
                webhook.dropped_through = webhook.dropped_through.max(Some(index));
            }
        });
    }

    pub(super) fn forget_outbox(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut forgotten = 0;
        while forgotten < max as u64
            && let Some(index) = self.old_outbox_entry(now)
        {
            self.drop_from_outbox(index);
            forgotten += 1;
        }
        forgotten
    }

    /// Pauses all webhooks, because the new cluster cannot know what was revoked or delivered after
    /// the backup.
    pub(super) fn pause_restored_webhooks(&mut self, entry: Entry) {
        self.change_webhooks(|webhook| {
            webhook.pause = Some(WebhookPause::Restored(()));
            webhook.dropped_through = Some(entry.index - 1);
        });
    }

    pub(super) fn end_stolen_webhook_secrets(&mut self) {
        self.change_webhooks(|webhook| {
            webhook.secrets.clear();
            webhook.headers.values = None;
            webhook.pause.get_or_insert(WebhookPause::Stolen(()));
        });
    }

    pub(super) fn reseal_webhook_secret(&mut self, value: Resealed) -> Option<()> {
        let mut webhook = Webhook::clone(self.tables.webhooks.get(value.place)?);
        let secrets = webhook.secrets.iter_mut().map(|it| &mut it.sealed);
        let mut all = secrets.chain(&mut webhook.headers.values);
        *all.find(|it| it.nonce == value.old_nonce)? = value.sealed;
        self.tables.webhooks.put(webhook, &mut self.ledger);
        Some(())
    }

    fn change_webhooks(&mut self, change: impl Fn(&mut Webhook)) {
        for old in self.webhooks().cloned().collect::<Vec<_>>() {
            let mut new = Webhook::clone(&old);
            change(&mut new);
            if new != *old {
                self.tables.webhooks.put(new, &mut self.ledger);
            }
        }
    }
}
