//! The state of one pass over a value: which fields to keep, and whether a limit was reached.

use std::cell::Cell;

use crate::names::{is_framework_name, is_in_path};
use crate::paths;

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Bounds {
    /// Maximum decompressed size. Also limits the total size of serialized fields.
    pub(crate) content_bytes: usize,
    /// Maximum number of names, values, and opcodes. Each takes at least one byte.
    pub(crate) parts: usize,
}

/// The byte limit is twice PHP's default request limit. Only a compressed value can reach the
/// element limit.
const WIDEST: Bounds = Bounds {
    content_bytes: 16 << 20,
    parts: 1 << 21,
};

/// Limits parsing to a few milliseconds.
pub(crate) const QUICK: Bounds = Bounds {
    content_bytes: 1 << 18,
    parts: 1 << 15,
};

pub(crate) struct Scan<'n> {
    pub(crate) bounds: Bounds,
    pub(crate) key: &'n [u8],
    /// The configured paths that apply to the key.
    pub(crate) paths: Vec<&'n str>,
    /// The number of trailing `paths` that are guessed rather than configured.
    pub(crate) guessed_paths: usize,
    /// The name prefixes that precede a `*` in `paths`.
    prefixes: Vec<&'n str>,
    /// The total size of the serialized fields parsed so far.
    inner_bytes: Cell<usize>,
    is_too_large: Cell<bool>,
}

impl<'n> Scan<'n> {
    /// Creates a scan that retains framework fields and configured fields.
    pub(crate) fn new(key: &'n [u8], settings: &'n [String]) -> Self {
        let paths: Vec<_> = (settings.iter())
            .filter_map(|setting| paths::for_key(key, setting))
            .collect();
        Self {
            prefixes: paths.iter().flat_map(|it| paths::prefixes(it)).collect(),
            paths,
            guessed_paths: 0,
            key,
            bounds: WIDEST,
            inner_bytes: Cell::new(0),
            is_too_large: Cell::new(false),
        }
    }

    pub(crate) fn all_fields() -> Self {
        Self {
            prefixes: vec![""],
            ..Self::new(b"", &[])
        }
    }

    /// Calls `read` with a scan that retains every field and shares this scan's limits.
    pub(crate) fn with_all_fields<T>(&self, read: impl FnOnce(&Scan) -> T) -> T {
        let all = Self {
            bounds: self.bounds,
            inner_bytes: self.inner_bytes.clone(),
            is_too_large: self.is_too_large.clone(),
            ..Self::all_fields()
        };
        let result = read(&all);
        self.inner_bytes.swap(&all.inner_bytes);
        self.is_too_large.swap(&all.is_too_large);
        result
    }

    /// Returns `None` once the serialized fields exceed the size limit.
    pub(crate) fn count_inner(&self, bytes: usize) -> Option<()> {
        self.inner_bytes
            .set(self.inner_bytes.get().saturating_add(bytes));
        if self.inner_bytes.get() > self.bounds.content_bytes {
            return self.refuse_as_too_large();
        }
        Some(())
    }

    pub(crate) fn keeps(&self, name: &[u8]) -> bool {
        (self.prefixes.iter()).any(|it| name.starts_with(it.as_bytes()))
            || is_framework_name(name)
            || self.paths.iter().any(|path| is_in_path(name, path))
    }

    /// Records that a limit was exceeded. Returns `None` so that the parser stops.
    pub(crate) fn refuse_as_too_large<T>(&self) -> Option<T> {
        self.is_too_large.set(true);
        None
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.is_too_large.get()
    }
}
