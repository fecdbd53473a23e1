//! The lifetime that an application requests when it writes a key.

use crate::tagged;

tagged! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum AskedLifetime {
        /// Use the default lifetime.
        1 => Any(()),
        /// Expire after this many milliseconds.
        2 => Ms(u64),
        /// Keep the current expiry.
        3 => Keep(()),
    }
}

impl AskedLifetime {
    /// Returns the lifetime in milliseconds, if one was specified.
    #[must_use]
    pub fn ms(self) -> Option<u64> {
        match self {
            Self::Ms(ms) => Some(ms),
            Self::Any(()) | Self::Keep(()) => None,
        }
    }
}
