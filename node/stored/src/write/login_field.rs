//! Refuses a save whose login field is invalid. `service/src/sessions/login_field.rs` validates it.

use crate::handle::StoredSessions;
use curfew_model::command::{Command, PutCondition, RemoveCondition, StoreSession};
use curfew_model::domain::Session;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::sessions::login_field::ValidField;

impl StoredSessions<'_> {
    /// Fails if the value's field is invalid. The key's login then ends if the save would have replaced
    /// it, or if it is waiting for that field: Passport saves the user first.
    pub(super) async fn check_login_field(
        self,
        put: &StoreSession,
        field: Result<ValidField, Problem>,
    ) -> Result<(), Problem> {
        let current = || Ok::<_, Problem>(self.find_active(&put.token)?.map(|key| key.session));
        if put.condition == PutCondition::Import {
            return field.map(drop);
        }
        let result = match field {
            Ok(valid) => {
                let digest = current()?.and_then(|session| Some(session.login()?.digest));
                if digest == Some(valid.field.digest) {
                    return Ok(());
                }
                let id_token = valid.id_token.as_deref();
                self.call.check_login_field(put, id_token).await
            }
            Err(problem) => Err(problem),
        };
        let problem = match result {
            Err(problem) if problem.kind() == Kind::InvalidField => problem,
            result => return result,
        };
        self.catch_up().await?;
        let must_end = |session: &Session| {
            session.user_id.is_some()
                && (session.user_id != put.user_id || session.login().is_none())
        };
        if let Some(login) = current()?.filter(|session| must_end(session)) {
            self.audit_revocations([&login].into_iter());
            let end = self.remove_command(&login, RemoveCondition::Always);
            self.write(Command::EndStoredSession(end)).await?;
        }
        // Laravel would ignore an ordinary error.
        Err(problems::late_save().with_detail(problem.detail().to_owned()))
    }
}
