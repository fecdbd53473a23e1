//! Configuration errors.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingProblem {
    /// The key, as `section.key`; empty if the problem is not about one key.
    pub key: String,
    /// The origin of the value.
    pub source: String,
    /// Describes the problem and the allowed values.
    pub message: String,
}

impl fmt::Display for SettingProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.key.is_empty() {
            write!(f, "{} ", self.key)?;
        }
        if !self.source.is_empty() {
            write!(f, "({})", self.source)?;
        }
        if self.key.is_empty() && self.source.is_empty() {
            f.write_str(&self.message)
        } else {
            write!(f, ": {}", self.message)
        }
    }
}

/// All problems found in an invalid configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// Never empty.
    pub problems: Vec<SettingProblem>,
}

impl ConfigError {
    pub(super) fn for_setting(
        key: &str,
        source: impl Into<String>,
        message: impl Into<String>,
    ) -> Self {
        Self {
            problems: vec![SettingProblem {
                key: key.to_owned(),
                source: source.into(),
                message: message.into(),
            }],
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [problem] = self.problems.as_slice() {
            return problem.fmt(f);
        }
        write!(f, "{} settings cannot be used", self.problems.len())?;
        self.problems
            .iter()
            .try_for_each(|problem| write!(f, "\n  {problem}"))
    }
}

impl std::error::Error for ConfigError {}
