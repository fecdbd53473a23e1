//! Counts the requests and chunks in a stream of HTTP/1 requests before the HTTP library parses them.
//!
//! The counts are exact only for valid input. The library closes the connection at anything else.

/// Enough for the name and value of a `Content-Length` header.
const LINE_MAX_BYTES: usize = 40;

#[derive(Default)]
pub(crate) struct Framing {
    pub(crate) requests: usize,
    pub(crate) chunks: usize,
    part: Part,
    /// The start of the current line, in lowercase and without padding.
    line: Vec<u8>,
    /// The bytes of content that precede the next line.
    content_left: usize,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Part {
    #[default]
    RequestLine,
    /// Holds the length of the body, or `None` if it is chunked.
    Headers(Option<usize>),
    ChunkSize,
    Trailers,
}

impl Framing {
    pub(crate) fn advance(&mut self, mut bytes: &[u8]) {
        loop {
            let content = self.content_left.min(bytes.len());
            self.content_left -= content;
            bytes = &bytes[content..];
            let Some(end) = memchr::memchr(b'\n', bytes) else {
                return self.extend_line(bytes);
            };
            self.extend_line(&bytes[..end]);
            self.part = self.end_line();
            self.line.clear();
            bytes = &bytes[end + 1..];
        }
    }

    fn extend_line(&mut self, bytes: &[u8]) {
        for byte in bytes {
            match (byte, self.line.last()) {
                _ if self.line.len() == LINE_MAX_BYTES => return,
                (b'\r', _) | (b' ' | b'\t', Some(_)) | (b'0', Some(b':')) => {}
                (b'0', None) if self.part == Part::ChunkSize => {}
                _ => self.line.push(byte.to_ascii_lowercase()),
            }
        }
    }

    fn end_line(&mut self) -> Part {
        match (self.part, &self.line[..]) {
            (Part::RequestLine | Part::Trailers, []) => Part::RequestLine,
            (Part::RequestLine, _) => Part::Headers(Some(0)),
            (Part::Headers(length), []) => {
                self.requests += 1;
                self.content_left = length.unwrap_or(0);
                length.map_or(Part::ChunkSize, |_| Part::RequestLine)
            }
            (Part::Headers(_), b"transfer-encoding:chunked") => Part::Headers(None),
            (Part::Headers(_), line) => match line.strip_prefix(b"content-length:") {
                Some(digits) => Part::Headers(Some(leading_number(digits, 10))),
                None => self.part,
            },
            (Part::ChunkSize, line) => match leading_number(line, 16) {
                0 => Part::Trailers,
                size => {
                    self.chunks += 1;
                    self.content_left = size.saturating_add("\r\n".len());
                    Part::ChunkSize
                }
            },
            (Part::Trailers, _) => Part::Trailers,
        }
    }
}

fn leading_number(text: &[u8], radix: u32) -> usize {
    let digits = (text.iter()).map_while(|byte| char::from(*byte).to_digit(radix));
    digits.fold(0, |number: usize, digit| {
        (number.saturating_mul(radix as usize)).saturating_add(digit as usize)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_never_counted_however_the_stream_is_split() {
        let content = "GET / HTTP/1.1\r\nContent-Length: 999\r\n\r\n";
        let (length, zeros, spaces) = (content.len(), "0".repeat(50), " ".repeat(50));
        let chunk = format!("{zeros}{length:X};a=b\r\n{content}\r\n");
        let stream = [
            "\r\nGET / HTTP/1.1\r\nReferer: a HTTP/1.1\r\n\r\n".to_owned(),
            format!("PUT / HTTP/1.1\r\nCONTENT-length:{spaces}{zeros}{length} \r\n\r\n{content}"),
            format!("PUT / HTTP/1.1\r\nTransfer-Encoding: Chunked\r\n\r\n{chunk}{chunk}"),
            "0\r\nContent-Length: 999\r\n\r\n".to_owned(),
            "PUT / HTTP/1.0\nContent-Length: 0\n\n".to_owned(),
            "GET / HTTP/1.1\r\n\r\n".to_owned(),
        ]
        .concat();
        for size in 1..=stream.len() {
            let mut framing = Framing::default();
            for piece in stream.as_bytes().chunks(size) {
                framing.advance(piece);
            }
            assert_eq!((framing.requests, framing.chunks), (5, 2), "{size}");
        }
    }
}
