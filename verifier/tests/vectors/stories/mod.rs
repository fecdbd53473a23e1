//! The stories, by topic.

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
use super::story::{Story, Teller};

/// A function that builds a story.
type Tell = fn(&mut Teller);

/// Every story, with these keys.
pub(crate) fn all(forge: &Forge) -> Vec<Story> {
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
    let told = rooms.into_iter().flatten().map(|(name, says, tell)| {
        let mut teller = Teller::new(forge, name, says);
        tell(&mut teller);
        teller.story
    });
    told.collect()
}
