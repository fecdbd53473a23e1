//! Limits the rate at which the writer reads the archive back to find damage.

use super::layout::ArchiveFile;

const BYTES_PER_CHECK: u64 = 4 << 20;
/// Each file counts as at least this size, which limits the number of requests.
const FILE_BYTES_MIN: u64 = 64 << 10;

/// Cycles through a changing list of files.
#[derive(Default)]
pub(super) struct Scrubber {
    last: Option<ArchiveFile>,
    /// Bytes charged to the rate limit. Any excess over one check's budget carries over.
    spent_bytes: u64,
}

impl Scrubber {
    /// Returns the files to read in this check. `files` must be sorted.
    pub(super) fn next_batch(&mut self, files: &[(ArchiveFile, u64)]) -> Vec<ArchiveFile> {
        self.spent_bytes = self.spent_bytes.saturating_sub(BYTES_PER_CHECK);
        let (read, unread) =
            files.split_at(files.partition_point(|(file, _)| Some(*file) <= self.last));
        let mut batch = Vec::new();
        for &(file, bytes) in unread.iter().chain(read) {
            if self.spent_bytes >= BYTES_PER_CHECK {
                break;
            }
            self.spent_bytes += bytes.max(FILE_BYTES_MIN);
            self.last = Some(file);
            batch.push(file);
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_in_turn_within_the_rate_limit() {
        for (bytes, count_in_ten_checks) in
            [(1, 640), (BYTES_PER_CHECK, 10), (5 * BYTES_PER_CHECK, 2)]
        {
            let file = |index| ArchiveFile {
                index,
                after: None,
                node: 1,
            };
            let files: Vec<_> = (0..100).map(|index| (file(index), bytes)).collect();
            let mut scrubber = Scrubber::default();
            let read = (0..10).flat_map(|_| scrubber.next_batch(&files));
            assert!(read.eq((0..100).cycle().take(count_in_ten_checks).map(file)));
        }
    }
}
