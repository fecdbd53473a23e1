//! Generates the commands that `log.rs` omits or rarely gets accepted. Each is built from the
//! current state, so that it is usually accepted. Encrypted values are placeholders.

use super::keyring::new_key;
use curfew_model::codec::{LAST_UNRECORDED_LEVEL, NEWEST_LEVEL};
use curfew_model::command::*;
use curfew_model::domain::*;
use curfew_state::State;
use proptest::prelude::{Strategy, prop};
use std::cell::Cell;
use std::sync::Arc;

/// Lists every `Command` variant, so that a new variant doesn't compile until it is listed.
/// `log.rs` generates the first group, and [`Generator`] the second, with the given weights.
macro_rules! commands {
    (log_steps: $($step:ident),+; generator: $($kind:ident $weight:literal),+;) => {
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Kind { $($kind),+ }

        pub(super) const NAMES: &[&str] = &[$(stringify!($step),)+ $(stringify!($kind)),+];

        pub(super) fn name(command: &Command) -> &'static str {
            match command {
                $(Command::$step(_) => stringify!($step),)+
                $(Command::$kind { .. } => stringify!($kind),)+
            }
        }

        pub(super) fn kinds() -> impl Strategy<Value = Kind> {
            prop::sample::select([$(&[Kind::$kind; $weight][..]),+].concat())
        }
    };
}

commands! {
    log_steps: Init, Expire, FinalizeEndings, DeleteExpired, RetireNode,
        ResetRoot, RotateSigningKey, WithdrawSigningKey, RewrapSigningKeys,
        SetPolicy, CreateApiKey, NoteAccepting;
    generator: Start 6, RecoverClock 1, Note 1, SetIssuer 1, SetJwtTyp 1, Audit 3,
        SetAuditEntriesMax 1, RevokeExposed 1, BoundSessionBytes 1, SetSettings 1, ShareAuditLog 1,
        RaiseLevel 2, StoreSession 18, EndStoredSession 5, RenewStoredSession 4, NoteSessionRead 2,
        DropVisitors 2, PutData 2, KeepReceipt 1, AddApplication 2, RemoveApplication 2,
        NoteApplicationRead 2, Transaction 5, SetFields 2, Reread 3, OpenImport 1, Reseal 3,
        Exclude 2, ChangeCa 4, AddProvider 2, RemoveProvider 1, LogOut 3, ContinueLogout 1,
        NoteProvider 1, ChangeWebhook 5, NoteDelivery 3, WritePlain 10, MoveKeys 5,
        RotateApiKey 1, RevokeApiKey 1, NoteApiKeys 1, CreateInvitation 2, UseInvitation 2,
        RevokeInvitation 1, Patch 2, Extend 2, Touch 3, Refresh 4, RetireSigningKeys 4,
        Revoke 2, BeginTimeline 2, ConfirmArchive 2, Declare 3, SetMemory 1, NoteClosedKey 1,
        ResumeApiKey 1, Configure 4, StartOperation 4, ContinueOperation 1;
}

pub(crate) fn user_id(user: u8) -> String {
    format!("user-{user}")
}

/// Generates one step of a log.
pub(super) struct Generator<'a> {
    state: &'a State,
    now: Timestamp,
    rng: Cell<u64>,
}

impl<'a> Generator<'a> {
    pub(super) fn new(state: &'a State, now: Timestamp, seed: u64) -> Self {
        // The index keeps IDs unique when a failing log shrinks to equal seeds.
        let rng = Cell::new(seed ^ state.last_applied().rotate_left(32));
        Self { state, now, rng }
    }

    /// Returns a command of this kind, preceded by any setup commands, or `None` if the state has
    /// nothing for it to act on.
    pub(super) fn commands(&self, kind: Kind) -> Option<Vec<Command>> {
        let state = self.state;
        let expected_version = self.maybe_stale(state.active_policy().version);
        let command = match kind {
            Kind::Start => Command::Start(self.start()),
            Kind::Patch => Command::Patch(self.patch()?),
            Kind::Extend => Command::Extend(Extend {
                session_id: self.pick(self.active_sessions())?.id,
                ttl_ms: self.random_below(600_000),
            }),
            Kind::Refresh => Command::Refresh(self.refresh()?),
            Kind::Touch => Command::Touch(Touch {
                seen: vec![(self.pick(self.active_sessions())?.rev, self.now)],
            }),
            Kind::RetireSigningKeys if !state.is_retirement_due(self.now) => return None,
            Kind::RetireSigningKeys => Command::RetireSigningKeys(RetireSigningKeys {
                generation: state.keyring().generation,
            }),
            Kind::RecoverClock => Command::RecoverClock(RecoverClock {
                to: Timestamp(
                    state
                        .last_applied_at()
                        .0
                        .saturating_sub(self.random_below(60_000)),
                ),
                keyring: self.keyring(),
            }),
            Kind::Note => Command::Note(self.random_below(9)),
            Kind::SetIssuer => Command::SetIssuer(SetIssuer {
                expected_version,
                issuer: self.url(),
            }),
            Kind::SetJwtTyp => Command::SetJwtTyp(SetJwtTyp {
                expected_version,
                typ: self.jwt_typ(),
            }),
            Kind::Audit => Command::Audit(self.random_vec(|| self.audit_record())),
            Kind::SetAuditEntriesMax => Command::SetAuditEntriesMax(SetAuditEntriesMax {
                expected_version,
                max: self.random_below(6),
            }),
            Kind::RevokeExposed => Command::RevokeExposed(self.revoke_exposed()),
            Kind::BoundSessionBytes => Command::BoundSessionBytes(1_024 + self.random_below(1_024)),
            Kind::SetSettings => Command::SetSettings(self.settings(expected_version)),
            // Half of these limits are so close that the following writes reach them.
            Kind::SetMemory => {
                Command::SetMemory(self.one_of([1 << 30, 16 * (state.memory_bytes() + 2_000)]))
            }
            Kind::NoteClosedKey => Command::NoteClosedKey(ClosedKey {
                application: self.application(),
                user_id: Some(self.user()),
                rev: state.last_applied(),
                is_deleted: self.one_in(2),
                kind: if self.one_in_at_27(2) {
                    CloseKind::Late
                } else {
                    CloseKind::Ordinary
                },
            }),
            Kind::ResumeApiKey => {
                Command::ResumeApiKey(self.pick(state.api_keys_after(None, usize::MAX))?.id)
            }
            Kind::Configure => Command::Configure(self.configure()?.into()),
            Kind::ShareAuditLog => Command::ShareAuditLog,
            Kind::BeginTimeline => Command::BeginTimeline(self.random_below(4)),
            Kind::Revoke => Command::Revoke(Revoke {
                selector: Selector::Application(self.application()),
                reason: None,
                revoked_by: "root".to_owned(),
                request_id: None,
            }),
            Kind::StartOperation => Command::StartOperation(Box::new(self.operation())),
            Kind::ContinueOperation => match state.operation_to_continue(self.now) {
                Some(index) => Command::ContinueOperation(index),
                None => return self.large_operation(),
            },
            Kind::Declare => Command::Declare(self.declare()?),
            Kind::ConfirmArchive => Command::ConfirmArchive,
            Kind::RaiseLevel => {
                let level = state.cluster()?.format_level.max(LAST_UNRECORDED_LEVEL);
                Command::RaiseLevel(NEWEST_LEVEL.min(level + 1))
            }
            Kind::StoreSession => Command::StoreSession(self.store_session()),
            Kind::EndStoredSession => Command::EndStoredSession(self.end_stored_session()?),
            Kind::RenewStoredSession => Command::RenewStoredSession(self.renew()?),
            Kind::NoteSessionRead => Command::NoteSessionRead(self.unrecorded_read()?.token),
            Kind::NoteApplicationRead => Command::NoteApplicationRead(self.unrecorded_read()?),
            Kind::DropVisitors => {
                let anonymous = self
                    .active_sessions()
                    .filter(|session| session.user_id.is_none());
                Command::DropVisitors(vec![self.pick(anonymous)?.rev])
            }
            Kind::PutData => Command::PutData(PutData {
                session_id: self.pick(self.active_sessions())?.id,
                expected_version: self.one_in(4).then(|| self.random_below(3)),
                data: self.blob(),
            }),
            Kind::KeepReceipt => Command::KeepReceipt(Box::new(self.receipt()?)),
            Kind::AddApplication => Command::AddApplication(self.add_application()),
            Kind::RemoveApplication => return self.remove_application(),
            Kind::Transaction => Command::Transaction(self.transaction()),
            Kind::SetFields => Command::SetFields(self.set_fields()),
            Kind::Reread => Command::Reread(self.reindex_batch()?),
            Kind::OpenImport => Command::OpenImport(OpenImport {
                application: self.application(),
                restart: self.one_in(2),
            }),
            Kind::Reseal => Command::Reseal(self.reseal()?),
            Kind::Exclude => Command::Exclude(self.exclude()),
            Kind::ChangeCa => Command::ChangeCa(self.change_ca()),
            Kind::AddProvider => Command::AddProvider(Box::new(self.provider())),
            Kind::RemoveProvider => {
                Command::RemoveProvider(self.pick(state.providers())?.provider.name.clone())
            }
            Kind::LogOut => Command::LogOut(self.logout()?),
            Kind::ContinueLogout if state.has_unfinished_logouts() => Command::ContinueLogout,
            Kind::ContinueLogout => return self.large_logout(),
            Kind::NoteProvider => Command::NoteProvider(self.provider_status()?),
            Kind::ChangeWebhook => Command::ChangeWebhook(self.change_webhook()),
            Kind::NoteDelivery => Command::NoteDelivery(self.delivery_status()?),
            Kind::WritePlain => Command::WritePlain(self.non_session_write()),
            Kind::MoveKeys => Command::MoveKeys(self.move_keys()?),
            Kind::RotateApiKey => Command::RotateApiKey(RotateApiKey {
                id: self.api_key()?,
                hash: SecretHash(self.bytes()),
                overlap_ms: self.ttl_ms().unwrap_or(0),
            }),
            Kind::RevokeApiKey => Command::RevokeApiKey(RevokeApiKey {
                id: self.api_key()?,
            }),
            Kind::NoteApiKeys => Command::NoteApiKeys(NoteApiKeys {
                last_used: vec![(self.api_key()?, self.now)],
            }),
            Kind::CreateInvitation => Command::CreateInvitation(CreateInvitation {
                id: InvitationId(self.bytes()),
                hash: SecretHash(self.bytes()),
                uses: 2,
                ttl_ms: 600_000,
                created_by: "root".to_owned(),
            }),
            Kind::UseInvitation => Command::UseInvitation(UseInvitation {
                id: self.pick(state.invitations())?.id,
                store_uuid: StoreUuid(self.bytes()),
            }),
            Kind::RevokeInvitation => Command::RevokeInvitation(self.pick(state.invitations())?.id),
        };
        Some(vec![command])
    }
}

/// Sessions and non-session values.
impl Generator<'_> {
    fn sessions(&self) -> impl Iterator<Item = Arc<Session>> {
        (1..=self.state.last_applied()).filter_map(|rev| self.state.session_by_rev(rev))
    }

    fn active_sessions(&self) -> impl Iterator<Item = Arc<Session>> {
        self.sessions()
            .filter(|session| self.state.session_status(session, self.now) == SessionStatus::Active)
    }

    fn stored_sessions(&self) -> impl Iterator<Item = Arc<Session>> {
        self.active_sessions()
            .filter(|session| session.stored_key.is_some())
    }

    fn data_version(&self, session: &Session) -> u64 {
        self.state
            .session_data(session.rev)
            .map_or(0, |data| data.version)
    }

    fn start(&self) -> Start {
        let client_id = self.application();
        let pick_token = || {
            Some(
                self.pick(self.active_sessions())
                    .filter(|_| self.one_in(3))?
                    .token,
            )
        };
        Start {
            session_id: SessionId(self.bytes()),
            token: TokenHash(self.bytes()),
            user_id: Some(self.user()),
            ttl_ms: self.ttl_ms(),
            idle_timeout_ms: None,
            attributes: "{}".to_owned(),
            claims: "{}".to_owned(),
            factors: Vec::new(),
            audience: vec![client_id.clone()],
            has_custom_token: self.one_in(4),
            rotation: self.one_in(2),
            sessions_per_user_max: self.one_in(8).then_some(2),
            restrictions: LoginRestrictions::default(),
            browser: None,
            is_provisional: false,
            anonymous_token: pick_token(),
            data: self.one_in(2).then(|| self.blob()),
            actor: None,
            previous_login: pick_token().map(|token| PreviousLogin {
                token,
                allow_any_application: self.one_in(2),
                inherit_data: self.one_in(2),
            }),
            link: self.link(&client_id),
            client_id,
            tags: self.tags().unwrap_or_default(),
            max_age_ms: self.limits().max_age_ms,
            request: self.request_guard(),
            sessions_per_user_tag: None,
            data_changes: None,
        }
    }

    fn refresh(&self) -> Option<Refresh> {
        let rotating = self
            .active_sessions()
            .filter(|session| session.rotation.is_some());
        let nonce = || TokenHash([self.one_of([0, 1, 2]); 32]);
        let token = HashedRefreshToken {
            secret: self.pick(rotating)?.token,
            parent: nonce(),
            nonce: nonce(),
            issued_at: self.one_of([Timestamp(0), self.now]),
        };
        Some(Refresh {
            token,
            caller: "root".to_owned(),
        })
    }

    fn patch(&self) -> Option<Patch> {
        let session = self.pick(self.active_sessions())?;
        let revoke_old_jwts = self.one_in(2);
        let may_select = revoke_old_jwts && session.user_id.is_some();
        Some(Patch {
            session_id: session.id,
            expected_version: self.maybe_stale(session.version),
            attributes: None,
            claims: Some(format!(r#"{{"role":"{}"}}"#, self.name("role"))),
            add_factor: None,
            token: (session.stored_key.is_none() && self.one_in(3))
                .then(|| TokenHash(self.bytes())),
            revoke_old_jwts,
            tags: self.tags().filter(|_| may_select),
            limits: if may_select {
                self.limits()
            } else {
                Default::default()
            },
            request: self.request_guard(),
        })
    }

    fn tags(&self) -> Option<Vec<String>> {
        self.one_in_at_27(2).then(|| vec![self.name("tag")])
    }

    fn limits(&self) -> SessionLimits {
        let limit = || (self.one_in_at_27(4)).then(|| 1_000 + self.random_below(600_000));
        SessionLimits {
            idle_timeout_ms: limit(),
            max_age_ms: limit(),
        }
    }

    fn request_guard(&self) -> Option<RequestGuard> {
        self.one_in_at_27(4).then(|| RequestGuard {
            id: [self.one_of([1, 2]); 16],
            after: self.one_of([0, self.state.last_applied()]),
            started_at: (self.state.has_level(28) && self.one_in(2))
                .then(|| Timestamp(self.now.0.saturating_sub(self.random_below(60_000)))),
        })
    }

    fn operation(&self) -> Operation {
        let provider = self.pick(self.state.providers()).filter(|_| self.one_in(4));
        let tag = self.one_in(3).then(|| self.name("tag"));
        let needs_user = tag.is_none() && provider.is_none();
        let user_id = (needs_user || self.one_in(4)).then(|| self.user());
        let kept = self.pick(self.active_sessions().filter(|session| {
            session.stored_key.is_none() && user_id.is_some() && session.user_id == user_id
        }));
        let kept = kept.filter(|_| self.one_in(2));
        let is_revocation = self.one_in(2);
        Operation {
            replacement: (is_revocation && kept.is_some() && self.one_in(2)).then(|| {
                TokenReplacement {
                    token: TokenHash(self.bytes()),
                    expected: None,
                }
            }),
            selection: Selection {
                user_id,
                tag,
                provider: provider.map(|record| record.provider.client_subject()),
                application: self.one_in(6).then(|| self.application()),
                issued_before: self.one_in(6).then(|| self.state.last_applied_at()),
                except_session_id: kept.map(|session| session.id),
                reach: self.one_of([
                    Reach::All,
                    Reach::Application(self.application()),
                    Reach::UserGroup(self.application()),
                ]),
            },
            action: if is_revocation {
                Action::Revoke(None)
            } else {
                Action::Change(SessionChange {
                    claims: Some(format!(r#"{{"plan":"{}"}}"#, self.name("plan"))),
                    limits: self.limits(),
                })
            },
            by: "root".to_owned(),
            request: self.request_guard(),
        }
    }

    /// Creates more sessions than one entry can handle, then starts an operation on them.
    fn large_operation(&self) -> Option<Vec<Command>> {
        let has_capacity = self.state.policy().sessions_max > 2 * LISTED_SESSIONS_MAX as u64;
        let tag = has_capacity.then(|| self.name("tag"))?;
        let logins = (0..=LISTED_SESSIONS_MAX).map(|number| {
            Command::Start(Start {
                user_id: Some(format!("member-{}-{number}", self.state.last_applied())),
                ttl_ms: None,
                tags: vec![tag.clone()],
                anonymous_token: None,
                previous_login: None,
                request: None,
                ..self.start()
            })
        });
        let operation = Command::StartOperation(Box::new(Operation {
            selection: Selection {
                user_id: None,
                tag: Some(tag.clone()),
                provider: None,
                application: None,
                issued_before: None,
                except_session_id: None,
                reach: Reach::All,
            },
            replacement: None,
            ..self.operation()
        }));
        Some(logins.chain([operation]).collect())
    }

    /// Like [`Self::one_in`], for a field that needs level 27.
    fn one_in_at_27(&self, odds: u64) -> bool {
        self.state.has_level(27) && self.one_in(odds)
    }

    fn moved_login(&self, user: Option<&str>) -> Option<MovedLogin> {
        let user = user.filter(|_| self.one_in_at_27(2))?;
        let logins = (self.sessions())
            .filter(|session| session.stored_key.is_some() && session.user() == user);
        Some(MovedLogin {
            rev: self.pick(logins)?.rev,
            since: self.one_of([0, self.state.last_applied()]),
            is_same_login: self.one_in(2),
            is_guess: self.one_in(4),
            closed_at: 0,
        })
    }

    fn store_session(&self) -> StoreSession {
        let (token, client_id, user_id) =
            match self.pick(self.stored_sessions()).filter(|_| self.one_in(3)) {
                Some(session) => (
                    session.token,
                    session.client_id.clone(),
                    session.user_id.clone(),
                ),
                None => (
                    self.session_key(),
                    self.application(),
                    self.user_or_anonymous(),
                ),
            };
        let is_import = self.state.has_open_import(&client_id) && self.one_in(3);
        StoreSession {
            session_id: SessionId(self.bytes()),
            token,
            lifetime: self.lifetime(),
            data: self.blob(),
            encrypted_key: Some(self.sealed_secret()),
            condition: match self.random_below(8) {
                _ if is_import => PutCondition::Import,
                0 => PutCondition::IfAbsent,
                1 => PutCondition::IfPresent,
                _ => PutCondition::Always,
            },
            writer: match self.random_below(6) {
                0 => SessionWriter::ReadsBeforeWrite,
                1 => SessionWriter::NewKeyIfEmpty,
                2 => SessionWriter::NewKeyAtLogin,
                _ => SessionWriter::Unknown,
            },
            last_read: self.one_of([0, self.state.last_applied()]),
            metadata: WriteMetadata {
                is_unreadable: user_id.is_none() && self.one_in(3),
                fields_version: self.maybe_stale(self.state.fields_version(&client_id)),
                origin: is_import.then(|| self.origin()),
                link: self.link(&client_id).map(Box::new),
                value_digest: self.one_in(2).then(|| self.random_below(2)),
                is_remembered: user_id.is_some() && self.one_in(8),
                database: self.one_in_at_27(8).into(),
                is_provisional: user_id.is_some() && self.one_in_at_27(4),
                moved_from: self.moved_login(user_id.as_deref()),
                copy: self.one_in_at_27(8).then(|| DatabaseCopy {
                    expires_at: self.now.plus_ms(86_400_000),
                    empty_value: *b"{ }",
                }),
                ..WriteMetadata::default()
            },
            user_id,
            client_id,
        }
    }

    fn end_stored_session(&self) -> Option<EndStoredSession> {
        let session = self.pick(self.stored_sessions())?;
        Some(EndStoredSession {
            token: session.token,
            condition: match self.random_below(6) {
                0 => RemoveCondition::Imported,
                1 => RemoveCondition::Version(self.maybe_stale(self.data_version(&session))),
                _ => RemoveCondition::Always,
            },
            client_id: session.client_id.clone(),
            revoked_by: session.client_id.clone(),
        })
    }

    fn renew(&self) -> Option<RenewStoredSession> {
        Some(RenewStoredSession {
            rev: self.pick(self.stored_sessions())?.rev,
            ttl_ms: self.ttl_ms(),
        })
    }

    fn unrecorded_read(&self) -> Option<ApplicationRead> {
        let stored = self
            .sessions()
            .filter(|session| session.stored_key.is_some());
        let reads = stored.map(|session| ApplicationRead {
            token: session.token,
            client_id: session.client_id.clone(),
        });
        self.pick(reads.filter(|read| {
            self.state
                .must_record_read(&read.token, &read.client_id, self.now)
        }))
    }

    fn non_session_write(&self) -> NonSessionWrite {
        let application = self.application();
        NonSessionWrite {
            fields_version: self.maybe_stale(self.state.fields_version(&application)),
            application,
            token: self.session_key(),
            encrypted_key: Some(self.sealed_secret()),
            database: self.one_in_at_27(4).into(),
            change: match self.random_below(14) {
                0 | 1 => NonSessionChange::Add(CounterIncrement {
                    amount: self.one_of([1, -3, i64::MAX]),
                    initial_ttl_ms: self.ttl_ms(),
                    reset_if_no_ttl: self.one_in(2),
                }),
                2 => NonSessionChange::Expire(self.ttl_ms()),
                3 | 4 => NonSessionChange::Delete,
                5 => NonSessionChange::Import((self.blob(), self.origin())),
                6 => NonSessionChange::DeleteImported,
                7 => NonSessionChange::UpdateHash(HashUpdate::Add((self.blob(), 1))),
                8 => {
                    NonSessionChange::UpdateHash(HashUpdate::Set(vec![(self.blob(), self.blob())]))
                }
                _ => NonSessionChange::Set(SetValue {
                    is_login_lock: false,
                    value: self.blob(),
                    lifetime: self.lifetime(),
                    must_exist: self.one_in(4).then(|| self.one_in(2)),
                }),
            },
        }
    }

    fn transaction(&self) -> Transaction {
        let read = self.pick(self.stored_sessions()).map(|session| {
            let version = self.maybe_stale(self.data_version(&session));
            (session.token, Some(StoredVersion::new(&session, version)))
        });
        let writes = self.random_vec(|| {
            let write = match self.random_below(4) {
                0 => self.end_stored_session().map(StoredWrite::End),
                1 => self.renew().map(StoredWrite::Renew),
                2 => Some(StoredWrite::NonSession(self.non_session_write())),
                _ => None,
            };
            write.unwrap_or_else(|| StoredWrite::Store(self.store_session()))
        });
        let may_rebase = self.state.rebases_transactions() && self.one_in(2);
        Transaction {
            read_set: read.into_iter().collect(),
            writes,
            rebasable: may_rebase.then(|| read.iter().map(|(token, _)| *token).collect()),
        }
    }

    fn set_fields(&self) -> SetFields {
        let paths = || self.one_in(2).then(|| vec![self.name("field")]);
        SetFields {
            application: self.application(),
            user: paths(),
            browser: paths(),
            address: paths(),
            keys: SetKeyRules {
                non_session: (!self.one_in(4)).then(|| NonSessionPatterns {
                    patterns: vec![self.name("*")],
                    exceptions: Vec::new(),
                }),
                revoke_logins: self.one_in(2),
                plain_quota_bytes: self.one_in(4).then(|| self.random_below(4_000)),
                new_key_at_login: self.one_in(4).then(|| self.one_in(2)),
                quarantine_ms: self.one_in(2).then(|| self.random_below(3) * 1_000),
                resets_new_key_at_login: false,
                has_no_logins: self.one_in_at_27(4).then(|| self.one_in(2)),
                tag_fields: None,
                resets_quarantine: false,
            },
        }
    }

    fn reindex_batch(&self) -> Option<Reread> {
        let reindex = self.state.reindex()?;
        let pending = self
            .stored_sessions()
            .filter(|session| self.state.pending_reindex(session.rev).is_some());
        let sessions = pending.take(2).map(|session| ReindexedSession {
            details: None,
            class: Default::default(),
            is_provisional: false,
            is_record: session.user_id.is_none() && self.one_in_at_27(4),
            copy: None,
            rev: session.rev,
            versions: (
                self.maybe_stale(session.version),
                self.data_version(&session),
            ),
            user_id: self.user_or_anonymous(),
            is_unreadable: false,
            attributes: session.attributes.clone(),
            link: self.link(&session.client_id),
            tags: None,
        });
        let sessions: Vec<_> = sessions.collect();
        Some(Reread {
            reindex: reindex.index,
            next: Some(sessions.last().map_or(reindex.index, |last| last.rev + 1)),
            sessions,
        })
    }

    fn move_keys(&self) -> Option<MoveKeys> {
        let store = self.pick(self.state.migrating_stores())?;
        let (values, _) = self
            .state
            .scan_non_session_values(&store.application, self.now, 0, 10);
        let sessions = self
            .stored_sessions()
            .filter(|session| session.client_id == store.application);
        let to_non_session = sessions.map(|session| MoveStep::ToNonSession(vec![session.rev]));
        let to_session = values.iter().map(|value| {
            MoveStep::ToSession(SessionConversion {
                class: Default::default(),
                token: value.token,
                session_id: SessionId(self.bytes()),
                user_id: self.user_or_anonymous(),
                is_unreadable: false,
            })
        });
        Some(MoveKeys {
            application: store.application.clone(),
            fields_version: self.maybe_stale(store.fields_version),
            step: self.pick(to_non_session.chain(to_session).chain([MoveStep::Done]))?,
        })
    }

    fn exclude(&self) -> Exclude {
        Exclude {
            applications: vec![self.application()],
            subjects: vec![self.one_of([
                ExclusionTarget::User(self.user()),
                ExclusionTarget::Key(self.session_key()),
                ExclusionTarget::All,
            ])],
            before: self.one_in(3).then_some(self.now),
        }
    }
}

/// Applications, identity providers, and webhooks.
impl Generator<'_> {
    fn add_application(&self) -> AddApplication {
        let name = self.one_of(["shop", "blog", "wiki"]).to_owned();
        AddApplication {
            api_key: CreateApiKey {
                id: ApiKeyId(self.bytes()),
                name: name.clone(),
                application: name.clone(),
                scopes: 3,
                hash: SecretHash(self.bytes()),
                expires_at: None,
                created_by: "root".to_owned(),
            },
            audience: name,
            shares_users_with: self.registered_application().filter(|_| self.one_in(2)),
        }
    }

    /// Only level 27 lets one entry create several rows.
    fn configure(&self) -> Option<Configure> {
        let step = || {
            let key = self.pick(self.state.api_keys_after(None, usize::MAX));
            Some(match self.random_below(8) {
                0 => Step::Declare(Declare::DisableApiKey(key?.id)),
                1 => Step::Declare(Declare::EnableApiKey(key?.id)),
                2 => Step::Declare(Declare::EndSecret((key?.hash, SecretEnd::Replaced))),
                3 => Step::ChangeWebhook(ChangeWebhook {
                    name: self.pick(self.state.webhooks())?.name.clone(),
                    change: WebhookChange::Disable,
                }),
                4 => Step::CreateApiKey(self.add_application().api_key),
                _ => Step::Declare(self.declare()?),
            })
        };
        self.state.has_level(27).then(|| Configure {
            version: self.maybe_stale(self.state.configuration_version()),
            settings: None,
            steps: (0..3).filter_map(|_| step()).collect(),
        })
    }

    fn declare(&self) -> Option<Declare> {
        let add = self.add_application();
        Some(match self.random_below(4) {
            0 => Declare::Application(add),
            1 => Declare::ApiKey(add.api_key),
            2 => Declare::WebhookSecret(add.api_key.hash),
            _ => {
                let old = self.pick(self.state.api_keys_after(None, usize::MAX))?;
                let key = CreateApiKey {
                    id: old.id,
                    scopes: old.scopes,
                    ..add.api_key
                };
                Declare::ApiKeyUpdate((key, self.random_below(60_000)))
            }
        })
    }

    fn registered_application(&self) -> Option<String> {
        Some(self.pick(self.state.applications())?.name.clone())
    }

    fn remove_application(&self) -> Option<Vec<Command>> {
        let name = self.registered_application()?;
        let keys = self.state.api_keys_after(None, usize::MAX);
        let app_keys = keys.iter().filter(|key| key.application == name);
        let revocations = app_keys.map(|key| Command::RevokeApiKey(RevokeApiKey { id: key.id }));
        Some(
            revocations
                .chain([Command::RemoveApplication(name.clone())])
                .collect(),
        )
    }

    fn provider(&self) -> Provider {
        let name = self.name("provider");
        Provider {
            issuer: format!("https://{name}.test"),
            name,
            client_id: "client".to_owned(),
            application: self.application(),
            sub_is_user: self.one_in(2),
            id_token_fields: Vec::new(),
            signals: None,
            created_by: "root".to_owned(),
            urls: ProviderUrls::default(),
            max_session_lifetime_ms: self.one_in(3).then(|| 1_000 + self.random_below(600_000)),
        }
    }

    fn link(&self, application: &str) -> Option<ProviderLink> {
        let provider = self.pick(self.state.application_providers(application)?.iter())?;
        let sid = self.one_in(2).then(|| self.name("sid"));
        self.one_in(2)
            .then(|| provider.link(&self.user(), sid.as_deref(), self.now))
    }

    fn logout(&self) -> Option<ProviderLogout> {
        let record = self.pick(self.state.providers())?;
        let provider = &record.provider;
        let user_id = self.user();
        let sid = self.one_in(3).then(|| self.name("sid"));
        Some(ProviderLogout {
            provider: record.index,
            subjects: provider.logout_subjects(Some(&user_id), sid.as_deref()),
            issued_at: self.now,
            unlinked: provider.sub_is_user.then(|| UnlinkedSessions {
                application: provider.application.clone(),
                user_id,
                started_at_max: self.now,
            }),
            reason: "logout".to_owned(),
            sid: sid.map(|sid| provider.session_subject(&sid)),
            is_signal: self.one_in(4),
        })
    }

    /// Creates more sessions than one entry can revoke, then logs them all out. This makes the log
    /// several times longer, so it has the lowest weight.
    fn large_logout(&self) -> Option<Vec<Command>> {
        let has_capacity = self.state.policy().sessions_max > 2 * LISTED_SESSIONS_MAX as u64;
        let record = self.pick(self.state.providers()).filter(|_| has_capacity)?;
        let subject = format!("shared-{}", self.state.last_applied());
        let logins = (0..=LISTED_SESSIONS_MAX).map(|number| {
            Command::Start(Start {
                user_id: Some(format!("{subject}-{number}")),
                client_id: record.provider.application.clone(),
                ttl_ms: None,
                link: Some(record.provider.link(&subject, None, self.now)),
                ..self.start()
            })
        });
        let logout = Command::LogOut(ProviderLogout {
            provider: record.index,
            subjects: record.provider.logout_subjects(Some(&subject), None),
            unlinked: None,
            sid: None,
            ..self.logout()?
        });
        let continuation = (!self.one_in(4)).then_some(Command::ContinueLogout);
        Some(logins.chain([logout]).chain(continuation).collect())
    }

    fn provider_status(&self) -> Option<NoteProvider> {
        Some(NoteProvider {
            provider: self.pick(self.state.providers())?.index,
            error: self.one_in(2).then(|| self.name("error")),
            stream: self.one_in(2).then(|| StreamStatus {
                issued_at: self.now,
                is_stopped: self.one_in(2),
            }),
        })
    }

    fn change_webhook(&self) -> ChangeWebhook {
        let name = self.one_of(["chat", "chat", "mail"]).to_owned();
        let change = match self.state.webhook(&name) {
            None => WebhookChange::Add(NewWebhook {
                url: self.url(),
                application: self.registered_application().filter(|_| self.one_in(2)),
                secret: self.sealed_secret(),
                created_by: "root".to_owned(),
            }),
            Some(webhook) => self.one_of([
                WebhookChange::Rotate(self.sealed_secret()),
                WebhookChange::Resume,
                WebhookChange::Remove,
                WebhookChange::SetHeaders(WebhookHeaders {
                    names: vec![self.name("header")],
                    values: Some(self.sealed_secret()),
                }),
                WebhookChange::Skip(self.next_message(webhook)),
                WebhookChange::SkipGap(webhook.dropped_through.unwrap_or(0)),
            ]),
        };
        ChangeWebhook { name, change }
    }

    fn next_message(&self, webhook: &Webhook) -> LogIndex {
        let next = self.state.next_message(webhook, webhook.cursor);
        next.map_or(webhook.cursor, |message| message.index)
    }

    fn delivery_status(&self) -> Option<NoteDelivery> {
        let webhook = self.pick(self.state.webhooks())?;
        Some(NoteDelivery {
            webhook: webhook.index,
            cursor: self.next_message(webhook),
            dropped_through: webhook.dropped_through,
            error: self.one_in(3).then(|| self.name("error")),
            is_gone: self.one_in(8),
        })
    }
}

/// Settings, secrets, and the audit log.
impl Generator<'_> {
    fn settings(&self, expected_version: u64) -> SetSettings {
        let policy = Policy {
            visitors_max: self.one_of([2, 100]),
            ..Policy::clone(self.state.policy())
        };
        SetSettings {
            policy: SetPolicy {
                expected_version,
                policy,
                next: None,
            },
            issuer: self.one_in(2).then(|| self.url()),
            jwt_typ: self.one_in(2).then(|| self.jwt_typ()),
            audit_entries_max: self.one_in(2).then(|| self.random_below(6)),
            audit_retention_seconds: self.one_in(2).then(|| self.one_of([0, 86_400])),
        }
    }

    fn api_key(&self) -> Option<ApiKeyId> {
        Some(self.pick(self.state.api_keys_after(None, usize::MAX))?.id)
    }

    fn audit_record(&self) -> AuditRecord {
        AuditRecord {
            at: self.now,
            key_name: "root".to_owned(),
            key_id: None,
            client: "127.0.0.1".to_owned(),
            method: self.one_of(["GET", "POST"]).to_owned(),
            path: self
                .one_of(["/v1/sessions/revoke", "/admin/v1/policy"])
                .to_owned(),
            target: None,
            reason: None,
            request_id: self.name("request"),
            status: 200,
            code: None,
            count: 1,
        }
    }

    fn receipt(&self) -> Option<Receipt> {
        let revocation = self
            .state
            .last_revocation_up_to(self.state.last_applied())?;
        Some(Receipt {
            cluster: self.state.cluster()?.cluster_id,
            index: revocation.index,
            first_index: revocation.index,
            at: revocation.at,
            node_id: 1,
            is_admin: self.one_in(2),
            details: RevocationDetails {
                by: "root".to_owned(),
                reason: None,
            },
            sessions: 1,
            scope: ReceiptScope::User,
            user_id: Some(self.user()),
            application: None,
            device: None,
            elapsed_ms: self.random_below(100),
            confirmed: "{}".to_owned(),
            nodes: "[]".to_owned(),
            tag: None,
            provider: None,
        })
    }

    fn keyring(&self) -> Keyring {
        let states = [SigningKeyState::Signing, SigningKeyState::Next];
        let keys =
            states.map(|state| new_key(&format!("k-{:x}", self.random_below(u64::MAX)), state));
        Keyring {
            generation: 1,
            keys: keys.into(),
        }
    }

    fn revoke_exposed(&self) -> RevokeExposed {
        let keep_sessions = !self.one_in(3);
        let exposed = self.pick(
            self.active_sessions()
                .filter(|session| session.stored_key.is_none()),
        );
        RevokeExposed {
            secret_id: self.bytes(),
            keyring: self.keyring(),
            root_key: SecretHash(self.bytes()),
            keep_sessions,
            api_key_hash_seed: self.one_in(2).then(|| SecretHash(self.bytes())),
            exposed: keep_sessions.then(|| ExposedSessions {
                rev_below: self.state.pruned_tokens_below(),
                listed: exposed.iter().map(|session| session.rev).collect(),
                counts: ExposedSessionCounts {
                    session_keys: self.stored_sessions().count() as u64,
                    cached_tokens: exposed.is_some().into(),
                },
            }),
        }
    }

    fn reseal(&self) -> Option<Reseal> {
        let commands = EncryptedKind::ALL.iter().map(|&kind| {
            let values = self
                .state
                .encrypted_values(kind, 0, self.now)
                .values
                .into_iter();
            let values = values.map(|value| ResealedValue {
                slot: value.slot,
                old_nonce: value.sealed.nonce,
                sealed: self.sealed_secret(),
            });
            Reseal {
                kind,
                values: values.collect(),
            }
        });
        self.pick(commands.filter(|command| !command.values.is_empty()))
    }

    fn change_ca(&self) -> CaChange {
        let key = self.sealed_secret();
        let ca = Ca {
            fingerprint: self.bytes(),
            name: self.name("ca"),
            pem: self.name("pem"),
            created_at: self.now,
            expires_at: self.now.plus_ms(1_000_000_000),
            first_secret_id: key.secret_id,
            key,
        };
        let Some(ring) = self.state.ca_ring() else {
            return CaChange::Create(ca);
        };
        let signer = ring.signing.fingerprint;
        match &ring.secondary {
            _ if self.one_in(6) => CaChange::Reset(signer),
            Some(secondary) if secondary.is_next => CaChange::Activate(signer),
            Some(_) => CaChange::Retire(signer),
            None => {
                let next = SecondaryCa {
                    ca,
                    is_next: true,
                    issued_pem: self.name("pem"),
                    received_pem: self.name("pem"),
                };
                CaChange::Add((signer, next))
            }
        }
    }
}

/// Random values. Names and keys come from small sets, so that commands collide.
impl Generator<'_> {
    /// Returns a random number in `0..limit`, using SplitMix64.
    fn random_below(&self, limit: u64) -> u64 {
        let mut bits = self.rng.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.rng.set(bits);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (bits ^ (bits >> 31)) % limit
    }

    fn one_in(&self, count: u64) -> bool {
        self.random_below(count) == 0
    }

    fn pick<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        let count = items.len() as u64;
        (count > 0).then(|| items.swap_remove(self.random_below(count) as usize))
    }

    fn one_of<T, const N: usize>(&self, items: [T; N]) -> T {
        self.pick(items).expect("the array is not empty")
    }

    fn random_vec<T>(&self, generate: impl Fn() -> T) -> Vec<T> {
        (0..=self.random_below(3)).map(|_| generate()).collect()
    }

    fn bytes<const N: usize>(&self) -> [u8; N] {
        std::array::from_fn(|_| self.random_below(256) as u8)
    }

    fn maybe_stale(&self, version: u64) -> u64 {
        version.saturating_sub(self.one_in(10).into())
    }

    fn name(&self, prefix: &str) -> String {
        format!("{prefix}-{}", self.random_below(3))
    }

    fn url(&self) -> String {
        format!("https://{}.test", self.name("host"))
    }

    fn application(&self) -> String {
        self.one_of(["shop", "shop", "shop", "blog"]).to_owned()
    }

    fn user(&self) -> String {
        user_id(self.random_below(3) as u8)
    }

    fn user_or_anonymous(&self) -> Option<String> {
        (!self.one_in(4)).then(|| self.user())
    }

    fn session_key(&self) -> TokenHash {
        TokenHash([100 + self.random_below(6) as u8; 32])
    }

    fn jwt_typ(&self) -> JwtTyp {
        self.one_of([JwtTyp::AccessToken, JwtTyp::Plain])
    }

    fn ttl_ms(&self) -> Option<u64> {
        (!self.one_in(4)).then(|| 1_000 + self.random_below(500_000))
    }

    fn lifetime(&self) -> RequestedLifetime {
        let unspecified = self.one_of([RequestedLifetime::Unspecified, RequestedLifetime::Keep]);
        self.ttl_ms().map_or(unspecified, RequestedLifetime::Ms)
    }

    fn origin(&self) -> ImportOrigin {
        ImportOrigin {
            source: 1,
            expires_at: self.ttl_ms().map(|ms| self.now.plus_ms(ms)),
        }
    }

    /// Returns random digits. The shorter values also parse as counters.
    fn blob(&self) -> Blob {
        let text = self
            .random_below(1_000)
            .to_string()
            .repeat(self.one_of([1, 2, 40]));
        Blob(text.into_bytes().into())
    }

    fn sealed_secret(&self) -> SealedSecret {
        SealedSecret {
            secret_id: self.state.common_secret_id().unwrap_or_default(),
            nonce: self.bytes(),
            ciphertext: self.bytes::<20>().into(),
        }
    }
}
