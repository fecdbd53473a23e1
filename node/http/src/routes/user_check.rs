//! Checks whether Curfew can find a user's sessions, which is what a revocation depends on.

use crate::request::call::Call;
use curfew_findings::application::fields_command;
use curfew_findings::check::{Check, Finding};
use curfew_service::caller::Access;
use curfew_service::error::Problem;
use curfew_service::scope::ApiScope;
use curfew_stored::survey;
use serde_json::json;
use std::collections::BTreeSet;

const EFFECT: &str = "Revoking this user's sessions has no effect.";
/// Maximum sessions of the user to examine.
const SESSIONS_MAX: usize = 1_000;
/// Maximum applications whose IDs are shown.
const APPLICATIONS_MAX: usize = 10;

/// Checks a user who is known to be logged in. If there is no session, the steps show which IDs
/// Curfew has instead.
pub(crate) async fn check_user(call: &Call, user: &str) -> Result<Finding, Problem> {
    call.caller.require_scope(ApiScope::SessionsRead)?;
    let service = call.service();
    service.catch_up().await?;
    let only = call.query.get("application");
    let is_visible = |name: &String| {
        only.is_none_or(|only| only == name) && call.caller.can_access(Access::Sessions, name, &[])
    };
    let sessions =
        (service.state()).list_user_sessions(user, true, service.now(), None, SESSIONS_MAX);
    let applications = sessions.iter().map(|session| session.client_id.clone());
    let applications: BTreeSet<_> = applications.filter(is_visible).collect();
    let user = json!(user);
    if !applications.is_empty() {
        let names = Vec::from_iter(applications).join(", ");
        let title = format!("The user {user} has a session that Curfew can revoke in: {names}");
        return Ok(Check::UsersSeen.finding(title, ""));
    }
    let mut finding =
        Check::UsersNotSeen.finding(format!("The user {user} has no active session"), EFFECT);
    let mut applications: Vec<_> = service.state().stored_counts().keys().cloned().collect();
    applications.retain(is_visible);
    for name in applications.iter().take(APPLICATIONS_MAX) {
        let examples = survey::sample_users(service, name).await?.examples;
        finding = finding.steps(describe_ids(name, &examples));
    }
    let command = fields_command("NAME", "--user FIELD");
    Ok(finding.step(format!(
        "If this user is logged in, the application stores a different ID, or stores it in a different field for this kind of account. Use that ID, or choose the fields with `{command}`."
    )))
}

pub(crate) fn encrypted_users_finding(name: &str, examples: &[String]) -> Finding {
    let title = format!("{name}: the user IDs look encrypted, and none of them repeats");
    let effect =
        "If a user's ID changes at every login, revoking that user's sessions has no effect.";
    (Check::UsersNotSeen.finding(title, effect))
        .steps(describe_ids(name, examples))
        .step("Log one user in from two browsers. If both logins have the same ID, this finding clears.")
        .step(format!(
            "Otherwise, choose a different field with `{}`. If no field identifies the user, only `curfew session revoke --application` works.",
            fields_command(name, "--user FIELD")
        ))
}

fn describe_ids(name: &str, examples: &[String]) -> Option<String> {
    let examples: Vec<_> = examples.iter().map(|id| json!(id).to_string()).collect();
    (!examples.is_empty())
        .then(|| format!("The user IDs in {name} look like {}.", examples.join(", ")))
}
