//! Tracking of API keys whose verifiers keep accepting tokens while stale.

use super::*;
use crate::{ACCEPT_SECONDS_MAX, ACCEPTING_KEYS_MAX, LoadError, Loader};
use curfew_model::command::NoteAccepting;

fn note(key_name: &str, accept_seconds: u64) -> Command {
    Command::NoteAccepting(NoteAccepting {
        key_name: key_name.to_owned(),
        accept_seconds,
    })
}

impl World {
    fn accepts(&self, key_name: &str) -> Option<u64> {
        self.state
            .accepting_of(key_name)
            .map(|it| it.accept_seconds)
    }
}

#[test]
fn longest_declared_time_stays() {
    let mut world = World::new();
    assert_eq!(world.accepts("edge"), None);
    for (seconds, known, writes) in [
        (60, 60, true),
        (60, 60, false),
        (30, 60, false),
        (90, 90, true),
    ] {
        let rows = world.apply(note("edge", seconds)).rows;
        assert_eq!(
            rows.iter().any(|row| row.key[0] == 14),
            writes,
            "{seconds}: {rows:?}"
        );
        assert_eq!(world.accepts("edge"), Some(known));
    }
    assert_eq!(world.state.accepting().count(), 1, "one row for each name");
    assert_eq!(
        world.run(note("edge", ACCEPT_SECONDS_MAX + 1)),
        Outcome::Refused(Refusal::AboveCap(ACCEPT_SECONDS_MAX))
    );
    assert_eq!(world.accepts("edge"), Some(90));
}

#[test]
fn new_name_is_refused_at_the_limit() {
    let mut world = World::new();
    for n in 0..ACCEPTING_KEYS_MAX {
        assert_eq!(world.run(note(&format!("key-{n}"), 1)), Outcome::Done(()));
    }
    assert_eq!(
        world.run(note("edge", 60)),
        Outcome::Refused(Refusal::Overloaded(StateLimit::AcceptingApiKeys))
    );
    assert_eq!(
        (
            world.accepts("edge"),
            world.run(note("key-7", 60)),
            world.accepts("key-7")
        ),
        (None, Outcome::Done(()), Some(60))
    );
}

#[test]
fn duplicate_names_are_refused_when_loading() {
    let mut world = World::new();
    world.run(note("edge", 60));
    let mut rows: Vec<_> = world.state.rows().collect();
    let (_, value) = rows
        .iter()
        .find(|(key, _)| key[0] == 14)
        .expect("it is noted")
        .clone();
    let mut other = World::new();
    other.wait(1);
    other.start("ann", 1);
    other.run(note("edge", 60));
    let (key, other_value) = other
        .state
        .rows()
        .find(|(key, _)| key[0] == 14)
        .expect("it is noted");
    assert_ne!(value, other_value, "another entry noted it");
    rows.push((key, other_value));
    let load = |last_applied| {
        let mut loader = Loader::new();
        rows.iter()
            .for_each(|(key, value)| loader.row(key, value).expect("a row"));
        loader.finish(last_applied).map(|_| ())
    };
    assert!(
        matches!(load(other.index), Err(LoadError::Contradiction(what)) if what.contains("accept while stale"))
    );
    assert!(
        matches!(load(world.index), Err(LoadError::Contradiction(what)) if what.contains("newer"))
    );
}
