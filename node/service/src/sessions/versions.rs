//! Conditional writes: the versions of a record that the caller expects to replace.

use crate::error::{Kind, Problem};

/// The versions that `If-Match` allows; `None` allows every version.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ExpectedVersions(pub Option<Vec<u64>>);

impl ExpectedVersions {
    pub fn only(version: u64) -> Self {
        Self(Some(vec![version]))
    }

    pub fn is_specified(&self) -> bool {
        self.0.is_some()
    }

    pub fn allows(&self, version: u64) -> bool {
        self.0
            .as_ref()
            .is_none_or(|versions| versions.contains(&version))
    }

    /// Builds a version mismatch error for a `resource`, such as "session".
    pub(crate) fn mismatch_error(&self, resource: &str, version: u64) -> Problem {
        let detail = if self.0.as_ref().is_some_and(Vec::is_empty) {
            format!(
                "If-Match has no tag that can match, because weak tags never do; send the version of the {resource} in quotes, such as \"{version}\""
            )
        } else {
            format!("the {resource} has version {version}; read it again, then retry")
        };
        Problem::new(Kind::VersionMismatch, detail)
    }

    /// Whether the caller has seen a later version.
    pub(crate) fn is_ahead_of(&self, version: u64) -> bool {
        self.0.iter().flatten().any(|expected| *expected > version)
    }
}
