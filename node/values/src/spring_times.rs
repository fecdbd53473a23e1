//! The three fields in which Spring Session stores a session's timestamps and timeout.

use crate::hash::StoredHash;
use crate::names::SPRING_ATTRIBUTE;

const CREATED: &[u8] = b"creationTime";
const LAST_ACCESS: &[u8] = b"lastAccessedTime";
const IDLE_SECONDS: &[u8] = b"maxInactiveInterval";

/// The prefix of a serialized Java number. The class name, descriptor, and value follow.
const JAVA_START: &[u8] = b"\xac\xed\0\x05sr\0";
const JAVA_NUMBERS: [(&[u8], usize); 2] =
    [(b"\x0ejava.lang.Long", 8), (b"\x11java.lang.Integer", 4)];

impl<'a> StoredHash<'a> {
    /// Whether these fields update an existing Spring session. Spring's first save includes all
    /// three time fields, while later saves include only changes.
    #[must_use]
    pub fn is_spring_change(&self) -> bool {
        let is_change = |name: &&[u8]| {
            [LAST_ACCESS, IDLE_SECONDS].contains(name)
                || name.starts_with(SPRING_ATTRIBUTE.as_bytes())
        };
        !self.0.is_empty() && self.0.keys().all(is_change)
    }

    /// Returns the last access time in Unix milliseconds, if it is the only field.
    #[must_use]
    pub fn only_spring_access_ms(&self) -> Option<u64> {
        self.number(LAST_ACCESS).filter(|_| self.0.len() == 1)
    }

    /// A Spring session's idle timeout in milliseconds. `None` for any other hash, and for a
    /// session without a timeout.
    #[must_use]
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
        *buffer = match java_number(content) {
            Some((start, [_, _, _, _, _, _, _, _])) => [start, &ms.to_be_bytes()].concat(),
            Some(_) => return,
            None => ms.to_string().into_bytes(),
        };
        *content = buffer;
    }

    /// Returns `None` if the field is missing, malformed, or negative.
    fn number(&self, name: &[u8]) -> Option<u64> {
        let content = self.0.get(name)?;
        match java_number(content) {
            Some((_, [0x80..=0xff, ..])) => None,
            Some((_, bytes)) => Some(bytes.iter().fold(0, |sum, it| sum << 8 | u64::from(*it))),
            None => str::from_utf8(content).ok()?.parse().ok(),
        }
    }
}

/// Splits a serialized Java number into its header and value.
fn java_number(content: &[u8]) -> Option<(&[u8], &[u8])> {
    let class = content.strip_prefix(JAVA_START)?;
    let (_, bytes) = JAVA_NUMBERS.iter().find(|(it, _)| class.starts_with(it))?;
    let (start, number) = content.split_at(content.len() - bytes);
    start.ends_with(b"xp").then_some((start, number))
}
