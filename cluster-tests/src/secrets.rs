//! Collects the secrets that clients sent or received, and checks that none of them leak into logs
//! or data directories.

use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Shorter strings are ignored because they could appear in a file by chance.
const SECRET_MIN_BYTES: usize = 16;
/// The length of the prefix by which secrets are indexed.
const PREFIX_BYTES: usize = 12;
/// The ballast file only reserves disk space, so it is not scanned.
const BALLAST_FILE: &str = "ballast";

/// Tracks the secrets that clients have seen. Clones share the same set.
#[derive(Debug, Clone, Default)]
pub struct SecretTracker(Arc<Mutex<BTreeSet<String>>>);

impl SecretTracker {
    /// Adds a secret. Strings that are too short to be secrets are ignored.
    pub fn add(&self, secret: &str) {
        if secret.len() >= SECRET_MIN_BYTES {
            self.0.lock().insert(secret.to_owned());
        }
    }

    /// Adds the secrets in a response: session tokens, API keys, and JWT payloads and signatures.
    pub fn add_from_response(&self, body: &Value) {
        match body {
            Value::Object(fields) => {
                for (name, value) in fields {
                    match (name.as_str(), value.as_str()) {
                        ("session_token" | "key", Some(secret)) => self.add(secret),
                        ("session_jwt", Some(jwt)) => {
                            jwt.split('.').skip(1).for_each(|part| self.add(part))
                        }
                        _ => self.add_from_response(value),
                    }
                }
            }
            Value::Array(items) => items.iter().for_each(|item| self.add_from_response(item)),
            _ => {}
        }
    }

    pub fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Scans files and directories, and returns a message for each file that contains a secret.
    /// Messages reveal only the first 6 bytes of the secret.
    pub fn find_leaks(&self, paths: &[PathBuf]) -> Vec<String> {
        let secrets = self.0.lock();
        let index = SecretIndex::new(&secrets);
        let mut files = Vec::new();
        paths
            .iter()
            .for_each(|path| collect_files(path, &mut files));
        files
            .iter()
            .filter_map(|file| scan_file(&index, file))
            .collect()
    }
}

fn collect_files(path: &Path, files: &mut Vec<PathBuf>) {
    if let Ok(entries) = std::fs::read_dir(path) {
        entries
            .flatten()
            .for_each(|entry| collect_files(&entry.path(), files));
    } else if path.is_file() && path.file_name().is_none_or(|name| name != BALLAST_FILE) {
        files.push(path.to_owned());
    }
}

fn scan_file(index: &SecretIndex<'_>, file: &Path) -> Option<String> {
    // Skip files that were deleted after being listed.
    let bytes = std::fs::read(file).ok()?;
    let (secret, offset) = index.find(&bytes)?;
    let line_start = bytes[..offset]
        .iter()
        .rposition(|byte| *byte == b'\n')
        .map_or(0, |end| end + 1)
        .max(offset.saturating_sub(200));
    let context = String::from_utf8_lossy(&bytes[line_start..offset]);
    Some(format!(
        "{} contains a secret that begins with {:?}, at byte {offset} after {context:?}",
        file.display(),
        &secret[..6]
    ))
}

/// The secrets, indexed by their first bytes.
struct SecretIndex<'a> {
    /// A bitmap of the secrets' three-byte prefixes, which quickly rules out most offsets in a
    /// file.
    prefix_bitmap: Vec<u64>,
    by_prefix: HashMap<[u8; PREFIX_BYTES], Vec<&'a str>>,
}

impl<'a> SecretIndex<'a> {
    fn new(secrets: &'a BTreeSet<String>) -> Self {
        let mut index = Self {
            prefix_bitmap: vec![0; (1 << 24) / 64],
            by_prefix: HashMap::new(),
        };
        for secret in secrets {
            if let Some(prefix) = secret.as_bytes().first_chunk::<PREFIX_BYTES>() {
                let (word, bit) = bit_position(prefix[0], prefix[1], prefix[2]);
                index.prefix_bitmap[word] |= bit;
                index.by_prefix.entry(*prefix).or_default().push(secret);
            }
        }
        index
    }

    fn find(&self, bytes: &[u8]) -> Option<(&'a str, usize)> {
        let mut offset = 0;
        while offset + PREFIX_BYTES <= bytes.len() {
            let (word, bit) = bit_position(bytes[offset], bytes[offset + 1], bytes[offset + 2]);
            if self.prefix_bitmap[word] & bit != 0
                && let Some(secret) = self
                    .by_prefix
                    .get(&bytes[offset..offset + PREFIX_BYTES])
                    .and_then(|candidates| {
                        candidates
                            .iter()
                            .find(|secret| bytes[offset..].starts_with(secret.as_bytes()))
                    })
            {
                return Some((*secret, offset));
            }
            offset += 1;
        }
        None
    }
}

fn bit_position(first: u8, second: u8, third: u8) -> (usize, u64) {
    let trigram = usize::from(first) << 16 | usize::from(second) << 8 | usize::from(third);
    (trigram / 64, 1 << (trigram % 64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn finds_secrets_in_logs_and_data_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let secrets = SecretTracker::default();
        secrets.add("a-root-key-of-some-length");
        secrets.add_from_response(&json!({"session": {"user_id": "ada"}, "session_token": format!("cft_{}", "t".repeat(43)),
            "session_jwt": format!("eyJhbGciOiJFUzI1NiJ9.{}.{}", "p".repeat(40), "s".repeat(86)),
            "api_key": {"id": "key_AAAAAAAAAAAAAAAA"}, "key": format!("cfk_{}", "k".repeat(43))}));
        assert_eq!(secrets.count(), 5, "a JWT header is not secret");
        let log = dir.path().join("log");
        let data = dir.path().join("data");
        std::fs::create_dir(&data).expect("a directory");
        std::fs::write(&log, "info started\n").expect("a log");
        let leaks = || secrets.find_leaks(&[log.clone(), data.clone(), dir.path().join("missing")]);
        assert!(leaks().is_empty());
        for (n, secret) in [
            "a-root-key-of-some-length",
            &format!("cft_{}", "t".repeat(43)),
            &"s".repeat(86),
            &format!("cfk_{}", "k".repeat(43)),
        ]
        .iter()
        .enumerate()
        {
            std::fs::write(
                &log,
                format!("info started\nwarn no such key={secret} in\n"),
            )
            .expect("a log");
            let reports = leaks();
            assert!(
                reports.len() == 1
                    && reports[0].contains("warn no such key=")
                    && !reports[0].contains(secret),
                "{n}: {reports:?}"
            );
        }
        std::fs::write(&log, "").expect("a log");
        let mut binary = vec![0_u8; 10_000];
        binary[9_000..9_047].copy_from_slice(format!("cft_{}", "t".repeat(43)).as_bytes());
        std::fs::write(data.join("db"), binary).expect("a file");
        assert!(leaks()[0].contains("at byte 9000"), "{:?}", leaks());
        std::fs::write(data.join("db"), format!("cft_{}", "t".repeat(42))).expect("a file");
        assert!(leaks().is_empty(), "a partial match is not a leak");
    }
}
