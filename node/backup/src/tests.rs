use super::*;
use curfew_crypto::secret::{ClusterSecret, SecretRing, hex};
use curfew_model::domain::{ClusterId, Timestamp};
use proptest::prelude::*;
use std::io::{self, Read as _};

fn ring(byte: u8) -> SecretRing {
    SecretRing::new(vec![ClusterSecret::from_bytes(&[byte; 32]).unwrap()]).unwrap()
}

fn header(protection: Protection) -> BackupHeader {
    BackupHeader {
        after: None,
        made_with: None,
        cluster: ClusterId(0x7f3a_c210),
        index: 4711,
        at: Timestamp(1_767_261_600_000),
        release: "0.1.0".to_owned(),
        content_bytes: 3 * CHUNK_BYTES as u64,
        protection,
        salt: [7; 32],
    }
}

fn by_secret() -> BackupHeader {
    header(Protection::by_secret(&ring(1)))
}

fn written(snapshot: &[u8], header: &BackupHeader) -> Vec<u8> {
    let mut bytes = Vec::new();
    let key = BackupKey::derive(header, Some(&ring(1)), Some("correct horse")).unwrap();
    write(snapshot, header, &key, &mut bytes).unwrap();
    bytes
}

/// Reads a backup the way a restore does: verifies the checksum, then decrypts it.
fn read(bytes: &[u8], passphrase: Option<&str>) -> Result<Vec<u8>, BackupError> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    std::fs::write(&path, bytes).unwrap();
    let backup = Backup::open(&path, |_, _| {})?;
    let key = BackupKey::derive(backup.header(), Some(&ring(1)), passphrase)?;
    let mut snapshot = Vec::new();
    backup
        .content(key)?
        .read_to_end(&mut snapshot)
        .map_err(BackupError::Io)?;
    Ok(snapshot)
}

/// Decrypts a backup without verifying its checksum first.
fn decrypt(bytes: &[u8]) -> Result<Vec<u8>, BackupError> {
    let chunks = read::EncryptedChunks::begin(bytes)?;
    let key = BackupKey::derive(&chunks.header, Some(&ring(1)), None)?;
    let mut snapshot = Vec::new();
    Content::begin(chunks, key)?
        .read_to_end(&mut snapshot)
        .map_err(BackupError::Io)?;
    Ok(snapshot)
}

fn noise(len: usize) -> Vec<u8> {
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
    let bytes = by_secret().encode();
    assert_eq!(hex(&bytes[..14]), "43555246424b55500001000000b4");
    let secret_id = hex(&ring(1).first_id());
    assert_eq!(
        std::str::from_utf8(&bytes[14..]).unwrap(),
        format!(
            r#"{{"cluster":"7f3ac210","index":4711,"at_ms":1767261600000,"release":"0.1.0","content_bytes":3072,"secret_id":"{secret_id}","salt":"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc"}}"#
        )
    );
    for header in [by_secret(), header(Protection::by_passphrase())] {
        let (read, encoded) = BackupHeader::read(&mut &header.encode()[..]).unwrap();
        assert_eq!((&read, encoded), (&header, header.encode()));
    }
}

#[test]
fn snapshot_of_any_length_comes_back() {
    for len in [
        0,
        1,
        CHUNK_BYTES - 1,
        CHUNK_BYTES,
        CHUNK_BYTES + 1,
        3 * CHUNK_BYTES,
    ] {
        for snapshot in [noise(len), vec![b'x'; len]] {
            assert_eq!(
                read(&written(&snapshot, &by_secret()), None).unwrap(),
                snapshot,
                "{len}"
            );
        }
    }
}

#[test]
fn every_changed_byte_and_cut_is_refused() {
    let good = written(&noise(2 * CHUNK_BYTES + 9), &by_secret());
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1 << (at % 8);
        assert!(
            read(&bad, None).is_err(),
            "the changed byte {at} went unnoticed"
        );
        let is_checksum = at >= good.len() - HASH_BYTES - 4;
        assert!(
            is_checksum || decrypt(&repaired(bad)).is_err(),
            "the byte {at} can be changed without the key"
        );
        assert!(
            matches!(
                read(&good[..at], None),
                Err(BackupError::Cut | BackupError::Foreign)
            ),
            "a cut at {at} went unnoticed"
        );
    }
    assert!(matches!(
        read(&[&good[..], b"x"].concat(), None),
        Err(BackupError::Damaged)
    ));
}

/// Recomputes the trailing checksum, as an attacker without the key could.
fn repaired(mut bytes: Vec<u8>) -> Vec<u8> {
    let end = bytes.len() - HASH_BYTES;
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &bytes[..end]);
    bytes[end..].copy_from_slice(hash.as_ref());
    bytes
}

#[test]
fn chunks_cannot_be_moved_or_left_out() {
    let header = by_secret();
    let good = written(&noise(3 * CHUNK_BYTES), &header);
    let mut chunks = Vec::new();
    let mut from = read::EncryptedChunks::begin(&good[..]).unwrap();
    while let Some(chunk) = from.next().unwrap() {
        chunks.push(
            [
                &u32::try_from(chunk.len()).unwrap().to_be_bytes()[..],
                &chunk,
            ]
            .concat(),
        );
    }
    let joined = |order: &[usize]| {
        let chosen: Vec<u8> = order.iter().flat_map(|at| chunks[*at].clone()).collect();
        repaired([&header.encode()[..], &chosen, &[0; 4 + HASH_BYTES]].concat())
    };
    assert_eq!(joined(&[0, 1, 2]), good);
    for order in [
        &[0, 1][..],
        &[0, 2],
        &[1, 2],
        &[1, 0, 2],
        &[0, 1, 1, 2],
        &[],
    ] {
        assert!(decrypt(&joined(order)).is_err(), "{order:?}");
    }
}

#[test]
fn each_failure_has_its_own_text() {
    let locked = written(b"snapshot", &header(Protection::by_passphrase()));
    assert_eq!(read(&locked, Some("correct horse")).unwrap(), b"snapshot");
    assert!(matches!(
        read(&locked, Some("battery staple")),
        Err(BackupError::WrongPassphrase)
    ));
    assert!(matches!(
        read(&locked, None),
        Err(BackupError::NeedsPassphrase)
    ));
    let secret = written(b"snapshot", &by_secret());
    let header = by_secret();
    let unknown = BackupKey::derive(&header, Some(&ring(2)), None)
        .err()
        .unwrap()
        .to_string();
    assert!(unknown.contains(&hex(&ring(1).first_id())), "{unknown}");
    assert!(matches!(
        read(b"PK\x03\x04 another kind of file", None),
        Err(BackupError::Foreign)
    ));
    let mut newer = secret;
    newer[9] = 2;
    assert!(matches!(read(&newer, None), Err(BackupError::Newer(2))));
}

#[test]
fn full_disk_ends_a_copy() {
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
    let good = written(&noise(CHUNK_BYTES), &by_secret());
    copy(&good[..], DiskFullAfter(good.len()), |_, _| {}).unwrap();
    assert!(matches!(
        copy(&good[..], DiskFullAfter(good.len() - 1), |_, _| {}),
        Err(BackupError::Write(_))
    ));
}

/// Matches strings that resemble the JSON object in a header.
const OBJECT: &str = r#"\{("[a-z_]{1,9}":"?[0-9a-z]{0,9}"?,?){0,5}\}"#;

proptest! {
    #[test]
    fn reading_never_panics(tail: Vec<u8>, object in OBJECT) {
        let length = u32::try_from(object.len()).unwrap().to_be_bytes();
        for head in [&[][..], &b"CURFBKUP"[..], &[&b"CURFBKUP\0\x01"[..], &length, object.as_bytes()].concat(), &by_secret().encode()] {
            let bytes = [head, &tail].concat();
            let copied = copy(&bytes[..], io::sink(), |_, _| {});
            prop_assert!(decrypt(&bytes).is_err() && copied.is_err());
        }
    }
}
