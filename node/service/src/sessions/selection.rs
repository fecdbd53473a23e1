//! Resolves a selector's criteria into the [`Selection`] that the log stores.

use super::selector::{Criteria, Purpose};
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use crate::json::sanitize_name;
use curfew_model::command::{LISTED_SESSIONS_MAX, Reach, Rejection, Selection};
use curfew_model::domain::{Session, Subject};
use curfew_state::{OperationTotals, State};

impl ServiceCall<'_> {
    /// Resolves the names in a selector, and limits it to the sessions that the caller may act on.
    pub async fn select(self, criteria: &Criteria, purpose: Purpose) -> Result<Selection, Problem> {
        let mut selection = self.with_reach(criteria, purpose);
        if let Some(name) = &criteria.provider {
            selection.provider = Some(self.find_provider(name).await?);
        }
        let has_choice = selection.reach == Reach::All && self.state().has_applications();
        if let Some(name) = &criteria.application {
            self.check_application(name).await?;
            let is_other = matches!(&selection.reach, Reach::Application(own) if own != name);
            if is_other && purpose == Purpose::Change {
                return Err(Problem::invalid_field(
                    "application: this API key can change only the sessions of its own application",
                ));
            }
        } else if has_choice && !criteria.all_applications && purpose != Purpose::List {
            selection.application = Box::pin(self.choose_application(&selection)).await?;
        }
        Ok(selection)
    }

    /// Converts the criteria, except for the provider.
    pub(super) fn with_reach(self, criteria: &Criteria, purpose: Purpose) -> Selection {
        Selection {
            user_id: criteria.user_id.clone(),
            tag: criteria.tag.clone(),
            provider: None,
            application: criteria.application.clone(),
            issued_before: criteria.issued_before,
            except_session_id: criteria.except_session_id,
            reach: self.reach(purpose),
        }
    }

    /// A revocation also reaches the applications that share the caller's users.
    pub(super) fn reach(self, purpose: Purpose) -> Reach {
        let own = || self.caller.application().to_owned();
        match self.caller.scoped_application() {
            _ if self.caller.can_access_all_sessions() => Reach::All,
            Some(_) if purpose == Purpose::Revoke => Reach::UserGroup(own()),
            _ => Reach::Application(own()),
        }
    }

    /// Counts the selected sessions as a revocation would, in the state that this node has.
    pub(super) async fn count_selected(
        self,
        selection: &Selection,
    ) -> Result<OperationTotals, Problem> {
        let mut totals = OperationTotals::default();
        self.scan_selected(selection, |_, session| totals.add_revoked(session))
            .await?;
        Ok(totals)
    }

    /// Visits the selected sessions in the state that this node has.
    pub(super) async fn scan_selected(
        self,
        selection: &Selection,
        mut visit: impl FnMut(&State, &Session),
    ) -> Result<(), Problem> {
        let now = self.now();
        if selection.issued_before > Some(now) {
            return Err(problems::from_rejection(Rejection::InFuture(now)));
        }
        let mut revs = 0..self.state().last_applied() + 1;
        loop {
            let next = {
                let state = self.state();
                let (sessions, next) =
                    state.select_sessions(selection, revs.clone(), LISTED_SESSIONS_MAX, now);
                sessions.iter().for_each(|session| visit(&state, session));
                next
            };
            let Some(next) = next else { return Ok(()) };
            revs.start = next;
            // Let other requests on this thread run.
            tokio::task::yield_now().await;
        }
    }

    /// Rejects an application name that nothing has. The status is 400, because a client could take
    /// 404 to mean that the sessions are already gone.
    pub(super) async fn check_application(self, name: &str) -> Result<(), Problem> {
        if self.require_application(name).is_err() {
            self.catch_up().await?;
        }
        let result = self.require_application(name);
        result
            .map_err(|problem| Problem::invalid_field(format!("application: {}", problem.detail())))
    }

    async fn find_provider(self, name: &str) -> Result<Subject, Problem> {
        // The name may have been given to a different provider just now.
        self.catch_up().await?;
        let state = self.state();
        (state.provider(name).map(|record| &record.provider))
            .filter(|found| (self.caller).can_revoke_application_users(&state, &found.application))
            .map(|found| found.client_subject())
            .ok_or_else(|| {
                Problem::invalid_field(format!(
                    "provider: there is no identity provider {}; `curfew providers list` shows their names",
                    sanitize_name(name)
                ))
            })
    }

    /// Decides whose sessions a user ID or a tag means. The same name in unrelated applications
    /// belongs to different people, so a caller who can reach several of them must choose.
    async fn choose_application(self, selection: &Selection) -> Result<Option<String>, Problem> {
        self.catch_up().await?;
        let counts = self.count_selected(selection).await?.applications;
        let names: Vec<String> = counts.into_keys().collect();
        let state = self.state();
        let own = self.caller.application();
        // An application that logs out its own user means the person who is logged in there. So
        // does an operator's key that keeps a session that it created.
        let kept = selection
            .except_session_id
            .and_then(|id| state.session(&id));
        let is_own_logout = kept.is_some_and(|kept| kept.client_id == own)
            || self.caller.is_unrestricted_application(&state);
        let is_related_to =
            |first: &str| (names.iter()).all(|name| state.in_same_user_group(first, name));
        if is_own_logout && selection.provider.is_none() {
            return Ok((!is_related_to(own)).then(|| own.to_owned()));
        }
        if names.first().is_some_and(|first| !is_related_to(first)) {
            let subject = selection.user_id.as_ref().map_or("tag", |_| "user ID");
            let detail = format!(
                "no changes were made, because this {subject} has sessions in applications that don't share their users: {}. Set application (--application) to one of them, or set all_applications to true (--all-applications)",
                problems::list_names(&names)
            );
            return Err(Problem::new(Kind::AmbiguousUser, detail));
        }
        Ok(None)
    }
}
