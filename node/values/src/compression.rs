//! The kinds of compression that stores use. Each function returns `None` if the data is damaged,
//! or if its content is too long.

use miniz_oxide::inflate::decompress_to_vec_zlib_with_limit;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::reader::Reader;

/// Twice as much as PHP accepts in a request by default.
const CONTENT_MAX_BYTES: usize = 16 << 20;

/// A byte of LZ4 stands for at most this many.
const LZ4_RATIO_MAX: usize = 255;

/// RFC 1950. What follows the compressed data is ignored.
pub(crate) fn zlib(compressed: &[u8]) -> Option<Vec<u8>> {
    decompress_to_vec_zlib_with_limit(compressed, CONTENT_MAX_BYTES).ok()
}

/// One frame of RFC 8878.
pub(crate) fn zstandard(mut compressed: &[u8]) -> Option<Vec<u8>> {
    let mut decoder = FrameDecoder::new();
    decoder.init(&mut compressed).ok()?;
    let limit = BlockDecodingStrategy::UptoBytes(CONTENT_MAX_BYTES);
    let is_complete = decoder.decode_blocks(&mut compressed, limit).ok()?;
    let fits = decoder.can_collect() <= CONTENT_MAX_BYTES;
    (is_complete && fits && compressed.is_empty()).then(|| decoder.collect())?
}

/// LZ4 as phpredis writes it: a checksum of the content's length, that length, and one block.
pub(crate) fn lz4(compressed: &[u8]) -> Option<Vec<u8>> {
    let (checksum, rest) = compressed.split_first()?;
    let (length, block) = rest.split_first_chunk()?;
    let length_max = CONTENT_MAX_BYTES.min(block.len().saturating_mul(LZ4_RATIO_MAX));
    let length = usize::try_from(u32::from_le_bytes(*length))
        .ok()
        .filter(|it| *it <= length_max && crc8(length) == *checksum)?;
    let mut content = vec![0; length];
    let written = lz4_flex::block::decompress_into(block, &mut content).ok()?;
    (written == length).then_some(content)
}

/// CRC-8/NRSC-5.
fn crc8(bytes: &[u8]) -> u8 {
    let shift = |crc: u8, _| (crc << 1) ^ ((crc >> 7) * 0x31);
    (bytes.iter()).fold(0xff, |crc, byte| (0..8).fold(crc ^ byte, shift))
}

/// LZF has no maintained crate. Each piece is either new bytes, or a copy of earlier ones.
pub(crate) fn lzf(compressed: &[u8]) -> Option<Vec<u8>> {
    let mut reader = Reader::new(compressed);
    let mut content = Vec::new();
    while let Some(first) = reader.byte() {
        let (kind, low_bits) = (usize::from(first >> 5), usize::from(first & 0x1f));
        if kind == 0 {
            content.extend_from_slice(reader.take(low_bits + 1)?);
        } else {
            let more = if kind == 7 { reader.byte()? } else { 0 };
            let end = content.len() + kind + usize::from(more) + 2;
            let distance = (low_bits << 8) + usize::from(reader.byte()?) + 1;
            let start = content.len().checked_sub(distance)?;
            // A copy can be longer than its distance. Then it repeats itself.
            while content.len() < end {
                let length = (end - content.len()).min(content.len() - start);
                content.extend_from_within(start..start + length);
            }
        }
        if content.len() > CONTENT_MAX_BYTES {
            return None;
        }
    }
    Some(content)
}
