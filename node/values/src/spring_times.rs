//! The three fields in which Spring Session stores a session's timestamps and timeout.

use crate::hash::StoredHash;
use crate::names::SPRING_ATTRIBUTE;

const CREATED: &[u8] = b"creationTime";
const LAST_ACCESS: &[u8] = b"lastAccessedTime";
const IDLE_SECONDS: &[u8] = b"maxInactiveInterval";

/// A Java stream of one number: the start, the name of the class, its description, and the bytes.
const JAVA_START: &[u8] = b"\xac\xed\0\x05sr\0";
const JAVA_NUMBERS: [(&[u8], usize); 2] =
    [(b"\x0ejava.lang.Long", 8), (b"\x11java.lang.Integer", 4)];

impl<'a> StoredHash<'a> {
    /// Whether these fields change a session that Spring has created before. Its first save has all
    /// three times, and later ones have only what has changed.
    #[must_use]
    pub fn is_spring_change(&self) -> bool {
        let is_change = |name: &&[u8]| {
            [LAST_ACCESS, IDLE_SECONDS].contains(name)
                || name.starts_with(SPRING_ATTRIBUTE.as_bytes())
        };
        !self.0.is_empty() && self.0.keys().all(is_change)
    }

    /// The time in a save that has only the last access, milliseconds since the epoch.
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

    /// Moves the last access forward to this time, in the form that the field has. `buffer` takes the
    /// new content.
    pub fn advance_spring_access(&mut self, ms: u64, buffer: &'a mut Vec<u8>) {
        // Java reads a larger number as a negative one.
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

    /// `None` for a negative number too.
    fn number(&self, name: &[u8]) -> Option<u64> {
        let content = self.0.get(name)?;
        match java_number(content) {
            Some((_, [0x80..=0xff, ..])) => None,
            Some((_, bytes)) => Some(bytes.iter().fold(0, |sum, it| sum << 8 | u64::from(*it))),
            None => str::from_utf8(content).ok()?.parse().ok(),
        }
    }
}

/// Splits the stream before the bytes of its number.
fn java_number(content: &[u8]) -> Option<(&[u8], &[u8])> {
    let class = content.strip_prefix(JAVA_START)?;
    let (_, bytes) = JAVA_NUMBERS.iter().find(|(it, _)| class.starts_with(it))?;
    let (start, number) = content.split_at(content.len() - bytes);
    start.ends_with(b"xp").then_some((start, number))
}
