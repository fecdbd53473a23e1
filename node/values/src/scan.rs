//! One reading of a value: which fields it keeps, and whether it reached a bound.

use std::cell::Cell;

use crate::names::{is_framework_name, is_in_path};
use crate::paths;

/// How much of a value is read.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Bounds {
    /// The content of a compressed value.
    pub(crate) content_bytes: usize,
    /// Names, values and instructions. Each takes at least one byte.
    pub(crate) parts: usize,
}

/// Twice as many bytes as PHP accepts in a request by default. Only a compressed value can have as
/// many parts.
const WIDEST: Bounds = Bounds {
    content_bytes: 16 << 20,
    parts: 1 << 21,
};

/// A few milliseconds of work.
pub(crate) const QUICK: Bounds = Bounds {
    content_bytes: 1 << 18,
    parts: 1 << 15,
};

pub(crate) struct Scan<'n> {
    pub(crate) bounds: Bounds,
    /// The configured paths that apply to the key.
    pub(crate) paths: Vec<&'n str>,
    /// The beginnings of names that the paths have before a `*`.
    prefixes: Vec<&'n str>,
    is_too_large: Cell<bool>,
}

impl<'n> Scan<'n> {
    /// Keeps the fields that frameworks use, and those in the paths.
    pub(crate) fn new(key: &[u8], settings: &'n [String]) -> Self {
        let paths: Vec<_> = (settings.iter())
            .filter_map(|setting| paths::for_key(key, setting))
            .collect();
        Self {
            prefixes: paths.iter().flat_map(|it| paths::prefixes(it)).collect(),
            paths,
            bounds: WIDEST,
            is_too_large: Cell::new(false),
        }
    }

    pub(crate) fn all_fields() -> Self {
        Self {
            prefixes: vec![""],
            ..Self::new(b"", &[])
        }
    }

    pub(crate) fn keeps(&self, name: &[u8]) -> bool {
        is_framework_name(name)
            || self.paths.iter().any(|path| is_in_path(name, path))
            || (self.prefixes.iter()).any(|it| name.starts_with(it.as_bytes()))
    }

    /// Records that the value is beyond a bound. The `None` ends the reader that calls this.
    pub(crate) fn refuse_as_too_large<T>(&self) -> Option<T> {
        self.is_too_large.set(true);
        None
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.is_too_large.get()
    }
}
