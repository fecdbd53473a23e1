//! Golden tests for the on-disk and log formats. If these bytes change, different releases misread
//! each other's log entries, or an upgraded node misreads its own disk.

use curfew_model::codec;
use curfew_model::command::*;
use curfew_model::domain::{StateLimit, *};
use curfew_state::{Loader, State};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};
use std::path::Path;
use std::sync::Arc;

/// Compares `lines` with the golden file, printing the new content on a mismatch.
fn assert_golden(name: &str, lines: &[(String, Vec<u8>)]) {
    let mut text = String::new();
    for (what, bytes) in lines {
        writeln!(text, "{what} = {}", hex(bytes)).expect("a string takes all");
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name);
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        golden == text,
        "{} does not hold any more; the bytes are now:\n{text}",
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
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).expect("hexadecimal digits"))
        .collect()
}

fn line<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    what: &str,
    value: &T,
) -> (String, Vec<u8>) {
    let bytes = codec::encode(value);
    let back: T = codec::decode(&bytes).expect("what was encoded is decoded");
    assert_eq!(&back, value);
    (what.to_owned(), bytes)
}

/// Asserts that the samples cover every variant, by checking that each missing tag, up to one past
/// the highest, is unknown to the decoder.
fn assert_complete<T: DeserializeOwned>(what: &str, tags: impl IntoIterator<Item = u8>) {
    let tags: BTreeSet<u8> = tags.into_iter().collect();
    let last = *tags.last().expect("there are samples");
    for tag in (1..=last + 1).filter(|tag| !tags.contains(tag)) {
        let error = codec::decode::<T>(&[codec::VERSION, tag])
            .err()
            .expect("a tag without a body is no value")
            .to_string();
        assert!(
            error.contains("unknown tag"),
            "the samples lack the {what} {tag}: {error}"
        );
    }
}

fn session(ended: Option<Ending>) -> Session {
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
        own_key: None,
        changed_at: 0,
        actor: None,
        rotation: None,
    }
}

fn endings() -> Vec<Ending> {
    let causes = [
        Cause::Revoked(Revoked {
            by: "root".to_owned(),
            reason: Some("logout".to_owned()),
        }),
        Cause::Expired(Expired { idle: true }),
        Cause::Evicted(Evicted {
            by: SessionId([3; 16]),
        }),
    ];
    causes
        .into_iter()
        .map(|cause| Ending {
            at: Timestamp(1_767_261_700_000),
            index: 4712,
            cause,
        })
        .collect()
}

fn policies() -> Vec<Policy> {
    let limit = |mode| Some(SessionLimit { max: 5, mode });
    let aal2 = Policy::preset(Preset::Aal2);
    vec![
        Policy::default(),
        Policy {
            refresh_by_expired_jwt: RefreshByExpiredJwt::Off(()),
            jwt_alg: Alg::Rs256(()),
            sessions_per_user: limit(LimitMode::EvictOldest(())),
            ..aal2.clone()
        },
        Policy {
            refresh_by_expired_jwt: RefreshByExpiredJwt::On(()),
            jwt_alg: Alg::EdDsa(()),
            sessions_per_user: limit(LimitMode::Refuse(())),
            ..aal2
        },
    ]
}

fn keyring() -> Keyring {
    let states = [
        SigningKeyState::Signing(()),
        SigningKeyState::Next(()),
        SigningKeyState::Verifying(()),
        SigningKeyState::Retired(()),
        SigningKeyState::Withdrawn(()),
        SigningKeyState::Unpublished(()),
    ];
    let key = |state: SigningKeyState| SigningKeyRecord {
        kid: format!("kid-{}", state.tag()),
        alg: Alg::Es256(()),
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

fn sealed() -> SealedSecret {
    SealedSecret {
        secret_id: [5; 8],
        nonce: [6; 12],
        ciphertext: vec![7; 48],
    }
}

fn init() -> Init {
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

fn start(n: u8, user: &str) -> Start {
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
        own_token: false,
        visitor: None,
        earlier: None,
        link: None,
        data: None,
        actor: None,
        rotation: false,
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
        life_ms: 1_800_000,
        by: "root".to_owned(),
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

fn end_stolen() -> RevokeExposed {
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
        api_key_filler: Some(SecretHash([2; 32])),
        given_away: None,
    }
}

fn commands_of_level_16() -> Vec<Command> {
    let put = |lifetime, condition, writer| {
        Command::StoreSession(StoreSession {
            session_id: SessionId([5; 16]),
            token: TokenHash([2; 32]),
            user_id: Some("ann".to_owned()),
            client_id: "shop".to_owned(),
            lifetime,
            data: Blob(b"data".as_slice().into()),
            name: Some(sealed()),
            condition,
            writer,
            read: 4711,
            facts: WriteFacts::default(),
        })
    };
    let remove = |condition| {
        Command::EndStoredSession(EndStoredSession {
            token: TokenHash([2; 32]),
            condition,
            client_id: "shop".to_owned(),
            by: "shop-1".to_owned(),
        })
    };
    vec![
        put(
            AskedLifetime::Any(()),
            PutCondition::Always(()),
            SessionWriter::ReadsOnItsConnection(()),
        ),
        put(
            AskedLifetime::Ms(86_400_000),
            PutCondition::IfAbsent(()),
            SessionWriter::NewKeyIfEmpty(()),
        ),
        put(
            AskedLifetime::Keep(()),
            PutCondition::IfPresent(()),
            SessionWriter::Unknown(()),
        ),
        put(
            AskedLifetime::Any(()),
            PutCondition::Import(()),
            SessionWriter::NewKeyAtLogin(()),
        ),
        remove(RemoveCondition::Always(())),
        remove(RemoveCondition::Version(3)),
        remove(RemoveCondition::Imported(())),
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
            at_once: false,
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
            by: "root".to_owned(),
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
            used: vec![(ApiKeyId([1; 12]), Timestamp(1_767_261_600_000))],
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
            typ: JwtTyp::Plain(()),
        }),
        Command::Audit(vec![audit_record()]),
        Command::SetAuditEntriesMax(SetAuditEntriesMax {
            expected_version: 1,
            max: 5_000,
        }),
        Command::RevokeExposed(end_stolen()),
        Command::BoundSessionBytes(1_024),
        Command::SetSettings(SetSettings {
            policy: SetPolicy {
                expected_version: 1,
                policy: Policy::default(),
                next: None,
            },
            issuer: Some("https://id.example".to_owned()),
            jwt_typ: Some(JwtTyp::Plain(())),
            audit_entries_max: Some(5_000),
            audit_retention_seconds: None,
        }),
        Command::ShareAuditLog(()),
        Command::RaiseLevel(15),
    ];
    commands.extend(commands_of_level_16());
    let revoke = |selector| {
        Command::Revoke(Revoke {
            selector,
            reason: Some("logout".to_owned()),
            by: "root".to_owned(),
        })
    };
    commands.extend(selectors().into_iter().map(revoke));
    commands
}

#[test]
fn every_command_has_its_golden_bytes() {
    let commands = commands();
    let lines: Vec<_> = commands
        .iter()
        .filter(|command| command.tag() < 35)
        .map(|command| line(&format!("command {}", command.tag()), command))
        .collect();
    let request = |idempotency| Request {
        id: CommandId([1; 16]),
        drawn_at: Timestamp(1_767_261_600_000),
        command: Command::FinalizeEndings(FinalizeEndings { max: 7 }),
        idempotency,
        sequence_id: None,
    };
    let keyed = Idempotency {
        scope: [1; 32],
        body: [2; 32],
        sealed: Some(sealed()),
    };
    let requests = [
        line("request", &request(None)),
        line("request, keyed", &request(Some(keyed))),
    ];
    let policies = policies().into_iter().map(|policy| line("policy", &policy));
    assert_golden(
        "commands.txt",
        &lines
            .into_iter()
            .chain(requests)
            .chain(policies)
            .collect::<Vec<_>>(),
    );
    // Newer commands are compared in the test for their format level.
    let all = commands
        .into_iter()
        .chain(commands_of_level_21())
        .chain(commands_of_level_22())
        .chain(commands_of_level_23(0));
    assert_complete::<Command>("command", all.map(|command| command.tag()).chain([42]));
    assert_complete::<Selector>("selector", selectors().iter().map(Selector::tag).chain([7]));
    assert_complete::<SigningKeyState>(
        "key state",
        keyring().keys.iter().map(|key| key.state.tag()),
    );
    assert_complete::<Alg>(
        "algorithm",
        self::policies().iter().map(|it| it.jwt_alg.tag()),
    );
    assert_complete::<RefreshByExpiredJwt>(
        "refresh rule",
        self::policies()
            .iter()
            .map(|it| it.refresh_by_expired_jwt.tag()),
    );
    assert_complete::<LimitMode>(
        "limit mode",
        self::policies()
            .iter()
            .filter_map(|it| it.sessions_per_user)
            .map(|it| it.mode.tag()),
    );
}

/// Covers every record that gained fields in level 15.
#[test]
fn level_15_has_its_golden_bytes() {
    let visitor = Session {
        user_id: None,
        ..session(None)
    };
    let policy = Policy {
        session_data_max_bytes: 1_024,
        ..Policy::default()
    };
    let mut state = eventful();
    state.apply(
        state.last_applied() + 1,
        state.last_at(),
        Request {
            id: CommandId([0xef; 16]),
            drawn_at: state.last_at(),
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
    let old = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/level-15.txt");
    let old = std::fs::read_to_string(old).expect("the golden bytes");
    let old = old
        .lines()
        .find_map(|line| line.strip_prefix("start without a user = "))
        .map(unhex)
        .expect("a start");
    assert_eq!(codec::decode::<Command>(&old).expect("a command"), start);
    let lines = [
        line("command 35", &Command::RaiseLevel(15)),
        ("start without a user".to_owned(), old),
        line("session without a user", &visitor),
        line("policy", &policy),
        ("cluster".to_owned(), cluster),
    ];
    assert_golden("level-15.txt", &lines);
    let levels: Vec<u8> = lines.iter().map(|(_, bytes)| bytes[0]).collect();
    assert_eq!(levels, [codec::VERSION, 15, 15, 15, 15]);
}

/// Level 16 adds sessions that are stored under application-chosen keys.
#[test]
fn level_16_has_its_golden_bytes() {
    let key = |writer, refused_at| StoredSessionKey {
        writer,
        was_read: true,
        refused_at,
        notes: KeyNotes::default(),
    };
    let own_key = Session {
        own_key: Some(key(
            SessionWriter::Unknown(()),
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
        own_token: true,
        visitor: Some(TokenHash([3; 32])),
        data: Some(Blob(b"data".as_slice().into())),
        ..start(1, "")
    };
    let mut state = eventful();
    let (index, at) = (state.last_applied() + 1, state.last_at());
    let commands = commands_of_level_16();
    state.apply(
        index,
        at,
        Request {
            id: CommandId([0xee; 16]),
            drawn_at: at,
            command: commands[0].clone(),
            idempotency: None,
            sequence_id: None,
        },
    );
    let data = state.rows().find(|(key, _)| key[0] == 23);
    let (_, data) = data.expect("the row of the data");
    let samples = commands
        .iter()
        .map(|command| line(&format!("command {}", command.tag()), command));
    let lines: Vec<_> = samples
        .chain([
            line("start", &Command::Start(start)),
            line("session", &own_key),
            line("policy", &policy),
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
fn level_17_has_its_golden_bytes() {
    let changed = Session {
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
        at_once: true,
    };
    let scope = RevocationScope::Change(ChangeScope {
        session_id: SessionId([1; 16]),
        user_id: "ann".to_owned(),
    });
    let lines = [
        line("session", &changed),
        line("patch", &Command::Patch(patch)),
        line("scope", &scope),
    ];
    assert_golden("level-17.txt", &lines);
    assert!(lines.iter().all(|(_, bytes)| bytes[0] == 17));
}

/// Level 18 adds impersonation.
#[test]
fn level_18_has_its_golden_bytes() {
    let (session_id, reason) = (SessionId([3; 16]), "ticket 4711".to_owned());
    let actor = Actor {
        rev: 4700,
        session_id,
        user_id: "support-1".to_owned(),
        reason: reason.clone(),
    };
    let acting = Session {
        actor: Some(actor),
        ..session(None)
    };
    let start = Start {
        actor: Some(StartActor { session_id, reason }),
        ..start(1, "user-123")
    };
    let lines = [
        line("session", &acting),
        line("start", &Command::Start(start)),
    ];
    assert_golden("level-18.txt", &lines);
    assert!(lines.iter().all(|(_, bytes)| bytes[0] == 18));
}

/// Level 20 adds receipts.
#[test]
fn level_20_has_its_golden_bytes() {
    let text = |text: &str| Some(text.to_owned());
    let mut state = eventful();
    let (index, at) = (state.last_applied() + 1, state.last_at());
    let receipt = Receipt {
        cluster: ClusterId(0x7f3a_c210),
        index: 3,
        first_index: 2,
        at: Timestamp(1_767_261_600_000),
        node_id: 1,
        is_of_admin: true,
        revoked: Revoked {
            by: "root".to_owned(),
            reason: text("stolen"),
        },
        sessions: 4,
        scope: ReceiptScope::Session(()),
        user_id: text("ann"),
        application: text("shop"),
        device: Some(ReceiptDevice {
            session_id: SessionId([1; 16]),
            name: text("Laptop"),
            browser: text("Chrome"),
            system: text("macOS"),
            ip_address: text("192.0.2.7"),
            place: None,
        }),
        elapsed_ms: 13,
        confirmed: "{}".to_owned(),
        nodes: "[]".to_owned(),
    };
    let scopes = [
        ReceiptScope::Session(()),
        ReceiptScope::User(()),
        ReceiptScope::All(()),
        ReceiptScope::Application(()),
    ];
    let command = Command::KeepReceipt(Box::new(receipt));
    let mut lines = vec![line("command 42", &command)];
    lines.extend(
        scopes
            .iter()
            .map(|scope| line(&format!("scope {}", scope.tag()), scope)),
    );
    state.apply(
        index,
        at,
        Request {
            id: CommandId([0xee; 16]),
            drawn_at: at,
            command,
            idempotency: None,
            sequence_id: None,
        },
    );
    let rows = state.rows().filter(|(key, _)| key[0] == 24);
    lines.extend(rows.map(|(key, value)| (format!("row {}", hex(&key)), value)));
    assert_golden("level-20.txt", &lines);
    assert!(lines.iter().all(|(_, bytes)| bytes[0] == 20));
    assert_complete::<ReceiptScope>("scope", scopes.iter().map(ReceiptScope::tag));
}

fn commands_of_level_21() -> Vec<Command> {
    let reseal = |kind: &EncryptedKind| {
        let value = Resealed {
            place: 7,
            old_nonce: [1; 12],
            sealed: sealed(),
        };
        Command::Reseal(Reseal {
            kind: *kind,
            values: vec![value],
        })
    };
    let theft = Command::RevokeExposed(RevokeExposed {
        keep_sessions: true,
        given_away: Some(GivenAway {
            rev_below: 2,
            listed: vec![5, 3],
            counts: GivenAwayCounts {
                session_keys: 4,
                shown_tokens: 3,
            },
        }),
        ..end_stolen()
    });
    let reseals = EncryptedKind::ALL[..5].iter().map(reseal);
    let mut commands: Vec<_> = reseals
        .chain([theft])
        .chain(commands_of_applications())
        .chain(commands_of_stores())
        .chain([Command::Start(Start {
            earlier: Some(curfew_model::command::EarlierLogin {
                token: TokenHash([3; 32]),
                is_of_any_application: true,
            }),
            ..start(1, "user-123")
        })])
        .chain(commands_of_cas())
        .collect();
    let index = eventful().last_applied() + commands.len() as u64 + 3;
    commands.extend(commands_of_providers(index));
    commands
}

/// `index` is the log index of the second command.
fn commands_of_providers(index: u64) -> Vec<Command> {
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
        webhook(WebhookChange::Remove(())),
        webhook(WebhookChange::Add(NewWebhook {
            url: text("https://crm.test/"),
            application: None,
            secret: sealed(),
            by: text("root"),
        })),
        webhook(WebhookChange::Rotate(sealed())),
        webhook(WebhookChange::Resume(())),
        login(0xa1, "kept"),
        login(0xa2, "ended"),
        Command::LogOut(ProviderLogout {
            provider: index,
            subjects: provider.logged_out(Some("ada"), Some("ended")),
            issued_at: Timestamp(2_000),
            unlinked: Some(UnlinkedSessions {
                application: text("shop"),
                user_id: text("ada"),
                started_by: Timestamp(3_000),
            }),
            reason: text("logout"),
            sid: None,
            is_signal: false,
        }),
        Command::ContinueLogout(()),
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

fn commands_of_cas() -> Vec<Command> {
    use curfew_model::domain::{Ca, CaChange, OtherCa};
    let secret_id = end_stolen()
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
            ..sealed()
        },
        first_secret_id: [3; 8],
    };
    let add = |signer, n| {
        let next = OtherCa {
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
    assert_complete::<CaChange>("change of the CA", changes.iter().map(CaChange::tag));
    changes.map(Command::ChangeCa).into()
}

fn commands_of_applications() -> Vec<Command> {
    let (token, client_id) = (TokenHash([0x21; 32]), || "forum".to_owned());
    let add = AddApplication {
        api_key: CreateApiKey {
            id: ApiKeyId([0x21; 12]),
            name: client_id(),
            application: client_id(),
            scopes: 15,
            hash: SecretHash([0x21; 32]),
            expires_at: None,
            by: "root".to_owned(),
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
            lifetime: AskedLifetime::Ms(60_000),
            data: Blob([1, 2].into()),
            name: None,
            condition: PutCondition::Always(()),
            writer: SessionWriter::Unknown(()),
            read: 0,
            facts: WriteFacts::default(),
        })
    };
    let end = StoredWrite::End(EndStoredSession {
        token,
        condition: RemoveCondition::Always(()),
        client_id: client_id(),
        by: client_id(),
    });
    let renew = StoredWrite::Renew(RenewStoredSession {
        rev: 1,
        ttl_ms: None,
    });
    let transaction = |read, writes| Command::Transaction(Transaction { read, writes });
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

fn commands_of_stores() -> Vec<Command> {
    let application = || "forum".to_owned();
    let moved = StoreSession {
        session_id: SessionId([0x23; 16]),
        token: TokenHash([0x23; 32]),
        user_id: Some("9".to_owned()),
        client_id: application(),
        lifetime: AskedLifetime::Ms(u64::MAX),
        data: Blob([3].into()),
        name: None,
        condition: PutCondition::Moved(()),
        writer: SessionWriter::Unknown(()),
        read: 0,
        facts: WriteFacts {
            link: None,
            database: 2,
            is_unreadable: true,
            fields_version: 0,
            read_after: 1,
            reread: 2,
            has_new_key_at_login: true,
            device: Some(r#"{"user_agent":"curl"}"#.to_owned()),
            origin: Some(ImportOrigin {
                source: 5,
                expires_at: Some(Timestamp(6)),
            }),
            is_remembered: false,
            value_digest: None,
        },
    };
    let session = RereadSession {
        link: None,
        rev: 7,
        versions: (1, 2),
        user_id: Some("9".to_owned()),
        is_unreadable: false,
        attributes: "{}".to_owned(),
    };
    vec![
        Command::StoreSession(moved),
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
            anew: true,
        }),
        Command::Exclude(Exclude {
            applications: vec![application()],
            subjects: vec![
                Excluded::User("6".to_owned()),
                Excluded::Key(TokenHash([6; 32])),
                Excluded::All(()),
            ],
            before: Some(Timestamp(4)),
        }),
    ]
}

#[test]
fn level_21_has_its_golden_bytes() {
    let commands = commands_of_level_21();
    let mut lines: Vec<_> = commands
        .iter()
        .map(|command| line(&format!("command {}", command.tag()), command))
        .collect();
    let mut state = eventful();
    for (id, command) in (0xc0..).zip([Command::RaiseLevel(21)].into_iter().chain(commands)) {
        let (index, at) = (state.last_applied() + 1, state.last_at());
        let request = Request {
            id: CommandId([id; 16]),
            drawn_at: at,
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
    let has_level = |(what, bytes): &(String, Vec<u8>)| {
        bytes[0] == 21 || ("row 19".."row 23").contains(&what.as_str())
    };
    assert!(lines.iter().all(has_level));
}

/// Level 22 adds sequence IDs to requests, and a row for each proposer.
#[test]
fn level_22_has_its_golden_bytes() {
    let mut state = eventful();
    let request = Request {
        id: CommandId([0xd0; 16]),
        drawn_at: state.last_at(),
        command: Command::Note(1),
        idempotency: None,
        sequence_id: Some(WriteSequenceId {
            proposer: 7,
            number: 5,
            oldest_open: 3,
        }),
    };
    let mut lines = vec![line("request", &request)];
    let applied = state.apply(state.last_applied() + 1, state.last_at(), request);
    let rows = applied
        .rows
        .into_iter()
        .filter_map(|row| Some((row.key, row.value?)));
    lines.extend(rows.map(|(key, value)| (format!("row {}", hex(&key)), value.to_vec())));
    let mut commands = commands_of_level_22();
    let index = state.last_applied() + commands.len() as u64 + 2;
    commands.extend(commands_of_watched_providers(index));
    lines.extend(applied_lines(&mut state, commands));
    assert_golden("level-22.txt", &lines);
}

/// Applies commands, and returns the bytes of each request and of the rows that it writes.
fn applied_lines(state: &mut State, commands: Vec<Command>) -> Vec<(String, Vec<u8>)> {
    let mut lines = Vec::new();
    for (number, command) in (0xd1..).zip(commands) {
        let request = Request {
            id: CommandId([number; 16]),
            drawn_at: state.last_at(),
            command,
            idempotency: None,
            sequence_id: None,
        };
        lines.push(line(request.command.variant(), &request));
        let applied = state.apply(state.last_applied() + 1, state.last_at(), request);
        let rows = applied
            .rows
            .into_iter()
            .filter_map(|row| Some((row.key, row.value?)));
        lines.extend(rows.map(|(key, value)| (format!("row {}", hex(&key)), value.to_vec())));
    }
    lines
}

fn commands_of_level_22() -> Vec<Command> {
    let (application, token) = (|| "shop".to_owned(), TokenHash([0xe1; 32]));
    let write = |change| PlainWrite {
        application: application(),
        fields_version: 0,
        token,
        name: Some(SealedSecret {
            secret_id: [1; 8],
            nonce: [2; 12],
            ciphertext: vec![3; 20],
        }),
        database: 1,
        change,
    };
    let value = || Blob(b"41".as_slice().into());
    let changes = [
        PlainChange::Import((
            value(),
            ImportOrigin {
                source: 9,
                expires_at: None,
            },
        )),
        PlainChange::DeleteImported(()),
        PlainChange::Delete(()),
        PlainChange::Set(SetPlain {
            value: value(),
            lifetime: AskedLifetime::Ms(9_000),
            must_exist: Some(false),
        }),
        PlainChange::Add(AddToCounter {
            amount: -2,
            first_ttl_ms: Some(5),
            restarts: false,
        }),
    ];
    assert_complete::<PlainChange>(
        "plain change",
        changes.iter().map(PlainChange::tag).chain([3, 7]),
    );
    let mut commands = changes.map(|it| Command::WritePlain(write(it))).to_vec();
    commands.push(Command::Transaction(Transaction {
        read: Vec::new(),
        writes: vec![StoredWrite::Plain(write(PlainChange::Expire(None)))],
    }));
    commands.push(Command::SetFields(SetFields {
        application: application(),
        user: None,
        browser: None,
        address: None,
        keys: SetKeyRules {
            plain: Some(PlainKeys {
                patterns: vec!["a*".to_owned()],
                exceptions: vec!["ab*".to_owned()],
            }),
            ends_logins: true,
            plain_quota_bytes: Some(4_096),
            new_key_at_login: Some(true),
            quarantine_ms: None,
        },
    }));
    let moved = MovedValue {
        token,
        session_id: SessionId([0xe2; 16]),
        user_id: Some("ann".to_owned()),
        is_unreadable: false,
    };
    let steps = [
        MoveStep::ToPlain(vec![3]),
        MoveStep::ToSession(moved),
        MoveStep::Done(()),
    ];
    commands.extend(steps.map(|step| {
        Command::MoveKeys(MoveKeys {
            application: application(),
            fields_version: 7,
            step,
        })
    }));
    commands.push(Command::Reseal(Reseal {
        kind: EncryptedKind::PlainKey(()),
        values: Vec::new(),
    }));
    commands
}

/// `index` is the log index of the second command.
fn commands_of_watched_providers(index: u64) -> Vec<Command> {
    use curfew_model::command::{ChangeWebhook, WebhookChange};
    use curfew_model::domain::{StreamStatus, Subject, WebhookHeaders};
    let mut commands = commands_of_providers(index);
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
                (logout.sid, logout.is_signal) = (Some(Subject([5; 16])), true)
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
        values: Some(sealed()),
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
fn level_23_has_its_golden_bytes() {
    let lines = [("restored", false), ("drill", true)].map(|(name, is_drill)| {
        let mut state = eventful();
        let mut new =
            crate::archive::new_cluster(state.last_at(), curfew_state::OldSessions::Resurrect);
        new.is_drill = is_drill;
        state.restore(new).expect("a formed cluster");
        (
            name.to_owned(),
            state.rows().next().expect("the cluster's row").1,
        )
    });
    assert_golden("level-23.txt", &lines);
}

/// `index` is the log index of the first command.
fn commands_of_level_23(index: u64) -> Vec<Command> {
    use curfew_model::command::{HashUpdate, Refresh};
    use curfew_model::domain::HashedRefreshToken;
    let (application, blob) = (|| "shop".to_owned(), |byte| Blob([byte].into()));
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
            by: application(),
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
                lifetime: AskedLifetime::Ms(60_000),
                data: blob(id),
                name: None,
                condition: PutCondition::Always(()),
                writer: SessionWriter::Unknown(()),
                read: 0,
                facts: WriteFacts {
                    fields_version: index + 1,
                    value_digest: (!has_user).then_some(9),
                    is_remembered: has_user,
                    ..WriteFacts::default()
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
    assert_complete::<HashUpdate>("hash update", updates.iter().map(HashUpdate::tag));
    let restart = PlainChange::Add(AddToCounter {
        amount: 1,
        first_ttl_ms: Some(5),
        restarts: true,
    });
    commands.extend(
        updates
            .map(PlainChange::UpdateHash)
            .into_iter()
            .chain([restart])
            .map(|change| {
                Command::WritePlain(PlainWrite {
                    application: application(),
                    fields_version: index + 1,
                    token: TokenHash([0xf6; 32]),
                    name: Some(sealed()),
                    database: 0,
                    change,
                })
            }),
    );
    commands.extend(commands_of_providers(index + commands.len() as u64 + 1));
    for command in &mut commands {
        if let Command::AddProvider(provider) = command {
            provider.max_session_lifetime_ms = Some(60_000);
        }
    }
    commands
}

#[test]
fn commands_of_level_23_have_their_golden_bytes() {
    let mut state = eventful();
    let commands = commands_of_level_23(state.last_applied() + 1);
    assert_golden(
        "level-23-commands.txt",
        &applied_lines(&mut state, commands),
    );
}

#[test]
fn commands_of_level_24_have_their_golden_bytes() {
    let lines = applied_lines(&mut eventful(), vec![Command::RaiseLevel(24)]);
    assert_golden("level-24-commands.txt", &lines);
}

/// Level 19 has no test here, because it changes only the directory layout, which
/// `released/format-4` covers.
#[test]
fn newest_level_has_a_sample() {
    assert_eq!(
        codec::NEWEST_LEVEL,
        24,
        "a new level needs a test with samples of its own"
    );
}

#[test]
fn every_outcome_has_its_golden_bytes() {
    let ended = Arc::new(session(endings().into_iter().next()));
    let refusals = [
        Refusal::SessionNotFound(()),
        Refusal::SessionEnded(ended),
        Refusal::VersionConflict(7),
        Refusal::SessionLimit(5),
        Refusal::Overloaded(StateLimit::Sessions),
        Refusal::CommandTooOld(()),
        Refusal::WrongPhase(()),
        Refusal::AboveCap(86_400_000),
        Refusal::Taken(()),
        Refusal::KeyringChanged(3),
        Refusal::NextKeyTooYoung(Timestamp(1_767_261_600_000)),
        Refusal::UnknownSigningKey(()),
        Refusal::PolicyChanged(2),
        Refusal::UnknownApiKey(()),
        Refusal::NameTaken(()),
        Refusal::InFuture(Timestamp(1_767_261_600_000)),
        Refusal::OtherBody(()),
        Refusal::TooManyIdempotentWrites(()),
        Refusal::ClockIsSound(Timestamp(1_767_261_600_000)),
        Refusal::UnknownInvitation(()),
        Refusal::InvitationClosed(()),
        Refusal::UnknownApplication(()),
        Refusal::ApplicationExists(()),
        Refusal::AudienceTaken(()),
        Refusal::ApplicationHasApiKeys(()),
        Refusal::ImportForgotten(Timestamp(1_767_261_600_000)),
        Refusal::CaChanged(()),
        Refusal::UnknownProvider(()),
        Refusal::ProviderExists("id".to_owned()),
        Refusal::LoggedOut(()),
        Refusal::UnknownWebhook(()),
        Refusal::WebhookExists(()),
        Refusal::WebhookLacksSecret(()),
        Refusal::ApplicationInUse(()),
        Refusal::SequenceIdClosed(()),
        Refusal::BadValue(ValueFault::NoInteger(())),
        Refusal::BadValue(ValueFault::Overflow(())),
    ];
    let replayed = Replayed {
        index: 7,
        session: Some(Arc::new(session(None))),
        count: Some(3),
        sealed: Some(sealed()),
    };
    let done = [
        Outcome::Done(()),
        Outcome::Session(Arc::new(session(None))),
        Outcome::Count(3),
        Outcome::Replayed(replayed),
    ];
    let outcomes: Vec<Outcome> = done
        .into_iter()
        .chain(refusals.iter().cloned().map(Outcome::Refused))
        .collect();
    let lines: Vec<_> = outcomes
        .iter()
        .map(|outcome| line(&format!("outcome {}", outcome.tag()), outcome))
        .collect();
    assert_golden("outcomes.txt", &lines);
    assert_complete::<Outcome>("outcome", outcomes.iter().map(Outcome::tag));
    assert_complete::<Refusal>("refusal", refusals.iter().map(Refusal::tag));
}

#[test]
fn parts_of_rows_have_their_golden_bytes() {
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
    let later = [5];
    let endings = endings();
    let lines = endings.iter().map(|ending| {
        line(
            &format!("session ended {}", ending.cause.tag()),
            &session(Some(ending.clone())),
        )
    });
    let scopes_lines = scopes
        .iter()
        .map(|scope| line(&format!("scope {}", scope.tag()), scope));
    assert_golden("parts.txt", &lines.chain(scopes_lines).collect::<Vec<_>>());
    assert_complete::<RevocationScope>(
        "scope",
        scopes.iter().map(RevocationScope::tag).chain(later),
    );
    assert_complete::<Cause>("cause", endings.iter().map(|ending| ending.cause.tag()));
}

/// Builds a state with a row of each basic type by applying a short history.
fn eventful() -> State {
    let mut state = State::default();
    let mut at = Timestamp(1_767_261_600_000);
    let revoke = |selector| {
        Command::Revoke(Revoke {
            selector,
            reason: Some("logout".to_owned()),
            by: "root".to_owned(),
        })
    };
    let retained =
        PolicyInForce::default().retention_ms(at, 300) + 2 * Policy::default().max_staleness_ms;
    let user = UserSelector {
        user_id: "ann".to_owned(),
        except_session_id: Some(SessionId([2; 16])),
    };
    let scenario = [
        (0, Command::Init(init())),
        (1, Command::Start(start(1, "bob"))),
        (1, revoke(Selector::SessionId(SessionId([1; 16])))),
        (
            retained,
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
    for (index, (later_ms, command)) in (1..).zip(scenario) {
        at = at.plus_ms(later_ms);
        state.apply(
            index,
            at,
            Request {
                id: CommandId([index as u8; 16]),
                drawn_at: at,
                command,
                idempotency: None,
                sequence_id: None,
            },
        );
    }
    let keyed = Idempotency {
        scope: [1; 32],
        body: [2; 32],
        sealed: Some(sealed()),
    };
    let index = state.last_applied() + 1;
    let command = Command::Start(start(4, "cid"));
    state.apply(
        index,
        at,
        Request {
            id: CommandId([index as u8; 16]),
            drawn_at: at,
            command,
            idempotency: Some(keyed),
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
            drawn_at: at,
            command,
            idempotency: None,
            sequence_id: None,
        },
    );
    let used = UseInvitation {
        id: invitation().id,
        store_uuid: StoreUuid([9; 16]),
    };
    let issuer = Command::SetIssuer(SetIssuer {
        expected_version: state.policy_in_force().version,
        issuer: "https://id.example".to_owned(),
    });
    let typ = Command::SetJwtTyp(SetJwtTyp {
        expected_version: state.policy_in_force().version + 1,
        typ: JwtTyp::Plain(()),
    });
    let api_key = ApiKeyId([1; 12]);
    let create = CreateApiKey {
        id: api_key,
        name: "shop-1".to_owned(),
        application: "shop".to_owned(),
        scopes: 5,
        hash: SecretHash([7; 32]),
        expires_at: Some(Timestamp(1_769_853_600_000)),
        by: "root".to_owned(),
    };
    let last = [
        Command::CreateInvitation(invitation()),
        Command::UseInvitation(used),
        issuer,
        typ,
        Command::CreateApiKey(create),
        Command::RotateApiKey(RotateApiKey {
            id: api_key,
            hash: SecretHash([9; 32]),
            overlap_ms: 3_600_000,
        }),
        Command::NoteApiKeys(NoteApiKeys {
            used: vec![(api_key, at)],
        }),
    ];
    for (n, command) in (2..).zip(last) {
        state.apply(
            index + n,
            at,
            Request {
                id: CommandId([(index + n) as u8; 16]),
                drawn_at: at,
                command,
                idempotency: None,
                sequence_id: None,
            },
        );
    }
    state
}

#[test]
fn rows_have_their_golden_bytes() {
    let mut state = eventful();
    let line = |(key, value): (Vec<u8>, Vec<u8>)| (format!("row {}", hex(&key)), value);
    let mut lines: Vec<_> = state.rows().map(line).collect();
    lines.push(("digest".to_owned(), state.digest().to_vec()));

    let (index, at, first) = (state.last_applied() + 1, state.last_at(), audit_record());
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
            drawn_at: at,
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
    let (index, command) = (index + 1, Command::RevokeExposed(end_stolen()));
    state.apply(
        index,
        at,
        Request {
            id: CommandId([0xef; 16]),
            drawn_at: at,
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
            drawn_at: at,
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
            drawn_at: at,
            command: Command::ShareAuditLog(()),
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
    assert!(
        Loader::new().row(&[23], &[]).is_err(),
        "there is a kind of row that this test does not know"
    );
    assert_golden("rows.txt", &lines);
}
