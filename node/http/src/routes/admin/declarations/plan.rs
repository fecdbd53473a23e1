//! Collects the commands that a declaration needs. Each is first applied to a draft of the state,
//! so a mistake anywhere is found before anything is written.

use super::types::DeclarationResult;
use crate::request::call::Call;
use crate::routes::admin::policy;
use curfew_model::command::{Command, Outcome, Request};
use curfew_platform::random;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::json::{JsonObject, sanitize_name};
use curfew_service::write::{AppliedWrite, partial_write_error};
use curfew_state::State;
use std::collections::BTreeSet;

/// Describes the first declaration of a secret that the cluster generated earlier.
pub(super) const ADOPT_SECRET: &str = "adopt the existing secret";

pub(super) struct Plan<'a> {
    pub(super) call: &'a Call,
    /// The configuration with the planned commands applied.
    pub(super) draft: State,
    pub(super) result: DeclarationResult,
    pub(super) declared: BTreeSet<String>,
    /// The object being planned, such as `applications.shop`.
    object: String,
    commands: Vec<Command>,
    may_generate: bool,
    generated: Option<[u8; 32]>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(call: &'a Call, may_generate: bool) -> Self {
        Self {
            call,
            draft: call.service().state().configuration_draft(),
            result: DeclarationResult::default(),
            declared: BTreeSet::new(),
            object: "policy".to_owned(),
            commands: Vec::new(),
            may_generate,
            generated: None,
        }
    }

    /// Must come first. The draft has no policy, so only the first write can find out that the
    /// cluster rejects it.
    pub(super) async fn add_policy(&mut self, body: JsonObject) -> Result<(), Problem> {
        if let Some((command, changes, effects)) = policy::plan_change(self.call, body).await? {
            let warnings = effects
                .warnings
                .iter()
                .map(|warning| format!("policy: {warning}"));
            self.result.warnings.extend(warnings);
            self.result.sessions_shortened = effects.sessions_shortened;
            self.commands.push(command);
            self.result.changes.insert(self.object.clone(), changes);
        }
        Ok(())
    }

    /// Attributes the following changes and errors to this object.
    pub(super) fn begin(&mut self, section: &str, name: &str) -> Result<(), Problem> {
        self.object = format!("{section}.{}", sanitize_name(name));
        let detail = "the application with this name already declares this key";
        let is_new = self.declared.insert(self.object.clone());
        is_new
            .then_some(())
            .ok_or_else(|| Problem::invalid_field(detail))
    }

    pub(super) fn locate(&self, problem: Problem) -> Problem {
        let detail = format!("{}: {}", self.object, problem.detail());
        problem.with_detail(detail)
    }

    pub(super) fn push(&mut self, command: Command, changes: &[&str]) -> Result<(), Problem> {
        let now = self.call.service().now();
        self.call
            .caller
            .authorize_side_effects(&command, || &self.draft)?;
        let request = Request {
            id: random::command_id(),
            created_at: now,
            command: command.clone(),
            idempotency: None,
            sequence_id: None,
        };
        let index = self.draft.last_applied() + 1;
        if let Outcome::Rejected(rejection) = self.draft.apply(index, now, request).outcome {
            return Err(problems::from_rejection(rejection));
        }
        self.commands.push(command);
        let described = self.result.changes.entry(self.object.clone()).or_default();
        described.extend(changes.iter().map(|&change| change.to_owned()));
        Ok(())
    }

    /// Generates the secret of a new object, if the response can return it.
    pub(super) fn generate_secret(&mut self, field: &str) -> Result<[u8; 32], Problem> {
        self.generated = self.may_generate.then(random::token_bytes);
        self.generated
            .ok_or_else(|| Problem::invalid_field(format!("{field} is required")))
    }

    pub(super) fn undeclared(&self) -> Vec<String> {
        let state = &self.draft;
        let keys = state.api_keys_after(None, usize::MAX);
        state
            .applications()
            .map(|application| format!("applications.{}", application.name))
            .chain(keys.iter().map(|key| format!("api_keys.{}", key.name)))
            .chain(
                state
                    .providers()
                    .map(|record| format!("providers.{}", record.provider.name)),
            )
            .chain(
                state
                    .webhooks()
                    .map(|webhook| format!("webhooks.{}", webhook.name)),
            )
            .filter(|object| !self.declared.contains(object))
            .collect()
    }

    /// Only the last write has the caller's idempotency key, so that a retry resumes an interrupted
    /// request instead of replaying it.
    pub(super) async fn commit(self) -> Result<AppliedWrite, Problem> {
        let count = self.commands.len();
        let mut write = AppliedWrite::at_index(0);
        for (position, command) in self.commands.into_iter().enumerate() {
            let service = match position + 1 == count {
                true => self.call.service(),
                false => self.call.service().without_idempotency(),
            };
            service.revalidate_caller()?;
            let result = service.write(command, self.generated).await;
            write = result.map_err(|problem| match problem.kind() {
                _ if position > 0 => {
                    partial_write_error("only some changes were applied", &problem)
                }
                Kind::Conflict
                | Kind::VersionMismatch
                | Kind::UnknownApiKey
                | Kind::UnknownWebhook => {
                    let detail = format!(
                        "the configuration changed during the request ({}). Retry",
                        problem.detail()
                    );
                    Problem::new(Kind::Overloaded, detail)
                }
                _ => problem,
            })?;
        }
        Ok(write)
    }
}

/// Rejects a change to a field that is fixed when its object is created.
pub(super) fn require_unchanged(field: &str, is_unchanged: bool) -> Result<(), Problem> {
    let detail = format!("{field} cannot change; declare the current value, or use a new name");
    is_unchanged
        .then_some(())
        .ok_or_else(|| Problem::new(Kind::Conflict, detail))
}
