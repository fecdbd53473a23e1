//! Every stream gets a `keys` event after a key change, even if it was disconnected at the time.

use super::*;

impl FeedNode {
    /// Applies an entry that changes the signing or published keys.
    fn change_keys(&mut self) -> LogIndex {
        let session = test_session_id(self.view.read().last_applied() + 1);
        let (index, _, _) = self.apply(start_command(session));
        self.hub.publish(index, &[Event::SigningKeys]);
        index
    }
}

#[test]
fn key_change_reaches_every_stream() {
    let mut node = FeedNode::new();
    let mut readers = [
        node.subscribe(None),
        node.subscribe(Some(node.hub.last_published())),
        node.subscribe(None),
    ];
    readers.iter_mut().for_each(|reader| drop(reader.drain()));
    node.change_keys();
    for reader in &mut readers {
        assert_eq!(event_names(&reader.drain()), ["keys"]);
    }
}

#[test]
fn resumed_stream_receives_missed_key_change() {
    let mut node = FeedNode::new();
    node.revoke_new_session();
    let before = node.hub.last_published();
    let revoked = node.revoke_new_session();
    let key_change_index = node.change_keys();
    let frames = node.subscribe(Some(before)).drain();
    assert_eq!(
        (event_names(&frames), revocation_indexes(&frames)),
        (vec!["hello", "keys", "revocation"], vec![revoked])
    );
    // A client that received this index or a later one has also received `keys`.
    assert_eq!(
        event_names(&node.subscribe(Some(key_change_index)).drain()),
        ["hello"]
    );
    let later = node.revoke_new_session();
    let frames = node.subscribe(Some(key_change_index)).drain();
    assert_eq!(
        (event_names(&frames), revocation_indexes(&frames)),
        (vec!["hello", "revocation"], vec![later])
    );
    // A new client fetches the keys anyway.
    assert_eq!(event_names(&node.subscribe(None).drain()), ["hello"]);
}

#[test]
fn resuming_after_snapshot_sends_keys_event() {
    let mut ahead = FeedNode::new();
    let behind = FeedNode::new();
    let before = behind.hub.last_published();
    let revoked = ahead.revoke_new_session();
    *behind.state.write() = ahead.view.read().clone();
    behind.hub.publish_snapshot(ahead.hub.last_published());
    let frames = behind.subscribe(Some(before)).drain();
    assert_eq!(
        (event_names(&frames), revocation_indexes(&frames)),
        (vec!["hello", "keys", "revocation"], vec![revoked])
    );
}

#[test]
fn resuming_after_restart_sends_keys_event() {
    let mut node = FeedNode::new();
    let before = node.hub.last_published();
    let revoked = node.revoke_new_session();
    let restarted = Hub::new(node.view.clone(), node.clock.clone(), SETTINGS);
    let frames = FrameReader::new(
        restarted
            .subscribe(new_subscription(Some(Position {
                cluster: CLUSTER,
                index: before,
            })))
            .unwrap(),
    )
    .drain();
    assert_eq!(
        (event_names(&frames), revocation_indexes(&frames)),
        (vec!["hello", "keys", "revocation"], vec![revoked])
    );
}
