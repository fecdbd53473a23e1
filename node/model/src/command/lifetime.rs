//! The lifetime that an application requests when it writes a key.

use crate::tagged;

tagged! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum RequestedLifetime {
        /// Use the default lifetime.
        1 => Unspecified,
        /// Expire after this many milliseconds.
        2 => Ms(u64),
        /// Keep the current expiry.
        3 => Keep,
    }
}

impl RequestedLifetime {
    /// Returns the lifetime in milliseconds, if one was specified.
    pub fn ms(self) -> Option<u64> {
        match self {
            Self::Ms(ms) => Some(ms),
            Self::Unspecified | Self::Keep => None,
        }
    }
}
