//! An incremental parser for Server-Sent Events (WHATWG HTML, 9.2). The input can be split at any
//! byte.

/// The maximum size of an event, excluding line terminators. Nodes never send a larger one.
pub const EVENT_MAX_BYTES: usize = 1024 * 1024;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A parsed event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Event<'a> {
    /// The event name, which defaults to `message`.
    pub name: &'a str,
    /// The lines of data, joined by line feeds.
    pub data: &'a str,
    /// The position from which a stream can be resumed after this event.
    pub id: Option<&'a str>,
}

/// An error from parsing an event stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SseError {
    /// An event is longer than [`EVENT_MAX_BYTES`].
    #[error("an event is longer than {EVENT_MAX_BYTES} bytes")]
    TooLong,
    /// The input is not UTF-8. The standard calls for replacement characters, but IDs in a
    /// revocation must not change silently.
    #[error("an event is not UTF-8")]
    NotUtf8,
}

/// Assembles events from chunks of bytes.
#[derive(Default, Debug)]
pub struct Parser {
    /// The current, incomplete line.
    line: Vec<u8>,
    /// The size of the current event so far.
    event_bytes: usize,
    /// Whether the last byte was a CR, in which case a following LF is skipped.
    last_was_cr: bool,
    /// A byte order mark is stripped only from the first line.
    past_first_line: bool,
    name: String,
    data: String,
    id: Option<String>,
}

impl Parser {
    /// Parses a chunk and calls `on_event` for each completed event, stopping at the first error.
    ///
    /// # Errors
    /// Returns an [`SseError`] or the error from `on_event`.
    pub fn take<E: From<SseError>>(
        &mut self,
        mut bytes: &[u8],
        mut on_event: impl FnMut(Event<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        while !bytes.is_empty() {
            if std::mem::take(&mut self.last_was_cr) && bytes[0] == b'\n' {
                bytes = &bytes[1..];
                continue;
            }
            let Some(end) = bytes.iter().position(|byte| matches!(byte, b'\n' | b'\r')) else {
                self.append_to_line(bytes)?;
                return Ok(());
            };
            self.append_to_line(&bytes[..end])?;
            self.last_was_cr = bytes[end] == b'\r';
            bytes = &bytes[end + 1..];
            self.finish_line(&mut on_event)?;
        }
        Ok(())
    }

    fn append_to_line(&mut self, bytes: &[u8]) -> Result<(), SseError> {
        self.event_bytes = self.event_bytes.saturating_add(bytes.len());
        if self.event_bytes > EVENT_MAX_BYTES {
            return Err(SseError::TooLong);
        }
        self.line.extend_from_slice(bytes);
        Ok(())
    }

    fn finish_line<E: From<SseError>>(
        &mut self,
        on_event: &mut impl FnMut(Event<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut bytes = std::mem::take(&mut self.line);
        let text = if std::mem::replace(&mut self.past_first_line, true) {
            &bytes[..]
        } else {
            bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&bytes)
        };
        let text = std::str::from_utf8(text).map_err(|_| SseError::NotUtf8)?;
        if text.is_empty() {
            self.finish_event(on_event)?
        } else {
            self.parse_field(text)
        }
        bytes.clear();
        self.line = bytes;
        Ok(())
    }

    fn parse_field(&mut self, line: &str) {
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => value.clone_into(&mut self.name),
            "id" if !value.contains('\0') => self.id = Some(value.to_owned()),
            "data" => {
                self.data.push_str(value);
                self.data.push('\n');
            }
            // Ignore comments (which have an empty field name), `retry`, and unknown fields.
            _ => {}
        }
    }

    /// Dispatches the current event unless it has no data, then resets the buffers.
    fn finish_event<E: From<SseError>>(
        &mut self,
        on_event: &mut impl FnMut(Event<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let id = self.id.take();
        let result = match self.data.strip_suffix('\n') {
            Some(data) => on_event(Event {
                name: if self.name.is_empty() {
                    "message"
                } else {
                    &self.name
                },
                data,
                id: id.as_deref(),
            }),
            None => Ok(()),
        };
        self.name.clear();
        self.data.clear();
        self.event_bytes = 0;
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    type OwnedEvent = (String, String, Option<String>);

    fn parse_chunks(chunks: &[&[u8]]) -> Result<Vec<OwnedEvent>, SseError> {
        let mut parser = Parser::default();
        let mut events = Vec::new();
        for chunk in chunks {
            parser.take(chunk, |event| {
                events.push((
                    event.name.to_owned(),
                    event.data.to_owned(),
                    event.id.map(str::to_owned),
                ));
                Ok::<(), SseError>(())
            })?;
        }
        Ok(events)
    }

    fn event(name: &str, data: &str, id: Option<&str>) -> OwnedEvent {
        (name.to_owned(), data.to_owned(), id.map(str::to_owned))
    }

    #[test]
    fn blank_line_terminates_event() {
        let text = "\u{feff}: hello\nretry: 1000\nid: a.1\nevent: hello\ndata: {}\n\nid: a.2\r\nevent:x\r\ndata:1\r\ndata: 2\r\n\r\ndata\r\rid: a.3\ndata: lost";
        let expected = [
            event("hello", "{}", Some("a.1")),
            event("x", "1\n2", Some("a.2")),
            event("message", "", None),
        ];
        assert_eq!(parse_chunks(&[text.as_bytes()]).unwrap(), expected);
    }

    #[test]
    fn oversized_event_is_rejected() {
        let line = format!("data: {}\n", "x".repeat(EVENT_MAX_BYTES / 4));
        assert_eq!(parse_chunks(&[line.as_bytes(); 5]), Err(SseError::TooLong));
        let partial_line = "x".repeat(EVENT_MAX_BYTES / 4);
        assert_eq!(
            parse_chunks(&[partial_line.as_bytes(); 5]),
            Err(SseError::TooLong)
        );
    }

    #[test]
    fn size_limit_includes_all_lines_of_an_event() {
        let event_with_size =
            |bytes: usize| format!(":{}\r\ndata:é\r\n\r\n", "x".repeat(bytes - 8));
        let at_limit = event_with_size(EVENT_MAX_BYTES);
        assert_eq!(
            parse_chunks(&[at_limit.as_bytes(); 2]).map(|events| events.len()),
            Ok(2)
        );
        let over_limit = event_with_size(EVENT_MAX_BYTES + 1);
        assert_eq!(
            parse_chunks(&[over_limit.as_bytes()]),
            Err(SseError::TooLong)
        );
    }

    #[test]
    fn invalid_utf8_is_rejected() {
        assert_eq!(parse_chunks(&[b"data: \xff\n\n"]), Err(SseError::NotUtf8));
    }

    proptest! {
        #[test]
        fn chunk_boundaries_do_not_affect_events(
            parts in prop::collection::vec(prop_oneof!["[a-z: ]{0,6}", Just("\r".into()), Just("\n".into()), Just("data: x".into()), Just("é€".into())], 0..40),
            splits in prop::collection::vec(any::<prop::sample::Index>(), 0..8),
        ) {
            let text: String = parts.concat();
            let bytes = text.as_bytes();
            let mut offsets: Vec<usize> = splits.iter().map(|split| split.index(bytes.len() + 1)).chain([0, bytes.len()]).collect();
            offsets.sort_unstable();
            let chunks: Vec<&[u8]> = offsets.windows(2).map(|pair| &bytes[pair[0]..pair[1]]).collect();
            prop_assert_eq!(parse_chunks(&chunks), parse_chunks(&[bytes]));
        }

        #[test]
        fn arbitrary_input_does_not_panic(chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..10)) {
            let chunks: Vec<&[u8]> = chunks.iter().map(Vec::as_slice).collect();
            let _ = parse_chunks(&chunks);
        }
    }
}
