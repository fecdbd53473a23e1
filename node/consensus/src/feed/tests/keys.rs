//! Every stream gets a `keys` event after a key change, even if it was disconnected at the time.

use super::*;

impl FeedNode {
    /// Applies an entry that changes the signing or published keys.
    fn keys_changed(&mut self) -> LogIndex {
        let session = session_of(self.view.read().last_applied() + 1);
        let (index, _, _) = self.applied(start(session));
        self.hub.publish(index, &[Event::SigningKeys]);
        index
    }
}

#[test]
fn key_change_reaches_every_stream() {
    let mut node = FeedNode::formed();
    let mut readers = [
        node.follow(None),
        node.follow(Some(node.hub.reported())),
        node.follow(None),
    ];
    readers.iter_mut().for_each(|reader| drop(reader.now()));
    node.keys_changed();
    for reader in &mut readers {
        assert_eq!(events(&reader.now()), ["keys"]);
    }
}

#[test]
fn resumed_stream_hears_of_missed_key_change() {
    let mut node = FeedNode::formed();
    node.revoked();
    let before = node.hub.reported();
    let revoked = node.revoked();
    let changed = node.keys_changed();
    let heard = node.follow(Some(before)).now();
    assert_eq!(
        (events(&heard), revocations(&heard)),
        (vec!["hello", "keys", "revocation"], vec![revoked])
    );
    // A client that received this index or a later one has also received `keys`.
    assert_eq!(events(&node.follow(Some(changed)).now()), ["hello"]);
    let later = node.revoked();
    let heard = node.follow(Some(changed)).now();
    assert_eq!(
        (events(&heard), revocations(&heard)),
        (vec!["hello", "revocation"], vec![later])
    );
    // A new client fetches the keys anyway.
    assert_eq!(events(&node.follow(None).now()), ["hello"]);
}

#[test]
fn keys_event_follows_a_missed_snapshot() {
    let mut ahead = FeedNode::formed();
    let behind = FeedNode::formed();
    let before = behind.hub.reported();
    let revoked = ahead.revoked();
    *behind.state.write() = ahead.view.read().clone();
    behind.hub.installed(ahead.hub.reported());
    let heard = behind.follow(Some(before)).now();
    assert_eq!(
        (events(&heard), revocations(&heard)),
        (vec!["hello", "keys", "revocation"], vec![revoked])
    );
}

#[test]
fn keys_event_follows_a_restart() {
    let mut node = FeedNode::formed();
    let before = node.hub.reported();
    let revoked = node.revoked();
    let restarted = Hub::new(node.view.clone(), node.clock.clone(), SETTINGS);
    let heard = FrameReader::new(
        restarted
            .subscribe(asked(Some(Position {
                cluster: CLUSTER,
                index: before,
            })))
            .unwrap(),
    )
    .now();
    assert_eq!(
        (events(&heard), revocations(&heard)),
        (vec!["hello", "keys", "revocation"], vec![revoked])
    );
}
