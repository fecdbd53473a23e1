//! The state of one pass over a value: which fields to keep, and whether a limit was reached.

use std::cell::Cell;

use crate::field_names::{is_framework_name, is_in_path, is_index, may_identify_user};
use crate::paths;

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Limits {
    /// Maximum decompressed size. Also limits the total size of serialized fields.
    pub(crate) content_bytes: usize,
    /// Maximum number of names, values, and opcodes. Each takes at least one byte.
    pub(crate) elements: usize,
}

/// The byte limit is twice PHP's default request limit. Only a compressed value can reach the
/// element limit.
const DEFAULT_LIMITS: Limits = Limits {
    content_bytes: 16 << 20,
    elements: 1 << 21,
};

/// Limits parsing to a few milliseconds.
pub(crate) const QUICK_LIMITS: Limits = Limits {
    content_bytes: 1 << 18,
    elements: 1 << 15,
};

pub(crate) struct Scan<'n> {
    pub(crate) limits: Limits,
    pub(crate) key: &'n [u8],
    /// The configured paths that apply to the key.
    pub(crate) paths: Vec<&'n str>,
    /// The number of trailing `paths` that are guessed rather than configured.
    pub(crate) guessed_paths: usize,
    /// The name prefixes that precede a `*` in `paths`.
    prefixes: Vec<&'n str>,
    /// Whether to also retain every field that may identify the user.
    is_guessing: bool,
    /// Whether to retain all items of a list, and not only the first three.
    pub(crate) keeps_lists: bool,
    /// Whether to retain Booleans, fractions, and the kind of each group.
    pub(crate) is_exact: bool,
    /// The total size of the serialized fields parsed so far.
    nested_bytes: Cell<usize>,
    is_too_large: Cell<bool>,
    /// The number of serialized strings around the session.
    pub(crate) wrappers: Cell<usize>,
}

impl<'n> Scan<'n> {
    /// Creates a scan that retains framework fields and configured fields.
    pub(crate) fn new(key: &'n [u8], settings: &'n [String]) -> Self {
        let paths: Vec<_> = (settings.iter())
            .filter_map(|setting| paths::strip_key_prefix(key, setting))
            .collect();
        Self {
            prefixes: paths
                .iter()
                .flat_map(|path| paths::wildcard_prefixes(path))
                .collect(),
            paths,
            guessed_paths: 0,
            is_guessing: false,
            keeps_lists: false,
            is_exact: false,
            key,
            limits: DEFAULT_LIMITS,
            nested_bytes: Cell::new(0),
            is_too_large: Cell::new(false),
            wrappers: Cell::new(0),
        }
    }

    pub(crate) fn all_fields() -> Self {
        Self {
            prefixes: vec![""],
            ..Self::new(b"", &[])
        }
    }

    /// Creates a scan that retains everything that JSON can express.
    pub(crate) fn exact(key: &'n [u8]) -> Self {
        Self {
            key,
            keeps_lists: true,
            is_exact: true,
            ..Self::all_fields()
        }
    }

    pub(crate) fn user_fields() -> Self {
        Self {
            is_guessing: true,
            ..Self::new(b"", &[])
        }
    }

    /// Calls `read` with a scan that retains every field and shares this scan's limits.
    pub(crate) fn with_all_fields<T>(&self, read: impl FnOnce(&Scan) -> T) -> T {
        let full_scan = Self {
            limits: self.limits,
            nested_bytes: self.nested_bytes.clone(),
            is_too_large: self.is_too_large.clone(),
            wrappers: self.wrappers.clone(),
            keeps_lists: self.keeps_lists,
            ..Self::all_fields()
        };
        let result = read(&full_scan);
        self.nested_bytes.swap(&full_scan.nested_bytes);
        self.is_too_large.swap(&full_scan.is_too_large);
        result
    }

    /// Returns `None` once the serialized fields exceed the size limit.
    pub(crate) fn count_nested_bytes(&self, bytes: usize) -> Option<()> {
        self.nested_bytes
            .set(self.nested_bytes.get().saturating_add(bytes));
        if self.nested_bytes.get() > self.limits.content_bytes {
            return self.reject_too_large();
        }
        Some(())
    }

    pub(crate) fn is_relevant(&self, name: &[u8]) -> bool {
        (self.prefixes.iter()).any(|prefix| name.starts_with(prefix.as_bytes()))
            || is_framework_name(name)
            || self.is_guessing && may_identify_user(name)
            || self.keeps_lists && is_index(name)
            || self.paths.iter().any(|path| is_in_path(name, path))
    }

    /// Records that a limit was exceeded. Returns `None` so that the parser stops.
    pub(crate) fn reject_too_large<T>(&self) -> Option<T> {
        self.is_too_large.set(true);
        None
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.is_too_large.get()
    }
}
