//! Decides when the archive needs a new base (full snapshot), and which older files it keeps.

use super::layout::ArchiveFile;
use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

const HOUR_MS: u64 = 3_600_000;
/// How far back a restore can go.
const WINDOW_MS: u64 = 24 * HOUR_MS;
/// The newest files are kept up to this total size. Older ones are thinned to hourly snapshots.
const CONTINUOUS_BYTES_MAX: u64 = 16 << 30;
/// A new base is due when the segments written since the last one exceed both this size and
/// `SEGMENTS_PER_BASE_RATIO` times the base's size.
const SEGMENTS_BYTES_MAX: u64 = 256 << 20;
const SEGMENTS_PER_BASE_RATIO: u64 = 4;
/// Each segment counts as at least this size, which limits the number of requests in a restore.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// The files that the archive keeps.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Retention {
    /// The log index of a snapshot. That snapshot and all later files are kept.
    continuous_from: LogIndex,
    /// Earlier bases, which are kept without their segments.
    hourly_bases: Vec<LogIndex>,
    /// Files that are kept regardless of their age.
    pinned: BTreeSet<ArchiveFile>,
}

impl Retention {
    /// Keeps the base at `current` and the one before it, in case the former becomes damaged.
    /// `bases` maps the index of each base that may be kept to its time.
    pub(super) fn minimal(current: LogIndex, bases: &BTreeMap<LogIndex, Timestamp>) -> Self {
        let previous = bases.range(..current).next_back();
        Self {
            continuous_from: previous.map_or(current, |(index, _)| *index),
            hourly_bases: Vec::new(),
            pinned: BTreeSet::new(),
        }
    }

    /// Also keeps the files needed to restore to a time within the last `WINDOW_MS`.
    pub(super) fn extend_over_window(
        &mut self,
        bases: &BTreeMap<LogIndex, Timestamp>,
        sizes: &[(ArchiveFile, u64)],
        now: Timestamp,
    ) {
        let is_in_window = |at: &Timestamp| now.ms_since(*at) < WINDOW_MS;
        if !bases.get(&self.continuous_from).is_some_and(is_in_window) {
            return;
        }
        let mut hourly = BTreeMap::new();
        for (&index, at) in bases.range(..self.continuous_from).rev() {
            let later = sizes.iter().filter(|(file, _)| file.index >= index);
            if later.map(|(_, bytes)| bytes).sum::<u64>() <= CONTINUOUS_BYTES_MAX {
                self.continuous_from = index;
            } else {
                // The loop runs backward in time, so the earliest snapshot of each hour is kept.
                hourly.insert(at.0 / HOUR_MS, index);
            }
            if !is_in_window(at) {
                break;
            }
        }
        self.hourly_bases = hourly.into_values().collect();
    }

    /// Also keeps the state at the end of `files`, which must be sorted.
    pub(super) fn pin(&mut self, files: &[ArchiveFile], bases: &BTreeMap<LogIndex, Timestamp>) {
        let is_start = |file: &ArchiveFile| file.is_base() && bases.contains_key(&file.index);
        if let Some(start) = files.iter().rposition(is_start) {
            self.pinned.extend(&files[start..]);
        }
    }

    pub(super) fn keeps(&self, file: ArchiveFile) -> bool {
        if self.pinned.contains(&file) {
            return true;
        }
        if file.is_base() {
            file.index >= self.continuous_from || self.hourly_bases.contains(&file.index)
        } else {
            file.index > self.continuous_from
        }
    }
}

/// Returns true if the segments after `base` would make a restore too slow.
pub(super) fn needs_new_base(base: ArchiveFile, sizes: &[(ArchiveFile, u64)]) -> bool {
    let total_bytes = |select: &dyn Fn(&ArchiveFile) -> bool| -> u64 {
        let selected = sizes.iter().filter(|(file, _)| select(file));
        selected
            .map(|(_, bytes)| SEGMENT_BYTES_MIN.max(*bytes))
            .sum()
    };
    let limit =
        SEGMENTS_BYTES_MAX.max(SEGMENTS_PER_BASE_RATIO * total_bytes(&|file| *file == base));
    total_bytes(&|file| file.index > base.index) > limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base_is_due_when_segments_are_large_or_numerous() {
        const MIB: u64 = 1 << 20;
        let file = |after, index| ArchiveFile {
            index,
            after,
            node: 1,
        };
        for (base_bytes, count, segment_bytes, is_due) in [
            (MIB, 256, MIB, false),
            (MIB, 257, MIB, true),
            (100 * MIB, 400, MIB, false),
            (100 * MIB, 401, MIB, true),
            (MIB, 4_096, 1, false),
            (MIB, 4_097, 1, true),
        ] {
            let mut sizes = vec![(file(Some(0), 1), 999 * MIB), (file(None, 1), base_bytes)];
            sizes.extend((1..=count).map(|after| (file(Some(after), after + 1), segment_bytes)));
            assert_eq!(
                needs_new_base(file(None, 1), &sizes),
                is_due,
                "{count} segments"
            );
        }
    }

    #[test]
    fn a_day_stays_restorable_within_the_storage_bound() {
        const BASE_BYTES: u64 = 10 << 20;
        for (segment_bytes, is_continuous) in [(1 << 20, true), (1 << 30, false)] {
            let mut bases = BTreeMap::new();
            let mut sizes = Vec::new();
            // One segment and one base every 10 minutes, for three days.
            for index in 1..432 {
                let now = Timestamp(index * HOUR_MS / 6);
                let file = |after| ArchiveFile {
                    index,
                    after,
                    node: 1,
                };
                sizes.extend([
                    (file(Some(index - 1)), segment_bytes),
                    (file(None), BASE_BYTES),
                ]);
                bases.insert(index, now);
                let mut retention = Retention::minimal(index, &bases);
                retention.extend_over_window(&bases, &sizes, now);
                sizes.retain(|(file, _)| retention.keeps(*file));
                bases.retain(|index, _| sizes.iter().any(|(file, _)| file.index == *index));

                let total: u64 = sizes.iter().map(|(_, bytes)| bytes).sum();
                assert!(total <= CONTINUOUS_BYTES_MAX + 26 * BASE_BYTES);
                assert!(
                    bases
                        .values()
                        .is_sorted_by(|a, b| b.ms_since(**a) <= HOUR_MS)
                );
                if index > 144 {
                    let age_ms = now.ms_since(*bases.values().next().unwrap());
                    assert!((WINDOW_MS..=WINDOW_MS + HOUR_MS).contains(&age_ms));
                    let segments = sizes.iter().filter(|(file, _)| !file.is_base()).count();
                    assert_eq!(segments >= 144, is_continuous);
                }
            }
        }
    }
}
