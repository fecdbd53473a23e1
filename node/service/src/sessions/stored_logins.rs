//! The stored logins that a selector can't find, because their user or tags are unknown.

use super::selector::{Criteria, Purpose, SessionSelector};
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use curfew_model::command::{LISTED_SESSIONS_MAX, Selection};
use curfew_model::domain::{Owner, Session, TAGS_MAX, ValueKind};
use curfew_state::{OperationTotals, State};
use curfew_values::{guess_user, inspect, may_be_login};
use std::collections::BTreeSet;
use std::iter::from_fn;

/// How many of an application's permanent values are checked for logins.
const RECORDS_READ_MAX: usize = 1_000;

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

    /// Checks that a finished revocation could see all logins that it covers.
    pub fn ensure_users_known(
        self,
        selector: &SessionSelector,
        totals: &OperationTotals,
    ) -> Result<(), Problem> {
        let hidden_records = |mut names: Vec<String>| {
            // Revoking all sessions needs no user, but it keeps the permanent values.
            names.retain(|name| self.hides_logins_in_records(name));
            describe_hidden_users(&names, |command, _| {
                format!(
                    "Its values without a TTL were kept. If they are sessions, run `{command} --except 'PREFIX*'`, and repeat the revocation"
                )
            })
        };
        let gap = match selector {
            SessionSelector::Matching(criteria) => self.find_gap(criteria, |name| {
                totals
                    .applications
                    .get(name)
                    .is_some_and(|count| *count > 0)
            }),
            SessionSelector::Application(name) => hidden_records(vec![name.clone()]),
            SessionSelector::IssuedBefore(_) => {
                let selection = Selection::all(self.reach(Purpose::Revoke));
                let names = to_owned(selected_stores(&self.state(), &selection));
                hidden_records(names)
            }
            _ => None,
        };
        gap.map_or(Ok(()), |gap| {
            let revoked = totals.revoked;
            let detail =
                format!("users may still be logged in, because {gap}. Sessions revoked: {revoked}");
            Err(Problem::new(Kind::UsersUnknown, detail))
        })
    }

    /// Predicts whether [`Self::ensure_users_known`] will succeed.
    pub(super) fn will_find_users(self, criteria: &Criteria) -> bool {
        let has_login = |name: &str| {
            let user = criteria.user_id.as_deref().unwrap_or_default();
            let sessions = (self.state()).list_user_sessions(
                user,
                true,
                self.now(),
                None,
                LISTED_SESSIONS_MAX,
            );
            sessions.iter().any(|session| session.client_id == name)
        };
        self.find_gap(criteria, has_login).is_none()
    }

    /// Explains why a selector may miss logins, and how to fix that. `has_match` says whether it
    /// matched a session of an application.
    fn find_gap(self, criteria: &Criteria, has_match: impl Fn(&str) -> bool) -> Option<String> {
        if criteria.user_id.is_none() && criteria.tag.is_none() {
            return None;
        }
        let names = to_owned(self.covered_stores(&self.state(), criteria));
        // Only a session with a user has tags.
        let hides_logins = |name: &&String| {
            let state = self.state();
            let in_sessions = (state.lacks_users(name) || state.has_unreadable_logins(name))
                && state.may_store_logins(name);
            drop(state);
            in_sessions || self.hides_logins_in_records(name)
        };
        let hidden: Vec<_> = names.iter().filter(hides_logins).cloned().collect();
        let gap = describe_hidden_users(&hidden, |command, name| {
            format!(
                "Run `{command}` to list its fields, and `{command} --user FIELD` to name the one with the user ID, and repeat the revocation. If there is none, only `curfew session revoke --application {name}` ends its logins"
            )
        });
        let name_gap = |name: &str| {
            criteria.user_id.as_ref().filter(|_| !has_match(name))?;
            let path = self.guessed_name_path(name)?;
            let command = fields_command(name);
            // Without a prefix, each record with that field would become a login.
            let user = if self.state().non_session_counts(name).permanent > 0 {
                format!("'PREFIX*={path}'` with the prefix of the session keys")
            } else {
                format!("{path}`")
            };
            Some(format!(
                "Curfew only guesses the users of {name}, from the field `{path}`, which may hold a username instead of an ID. If that is how you identify users, run `{command} --user {user}. Otherwise, name the field with the ID, and repeat the revocation"
            ))
        };
        let tag_gap = |name: &str| {
            let tag = criteria.tag.as_deref()?;
            let has_match = has_match(name);
            describe_missing_tag(&self.state(), name, tag, has_match)
        };
        gap.or_else(|| (names.iter()).find_map(|name| name_gap(name).or_else(|| tag_gap(name))))
    }

    /// Whether the application has no known user, and a permanent value that could be a login.
    fn hides_logins_in_records(self, application: &str) -> bool {
        let state = self.state();
        let has_records =
            state.lacks_users(application) && state.has_undeclared_records(application);
        drop(state);
        let mut next = has_records.then_some(0);
        let pages = from_fn(|| {
            let page;
            (page, next) =
                (self.state()).scan_non_session_values(application, self.now(), next?, usize::MAX);
            Some(page)
        });
        pages.flatten().take(RECORDS_READ_MAX).any(|value| {
            let key = (self.service.secrets).decrypt(&Owner::PlainKey(value.token), &value.name);
            key.ok()
                .is_none_or(|key| may_be_login(&key, &value.content.value.0, None))
        })
    }

    /// Returns the field from which an active login of the application got a guessed username.
    fn guessed_name_path(self, application: &str) -> Option<String> {
        let is_guessed = |session: &Session| {
            session.client_id == application
                && (session.stored_key)
                    .is_some_and(|key| key.metadata.class.kind == ValueKind::GuessedName)
        };
        let counts = self.state().application_stored_counts(application);
        let mut next = (counts.guessed_names > 0).then_some(0);
        let pages = from_fn(|| {
            let page;
            (page, next) = (self.state()).stored_sessions_page(is_guessed, self.now(), next?, 1);
            Some(page)
        });
        pages.flatten().find_map(|(_, data)| {
            let value = &data.data.0;
            Some(guess_user(value, &inspect(b"", value, &[]))?.path)
        })
    }
}

fn to_owned(names: BTreeSet<&str>) -> Vec<String> {
    names.into_iter().map(str::to_owned).collect()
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

fn fields_command(application: &str) -> String {
    format!("curfew applications fields {application}")
}

/// Explains why the application's logins may lack a tag that they should have.
fn describe_missing_tag(state: &State, name: &str, tag: &str, has_match: bool) -> Option<String> {
    let counts = state.application_stored_counts(name);
    let store = state.application_store(name);
    let fields = store.into_iter().flat_map(|store| &store.fields.tag);
    let has_field = (fields.filter_map(|field| field.split_once('='))).any(|(prefix, _)| {
        tag.strip_prefix(prefix)
            .is_some_and(|rest| rest.starts_with(':'))
    });
    let command = fields_command(name);
    if has_field {
        (counts.with_missing_tags > 0).then(|| {
            format!(
                "some logins of {name} have more than {TAGS_MAX} tags, or a tag field that isn't a string, an integer, or a list of those. Revoke their users, or choose another field with `{command} --tag NAME=PATH`"
            )
        })
    } else {
        let has_no_tags = counts.with_user > 0 && counts.with_login_field == 0;
        (!has_match && has_no_tags && state.may_store_logins(name)).then(|| {
            format!(
                "no field gives the stored logins of {name} such a tag. Run `{command} --tag NAME=PATH` and repeat the revocation, or limit it to another application"
            )
        })
    }
}

/// `remedy` receives the command that shows the first application's fields, and its name.
fn describe_hidden_users(
    names: &[String],
    remedy: impl FnOnce(&str, &str) -> String,
) -> Option<String> {
    let name = names.first()?;
    let command = fields_command(name);
    Some(format!(
        "Curfew can't find the users in what these applications store: {}. {}. If the application has no logins, run `{command} --no-logins`",
        problems::list_names(names),
        remedy(&command, name)
    ))
}
