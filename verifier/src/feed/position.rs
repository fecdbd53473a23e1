//! Positions in the log of a cluster.

use crate::jwt::INTEGER_MAX;
use std::fmt;
use std::str::FromStr;

const POSITION_MAX_BYTES: usize = 128;

/// A position in the log, made up of a cluster ID and a log index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Position {
    /// The cluster ID.
    pub cluster: String,
    /// The index of a log entry.
    pub index: u64,
}

/// The string is not a valid position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not a position: expected a cluster id, a dot and a log index, such as 7f3ac210.4711")]
pub struct InvalidPosition;

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        if text.len() > POSITION_MAX_BYTES || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(InvalidPosition);
        }
        let (cluster, index) = text
            .rsplit_once('.')
            .filter(|(cluster, _)| !cluster.is_empty())
            .ok_or(InvalidPosition)?;
        let is_canonical = index == "0" || index.starts_with(|first| matches!(first, '1'..='9'));
        let index = index
            .parse()
            .ok()
            .filter(|index| is_canonical && *index <= INTEGER_MAX)
            .ok_or(InvalidPosition)?;
        Ok(Self {
            cluster: cluster.to_owned(),
            index,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.cluster, self.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_is_parsed_strictly() {
        let position: Position = "7f3ac210.4711".parse().unwrap();
        assert_eq!(
            (
                position.cluster.as_str(),
                position.index,
                position.to_string().as_str()
            ),
            ("7f3ac210", 4711, "7f3ac210.4711")
        );
        for invalid in [
            "",
            "7f3ac210",
            ".1",
            "a.",
            "a.-1",
            "a.+1",
            "a.1x",
            "a b.1",
            "a.99999999999999999999999",
            &"a".repeat(200),
        ] {
            assert_eq!(
                invalid.parse::<Position>(),
                Err(InvalidPosition),
                "{invalid}"
            );
        }
    }
}
