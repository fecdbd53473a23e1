//! Decompresses session data. Each function returns `None` if the input is corrupt or the output is
//! too large, and records the latter in the `Scan`.

use lz4_flex::block::{DecompressError, decompress_into, decompress_into_with_dict};
use miniz_oxide::inflate::{self, TINFLStatus};
use ruzstd::decoding::errors::FrameDecoderError;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::reader::Reader;
use crate::scan::{QUICK_LIMITS, Scan};

const LZ4_RATIO_MAX: usize = 255;

const LZ4_BLOCK_MAX_BYTES: usize = 4 << 20;

/// Decompresses zlib data (RFC 1950), ignoring trailing bytes.
pub(crate) fn zlib(compressed: &[u8], scan: &Scan) -> Option<Vec<u8>> {
    let result = inflate::decompress_to_vec_zlib_with_limit(compressed, scan.limits.content_bytes);
    check_inflate_result(result, scan)
}

/// Like [`zlib`], for a field within a session. All fields share one size limit, which includes the
/// output of corrupt streams.
pub(crate) fn nested_zlib(compressed: &[u8], scan: &Scan) -> Option<Vec<u8>> {
    scan.count_nested_bytes(compressed.len())?;
    let result = inflate::decompress_to_vec_zlib_with_limit(compressed, scan.limits.content_bytes);
    scan.count_nested_bytes(result.as_ref().unwrap_or_else(|error| &error.output).len())?;
    check_inflate_result(result, scan)
}

/// Decompresses gzip data (RFC 1952) that follows the signature. The only optional header supported
/// is the file name, which Python writes.
pub(crate) fn gzip(compressed: &[u8], scan: &Scan) -> Option<Vec<u8>> {
    let mut reader = Reader::new(compressed);
    match reader.take(7)? {
        [0, ..] => {}
        [8, ..] => reader.take_until(0).map(|_| ())?,
        _ => return None,
    }
    let (stream, length) = reader.rest().split_last_chunk()?;
    let result = inflate::decompress_to_vec_with_limit(stream, scan.limits.content_bytes);
    check_inflate_result(result, scan)
        .filter(|content| u32::try_from(content.len()) == Ok(u32::from_le_bytes(*length)))
}

fn check_inflate_result(
    result: Result<Vec<u8>, inflate::DecompressError>,
    scan: &Scan,
) -> Option<Vec<u8>> {
    match result {
        Err(error) if error.status == TINFLStatus::HasMoreOutput => scan.reject_too_large(),
        result => result.ok(),
    }
}

/// Decompresses one Zstandard frame (RFC 8878).
pub(crate) fn zstandard(mut compressed: &[u8], scan: &Scan) -> Option<Vec<u8>> {
    let mut decoder = FrameDecoder::new();
    match decoder.init(&mut compressed) {
        Err(FrameDecoderError::WindowSizeTooBig { .. }) => return scan.reject_too_large(),
        result => result.ok()?,
    }
    let limit = BlockDecodingStrategy::UptoBytes(scan.limits.content_bytes + 1);
    let is_complete = decoder.decode_blocks(&mut compressed, limit).ok()?;
    if !is_complete || decoder.can_collect() > scan.limits.content_bytes {
        return scan.reject_too_large();
    }
    compressed.is_empty().then(|| decoder.collect())?
}

/// Decompresses the phpredis LZ4 format: a checksum of the length, the length, and one block.
pub(crate) fn lz4(compressed: &[u8], scan: &Scan) -> Option<Vec<u8>> {
    let (checksum, rest) = compressed.split_first()?;
    let (length, block) = rest.split_first_chunk()?;
    let length_max = block.len().saturating_mul(LZ4_RATIO_MAX);
    let length = usize::try_from(u32::from_le_bytes(*length))
        .ok()
        .filter(|size| *size <= length_max && crc8(length) == *checksum)?;
    // The checksum can match by chance, so decompress the block before reporting it as too large.
    let mut content = vec![0; length.min(scan.limits.content_bytes)];
    match decompress_into(block, &mut content) {
        Err(DecompressError::OutputTooSmall { .. }) if length > scan.limits.content_bytes => {
            scan.reject_too_large()
        }
        written => (written.ok()? == length).then_some(content),
    }
}

/// Decompresses the LZ4 frame that follows the signature. Checksums are not verified.
pub(crate) fn lz4_frame(compressed: &[u8], scan: &Scan) -> Option<Vec<u8>> {
    let mut reader = Reader::new(compressed);
    // Version 1, without a dictionary.
    let flags = reader.byte().filter(|flags| flags & 0xc1 == 0x40)?;
    let optional = |flag: u8, length: usize| if flags & flag == 0 { 0 } else { length };
    // Skip the block size, content length, and header checksum.
    reader.take(1 + optional(0x08, 8) + 1)?;
    let mut content = Vec::new();
    while let header @ 1.. = reader.read_uint_le(4)? {
        let block = reader.take(usize::try_from(header & 0x7fff_ffff).ok()?)?;
        reader.take(optional(0x10, 4))?;
        let start = content.len();
        if header >> 31 == 1 {
            content.extend_from_slice(block);
        } else {
            let capacity = LZ4_BLOCK_MAX_BYTES.min(block.len().saturating_mul(LZ4_RATIO_MAX));
            content.resize(start + capacity, 0);
            let (dictionary, output) = content.split_at_mut(start);
            let written = decompress_into_with_dict(block, output, dictionary).ok()?;
            content.truncate(start + written);
        }
        if content.len() > scan.limits.content_bytes {
            return scan.reject_too_large();
        }
    }
    reader.take(optional(0x04, 4))?;
    reader.is_empty().then_some(content)
}

/// CRC-8/NRSC-5.
fn crc8(bytes: &[u8]) -> u8 {
    let shift = |crc: u8, _| (crc << 1) ^ ((crc >> 7) * 0x31);
    (bytes.iter()).fold(0xff, |crc, byte| (0..8).fold(crc ^ byte, shift))
}

/// Decompresses LZF, for which no maintained crate exists. Each chunk is a literal run or a back
/// reference. LZF has no signature, so oversized output counts only if it `looks_like_php`.
pub(crate) fn lzf(
    compressed: &[u8],
    scan: &Scan,
    looks_like_php: fn(&[u8]) -> bool,
) -> Option<Vec<u8>> {
    let mut reader = Reader::new(compressed);
    let mut content = Vec::new();
    while let Some(first) = reader.byte() {
        let kind = usize::from(first >> 5);
        let low_bits = usize::from(first & 0x1f);
        if kind == 0 {
            content.extend_from_slice(reader.take(low_bits + 1)?);
        } else {
            let extra_length = if kind == 7 { reader.byte()? } else { 0 };
            let end = content.len() + kind + usize::from(extra_length) + 2;
            let distance = (low_bits << 8) + usize::from(reader.byte()?) + 1;
            let start = content.len().checked_sub(distance)?;
            // A back reference may overlap its own output.
            while content.len() < end {
                let length = (end - content.len()).min(content.len() - start);
                content.extend_from_within(start..start + length);
            }
        }
        if content.len() > scan.limits.content_bytes {
            let may_be_php = scan.limits == QUICK_LIMITS || looks_like_php(&content);
            return may_be_php.then(|| scan.reject_too_large())?;
        }
    }
    Some(content)
}
