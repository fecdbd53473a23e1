//! Golden tests for the on-disk and log formats. If these bytes change, different releases misread
//! each other's log entries, or an upgraded node misreads its own disk.

use curfew_model::codec;
use curfew_model::command::*;
use curfew_model::domain::{StateLimit, *};
use curfew_state::{LoadError, Loader, ObservedBehavior, State, state_memory_max};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};
use std::path::Path;
use std::sync::Arc;

/// Compares `lines` with the golden file, printing the new content on a mismatch.
fn assert_golden(name: &str, lines: &[(String, Vec<u8>)]) {
    let mut text = String::new();
    for (label, bytes) in lines {
        writeln!(text, "{label} = {}", hex(bytes)).expect("writing to a string can't fail");
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name);
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        golden == text,
        "{} no longer matches; the bytes are now:\n{text}",
        path.display()
    );
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|offset| {
            u8::from_str_radix(&text[offset..offset + 2], 16).expect("hexadecimal digits")
        })
        .collect()
}

fn golden_line<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    label: &str,
    value: &T,
) -> (String, Vec<u8>) {
    let bytes = codec::encode(value);
    let decoded: T = codec::decode(&bytes).expect("the value round-trips");
    assert_eq!(&decoded, value);
    (label.to_owned(), bytes)
}

/// Asserts that the samples cover every variant, by checking that each missing tag, up to one past
/// the highest, is unknown to the decoder.
fn assert_covers_all_variants<T: DeserializeOwned>(
    label: &str,
    tags: impl IntoIterator<Item = u8>,
) {
    let tags: BTreeSet<u8> = tags.into_iter().collect();
    let last = *tags.last().expect("there are samples");
    for tag in (1..=last + 1).filter(|tag| !tags.contains(tag)) {
        let error = codec::decode::<T>(&[codec::VERSION, tag])
            .err()
            .expect("a tag without a body fails to decode")
            .to_string();
        assert!(
            error.contains("unknown tag"),
            "the samples lack the {label} {tag}: {error}"
        );
    }
}

fn session(ended: Option<SessionEnd>) -> Session {
    Session {
        id: SessionId([1; 16]),
        rev: 4711,
        user_id: Some("user-123".to_owned()),
        token: TokenHash([2; 32]),
        client_id: "shop".to_owned(),
        started_at: Timestamp(1_767_261_600_000),
        last_seen_at: Timestamp(1_767_261_660_000),
        expires_at: Timestamp(1_769_853_600_000),
        idle_timeout_ms: Some(1_800_000),
        attributes: r#"{"ip":"203.0.113.9"}"#.to_owned(),
        claims: r#"{"role":"admin"}"#.to_owned(),
        factors: vec![Factor {
            method: "pwd".to_owned(),
            at: Timestamp(1_767_261_600_000),
        }],
        audience: vec!["billing".to_owned()],
        version: 3,
        ended,
        stored_key: None,
        changed_at: 0,
        actor: None,
        rotation: None,
        replaced_tokens: Vec::new(),
        max_age_at: None,
        browser: None,
        is_provisional: false,
        tags: Vec::new(),
        limits: Default::default(),
        token_replaced_at: 0,
    }
}

fn session_ends() -> Vec<SessionEnd> {
    let causes = [
        EndCause::Revoked(RevocationDetails {
            by: "root".to_owned(),
            reason: Some(curfew_model::domain::EndReason::Logout),
        }),
        EndCause::Expired(ExpiryDetails { idle: true }),
        EndCause::Evicted(EvictionDetails {
            replaced_by: SessionId([3; 16]),
        }),
    ];
    causes
        .into_iter()
        .map(|cause| SessionEnd {
            at: Timestamp(1_767_261_700_000),
            index: 4712,
            cause,
        })
        .collect()
}

fn policies() -> Vec<Policy> {
    let limit = |mode| Some(SessionLimit { max: 5, mode });
    let aal2 = Policy {
        session_max_age_ms: None,
        ..Policy::from_preset(Preset::Aal2)
    };
    vec![
        Policy::default(),
        Policy {
            refresh_by_expired_jwt: RefreshByExpiredJwt::Off,
            jwt_alg: Alg::Rs256,
            sessions_per_user: limit(LimitMode::EvictOldest),
            ..aal2.clone()
        },
        Policy {
            refresh_by_expired_jwt: RefreshByExpiredJwt::On,
            jwt_alg: Alg::EdDsa,
            sessions_per_user: limit(LimitMode::Reject),
            ..aal2
        },
    ]
}

fn keyring() -> Keyring {
    let states = [
        SigningKeyState::Signing,
        SigningKeyState::Next,
        SigningKeyState::Verifying,
        SigningKeyState::Retired,
        SigningKeyState::Withdrawn,
        SigningKeyState::Unpublished,
    ];
    let key = |state: SigningKeyState| SigningKeyRecord {
        kid: format!("kid-{}", state.tag()),
        alg: Alg::Es256,
        state,
        created_at: Timestamp(1_767_261_600_000),
        signs_from: Some(Timestamp(1_767_261_600_001)),
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: 300,
        public: vec![4; 65],
        wrapped: WrappedSigningKey {
            secret_id: [5; 8],
            nonce: [6; 12],
            ciphertext: vec![7; 9],
        },
    };
    Keyring {
        generation: 2,
        keys: states.into_iter().map(key).collect(),
    }
}

fn next_key() -> SigningKeyRecord {
    keyring().keys.remove(1)
}

fn sealed_secret() -> SealedSecret {
    SealedSecret {
        secret_id: [5; 8],
        nonce: [6; 12],
        ciphertext: vec![7; 48],
    }
}

pub(crate) fn init() -> Init {
    Init {
        cluster_id: ClusterId(0x7f3a_c210),
        issuer: "https://curfew.example".to_owned(),
        default_audience: "curfew".to_owned(),
        format_level: 1,
        policy: Policy::default(),
        keyring: keyring(),
        root_key: SecretHash([8; 32]),
    }
}

pub(crate) fn start(n: u8, user: &str) -> Start {
    Start {
        session_id: SessionId([n; 16]),
        token: TokenHash([n; 32]),
        user_id: Some(user.to_owned()),
        client_id: "shop".to_owned(),
        ttl_ms: Some(86_400_000),
        idle_timeout_ms: Some(1_800_000),
        attributes: "{}".to_owned(),
        claims: "{}".to_owned(),
        factors: vec![Factor {
            method: "pwd".to_owned(),
            at: Timestamp(1_767_261_600_000),
        }],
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

fn selectors() -> Vec<Selector> {
    vec![
        Selector::SessionId(SessionId([1; 16])),
        Selector::Token(TokenHash([2; 32])),
        Selector::User(UserSelector {
            user_id: "ann".to_owned(),
            except_session_id: Some(SessionId([3; 16])),
        }),
        Selector::IssuedBefore(Timestamp(1_767_261_600_000)),
        Selector::Listed(vec![7, 4711]),
        Selector::Version(SessionVersion {
            session_id: SessionId([1; 16]),
            version: 3,
        }),
    ]
}

fn invitation() -> CreateInvitation {
    CreateInvitation {
        id: InvitationId([1; 12]),
        hash: SecretHash([8; 32]),
        uses: 2,
        ttl_ms: 1_800_000,
        created_by: "root".to_owned(),
    }
}

fn audit_record() -> AuditRecord {
    AuditRecord {
        at: Timestamp(1_767_261_600_000),
        key_name: "shop-1".to_owned(),
        key_id: Some(ApiKeyId([1; 12])),
        client: "203.0.113.9".to_owned(),
        method: "POST".to_owned(),
        path: "/v1/sessions/revoke".to_owned(),
        target: Some("user_id ann".to_owned()),
        reason: Some("logout".to_owned()),
        request_id: "req-42".to_owned(),
        status: 403,
        code: Some("insufficient_scope".to_owned()),
        count: 3,
    }
}

fn revoke_exposed() -> RevokeExposed {
    let keys = keyring()
        .keys
        .into_iter()
        .take(2)
        .map(|key| SigningKeyRecord {
            kid: format!("new {}", key.kid),
            ..key
        })
        .collect();
    RevokeExposed {
        secret_id: [4; 8],
        keyring: Keyring {
            generation: 1,
            keys,
        },
        root_key: SecretHash([3; 32]),
        keep_sessions: false,
        api_key_hash_seed: Some(SecretHash([2; 32])),
        exposed: None,
    }
}

fn level_16_commands() -> Vec<Command> {
    let put = |lifetime, condition, writer| {
        Command::StoreSession(StoreSession {
            session_id: SessionId([5; 16]),
            token: TokenHash([2; 32]),
            user_id: Some("ann".to_owned()),
            client_id: "shop".to_owned(),
            lifetime,
            data: Blob(b"data".as_slice().into()),
            encrypted_key: Some(sealed_secret()),
            condition,
            writer,
            last_read: 4711,
            metadata: WriteMetadata::default(),
        })
    };
    let remove = |condition| {
        Command::EndStoredSession(EndStoredSession {
            token: TokenHash([2; 32]),
            condition,
            client_id: "shop".to_owned(),
            revoked_by: "shop-1".to_owned(),
        })
    };
    vec![
        put(
            RequestedLifetime::Unspecified,
            PutCondition::Always,
            SessionWriter::ReadsBeforeWrite,
        ),
        put(
            RequestedLifetime::Ms(86_400_000),
            PutCondition::IfAbsent,
            SessionWriter::NewKeyIfEmpty,
        ),
        put(
            RequestedLifetime::Keep,
            PutCondition::IfPresent,
            SessionWriter::Unknown,
        ),
        put(
            RequestedLifetime::Unspecified,
            PutCondition::Import,
            SessionWriter::NewKeyAtLogin,
        ),
        remove(RemoveCondition::Always),
        remove(RemoveCondition::Version(3)),
        remove(RemoveCondition::Imported),
        Command::RenewStoredSession(RenewStoredSession {
            rev: 4711,
            ttl_ms: Some(86_400_000),
        }),
        Command::NoteSessionRead(TokenHash([2; 32])),
        Command::DropVisitors(vec![7, 4711]),
        Command::PutData(PutData {
            session_id: SessionId([1; 16]),
            expected_version: Some(3),
            data: Blob(b"data".as_slice().into()),
        }),
    ]
}

fn commands() -> Vec<Command> {
    let mut commands = vec![
        Command::Init(init()),
        Command::Start(start(1, "ann")),
        Command::Patch(Patch {
            session_id: SessionId([1; 16]),
            expected_version: 3,
            attributes: None,
            claims: Some(r#"{"role":"admin"}"#.to_owned()),
            add_factor: Some(Factor {
                method: "otp".to_owned(),
                at: Timestamp(1_767_261_600_000),
            }),
            token: Some(TokenHash([2; 32])),
            revoke_old_jwts: false,
            tags: None,
            limits: Default::default(),
            request: None,
        }),
        Command::Extend(Extend {
            session_id: SessionId([1; 16]),
            ttl_ms: 3_600_000,
        }),
        Command::Touch(Touch {
            seen: vec![(4711, Timestamp(1_767_261_600_000))],
        }),
        Command::Expire(Expire {
            due: vec![(4711, Timestamp(1_767_261_600_000))],
        }),
        Command::FinalizeEndings(FinalizeEndings {
            max: SWEEP_ENTRY_MAX,
        }),
        Command::DeleteExpired(DeleteExpired {
            max: SWEEP_ENTRY_MAX,
        }),
        Command::RetireNode(RetireNode {
            node_id: 2,
            store_uuid: StoreUuid([9; 16]),
        }),
        Command::ResetRoot(ResetRoot {
            root_key: SecretHash([8; 32]),
        }),
        Command::RotateSigningKey(RotateSigningKey {
            generation: 2,
            force: true,
            next: next_key(),
        }),
        Command::WithdrawSigningKey(WithdrawSigningKey {
            generation: 2,
            kid: "kid-2".to_owned(),
            next: next_key(),
            reason: Some("stolen".to_owned()),
        }),
        Command::RetireSigningKeys(RetireSigningKeys { generation: 2 }),
        Command::RewrapSigningKeys(RewrapSigningKeys {
            generation: 2,
            wrapped: vec![("kid-2".to_owned(), next_key().wrapped)],
        }),
        Command::SetPolicy(SetPolicy {
            expected_version: 1,
            policy: Policy::default(),
            next: Some(next_key()),
        }),
        Command::CreateApiKey(CreateApiKey {
            id: ApiKeyId([1; 12]),
            name: "shop-1".to_owned(),
            application: "shop".to_owned(),
            scopes: 5,
            hash: SecretHash([8; 32]),
            expires_at: Some(Timestamp(1_769_853_600_000)),
            created_by: "root".to_owned(),
        }),
        Command::RotateApiKey(RotateApiKey {
            id: ApiKeyId([1; 12]),
            hash: SecretHash([9; 32]),
            overlap_ms: 3_600_000,
        }),
        Command::RevokeApiKey(RevokeApiKey {
            id: ApiKeyId([1; 12]),
        }),
        Command::NoteApiKeys(NoteApiKeys {
            last_used: vec![(ApiKeyId([1; 12]), Timestamp(1_767_261_600_000))],
        }),
        Command::RecoverClock(RecoverClock {
            to: Timestamp(1_767_261_600_000),
            keyring: keyring(),
        }),
        Command::Note(4711),
        Command::NoteAccepting(NoteAccepting {
            key_name: "edge".to_owned(),
            accept_seconds: 60,
        }),
        Command::CreateInvitation(invitation()),
        Command::UseInvitation(UseInvitation {
            id: InvitationId([1; 12]),
            store_uuid: StoreUuid([9; 16]),
        }),
        Command::RevokeInvitation(InvitationId([1; 12])),
        Command::SetIssuer(SetIssuer {
            expected_version: 1,
            issuer: "https://id.example".to_owned(),
        }),
        Command::SetJwtTyp(SetJwtTyp {
            expected_version: 1,
            typ: JwtTyp::Plain,
        }),
        Command::Audit(vec![audit_record()]),
        Command::SetAuditEntriesMax(SetAuditEntriesMax {
            expected_version: 1,
            max: 5_000,
        }),
        Command::RevokeExposed(revoke_exposed()),
        Command::BoundSessionBytes(1_024),
        Command::SetSettings(SetSettings {
            policy: SetPolicy {
                expected_version: 1,
                policy: Policy::default(),
                next: None,
            },
            issuer: Some("https://id.example".to_owned()),
            jwt_typ: Some(JwtTyp::Plain),
            audit_entries_max: Some(5_000),
            audit_retention_seconds: None,
        }),
        Command::ShareAuditLog,
        Command::RaiseLevel(15),
    ];
    commands.extend(level_16_commands());
    let revoke = |selector| {
        Command::Revoke(Revoke {
            selector,
            reason: Some("logout".to_owned()),
            revoked_by: "root".to_owned(),
            request_id: None,
        })
    };
    commands.extend(selectors().into_iter().map(revoke));
    commands
}

#[test]
fn commands_match_golden_bytes() {
    let commands = commands();
    let lines: Vec<_> = commands
        .iter()
        .filter(|command| command.tag() < 35)
        .map(|command| golden_line(&format!("command {}", command.tag()), command))
        .collect();
    let request = |idempotency| Request {
        id: CommandId([1; 16]),
        created_at: Timestamp(1_767_261_600_000),
        command: Command::FinalizeEndings(FinalizeEndings { max: 7 }),
        idempotency,
        sequence_id: None,
    };
    let idempotency = Idempotency {
        application: String::new(),
        scope: [1; 32],
        body: [2; 32],
        sealed: Some(sealed_secret()),
    };
    let requests = [
        golden_line("request", &request(None)),
        golden_line("request, keyed", &request(Some(idempotency))),
    ];
    let policies = policies()
        .into_iter()
        .map(|policy| golden_line("policy", &policy));
    assert_golden(
        "commands.txt",
        &lines
            .into_iter()
            .chain(requests)
            .chain(policies)
            .collect::<Vec<_>>(),
    );
    // Newer commands are compared in the test for their format level.
    let all_commands = commands
        .into_iter()
        .chain(level_21_commands())
        .chain(level_22_commands())
        .chain(level_23_commands(0))
        .chain(level_24_commands())
        .chain(declaration_commands())
        .chain(level_26_commands());
    assert_covers_all_variants::<Command>(
        "command",
        all_commands
            .map(|command| command.tag())
            .chain([42, 68, 69, 71, 72]),
    );
    assert_covers_all_variants::<Selector>(
        "selector",
        selectors().iter().map(Selector::tag).chain([7, 8]),
    );
    assert_covers_all_variants::<SigningKeyState>(
        "key state",
        keyring().keys.iter().map(|key| key.state.tag()),
    );
    assert_covers_all_variants::<Alg>(
        "algorithm",
        self::policies().iter().map(|policy| policy.jwt_alg.tag()),
    );
    assert_covers_all_variants::<RefreshByExpiredJwt>(
        "refresh rule",
        self::policies()
            .iter()
            .map(|policy| policy.refresh_by_expired_jwt.tag()),
    );
    assert_covers_all_variants::<LimitMode>(
        "limit mode",
        self::policies()
            .iter()
            .filter_map(|policy| policy.sessions_per_user)
            .map(|limit| limit.mode.tag()),
    );
}

/// Covers every record that gained fields in level 15.
#[test]
fn level_15_matches_golden_bytes() {
    let anonymous = Session {
        user_id: None,
        ..session(None)
    };
    let policy = Policy {
        session_data_max_bytes: 1_024,
        ..Policy::default()
    };
    let mut state = populated_state();
    state.apply(
        state.last_applied() + 1,
        state.last_applied_at(),
        Request {
            id: CommandId([0xef; 16]),
            created_at: state.last_applied_at(),
            command: Command::RaiseLevel(15),
            idempotency: None,
            sequence_id: None,
        },
    );
    let (_, cluster) = state.rows().next().expect("the row of the cluster");
    // An anonymous `Start` is now encoded at a higher level, but its old encoding must stay
    // readable.
    let start = Command::Start(Start {
        user_id: None,
        ..start(1, "")
    });
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/level-15.txt");
    let golden = std::fs::read_to_string(path).expect("the golden bytes");
    let old_bytes = golden
        .lines()
        .find_map(|line| line.strip_prefix("start without a user = "))
        .map(unhex)
        .expect("a start");
    assert_eq!(
        codec::decode::<Command>(&old_bytes).expect("a command"),
        start
    );
    let lines = [
        golden_line("command 35", &Command::RaiseLevel(15)),
        ("start without a user".to_owned(), old_bytes),
        golden_line("session without a user", &anonymous),
        golden_line("policy", &policy),
        ("cluster".to_owned(), cluster),
    ];
    assert_golden("level-15.txt", &lines);
    let levels: Vec<u8> = lines.iter().map(|(_, bytes)| bytes[0]).collect();
    assert_eq!(levels, [codec::VERSION, 15, 15, 15, 15]);
}

/// Level 16 adds sessions that are stored under application-chosen keys.
#[test]
fn level_16_matches_golden_bytes() {
    let key = |writer, rejected_at| StoredSessionKey {
        writer,
        was_read: true,
        rejected_at,
        metadata: KeyMetadata::default(),
    };
    let stored_session = Session {
        stored_key: Some(key(
            SessionWriter::Unknown,
            Some(Timestamp(1_767_261_600_000)),
        )),
        ..session(None)
    };
    let policy = Policy {
        visitor_ttl_ms: 86_400_000,
        visitors_max: 1_000,
        data_total_max_bytes: 1 << 40,
        ..Policy::default()
    };
    let start = Start {
        user_id: None,
        has_custom_token: true,
        anonymous_token: Some(TokenHash([3; 32])),
        data: Some(Blob(b"data".as_slice().into())),
        ..start(1, "")
    };
    let mut state = populated_state();
    let index = state.last_applied() + 1;
    let at = state.last_applied_at();
    let commands = level_16_commands();
    state.apply(
        index,
        at,
        Request {
            id: CommandId([0xee; 16]),
            created_at: at,
            command: commands[0].clone(),
            idempotency: None,
            sequence_id: None,
        },
    );
    let data = state.rows().find(|(key, _)| key[0] == 23);
    let (_, data) = data.expect("the row of the data");
    let samples = commands
        .iter()
        .map(|command| golden_line(&format!("command {}", command.tag()), command));
    let lines: Vec<_> = samples
        .chain([
            golden_line("start", &Command::Start(start)),
            golden_line("session", &stored_session),
            golden_line("policy", &policy),
            ("data".to_owned(), data),
        ])
        .collect();
    assert_golden("level-16.txt", &lines);
    assert!(
        lines[..lines.len() - 1]
            .iter()
            .all(|(_, bytes)| bytes[0] == 16)
    );
}

/// Level 17 adds session changes that apply immediately.
#[test]
fn level_17_matches_golden_bytes() {
    let changed_session = Session {
        changed_at: 4712,
        ..session(None)
    };
    let patch = Patch {
        session_id: SessionId([1; 16]),
        expected_version: 3,
        attributes: None,
        claims: Some(r#"{"role":"guest"}"#.to_owned()),
        add_factor: None,
        token: None,
        revoke_old_jwts: true,
        tags: None,
        limits: Default::default(),
        request: None,
    };
    let scope = RevocationScope::Change(ChangeScope {
        session_id: SessionId([1; 16]),
        user_id: "ann".to_owned(),
    });
    let lines = [
        golden_line("session", &changed_session),
        golden_line("patch", &Command::Patch(patch)),
        golden_line("scope", &scope),
    ];
    assert_golden("level-17.txt", &lines);
    assert!(lines.iter().all(|(_, bytes)| bytes[0] == 17));
}

/// Level 18 adds impersonation.
#[test]
fn level_18_matches_golden_bytes() {
    let session_id = SessionId([3; 16]);
    let reason = "ticket 4711".to_owned();
    let actor = Actor {
        rev: 4700,
        session_id,
        user_id: "support-1".to_owned(),
        reason: reason.clone(),
    };
    let impersonation = Session {
        actor: Some(actor),
        ..session(None)
    };
    let start = Start {
        actor: Some(ImpersonationRequest { session_id, reason }),
        ..start(1, "user-123")
    };
    let lines = [
        golden_line("session", &impersonation),
        golden_line("start", &Command::Start(start)),
    ];
    assert_golden("level-18.txt", &lines);
    assert!(lines.iter().all(|(_, bytes)| bytes[0] == 18));
}

/// Level 20 adds receipts.
#[test]
fn level_20_matches_golden_bytes() {
    let text = |text: &str| Some(text.to_owned());
    let mut state = populated_state();
    let index = state.last_applied() + 1;
    let at = state.last_applied_at();
    let receipt = Receipt {
        cluster: ClusterId(0x7f3a_c210),
        index: 3,
        first_index: 2,
        at: Timestamp(1_767_261_600_000),
        node_id: 1,
        is_admin: true,
        details: RevocationDetails {
            by: "root".to_owned(),
            reason: Some("stolen".into()),
        },
        sessions: 4,
        scope: ReceiptScope::Session,
        user_id: text("ann"),
        application: text("shop"),
        device: Some(ReceiptDevice {
            session_id: SessionId([1; 16]),
            name: text("Laptop"),
            browser: text("Chrome"),
            system: text("macOS"),
            ip_address: text("192.0.2.7"),
            location: None,
        }),
        elapsed_ms: 13,
        confirmed: "{}".to_owned(),
        nodes: "[]".to_owned(),
        tag: None,
        provider: None,
    };
    let scopes = [
        ReceiptScope::Session,
        ReceiptScope::User,
        ReceiptScope::All,
        ReceiptScope::Application,
    ];
    let command = Command::KeepReceipt(Box::new(receipt));
    let mut lines = vec![golden_line("command 42", &command)];
    lines.extend(
        scopes
            .iter()
            .map(|scope| golden_line(&format!("scope {}", scope.tag()), scope)),
    );
    state.apply(
        index,
        at,
        Request {
            id: CommandId([0xee; 16]),
            created_at: at,
            command,
            idempotency: None,
            sequence_id: None,
        },
    );
    let rows = state.rows().filter(|(key, _)| key[0] == 24);
    lines.extend(rows.map(|(key, value)| (format!("row {}", hex(&key)), value)));
    assert_golden("level-20.txt", &lines);
    assert!(lines.iter().all(|(_, bytes)| bytes[0] == 20));
    let tags = scopes.iter().map(ReceiptScope::tag);
    assert_covers_all_variants::<ReceiptScope>("scope", tags.chain([5, 6]));
}

fn level_21_commands() -> Vec<Command> {
    let reseal = |kind: &EncryptedKind| {
        let value = ResealedValue {
            slot: 7,
            old_nonce: [1; 12],
            sealed: sealed_secret(),
        };
        Command::Reseal(Reseal {
            kind: *kind,
            values: vec![value],
        })
    };
    let revoke_command = Command::RevokeExposed(RevokeExposed {
        keep_sessions: true,
        exposed: Some(ExposedSessions {
            rev_below: 2,
            listed: vec![5, 3],
            counts: ExposedSessionCounts {
                session_keys: 4,
                cached_tokens: 3,
            },
        }),
        ..revoke_exposed()
    });
    let reseals = EncryptedKind::ALL[..5].iter().map(reseal);
    let mut commands: Vec<_> = reseals
        .chain([revoke_command])
        .chain(application_commands())
        .chain(stored_session_commands())
        .chain([Command::Start(Start {
            previous_login: Some(curfew_model::command::PreviousLogin {
                token: TokenHash([3; 32]),
                allow_any_application: true,
                inherit_data: false,
            }),
            ..start(1, "user-123")
        })])
        .chain(ca_commands())
        .collect();
    let index = populated_state().last_applied() + commands.len() as u64 + 3;
    commands.extend(provider_commands(index));
    commands
}

/// `index` is the log index of the second command.
fn provider_commands(index: u64) -> Vec<Command> {
    use curfew_model::command::{
        ChangeWebhook, NewWebhook, NoteDelivery, NoteProvider, WebhookChange,
    };
    use curfew_model::domain::{
        Provider, ProviderLogout, ProviderUrls, SignalStream, UnlinkedSessions,
    };
    let text = str::to_owned;
    let provider = Provider {
        name: text("id"),
        issuer: text("https://id.test"),
        client_id: text("client"),
        application: text("shop"),
        sub_is_user: true,
        id_token_fields: vec![text("auth.raw")],
        signals: Some(SignalStream {
            issuer: text("https://signals.test"),
            audience: text("stream"),
            has_back_channel: false,
        }),
        created_by: text("root"),
        urls: ProviderUrls::default(),
        max_session_lifetime_ms: None,
    };
    let login = |n, sid| {
        Command::Start(Start {
            link: Some(provider.link("ada", Some(sid), Timestamp(1_000))),
            ..start(n, "ada")
        })
    };
    let webhook = |change| {
        Command::ChangeWebhook(ChangeWebhook {
            name: text("crm"),
            change,
        })
    };
    vec![
        Command::RemoveProvider(text("id")),
        Command::AddProvider(Box::new(provider.clone())),
        webhook(WebhookChange::Remove),
        webhook(WebhookChange::Add(NewWebhook {
            url: text("https://crm.test/"),
            application: None,
            secret: sealed_secret(),
            created_by: text("root"),
        })),
        webhook(WebhookChange::Rotate(sealed_secret())),
        webhook(WebhookChange::Resume),
        login(0xa1, "kept"),
        login(0xa2, "ended"),
        Command::LogOut(ProviderLogout {
            provider: index,
            subjects: provider.logout_subjects(Some("ada"), Some("ended")),
            issued_at: Timestamp(2_000),
            unlinked: Some(UnlinkedSessions {
                application: text("shop"),
                user_id: text("ada"),
                started_at_max: Timestamp(3_000),
            }),
            reason: text("logout"),
            sid: None,
            is_signal: false,
        }),
        Command::ContinueLogout,
        Command::NoteProvider(NoteProvider {
            provider: index,
            error: Some(text("no keys")),
            stream: None,
        }),
        Command::NoteDelivery(NoteDelivery {
            webhook: index + 2,
            cursor: 1,
            dropped_through: Some(2),
            error: Some(text("410")),
            is_gone: true,
        }),
    ]
}

fn ca_commands() -> Vec<Command> {
    use curfew_model::domain::{Ca, CaChange, SecondaryCa};
    let secret_id = revoke_exposed()
        .keyring
        .signing()
        .expect("a signer")
        .wrapped
        .secret_id;
    let ca = |n| Ca {
        fingerprint: [n; 32],
        name: format!("CA {n}"),
        pem: "pem".to_owned(),
        created_at: Timestamp(1),
        expires_at: Timestamp(2),
        key: SealedSecret {
            secret_id,
            ..sealed_secret()
        },
        first_secret_id: [3; 8],
    };
    let add = |signer, n| {
        let next = SecondaryCa {
            ca: ca(n),
            is_next: true,
            issued_pem: "issued".to_owned(),
            received_pem: "received".to_owned(),
        };
        CaChange::Add(([signer; 32], next))
    };
    let changes = [
        CaChange::Create(ca(1)),
        CaChange::Reset([1; 32]),
        CaChange::Create(ca(2)),
        add(2, 3),
        CaChange::Activate([2; 32]),
        CaChange::Retire([3; 32]),
        add(3, 4),
    ];
    assert_covers_all_variants::<CaChange>("change of the CA", changes.iter().map(CaChange::tag));
    changes.map(Command::ChangeCa).into()
}

fn application_commands() -> Vec<Command> {
    let token = TokenHash([0x21; 32]);
    let client_id = || "forum".to_owned();
    let add = AddApplication {
        api_key: CreateApiKey {
            id: ApiKeyId([0x21; 12]),
            name: client_id(),
            application: client_id(),
            scopes: 15,
            hash: SecretHash([0x21; 32]),
            expires_at: None,
            created_by: "root".to_owned(),
        },
        audience: "https://forum.example".to_owned(),
        shares_users_with: None,
    };
    let login = |id, user: &str| {
        StoredWrite::Store(StoreSession {
            session_id: SessionId([id; 16]),
            token,
            user_id: Some(user.to_owned()),
            client_id: client_id(),
            lifetime: RequestedLifetime::Ms(60_000),
            data: Blob([1, 2].into()),
            encrypted_key: None,
            condition: PutCondition::Always,
            writer: SessionWriter::Unknown,
            last_read: 0,
            metadata: WriteMetadata::default(),
        })
    };
    let end = StoredWrite::End(EndStoredSession {
        token,
        condition: RemoveCondition::Always,
        client_id: client_id(),
        revoked_by: client_id(),
    });
    let renew = StoredWrite::Renew(RenewStoredSession {
        rev: 1,
        ttl_ms: None,
    });
    let transaction = |read_set, writes| {
        Command::Transaction(Transaction {
            read_set,
            writes,
            rebasable: None,
        })
    };
    let version = StoredVersion::new(&session(None), 3);
    vec![
        Command::AddApplication(add),
        transaction(vec![(token, None)], vec![login(0x21, "7")]),
        transaction(Vec::new(), vec![renew, end, login(0x22, "8")]),
        transaction(vec![(token, Some(version))], Vec::new()),
        Command::NoteApplicationRead(ApplicationRead {
            token,
            client_id: client_id(),
        }),
        Command::RemoveApplication("blog".to_owned()),
    ]
}

fn stored_session_commands() -> Vec<Command> {
    let application = || "forum".to_owned();
    let moved_session = StoreSession {
        session_id: SessionId([0x23; 16]),
        token: TokenHash([0x23; 32]),
        user_id: Some("9".to_owned()),
        client_id: application(),
        lifetime: RequestedLifetime::Ms(u64::MAX),
        data: Blob([3].into()),
        encrypted_key: None,
        condition: PutCondition::Moved,
        writer: SessionWriter::Unknown,
        last_read: 0,
        metadata: WriteMetadata {
            link: None,
            database: 2,
            is_unreadable: true,
            fields_version: 0,
            read_after: 1,
            reindexed_rev: 2,
            has_new_key_at_login: true,
            device: Some(r#"{"user_agent":"curl"}"#.to_owned()),
            origin: Some(ImportOrigin {
                source: 5,
                expires_at: Some(Timestamp(6)),
            }),
            is_remembered: false,
            is_login_lock: false,
            continues: None,
            ..WriteMetadata::default()
        },
    };
    let session = ReindexedSession {
        details: None,
        class: Default::default(),
        is_provisional: false,
        is_record: false,
        copy: None,
        link: None,
        rev: 7,
        versions: (1, 2),
        user_id: Some("9".to_owned()),
        is_unreadable: false,
        attributes: "{}".to_owned(),
        tags: None,
    };
    vec![
        Command::StoreSession(moved_session),
        Command::SetFields(SetFields {
            application: application(),
            user: Some(vec!["uid".to_owned()]),
            browser: None,
            address: Some(vec!["ip".to_owned()]),
            keys: SetKeyRules::default(),
        }),
        Command::Reread(Reread {
            reindex: 3,
            sessions: vec![session],
            next: Some(8),
        }),
        Command::OpenImport(OpenImport {
            application: application(),
            restart: true,
        }),
        Command::Exclude(Exclude {
            applications: vec![application()],
            subjects: vec![
                ExclusionTarget::User("6".to_owned()),
                ExclusionTarget::Key(TokenHash([6; 32])),
                ExclusionTarget::All,
            ],
            before: Some(Timestamp(4)),
        }),
    ]
}

#[test]
fn level_21_matches_golden_bytes() {
    let commands = level_21_commands();
    let mut lines: Vec<_> = commands
        .iter()
        .map(|command| golden_line(&format!("command {}", command.tag()), command))
        .collect();
    let mut state = populated_state();
    for (id, command) in (0xc0..).zip([Command::RaiseLevel(21)].into_iter().chain(commands)) {
        let index = state.last_applied() + 1;
        let at = state.last_applied_at();
        let request = Request {
            id: CommandId([id; 16]),
            created_at: at,
            command,
            idempotency: None,
            sequence_id: None,
        };
        state.apply(index, at, request);
    }
    let rows = state
        .rows()
        .filter(|(key, value)| value[0] == 21 || key[0] >= 25);
    lines.extend(rows.map(|(key, value)| (format!("row {}", hex(&key)), value)));
    assert_golden("level-21.txt", &lines);
    // New row types don't need to carry the format level.
    let has_level = |(label, bytes): &(String, Vec<u8>)| {
        bytes[0] == 21 || ("row 19".."row 23").contains(&label.as_str())
    };
    assert!(lines.iter().all(has_level));
}

/// Level 22 adds sequence IDs to requests, and a row for each proposer.
#[test]
fn level_22_matches_golden_bytes() {
    let mut state = populated_state();
    let request = Request {
        id: CommandId([0xd0; 16]),
        created_at: state.last_applied_at(),
        command: Command::Note(1),
        idempotency: None,
        sequence_id: Some(WriteSequenceId {
            proposer: 7,
            number: 5,
            oldest_pending: 3,
        }),
    };
    let mut lines = vec![golden_line("request", &request)];
    let applied = state.apply(state.last_applied() + 1, state.last_applied_at(), request);
    let rows = applied
        .rows
        .into_iter()
        .filter_map(|row| Some((row.key, row.value?)));
    lines.extend(rows.map(|(key, value)| (format!("row {}", hex(&key)), value.to_vec())));
    let mut commands = level_22_commands();
    let index = state.last_applied() + commands.len() as u64 + 2;
    commands.extend(level_22_provider_commands(index));
    lines.extend(apply_and_encode(&mut state, commands));
    assert_golden("level-22.txt", &lines);
}

/// Applies commands, and returns the bytes of each request and of the rows that it writes.
fn apply_and_encode(state: &mut State, commands: Vec<Command>) -> Vec<(String, Vec<u8>)> {
    let mut lines = Vec::new();
    for (number, command) in (0xd1..).zip(commands) {
        let request = Request {
            id: CommandId([number; 16]),
            created_at: state.last_applied_at(),
            command,
            idempotency: None,
            sequence_id: None,
        };
        lines.push(golden_line(request.command.variant(), &request));
        let applied = state.apply(state.last_applied() + 1, state.last_applied_at(), request);
        let rows = applied
            .rows
            .into_iter()
            .filter_map(|row| Some((row.key, row.value?)));
        lines.extend(rows.map(|(key, value)| (format!("row {}", hex(&key)), value.to_vec())));
    }
    lines
}

fn level_22_commands() -> Vec<Command> {
    let application = || "shop".to_owned();
    let token = TokenHash([0xe1; 32]);
    let write = |change| NonSessionWrite {
        application: application(),
        fields_version: 0,
        token,
        encrypted_key: Some(SealedSecret {
            secret_id: [1; 8],
            nonce: [2; 12],
            ciphertext: vec![3; 20],
        }),
        database: 1,
        change,
    };
    let value = || Blob(b"41".as_slice().into());
    let changes = [
        NonSessionChange::Import((
            value(),
            ImportOrigin {
                source: 9,
                expires_at: None,
            },
        )),
        NonSessionChange::DeleteImported,
        NonSessionChange::Delete,
        NonSessionChange::Set(SetValue {
            is_login_lock: false,
            value: value(),
            lifetime: RequestedLifetime::Ms(9_000),
            must_exist: Some(false),
        }),
        NonSessionChange::Add(CounterIncrement {
            amount: -2,
            initial_ttl_ms: Some(5),
            reset_if_no_ttl: false,
        }),
    ];
    assert_covers_all_variants::<NonSessionChange>(
        "plain change",
        changes.iter().map(NonSessionChange::tag).chain([3, 7, 8]),
    );
    let mut commands = changes
        .map(|change| Command::WritePlain(write(change)))
        .to_vec();
    commands.push(Command::Transaction(Transaction {
        read_set: Vec::new(),
        writes: vec![StoredWrite::NonSession(write(NonSessionChange::Expire(
            None,
        )))],
        rebasable: None,
    }));
    commands.push(Command::SetFields(SetFields {
        application: application(),
        user: None,
        browser: None,
        address: None,
        keys: SetKeyRules {
            non_session: Some(NonSessionPatterns {
                patterns: vec!["a*".to_owned()],
                exceptions: vec!["ab*".to_owned()],
            }),
            revoke_logins: true,
            plain_quota_bytes: Some(4_096),
            new_key_at_login: Some(true),
            quarantine_ms: None,
            resets_new_key_at_login: false,
            has_no_logins: None,
            tag_fields: None,
            resets_quarantine: false,
        },
    }));
    let conversion = SessionConversion {
        class: Default::default(),
        token,
        session_id: SessionId([0xe2; 16]),
        user_id: Some("ann".to_owned()),
        is_unreadable: false,
    };
    let steps = [
        MoveStep::ToNonSession(vec![3]),
        MoveStep::ToSession(conversion),
        MoveStep::Done,
    ];
    commands.extend(steps.map(|step| {
        Command::MoveKeys(MoveKeys {
            application: application(),
            fields_version: 7,
            step,
        })
    }));
    commands.push(Command::Reseal(Reseal {
        kind: EncryptedKind::PlainKey,
        values: Vec::new(),
    }));
    commands
}

/// `index` is the log index of the second command.
fn level_22_provider_commands(index: u64) -> Vec<Command> {
    use curfew_model::command::{ChangeWebhook, WebhookChange};
    use curfew_model::domain::{StreamStatus, Subject, WebhookHeaders};
    let mut commands = provider_commands(index);
    for command in &mut commands {
        match command {
            Command::AddProvider(provider) => {
                provider.urls.metadata = Some("http://id/metadata".to_owned());
                provider.urls.keys = Some("http://id/keys".to_owned());
                provider.urls.cluster = Some("http://proxy".to_owned());
                provider
                    .signals
                    .as_mut()
                    .expect("a stream")
                    .has_back_channel = true;
            }
            Command::LogOut(logout) => {
                logout.sid = Some(Subject([5; 16]));
                logout.is_signal = true;
            }
            Command::NoteProvider(note) => {
                note.stream = Some(StreamStatus {
                    issued_at: Timestamp(4_000),
                    is_stopped: true,
                });
            }
            _ => {}
        }
    }
    let headers = WebhookChange::SetHeaders(WebhookHeaders {
        names: vec!["authorization".to_owned()],
        values: Some(sealed_secret()),
    });
    let changes = [headers, WebhookChange::Skip(3), WebhookChange::SkipGap(2)];
    commands.extend(changes.map(|change| {
        let name = "crm".to_owned();
        Command::ChangeWebhook(ChangeWebhook { name, change })
    }));
    commands
}

/// Level 23 adds the ancestors and the drill flag to the cluster's row.
#[test]
fn level_23_matches_golden_bytes() {
    let lines = [("restored", false), ("drill", true)].map(|(name, is_drill)| {
        let mut state = populated_state();
        let mut cluster = crate::archive::new_cluster(
            state.last_applied_at(),
            curfew_state::SessionRestoreMode::Resurrect,
        );
        cluster.is_drill = is_drill;
        state.restore(cluster).expect("a formed cluster");
        let mut row = state.cluster().expect("the cluster's row").clone();
        row.format_level = 23;
        (name.to_owned(), codec::encode(&row))
    });
    assert_golden("level-23.txt", &lines);
}

/// `index` is the log index of the first command.
fn level_23_commands(index: u64) -> Vec<Command> {
    use curfew_model::command::{HashUpdate, Refresh};
    use curfew_model::domain::HashedRefreshToken;
    let application = || "shop".to_owned();
    let blob = |byte| Blob([byte].into());
    let login = Start {
        rotation: true,
        ..start(0xf1, "ann")
    };
    let token = HashedRefreshToken {
        secret: login.token,
        parent: TokenHash([1; 32]),
        nonce: TokenHash([2; 32]),
        issued_at: Timestamp(3),
    };
    let keys = SetKeyRules {
        quarantine_ms: Some(2_000),
        ..SetKeyRules::default()
    };
    let mut commands = vec![
        Command::RaiseLevel(23),
        Command::SetFields(SetFields {
            application: application(),
            user: None,
            browser: None,
            address: None,
            keys,
        }),
        Command::Start(login),
        Command::Refresh(Refresh {
            token,
            caller: application(),
        }),
    ];
    // A login, a logout that keeps its key, and a late save.
    commands.extend(
        [(0xf2, true), (0xf3, false), (0xf4, true)].map(|(id, has_user)| {
            Command::StoreSession(StoreSession {
                session_id: SessionId([id; 16]),
                token: TokenHash([0xf5; 32]),
                user_id: has_user.then(|| "eve".to_owned()),
                client_id: application(),
                lifetime: RequestedLifetime::Ms(60_000),
                data: blob(id),
                encrypted_key: None,
                condition: PutCondition::Always,
                writer: SessionWriter::Unknown,
                last_read: 0,
                metadata: WriteMetadata {
                    fields_version: index + 1,
                    value_digest: (!has_user).then_some(9),
                    is_remembered: has_user,
                    ..WriteMetadata::default()
                },
            })
        }),
    );
    let updates = [
        HashUpdate::Set(vec![(blob(1), blob(2))]),
        HashUpdate::SetIfAbsent((blob(3), blob(4))),
        HashUpdate::Add((blob(5), -6)),
        HashUpdate::Delete(vec![blob(1)]),
    ];
    assert_covers_all_variants::<HashUpdate>(
        "hash update",
        updates.iter().map(HashUpdate::tag).chain([5]),
    );
    let restart = NonSessionChange::Add(CounterIncrement {
        amount: 1,
        initial_ttl_ms: Some(5),
        reset_if_no_ttl: true,
    });
    commands.extend(
        updates
            .map(NonSessionChange::UpdateHash)
            .into_iter()
            .chain([restart])
            .map(|change| {
                Command::WritePlain(NonSessionWrite {
                    application: application(),
                    fields_version: index + 1,
                    token: TokenHash([0xf6; 32]),
                    encrypted_key: Some(sealed_secret()),
                    database: 0,
                    change,
                })
            }),
    );
    commands.extend(provider_commands(index + commands.len() as u64 + 1));
    for command in &mut commands {
        if let Command::AddProvider(provider) = command {
            provider.max_session_lifetime_ms = Some(60_000);
        }
    }
    commands
}

#[test]
fn level_23_commands_match_golden_bytes() {
    let mut state = populated_state();
    let commands = level_23_commands(state.last_applied() + 1);
    assert_golden(
        "level-23-commands.txt",
        &apply_and_encode(&mut state, commands),
    );
}

fn level_24_commands() -> Vec<Command> {
    vec![
        Command::RaiseLevel(24),
        Command::BeginTimeline(0x0123_4567_89ab_cdef),
        Command::BeginTimeline(7),
        Command::ConfirmArchive,
    ]
}

/// Level 24 adds the timelines and the end of any discarded history to the cluster's row.
#[test]
fn level_24_commands_match_golden_bytes() {
    let mut state = populated_state();
    let mut lines = apply_and_encode(&mut state, level_24_commands());
    state.discard_related_history(Timestamp(1_769_853_600_000));
    let (_, cluster) = state.rows().next().expect("the cluster's row");
    lines.push(("cluster with discarded history".to_owned(), cluster));
    assert_golden("level-24-commands.txt", &lines);
}

#[test]
fn level_24_application_cutoff_and_replaced_tokens_match_golden_bytes() {
    let mut state = populated_state();
    let start = start(24, "ada");
    let revoke = Command::Revoke(Revoke {
        selector: Selector::Application(start.client_id.clone()),
        reason: Some("leak".to_owned()),
        revoked_by: "root".to_owned(),
        request_id: None,
    });
    let start = Command::Start(start);
    let mut lines = apply_and_encode(&mut state, vec![Command::RaiseLevel(24), start, revoke]);
    let entry = state.last_revocation_up_to(state.last_applied()).unwrap();
    assert!(entry.application().is_some());
    let session = Session {
        replaced_tokens: vec![TokenHash([9; 32])],
        ..session(None)
    };
    lines.push(golden_line("session", &session));
    assert_golden("level-24-revocations.txt", &lines);
}

#[test]
fn level_24_counters_and_evidence_match_golden_bytes() {
    let amount = Float::parse(b"1.5").unwrap();
    let behavior = curfew_state::ObservedBehavior {
        relogin_at: Some(Timestamp(1)),
        remembered_at: Some(Timestamp(2)),
        ..Default::default()
    };
    let errors = [
        ValueError::NotAFloat,
        ValueError::FieldNotAFloat,
        ValueError::NotFinite,
    ];
    let lines = [
        golden_line("add", &NonSessionChange::AddFloat(amount)),
        golden_line(
            "add to field",
            &HashUpdate::AddFloat((Blob([5][..].into()), amount)),
        ),
        golden_line("errors", &errors),
        golden_line("behavior", &behavior),
    ];
    assert_golden("level-24-stores.txt", &lines);
}

fn declaration_commands() -> Vec<Command> {
    let key = |n: u8| CreateApiKey {
        id: ApiKeyId([n; 12]),
        name: format!("declared-{n}"),
        application: "declared".to_owned(),
        scopes: 3,
        hash: SecretHash([n; 32]),
        expires_at: None,
        created_by: "root".to_owned(),
    };
    vec![
        Command::RaiseLevel(25),
        Command::Declare(Declare::ApiKey(key(91))),
        Command::Declare(Declare::ApiKeyUpdate((
            CreateApiKey {
                hash: SecretHash([92; 32]),
                ..key(91)
            },
            1_000,
        ))),
        Command::Declare(Declare::Application(AddApplication {
            api_key: key(93),
            audience: "declared".to_owned(),
            shares_users_with: None,
        })),
        Command::Declare(Declare::WebhookSecret(SecretHash([94; 32]))),
        Command::Start(Start {
            sessions_per_user_max: Some(2),
            ..start(25, "ada")
        }),
    ]
}

#[test]
fn level_25_declarations_match_golden_bytes() {
    let mut lines = apply_and_encode(&mut populated_state(), declaration_commands());
    lines.push(golden_line(
        "URL",
        &WebhookChange::SetUrl("https://example.com".to_owned()),
    ));
    assert_golden("level-25-declarations.txt", &lines);
}

#[test]
fn level_25_shares_and_maximum_age_match_golden_bytes() {
    let mut state = populated_state();
    let set_policy = Command::SetPolicy(SetPolicy {
        expected_version: state.active_policy().version,
        policy: Policy {
            session_max_age_ms: Some(60_000),
            ..Policy::clone(state.policy())
        },
        next: None,
    });
    let commands = vec![
        Command::Start(start(24, "ada")),
        set_policy,
        Command::Start(start(25, "ada")),
        Command::RaiseLevel(25),
    ];
    let mut lines = apply_and_encode(&mut state, commands);
    let now = state.last_applied_at();
    let request = Request {
        id: CommandId([25; 16]),
        created_at: now,
        command: Command::Note(1),
        idempotency: Some(Idempotency {
            scope: [25; 32],
            body: [2; 32],
            sealed: None,
            application: "shop".to_owned(),
        }),
        sequence_id: None,
    };
    lines.push(golden_line("idempotent request", &request));
    let rows = state.apply(state.last_applied() + 1, now, request).rows;
    let record = rows.last().and_then(|row| row.value.clone()).unwrap();
    let write = WriteMetadata {
        is_login_lock: true,
        continues: Some(7),
        ..WriteMetadata::default()
    };
    let key = KeyMetadata {
        is_login_lock: true,
        ..KeyMetadata::default()
    };
    let lock = SetValue {
        value: Blob([5][..].into()),
        lifetime: RequestedLifetime::Keep,
        must_exist: Some(false),
        is_login_lock: true,
    };
    lines.extend([
        ("idempotency record".to_owned(), record.to_vec()),
        golden_line("write metadata", &write),
        golden_line("key metadata", &key),
        golden_line("non-session lock", &lock),
    ]);
    assert_golden("level-25.txt", &lines);
}

fn level_26_commands() -> Vec<Command> {
    let key = |secret: u8| CreateApiKey {
        id: ApiKeyId([95; 12]),
        name: "rotated".to_owned(),
        application: "rotated".to_owned(),
        scopes: u32::from(secret),
        hash: SecretHash([secret; 32]),
        expires_at: None,
        created_by: "root".to_owned(),
    };
    vec![
        Command::RaiseLevel(26),
        Command::SetMemory(512 << 20),
        Command::NoteClosedKey(ClosedKey {
            application: "shop".to_owned(),
            user_id: Some("ada".to_owned()),
            rev: 7,
            is_deleted: true,
            kind: CloseKind::Ordinary,
        }),
        Command::Start(Start {
            sessions_per_user_max: Some(100),
            restrictions: LoginRestrictions {
                own_sessions: true,
                cannot_revoke: false,
            },
            browser: Some(BrowserHash([26; 16])),
            ..start(26, "ada")
        }),
        Command::Revoke(Revoke {
            selector: Selector::Browser(BrowserLogout {
                browser: BrowserHash([27; 16]),
                token: None,
                session_id: Some(start(26, "ada").session_id),
            }),
            reason: Some("logout".to_owned()),
            revoked_by: "shop".to_owned(),
            request_id: None,
        }),
        Command::Declare(Declare::Owner((
            "git".to_owned(),
            [("policy".to_owned(), ["leeway_seconds".to_owned()].into())].into(),
        ))),
        Command::Declare(Declare::ApiKey(key(95))),
        Command::Declare(Declare::ApiKeyUpdate((key(96), 60_000))),
        Command::Declare(Declare::ApiKeyUpdate((key(97), 60_000))),
    ]
}

/// The memory estimate decides which writes are rejected, so it is part of the format too.
#[test]
fn level_26_matches_golden_bytes() {
    let mut state = populated_state();
    let mut lines = apply_and_encode(&mut state, level_26_commands());
    let write = WriteMetadata {
        is_age_uncertain: true,
        ..WriteMetadata::default()
    };
    let behavior = ObservedBehavior {
        age_uncertain_at: Some(Timestamp(1_767_261_600_000)),
        ..ObservedBehavior::default()
    };
    let memory = (state.memory_bytes(), state_memory_max(512 << 20));
    lines.extend([
        golden_line("write metadata", &write),
        golden_line("observed behavior", &behavior),
        golden_line("memory used and allowed", &memory),
    ]);
    assert_golden("level-26.txt", &lines);
}

#[test]
fn level_27_matches_golden_bytes() {
    let mut state = populated_state();
    let key = CreateApiKey {
        id: ApiKeyId([98; 12]),
        name: "suspended".to_owned(),
        application: "suspended".to_owned(),
        scopes: 1,
        hash: SecretHash([98; 32]),
        expires_at: None,
        created_by: "root".to_owned(),
    };
    let change_webhook = |change| {
        let name = "crm".to_owned();
        Step::ChangeWebhook(ChangeWebhook { name, change })
    };
    let commands = vec![
        Command::RaiseLevel(27),
        Command::CreateApiKey(key.clone()),
        Command::ResumeApiKey(key.id),
        Command::Start(start(27, "ada")),
        Command::Revoke(Revoke {
            selector: Selector::SessionId(start(27, "ada").session_id),
            reason: Some("logout".to_owned()),
            revoked_by: "root".to_owned(),
            request_id: None,
        }),
        Command::Start(Start {
            is_provisional: true,
            ..start(28, "ada")
        }),
        Command::SetFields(SetFields {
            application: "wiki".to_owned(),
            user: None,
            browser: None,
            address: None,
            keys: SetKeyRules {
                quarantine_ms: Some(0),
                has_no_logins: Some(true),
                ..SetKeyRules::default()
            },
        }),
        Command::StoreSession(StoreSession {
            session_id: SessionId([99; 16]),
            token: TokenHash([99; 32]),
            user_id: Some("ada".to_owned()),
            client_id: "blog".to_owned(),
            lifetime: RequestedLifetime::Ms(60_000),
            data: Blob(b"login".as_slice().into()),
            encrypted_key: None,
            condition: PutCondition::Always,
            writer: SessionWriter::ReadsBeforeWrite,
            last_read: 0,
            metadata: WriteMetadata {
                is_provisional: true,
                has_login_flag: true,
                moved_from: Some(MovedLogin {
                    rev: 1,
                    since: 2,
                    is_same_login: true,
                    is_guess: false,
                    closed_at: 4,
                }),
                copy: Some(DatabaseCopy {
                    expires_at: Timestamp(3),
                    empty_value: *b"{ }",
                }),
                ..WriteMetadata::default()
            },
        }),
        Command::NoteClosedKey(ClosedKey {
            application: "blog".to_owned(),
            user_id: Some("ada".to_owned()),
            rev: 7,
            is_deleted: true,
            kind: CloseKind::Unused(5),
        }),
        Command::Configure(Box::new(Configure {
            version: 3,
            settings: None,
            steps: vec![
                Step::Declare(Declare::EndSecret((key.hash, SecretEnd::Replaced))),
                Step::Declare(Declare::EnableApiKey(key.id)),
                Step::Declare(Declare::DisableApiKey(key.id)),
                change_webhook(WebhookChange::Add(NewWebhook {
                    url: "https://crm.example".to_owned(),
                    application: None,
                    secret: SealedSecret {
                        secret_id: [1; 8],
                        nonce: [2; 12],
                        ciphertext: vec![3],
                    },
                    created_by: "root".to_owned(),
                })),
                change_webhook(WebhookChange::Enable),
                change_webhook(WebhookChange::Disable),
            ],
        })),
    ];
    let mut lines = apply_and_encode(&mut state, commands);
    let ends = [
        SecretEnd::Unknown,
        SecretEnd::Expired,
        SecretEnd::Replaced,
        SecretEnd::Rotated,
        SecretEnd::Revoked,
    ];
    assert_covers_all_variants::<SecretEnd>("end of a secret", ends.iter().map(SecretEnd::tag));
    lines.push(golden_line("ends of secrets", &ends));
    let mut suspended = key.into_api_key(27, Timestamp(1_767_261_600_000));
    suspended.is_suspended = true;
    lines.push(golden_line("suspended API key", &suspended));
    assert_golden("level-27.txt", &lines);
}

#[test]
fn level_27_operations_match_golden_bytes() {
    let mut state = populated_state();
    let request = Some(RequestGuard {
        id: [9; 16],
        after: 3,
        started_at: None,
    });
    let limits = SessionLimits {
        idle_timeout_ms: Some(600_000),
        max_age_ms: Some(3_600_000),
    };
    let selection = Selection {
        user_id: None,
        tag: Some("org:42".to_owned()),
        provider: None,
        application: None,
        issued_before: None,
        except_session_id: None,
        reach: Reach::Application("shop".to_owned()),
    };
    let operation = |selection, action, replacement| {
        Command::StartOperation(Box::new(Operation {
            selection,
            action,
            by: "root".to_owned(),
            request,
            replacement,
        }))
    };
    // The rows also pin how a state machine merges claims.
    let change = SessionChange {
        claims: Some(r#"{"a":{"b":null,"z":1.5e300},"old":null,"é":[null,"\n"]}"#.to_owned()),
        limits,
    };
    let others = Selection {
        user_id: Some("ada".to_owned()),
        application: Some("shop".to_owned()),
        issued_before: Some(Timestamp(5)),
        except_session_id: Some(SessionId([27; 16])),
        provider: Some(Subject([4; 16])),
        reach: Reach::UserGroup("shop".to_owned()),
        ..selection.clone()
    };
    let replacement = TokenReplacement {
        token: TokenHash([28; 32]),
        expected: Some(TokenHash([27; 32])),
    };
    let commands = vec![
        Command::RaiseLevel(27),
        Command::Start(Start {
            claims: r#"{"a":{"b":1,"c":2},"old":true}"#.to_owned(),
            tags: vec!["org:42".to_owned()],
            max_age_ms: Some(7_200_000),
            request,
            ..start(27, "ada")
        }),
        operation(selection, Action::Change(change), None),
        operation(
            others,
            Action::Revoke(Some("why".into())),
            Some(replacement),
        ),
        Command::ContinueOperation(7),
        Command::Patch(Patch {
            session_id: SessionId([27; 16]),
            expected_version: 3,
            attributes: None,
            claims: None,
            add_factor: None,
            token: None,
            revoke_old_jwts: true,
            tags: Some(vec!["org:43".to_owned()]),
            limits,
            request,
        }),
    ];
    let mut lines = apply_and_encode(&mut state, commands);
    let overlap = Overlap {
        cluster: ClusterId(0x7f3a_c210),
        index: 7,
        at: Timestamp(5),
        checked_at: Timestamp(6),
        is_change: false,
    };
    lines.extend([
        golden_line("rejection", &Rejection::Superseded(overlap)),
        golden_line("reach", &Reach::All),
        golden_line("scopes", &[ReceiptScope::Tag, ReceiptScope::Provider]),
    ]);
    assert_golden("level-27-operations.txt", &lines);
}

#[test]
fn level_28_matches_golden_bytes() {
    let mut state = populated_state();
    let tags = vec!["org:42".to_owned()];
    let change = Operation {
        selection: Selection {
            tag: Some("org:42".to_owned()),
            ..Selection::all(Reach::All)
        },
        action: Action::Change(SessionChange {
            claims: Some(r#"{"plan":"pro"}"#.to_owned()),
            limits: SessionLimits {
                idle_timeout_ms: Some(600_000),
                max_age_ms: Some(3_600_000),
            },
        }),
        by: "root".to_owned(),
        request: None,
        replacement: None,
    };
    let revoke = |selector| {
        Command::Revoke(Revoke {
            selector,
            reason: None,
            revoked_by: "root".to_owned(),
            request_id: Some([8; 16]),
        })
    };
    let commands = vec![
        Command::RaiseLevel(28),
        Command::StartOperation(Box::new(change)),
        Command::Start(Start {
            tags,
            sessions_per_user_max: Some(1),
            sessions_per_user_tag: Some("org:42".to_owned()),
            data_changes: Some(Box::new(KeyChanges {
                clear: true,
                remove: vec!["nonce".to_owned()],
                set: [("needsCode".to_owned(), "true".to_owned())].into(),
            })),
            request: Some(RequestGuard {
                id: [9; 16],
                after: 3,
                started_at: Some(Timestamp(5)),
            }),
            ..start(28, "ada")
        }),
        revoke(Selector::Application("shop".to_owned())),
        revoke(Selector::IssuedBefore(Timestamp(5))),
    ];
    let mut lines = apply_and_encode(&mut state, commands);
    let overlap = Overlap {
        cluster: ClusterId(0x7f3a_c210),
        index: 7,
        at: Timestamp(5),
        checked_at: Timestamp(6),
        is_change: true,
    };
    let totals = curfew_state::OperationTotals {
        too_large: 1,
        ..Default::default()
    };
    lines.extend([
        golden_line(
            "rejections",
            &[Rejection::Superseded(overlap), Rejection::ClaimsTooLarge],
        ),
        golden_line("totals", &totals),
        golden_line(
            "rebasable transaction",
            &Transaction {
                rebasable: Some(vec![TokenHash([3; 32])]),
                ..Transaction::default()
            },
        ),
    ]);
    let classes = [
        ValueKind::Session,
        ValueKind::GuessedName,
        ValueKind::Unrecognized,
        ValueKind::Data,
    ]
    .map(|kind| KeyMetadata {
        class: ValueClass {
            kind,
            has_missing_tags: kind == ValueKind::Session,
            renames_keys: kind == ValueKind::GuessedName,
        },
        may_be_copied: kind == ValueKind::Session,
        ..KeyMetadata::default()
    });
    let write = WriteMetadata {
        class: classes[3].class,
        ..WriteMetadata::default()
    };
    lines.extend([
        golden_line("classes of values", &classes),
        golden_line("write with a class", &write),
    ]);
    let field = LoginField {
        id: LoginId([6; 16]),
        digest: 7,
        claims: r#"{"role":"admin"}"#.to_owned(),
        attributes: Some(r#"{"user_agent":"curl"}"#.to_owned()),
        factors: vec![Factor {
            method: "pwd".to_owned(),
            at: Timestamp(5),
        }],
        limits: SessionLimits::default(),
    };
    let save = StoreSession {
        session_id: SessionId([0xa7; 16]),
        token: TokenHash([0xa8; 32]),
        user_id: Some("eve".to_owned()),
        client_id: "shop".to_owned(),
        lifetime: RequestedLifetime::Ms(60_000),
        data: Blob([7].into()),
        encrypted_key: None,
        condition: PutCondition::Always,
        writer: SessionWriter::Unknown,
        last_read: 0,
        metadata: WriteMetadata {
            fields_version: state.fields_version("shop"),
            tags: Some(vec!["org:42".to_owned()]),
            details: Some(Box::new(LoginDetails {
                actor: None,
                field: Some(field),
            })),
            ..WriteMetadata::default()
        },
    };
    let demotion = Operation {
        selection: Selection {
            tag: Some("org:42".to_owned()),
            ..Selection::all(Reach::All)
        },
        action: Action::Change(SessionChange {
            claims: Some(r#"{"role":"member"}"#.to_owned()),
            limits: SessionLimits::default(),
        }),
        by: "root".to_owned(),
        request: None,
        replacement: None,
    };
    let commands = vec![
        Command::StoreSession(save),
        Command::StartOperation(Box::new(demotion)),
    ];
    lines.extend(apply_and_encode(&mut state, commands));
    assert!(
        state.rows().any(|(key, _)| key[0] == 45),
        "no login was stored"
    );
    assert_golden("level-28.txt", &lines);
}

/// Level 19 has no test here, because it changes only the directory layout, which
/// `released/level-20` covers.
#[test]
fn newest_level_has_a_sample() {
    assert_eq!(
        codec::NEWEST_LEVEL,
        28,
        "a new level needs its own golden test"
    );
}

#[test]
fn outcomes_match_golden_bytes() {
    let ended_session = Arc::new(session(session_ends().into_iter().next()));
    let rejections = [
        Rejection::SessionNotFound,
        Rejection::SessionEnded(ended_session),
        Rejection::VersionConflict(7),
        Rejection::SessionLimit(5),
        Rejection::Overloaded(StateLimit::Sessions),
        Rejection::CommandTooOld,
        Rejection::WrongPhase,
        Rejection::AboveCap(86_400_000),
        Rejection::AlreadyInUse,
        Rejection::KeyringChanged(3),
        Rejection::NextKeyTooYoung(Timestamp(1_767_261_600_000)),
        Rejection::UnknownSigningKey,
        Rejection::PolicyChanged(2),
        Rejection::UnknownApiKey,
        Rejection::NameTaken,
        Rejection::InFuture(Timestamp(1_767_261_600_000)),
        Rejection::BodyMismatch,
        Rejection::TooManyIdempotentWrites,
        Rejection::ClockNotAhead(Timestamp(1_767_261_600_000)),
        Rejection::UnknownInvitation,
        Rejection::InvitationClosed,
        Rejection::UnknownApplication,
        Rejection::ApplicationExists,
        Rejection::AudienceTaken,
        Rejection::ApplicationHasApiKeys,
        Rejection::ImportExpired(Timestamp(1_767_261_600_000)),
        Rejection::CaChanged,
        Rejection::UnknownProvider,
        Rejection::ProviderExists("id".to_owned()),
        Rejection::LoggedOut,
        Rejection::UnknownWebhook,
        Rejection::WebhookExists,
        Rejection::WebhookSecretMissing,
        Rejection::ApplicationInUse,
        Rejection::SequenceIdClosed,
        Rejection::BadValue(ValueError::NotAnInteger),
        Rejection::BadValue(ValueError::Overflow),
        Rejection::ShareExceeded(StateLimit::Sessions),
        Rejection::SecretReused,
        Rejection::PreviousSecretValid,
        Rejection::EvictionDenied,
        Rejection::BrowserLoggedOut,
        Rejection::BrowserLoggedIn,
    ];
    let replayed = ReplayedWrite {
        index: 7,
        session: Some(Arc::new(session(None))),
        count: Some(3),
        sealed: Some(sealed_secret()),
    };
    let successes = [
        Outcome::Done,
        Outcome::Session(Arc::new(session(None))),
        Outcome::Count(3),
        Outcome::Replayed(replayed),
    ];
    let rebased = Rebased {
        values: vec![ChangedValue {
            token: TokenHash([3; 32]),
            value: Blob([7].into()),
            expires_at: Some(Timestamp(5)),
            ttl_ms: Some(4),
        }],
        failures: vec![(1, Rejection::AlreadyInUse)],
    };
    let outcomes: Vec<Outcome> = successes
        .into_iter()
        .chain(rejections.iter().cloned().map(Outcome::Rejected))
        .chain([Outcome::Rebased(Box::new(rebased))])
        .collect();
    let lines: Vec<_> = outcomes
        .iter()
        .map(|outcome| golden_line(&format!("outcome {}", outcome.tag()), outcome))
        .collect();
    assert_golden("outcomes.txt", &lines);
    assert_covers_all_variants::<Outcome>("outcome", outcomes.iter().map(Outcome::tag));
    let tags = rejections.iter().map(Rejection::tag);
    assert_covers_all_variants::<Rejection>("rejection", tags.chain([53, 54]));
}

#[test]
fn end_causes_and_scopes_match_golden_bytes() {
    let scopes = [
        RevocationScope::Session(SessionScope {
            session_id: SessionId([1; 16]),
            user_id: "ann".to_owned(),
        }),
        RevocationScope::User(UserScope {
            user_id: "ann".to_owned(),
            rev_below: 4711,
            except_session_id: Some(SessionId([3; 16])),
        }),
        RevocationScope::All(AllScope { rev_below: 4711 }),
        RevocationScope::Key(SigningKeyScope {
            kid: "kid-1".to_owned(),
        }),
    ];
    // Newer scopes are compared in the test for their format level.
    let newer_tags = [5, 6];
    let ends = session_ends();
    let lines = ends.iter().map(|end| {
        golden_line(
            &format!("session ended {}", end.cause.tag()),
            &session(Some(end.clone())),
        )
    });
    let scope_lines = scopes
        .iter()
        .map(|scope| golden_line(&format!("scope {}", scope.tag()), scope));
    assert_golden("parts.txt", &lines.chain(scope_lines).collect::<Vec<_>>());
    assert_covers_all_variants::<RevocationScope>(
        "scope",
        scopes.iter().map(RevocationScope::tag).chain(newer_tags),
    );
    assert_covers_all_variants::<EndCause>("cause", ends.iter().map(|end| end.cause.tag()));
}

/// Builds a state with a row of each basic type by applying a short history.
fn populated_state() -> State {
    let mut state = State::default();
    let mut at = Timestamp(1_767_261_600_000);
    let revoke = |selector| {
        Command::Revoke(Revoke {
            selector,
            reason: Some("logout".to_owned()),
            revoked_by: "root".to_owned(),
            request_id: None,
        })
    };
    let retention_ms =
        ActivePolicy::default().retention_ms(at, 300) + 2 * Policy::default().max_staleness_ms;
    let user = UserSelector {
        user_id: "ann".to_owned(),
        except_session_id: Some(SessionId([2; 16])),
    };
    let scenario = [
        (0, Command::Init(init())),
        (1, Command::Start(start(1, "bob"))),
        (1, revoke(Selector::SessionId(SessionId([1; 16])))),
        (
            retention_ms,
            Command::DeleteExpired(DeleteExpired {
                max: SWEEP_ENTRY_MAX,
            }),
        ),
        (1, Command::Start(start(2, "ann"))),
        (1, Command::Start(start(3, "ann"))),
        (
            1,
            Command::Extend(Extend {
                session_id: SessionId([2; 16]),
                ttl_ms: 3_600_000,
            }),
        ),
        (
            1,
            Command::SetPolicy(SetPolicy {
                expected_version: 1,
                policy: Policy {
                    max_staleness_ms: 1_500,
                    leeway_seconds: 2,
                    ..Policy::default()
                },
                next: None,
            }),
        ),
        (
            1,
            Command::RetireNode(RetireNode {
                node_id: 2,
                store_uuid: StoreUuid([9; 16]),
            }),
        ),
        (1, revoke(Selector::User(user))),
    ];
    for (index, (delay_ms, command)) in (1..).zip(scenario) {
        at = at.plus_ms(delay_ms);
        state.apply(
            index,
            at,
            Request {
                id: CommandId([index as u8; 16]),
                created_at: at,
                command,
                idempotency: None,
                sequence_id: None,
            },
        );
    }
    let idempotency = Idempotency {
        application: String::new(),
        scope: [1; 32],
        body: [2; 32],
        sealed: Some(sealed_secret()),
    };
    let index = state.last_applied() + 1;
    let command = Command::Start(start(4, "cid"));
    state.apply(
        index,
        at,
        Request {
            id: CommandId([index as u8; 16]),
            created_at: at,
            command,
            idempotency: Some(idempotency),
            sequence_id: None,
        },
    );
    let command = Command::NoteAccepting(NoteAccepting {
        key_name: "edge".to_owned(),
        accept_seconds: 60,
    });
    state.apply(
        index + 1,
        at,
        Request {
            id: CommandId([index as u8 + 1; 16]),
            created_at: at,
            command,
            idempotency: None,
            sequence_id: None,
        },
    );
    let use_invitation = UseInvitation {
        id: invitation().id,
        store_uuid: StoreUuid([9; 16]),
    };
    let issuer = Command::SetIssuer(SetIssuer {
        expected_version: state.active_policy().version,
        issuer: "https://id.example".to_owned(),
    });
    let typ = Command::SetJwtTyp(SetJwtTyp {
        expected_version: state.active_policy().version + 1,
        typ: JwtTyp::Plain,
    });
    let api_key = ApiKeyId([1; 12]);
    let create = CreateApiKey {
        id: api_key,
        name: "shop-1".to_owned(),
        application: "shop".to_owned(),
        scopes: 5,
        hash: SecretHash([7; 32]),
        expires_at: Some(Timestamp(1_769_853_600_000)),
        created_by: "root".to_owned(),
    };
    let final_commands = [
        Command::CreateInvitation(invitation()),
        Command::UseInvitation(use_invitation),
        issuer,
        typ,
        Command::CreateApiKey(create),
        Command::RotateApiKey(RotateApiKey {
            id: api_key,
            hash: SecretHash([9; 32]),
            overlap_ms: 3_600_000,
        }),
        Command::NoteApiKeys(NoteApiKeys {
            last_used: vec![(api_key, at)],
        }),
    ];
    for (n, command) in (2..).zip(final_commands) {
        state.apply(
            index + n,
            at,
            Request {
                id: CommandId([(index + n) as u8; 16]),
                created_at: at,
                command,
                idempotency: None,
                sequence_id: None,
            },
        );
    }
    state
}

#[test]
fn rows_match_golden_bytes() {
    let mut state = populated_state();
    let line = |(key, value): (Vec<u8>, Vec<u8>)| (format!("row {}", hex(&key)), value);
    let mut lines: Vec<_> = state.rows().map(line).collect();
    lines.push(("digest".to_owned(), state.digest().to_vec()));

    let index = state.last_applied() + 1;
    let at = state.last_applied_at();
    let first = audit_record();
    let command = Command::Audit(vec![
        AuditRecord {
            key_id: None,
            target: None,
            reason: None,
            code: None,
            ..first.clone()
        },
        first,
    ]);
    state.apply(
        index,
        at,
        Request {
            id: CommandId([0xee; 16]),
            created_at: at,
            command,
            idempotency: None,
            sequence_id: None,
        },
    );
    lines.extend(state.rows().filter(|(key, _)| key[0] >= 18).map(line));
    lines.push((
        "digest with an audit log".to_owned(),
        state.digest().to_vec(),
    ));

    let mut kinds: BTreeSet<u8> = state.rows().map(|(key, _)| key[0]).collect();
    let index = index + 1;
    let command = Command::RevokeExposed(revoke_exposed());
    state.apply(
        index,
        at,
        Request {
            id: CommandId([0xef; 16]),
            created_at: at,
            command,
            idempotency: None,
            sequence_id: None,
        },
    );
    lines.extend(state.rows().filter(|(key, _)| key[0] == 20).map(line));
    lines.push(("digest after a theft".to_owned(), state.digest().to_vec()));

    let command = Command::BoundSessionBytes(1_024);
    state.apply(
        index + 1,
        at,
        Request {
            id: CommandId([0xf0; 16]),
            created_at: at,
            command,
            idempotency: None,
            sequence_id: None,
        },
    );
    lines.extend(state.rows().filter(|(key, _)| key[0] >= 21).map(line));

    state.apply(
        index + 2,
        at,
        Request {
            id: CommandId([0xf1; 16]),
            created_at: at,
            command: Command::ShareAuditLog,
            idempotency: None,
            sequence_id: None,
        },
    );
    lines.extend(state.rows().filter(|(key, _)| key[0] >= 22).map(line));

    kinds.extend(state.rows().map(|(key, _)| key[0]));
    assert!(
        kinds.iter().copied().eq(1..=22),
        "a kind of row is missing: {kinds:?}"
    );
    // Tags from 23 up are compared in the test for their format level.
    let is_known = |tag: &u8| {
        !matches!(
            Loader::new().add_row(&[*tag], &[]),
            Err(LoadError::UnknownTag(_))
        )
    };
    assert!(
        (0..=u8::MAX).filter(is_known).eq((1..=42).chain([44, 45])),
        "a new row type needs a golden sample"
    );
    assert_golden("rows.txt", &lines);
}
