//! Collects the secrets that clients sent or received, and checks that none of them leak into logs
//! or data directories.

use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// Shorter strings are ignored because they could appear in a file by chance.
const SECRET_MIN: usize = 16;
/// The length of the prefix by which secrets are indexed.
const START: usize = 12;
/// The ballast file only reserves disk space, so it is not scanned.
const BALLAST: &str = "ballast";

/// Tracks the secrets that clients have seen. Clones share the same set.
#[derive(Debug, Clone, Default)]
pub struct SeenSecrets(Arc<Mutex<BTreeSet<String>>>);

impl SeenSecrets {
    /// Adds a secret. Strings that are too short to be secrets are ignored.
    pub fn learn(&self, secret: &str) {
        if secret.len() >= SECRET_MIN {
            self.0
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(secret.to_owned());
        }
    }

    /// Adds the secrets in a response: session tokens, API keys, and JWT payloads and signatures.
    pub fn learn_from(&self, answer: &Value) {
        match answer {
            Value::Object(members) => {
                for (name, value) in members {
                    match (name.as_str(), value.as_str()) {
                        ("session_token" | "key", Some(secret)) => self.learn(secret),
                        ("session_jwt", Some(jwt)) => {
                            jwt.split('.').skip(1).for_each(|part| self.learn(part))
                        }
                        _ => self.learn_from(value),
                    }
                }
            }
            Value::Array(items) => items.iter().for_each(|item| self.learn_from(item)),
            _ => {}
        }
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Scans files and directories, and returns a message for each file that contains a secret.
    /// Messages reveal only the first 6 bytes of the secret.
    #[must_use]
    pub fn leaks(&self, places: &[PathBuf]) -> Vec<String> {
        let secrets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let needles = SecretIndex::new(&secrets);
        let mut files = Vec::new();
        places.iter().for_each(|place| collect(place, &mut files));
        files
            .iter()
            .filter_map(|file| leak(&needles, file))
            .collect()
    }
}

fn collect(place: &Path, files: &mut Vec<PathBuf>) {
    if let Ok(entries) = std::fs::read_dir(place) {
        entries
            .flatten()
            .for_each(|entry| collect(&entry.path(), files));
    } else if place.is_file() && place.file_name().is_none_or(|name| name != BALLAST) {
        files.push(place.to_owned());
    }
}

fn leak(needles: &SecretIndex<'_>, file: &Path) -> Option<String> {
    // Skip files that were deleted after being listed.
    let bytes = std::fs::read(file).ok()?;
    let (secret, at) = needles.find_in(&bytes)?;
    let line_begins = bytes[..at]
        .iter()
        .rposition(|byte| *byte == b'\n')
        .map_or(0, |end| end + 1)
        .max(at.saturating_sub(200));
    let before = String::from_utf8_lossy(&bytes[line_begins..at]);
    Some(format!(
        "{} holds a secret that begins with {:?}, at byte {at} behind {before:?}",
        file.display(),
        &secret[..6]
    ))
}

/// The secrets, indexed by their first bytes.
struct SecretIndex<'a> {
    /// A bitmap of the secrets' three-byte prefixes, which quickly rules out most offsets in a
    /// file.
    firsts: Vec<u64>,
    by_start: HashMap<[u8; START], Vec<&'a str>>,
}

impl<'a> SecretIndex<'a> {
    fn new(secrets: &'a BTreeSet<String>) -> Self {
        let mut needles = Self {
            firsts: vec![0; (1 << 24) / 64],
            by_start: HashMap::new(),
        };
        for secret in secrets {
            if let Some(start) = secret.as_bytes().first_chunk::<START>() {
                let (word, bit) = place(start[0], start[1], start[2]);
                needles.firsts[word] |= bit;
                needles.by_start.entry(*start).or_default().push(secret);
            }
        }
        needles
    }

    fn find_in(&self, bytes: &[u8]) -> Option<(&'a str, usize)> {
        let mut at = 0;
        while at + START <= bytes.len() {
            let (word, bit) = place(bytes[at], bytes[at + 1], bytes[at + 2]);
            if self.firsts[word] & bit != 0
                && let Some(secret) = self.by_start.get(&bytes[at..at + START]).and_then(|same| {
                    same.iter()
                        .find(|it| bytes[at..].starts_with(it.as_bytes()))
                })
            {
                return Some((*secret, at));
            }
            at += 1;
        }
        None
    }
}

fn place(first: u8, second: u8, third: u8) -> (usize, u64) {
    let firsts = usize::from(first) << 16 | usize::from(second) << 8 | usize::from(third);
    (firsts / 64, 1 << (firsts % 64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_planted_secret_is_found_wherever_it_lies() {
        let dir = tempfile::tempdir().expect("a directory");
        let secrets = SeenSecrets::default();
        secrets.learn("a-root-key-of-some-length");
        secrets.learn_from(&json!({"session": {"user_id": "ada"}, "session_token": format!("cft_{}", "t".repeat(43)),
            "session_jwt": format!("eyJhbGciOiJFUzI1NiJ9.{}.{}", "p".repeat(40), "s".repeat(86)),
            "api_key": {"id": "key_AAAAAAAAAAAAAAAA"}, "key": format!("cfk_{}", "k".repeat(43))}));
        assert_eq!(secrets.count(), 5, "the header of a JWT says nothing");
        let (log, data) = (dir.path().join("log"), dir.path().join("data"));
        std::fs::create_dir(&data).expect("a directory");
        std::fs::write(&log, "info started\n").expect("a log");
        let leaks = || secrets.leaks(&[log.clone(), data.clone(), dir.path().join("missing")]);
        assert!(leaks().is_empty());
        for (n, planted) in [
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
                format!("info started\nwarn no such key={planted} in\n"),
            )
            .expect("a log");
            let found = leaks();
            assert!(
                found.len() == 1
                    && found[0].contains("warn no such key=")
                    && !found[0].contains(planted),
                "{n}: {found:?}"
            );
        }
        std::fs::write(&log, "").expect("a log");
        let mut binary = vec![0_u8; 10_000];
        binary[9_000..9_047].copy_from_slice(format!("cft_{}", "t".repeat(43)).as_bytes());
        std::fs::write(data.join("db"), binary).expect("a file");
        assert!(leaks()[0].contains("at byte 9000"), "{:?}", leaks());
        std::fs::write(data.join("db"), format!("cft_{}", "t".repeat(42))).expect("a file");
        assert!(leaks().is_empty(), "a part of a secret is none");
    }
}
