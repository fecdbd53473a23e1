//! A revoked application is one record for subscribers, and a list of sessions for webhooks.

use super::*;
use curfew_model::codec::NEWEST_LEVEL;
use curfew_model::command::{ChangeWebhook, FinalizeEndings, NewWebhook, WebhookChange};
use curfew_model::domain::{SealedSecret, UserGroup};
use serde_json::{Value, json};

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
            request_id: None,
        }));
        assert_eq!(outcome, Outcome::Count(expected_count as u64));
        self.hub.publish(index, &events);
        index
    }

    fn finalize(&mut self, max: u64) {
        self.apply_and_publish(Command::FinalizeEndings(FinalizeEndings { max }));
    }

    fn list_all(&self, limit: usize, users: Option<UserGroup>) -> Vec<Value> {
        let page = |cursor| self.hub.list(cursor, limit, users);
        std::iter::successors(page(None), |last| page(Some(last.next_cursor?)))
            .flat_map(|page| to_values(&page))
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
fn subscriber_receives_one_record() {
    let mut node = new_node();
    node.start_shop_sessions(300);
    let mut stream = node.subscribe(None);
    let index = node.revoke_shop(300);
    node.finalize(1_000);
    assert_eq!(revocation_indexes(&stream.drain()), [index]);
    let listed = node.list_all(10, None);
    let fields = ["scope", "application", "rev_below", "reason"].map(|name| &listed[0][name]);
    assert_eq!(json!(fields), json!(["application", "shop", index, "leak"]));
    assert_eq!(listed.len(), 1);
}

#[test]
fn revocation_outlasts_its_tombstones() {
    let mut node = new_node();
    node.start_shop_sessions(3);
    node.revoke_shop(3);
    node.finalize(3);
    node.now = node.now.plus_ms(120_000);
    node.apply_and_publish(Command::DeleteExpired(DeleteExpired { max: 10 }));
    assert_eq!(node.view.read().tombstone_count(), 0);
    assert_eq!(node.list_all(10, None)[0]["scope"], "application");
}

#[test]
fn other_applications_see_no_user_or_reason() {
    let mut node = new_node();
    node.start_shop_sessions(1);
    node.revoke_shop(1);
    let text = |users| node.list_all(10, Some(users))[0].to_string();
    let redacted = text(UserGroup(9));
    assert!(
        !redacted.contains("leak") && !redacted.contains("user-"),
        "{redacted}"
    );
    assert!(text(UserGroup::COMMON).contains("leak"));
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
