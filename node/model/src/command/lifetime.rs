//! The lifetime that an application requests when it writes a key.

use crate::tagged;

tagged! {
    /// The lifetime that an application asks for.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum AskedLifetime {
        /// None: the policy decides.
        1 => Any(()),
        /// This many milliseconds.
        2 => Ms(u64),
        /// The expiry stays as it is.
        3 => Keep(()),
    }
}

impl AskedLifetime {
    /// The milliseconds, if the application names some.
    #[must_use]
    pub fn ms(self) -> Option<u64> {
        match self {
            Self::Ms(ms) => Some(ms),
            Self::Any(()) | Self::Keep(()) => None,
        }
    }
}
