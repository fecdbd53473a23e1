//! Finds the fields in a session that may identify the user.

use super::common_fields::{self, UserRank};
use super::inventory::FieldInventory;
use crate::formats::Format;

const CANDIDATES_MAX: usize = 8;

/// The IDs that applications give to anonymous users.
const PLACEHOLDERS: [&str; 6] = ["0", "-1", "anon", "anonymous", "anonymoususer", "guest"];

pub(super) struct UserCandidate {
    pub(super) path: String,
    pub(super) rank: UserRank,
    pub(super) id: String,
    pub(super) is_placeholder: bool,
    /// The path of the session's login flag, and whether the flag is set.
    pub(super) flag: Option<(String, bool)>,
}

impl UserCandidate {
    pub(super) fn may_be_login(&self) -> bool {
        !self.is_placeholder && (self.flag.is_some() || !self.rank.needs_flag)
    }
}

/// Returns a value's candidates, best first.
pub(super) fn find(key: &[u8], inventory: &FieldInventory) -> Vec<UserCandidate> {
    let has = |path: &[&str]| inventory.paths.keys().any(|known| known == path);
    let ranked = inventory
        .paths
        .iter()
        .filter_map(|(path, field)| match &path[..] {
            [name]
                if name == common_fields::OPENIDC_USER
                    && key.starts_with(b"s:")
                    && has(&["idc", "sub"]) =>
            {
                Some((UserRank::default(), path, field))
            }
            // In oidc-provider records, `uid` identifies the session.
            [name] if name == "uid" && has(&["jti"]) && has(&["kind"]) => None,
            _ => Some((field.user_rank?, path, field)),
        });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_by_key(|(rank, path, _)| (*rank, path.concat().len()));
    let mut is_anonymous = None;
    let candidates =
        ranked
            .into_iter()
            .take(CANDIDATES_MAX)
            .filter_map(|(mut rank, names, field)| {
                let path = names.join(".");
                let id = field.id.clone()?;
                // FreshRSS sets `currentUser` even for anonymous users. Trust it only together with a
                // field like `loginOk`, which is absent until the user logs in.
                rank.needs_flag |= path == "currentUser" && inventory.format == Format::Php;
                // Treat `id` as a user ID only if it is a small integer. Others tend to be session IDs.
                if path == "id" && !matches!(id.parse(), Ok(-1..100_000_000)) {
                    return None;
                }
                let is_placeholder = is_placeholder(&id);
                let is_anonymous = *is_anonymous.get_or_insert(is_placeholder);
                let is_placeholder = is_placeholder || is_anonymous && rank.is_name;
                let flag = login_flag(names, inventory);
                Some(UserCandidate {
                    path,
                    rank,
                    id,
                    is_placeholder,
                    flag,
                })
            });
    candidates.collect()
}

pub(super) fn is_placeholder(id: &str) -> bool {
    PLACEHOLDERS.contains(&&*id.to_lowercase())
}

/// Finds a login flag next to the user field or at the top level.
fn login_flag(user: &[String], inventory: &FieldInventory) -> Option<(String, bool)> {
    let flags = inventory.paths.iter().filter_map(|(path, field)| {
        let (name, parent) = path.split_last()?;
        let is_near = parent.is_empty() || parent == user.split_last()?.1;
        (field.is_leaf && is_near && common_fields::is_login_flag(name))
            .then(|| (path.join("."), field.is_truthy))
    });
    flags.max_by_key(|(_, is_set)| *is_set)
}
