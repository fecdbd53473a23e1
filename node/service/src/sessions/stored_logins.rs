//! The stored logins that a revocation can't simply select: those that are between two keys, and
//! those whose user is unknown.

use super::bulk_revoke::UserFilter;
use super::revoke::RevokeTarget;
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use curfew_model::command::Selector;
use curfew_state::State;
use std::collections::BTreeSet;

impl ServiceCall<'_> {
    /// Revokes the user's recent logouts again. PHP deletes a login's old key when it regenerates
    /// the ID, and saves the new key only when the request ends.
    pub(super) async fn revoke_moving_logins(self, target: &RevokeTarget) -> Result<(), Problem> {
        let RevokeTarget::User(user, filter) = target else {
            return Ok(());
        };
        let revs: Vec<_> = {
            let now = self.now();
            let state = self.state();
            let logouts = state.just_deleted_logins(&user.user_id, now).into_iter();
            logouts
                .filter(|session| self.matches_user_revocation(&state, user, filter, session))
                .map(|session| session.rev)
                .collect()
        };
        if !revs.is_empty() {
            (self
                .without_idempotency()
                .revoke(Selector::Listed(revs), None))
            .await?;
        }
        Ok(())
    }

    /// Returns the applications with stored data that a revocation of a user covers.
    pub fn covered_stores<'s>(self, state: &'s State, filter: &UserFilter) -> BTreeSet<&'s str> {
        let names = (state.stored_counts().keys()).chain(state.all_non_session_counts().keys());
        (names.map(String::as_str))
            .filter(|name| filter.allows_application(state, name))
            .filter(|name| self.caller.can_revoke_application_users(state, name))
            .collect()
    }

    /// Checks that a revocation that ended `revoked` sessions could see all logins that it covers.
    ///
    /// # Errors
    /// [`Kind::UsersUnknown`], with the commands that fix it.
    pub fn ensure_users_known(self, target: &RevokeTarget, revoked: u64) -> Result<(), Problem> {
        let hidden: Vec<String> = {
            let state = self.state();
            let mut names = match target {
                RevokeTarget::User(_, filter) => self.covered_stores(&state, filter),
                RevokeTarget::Application(name) => BTreeSet::from([name.as_str()]),
                RevokeTarget::IssuedBefore(_) => {
                    self.covered_stores(&state, &UserFilter::default())
                }
                _ => return Ok(()),
            };
            // Revoking all sessions needs no user, but it keeps the values that look like records.
            let needs_user = matches!(target, RevokeTarget::User(..));
            names.retain(|name| {
                state.hides_its_users(name) && (needs_user || state.has_undeclared_records(name))
            });
            names.into_iter().map(str::to_owned).collect()
        };
        let Some(name) = hidden.first() else {
            return Ok(());
        };
        let command = format!("curfew applications fields {name}");
        let remedy = match target {
            RevokeTarget::User(..) => format!(
                "Run `{command}` to list its fields, and `{command} --user FIELD` to name the one with the user ID, and repeat the revocation. If there is none, only `curfew session revoke --application {name}` ends its logins"
            ),
            _ => format!(
                "Its values without a TTL were kept. If they are sessions, run `{command} --except 'PREFIX*'`, and repeat the revocation"
            ),
        };
        let detail = format!(
            "users may still be logged in, because Curfew can't find the users in what these applications store: {}. Sessions revoked: {revoked}. {remedy}. If the application has no logins, run `{command} --no-logins`",
            problems::list_names(&hidden)
        );
        Err(Problem::new(Kind::UsersUnknown, detail))
    }
}
