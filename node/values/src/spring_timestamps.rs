//! The three fields in which Spring Session stores a session's timestamps and timeout.

use crate::field_names::SPRING_ATTRIBUTE_PREFIX;
use crate::hash::StoredHash;

const CREATED: &[u8] = b"creationTime";
const LAST_ACCESS: &[u8] = b"lastAccessedTime";
const IDLE_SECONDS: &[u8] = b"maxInactiveInterval";

/// The prefix of a serialized Java number. The class name, descriptor, and value follow.
const JAVA_PREFIX: &[u8] = b"\xac\xed\0\x05sr\0";
const JAVA_NUMBERS: [(&[u8], usize); 2] =
    [(b"\x0ejava.lang.Long", 8), (b"\x11java.lang.Integer", 4)];

impl<'a> StoredHash<'a> {
    /// Whether these fields update an existing Spring session. Spring's first save includes all
    /// three time fields, while later saves include only changes.
    pub fn is_spring_update(&self) -> bool {
        let is_update = |name: &&[u8]| {
            [LAST_ACCESS, IDLE_SECONDS].contains(name)
                || name.starts_with(SPRING_ATTRIBUTE_PREFIX.as_bytes())
        };
        !self.0.is_empty() && self.0.keys().all(is_update)
    }

    /// Returns the last access time in Unix milliseconds, if it is the only field.
    pub fn spring_touch_time_ms(&self) -> Option<u64> {
        self.number(LAST_ACCESS).filter(|_| self.0.len() == 1)
    }

    /// A Spring session's idle timeout in milliseconds. `None` for any other hash, and for a
    /// session without a timeout.
    pub fn spring_idle_ms(&self) -> Option<u64> {
        self.number(CREATED).and(self.number(LAST_ACCESS))?;
        let seconds = self.number(IDLE_SECONDS).filter(|seconds| *seconds > 0)?;
        seconds.checked_mul(1000)
    }

    /// Advances the last access time, preserving its encoding. `buffer` stores the new value.
    pub fn advance_spring_access(&mut self, ms: u64, buffer: &'a mut Vec<u8>) {
        // Java would interpret a larger value as negative.
        let ms = ms.min(i64::MAX.cast_unsigned());
        let is_earlier = self.number(LAST_ACCESS).is_some_and(|stored| stored < ms);
        let Some(content) = self.0.get_mut(LAST_ACCESS).filter(|_| is_earlier) else {
            return;
        };
        *buffer = match split_java_number(content) {
            Some((header, [_, _, _, _, _, _, _, _])) => [header, &ms.to_be_bytes()].concat(),
            Some(_) => return,
            None => ms.to_string().into_bytes(),
        };
        *content = buffer;
    }

    /// Returns `None` if the field is missing, malformed, or negative.
    fn number(&self, name: &[u8]) -> Option<u64> {
        let content = self.0.get(name)?;
        match split_java_number(content) {
            Some((_, [0x80..=0xff, ..])) => None,
            Some((_, bytes)) => Some(
                bytes
                    .iter()
                    .fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
            ),
            None => str::from_utf8(content).ok()?.parse().ok(),
        }
    }
}

/// Splits a serialized Java number into its header and value.
fn split_java_number(content: &[u8]) -> Option<(&[u8], &[u8])> {
    let class = content.strip_prefix(JAVA_PREFIX)?;
    let (_, width) = JAVA_NUMBERS
        .iter()
        .find(|(name, _)| class.starts_with(name))?;
    let (header, number) = content.split_at(content.len() - width);
    header.ends_with(b"xp").then_some((header, number))
}
