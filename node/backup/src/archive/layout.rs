//! File naming for bases and segments, and selection of the segments to restore.

use curfew_model::domain::{LogIndex, NodeId};

/// The directory in a backup destination that contains one archive per cluster.
pub const ARCHIVE_DIRECTORY: &str = "changes";

/// The parsed name of a base (a full snapshot) or a segment (the changes in a range of the log).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ArchiveFile {
    /// The last log index that the file includes.
    pub index: LogIndex,
    /// The index after which a segment begins. `None` for a base.
    pub after: Option<LogIndex>,
    /// The node that wrote the file.
    pub node: NodeId,
}

impl ArchiveFile {
    pub(crate) fn is_base(&self) -> bool {
        self.after.is_none()
    }

    pub fn name(&self) -> String {
        let Self { index, after, node } = self;
        match after {
            None => format!("{index:020}-{node}.base"),
            Some(after) => format!("{after:020}-{index:020}-{node}.segment"),
        }
    }

    /// Parses a file name. Only the exact format produced by [`Self::name`] is accepted.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut numbers = name.split_once('.')?.0.rsplit('-');
        let mut next = || numbers.next()?.parse().ok();
        let node = next()?;
        let index = next()?;
        let after = next();
        Some(Self { index, after, node }).filter(|file| file.name() == name)
    }

    /// Like [`Self::parse`], but also accepts the temporary `NAME.NODE.part` files that a node
    /// leaves behind if it is killed while writing.
    pub(crate) fn parse_including_temp(name: &str) -> Option<Self> {
        match name.strip_suffix(".part") {
            Some(rest) => Self::parse(rest.rsplit_once('.')?.0),
            None => Self::parse(name),
        }
    }
}

/// Returns the longest gap-free sequence of segments that continues from index `from`, and the last
/// index that it covers.
pub(crate) fn segment_chain(files: &[ArchiveFile], from: LogIndex) -> (Vec<ArchiveFile>, LogIndex) {
    let mut segments = files.to_vec();
    segments.sort_by_key(|file| (file.after, std::cmp::Reverse(file.index)));
    let mut last_index = from;
    segments.retain(|file| {
        let extends =
            file.after.is_some_and(|after| after <= last_index) && file.index > last_index;
        if extends {
            last_index = file.index;
        }
        extends
    });
    (segments, last_index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn names_round_trip(index: u64, after: Option<u64>, node: u64, extra in "[0-9a-z.+-]{1,6}") {
            let file = ArchiveFile { index, after, node };
            let temp_name = format!("{}.{node}.part", file.name());
            prop_assert_eq!(ArchiveFile::parse(&file.name()), Some(file));
            prop_assert_eq!(ArchiveFile::parse_including_temp(&temp_name), Some(file));
            for invalid_name in [temp_name, file.name() + &extra, extra + &file.name()] {
                prop_assert_eq!(ArchiveFile::parse(&invalid_name), None);
            }
        }

        #[test]
        fn chain_stops_at_the_first_missing_index(
            ranges in prop::collection::vec((0..30_u64, 1..8_u64), 0..20),
            from in 0..20_u64,
        ) {
            let segment = |&(after, length)| ArchiveFile { index: after + length, after: Some(after), node: 1 };
            let files: Vec<_> = ranges.iter().map(segment).collect();
            let is_covered = |index| files.iter().any(|file| file.after < Some(index) && index <= file.index);
            let missing = (from + 1..100).find(|index| !is_covered(*index));
            prop_assert_eq!(Some(segment_chain(&files, from).1 + 1), missing);
        }
    }
}
