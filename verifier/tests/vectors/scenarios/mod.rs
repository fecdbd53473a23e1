//! The scenarios, grouped by topic.

mod changed;
mod clocks;
mod ended;
mod fresh;
mod keys;
mod messages;
mod start;
mod text;
mod tokens;

use super::forge::Forge;
use super::scenario::{Scenario, Teller};

type Tell = fn(&mut Teller);

pub(crate) fn all(forge: &Forge) -> Vec<Scenario> {
    let rooms = [
        start::STORIES,
        fresh::STORIES,
        clocks::STORIES,
        ended::STORIES,
        changed::STORIES,
        text::STORIES,
        messages::STORIES,
        keys::STORIES,
        tokens::STORIES,
    ];
    let received = rooms.into_iter().flatten().map(|(name, says, tell)| {
        let mut teller = Teller::new(forge, name, says);
        tell(&mut teller);
        teller.scenario
    });
    received.collect()
}
