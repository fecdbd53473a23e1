//! The API key lifecycle.

use crate::tests::*;
use crate::{
    API_KEY_NOTE_INTERVAL_MS, API_KEY_OVERLAP_MAX_MS, API_KEYS_MAX, EXPIRED_API_KEY_LIFE_MS,
    LoadError, Loader,
};
use curfew_model::command::{CreateApiKey, NoteApiKeys, RevokeApiKey, RotateApiKey};
use curfew_model::domain::{ApiKey, ApiKeyId, ApiKeyStatus, ROOT_KEY_NAME};

fn key(n: u8) -> SecretHash {
    SecretHash([100 + n; 32])
}

fn create(n: u8) -> CreateApiKey {
    CreateApiKey {
        id: ApiKeyId([n; 12]),
        name: format!("key-{n}"),
        application: "shop".to_owned(),
        scopes: 3,
        hash: key(n),
        expires_at: None,
        by: "root".to_owned(),
    }
}

fn create_n(n: u8) -> Command {
    Command::CreateApiKey(create(n))
}

fn rotate(n: u8, to: u8, overlap_ms: u64) -> Command {
    Command::RotateApiKey(RotateApiKey {
        id: ApiKeyId([n; 12]),
        hash: key(to),
        overlap_ms,
    })
}

fn revoke_n(n: u8) -> Command {
    Command::RevokeApiKey(RevokeApiKey {
        id: ApiKeyId([n; 12]),
    })
}

impl World {
    fn api_key(&self, n: u8) -> &ApiKey {
        self.state
            .api_key(ApiKeyId([n; 12]))
            .expect("the API key is there")
    }

    fn opens(&self, n: u8) -> bool {
        self.state.still_opens(&key(n), self.now)
    }

    fn used(&mut self, n: u8, at: Timestamp) -> Outcome {
        self.run(Command::NoteApiKeys(NoteApiKeys {
            used: vec![(ApiKeyId([n; 12]), at)],
        }))
    }
}

fn tells_of(applied: &Applied, n: u8) -> bool {
    applied
        .events
        .contains(&Event::ApiKeyRevoked(ApiKeyId([n; 12])))
}

#[test]
fn api_key_is_valid_until_it_is_revoked() {
    let mut world = World::new();
    assert!(!world.opens(1));
    assert_eq!(world.run(create_n(1)), Outcome::Done(()));
    let created = world.api_key(1);
    assert_eq!(
        (
            created.index,
            created.created_at,
            created.scopes,
            created.created_by.as_str()
        ),
        (world.index, world.now, 3, "root")
    );
    assert!(
        world.opens(1) && world.state.still_opens(&SecretHash([7; 32]), world.now),
        "the root key opens beside it"
    );
    let revoked = world.apply(revoke_n(1));
    assert!(revoked.outcome == Outcome::Done(()) && tells_of(&revoked, 1));
    assert!(!world.opens(1) && world.state.api_key_by_hash(&key(1)).is_none());
    assert_eq!(refused(world.run(revoke_n(1))), Refusal::UnknownApiKey(()));
}

#[test]
fn ids_hashes_and_names_are_unique() {
    let mut world = World::new();
    world.run(create_n(1));
    let refuse = |world: &mut World, change: fn(&mut CreateApiKey)| {
        let mut command = create(2);
        change(&mut command);
        refused(world.run(Command::CreateApiKey(command)))
    };
    assert_eq!(
        refuse(&mut world, |it| it.id = ApiKeyId([1; 12])),
        Refusal::Taken(())
    );
    assert_eq!(
        refuse(&mut world, |it| it.hash = key(1)),
        Refusal::Taken(())
    );
    assert_eq!(
        refuse(&mut world, |it| it.hash = SecretHash([7; 32])),
        Refusal::Taken(()),
        "the root key's"
    );
    assert_eq!(
        refuse(&mut world, |it| it.name = "key-1".to_owned()),
        Refusal::NameTaken(())
    );
    assert_eq!(
        refuse(&mut world, |it| it.name = ROOT_KEY_NAME.to_owned()),
        Refusal::NameTaken(())
    );
    world.run(revoke_n(1));
    assert_eq!(
        world.run(Command::CreateApiKey(CreateApiKey {
            name: "key-1".to_owned(),
            ..create(2)
        })),
        Outcome::Done(()),
        "a name is free again"
    );
}

#[test]
fn old_secret_is_valid_until_the_overlap_ends() {
    let mut world = World::new();
    world.run(create_n(1));
    world.wait(MINUTE);
    let rotated = world.apply(rotate(1, 2, HOUR));
    assert!(
        rotated.outcome == Outcome::Done(()) && !tells_of(&rotated, 1),
        "nothing has ended yet"
    );
    let (until, row) = (world.now.plus_ms(HOUR), world.api_key(1).clone());
    assert_eq!(
        (row.rotated_at, row.overlap_until(world.now)),
        (Some(world.now), Some(until))
    );
    world.wait(HOUR - 1);
    assert!(
        world.opens(1) && world.opens(2),
        "both until the last moment"
    );
    world.wait(1);
    assert!(!world.opens(1) && world.opens(2));
    assert_eq!(
        world.api_key(1).status(&key(1), world.now),
        ApiKeyStatus::Replaced(until)
    );
    assert_eq!(world.api_key(1).overlap_until(world.now), None);
    assert_eq!(
        refused(world.run(rotate(1, 1, 0))),
        Refusal::Taken(()),
        "the previous key does not come back"
    );
}

#[test]
fn rotation_without_overlap_ends_the_old_secret() {
    let mut world = World::new();
    world.run(create_n(1));
    let rotated = world.apply(rotate(1, 2, 0));
    assert!(tells_of(&rotated, 1));
    assert!(!world.opens(1) && world.opens(2));
    assert_eq!(world.state.api_key_by_hash(&key(1)), None);
}

#[test]
fn a_second_rotation_ends_the_first_overlap() {
    let mut world = World::new();
    world.run(create_n(1));
    world.run(rotate(1, 2, DAY));
    let rotated = world.apply(rotate(1, 3, HOUR));
    assert!(tells_of(&rotated, 1), "the first key has ended");
    assert!(!world.opens(1) && world.opens(2) && world.opens(3));
}

#[test]
fn invalid_rotation_is_refused() {
    let mut world = World::new();
    world.run(create_n(1));
    world.run(create_n(2));
    assert_eq!(
        refused(world.run(rotate(9, 3, 0))),
        Refusal::UnknownApiKey(())
    );
    assert_eq!(refused(world.run(rotate(1, 2, 0))), Refusal::Taken(()));
    assert_eq!(
        refused(world.run(rotate(1, 1, 0))),
        Refusal::Taken(()),
        "a rotation to the same key is none"
    );
    assert_eq!(
        refused(world.run(rotate(1, 3, API_KEY_OVERLAP_MAX_MS + 1))),
        Refusal::AboveCap(API_KEY_OVERLAP_MAX_MS)
    );
    assert_eq!(
        world.run(rotate(1, 3, API_KEY_OVERLAP_MAX_MS)),
        Outcome::Done(())
    );
}

#[test]
fn expired_key_is_listed_for_a_month() {
    let mut world = World::new();
    let expires_at = Some(world.now.plus_ms(HOUR));
    world.run(Command::CreateApiKey(CreateApiKey {
        expires_at,
        ..create(1)
    }));
    world.run(create_n(2));
    world.run(rotate(1, 3, DAY));
    world.wait(HOUR - 1);
    assert!(world.opens(1) && world.opens(3));
    world.wait(1);
    assert!(
        !world.opens(1) && !world.opens(3),
        "an overlap does not outlive the key"
    );
    world.wait(EXPIRED_API_KEY_LIFE_MS);
    world.trim();
    assert!(
        !world.state.has_expired_records(world.now)
            && world.state.api_key(ApiKeyId([1; 12])).is_some()
    );
    world.wait(1);
    assert!(world.state.has_expired_records(world.now));
    world.trim();
    assert_eq!(world.state.api_key(ApiKeyId([1; 12])), None);
    assert!(world.opens(2) && !world.state.has_expired_records(world.now));
}

#[test]
fn time_of_last_use_never_goes_back() {
    let mut world = World::new();
    world.run(create_n(1));
    let first = world.now;
    assert_eq!(world.used(1, first.plus_ms(DAY)), Outcome::Count(1));
    assert_eq!(
        world.api_key(1).last_used_at,
        Some(first),
        "nothing is used in the future"
    );
    world.wait(DAY);
    for (used, count) in [
        (first, 0),
        (first.plus_ms(API_KEY_NOTE_INTERVAL_MS - 1), 0),
        (first.plus_ms(API_KEY_NOTE_INTERVAL_MS), 1),
        (first, 0),
    ] {
        assert_eq!(world.used(1, used), Outcome::Count(count));
    }
    assert_eq!(
        world.api_key(1).last_used_at,
        Some(first.plus_ms(API_KEY_NOTE_INTERVAL_MS))
    );
    assert_eq!(
        world.used(9, first),
        Outcome::Count(0),
        "a key that was revoked meanwhile"
    );
}

#[test]
fn keys_are_bounded_and_listed_in_order() {
    let mut world = World::new();
    for n in 0..API_KEYS_MAX as u64 {
        let mut command = create(1);
        command.id.0[..8].copy_from_slice(&n.to_be_bytes());
        command.hash.0[..8].copy_from_slice(&n.to_be_bytes());
        command.name = format!("key {n}");
        assert_eq!(world.run(Command::CreateApiKey(command)), Outcome::Done(()));
        world.wait(SECOND);
    }
    let before = world.state.digest();
    assert_eq!(
        refused(world.run(create_n(99))),
        Refusal::Overloaded(StateLimit::ApiKeys)
    );
    assert_ne!(world.state.digest(), before, "time passes all the same");
    let first = world.state.api_keys_after(None, 2);
    let second = world.state.api_keys_after(Some(first[1].index), 2);
    let names: Vec<_> = first
        .iter()
        .chain(&second)
        .map(|it| it.name.as_str())
        .collect();
    assert_eq!(names, ["key 0", "key 1", "key 2", "key 3"]);
    assert!(
        world
            .state
            .api_keys_after(Some(LogIndex::MAX), 2)
            .is_empty()
    );
}

#[test]
fn repeated_command_is_done_once() {
    let mut world = World::new();
    let request = world.request(create_n(1));
    let first = world.apply_request(request.clone());
    let again = world.apply_request(request);
    assert_eq!((first.index, first.outcome), (again.index, again.outcome));
    let request = world.request(rotate(1, 2, HOUR));
    world.apply_request(request.clone());
    assert_eq!(world.apply_request(request).outcome, Outcome::Done(()));
    assert!(
        world.opens(1) && world.opens(2),
        "a repetition does not end the overlap"
    );
}

#[test]
fn keys_are_reloaded_and_duplicates_refused() {
    let mut world = World::new();
    let expires_at = Some(world.now.plus_ms(HOUR));
    world.run(create_n(1));
    world.run(Command::CreateApiKey(CreateApiKey {
        expires_at,
        ..create(2)
    }));
    world.run(rotate(1, 3, HOUR));
    let rows: Vec<_> = world.state.rows().collect();
    let load = |rows: &[(Vec<u8>, Vec<u8>)]| {
        let mut loader = Loader::new();
        for (key, value) in rows {
            loader.row(key, value).expect("a row");
        }
        loader.finish(world.index)
    };
    let back = load(&rows).expect("a state");
    assert_eq!(back.digest(), world.state.digest());
    for (n, opens) in [(1, true), (2, true), (3, true), (4, false)] {
        assert_eq!(back.still_opens(&key(n), world.now), opens, "{n}");
    }
    assert!(back.has_expired_records(world.now.plus_ms(HOUR + EXPIRED_API_KEY_LIFE_MS + 1)));
    let twin = ApiKey {
        index: 1,
        id: ApiKeyId([9; 12]),
        name: "twin".to_owned(),
        ..world.api_key(1).clone()
    };
    let mut with_twin = rows;
    let mut row_key = vec![12];
    row_key.extend_from_slice(&1_u64.to_be_bytes());
    with_twin.push((row_key, curfew_model::codec::encode(&twin)));
    assert!(matches!(
        load(&with_twin).map(|_| ()),
        Err(LoadError::Contradiction(_))
    ));
}
