use super::*;
use curfew_crypto::secret::{ClusterSecret, SecretRing, hex};
use curfew_model::domain::{ClusterId, Timestamp};
use proptest::prelude::*;
use std::io::{self, Read as _};

fn ring(byte: u8) -> SecretRing {
    SecretRing::new(vec![ClusterSecret::from_bytes(&[byte; 32]).unwrap()]).unwrap()
}

fn header(key_source: BackupKeySource) -> BackupHeader {
    BackupHeader {
        history: None,
        after: None,
        config_fingerprint: None,
        cluster: ClusterId(0x7f3a_c210),
        index: 4711,
        at: Timestamp(1_767_261_600_000),
        release: "0.1.0".to_owned(),
        content_bytes: 3 * CHUNK_BYTES as u64,
        key_source,
        salt: [7; 32],
    }
}

fn header_with_secret() -> BackupHeader {
    header(BackupKeySource::first_secret(&ring(1)))
}

fn write_backup(snapshot: &[u8], header: &BackupHeader) -> Vec<u8> {
    let mut bytes = Vec::new();
    let key = BackupKey::derive(header, Some(&ring(1)), Some("correct horse")).unwrap();
    write(snapshot, header, &key, &mut bytes).unwrap();
    bytes
}

/// Reads a backup the way a restore does: verifies the checksum, then decrypts it.
fn read_backup(bytes: &[u8], passphrase: Option<&str>) -> Result<Vec<u8>, BackupError> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    std::fs::write(&path, bytes).unwrap();
    let backup = Backup::open(&path, |_, _| {})?;
    let key = BackupKey::derive(backup.header(), Some(&ring(1)), passphrase)?;
    let mut snapshot = Vec::new();
    backup
        .into_reader(key)?
        .read_to_end(&mut snapshot)
        .map_err(BackupError::Io)?;
    Ok(snapshot)
}

/// Decrypts a backup without verifying its checksum first.
fn decrypt(bytes: &[u8]) -> Result<Vec<u8>, BackupError> {
    let chunks = read::ChunkReader::new(bytes)?;
    let key = BackupKey::derive(&chunks.header, Some(&ring(1)), None)?;
    let mut snapshot = Vec::new();
    BackupReader::new(chunks, key)?
        .read_to_end(&mut snapshot)
        .map_err(BackupError::Io)?;
    Ok(snapshot)
}

fn incompressible_bytes(len: usize) -> Vec<u8> {
    let mut state = 1_u64;
    let next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        state.to_be_bytes()[0]
    };
    std::iter::repeat_with(next).take(len).collect()
}

#[test]
fn header_encoding_is_stable() {
    let bytes = header_with_secret().encode();
    assert_eq!(hex(&bytes[..14]), "43555246424b55500001000000b4");
    let secret_id = hex(&ring(1).first_id());
    assert_eq!(
        std::str::from_utf8(&bytes[14..]).unwrap(),
        format!(
            r#"{{"cluster":"7f3ac210","index":4711,"at_ms":1767261600000,"release":"0.1.0","content_bytes":3072,"secret_id":"{secret_id}","salt":"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc"}}"#
        )
    );
    for header in [header_with_secret(), header(BackupKeySource::passphrase())] {
        let (decoded, encoded) = BackupHeader::read(&mut &header.encode()[..]).unwrap();
        assert_eq!((&decoded, encoded), (&header, header.encode()));
    }
}

#[test]
fn snapshots_of_any_length_round_trip() {
    for len in [
        0,
        1,
        CHUNK_BYTES - 1,
        CHUNK_BYTES,
        CHUNK_BYTES + 1,
        3 * CHUNK_BYTES,
    ] {
        for snapshot in [incompressible_bytes(len), vec![b'x'; len]] {
            assert_eq!(
                read_backup(&write_backup(&snapshot, &header_with_secret()), None).unwrap(),
                snapshot,
                "{len}"
            );
        }
    }
}

#[test]
fn detects_corruption_and_truncation_at_every_offset() {
    let intact = write_backup(
        &incompressible_bytes(2 * CHUNK_BYTES + 9),
        &header_with_secret(),
    );
    for offset in 0..intact.len() {
        let mut corrupt = intact.clone();
        corrupt[offset] ^= 1 << (offset % 8);
        assert!(
            read_backup(&corrupt, None).is_err(),
            "the changed byte {offset} went unnoticed"
        );
        let is_checksum = offset >= intact.len() - HASH_BYTES - 4;
        assert!(
            is_checksum || decrypt(&fix_checksum(corrupt)).is_err(),
            "the byte {offset} can be changed without the key"
        );
        assert!(
            matches!(
                read_backup(&intact[..offset], None),
                Err(BackupError::Truncated | BackupError::NotABackup)
            ),
            "truncation at {offset} went unnoticed"
        );
    }
    assert!(matches!(
        read_backup(&[&intact[..], b"x"].concat(), None),
        Err(BackupError::Damaged)
    ));
}

/// Recomputes the trailing checksum, as an attacker without the key could.
fn fix_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let end = bytes.len() - HASH_BYTES;
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &bytes[..end]);
    bytes[end..].copy_from_slice(hash.as_ref());
    bytes
}

#[test]
fn rejects_reordered_or_missing_chunks() {
    let header = header_with_secret();
    let intact = write_backup(&incompressible_bytes(3 * CHUNK_BYTES), &header);
    let mut chunks = Vec::new();
    let mut reader = read::ChunkReader::new(&intact[..]).unwrap();
    while let Some(chunk) = reader.next_chunk().unwrap() {
        chunks.push(
            [
                &u32::try_from(chunk.len()).unwrap().to_be_bytes()[..],
                &chunk,
            ]
            .concat(),
        );
    }
    let reassemble = |order: &[usize]| {
        let body: Vec<u8> = order
            .iter()
            .flat_map(|index| chunks[*index].clone())
            .collect();
        fix_checksum([&header.encode()[..], &body, &[0; 4 + HASH_BYTES]].concat())
    };
    assert_eq!(reassemble(&[0, 1, 2]), intact);
    for order in [
        &[0, 1][..],
        &[0, 2],
        &[1, 2],
        &[1, 0, 2],
        &[0, 1, 1, 2],
        &[],
    ] {
        assert!(decrypt(&reassemble(order)).is_err(), "{order:?}");
    }
}

#[test]
fn each_failure_has_distinct_error() {
    let passphrase_backup = write_backup(b"snapshot", &header(BackupKeySource::passphrase()));
    assert_eq!(
        read_backup(&passphrase_backup, Some("correct horse")).unwrap(),
        b"snapshot"
    );
    assert!(matches!(
        read_backup(&passphrase_backup, Some("battery staple")),
        Err(BackupError::WrongPassphrase)
    ));
    assert!(matches!(
        read_backup(&passphrase_backup, None),
        Err(BackupError::NeedsPassphrase)
    ));
    let secret_backup = write_backup(b"snapshot", &header_with_secret());
    let header = header_with_secret();
    let message = BackupKey::derive(&header, Some(&ring(2)), None)
        .err()
        .unwrap()
        .to_string();
    assert!(message.contains(&hex(&ring(1).first_id())), "{message}");
    assert!(matches!(
        read_backup(b"PK\x03\x04 another kind of file", None),
        Err(BackupError::NotABackup)
    ));
    let mut newer = secret_backup;
    newer[9] = 2;
    assert!(matches!(
        read_backup(&newer, None),
        Err(BackupError::UnsupportedVersion(2))
    ));
}

#[test]
fn copy_fails_when_disk_is_full() {
    struct DiskFullAfter(usize);
    impl io::Write for DiskFullAfter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 = self
                .0
                .checked_sub(bytes.len())
                .ok_or(io::ErrorKind::StorageFull)?;
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let intact = write_backup(&incompressible_bytes(CHUNK_BYTES), &header_with_secret());
    copy(&intact[..], DiskFullAfter(intact.len()), |_, _| {}).unwrap();
    assert!(matches!(
        copy(&intact[..], DiskFullAfter(intact.len() - 1), |_, _| {}),
        Err(BackupError::Write(_))
    ));
}

/// Matches strings that resemble the JSON object in a header.
const HEADER_JSON_PATTERN: &str = r#"\{("[a-z_]{1,9}":"?[0-9a-z]{0,9}"?,?){0,5}\}"#;

proptest! {
    #[test]
    fn reading_never_panics(tail: Vec<u8>, object in HEADER_JSON_PATTERN) {
        let length = u32::try_from(object.len()).unwrap().to_be_bytes();
        for head in [&[][..], &b"CURFBKUP"[..], &[&b"CURFBKUP\0\x01"[..], &length, object.as_bytes()].concat(), &header_with_secret().encode()] {
            let bytes = [head, &tail].concat();
            let copy_result = copy(&bytes[..], io::sink(), |_, _| {});
            prop_assert!(decrypt(&bytes).is_err() && copy_result.is_err());
        }
    }
}
