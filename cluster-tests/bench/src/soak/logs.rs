//! Rotates node logs, which would otherwise fill the disk with one line per login.

use std::fs::OpenOptions;
use std::io::{Read as _, Result, Write as _};
use std::path::Path;

pub(super) const LOG_MAX_BYTES: u64 = 4 << 20;

/// Truncates a log that exceeds `max_bytes`, moving its non-request lines to a `.earlier` file. The
/// node must have opened the log in append mode. Lines written between the read and the truncation
/// are lost.
pub(super) fn rotate(file: &Path, max_bytes: u64) -> Result<()> {
    let mut log = OpenOptions::new().read(true).write(true).open(file)?;
    if log.metadata()?.len() <= max_bytes {
        return Ok(());
    }
    let mut bytes = Vec::new();
    log.read_to_end(&mut bytes)?;
    log.set_len(0)?;
    let text = String::from_utf8_lossy(&bytes);
    let retained: String = text
        .split_inclusive('\n')
        .filter(|line| !line.contains(" route="))
        .collect();
    let mut archive = OpenOptions::new()
        .create(true)
        .append(true)
        .open(file.with_extension("earlier"))?;
    archive.write_all(retained.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_discards_only_request_lines() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("log");
        let text = "elected\nrequest route=/v1/sessions\nsnapshot\n";
        std::fs::write(&file, text).unwrap();
        let read = |file: &Path| std::fs::read_to_string(file).unwrap();
        rotate(&file, 1_000).unwrap();
        assert_eq!(read(&file), text);
        rotate(&file, 10).unwrap();
        assert_eq!(read(&file), "");
        assert_eq!(read(&file.with_extension("earlier")), "elected\nsnapshot\n");
    }
}
