//! Collects several changes to the configuration. Each is first applied to a copy of the state, so a
//! mistake anywhere is found before anything is written.

use super::api_keys::NewApiKey;
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use crate::write::{AppliedWrite, partial_write_error};
use curfew_model::command::{
    ChangeWebhook, Command, CreateApiKey, Declare, Outcome, Request, SetFields, SetSettings,
};
use curfew_model::domain::{ApiKey, Provider, SecretHash};
use curfew_platform::random;
use curfew_state::State;
use std::ops::Deref;

/// Dereferences to the configuration with the collected changes applied. Each method fails if the
/// caller may not make its change, or if the cluster would reject it.
pub struct ConfigurationDraft<'a> {
    call: ServiceCall<'a>,
    state: State,
    /// The copy has no sessions, so it can't list the names that only sessions have.
    known_applications: Vec<String>,
    commands: Vec<Command>,
}

impl Deref for ConfigurationDraft<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl<'a> ConfigurationDraft<'a> {
    #[must_use]
    pub fn new(call: ServiceCall<'a>) -> Self {
        let state = call.state().configuration_draft();
        Self {
            call,
            state,
            known_applications: call.known_applications(),
            commands: Vec::new(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Must come first. The copy has no policy, so only the first write can find out that the
    /// cluster rejects it.
    pub fn set_settings(&mut self, settings: SetSettings) -> Result<(), Problem> {
        let command = Command::SetSettings(settings);
        self.call.authorize(command.rules().permission)?;
        self.commands.push(command);
        Ok(())
    }

    /// Decides what a declared key may reach. `old` is the key with the same name, if there is one.
    pub fn resolve_api_key(
        &self,
        key: NewApiKey,
        hash: SecretHash,
        old: Option<&ApiKey>,
    ) -> Result<CreateApiKey, Problem> {
        (self.call).resolve_api_key(&self.state, &self.known_applications, key, hash, old)
    }

    pub fn declare(&mut self, declare: Declare) -> Result<(), Problem> {
        let name = match &declare {
            Declare::Application(add) => Some(&add.api_key.application),
            Declare::ApiKey(key) => Some(&key.application),
            Declare::ApiKeyUpdate(_) | Declare::WebhookSecret(_) | Declare::Owner(_) => None,
        };
        if let Some(name) = name.filter(|name| !self.known_applications.contains(name)) {
            self.known_applications.insert(0, name.clone());
        }
        self.push(Command::Declare(declare))
    }

    pub fn set_fields(&mut self, fields: SetFields) -> Result<(), Problem> {
        self.push(Command::SetFields(fields))
    }

    pub fn add_provider(&mut self, provider: Provider) -> Result<(), Problem> {
        self.push(Command::AddProvider(Box::new(provider)))
    }

    pub fn change_webhook(&mut self, change: ChangeWebhook) -> Result<(), Problem> {
        self.push(Command::ChangeWebhook(change))
    }

    fn push(&mut self, command: Command) -> Result<(), Problem> {
        let now = self.call.now();
        (self.call.caller).authorize(command.rules().permission, || &self.state)?;
        let request = Request {
            id: random::command_id(),
            created_at: now,
            command: command.clone(),
            idempotency: None,
            sequence_id: None,
        };
        let index = self.state.last_applied() + 1;
        if let Outcome::Rejected(rejection) = self.state.apply(index, now, request).outcome {
            return Err(problems::from_rejection(rejection));
        }
        self.commands.push(command);
        Ok(())
    }

    /// Writes the changes. `secret` is the one that the response will contain. Only the last write
    /// has the caller's idempotency key, so that a retry resumes an interrupted request instead of
    /// replaying it.
    pub async fn commit(self, secret: Option<[u8; 32]>) -> Result<AppliedWrite, Problem> {
        let count = self.commands.len();
        let mut write = AppliedWrite::at_index(0);
        for (position, command) in self.commands.into_iter().enumerate() {
            let call = match position + 1 == count {
                true => self.call,
                false => self.call.without_idempotency(),
            };
            call.revalidate_caller()?;
            let result = call.write(command, secret).await;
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
