//! Sessions with several logins, such as a customer's and an administrator's.

use super::lookup::Lookup;
use super::user_id::parse_user_id;
use crate::fields::Value;

/// Selects one of a session's logins. Each belongs to a guard, a named login area such as `admin`.
/// The framework's default guard is preferred, then the first guard by name.
///
/// Each guard can have separate users: customer 7 and administrator 7 are different people, so the
/// latter is identified as `admin:7`.
pub(super) fn choose_login<'n, T: Copy>(
    logins: impl Iterator<Item = (&'n str, T)>,
    default_guards: &[&str],
    mut read: impl FnMut(T) -> Lookup,
) -> Lookup {
    let mut logins: Vec<_> = logins.collect();
    logins.sort_by_key(|(guard, _)| (!default_guards.contains(guard), *guard));
    Lookup::first(logins.chunk_by(|a, b| a.0 == b.0).map(|same_guard| {
        let ids = same_guard
            .iter()
            .map(|&(guard, login)| (guard, read(login)));
        let mut ids = ids.filter(|(_, id)| *id != Lookup::Absent);
        match (ids.next(), ids.next()) {
            (None, _) => Lookup::Absent,
            // Reject colons so that a user can't choose an ID like `admin:7`.
            (Some((guard, Lookup::Found(id))), None) if !id.contains(':') => {
                if default_guards.contains(&guard) {
                    return Lookup::Found(id);
                }
                let id = parse_user_id(Value::Text(format!("{guard}:{id}").as_bytes()));
                id.map_or(Lookup::Unreadable, Lookup::Found)
            }
            _ => Lookup::Unreadable,
        }
    }))
}
