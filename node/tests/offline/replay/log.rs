//! Generates logs for the replay tests. Users, IDs, and tokens come from small sets so that
//! commands collide, and timestamps jump erratically.

pub(crate) use super::commands::user_id;
use super::commands::{Generator, Kind, kinds};
use super::keyring::{initial_keyring, new_key};
use curfew_model::codec::{LAST_UNRECORDED_LEVEL, NEWEST_LEVEL, required_level};
use curfew_model::command::{
    Command, CreateApiKey, CreateInvitation, DeleteExpired, Expire, Extend, FinalizeEndings,
    ImpersonationRequest, Init, NoteAccepting, NoteApiKeys, Patch, Request, ResetRoot, RetireNode,
    RetireSigningKeys, Revoke, RevokeApiKey, RewrapSigningKeys, RotateApiKey, RotateSigningKey,
    Selector, SessionVersion, SetPolicy, Start, Touch, UseInvitation, UserSelector,
    WithdrawSigningKey, WriteSequenceId,
};
use curfew_model::domain::{
    ApiKeyId, ClusterId, CommandId, Factor, Idempotency, InvitationId, LimitMode, LogIndex, Policy,
    SealedSecret, SecretHash, Session, SessionId, SessionLimit, SessionStatus, SigningKeyState,
    StoreUuid, Timestamp, TokenHash, WrappedSigningKey,
};
use curfew_state::State;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use std::sync::Arc;

const SEQUENCE_IDS_LEVEL: u32 = 22;

/// A log entry. `request` is `None` for a blank Raft entry.
#[derive(Clone, Debug)]
pub(crate) struct ReplayEntry {
    pub(crate) index: LogIndex,
    /// The leader's timestamp, which is not necessarily monotonic.
    pub(crate) at: Timestamp,
    pub(crate) request: Option<Request>,
}

pub(crate) fn apply(state: &mut State, entry: &ReplayEntry) -> Option<curfew_state::ApplyResult> {
    match &entry.request {
        Some(request) => Some(state.apply(entry.index, entry.at, request.clone())),
        None => {
            state.skip(entry.index);
            None
        }
    }
}

/// Applies the entries to an empty state.
pub(crate) fn replay(entries: &[ReplayEntry]) -> State {
    let mut state = State::default();
    for entry in entries {
        apply(&mut state, entry);
    }
    state
}

/// Generates logs that can contain any command, with fewer than `max` steps after `Init`. Most
/// steps are one entry, but a rare provider logout takes about 250. The format level is raised as
/// needed, and `RecoverClock` sets cluster time back.
pub(crate) fn logs(max: usize) -> impl Strategy<Value = Vec<ReplayEntry>> {
    let levels = prop_oneof![
        Just(1),
        LAST_UNRECORDED_LEVEL + 1..=NEWEST_LEVEL,
        Just(NEWEST_LEVEL)
    ];
    // Time rarely jumps, so that sessions last long enough for several commands to act on them.
    let offsets = prop_oneof![3 => 0i64..1_000, 1 => clock_offsets()];
    let generated = (kinds(), any::<u64>().no_shrink(), any::<bool>()).prop_map(
        |(kind, seed, has_sequence_id)| LogStep::Generated {
            kind,
            seed,
            has_sequence_id,
        },
    );
    let steps = vec(
        (offsets, prop_oneof![2 => log_steps(), 3 => generated]),
        1..max,
    );
    (policies(), levels, steps).prop_map(|(policy, level, steps)| {
        let mut builder = LogBuilder::new(policy, level);
        builder.raises_level = true;
        builder.build(steps)
    })
}

/// Generates logs of the commands that the reference model covers, with fewer than `max` entries
/// after `Init`.
pub(crate) fn modeled_logs(max: usize) -> impl Strategy<Value = Vec<ReplayEntry>> {
    (policies(), vec((clock_offsets(), log_steps()), 1..max))
        .prop_map(|(policy, steps)| LogBuilder::new(policy, 1).build(steps))
}

fn policies() -> impl Strategy<Value = Policy> {
    let limits = prop_oneof![
        2 => Just(None),
        2 => (1u64..4).prop_map(|max| Some(SessionLimit { max, mode: LimitMode::EvictOldest })),
        1 => (1u64..4).prop_map(|max| Some(SessionLimit { max, mode: LimitMode::Reject })),
    ];
    let totals = prop_oneof![3 => Just(1_000u64), 1 => 2u64..8];
    let retentions = prop_oneof![Just(0u64), Just(90_000), Just(86_400_000)];
    let caps = prop_oneof![2 => Just(None), 1 => Just(Some(40_000u64))];
    (limits, totals, retentions, caps).prop_map(
        |(sessions_per_user, sessions_max, tombstone_retention_ms, idle_timeout_max_ms)| Policy {
            session_ttl_ms: 300_000,
            session_ttl_max_ms: 600_000,
            idle_timeout_ms: idle_timeout_max_ms.map(|cap| cap / 2),
            jwt_ttl_seconds: 10,
            leeway_seconds: 1,
            max_staleness_ms: 1_000,
            sessions_per_user,
            sessions_max,
            tombstone_retention_ms,
            idle_timeout_max_ms,
            key_lead_ms: 60_000,
            ..Policy::default()
        },
    )
}

/// Generates policies that also vary the timing settings that nodes and verifiers rely on.
fn policy_updates() -> impl Strategy<Value = Policy> {
    let caps = prop_oneof![Just(600_000u64), 1_000u64..600_000];
    (policies(), 10u64..40, 0u64..30, 500u64..5_000, caps).prop_map(
        |(policy, jwt_ttl_seconds, leeway_seconds, max_staleness_ms, session_ttl_max_ms)| Policy {
            jwt_ttl_seconds,
            leeway_seconds,
            max_staleness_ms,
            session_ttl_max_ms,
            ..policy
        },
    )
}

/// Generates the leader's clock offset from cluster time, in milliseconds.
fn clock_offsets() -> impl Strategy<Value = i64> {
    prop_oneof![
        6 => Just(1i64),
        4 => 0i64..3_000,
        3 => 3_000i64..40_000,
        2 => 40_000i64..120_000,
        1 => Just(100_000_000),
        3 => -60_000i64..0,
        1 => Just(i64::MIN),
    ]
}

/// A template for the next command. [`LogBuilder`] fills in the details from the state.
#[derive(Clone, Debug)]
enum LogStep {
    Blank,
    Start {
        user: u8,
        id: u8,
        token: u8,
        ttl_ms: Option<u64>,
        idle_ms: Option<u64>,
        /// Selects the impersonator's session.
        actor: Option<Index>,
    },
    Patch {
        pick: Index,
        stale: bool,
        token: Option<u8>,
        factor: bool,
    },
    Extend {
        pick: Index,
        ttl_ms: u64,
    },
    Touch {
        picks: Vec<Index>,
        ago_ms: i64,
    },
    Expire {
        ahead_ms: u64,
        max: usize,
    },
    /// Repeats the last `Expire`, whose deadlines may be outdated by now.
    RepeatExpire,
    RevokeOne {
        pick: Index,
        by_token: bool,
    },
    RevokeVersion {
        pick: Index,
        version: u64,
    },
    RevokeUser {
        user: u8,
        except: Option<Index>,
    },
    RevokeBefore {
        ago_ms: i64,
    },
    RevokeListed {
        picks: Vec<Index>,
    },
    FinalizeEndings {
        max: u64,
    },
    DeleteExpired {
        max: u64,
    },
    RetireNode {
        node: u64,
    },
    ResetRoot {
        byte: u8,
    },
    RotateSigningKey {
        stale: bool,
        force: bool,
        duplicate_kid: bool,
    },
    WithdrawSigningKey {
        pick: Index,
        stale: bool,
    },
    RetireSigningKeys,
    RewrapSigningKeys {
        stale: bool,
        unknown_kid: bool,
        secret: u8,
    },
    ApiKey {
        action: ApiKeyAction,
        id: u8,
        hash: u8,
        ms: u64,
    },
    StaleAcceptance {
        key: u8,
        seconds: u64,
    },
    /// Resends an earlier request with the same command ID.
    Duplicate {
        pick: Index,
    },
    Invitation {
        action: InvitationAction,
        id: u8,
        uses: u64,
        ttl_ms: u64,
    },
    /// A new or unchanged policy, based on the current version or an earlier one.
    Policy {
        policy: Box<Policy>,
        stale: bool,
    },
    /// Resends an earlier command with a new ID and an idempotency key, like a client retrying
    /// through another node.
    IdempotentRetry {
        pick: Index,
        scope: u8,
        body: u8,
    },
    RepeatInit,
    RaiseLevel,
    /// A step from [`Generator`].
    Generated {
        kind: Kind,
        seed: u64,
        has_sequence_id: bool,
    },
}

#[derive(Clone, Copy, Debug)]
enum ApiKeyAction {
    Create,
    Rotate,
    Revoke,
    RecordUsage,
}

#[derive(Clone, Copy, Debug)]
enum InvitationAction {
    Create,
    Use,
    Revoke,
}

pub(crate) const IDEMPOTENCY_KEY_COUNT: u8 = 8;

/// Builds an idempotency key and body hash. The hash is independent of the command, so a retry
/// often carries a different command from the first write.
pub(crate) fn idempotency_key(scope: u8, body: u8, secret: u64) -> Idempotency {
    let sealed = SealedSecret {
        secret_id: [1; 8],
        nonce: [2; 12],
        ciphertext: secret.to_be_bytes().to_vec(),
    };
    Idempotency {
        application: String::new(),
        scope: [scope; 32],
        body: [body; 32],
        sealed: Some(sealed),
    }
}

fn log_steps() -> impl Strategy<Value = LogStep> {
    let ttl = prop::option::weighted(
        0.8,
        prop_oneof![Just(0u64), Just(1_000), 1_000u64..600_000, Just(600_001)],
    );
    let idle = prop_oneof![2 => Just(None), 3 => (1_000u64..60_000).prop_map(Some)];
    prop_oneof![
        1 => Just(LogStep::Blank),
        10 => (0u8..4, 0u8..40, 0u8..40, ttl, idle, prop::option::weighted(0.3, any::<Index>()))
            .prop_map(|(user, id, token, ttl_ms, idle_ms, actor)| LogStep::Start { user, id, token, ttl_ms, idle_ms, actor }),
        3 => (any::<Index>(), prop::bool::weighted(0.2), prop::option::of(0u8..40), any::<bool>())
            .prop_map(|(pick, stale, token, factor)| LogStep::Patch { pick, stale, token, factor }),
        2 => (any::<Index>(), 0u64..650_000).prop_map(|(pick, ttl_ms)| LogStep::Extend { pick, ttl_ms }),
        4 => (vec(any::<Index>(), 0..4), -5_000i64..30_000).prop_map(|(picks, ago_ms)| LogStep::Touch { picks, ago_ms }),
        3 => (0u64..5_000, 1usize..5).prop_map(|(ahead_ms, max)| LogStep::Expire { ahead_ms, max }),
        1 => Just(LogStep::RepeatExpire),
        3 => (any::<Index>(), any::<bool>()).prop_map(|(pick, by_token)| LogStep::RevokeOne { pick, by_token }),
        2 => (any::<Index>(), 1u64..3).prop_map(|(pick, version)| LogStep::RevokeVersion { pick, version }),
        4 => (0u8..3, prop::option::of(any::<Index>())).prop_map(|(user, except)| LogStep::RevokeUser { user, except }),
        2 => prop_oneof![-2_000i64..60_000, 0i64..3_000].prop_map(|ago_ms| LogStep::RevokeBefore { ago_ms }),
        2 => prop::collection::vec(any::<Index>(), 0..4).prop_map(|picks| LogStep::RevokeListed { picks }),
        3 => (0u64..4).prop_map(|max| LogStep::FinalizeEndings { max }),
        3 => prop_oneof![0u64..3, Just(u64::MAX)].prop_map(|max| LogStep::DeleteExpired { max }),
        1 => (1u64..4).prop_map(|node| LogStep::RetireNode { node }),
        1 => any::<u8>().prop_map(|byte| LogStep::ResetRoot { byte }),
        3 => (prop::bool::weighted(0.2), any::<bool>(), prop::bool::weighted(0.1))
            .prop_map(|(stale, force, duplicate_kid)| LogStep::RotateSigningKey { stale, force, duplicate_kid }),
        2 => (any::<Index>(), prop::bool::weighted(0.2)).prop_map(|(pick, stale)| LogStep::WithdrawSigningKey { pick, stale }),
        2 => Just(LogStep::RetireSigningKeys),
        6 => (api_key_actions(), 0u8..5, 0u8..9, prop_oneof![Just(0u64), 1_000u64..90_000])
            .prop_map(|(action, id, hash, ms)| LogStep::ApiKey { action, id, hash, ms }),
        1 => (prop::bool::weighted(0.2), prop::bool::weighted(0.2), 0u8..3)
            .prop_map(|(stale, unknown_kid, secret)| LogStep::RewrapSigningKeys { stale, unknown_kid, secret }),
        2 => (0u8..4, prop_oneof![1u64..100, Just(86_400), Just(86_401)]).prop_map(|(key, seconds)| LogStep::StaleAcceptance { key, seconds }),
        3 => (invitation_actions(), 0u8..3, 0u64..3, prop_oneof![Just(0u64), 1_000u64..90_000])
            .prop_map(|(action, id, uses, ttl_ms)| LogStep::Invitation { action, id, uses, ttl_ms }),
        3 => any::<Index>().prop_map(|pick| LogStep::Duplicate { pick }),
        2 => (policy_updates(), prop::bool::weighted(0.2)).prop_map(|(policy, stale)| LogStep::Policy { policy: Box::new(policy), stale }),
        6 => (any::<Index>(), 0..IDEMPOTENCY_KEY_COUNT, prop_oneof![6 => Just(0u8), 1 => Just(1)]).prop_map(|(pick, scope, body)| LogStep::IdempotentRetry { pick, scope, body }),
        1 => Just(LogStep::RepeatInit),
        1 => Just(LogStep::RaiseLevel),
    ]
}

fn api_key_actions() -> impl Strategy<Value = ApiKeyAction> {
    prop_oneof![3 => Just(ApiKeyAction::Create), 2 => Just(ApiKeyAction::Rotate), 1 => Just(ApiKeyAction::Revoke), 2 => Just(ApiKeyAction::RecordUsage)]
}

fn invitation_actions() -> impl Strategy<Value = InvitationAction> {
    prop_oneof![3 => Just(InvitationAction::Create), 3 => Just(InvitationAction::Use), 1 => Just(InvitationAction::Revoke)]
}

/// Builds a log, applying each entry immediately so that later commands can depend on the state.
struct LogBuilder {
    state: State,
    entries: Vec<ReplayEntry>,
    last_expire_batch: Vec<(LogIndex, Timestamp)>,
    policy: Policy,
    /// Whether to raise the format level before an entry that requires a higher one.
    raises_level: bool,
}

impl LogBuilder {
    fn new(policy: Policy, format_level: u32) -> Self {
        let entries = vec![ReplayEntry {
            index: 1,
            at: Timestamp(0),
            request: None,
        }];
        let mut builder = Self {
            state: State::default(),
            entries,
            last_expire_batch: Vec::new(),
            policy: policy.clone(),
            raises_level: false,
        };
        builder.state.skip(1);
        let init = Init {
            format_level,
            ..init(policy)
        };
        builder.append(Timestamp(1_000_000), Some(Command::Init(init)));
        builder
    }

    fn build(mut self, steps: Vec<(i64, LogStep)>) -> Vec<ReplayEntry> {
        for (offset_ms, step) in steps {
            self.add_step(offset_ms, &step);
        }
        self.entries
    }

    fn add_step(&mut self, offset_ms: i64, step: &LogStep) {
        let at = Timestamp(
            self.state
                .last_applied_at()
                .0
                .saturating_add_signed(offset_ms),
        );
        if let LogStep::Generated {
            kind,
            seed,
            has_sequence_id,
        } = *step
        {
            let generator = Generator::new(&self.state, at.max(self.state.last_applied_at()), seed);
            for command in generator.commands(kind).unwrap_or_default() {
                self.append_generated(at, command, has_sequence_id);
            }
            return;
        }
        if let LogStep::Duplicate { pick } = step {
            let requests: Vec<&Request> = self
                .entries
                .iter()
                .filter_map(|entry| entry.request.as_ref())
                .collect();
            let request = (*pick.get(&requests)).clone();
            return self.push(at, Some(request));
        }
        if let LogStep::IdempotentRetry { pick, scope, body } = step {
            let requests: Vec<&Request> = self
                .entries
                .iter()
                .filter_map(|entry| entry.request.as_ref())
                // These commands never have an idempotency key, and a node generates new session
                // IDs for each of them.
                .filter(|request| {
                    !matches!(
                        request.command,
                        Command::Transaction(_) | Command::MoveKeys(_)
                    )
                })
                .collect();
            let command = pick.get(&requests).command.clone();
            let index = self.state.last_applied();
            let id = CommandId(u128::from(index).to_be_bytes());
            let created_at = self.state.last_applied_at().max(at);
            return self.push(
                at,
                Some(Request {
                    id,
                    created_at,
                    command,
                    idempotency: Some(idempotency_key(*scope, *body, index)),
                    sequence_id: None,
                }),
            );
        }
        let command = self.build_command(at.max(self.state.last_applied_at()), step);
        self.append(at, command);
    }

    fn append_generated(&mut self, at: Timestamp, command: Command, has_sequence_id: bool) {
        self.raise_level_if_needed(at, &command);
        let index = self.state.last_applied();
        let has_sequence_id = has_sequence_id && self.state.has_level(SEQUENCE_IDS_LEVEL);
        // A `Note` has no effect other than recording its idempotency key.
        let is_note = matches!(command, Command::Note(_));
        let request = Request {
            id: CommandId(u128::from(index).to_be_bytes()),
            created_at: self.state.last_applied_at().max(at),
            command,
            idempotency: is_note
                .then(|| idempotency_key(index as u8 % IDEMPOTENCY_KEY_COUNT, 0, index)),
            sequence_id: has_sequence_id.then_some(WriteSequenceId {
                proposer: index % 3,
                number: index,
                oldest_pending: index.saturating_sub(10),
            }),
        };
        self.push(at, Some(request));
    }

    fn raise_level_if_needed(&mut self, at: Timestamp, command: &Command) {
        let level = required_level(command);
        if level > LAST_UNRECORDED_LEVEL && !self.state.has_level(level) {
            self.append(at, Some(Command::RaiseLevel(level)));
        }
    }

    fn append(&mut self, at: Timestamp, command: Option<Command>) {
        if self.raises_level
            && let Some(command) = &command
        {
            self.raise_level_if_needed(at, command);
        }
        let id = CommandId(u128::from(self.state.last_applied()).to_be_bytes());
        let created_at = self.state.last_applied_at().max(at);
        self.push(
            at,
            command.map(|command| Request {
                id,
                created_at,
                command,
                idempotency: None,
                sequence_id: None,
            }),
        );
    }

    fn push(&mut self, at: Timestamp, request: Option<Request>) {
        let entry = ReplayEntry {
            index: self.state.last_applied() + 1,
            at,
            request,
        };
        apply(&mut self.state, &entry);
        self.entries.push(entry);
    }

    /// Picks an impersonator's session. It is usually active, but may have ended or been deleted.
    fn pick_impersonator(&self, pick: &Index) -> Option<SessionId> {
        let state = &self.state;
        let now = self.state.last_applied_at();
        let sessions = (1..=state.last_applied()).filter_map(|rev| state.session_by_rev(rev));
        let can_impersonate = |session: &Arc<Session>| {
            session.user_id.is_some()
                && session.actor.is_none()
                && state.session_status(session, now) == SessionStatus::Active
        };
        let active: Vec<SessionId> = sessions
            .filter(can_impersonate)
            .map(|session| session.id)
            .collect();
        if active.is_empty() || pick.index(5) == 0 {
            self.pick_start_command(pick).map(|start| start.session_id)
        } else {
            Some(*pick.get(&active))
        }
    }

    fn pick_start_command(&self, pick: &Index) -> Option<&Start> {
        let starts: Vec<&Start> = self
            .entries
            .iter()
            .filter_map(|entry| {
                if let Command::Start(start) = &entry.request.as_ref()?.command {
                    Some(start)
                } else {
                    None
                }
            })
            .collect();
        (!starts.is_empty()).then(|| *pick.get(&starts))
    }

    fn build_command(&mut self, now: Timestamp, step: &LogStep) -> Option<Command> {
        let revoked_by = "root".to_owned();
        Some(match step {
            LogStep::Blank
            | LogStep::Duplicate { .. }
            | LogStep::IdempotentRetry { .. }
            | LogStep::Generated { .. } => return None,
            LogStep::Start {
                user,
                id,
                token,
                ttl_ms,
                idle_ms,
                actor,
            } => Command::Start(Start {
                actor: actor
                    .and_then(|pick| self.pick_impersonator(&pick))
                    .map(|session_id| ImpersonationRequest {
                        session_id,
                        reason: "ticket".to_owned(),
                    }),
                ..start(*user, *id, *token, *ttl_ms, *idle_ms)
            }),
            LogStep::Patch {
                pick,
                stale,
                token,
                factor,
            } => Command::Patch(self.patch(
                self.pick_start_command(pick)?.session_id,
                *stale,
                *token,
                *factor,
            )),
            LogStep::Extend { pick, ttl_ms } => Command::Extend(Extend {
                session_id: self.pick_start_command(pick)?.session_id,
                ttl_ms: *ttl_ms,
            }),
            LogStep::Touch { picks, ago_ms } => {
                let seen_at = Timestamp(now.0.saturating_add_signed(-ago_ms));
                let sessions = picks
                    .iter()
                    .filter_map(|pick| self.pick_start_command(pick))
                    .filter_map(|start| self.state.session(&start.session_id));
                Command::Touch(Touch {
                    seen: sessions
                        .map(|session| (session.rev, seen_at))
                        .chain([(999_999, seen_at)])
                        .collect(),
                })
            }
            LogStep::Expire { ahead_ms, max } => {
                self.last_expire_batch = self.state.overdue_sessions(now.plus_ms(*ahead_ms), *max);
                Command::Expire(Expire {
                    due: self.last_expire_batch.clone(),
                })
            }
            LogStep::RepeatExpire => Command::Expire(Expire {
                due: self.last_expire_batch.clone(),
            }),
            LogStep::RevokeOne { pick, by_token } => {
                let session = self.pick_start_command(pick)?;
                let selector = if *by_token {
                    Selector::Token(session.token)
                } else {
                    Selector::SessionId(session.session_id)
                };
                Command::Revoke(Revoke {
                    selector,
                    reason: None,
                    revoked_by,
                    request_id: None,
                })
            }
            LogStep::RevokeVersion { pick, version } => {
                let session_id = self.pick_start_command(pick)?.session_id;
                Command::Revoke(Revoke {
                    selector: Selector::Version(SessionVersion {
                        session_id,
                        version: *version,
                    }),
                    reason: None,
                    revoked_by,
                    request_id: None,
                })
            }
            LogStep::RevokeUser { user, except } => {
                let except_session_id = except
                    .and_then(|pick| self.pick_start_command(&pick))
                    .map(|start| start.session_id);
                let selector = Selector::User(UserSelector {
                    user_id: user_id(*user),
                    except_session_id,
                });
                Command::Revoke(Revoke {
                    selector,
                    reason: Some("all".to_owned()),
                    revoked_by,
                    request_id: None,
                })
            }
            LogStep::RevokeBefore { ago_ms } => {
                let selector =
                    Selector::IssuedBefore(Timestamp(now.0.saturating_add_signed(-ago_ms)));
                Command::Revoke(Revoke {
                    selector,
                    reason: None,
                    revoked_by,
                    request_id: None,
                })
            }
            LogStep::RevokeListed { picks } => {
                let listed = picks
                    .iter()
                    .filter_map(|pick| self.pick_start_command(pick))
                    .filter_map(|start| self.state.session(&start.session_id));
                let selector =
                    Selector::Listed(listed.map(|session| session.rev).chain([999_999]).collect());
                Command::Revoke(Revoke {
                    selector,
                    reason: None,
                    revoked_by,
                    request_id: None,
                })
            }
            LogStep::FinalizeEndings { max } => {
                Command::FinalizeEndings(FinalizeEndings { max: *max })
            }
            LogStep::DeleteExpired { max } => Command::DeleteExpired(DeleteExpired { max: *max }),
            LogStep::RetireNode { node } => Command::RetireNode(RetireNode {
                node_id: *node,
                store_uuid: StoreUuid([*node as u8; 16]),
            }),
            LogStep::ResetRoot { byte } => Command::ResetRoot(ResetRoot {
                root_key: SecretHash([*byte; 32]),
            }),
            LogStep::Policy { policy, stale } => {
                let expected_version = self.state.active_policy().version - u64::from(*stale);
                Command::SetPolicy(SetPolicy {
                    expected_version,
                    policy: Policy::clone(policy),
                    next: None,
                })
            }
            LogStep::RotateSigningKey {
                stale,
                force,
                duplicate_kid,
            } => {
                let kid = if *duplicate_kid {
                    "k1".to_owned()
                } else {
                    self.new_kid()
                };
                Command::RotateSigningKey(RotateSigningKey {
                    generation: self.generation(*stale),
                    force: *force,
                    next: new_key(&kid, SigningKeyState::Next),
                })
            }
            LogStep::WithdrawSigningKey { pick, stale } => {
                let kids = self
                    .state
                    .keyring()
                    .keys
                    .iter()
                    .map(|key| key.kid.clone())
                    .chain(["unknown".to_owned()])
                    .collect::<Vec<_>>();
                let next = new_key(&self.new_kid(), SigningKeyState::Next);
                let generation = self.generation(*stale);
                let kid = pick.get(&kids).clone();
                Command::WithdrawSigningKey(WithdrawSigningKey {
                    generation,
                    kid,
                    next,
                    reason: None,
                })
            }
            LogStep::RetireSigningKeys => Command::RetireSigningKeys(RetireSigningKeys {
                generation: self.generation(false),
            }),
            LogStep::ApiKey {
                action,
                id,
                hash,
                ms,
            } => api_key_command(now, *action, *id, *hash, *ms),
            LogStep::Invitation {
                action,
                id,
                uses,
                ttl_ms,
            } => invitation_command(*action, *id, *uses, *ttl_ms),
            LogStep::StaleAcceptance { key, seconds } => Command::NoteAccepting(NoteAccepting {
                key_name: format!("key-{key}"),
                accept_seconds: *seconds,
            }),
            LogStep::RewrapSigningKeys {
                stale,
                unknown_kid,
                secret,
            } => {
                let keys = &self.state.keyring().keys;
                let kids = keys
                    .iter()
                    .filter(|key| {
                        matches!(key.state, SigningKeyState::Signing | SigningKeyState::Next)
                    })
                    .map(|key| key.kid.clone());
                let rewrap = |kid| {
                    (
                        kid,
                        WrappedSigningKey {
                            secret_id: [*secret; 8],
                            nonce: [*secret; 12],
                            ciphertext: vec![*secret],
                        },
                    )
                };
                let wrapped = kids
                    .chain(unknown_kid.then(|| "unknown".to_owned()))
                    .map(rewrap)
                    .collect();
                Command::RewrapSigningKeys(RewrapSigningKeys {
                    generation: self.generation(*stale),
                    wrapped,
                })
            }
            LogStep::RepeatInit => Command::Init(init(self.policy.clone())),
            LogStep::RaiseLevel => Command::RaiseLevel(NEWEST_LEVEL),
        })
    }

    fn generation(&self, stale: bool) -> u64 {
        self.state.keyring().generation - u64::from(stale)
    }

    fn new_kid(&self) -> String {
        format!("k-{}", self.state.last_applied())
    }

    fn patch(&self, session_id: SessionId, stale: bool, token: Option<u8>, factor: bool) -> Patch {
        let version = self
            .state
            .session(&session_id)
            .map_or(1, |session| session.version);
        Patch {
            session_id,
            expected_version: if stale { version - 1 } else { version },
            attributes: factor.then(|| r#"{"step":"up"}"#.to_owned()),
            claims: None,
            add_factor: factor.then(|| Factor {
                method: "otp".to_owned(),
                at: Timestamp(7),
            }),
            token: token.map(|byte| TokenHash([byte; 32])),
            revoke_old_jwts: factor,
            tags: None,
            limits: Default::default(),
            request: None,
        }
    }
}

fn invitation_command(action: InvitationAction, id: u8, uses: u64, ttl_ms: u64) -> Command {
    let hash = SecretHash([id; 32]);
    let id = InvitationId([id; 12]);
    match action {
        InvitationAction::Create => Command::CreateInvitation(CreateInvitation {
            id,
            hash,
            uses,
            ttl_ms,
            created_by: "root".to_owned(),
        }),
        InvitationAction::Use => Command::UseInvitation(UseInvitation {
            id,
            store_uuid: StoreUuid([uses as u8; 16]),
        }),
        InvitationAction::Revoke => Command::RevokeInvitation(id),
    }
}

fn api_key_command(now: Timestamp, action: ApiKeyAction, id: u8, hash: u8, ms: u64) -> Command {
    let id = ApiKeyId([id; 12]);
    let hash = SecretHash([hash; 32]);
    match action {
        ApiKeyAction::Create => Command::CreateApiKey(CreateApiKey {
            id,
            name: format!("key-{}", hash.0[0] % 4),
            application: "app".to_owned(),
            scopes: 3,
            hash,
            expires_at: (ms > 0).then(|| now.plus_ms(ms)),
            created_by: "root".to_owned(),
        }),
        ApiKeyAction::Rotate => Command::RotateApiKey(RotateApiKey {
            id,
            hash,
            overlap_ms: ms,
        }),
        ApiKeyAction::Revoke => Command::RevokeApiKey(RevokeApiKey { id }),
        ApiKeyAction::RecordUsage => Command::NoteApiKeys(NoteApiKeys {
            last_used: vec![(id, Timestamp(now.0.saturating_sub(ms)))],
        }),
    }
}

fn init(policy: Policy) -> Init {
    Init {
        cluster_id: ClusterId(0x7f3a_c210),
        issuer: "https://curfew.test".to_owned(),
        default_audience: "curfew".to_owned(),
        format_level: 1,
        policy,
        keyring: initial_keyring(),
        root_key: SecretHash([7; 32]),
    }
}

fn start(user: u8, id: u8, token: u8, ttl_ms: Option<u64>, idle_timeout_ms: Option<u64>) -> Start {
    Start {
        session_id: SessionId([id; 16]),
        token: TokenHash([token; 32]),
        // User 3 represents an anonymous session.
        user_id: (user < 3).then(|| user_id(user)),
        client_id: "shop".to_owned(),
        ttl_ms,
        idle_timeout_ms,
        attributes: "{}".to_owned(),
        claims: "{}".to_owned(),
        factors: Vec::new(),
        audience: vec!["curfew".to_owned()],
        has_custom_token: false,
        anonymous_token: None,
        previous_login: None,
        link: None,
        data: None,
        actor: None,
        rotation: false,
        sessions_per_user_max: None,
        restrictions: Default::default(),
        browser: None,
        is_provisional: false,
        tags: Vec::new(),
        max_age_ms: None,
        request: None,
        sessions_per_user_tag: None,
        data_changes: None,
    }
}
