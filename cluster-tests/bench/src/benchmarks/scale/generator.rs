//! Generates a large backup by copying the session in a small one, because millions of logins
//! would take too long. `node/store/src/snapshots/file.rs` describes the snapshot format.

use cluster_tests::cluster::INITIAL_SECRET;
use cluster_tests::rng::Rng;
use crc32c::{crc32c, crc32c_append};
use curfew_backup::format::{self, BackupHeader, BackupKey, BackupReader};
use curfew_crypto::secret::{ClusterSecret, SecretRing};
use curfew_model::codec;
use curfew_model::domain::Session;
use curfew_store::read_snapshot;
use std::error::Error;
use std::fs::File;
use std::io::{self, Cursor, Read as _, Write};
use std::path::Path;

/// The user of the session to copy. Each copy gets the next number.
pub(super) const TEMPLATE_USER: &str = "user-000000000";

const SESSION_TAG: u8 = 5;
/// From here to `u32::MAX`, every `rev` is encoded with the same number of bytes.
const FIRST_REV: u32 = 1 << 16;
/// A `rev` that is easy to locate in an encoded session.
const MARKER_REV: u32 = 0xa1b2_c3d4;
/// About one chunk of the backup.
const BATCH_BYTES: usize = 1 << 20;

// Offsets in the snapshot's header.
const HEADER_VERSION: usize = 8;
const HEADER_CHECKSUM: usize = 14;
const HEADER_METADATA: usize = 18;
// Offsets in a session's row.
const ROW_CHECKSUM: usize = 6;
const ROW_KEY: usize = 10;
const ROW_VALUE: usize = 19;
const TRAILER_BYTES: usize = 12;

/// Adds `copies` sessions to the backup at `path`, each with a distinct ID, token, and user.
pub(super) fn add_sessions(path: &Path, copies: u64) -> Result<(), Box<dyn Error>> {
    let ring = SecretRing::new(vec![ClusterSecret::from_bytes(INITIAL_SECRET.as_bytes())?])?;
    let mut backup = BackupReader::decrypt(File::open(path)?, Some(&ring))?;
    let mut snapshot = Vec::new();
    backup.read_to_end(&mut snapshot)?;
    let (mut meta, rows) = read_snapshot(Cursor::new(snapshot.clone()), path)?;
    let rows = rows.collect::<Result<Vec<_>, _>>()?;
    let template = rows.iter().find(|(key, _)| key.starts_with(&[SESSION_TAG]));
    let (_, template) = template.ok_or("the backup contains no session")?;
    let row = SessionRow::new(codec::decode(template)?)?;

    let end_rev = FIRST_REV + u32::try_from(copies)?;
    meta.row_count += copies;
    meta.last.as_mut().ok_or("the backup is empty")?.index = end_rev.into();
    let mut header = BackupHeader {
        index: end_rev.into(),
        content_bytes: snapshot.len() as u64 + copies * row.bytes.len() as u64,
        ..backup.header().clone()
    };
    // Different content needs a different key.
    header.salt.reverse();
    let key = BackupKey::derive(&header, Some(&ring), None)?;
    replace_metadata(&mut snapshot, &meta.encode());
    // Rows can be loaded in any order, so the copies follow the existing rows.
    snapshot.truncate(snapshot.len() - TRAILER_BYTES);

    let file = File::create(path)?;
    let (reader, writer) = io::pipe()?;
    let row_count = meta.row_count;
    let generator =
        std::thread::spawn(move || write_snapshot(writer, &snapshot, row, end_rev, row_count));
    format::write(reader, &header, &key, &file)?;
    generator.join().expect("the generator does not panic")?;
    Ok(file.sync_all()?)
}

fn replace_metadata(snapshot: &mut [u8], metadata: &[u8]) {
    let checksum = crc32c_append(crc32c(&snapshot[HEADER_VERSION..HEADER_CHECKSUM]), metadata);
    overwrite(snapshot, HEADER_CHECKSUM, &checksum.to_be_bytes());
    overwrite(snapshot, HEADER_METADATA, metadata);
}

fn write_snapshot(
    mut writer: impl Write,
    existing: &[u8],
    mut row: SessionRow,
    end_rev: u32,
    row_count: u64,
) -> io::Result<()> {
    writer.write_all(existing)?;
    let mut checksum = crc32c(&existing[HEADER_METADATA..]);
    let mut batch = Vec::new();
    for rev in FIRST_REV..end_rev {
        batch.extend_from_slice(row.advance(rev));
        if batch.len() >= BATCH_BYTES || rev + 1 == end_rev {
            checksum = crc32c_append(checksum, &batch);
            writer.write_all(&batch)?;
            batch.clear();
        }
    }
    writer.write_all(&row_count.to_be_bytes())?;
    writer.write_all(&checksum.to_be_bytes())
}

/// An encoded row that is modified in place, which is fast even in an unoptimized driver.
struct SessionRow {
    bytes: Vec<u8>,
    lengths_checksum: u32,
    /// The offset of each 64-bit word in the session ID and the token hash.
    random_offsets: [usize; 6],
    rev_offset: usize,
    last_digit_offset: usize,
    rng: Rng,
}

impl SessionRow {
    fn new(template: Session) -> Result<Self, Box<dyn Error>> {
        let session = Session {
            rev: MARKER_REV.into(),
            ..template
        };
        let value = codec::encode(&session);
        let mut bytes = u16::try_from(ROW_VALUE - ROW_KEY)?.to_be_bytes().to_vec();
        bytes.extend(u32::try_from(value.len())?.to_be_bytes());
        let lengths_checksum = crc32c(&bytes);
        bytes.resize(ROW_VALUE, 0);
        bytes[ROW_KEY] = SESSION_TAG;
        bytes.extend(value);
        let locate = |field: &[u8]| {
            let offset = bytes
                .windows(field.len())
                .position(|window| window == field);
            offset.ok_or("the encoding of sessions has changed")
        };
        let id = locate(&session.id.0)?;
        let token = locate(&session.token.0)?;
        let rev_offset = locate(&MARKER_REV.to_le_bytes())?;
        let user = locate(TEMPLATE_USER.as_bytes())?;
        Ok(Self {
            bytes,
            lengths_checksum,
            random_offsets: [id, id + 8, token, token + 8, token + 16, token + 24],
            rev_offset,
            last_digit_offset: user + TEMPLATE_USER.len() - 1,
            rng: Rng::from_seed(1),
        })
    }

    /// Returns the row of the next user's session.
    fn advance(&mut self, rev: u32) -> &[u8] {
        let bytes = self.bytes.as_mut_slice();
        overwrite(bytes, ROW_KEY + 1, &u64::from(rev).to_be_bytes());
        overwrite(bytes, self.rev_offset, &rev.to_le_bytes());
        for offset in &self.random_offsets {
            overwrite(bytes, *offset, &self.rng.next_u64().to_le_bytes());
        }
        let mut digit = self.last_digit_offset;
        while bytes[digit] == b'9' {
            bytes[digit] = b'0';
            digit -= 1;
        }
        bytes[digit] += 1;
        let checksum = crc32c_append(self.lengths_checksum, &bytes[ROW_KEY..]);
        overwrite(bytes, ROW_CHECKSUM, &checksum.to_be_bytes());
        bytes
    }
}

fn overwrite(bytes: &mut [u8], offset: usize, field: &[u8]) {
    bytes[offset..offset + field.len()].copy_from_slice(field);
}
