//! The stored logins that a selector can't find, because their user or tags are unknown.

use super::selector::{Criteria, Purpose, SessionSelector};
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use curfew_model::command::Selection;
use curfew_state::State;
use std::collections::BTreeSet;

impl ServiceCall<'_> {
    /// Returns the applications with stored data that a revocation covers.
    pub fn covered_stores<'s>(self, state: &'s State, criteria: &Criteria) -> BTreeSet<&'s str> {
        selected_stores(state, &self.with_reach(criteria, Purpose::Revoke))
    }

    /// Fails while a reindex may still find the selected tag or provider in more sessions.
    pub(super) fn ensure_indexed(self, selection: &Selection) -> Result<(), Problem> {
        let state = self.state();
        let is_affected = |name: &String| {
            let providers = state.application_providers(name).into_iter();
            let mut providers = providers.flat_map(|providers| providers.iter());
            state.selects_application(selection, name)
                && (selection.tag.is_some() && has_tag_fields(&state, name)
                    || providers.any(|found| Some(found.client_subject()) == selection.provider))
        };
        if state.reindex().is_some() && state.stored_counts().keys().any(is_affected) {
            let detail = "Curfew is still reindexing the stored sessions, so it could miss some; no changes were made. Retry";
            return Err(Problem::new(Kind::Overloaded, detail));
        }
        Ok(())
    }

    /// Checks that a revocation that ended `revoked` sessions could see all logins that it covers.
    pub fn ensure_users_known(
        self,
        selector: &SessionSelector,
        revoked: u64,
    ) -> Result<(), Problem> {
        let covered = match selector {
            SessionSelector::Matching(criteria) => {
                return self.ensure_users_found(criteria, revoked);
            }
            SessionSelector::Application(name) => Some(name),
            SessionSelector::IssuedBefore(_) => None,
            _ => return Ok(()),
        };
        let state = self.state();
        let mut names = match covered {
            Some(name) => BTreeSet::from([name.as_str()]),
            None => selected_stores(&state, &Selection::all(self.reach(Purpose::Revoke))),
        };
        // Revoking all sessions needs no user, but it keeps the values that look like records.
        names.retain(|name| state.hides_its_users(name) && state.has_undeclared_records(name));
        fail_if_any(&names, revoked, |command, _| {
            format!(
                "Its values without a TTL were kept. If they are sessions, run `{command} --except 'PREFIX*'`, and repeat the revocation"
            )
        })
    }

    /// Like [`Self::ensure_users_known`], for a selector. Only a session with a user has tags.
    pub(super) fn ensure_users_found(
        self,
        criteria: &Criteria,
        revoked: u64,
    ) -> Result<(), Problem> {
        let state = self.state();
        let mut names = self.covered_stores(&state, criteria);
        names.retain(|name| {
            let needs_user = match criteria.tag {
                Some(_) => has_tag_fields(&state, name),
                None => criteria.user_id.is_some(),
            };
            needs_user && state.hides_its_users(name)
        });
        fail_if_any(&names, revoked, |command, name| {
            format!(
                "Run `{command}` to list its fields, and `{command} --user FIELD` to name the one with the user ID, and repeat the revocation. If there is none, only `curfew session revoke --application {name}` ends its logins"
            )
        })
    }
}

fn selected_stores<'s>(state: &'s State, selection: &Selection) -> BTreeSet<&'s str> {
    let names = (state.stored_counts().keys()).chain(state.all_non_session_counts().keys());
    (names.map(String::as_str))
        .filter(|name| state.selects_application(selection, name))
        .collect()
}

fn has_tag_fields(state: &State, application: &str) -> bool {
    (state.application_store(application)).is_some_and(|store| !store.fields.tag.is_empty())
}

/// `remedy` receives the command that shows the first application's fields, and its name.
fn fail_if_any(
    hidden: &BTreeSet<&str>,
    revoked: u64,
    remedy: impl FnOnce(&str, &str) -> String,
) -> Result<(), Problem> {
    let Some(name) = hidden.first() else {
        return Ok(());
    };
    let command = format!("curfew applications fields {name}");
    let names: Vec<String> = hidden.iter().map(|name| (*name).to_owned()).collect();
    let detail = format!(
        "users may still be logged in, because Curfew can't find the users in what these applications store: {}. Sessions revoked: {revoked}. {}. If the application has no logins, run `{command} --no-logins`",
        problems::list_names(&names),
        remedy(&command, name)
    );
    Err(Problem::new(Kind::UsersUnknown, detail))
}
