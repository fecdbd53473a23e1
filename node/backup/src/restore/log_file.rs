//! Reads one revocation log file for a restore.

use crate::destination::files::BackupFiles;
use crate::destination::revocation_log::RevocationLogFile;
use crate::format::{BackupError, BackupHeader, BackupReader, ExistingApiKey, RevocationLogRecord};
use curfew_crypto::secret::SecretRing;
use curfew_model::domain::{ApiKey, ApiKeyId, Fingerprint, LogIndex};
use std::collections::HashMap;
use std::io::Read as _;

pub(super) struct LogFileContents {
    pub(super) header: BackupHeader,
    pub(super) records: Vec<RevocationLogRecord>,
    after: LogIndex,
    /// The API keys at the end of the file, or `None` if they didn't change.
    api_keys: Option<HashMap<ApiKeyId, Fingerprint>>,
}

impl LogFileContents {
    pub(super) fn read(
        files: &BackupFiles,
        file: &RevocationLogFile,
        ring: Option<&SecretRing>,
    ) -> Result<Self, BackupError> {
        let mut content = BackupReader::decrypt(files.reader(&file.path)?, ring)?;
        let mut lines = Vec::new();
        let header = content.header().clone();
        // The file name isn't authenticated, so check it against the header. Otherwise, a renamed
        // file could hide a gap.
        if (header.cluster, header.after) != (file.cluster, Some(file.after)) {
            return Err(BackupError::Damaged);
        }
        content.read_to_end(&mut lines)?;
        let records = serde_json::Deserializer::from_slice(&lines).into_iter();
        let records: Result<Vec<RevocationLogRecord>, _> = records.collect();
        let records = records.map_err(|_| BackupError::Damaged)?;
        let latest_keys = records
            .iter()
            .rev()
            .find_map(|record| record.export.api_keys.as_deref());
        Ok(Self {
            api_keys: latest_keys.map(fingerprints),
            after: file.after,
            header,
            records,
        })
    }

    /// Whether `key` was revoked by the end of this file. A key created and revoked between two
    /// records leaves the key list unchanged, but a backup may still contain that key.
    pub(super) fn is_key_revoked(&self, key: &ApiKey) -> bool {
        let is_absent = match &self.api_keys {
            Some(existing) => !existing.contains_key(&key.id),
            None => key.index > self.after,
        };
        key.index <= self.header.index && is_absent
    }

    pub(super) fn is_key_rotated(&self, key: &ApiKey) -> bool {
        let listed = self.api_keys.as_ref().and_then(|keys| keys.get(&key.id));
        listed.is_some_and(|fingerprint| *fingerprint != Fingerprint::from_api_key(key))
    }
}

pub(super) fn fingerprints(keys: &[ExistingApiKey]) -> HashMap<ApiKeyId, Fingerprint> {
    let pair = |key: &ExistingApiKey| (key.key_id.0, key.fingerprint.0);
    keys.iter().map(pair).collect()
}
