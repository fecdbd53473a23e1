//! Proposes a plan as the separate commands of version 0.6.0, until every member has been upgraded.
//! They are neither atomic nor tied to a version. Delete this file once that release can't be a peer.

use crate::call::ServiceCall;
use crate::error::Problem;
use crate::write::{AppliedWrite, partial_write_error};
use curfew_consensus::propose::NotApplied;
use curfew_model::codec::required_level;
use curfew_model::command::{Command, Configure, Declare, Outcome};

impl ServiceCall<'_> {
    /// Returns `None` if nothing has changed because the plan `is_outdated`. Only the last write has
    /// the caller's idempotency key, so that a retry resumes an interrupted request.
    pub(super) async fn propose_separately(
        self,
        configure: &Configure,
        secret: Option<[u8; 32]>,
        is_outdated: fn(&Outcome) -> bool,
    ) -> Result<Option<AppliedWrite>, Problem> {
        let (ends, commands): (Vec<_>, Vec<_>) = (configure.commands())
            .partition(|command| matches!(command, Command::Declare(Declare::EndSecret(_))));
        if !(commands.iter()).all(|command| self.state().has_level(required_level(command))) {
            return Err(NotApplied::MixedReleases.into());
        }
        // That release only remembers the secret. If it can't, ending the secret matters more.
        for command in ends {
            if let Command::Declare(Declare::EndSecret((hash, _))) = command
                && self.state().secret_end(&hash).is_none()
            {
                let remember = Command::Declare(Declare::WebhookSecret(hash));
                if let Err(problem) = self.without_idempotency().write(remember, None).await {
                    let error = problem.detail();
                    tracing::warn!(error, "a file could restore an old secret");
                }
            }
        }
        let count = commands.len();
        let mut write = AppliedWrite::at_index(self.state().last_applied());
        for (position, command) in commands.into_iter().enumerate() {
            let call = match position + 1 == count {
                true => self,
                false => self.without_idempotency(),
            };
            let result = async {
                call.revalidate_caller()?;
                call.propose(command, secret.as_ref()).await
            };
            write = match result.await {
                Ok(applied) if position == 0 && is_outdated(&applied.outcome) => return Ok(None),
                result => result.and_then(AppliedWrite::from_applied),
            }
            .map_err(|problem| match position {
                0 => problem,
                _ => partial_write_error("only some changes were applied", &problem),
            })?;
        }
        Ok(Some(write.with_secret(secret)))
    }
}
