//! Fuzz targets for the parsers. Each target checks a property of one input, in addition to the
//! absence of panics and the limits on time and memory that `scripts/test fuzz` sets.

#![forbid(unsafe_code)]

mod files;
mod network;
mod seeds;

/// A parser and its property.
pub struct Target {
    pub name: &'static str,
    /// Panics if the property doesn't hold. Returns whether the parser accepted the input.
    pub check: fn(&[u8]) -> bool,
    /// Returns sample inputs from the project's other tests.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

const fn target(
    name: &'static str,
    check: fn(&[u8]) -> bool,
    seeds: fn() -> Vec<Vec<u8>>,
) -> Target {
    Target { name, check, seeds }
}

pub const TARGETS: &[Target] = &[
    target("resp", network::resp, seeds::resp),
    target("values", network::values, seeds::values),
    target("jwt", network::jwt, seeds::jwts),
    target("feed", network::feed, seeds::feed),
    target("json", network::json, seeds::json),
    target("segment", files::segment, seeds::segments),
    target("snapshot", files::snapshot, seeds::snapshots),
    target("backup", files::backup, seeds::backups),
];

/// Returns a chunk size that depends on the input, so that the fuzzer varies it.
fn chunk_size(input: &[u8]) -> usize {
    1 + input.len() % 13
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a target rejected all of its seeds, it would fuzz only its parser's first check.
    #[test]
    fn every_target_accepts_one_of_its_seeds() {
        for Target { name, check, seeds } in TARGETS {
            assert!(seeds().iter().any(|seed| check(seed)), "{name}");
        }
    }
}
