//! The outbox: what each webhook receives, and what happens when a receiver is unavailable.

use super::secrets::compromise::revoke_exposed;
use super::stored::sessions::{EXPRESS, LastRead};
use super::*;
use crate::SessionRestoreMode;
use crate::limits::{OUTBOX_RETENTION_MS, OUTBOX_SIZE_MAX};
use curfew_model::command::{
    AddApplication, ChangeWebhook, CreateApiKey, ExposedSessionCounts, ExposedSessions, NewWebhook,
    NoteDelivery, Reseal, ResealedValue, RevokeExposed, WebhookChange,
};
use curfew_model::domain::{
    ApiKeyId, EncryptedKind, RevocationScope, SealedSecret, Webhook, WebhookHeaders, WebhookPause,
};

fn sealed_secret(n: u8) -> SealedSecret {
    SealedSecret {
        secret_id: [n; 8],
        nonce: [n; 12],
        ciphertext: vec![n; 48],
    }
}

pub(super) fn change_webhook(name: &str, change: WebhookChange) -> Command {
    let name = name.to_owned();
    Command::ChangeWebhook(ChangeWebhook { name, change })
}

pub(super) fn add_webhook(name: &str, application: Option<&str>) -> Command {
    let webhook = NewWebhook {
        url: "https://crm.test/".to_owned(),
        application: application.map(str::to_owned),
        secret: sealed_secret(1),
        created_by: "root".to_owned(),
    };
    change_webhook(name, WebhookChange::Add(webhook))
}

impl TestEnv {
    fn with_webhooks(names: &[&str]) -> Self {
        let mut env = Self::at_newest_level();
        names
            .iter()
            .for_each(|name| drop(env.run(add_webhook(name, None))));
        env
    }

    fn webhook(&self, name: &str) -> Arc<Webhook> {
        self.state.webhook(name).unwrap().clone()
    }

    /// Starts and revokes session `n`, and returns the index of the revocation.
    fn start_and_revoke(&mut self, n: u8) -> LogIndex {
        self.start("ann", n);
        self.apply(revoke(Selector::SessionId(id(n)))).index
    }

    pub(super) fn delivery(&self, name: &str, cursor: LogIndex) -> NoteDelivery {
        NoteDelivery {
            webhook: self.state.webhook(name).map_or(0, |webhook| webhook.index),
            cursor,
            ..NoteDelivery::default()
        }
    }

    fn queued_scopes(&self, name: &str) -> Vec<RevocationScope> {
        let next = |after| self.state.next_message(&self.webhook(name), after);
        let messages = std::iter::successors(next(0), |message| next(message.index));
        messages
            .flat_map(|message| message.revocations)
            .map(|revocation| revocation.scope)
            .collect()
    }
}

#[test]
fn message_is_retained_until_delivered_to_every_webhook() {
    let mut env = TestEnv::with_webhooks(&[]);
    env.start_and_revoke(1);
    assert_eq!(env.state.tables.outbox.len(), 0);
    env.run(add_webhook("live", None));
    env.run(add_webhook("dead", None));
    let [first, second] = [2, 3].map(|n| env.start_and_revoke(n));
    for cursor in [second, first] {
        env.run(Command::NoteDelivery(env.delivery("live", cursor)));
    }
    env.advance(3 * DAY + HOUR);
    env.delete_expired();
    env.reload();
    assert_eq!(
        ["live", "dead"].map(|name| env.queued_scopes(name).len()),
        [0, 2]
    );
    env.run(Command::NoteDelivery(env.delivery("dead", first)));
    assert_eq!(
        (
            env.state.tables.outbox.len(),
            env.webhook("dead").dropped_through
        ),
        (1, None)
    );
    env.run(change_webhook("dead", WebhookChange::Remove));
    env.delete_expired();
    assert_eq!(env.state.tables.outbox.len(), 0);
    env.state.assert_consistent();
}

#[test]
fn dropped_messages_are_tracked_until_reported() {
    let mut env = TestEnv::with_webhooks(&["dead"]);
    let indexes: Vec<_> = (1..=22).map(|n| env.start_and_revoke(n)).collect();
    assert_eq!(env.queued_scopes("dead").len(), OUTBOX_SIZE_MAX);
    assert_eq!(env.webhook("dead").dropped_through, Some(indexes[1]));
    env.advance(OUTBOX_RETENTION_MS + 1);
    env.delete_expired();
    for (reported, unreported) in [(indexes[1], Some(indexes[21])), (indexes[21], None)] {
        env.run(Command::NoteDelivery(NoteDelivery {
            dropped_through: Some(reported),
            ..env.delivery("dead", 0)
        }));
        assert_eq!(env.webhook("dead").dropped_through, unreported);
    }
}

pub(super) fn add_application(name: &str, key: u8, shares_users_with: Option<&str>) -> Command {
    Command::AddApplication(AddApplication {
        api_key: CreateApiKey {
            id: ApiKeyId([key; 12]),
            name: name.to_owned(),
            application: name.to_owned(),
            scopes: 1,
            hash: SecretHash([key; 32]),
            expires_at: None,
            created_by: "root".to_owned(),
        },
        audience: name.to_owned(),
        shares_users_with: shares_users_with.map(str::to_owned),
    })
}

#[test]
fn shared_users_are_attributed_to_oldest_remaining_application() {
    let mut env = TestEnv::at_newest_level();
    env.run(add_application("wiki", 1, None));
    env.run(add_application("forum", 2, Some("wiki")));
    let user_group = env.state.user_group("forum");
    let oldest = |env: &TestEnv| Some(env.state.first_application(user_group)?.name.clone());
    assert_eq!(oldest(&env).as_deref(), Some("wiki"));
    let id = ApiKeyId([1; 12]);
    env.run(Command::RevokeApiKey(curfew_model::command::RevokeApiKey {
        id,
    }));
    env.run(Command::RemoveApplication("wiki".to_owned()));
    assert_eq!(oldest(&env).as_deref(), Some("forum"));
}

#[test]
fn application_webhook_receives_only_its_own_revocations() {
    let mut env = TestEnv::with_webhooks(&["all"]);
    env.run(add_application("forum", 1, None));
    env.run(add_webhook("forum", Some("forum")));
    env.start_and_revoke(1);
    let shop_session = env.start("ann", 2);
    env.run(Command::Patch(Patch {
        revoke_old_jwts: true,
        ..patch(&shop_session)
    }));
    let client_id = "forum".to_owned();
    env.run(Command::Start(Start {
        client_id,
        ..start("ann", 3)
    }));
    env.revoke_user("ann", None);
    assert!(
        matches!(&env.queued_scopes("forum")[..], [RevocationScope::Session(scope)] if scope.session_id == id(3))
    );
    assert!(matches!(
        env.queued_scopes("all")[..],
        [RevocationScope::Session(_), RevocationScope::User(_)]
    ));
    env.state.assert_consistent();
}

#[test]
fn current_and_previous_secrets_are_both_rewrapped() {
    let mut env = TestEnv::with_webhooks(&["crm"]);
    let kind = EncryptedKind::WebhookSecret;
    env.run(change_webhook(
        "crm",
        WebhookChange::Rotate(sealed_secret(2)),
    ));
    let values = env
        .state
        .encrypted_values(kind, 0, env.now)
        .values
        .into_iter();
    let values = values.map(|value| ResealedValue {
        slot: value.slot,
        old_nonce: value.sealed.nonce,
        sealed: sealed_secret(value.sealed.nonce[0] + 10),
    });
    env.run(Command::Reseal(Reseal {
        kind,
        values: values.collect(),
    }));
    let active_secrets = |now| {
        env.webhook("crm")
            .active_secrets(now)
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(
        active_secrets(env.now),
        [sealed_secret(12), sealed_secret(11)]
    );
    assert_eq!(active_secrets(env.now.plus_ms(DAY)), [sealed_secret(12)]);
}

#[test]
fn compromise_recovery_clears_secret_and_queues_revocations() {
    let mut env = TestEnv::with_webhooks(&["crm"]);
    env.put(EXPRESS, LastRead::default(), 1, "ann", "data");
    env.run(Command::RevokeExposed(RevokeExposed {
        keep_sessions: true,
        exposed: Some(ExposedSessions {
            rev_below: 0,
            listed: Vec::new(),
            counts: ExposedSessionCounts::default(),
        }),
        ..revoke_exposed(["a", "b"], [2; 8])
    }));
    env.delete_expired();
    assert!(
        matches!(&env.queued_scopes("crm")[..], [RevocationScope::Session(scope)] if scope.user_id == "ann")
    );
    let outcome = env.run(change_webhook("crm", WebhookChange::Resume));
    assert_eq!(expect_rejection(outcome), Rejection::WebhookSecretMissing);
    env.run(change_webhook(
        "crm",
        WebhookChange::Rotate(sealed_secret(2)),
    ));
    assert_eq!(
        (env.webhook("crm").pause, env.webhook("crm").secrets.len()),
        (None, 1)
    );
}

#[test]
fn webhooks_are_paused_after_restore() {
    let mut env = TestEnv::with_webhooks(&["crm"]);
    env.restore(SessionRestoreMode::Resurrect);
    assert_eq!(env.webhook("crm").pause, Some(WebhookPause::Restored));
    assert!(env.webhook("crm").dropped_through.is_some());
}

#[test]
fn skipping_message_affects_only_one_webhook() {
    let mut env = TestEnv::with_webhooks(&["stuck", "other"]);
    let [first, second] = [1, 2].map(|n| env.start_and_revoke(n));
    for (skip, queued, gap) in [
        (WebhookChange::Skip(second), 2, None),
        (WebhookChange::Skip(first), 1, Some(first)),
        (WebhookChange::Skip(first), 1, Some(first)),
        (WebhookChange::SkipGap(second), 1, Some(first)),
        (WebhookChange::SkipGap(first), 1, None),
    ] {
        env.run(change_webhook("stuck", skip));
        env.reload();
        let actual = (
            env.queued_scopes("stuck").len(),
            env.webhook("stuck").dropped_through,
        );
        assert_eq!(actual, (queued, gap));
    }
    assert_eq!(env.queued_scopes("other").len(), 2);
    env.state.assert_consistent();
}

#[test]
fn header_values_can_be_rewrapped() {
    let mut env = TestEnv::with_webhooks(&["crm"]);
    let kind = EncryptedKind::WebhookSecret;
    let headers = WebhookHeaders {
        names: vec!["authorization".to_owned()],
        values: Some(sealed_secret(7)),
    };
    env.run(change_webhook("crm", WebhookChange::SetHeaders(headers)));
    let encrypted = env.state.encrypted_values(kind, 0, env.now).values;
    assert_eq!(encrypted[1].sealed, sealed_secret(7));
    let values = vec![ResealedValue {
        slot: encrypted[1].slot,
        old_nonce: sealed_secret(7).nonce,
        sealed: sealed_secret(8),
    }];
    env.run(Command::Reseal(Reseal { kind, values }));
    assert_eq!(env.webhook("crm").headers.values, Some(sealed_secret(8)));
}
