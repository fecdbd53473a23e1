//! A revoked application is one record for current subscribers, and a list of sessions for others.

use super::*;
use curfew_model::codec::NEWEST_LEVEL;
use curfew_model::command::{
    ChangeWebhook, EXPANDED_SESSIONS_MAX, FinalizeEndings, NewWebhook, WebhookChange,
};
use curfew_model::domain::{CONSOLE_CLIENT_ID, SealedSecret, UserGroup};
use serde_json::{Value, json};

const LEGACY: SupportedScopes = SupportedScopes {
    change: true,
    application: false,
};

fn new_node() -> FeedNode {
    let policy = Policy {
        tombstone_retention_ms: 60_000,
        ..Policy::default()
    };
    let mut node = FeedNode::with_policy(SETTINGS, policy);
    node.apply_and_publish(Command::RaiseLevel(NEWEST_LEVEL));
    node
}

impl FeedNode {
    fn start_shop_sessions(&mut self, count: usize) -> Vec<Value> {
        self.start_sessions_for("shop", count)
    }

    fn start_sessions_for(&mut self, application: &str, count: usize) -> Vec<Value> {
        let start = |_| {
            let id = test_session_id(self.view.read().last_applied() + 1);
            let Command::Start(start) = start_command(id) else {
                unreachable!()
            };
            self.apply_and_publish(Command::Start(Start {
                client_id: application.into(),
                ..start
            }));
            json!(id.to_string())
        };
        (0..count).map(start).collect()
    }

    fn revoke_shop(&mut self, expected_count: usize) -> LogIndex {
        let (index, outcome, events) = self.apply(Command::Revoke(Revoke {
            selector: Selector::Application("shop".into()),
            reason: Some("leak".into()),
            revoked_by: "root".into(),
        }));
        assert_eq!(outcome, Outcome::Count(expected_count as u64));
        self.hub.publish(index, &events);
        index
    }

    fn finalize(&mut self, max: u64) {
        self.apply_and_publish(Command::FinalizeEndings(FinalizeEndings { max }));
    }

    fn subscribe_legacy(&self, index: LogIndex) -> FrameReader {
        let after = Some(Position {
            cluster: CLUSTER,
            index,
        });
        let subscription = Subscription {
            scopes: LEGACY,
            ..new_subscription(after)
        };
        FrameReader::new(self.hub.subscribe(subscription).unwrap())
    }

    fn list_all(
        &self,
        limit: usize,
        scopes: SupportedScopes,
        users: Option<UserGroup>,
    ) -> Vec<Value> {
        let page = |cursor| self.hub.list(cursor, limit, scopes, users);
        std::iter::successors(page(None), |last| page(Some(last.next_cursor?)))
            .flat_map(|page| page.revocations.to_values())
            .collect()
    }
}

fn session_ids(revocations: &[Value]) -> Vec<Value> {
    revocations
        .iter()
        .map(|revocation| revocation["session_id"].clone())
        .collect()
}

#[test]
fn current_subscriber_receives_one_record() {
    let mut node = new_node();
    node.start_shop_sessions(300);
    let mut stream = node.subscribe(None);
    let index = node.revoke_shop(300);
    node.finalize(1_000);
    assert_eq!(revocation_indexes(&stream.drain()), [index]);
    let listed = node.list_all(10, SupportedScopes::ALL, None);
    let fields = ["scope", "application", "rev_below", "reason"].map(|name| &listed[0][name]);
    assert_eq!(json!(fields), json!(["application", "shop", index, "leak"]));
    assert_eq!(listed.len(), 1);
}

#[test]
fn legacy_stream_advances_only_after_the_last_session() {
    let mut node = new_node();
    let ids = node.start_shop_sessions(600);
    node.start_session();
    let before = node.hub.last_published();
    let live = node.subscribe_legacy(before);
    let index = node.revoke_shop(600);
    node.start_shop_sessions(1);
    node.finalize(300);
    let resumed = node.subscribe_legacy(before);
    node.send_heartbeat();
    for mut stream in [live, resumed] {
        let frames = stream.drain();
        assert_eq!(
            event_names(&frames),
            [
                "hello",
                "revocation",
                "revocation",
                "revocation",
                "heartbeat"
            ]
        );
        assert_eq!(revocation_indexes(&frames), [before, before, index]);
        assert_eq!(
            [1, 2, 3].map(|part| frames[part].id),
            [None, None, Some(index)]
        );
        let parts = frames[1..4]
            .iter()
            .map(|frame| frame.data["revocations"].as_array().unwrap());
        assert_eq!(
            parts.flat_map(|part| session_ids(part)).collect::<Vec<_>>(),
            ids
        );
    }
}

#[test]
fn legacy_list_has_each_session_once_at_any_page_size() {
    let mut node = new_node();
    let mut ids = Vec::new();
    for count in [5, 1, 4] {
        ids.extend(node.start_shop_sessions(count));
        let other = node.start_session();
        node.revoke_shop(count);
        node.apply_and_publish(revoke_command(other));
        ids.push(json!(other.to_string()));
        node.finalize(2);
    }
    for limit in 1..15 {
        assert_eq!(
            session_ids(&node.list_all(limit, LEGACY, None)),
            ids,
            "limit {limit}"
        );
    }
    node.view.read().assert_consistent();
}

#[test]
fn large_application_is_left_to_the_list() {
    let mut node = new_node();
    node.start_sessions_for(CONSOLE_CLIENT_ID, 1);
    node.start_shop_sessions(5);
    node.start_session();
    let other_rev = node.hub.last_published();
    let ids = node.start_shop_sessions(EXPANDED_SESSIONS_MAX + 1);
    let mut stream = node.subscribe_legacy(node.hub.last_published());
    node.revoke_shop(5 + ids.len());
    node.send_heartbeat();
    assert_eq!(event_names(&stream.drain()), ["hello", "resync", "keys"]);
    let listed = node.list_all(1_000, LEGACY, None);
    assert_eq!(
        json!([listed[0]["scope"], listed[0]["rev_below"]]),
        json!(["all", other_rev])
    );
    assert_eq!(session_ids(&listed[1..]), ids);
}

#[test]
fn tombstones_outlast_the_revocation() {
    let mut node = new_node();
    let ids = node.start_shop_sessions(3);
    node.revoke_shop(3);
    node.finalize(3);
    node.now = node.now.plus_ms(120_000);
    node.apply_and_publish(Command::DeleteExpired(DeleteExpired { max: 10 }));
    assert_eq!(session_ids(&node.list_all(10, LEGACY, None)), ids);
    node.prune_revocations();
    node.apply_and_publish(Command::DeleteExpired(DeleteExpired { max: 10 }));
    assert_eq!(node.view.read().tombstone_count(), 0);
}

#[test]
fn other_applications_see_no_user_or_reason() {
    let mut node = new_node();
    node.start_shop_sessions(1);
    node.revoke_shop(1);
    for scopes in [LEGACY, SupportedScopes::ALL] {
        let text = |users| node.list_all(10, scopes, Some(users))[0].to_string();
        let redacted = text(UserGroup(9));
        assert!(
            !redacted.contains("leak") && !redacted.contains("user-"),
            "{redacted}"
        );
        assert!(text(UserGroup::COMMON).contains("leak"));
    }
}

#[test]
fn legacy_list_matches_the_stream_for_every_reader() {
    const TEXT: &str = "a\"},{\\\n\u{0}é";
    for reason in [None, Some(TEXT.to_owned())] {
        let mut node = new_node();
        node.start_shop_sessions(2);
        let Command::Start(start) = start_command(test_session_id(99)) else {
            unreachable!()
        };
        node.apply_and_publish(Command::Start(Start {
            client_id: "shop".into(),
            user_id: Some(TEXT.into()),
            ..start
        }));
        let readers = [
            None,
            Some(UserGroup(9)),
            Some(UserGroup::COMMON),
            Some(UserGroup(8)),
        ]
        .map(|users| {
            let subscription = Subscription {
                scopes: LEGACY,
                users,
                ..new_subscription(None)
            };
            (
                users,
                FrameReader::new(node.hub.subscribe(subscription).unwrap()),
            )
        });
        node.apply_and_publish(Command::Revoke(Revoke {
            selector: Selector::Application("shop".into()),
            reason,
            revoked_by: "root".into(),
        }));
        for (users, mut stream) in readers {
            let listed = node.list_all(2, LEGACY, users);
            assert_eq!(listed.len(), 3);
            assert_eq!(json!(listed), stream.drain()[1].data["revocations"]);
        }
    }
}

#[test]
fn webhooks_receive_each_session_once() {
    let mut node = new_node();
    let change = WebhookChange::Add(NewWebhook {
        url: "https://crm.test/".into(),
        application: None,
        secret: SealedSecret {
            secret_id: [1; 8],
            nonce: [1; 12],
            ciphertext: vec![1; 48],
        },
        created_by: "root".into(),
    });
    node.apply_and_publish(Command::ChangeWebhook(ChangeWebhook {
        name: "crm".into(),
        change,
    }));
    let ids = node.start_shop_sessions(5);
    node.revoke_shop(5);
    node.finalize(3);
    node.finalize(3);
    let state = node.view.read();
    let next = |after| state.next_message(state.webhook("crm").unwrap(), after);
    let messages = std::iter::successors(next(0), |message| next(message.index));
    let delivered = messages
        .flat_map(|entry| session_ids(json!(frame::EntryRevocations(&entry)).as_array().unwrap()));
    assert_eq!(delivered.collect::<Vec<_>>(), ids);
}
