//! The outbox: what each webhook receives, and what happens when a receiver is unavailable.

use super::secrets::stolen::end_stolen;
use super::stored::own_keys::{EXPRESS, Read};
use super::*;
use crate::OldSessions;
use crate::bounds::{OUTBOX_LIFE_MS, OUTBOX_SIZE_MAX};
use curfew_model::command::{
    AddApplication, ChangeWebhook, CreateApiKey, GivenAway, GivenAwayCounts, NewWebhook,
    NoteDelivery, Reseal, Resealed, RevokeExposed, WebhookChange,
};
use curfew_model::domain::{
    ApiKeyId, EncryptedKind, RevocationScope, SealedSecret, Webhook, WebhookHeaders, WebhookPause,
};

fn sealed(n: u8) -> SealedSecret {
    SealedSecret {
        secret_id: [n; 8],
        nonce: [n; 12],
        ciphertext: vec![n; 48],
    }
}

pub(super) fn change(name: &str, change: WebhookChange) -> Command {
    let name = name.to_owned();
    Command::ChangeWebhook(ChangeWebhook { name, change })
}

pub(super) fn add(name: &str, application: Option<&str>) -> Command {
    let new = NewWebhook {
        url: "https://crm.test/".to_owned(),
        application: application.map(str::to_owned),
        secret: sealed(1),
        by: "root".to_owned(),
    };
    change(name, WebhookChange::Add(new))
}

impl World {
    fn with_webhooks(names: &[&str]) -> Self {
        let mut world = Self::newest();
        names
            .iter()
            .for_each(|name| drop(world.run(add(name, None))));
        world
    }

    fn webhook(&self, name: &str) -> Arc<Webhook> {
        self.state.webhook(name).unwrap().clone()
    }

    /// Starts and revokes session `n`, and returns the index of the revocation.
    fn start_and_revoke(&mut self, n: u8) -> LogIndex {
        self.start("ann", n);
        self.apply(revoke(Selector::SessionId(id(n)))).index
    }

    pub(super) fn delivered(&self, name: &str, cursor: LogIndex) -> NoteDelivery {
        NoteDelivery {
            webhook: self.state.webhook(name).map_or(0, |it| it.index),
            cursor,
            ..NoteDelivery::default()
        }
    }

    /// Returns the scopes of all revocations queued for a webhook.
    fn waiting(&self, name: &str) -> Vec<RevocationScope> {
        let next = |after| self.state.next_message(&self.webhook(name), after);
        let messages = std::iter::successors(next(0), |it| next(it.index));
        messages
            .flat_map(|it| it.revocations)
            .map(|it| it.scope)
            .collect()
    }
}

#[test]
fn message_stays_until_each_receiver_has_it() {
    let mut world = World::with_webhooks(&[]);
    world.start_and_revoke(1);
    assert_eq!(world.state.tables.outbox.len(), 0);
    world.run(add("live", None));
    world.run(add("dead", None));
    let [first, second] = [2, 3].map(|n| world.start_and_revoke(n));
    for cursor in [second, first] {
        world.run(Command::NoteDelivery(world.delivered("live", cursor)));
    }
    world.wait(3 * DAY + HOUR);
    world.trim();
    world.reload();
    assert_eq!(["live", "dead"].map(|it| world.waiting(it).len()), [0, 2]);
    world.run(Command::NoteDelivery(world.delivered("dead", first)));
    assert_eq!(
        (
            world.state.tables.outbox.len(),
            world.webhook("dead").dropped_through
        ),
        (1, None)
    );
    world.run(change("dead", WebhookChange::Remove(())));
    world.trim();
    assert_eq!(world.state.tables.outbox.len(), 0);
    world.state.assert_consistent();
}

#[test]
fn receiver_learns_of_dropped_messages() {
    let mut world = World::with_webhooks(&["dead"]);
    let all: Vec<_> = (1..=22).map(|n| world.start_and_revoke(n)).collect();
    assert_eq!(world.waiting("dead").len(), OUTBOX_SIZE_MAX);
    assert_eq!(world.webhook("dead").dropped_through, Some(all[1]));
    world.wait(OUTBOX_LIFE_MS + 1);
    world.trim();
    for (reported, left) in [(all[1], Some(all[21])), (all[21], None)] {
        world.run(Command::NoteDelivery(NoteDelivery {
            dropped_through: Some(reported),
            ..world.delivered("dead", 0)
        }));
        assert_eq!(world.webhook("dead").dropped_through, left);
    }
}

fn add_application(name: &str, key: u8, shares_users_with: Option<&str>) -> Command {
    Command::AddApplication(AddApplication {
        api_key: CreateApiKey {
            id: ApiKeyId([key; 12]),
            name: name.to_owned(),
            application: name.to_owned(),
            scopes: 1,
            hash: SecretHash([key; 32]),
            expires_at: None,
            by: "root".to_owned(),
        },
        audience: name.to_owned(),
        shares_users_with: shares_users_with.map(str::to_owned),
    })
}

#[test]
fn shared_users_count_for_the_oldest_remaining_application() {
    let mut world = World::newest();
    world.run(add_application("wiki", 1, None));
    world.run(add_application("forum", 2, Some("wiki")));
    let users = world.state.user_group("forum");
    let oldest = |world: &World| Some(world.state.first_application(users)?.name.clone());
    assert_eq!(oldest(&world).as_deref(), Some("wiki"));
    let id = ApiKeyId([1; 12]);
    world.run(Command::RevokeApiKey(curfew_model::command::RevokeApiKey {
        id,
    }));
    world.run(Command::RemoveApplication("wiki".to_owned()));
    assert_eq!(oldest(&world).as_deref(), Some("forum"));
}

#[test]
fn application_hears_only_of_its_own_logins() {
    let mut world = World::with_webhooks(&["all"]);
    world.run(add_application("forum", 1, None));
    world.run(add("forum", Some("forum")));
    world.start_and_revoke(1);
    let in_shop = world.start("ann", 2);
    world.run(Command::Patch(Patch {
        at_once: true,
        ..patch(&in_shop)
    }));
    let client_id = "forum".to_owned();
    world.run(Command::Start(Start {
        client_id,
        ..start("ann", 3)
    }));
    world.revoke_user("ann", None);
    assert!(
        matches!(&world.waiting("forum")[..], [RevocationScope::Session(it)] if it.session_id == id(3))
    );
    assert!(matches!(
        world.waiting("all")[..],
        [RevocationScope::Session(_), RevocationScope::User(_)]
    ));
    world.state.assert_consistent();
}

#[test]
fn both_secrets_of_a_rotation_are_rewrapped() {
    let (mut world, kind) = (
        World::with_webhooks(&["crm"]),
        EncryptedKind::WebhookSecret(()),
    );
    world.run(change("crm", WebhookChange::Rotate(sealed(2))));
    let values = world.state.encrypted(kind, 0, world.now).values.into_iter();
    let values = values.map(|it| Resealed {
        place: it.place,
        old_nonce: it.sealed.nonce,
        sealed: sealed(it.sealed.nonce[0] + 10),
    });
    world.run(Command::Reseal(Reseal {
        kind,
        values: values.collect(),
    }));
    let signing = |now| {
        world
            .webhook("crm")
            .secrets_at(now)
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(signing(world.now), [sealed(12), sealed(11)]);
    assert_eq!(signing(world.now.plus_ms(DAY)), [sealed(12)]);
}

#[test]
fn theft_deletes_the_secret_and_reports_stored_logins() {
    let mut world = World::with_webhooks(&["crm"]);
    world.put(EXPRESS, Read::default(), 1, "ann", "data");
    world.run(Command::RevokeExposed(RevokeExposed {
        keep_sessions: true,
        given_away: Some(GivenAway {
            rev_below: 0,
            listed: Vec::new(),
            counts: GivenAwayCounts::default(),
        }),
        ..end_stolen(["a", "b"], [2; 8])
    }));
    world.trim();
    assert!(
        matches!(&world.waiting("crm")[..], [RevocationScope::Session(it)] if it.user_id == "ann")
    );
    let resumed = world.run(change("crm", WebhookChange::Resume(())));
    assert_eq!(refused(resumed), Refusal::WebhookLacksSecret(()));
    world.run(change("crm", WebhookChange::Rotate(sealed(2))));
    assert_eq!(
        (
            world.webhook("crm").pause,
            world.webhook("crm").secrets.len()
        ),
        (None, 1)
    );
}

#[test]
fn restored_cluster_calls_nobody() {
    let mut world = World::with_webhooks(&["crm"]);
    world.restore(OldSessions::Resurrect);
    assert_eq!(world.webhook("crm").pause, Some(WebhookPause::Restored(())));
    assert!(world.webhook("crm").dropped_through.is_some());
}

#[test]
fn skipped_message_leaves_a_gap_for_one_receiver() {
    let mut world = World::with_webhooks(&["stuck", "other"]);
    let [first, second] = [1, 2].map(|n| world.start_and_revoke(n));
    for (wanted, waiting, gap) in [
        (WebhookChange::Skip(second), 2, None),
        (WebhookChange::Skip(first), 1, Some(first)),
        (WebhookChange::Skip(first), 1, Some(first)),
        (WebhookChange::SkipGap(second), 1, Some(first)),
        (WebhookChange::SkipGap(first), 1, None),
    ] {
        world.run(change("stuck", wanted));
        world.reload();
        let seen = (
            world.waiting("stuck").len(),
            world.webhook("stuck").dropped_through,
        );
        assert_eq!(seen, (waiting, gap));
    }
    assert_eq!(world.waiting("other").len(), 2);
    world.state.assert_consistent();
}

#[test]
fn values_of_headers_are_on_the_encrypted_list() {
    let (mut world, kind) = (
        World::with_webhooks(&["crm"]),
        EncryptedKind::WebhookSecret(()),
    );
    let headers = WebhookHeaders {
        names: vec!["authorization".to_owned()],
        values: Some(sealed(7)),
    };
    world.run(change("crm", WebhookChange::SetHeaders(headers)));
    let listed = world.state.encrypted(kind, 0, world.now).values;
    assert_eq!(listed[1].sealed, sealed(7));
    let values = vec![Resealed {
        place: listed[1].place,
        old_nonce: sealed(7).nonce,
        sealed: sealed(8),
    }];
    world.run(Command::Reseal(Reseal { kind, values }));
    assert_eq!(world.webhook("crm").headers.values, Some(sealed(8)));
}
