//! Describes what a command would have revoked, for an operator who drops it from the log. The
//! descriptions contain IDs and names, but never a credential or its hash.

use crate::State;
use curfew_model::command::{
    Action, Command, Declare, Exclude, ExclusionTarget, NonSessionChange, NonSessionWrite,
    Operation, Selector, StoreSession, StoredWrite, UserSelector, WebhookChange,
};
use curfew_model::domain::{
    ApiKeyId, CaChange, LogIndex, ProviderLogout, Session, SessionId, TokenHash,
};
use std::collections::BTreeSet;
use std::sync::Arc;

impl State {
    /// Describes everything that the command would revoke or invalidate. Omits sessions that are
    /// unknown or already marked as ended.
    pub fn describe_revocations(&self, command: &Command) -> Vec<String> {
        let single_line = |text: String| vec![text];
        match command {
            Command::Revoke(revoke) => self.describe_selector(&revoke.selector),
            Command::StartOperation(operation) => single_line(self.describe_operation(operation)),
            Command::Start(start) => (start.previous_login.iter())
                .flat_map(|previous| {
                    describe_sessions(
                        "revocation of the replaced",
                        self.session_by_token(&previous.token),
                    )
                })
                .collect(),
            Command::Patch(patch) => {
                let action = match (patch.token.is_some(), patch.revoke_old_jwts) {
                    (true, true) => "new token and immediate change for",
                    (true, false) => "new token for",
                    (false, true) => "immediate change of",
                    (false, false) => return Vec::new(),
                };
                describe_sessions(action, self.session(&patch.session_id))
            }
            // Whether the token was reused depends on the dropped entries before this one.
            Command::Refresh(refresh) => describe_sessions(
                "rotation or reuse of the refresh token of",
                self.session_by_token(&refresh.token.secret),
            ),
            Command::StoreSession(put) => self.describe_save(put),
            Command::EndStoredSession(end) => self.describe_deletion(&end.token),
            Command::Transaction(transaction) => (transaction.writes.iter())
                .flat_map(|write| match write {
                    StoredWrite::Store(put) => self.describe_save(put),
                    StoredWrite::End(end) => self.describe_deletion(&end.token),
                    StoredWrite::NonSession(write) => describe_non_session_write(write),
                    StoredWrite::Renew(_) => Vec::new(),
                })
                .collect(),
            Command::WritePlain(write) => describe_non_session_write(write),
            Command::DropVisitors(revs) => {
                describe_sessions("revocation of", self.sessions_by_revs(revs))
            }
            Command::Exclude(exclude) => self.describe_exclusions(exclude),
            Command::LogOut(logout) => self.describe_logout(logout),
            Command::RevokeApiKey(revoke) => single_line(format!(
                "revocation of {}",
                self.describe_api_key(revoke.id)
            )),
            Command::RotateApiKey(rotate) => single_line(format!(
                "new secret for {}",
                self.describe_api_key(rotate.id)
            )),
            Command::Declare(Declare::ApiKeyUpdate((key, _))) => {
                single_line(format!("update of {}", self.describe_api_key(key.id)))
            }
            Command::Declare(Declare::DisableApiKey(id)) => {
                single_line(format!("disabling of {}", self.describe_api_key(*id)))
            }
            Command::Configure(configure) => (configure.commands())
                .flat_map(|command| self.describe_revocations(&command))
                .collect(),
            Command::ResetRoot(_) => single_line("reset of the root API key".to_owned()),
            Command::WithdrawSigningKey(withdraw) => {
                single_line(format!("withdrawal of the signing key {}", withdraw.kid))
            }
            Command::RevokeExposed(_) => single_line(
                "revocation of compromised credentials (`curfew secret replace`)".to_owned(),
            ),
            Command::RecoverClock(_) => single_line(
                "revocation of all sessions and signing keys (`curfew recover clock`)".to_owned(),
            ),
            Command::RemoveApplication(name) => {
                single_line(format!("removal of the application {name}"))
            }
            Command::RemoveProvider(name) => single_line(format!("removal of the provider {name}")),
            Command::SetPolicy(_) | Command::SetSettings(_) => {
                single_line("change of the policy, which may shorten sessions".to_owned())
            }
            Command::ChangeCa(change) => match change {
                CaChange::Retire(_) => {
                    single_line("retirement of the previous CA (`curfew ca retire`)".to_owned())
                }
                CaChange::Reset(_) => {
                    single_line("removal of all CAs (`curfew ca reset`)".to_owned())
                }
                CaChange::Create(_) | CaChange::Add(_) | CaChange::Activate(_) => Vec::new(),
            },
            Command::ChangeWebhook(command) => match command.change {
                WebhookChange::Rotate(_)
                | WebhookChange::AddSecret(_)
                | WebhookChange::RestoreSecret(_) => {
                    single_line(format!("new secret for the webhook {}", command.name))
                }
                WebhookChange::Remove => {
                    single_line(format!("removal of the webhook {}", command.name))
                }
                WebhookChange::SetUrl(_) => {
                    single_line(format!("new URL for the webhook {}", command.name))
                }
                WebhookChange::SetHeaders(_) => {
                    single_line(format!("new headers for the webhook {}", command.name))
                }
                WebhookChange::Disable => {
                    single_line(format!("disabling of the webhook {}", command.name))
                }
                WebhookChange::Add(_)
                | WebhookChange::Enable
                | WebhookChange::Resume
                | WebhookChange::Skip(_)
                | WebhookChange::SkipGap(_) => Vec::new(),
            },
            // Dropping commands creates a new cluster, which has no invitations or other members.
            Command::RevokeInvitation(_) | Command::RetireNode(_) => Vec::new(),
            // These commands are derived from the state, so the new leader will propose them again.
            Command::Expire(_)
            | Command::FinalizeEndings(_)
            | Command::ContinueLogout
            | Command::ContinueOperation(_)
            | Command::Reread(_)
            | Command::MoveKeys(_)
            | Command::RetireSigningKeys(_) => Vec::new(),
            Command::Init(_)
            | Command::Extend(_)
            | Command::Touch(_)
            | Command::DeleteExpired(_)
            | Command::RotateSigningKey(_)
            | Command::RewrapSigningKeys(_)
            | Command::CreateApiKey(_)
            | Command::ResumeApiKey(_)
            | Command::Declare(
                Declare::Application(_)
                | Declare::ApiKey(_)
                | Declare::WebhookSecret(_)
                | Declare::EndSecret(_)
                | Declare::EnableApiKey(_)
                | Declare::Owner(_),
            )
            | Command::NoteApiKeys(_)
            | Command::Note(_)
            | Command::NoteAccepting(_)
            | Command::CreateInvitation(_)
            | Command::UseInvitation(_)
            | Command::SetIssuer(_)
            | Command::SetJwtTyp(_)
            | Command::Audit(_)
            | Command::SetAuditEntriesMax(_)
            | Command::BoundSessionBytes(_)
            | Command::ShareAuditLog
            | Command::RaiseLevel(_)
            | Command::BeginTimeline(_)
            | Command::ConfirmArchive
            | Command::SetMemory(_)
            | Command::NoteClosedKey(_)
            | Command::RenewStoredSession(_)
            | Command::NoteSessionRead(_)
            | Command::PutData(_)
            | Command::KeepReceipt(_)
            | Command::AddApplication(_)
            | Command::NoteApplicationRead(_)
            | Command::SetFields(_)
            | Command::OpenImport(_)
            | Command::Reseal(_)
            | Command::AddProvider(_)
            | Command::NoteProvider(_)
            | Command::NoteDelivery(_) => Vec::new(),
        }
    }

    fn describe_operation(&self, operation: &Operation) -> String {
        let selection = &operation.selection;
        let action = match operation.action {
            Action::Revoke(_) => "revocation",
            Action::Change(_) => "change",
        };
        let provider = selection.provider.map(|subject| {
            let mut providers = self.providers().map(|record| &record.provider);
            let found = providers.find(|provider| provider.client_subject() == subject);
            found.map_or("(unknown)", |provider| &provider.name)
        });
        let conditions = [
            (selection.user_id.as_ref()).map(|user| format!(" of user {user}")),
            (selection.tag.as_ref()).map(|tag| format!(" with the tag {tag}")),
            provider.map(|name| format!(" from the provider {name}")),
            (selection.application.as_ref()).map(|name| format!(" in application {name}")),
            (selection.issued_before).map(|time| format!(" issued before {time}")),
            (selection.except_session_id).map(|id| format!(", except {id}")),
            (operation.replacement).map(|_| ", which gets a new token".to_owned()),
        ];
        let conditions: String = conditions.into_iter().flatten().collect();
        format!("{action} of all sessions{conditions}")
    }

    fn describe_selector(&self, selector: &Selector) -> Vec<String> {
        let by_id = |id: &SessionId| describe_sessions("revocation of", self.session(id));
        match selector {
            Selector::SessionId(id) => by_id(id),
            Selector::Version(version) => by_id(&version.session_id),
            Selector::Token(token) => {
                describe_sessions("revocation of", self.session_to_revoke(token))
            }
            Selector::Listed(revs) => {
                describe_sessions("revocation of", self.sessions_by_revs(revs))
            }
            Selector::Browser(logout) => {
                let (_, revs) = self.select_for_logout(logout, self.last_applied_at());
                describe_sessions("revocation of", self.sessions_by_revs(&revs))
            }
            Selector::User(UserSelector {
                user_id,
                except_session_id,
            }) => {
                let except = except_session_id.map(|id| format!(", except {id}"));
                let except = except.unwrap_or_default();
                vec![format!(
                    "revocation of all sessions of user {user_id}{except}"
                )]
            }
            Selector::Application(name) => {
                vec![format!("revocation of all sessions of application {name}")]
            }
            Selector::IssuedBefore(time) => {
                vec![format!("revocation of all sessions issued before {time}")]
            }
        }
    }

    /// Describes the logout caused by a save that removes or changes the session's user.
    fn describe_save(&self, put: &StoreSession) -> Vec<String> {
        let existing = self.session_by_token(&put.token);
        let is_logged_out = |session: &Arc<Session>| {
            session.user_id.is_some()
                && session.user_id != put.user_id
                && !put.metadata.is_unreadable
        };
        describe_sessions("revocation of the stored", existing.filter(is_logged_out))
    }

    fn describe_deletion(&self, token: &TokenHash) -> Vec<String> {
        describe_sessions("revocation of the stored", self.session_by_token(token))
    }

    fn describe_exclusions(&self, exclude: &Exclude) -> Vec<String> {
        let applications = exclude.applications.join(", ");
        let before = exclude.before.map(|time| format!(" issued before {time}"));
        let before = before.unwrap_or_default();
        let describe = |subject: &ExclusionTarget| {
            let target = match subject {
                ExclusionTarget::User(user) => format!("the sessions of user {user}"),
                ExclusionTarget::Key(_) => "the session under one key".to_owned(),
                ExclusionTarget::All => "all sessions".to_owned(),
            };
            format!("revocation of {target}{before} in {applications}, for an import or a reindex")
        };
        exclude.subjects.iter().map(describe).collect()
    }

    fn describe_logout(&self, logout: &ProviderLogout) -> Vec<String> {
        let provider = self.tables.providers.get(logout.provider);
        let name = provider.map_or("(unknown)", |record| &record.provider.name);
        let action = format!("logout at the provider {name}");
        let linked: BTreeSet<LogIndex> = self
            .indexes
            .providers
            .covered_sessions(logout, LogIndex::MAX)
            .collect();
        let mut lines = describe_sessions(&format!("{action} of"), self.sessions_by_revs(&linked));
        lines.extend((logout.unlinked.iter()).map(|unlinked| {
            let user = &unlinked.user_id;
            let application = &unlinked.application;
            format!("{action} of user {user} in {application}")
        }));
        if lines.is_empty() {
            lines.push(format!("{action} of a login without an active session"));
        }
        lines
    }

    fn sessions_by_revs<'a>(
        &self,
        revs: impl IntoIterator<Item = &'a LogIndex>,
    ) -> Vec<Arc<Session>> {
        let sessions = revs.into_iter().filter_map(|rev| self.session_by_rev(*rev));
        sessions.collect()
    }

    fn describe_api_key(&self, id: ApiKeyId) -> String {
        match self.api_key(id) {
            Some(key) => format!("the API key {id} ({})", key.name),
            None => format!("the API key {id}"),
        }
    }
}

/// Describes the write if it is a deletion, which may have invalidated a single-use token.
fn describe_non_session_write(write: &NonSessionWrite) -> Vec<String> {
    let is_deletion = write.change == NonSessionChange::Delete;
    let text = || format!("deletion of a non-session key of {}", write.application);
    is_deletion.then(text).into_iter().collect()
}

fn describe_sessions(
    action: &str,
    sessions: impl IntoIterator<Item = Arc<Session>>,
) -> Vec<String> {
    let live = sessions
        .into_iter()
        .filter(|session| session.ended.is_none());
    let lines = live.map(|session| match &session.user_id {
        Some(user) => format!("{action} session {} of user {user}", session.id),
        None => format!("{action} session {} (anonymous)", session.id),
    });
    lines.collect()
}
