//! Runs commands against a scripted HTTP server, and checks requests, output and exit codes.

use super::terminal::console::Input;
use super::*;
use curfew_backup::{BackupHeader, BackupKey, Protection};
use curfew_model::domain::{ClusterId, InvitationId, Timestamp};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::thread::JoinHandle;

const SESSION_ID: &str = "ses_AQEBAQEBAQEBAQEBAQEBAQ";
const AT: &str = "2026-01-01T10:00:00.000Z";

fn with(mut object: Value, members: Value) -> Value {
    let members: serde_json::Map<_, _> = serde_json::from_value(members).unwrap();
    object.as_object_mut().unwrap().extend(members);
    object
}

fn session(members: Value) -> Value {
    let active = json!({"session_id": SESSION_ID, "user_id": "u", "status": "active", "started_at": AT, "last_seen_at": AT, "expires_at": AT,
        "idle_expires_at": null, "attributes": {}, "factors": [], "claims": {}, "audience": ["curfew"], "version": 1});
    with(active, members)
}

/// A request that the server received.
#[derive(Debug)]
struct ReceivedRequest {
    line: String,
    headers: Vec<String>,
    text: String,
    body: Value,
}

impl ReceivedRequest {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find_map(|header| {
            let (key, value) = header.split_once(": ")?;
            key.eq_ignore_ascii_case(name).then_some(value)
        })
    }
}

/// Serves one response per connection. Joining the thread returns the received requests.
fn server(answers: Vec<String>) -> (String, JoinHandle<Vec<ReceivedRequest>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let played = std::thread::spawn(move || {
        answers
            .into_iter()
            .map(|answer| {
                let (stream, _) = listener.accept().unwrap();
                let seen = read_request(&stream);
                (&stream).write_all(answer.as_bytes()).unwrap();
                seen
            })
            .collect()
    });
    (url, played)
}

fn read_request(stream: &TcpStream) -> ReceivedRequest {
    let mut reader = BufReader::new(stream);
    let mut head = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        match line.trim_end() {
            "" => break,
            line => head.push(line.to_owned()),
        }
    }
    let mut seen = ReceivedRequest {
        line: head.remove(0),
        headers: head,
        text: String::new(),
        body: Value::Null,
    };
    if let Some(length) = seen
        .header("content-length")
        .map(|length| length.parse().unwrap())
    {
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        seen.body = serde_json::from_slice(&body).unwrap();
        seen.text = String::from_utf8(body).unwrap();
    }
    seen
}

fn answer(status: u16, body: &Value) -> String {
    let body = body.to_string();
    format!(
        "HTTP/1.1 {status} X\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn stream(frames: &str) -> String {
    format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n{frames}"
    )
}

#[derive(Debug)]
struct Ran {
    code: u8,
    out: String,
    err: String,
}

/// Simulates a user typing at a terminal.
struct Typed<'a>(&'a [u8]);

impl Read for Typed<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into)
    }
}

impl Input for Typed<'_> {
    fn is_interactive(&self) -> bool {
        true
    }
}

fn curfew_with(args: &[&str], input: &str, serve: impl FnOnce(Config) -> ExitCode) -> Ran {
    curfew_from(args, &mut input.as_bytes(), serve)
}

fn curfew_from(
    args: &[&str],
    input: &mut dyn Input,
    serve: impl FnOnce(Config) -> ExitCode,
) -> Ran {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args = std::iter::once("curfew")
        .chain(args.iter().copied())
        .map(OsString::from);
    let ended = run_on(
        &mut Console {
            out: &mut out,
            err: &mut err,
            input,
            is_terminal: false,
        },
        args,
        |config, _| serve(config),
    );
    let code = (0..=u8::MAX)
        .find(|code| format!("{:?}", ExitCode::from(*code)) == format!("{ended:?}"))
        .unwrap();
    Ran {
        code,
        out: String::from_utf8(out).unwrap(),
        err: String::from_utf8(err).unwrap(),
    }
}

fn curfew(args: &[&str]) -> Ran {
    curfew_with(args, "", |_| panic!("nothing was to be served"))
}

/// A temporary directory with an API key file.
struct KeyFileDir {
    dir: tempfile::TempDir,
}

impl KeyFileDir {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("key"), "the-api-key\n").unwrap();
        Self { dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn run(&self, url: &str, args: &[&str], input: &str) -> Ran {
        self.run_from(url, args, &mut input.as_bytes())
    }

    fn run_from(&self, url: &str, args: &[&str], input: &mut dyn Input) -> Ran {
        let key = self.path("key");
        let flags = [
            "--url",
            url,
            "--admin-url",
            url,
            "--key-file",
            key.to_str().unwrap(),
        ];
        curfew_from(&[args, &flags].concat(), input, |_| {
            panic!("nothing was to be served")
        })
    }
}

#[test]
fn without_a_subcommand_curfew_serves() {
    for args in [&["--data-dir", "/x"][..], &["serve", "--data-dir", "/x"]] {
        let mut served = None;
        let ran = curfew_with(args, "", |config| {
            served = Some(config.node.data_dir);
            ExitCode::from(7)
        });
        assert_eq!(
            (ran.code, served),
            (7, Some(PathBuf::from("/x"))),
            "{args:?}"
        );
    }
}

#[test]
fn wrong_usage_exits_with_2_and_a_reason() {
    let keyed = KeyFileDir::new();
    let missing = keyed.path("missing.toml").display().to_string();
    for (args, needle) in [
        (&["--config", &missing][..], "missing.toml): cannot be read"),
        (
            &["config", "check", "--config", &missing],
            "missing.toml): cannot be read",
        ),
        (
            &["--data-dir", "x", "cluster", "status"],
            "after the subcommand",
        ),
        (&["session", "revoke"], "required"),
        (
            &["session", "revoke", "ses_x", "--user", "u"],
            "cannot be used with",
        ),
        (
            &["session", "authenticate", "--token", "cft_x"],
            "unexpected argument",
        ),
        (&["session", "list", "u", "--limit", "1001"], "1..=1000"),
        (
            &[
                "session",
                "start",
                "u",
                "--claims",
                "[]",
                "--key-file",
                keyed.path("key").to_str().unwrap(),
            ],
            "--claims is not a JSON object",
        ),
        (
            &["cluster", "status", "--key-file", &missing],
            "missing.toml",
        ),
        (
            &["cluster", "status", "--admin-url", "ftp://x"],
            "is not an address",
        ),
        (
            &["revocations", "follow", "--after", "here"],
            "a position must be a cluster ID, a dot",
        ),
        (&["nonsense"], "nonsense"),
    ] {
        let ran = curfew(args);
        assert_eq!(ran.code, 2, "{args:?}: {ran:?}");
        assert!(
            ran.err.contains(needle) && ran.out.is_empty(),
            "{args:?}: {ran:?} lacks {needle:?}"
        );
    }
}

#[test]
fn help_goes_to_standard_output() {
    let ran = curfew(&["--help"]);
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
    assert!(ran.out.contains("Exit codes"), "{ran:?}");
}

#[test]
fn version_command_matches_the_flag() {
    let ran = curfew(&["version"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(ran.out, format!("curfew {}\n", curfew_server::VERSION));
    assert_eq!(ran.out, curfew(&["--version"]).out);
}

#[test]
fn health_is_good_only_if_node_is_ready() {
    for (status, body, code, expected) in [
        (
            200,
            json!({"status": "ready", "failing": []}),
            0,
            "the node is ready\n",
        ),
        (
            503,
            json!({"status": "not_ready", "failing": ["formed", "fresh"]}),
            1,
            "the node is not ready: formed, fresh",
        ),
        (
            404,
            json!({"title": "Not Found", "code": "no_route"}),
            1,
            "Not Found (no_route)",
        ),
        (204, json!({}), 1, "but not like a Curfew node"),
    ] {
        let (url, played) = server(vec![answer(status, &body)]);
        let ran = curfew(&["health", "--admin-url", &url]);
        assert!(
            ran.code == code && [ran.out.as_str(), &ran.err].concat().contains(expected),
            "{status}: {ran:?}"
        );
        let seen = played.join().unwrap();
        assert!(
            seen[0].line.starts_with("GET /readyz?verbose ")
                && seen[0].header("authorization").is_none(),
            "{seen:?}"
        );
    }
    let closed = format!("http://{}", test_support::free_address());
    let ran = curfew(&["health", "--admin-url", &closed]);
    assert!(
        ran.code == 1 && ran.err.contains("cannot be reached"),
        "{ran:?}"
    );
}

#[test]
fn config_check_starts_nothing() {
    let keyed = KeyFileDir::new();
    let data_dir = keyed.path("data");
    let ran = curfew(&["config", "check", "--data-dir", data_dir.to_str().unwrap()]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(
        ran.out.contains("a single-node cluster") && ran.out.contains("127.0.0.1:7400"),
        "{ran:?}"
    );
    assert!(!data_dir.exists());
    let file = keyed.path("curfew.toml");
    std::fs::write(
        &file,
        format!("[backup]\ndirectory = {:?}", keyed.path("missing")),
    )
    .unwrap();
    let ran = curfew(&[
        "config",
        "check",
        "--config",
        file.to_str().unwrap(),
        "--data-dir",
        data_dir.to_str().unwrap(),
    ]);
    assert!(
        ran.code == 0 && ran.err.contains("no scheduled backups: backup.directory, "),
        "{ran:?}"
    );
    let json = curfew(&["config", "check", "--json"]);
    let mut used = Config::default();
    used.peer.listen = Some(used.peer_listen());
    assert_eq!(serde_json::from_str::<Config>(&json.out).unwrap(), used);
    assert!(json.out.contains("127.0.0.1:7402"), "{json:?}");
}

#[test]
fn invitation_comes_from_file_or_standard_input() {
    let keyed = KeyFileDir::new();
    let code = curfew_consensus::raft::InvitationCode {
        cluster: ClusterId(7),
        id: InvitationId([1; 12]),
        secret: [2; 32],
        addresses: vec!["10.0.0.1:7402".to_owned()],
    };
    let (data_dir, file) = (keyed.path("data"), keyed.path("invitation"));
    std::fs::write(&file, format!("\u{feff}\"{code}\"\r\n")).unwrap();
    let join = |more: &[&str], typed: &str| {
        let (mut out, mut err, mut given) = (Vec::new(), Vec::new(), None);
        let mut console = Console {
            out: &mut out,
            err: &mut err,
            input: &mut typed.as_bytes(),
            is_terminal: false,
        };
        let args = [
            "curfew",
            "join",
            "--advertise",
            "10.0.0.9",
            "--data-dir",
            data_dir.to_str().unwrap(),
        ]
        .into_iter()
        .chain(more.iter().copied())
        .map(OsString::from);
        run_on(&mut console, args, |_, launch| {
            given = launch.invitation;
            ExitCode::SUCCESS
        });
        (given, String::from_utf8(err).unwrap())
    };
    let file = file.to_str().unwrap();
    assert_eq!(
        join(&["--invitation-file", file], ""),
        (Some(code.clone()), String::new())
    );
    assert_eq!(
        join(&[], &format!("{code}\n")),
        (Some(code.clone()), String::new())
    );
    let as_json = json!({"code": code.to_string(), "addresses": [], "invitation": {}}).to_string();
    assert_eq!(
        join(&[], &as_json),
        (Some(code.clone()), String::new()),
        "the output of `curfew cluster invite --json`"
    );
    let (_, said) = join(&[], "cfi_AAAA");
    assert!(
        said.contains("standard input") && said.contains("copy it again"),
        "{said}"
    );
    let (_, said) = join(&[&code.to_string()], "");
    assert!(
        said.contains("paste the invitation") && !said.contains("cfi_"),
        "{said}"
    );
}

#[test]
fn unreachable_server_is_named_with_its_flag() {
    let nobody = test_support::free_address();
    let url = format!("http://{nobody}");
    let ran = KeyFileDir::new().run(&url, &["cluster", "status"], "");
    assert_eq!(ran.code, 1);
    assert!(
        ran.err
            .starts_with(&format!("error: {url} cannot be reached"))
            && ran.err.contains("--admin-url"),
        "{ran:?}"
    );
    let ran = KeyFileDir::new().run(&url, &["revocations", "follow"], "");
    assert_eq!(ran.code, 1);
    assert!(ran.err.contains("set another one with --url"), "{ran:?}");
}

#[test]
fn refusal_shows_code_and_request_id() {
    let problem = json!({"title": "Not Found", "status": 404, "detail": "there is no such session", "code": "session_not_found", "request_id": "r-9"});
    let (url, played) = server(vec![answer(404, &problem)]);
    let ran = KeyFileDir::new().run(&url, &["session", "show", "ses/../x"], "");
    assert_eq!(
        (ran.code, ran.err.as_str()),
        (
            1,
            "error: there is no such session (session_not_found, request r-9)\n"
        )
    );
    let seen = played.join().unwrap();
    assert_eq!(seen[0].line, "GET /v1/sessions/ses%2F..%2Fx HTTP/1.1");
    assert_eq!(seen[0].header("authorization"), Some("Bearer the-api-key"));
}

#[test]
fn a_started_session_shows_its_token_once() {
    let started = json!({"session": session(json!({"audience": ["billing"], "of_a_later_release": 1})),
        "session_token": "cft_secret", "session_jwt": "eyJ", "jwt_expires_at": "2026-01-01T10:05:00.000Z"});
    let (url, played) = server(vec![answer(201, &started), answer(201, &started)]);
    let keyed = KeyFileDir::new();
    let args = [
        "session",
        "start",
        "u",
        "--ttl-seconds",
        "60",
        "--audience",
        "billing",
        "--claims",
        r#"{"role":"admin"}"#,
    ];
    let ran = keyed.run(&url, &args, "");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(
        ran.out.contains("session token  cft_secret\n") && ran.out.contains("idle until     -\n"),
        "{ran:?}"
    );
    assert!(ran.err.contains("cannot be shown again"), "{ran:?}");
    let raw = keyed.run(
        &url,
        &["session", "start", "u", "--json", "--idempotency-key", "k1"],
        "",
    );
    assert_eq!(serde_json::from_str::<Value>(&raw.out).unwrap(), started);
    let seen = played.join().unwrap();
    assert_eq!(
        seen[0].body,
        json!({"user_id": "u", "ttl_seconds": 60, "audience": ["billing"], "claims": {"role": "admin"}})
    );
    assert_eq!(seen[1].body, json!({"user_id": "u"}));
    assert_eq!(
        (
            seen[0].header("idempotency-key"),
            seen[1].header("idempotency-key")
        ),
        (None, Some("k1"))
    );
}

#[test]
fn credentials_come_from_files_or_standard_input() {
    let session =
        json!({"session": session(json!({})), "session_jwt": "eyJ", "jwt_expires_at": AT});
    let revoked = json!({"revoked": 1, "index": 7, "position": "7f3ac210.7", "elapsed_ms": 2});
    let (url, played) = server(vec![
        answer(200, &session),
        answer(200, &session),
        answer(200, &revoked),
    ]);
    let keyed = KeyFileDir::new();
    std::fs::write(keyed.path("jwt"), "eyJ.x.y").unwrap();
    let jwt = keyed.path("jwt").display().to_string();
    assert_eq!(
        keyed
            .run(
                &url,
                &["session", "authenticate", "--token-file", "-", "--strict"],
                "cft_1\n"
            )
            .code,
        0
    );
    assert_eq!(
        keyed
            .run(&url, &["session", "authenticate", "--jwt-file", &jwt], "")
            .code,
        0
    );
    let ran = keyed.run(
        &url,
        &[
            "session",
            "revoke",
            "--token-file",
            "-",
            "--reason",
            "lost laptop",
        ],
        "cft_2",
    );
    assert_eq!(
        ran.out,
        "1 session revoked at position 7f3ac210.7 in 2 ms\n"
    );
    let bodies: Vec<_> = played
        .join()
        .unwrap()
        .into_iter()
        .map(|seen| seen.body)
        .collect();
    assert_eq!(
        bodies,
        [
            json!({"session_token": "cft_1", "consistency": "strict"}),
            json!({"session_jwt": "eyJ.x.y"}),
            json!({"session_token": "cft_2", "reason": "lost laptop"})
        ]
    );
}

#[test]
fn revoke_rejects_a_malformed_session_id_without_printing_it() {
    for value in ["ada", "ses_1", "cft_secret"] {
        let args = ["session", "revoke", value];
        let result = KeyFileDir::new().run("http://127.0.0.1:0", &args, "");
        assert_eq!(result.code, 2, "{result:?}");
        assert!(result.err.contains("--user"), "{result:?}");
        assert!(!result.err.contains(value), "{result:?}");
    }
}

#[test]
fn revocation_says_how_many_sessions_ended() {
    let revoked =
        |n: u64| json!({"revoked": n, "index": 7, "position": "7f3ac210.7", "elapsed_ms": 2});
    let (url, played) = server(vec![answer(200, &revoked(0)), answer(200, &revoked(12))]);
    let keyed = KeyFileDir::new();
    assert_eq!(
        keyed.run(&url, &["session", "revoke", SESSION_ID], "").out,
        "0 sessions revoked at position 7f3ac210.7 in 2 ms: no active session matched\n"
    );
    let args = [
        "session",
        "revoke",
        "--user",
        "u",
        "--except",
        "ses_1",
        "--dry-run",
    ];
    assert_eq!(
        keyed.run(&url, &args, "").out,
        "12 sessions would be revoked; nothing was changed\n"
    );
    let seen = played.join().unwrap();
    assert_eq!(seen[0].body, json!({"session_id": SESSION_ID}));
    assert_eq!(
        seen[1].body,
        json!({"user_id": "u", "except_session_id": "ses_1", "dry_run": true})
    );
}

#[test]
fn an_ended_session_says_who_ended_it() {
    let session = session(
        json!({"status": "revoked", "ended_at": AT, "revoked": {"at": AT, "by": "billing", "index": 4, "reason": "lost \"laptop\""}}),
    );
    let (url, _) = server(vec![answer(200, &json!({"session": session}))]);
    let ran = KeyFileDir::new().run(&url, &["session", "show", "ses_1"], "");
    assert!(
        ran.out
            .contains("revoked     by billing, index 4: lost \"laptop\"\n"),
        "{ran:?}"
    );
}

#[test]
fn lists_are_pages() {
    let page = json!({"sessions": [session(json!({}))], "next_cursor": "c2"});
    let (url, played) = server(vec![answer(200, &page)]);
    let ran = KeyFileDir::new().run(
        &url,
        &[
            "session", "list", "a/b", "--all", "--limit", "1", "--cursor", "c1",
        ],
        "",
    );
    assert!(
        ran.out.contains(SESSION_ID) && ran.err.contains("--cursor c2"),
        "{ran:?}"
    );
    assert_eq!(
        played.join().unwrap()[0].line,
        "GET /v1/users/a%2Fb/sessions?status=all&limit=1&cursor=c1 HTTP/1.1"
    );
}

#[test]
fn escape_in_an_id_without_sessions_is_explained() {
    let page = json!({"sessions": [], "next_cursor": null});
    for (user, is_explained) in [("ad<U+00AD>min", true), ("admin", false)] {
        let (url, _) = server(vec![answer(200, &page)]);
        let ran = KeyFileDir::new().run(&url, &["session", "list", user], "");
        assert_eq!(
            ran.err.contains("an invisible character"),
            is_explained,
            "{ran:?}"
        );
    }
}

#[test]
fn list_shows_devices() {
    let agent = "Mozilla/5.0 (Windows NT 10.0; rv:133.0) Gecko/20100101 Firefox/133.0";
    let known =
        json!({"device_name": "Desk", "user_agent": agent, "ip": "192.0.2.7", "place": "Graz"});
    let sessions = [json!({ "attributes": known }), json!({})].map(session);
    let page = json!({"sessions": sessions, "next_cursor": null});
    let (url, _) = server(vec![answer(200, &page)]);
    let ran = KeyFileDir::new().run(&url, &["session", "list", "u"], "");
    let last_cells: Vec<_> = ran
        .out
        .lines()
        .flat_map(|it| it.rsplit("  ").next())
        .collect();
    assert_eq!(
        last_cells,
        ["device", "Desk, Firefox on Windows, 192.0.2.7, Graz", "-"]
    );
}

#[test]
fn only_json_has_invisible_characters() {
    let user = "evil\u{202e}gnp.exe";
    let shown =
        json!({"session": session(json!({"user_id": user, "attributes": {"place": user}}))});
    let (url, _) = server(vec![answer(200, &shown), answer(200, &shown)]);
    let table = KeyFileDir::new().run(&url, &["session", "show", SESSION_ID], "");
    assert_eq!(
        table.out.matches("evil<U+202E>gnp.exe").count(),
        2,
        "{table:?}"
    );
    let json = KeyFileDir::new().run(&url, &["session", "show", SESSION_ID, "--json"], "");
    assert_eq!(serde_json::from_str::<Value>(&json.out).unwrap(), shown);
}

#[test]
fn dots_as_an_id_send_no_request() {
    // The server is closed, so sending a request would exit with status 1 instead of 2.
    let (closed, played) = server(vec![]);
    played.join().unwrap();
    for command in [
        &["session", "show"][..],
        &["keys", "withdraw"],
        &["cluster", "invitations", "revoke"],
    ] {
        for dots in [".", ".."] {
            let ran = KeyFileDir::new().run(&closed, &[command, &[dots]].concat(), "");
            let said = format!("error: \"{dots}\" is not a valid ID\n");
            assert_eq!((ran.code, ran.err), (2, said), "{command:?}");
        }
    }
}

fn member(members: Value) -> Value {
    let leader = json!({"node_id": 1, "role": "leader", "voter": true, "peer": "127.0.0.1:7412", "api": "127.0.0.1:7410", "reachable": true,
        "store_uuid": curfew_model::domain::StoreUuid::default().to_string(), "matched_index": 4711, "lag_ms": 2, "clock_offset_ms": null, "version": "0.1.0"});
    with(leader, members)
}

fn cluster_status() -> Value {
    json!({"cluster_id": "7f3ac210", "position": "7f3ac210.4711", "node_id": 2, "leader": {"node_id": 1, "api": "127.0.0.1:7410"}, "term": 3,
        "failure_tolerance": 0, "members": [member(json!({})), member(json!({"node_id": 3, "role": "follower", "reachable": false}))],
        "node": {"role": "follower", "committed_index": 4711, "applied_index": 4710, "fresh": true, "staleness_ms": 12, "version": "0.1.0",
            "digest": {"index": 4710, "sha256": "00"}, "uptime_seconds": 5}})
}

#[test]
fn only_a_failure_ends_status_with_1() {
    for (level, code) in [("ok", 0), ("warning", 0), ("failure", 1)] {
        let mut status = cluster_status();
        status["findings"] = json!([{"name": "of_a_later_release", "level": level, "summary": "", "title": "It is so",
            "effect": "", "remedy": ["Do that."]}]);
        for command in [
            &["cluster", "status"][..],
            &["cluster", "status", "--json"],
            &["status"],
        ] {
            let (url, _) = server(vec![answer(200, &status)]);
            let ran = KeyFileDir::new().run(&url, command, "");
            assert_eq!((ran.code, ran.err.as_str()), (code, ""), "{ran:?}");
            assert!(
                ran.out.contains("It is so") && ran.out.contains("Do that."),
                "{ran:?}"
            );
        }
    }
}

#[test]
fn cluster_status_fits_on_a_screen() {
    let (url, played) = server(vec![answer(200, &cluster_status())]);
    let ran = KeyFileDir::new().run(&url, &["cluster", "status"], "");
    assert_eq!(ran.code, 0, "{ran:?}");
    for needle in [
        "leader             node 1 at 127.0.0.1:7410",
        "2 (follower, fresh, staleness 12 ms)",
        "4710 of 4711",
        "0 of 2 voters",
        "does not report findings",
        "1     leader ",
    ] {
        assert!(ran.out.contains(needle), "{:?} lacks {needle:?}", ran.out);
    }
    assert_eq!(
        played.join().unwrap()[0].line,
        "GET /admin/v1/cluster HTTP/1.1"
    );
}

/// A writer that fails with `BrokenPipe` after a given number of flushes.
struct ClosedAfter {
    texts: usize,
    out: Vec<u8>,
}

impl Write for ClosedAfter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.texts == 0 {
            Err(io::ErrorKind::BrokenPipe.into())
        } else {
            self.out.write(bytes)
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.texts -= 1;
        Ok(())
    }
}

#[test]
fn watched_status_survives_a_failed_request() {
    let keyed = KeyFileDir::new();
    let key = keyed.path("key");
    let watch = |is_terminal: bool, texts: usize, more: &[&str]| {
        let stale = json!({"status": 503, "detail": "the node is starting", "code": "node_stale"});
        let (url, _) = server(vec![
            answer(200, &cluster_status()),
            answer(503, &stale),
            answer(200, &cluster_status()),
        ]);
        let (mut out, mut err) = (
            ClosedAfter {
                texts,
                out: Vec::new(),
            },
            Vec::new(),
        );
        let mut console = Console {
            out: &mut out,
            err: &mut err,
            input: &mut io::empty(),
            is_terminal,
        };
        let args = [
            &[
                "curfew",
                "cluster",
                "status",
                "--watch",
                "--admin-url",
                &url,
                "--key-file",
                key.to_str().unwrap(),
            ],
            more,
        ]
        .concat();
        let ended = run_on(
            &mut console,
            args.into_iter().map(OsString::from),
            |_, _| panic!("nothing was to be served"),
        );
        assert_eq!(format!("{ended:?}"), format!("{:?}", ExitCode::SUCCESS));
        (
            String::from_utf8(out.out).unwrap(),
            String::from_utf8(err).unwrap(),
        )
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (out, err) = watch(false, 1, &[]);
            assert!(
                out.contains("Z\ncluster            7f3ac210\n") && !out.contains('\x1b'),
                "{out:?}"
            );
            assert!(
                err.ends_with("Z error: the node is starting (node_stale)\n"),
                "{err:?}"
            );
        });
        scope.spawn(|| {
            let (out, err) = watch(false, 1, &["--json"]);
            assert_eq!(
                (serde_json::from_str(&out).ok(), out.lines().count()),
                (Some(cluster_status()), 1)
            );
            assert_eq!(
                serde_json::from_str::<Value>(&err).unwrap()["code"],
                "node_stale"
            );
        });
        scope.spawn(|| {
            // The first write clears the screen.
            let (out, err) = watch(true, 3, &[]);
            let screens: Vec<_> = out.split("\x1b[H").collect();
            assert!(
                screens.len() == 3 && screens[1].contains("7f3ac210\x1b[K\n"),
                "{out:?}"
            );
            assert!(
                screens[2].contains("error: the node is starting (node_stale)\x1b[K\n\x1b[J")
                    && err.is_empty(),
                "{out:?} {err:?}"
            );
        });
    });
}

#[test]
fn members_are_changed_and_shown() {
    let done = || answer(200, &json!({"index": 9, "position": "7f3ac210.9"}));
    let learner =
        member(json!({"node_id": 2, "role": "learner", "voter": false, "peer": "node-2:7402"}));
    let status = || answer(200, &with(cluster_status(), json!({"members": [learner]})));
    for (args, line, body) in [
        (
            &["add", "2", "--peer", "node-2:7402", "--api", "node-2:7400"][..],
            "POST /admin/v1/cluster/members",
            json!({"node_id": 2, "peer": "node-2:7402", "api": "node-2:7400"}),
        ),
        (
            &["admit", "3"],
            "POST /admin/v1/cluster/members/3/admit",
            json!({}),
        ),
        (
            &["promote", "2"],
            "POST /admin/v1/cluster/members/2/promote",
            json!({}),
        ),
        (
            &["remove", "3"],
            "DELETE /admin/v1/cluster/members/3",
            Value::Null,
        ),
        (
            &["transfer"],
            "POST /admin/v1/cluster/leader/transfer",
            json!({}),
        ),
        (
            &["transfer", "2"],
            "POST /admin/v1/cluster/leader/transfer",
            json!({"node_id": 2}),
        ),
    ] {
        let (url, played) = server(vec![done(), status()]);
        let ran = KeyFileDir::new().run(&url, &[&["cluster"], args].concat(), "");
        assert!(
            ran.code == 0
                && ran.out.contains("node-2:7402")
                && ran.err.contains("done at position 7f3ac210.9"),
            "{ran:?}"
        );
        let seen = played.join().unwrap();
        assert_eq!(
            (seen[0].line.as_str(), &seen[0].body),
            (&*format!("{line} HTTP/1.1"), &body)
        );
    }
}

#[test]
fn removal_asks_at_a_terminal() {
    let (url, _) = server(vec![]);
    let ran = KeyFileDir::new().run_from(&url, &["cluster", "remove", "3"], &mut Typed(b"no\n"));
    assert!(
        ran.code == 1
            && ran
                .err
                .contains("This removes node 3 from the cluster permanently")
            && ran.err.contains("no changes were made"),
        "{ran:?}"
    );
}

/// Scenario:
///
/// 1. The first node sends one revocation and half of another, then closes the stream.
/// 2. The command resumes at a second node after the complete revocation. That node sends the other
///    one, and reports that it is not fresh.
/// 3. The first node is back and sends `resync`.
/// 4. The API key is revoked, so the command exits.
#[test]
fn feed_is_followed_across_nodes_without_a_gap() {
    let beat = |fresh: bool| {
        let freshness_fields = json!({"index": 6, "fresh": fresh, "staleness_ms": 1, "max_staleness_ms": 2000, "boot": "b", "t_ms": 1, "now": AT});
        format!("event: heartbeat\ndata: {freshness_fields}\n\n")
    };
    let reported = |index: u64, scopes: &[Value]| {
        let whole = |scope: &Value| {
            with(
                json!({"index": index, "at": AT, "until": AT}),
                scope.clone(),
            )
        };
        let data =
            json!({"index": index, "revocations": scopes.iter().map(whole).collect::<Vec<_>>()});
        format!("id: 7f3ac210.{index}\nevent: revocation\ndata: {data}\n\n")
    };
    let one = reported(
        5,
        &[
            json!({"scope": "session", "session_id": SESSION_ID, "user_id": "u", "reason": "logout"}),
        ],
    );
    let two = reported(
        6,
        &[
            json!({"scope": "user", "user_id": "v", "rev_below": 6}),
            json!({"scope": "all", "rev_below": 6}),
        ],
    );
    let refused = json!({"detail": "the API key is not known", "code": "unauthorized"});
    let (first, first_played) = server(vec![
        stream(&format!(
            "retry: 1000\nid: 7f3ac210.4\nevent: hello\ndata: {{\"fresh\":false}}\n\n{one}{}",
            &two[..two.len() - 1]
        )),
        stream("event: resync\ndata: {\"position\":\"7f3ac210.9\"}\n\n"),
    ]);
    let (second, second_played) = server(vec![
        stream(&format!(
            "{two}{}{}{}",
            beat(false),
            beat(false),
            beat(true)
        )),
        answer(401, &refused),
    ]);
    let ran = KeyFileDir::new().run(
        &second,
        &[
            "revocations",
            "follow",
            "--url",
            &first,
            "--after",
            "7f3ac210.3",
        ],
        "",
    );
    assert_eq!(
        ran.out,
        format!(
            "{AT} 7f3ac210.5 session {SESSION_ID} of u: logout\n{AT} 7f3ac210.6 all sessions of v started before index 6\n{AT} 7f3ac210.6 all sessions started before index 6\n"
        )
    );
    let resumed: Vec<_> = first_played
        .join()
        .unwrap()
        .iter()
        .chain(&second_played.join().unwrap())
        .map(|seen| seen.header("last-event-id").map(str::to_owned))
        .collect();
    assert_eq!(
        resumed,
        ["7f3ac210.3", "7f3ac210.6", "7f3ac210.5", "7f3ac210.6"]
            .map(|position| Some(position.to_owned()))
    );
    assert_eq!(ran.code, 1);
    for needle in [
        "reconnected to",
        "resync:",
        "error: the API key is not known (unauthorized)",
    ] {
        assert!(ran.err.contains(needle), "{:?} lacks {needle:?}", ran.err);
    }
    assert_eq!(
        ran.err.matches("the node is not fresh").count(),
        1,
        "{:?}",
        ran.err
    );
}

#[test]
fn closed_pipe_ends_quietly_but_full_disk_fails() {
    struct FailingStream(io::ErrorKind);
    impl Write for FailingStream {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    for (why, code, says) in [
        (io::ErrorKind::BrokenPipe, ExitCode::SUCCESS, ""),
        (
            io::ErrorKind::StorageFull,
            ExitCode::FAILURE,
            "not be written",
        ),
    ] {
        let mut err = Vec::new();
        let mut console = Console {
            out: &mut FailingStream(why),
            err: &mut err,
            input: &mut io::empty(),
            is_terminal: false,
        };
        let ended = run_on(
            &mut console,
            ["curfew", "config", "check", "--json"].map(OsString::from),
            |_, _| ExitCode::from(9),
        );
        assert_eq!(format!("{ended:?}"), format!("{code:?}"), "{why}");
        let err = String::from_utf8(err).unwrap();
        assert!(
            err.contains(says) && err.is_empty() == says.is_empty(),
            "{why}: {err}"
        );
    }
}

fn policy_answer(version: u64, changed: &Value) -> Value {
    json!({"policy": {"jwt_ttl_seconds": 300, "idle_timeout_seconds": null, "jwt_alg": "ES256"}, "version": version, "since": "2026-01-01T10:00:00.000Z",
        "lingering": [], "position": "7f3ac210.9", "changed": changed})
}

#[test]
fn a_policy_is_shown_compared_and_changed() {
    let keyed = KeyFileDir::new();
    let changed = json!([{"name": "jwt_ttl_seconds", "from": 300, "to": 60}]);
    let answers = [
        policy_answer(1, &Value::Null),
        policy_answer(1, &changed),
        policy_answer(1, &json!([])),
        policy_answer(2, &changed),
    ];
    let (url, played) = server(answers.iter().map(|body| answer(200, body)).collect());
    let got = keyed.run(&url, &["policy", "get"], "");
    assert!(
        got.code == 0
            && got.out.contains("jwt_ttl_seconds       300")
            && got.out.contains("idle_timeout_seconds  null"),
        "{got:?}"
    );
    let differs = keyed.run(&url, &["policy", "diff", "jwt_ttl_seconds=60"], "");
    assert_eq!((differs.code, differs.err.as_str()), (1, ""), "{differs:?}");
    assert!(
        differs.out.contains("setting          is   wanted")
            && differs.out.contains("jwt_ttl_seconds  300  60"),
        "{differs:?}"
    );
    let file = r#"{"policy": {"jwt_ttl_seconds": 60}, "version": 1}"#;
    let same = keyed.run(&url, &["policy", "diff", "--file", "-"], file);
    assert!(
        same.code == 0 && same.err.contains("nothing differs"),
        "{same:?}"
    );
    let args = [
        "policy",
        "set",
        "jwt_ttl_seconds=60",
        "jwt_alg=RS256",
        "idle_timeout_seconds=null",
        "--preset",
        "aal2",
        "--if-version",
        "1",
    ];
    let set = keyed.run(&url, &args, "");
    assert!(set.code == 0 && set.err.contains("version 2"), "{set:?}");
    let seen = played.join().unwrap();
    assert_eq!(seen[0].line, "GET /admin/v1/policy HTTP/1.1");
    assert_eq!(
        seen[1].body,
        json!({"jwt_ttl_seconds": 60, "dry_run": true})
    );
    assert_eq!(
        seen[2].body,
        json!({"jwt_ttl_seconds": 60, "dry_run": true})
    );
    assert_eq!(
        (seen[3].line.as_str(), seen[3].header("if-match")),
        ("PUT /admin/v1/policy HTTP/1.1", Some("\"1\""))
    );
    assert_eq!(
        seen[3].body,
        json!({"preset": "aal2", "jwt_ttl_seconds": 60, "jwt_alg": "RS256", "idle_timeout_seconds": null})
    );
}

#[test]
fn printed_policy_can_be_set_again() {
    let keyed = KeyFileDir::new();
    let policy = json!({"jwt_ttl_seconds": 300, "idle_timeout_seconds": null, "acr": {"aal2": [["pwd", "otp"]], "aal3": []}, "jwt_typ": "JWT",
        "refresh_by_expired_jwt": {"within_seconds": 5}, "rotate_on_reauthentication": false});
    let mut shown = policy_answer(1, &json!([]));
    shown["policy"] = policy.clone();
    let (url, played) = server(vec![answer(200, &shown); 4]);
    for more in [&[][..], &["--json"]] {
        let got = keyed.run(&url, &[&["policy", "get"], more].concat(), "");
        let set = keyed.run(&url, &["policy", "set", "--file", "-"], &got.out);
        assert_eq!(set.code, 0, "{set:?}");
    }
    let seen = played.join().unwrap();
    assert_eq!((&seen[1].body, &seen[3].body), (&policy, &policy));
}

#[test]
fn wrong_policy_arguments_send_no_request() {
    let keyed = KeyFileDir::new();
    for (args, input, needle) in [
        (&["policy", "set"][..], "", "no settings to change"),
        (
            &["policy", "set", "jwt_ttl_seconds"],
            "",
            "is not KEY=VALUE",
        ),
        (&["policy", "diff", "a=1", "a=2"], "", "a is set twice"),
        (
            &["policy", "diff", "--file", "-"],
            "[]",
            "not a JSON object",
        ),
        (
            &["policy", "set", "--preset", "aal9"],
            "",
            "aal1, aal2, aal3",
        ),
    ] {
        let ran = keyed.run("http://127.0.0.1:9", args, input);
        assert!(
            ran.code == 2 && ran.err.contains(needle),
            "{args:?}: {ran:?}"
        );
    }
}

fn made_key() -> Value {
    json!({"api_key": {"id": "key_AQEBAQEBAQEBAQEB", "name": "billing", "application": "billing", "scopes": ["sessions:read"], "created_by": "root",
        "created_at": "2026-01-01T10:00:00.000Z", "expires_at": null, "rotated_at": null, "overlap_until": null, "last_used_at": null},
        "key": "cfk_the-secret"})
}

const CREATE: &[&str] = &[
    "api-keys",
    "create",
    "billing",
    "--scope",
    "sessions:read,sessions:write",
    "--scope",
    "admin:read",
];

#[test]
fn new_api_key_never_overwrites_a_file() {
    let (keyed, kept) = (KeyFileDir::new(), tempfile::tempdir().unwrap());
    let out = kept.path().join("billing.key");
    let with_out =
        |more: &[&'static str]| [CREATE, &["--out", out.to_str().unwrap()], more].concat();
    let (url, played) = server(vec![answer(201, &made_key())]);
    let ran = keyed.run(
        &url,
        &with_out(&["--expires-in", "90d", "--application", "shop"]),
        "",
    );
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(
        !ran.out.contains("cfk_the-secret")
            && !ran.err.contains("cfk_the-secret")
            && ran.out.contains(out.to_str().unwrap()),
        "{ran:?}"
    );
    assert_eq!(
        std::fs::read_to_string(&out).unwrap().trim(),
        "cfk_the-secret"
    );
    assert_eq!(
        std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&out).unwrap().permissions())
            & 0o777,
        0o600
    );
    let seen = played.join().unwrap().remove(0);
    assert_eq!(seen.line, "POST /admin/v1/api-keys HTTP/1.1");
    let scopes = ["sessions:read", "sessions:write", "admin:read"];
    assert_eq!(
        seen.body,
        json!({"name": "billing", "scopes": scopes, "application": "shop", "expires_in_seconds": 7_776_000})
    );
    // Nothing listens at this address, so sending a request would produce a different error.
    let ran = keyed.run("http://127.0.0.1:1", &with_out(&[]), "");
    assert!(ran.code == 2 && ran.err.contains("exists"), "{ran:?}");
}

#[test]
fn script_gets_the_key_alone_or_as_json() {
    let keyed = KeyFileDir::new();
    let (url, played) = server(vec![answer(201, &made_key()), answer(201, &made_key())]);
    let ran = keyed.run(&url, CREATE, "");
    assert_eq!(
        (ran.code, ran.out.as_str()),
        (0, "cfk_the-secret\n"),
        "{ran:?}"
    );
    assert!(
        ran.err.contains("billing") && !ran.err.contains("cfk_the-secret"),
        "{ran:?}"
    );
    let ran = keyed.run(&url, &[CREATE, &["--json"]].concat(), "");
    assert_eq!(serde_json::from_str::<Value>(&ran.out).unwrap(), made_key());
    drop(played);
}

#[test]
fn key_reaches_standard_error_if_output_fails() {
    struct FullStream;
    impl Write for FullStream {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::StorageFull.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let keyed = KeyFileDir::new();
    for more in [&[][..], &["--json"]] {
        let (url, played) = server(vec![answer(201, &made_key())]);
        let key_file = keyed.path("key");
        let args = [
            &["curfew"],
            CREATE,
            more,
            &[
                "--admin-url",
                &url,
                "--key-file",
                key_file.to_str().unwrap(),
            ],
        ]
        .concat();
        let mut err = Vec::new();
        let mut console = Console {
            out: &mut FullStream,
            err: &mut err,
            input: &mut io::empty(),
            is_terminal: false,
        };
        let ended = run_on(
            &mut console,
            args.into_iter().map(OsString::from),
            |_, _| ExitCode::from(9),
        );
        assert_eq!(format!("{ended:?}"), format!("{:?}", ExitCode::FAILURE));
        let err = String::from_utf8(err).unwrap();
        assert!(
            err.lines().any(|line| line == "cfk_the-secret")
                && err.contains("Save the API key above"),
            "{err}"
        );
        played.join().unwrap();
    }
}

#[test]
fn lost_response_says_what_may_be_done() {
    let keyed = KeyFileDir::new();
    let key = "key_AQEBAQEBAQEBAQEB";
    let unknown = answer(
        504,
        &json!({"title": "The outcome is unknown", "code": "outcome_unknown", "status": 504}),
    );
    let (url, played) = server(vec![unknown.clone(), unknown]);
    let wanted = [
        (CREATE, "revoke it"),
        (&["api-keys", "rotate", key][..], "rotate the key again"),
    ];
    for (args, advice) in wanted {
        let ran = keyed.run(&url, args, "");
        assert!(ran.code == 1 && ran.err.contains(advice), "{ran:?}");
    }
    played.join().unwrap();
    for (args, advice) in wanted {
        let ran = keyed.run(&url, args, "");
        assert!(
            ran.code == 1 && ran.err.contains("cannot be reached") && !ran.err.contains(advice),
            "nothing listens there: {ran:?}"
        );
    }
}

#[test]
fn a_refused_api_key_leaves_no_file() {
    let (keyed, kept) = (KeyFileDir::new(), tempfile::tempdir().unwrap());
    let out = kept.path().join("billing.key");
    let problem = json!({"title": "The API key lacks a scope", "detail": "the API key lacks the scope admin:keys", "code": "insufficient_scope", "status": 403});
    let (url, played) = server(vec![answer(403, &problem)]);
    let ran = keyed.run(
        &url,
        &[CREATE, &["--out", out.to_str().unwrap()]].concat(),
        "",
    );
    assert!(
        ran.code == 1 && ran.err.contains("admin:keys") && !out.exists(),
        "{ran:?}"
    );
    drop(played);
}

#[test]
fn api_key_is_rotated_and_revoked_by_name() {
    let (keyed, kept) = (KeyFileDir::new(), tempfile::tempdir().unwrap());
    let out = kept.path().join("billing.key");
    std::fs::write(&out, "cfk_the-old-one").unwrap();
    let first = json!({"api_keys": [with(made_key()["api_key"].take(), json!({"id": "key_AAAAAAAAAAAAAAAA", "name": "other"}))], "next_cursor": "c"});
    let second = json!({"api_keys": [made_key()["api_key"]], "next_cursor": null});
    let (url, played) = server(vec![
        answer(200, &first),
        answer(200, &second),
        answer(200, &made_key()),
    ]);
    let ran = keyed.run(
        &url,
        &[
            "api-keys",
            "rotate",
            "billing",
            "--overlap-seconds",
            "3600",
            "--out",
            out.to_str().unwrap(),
        ],
        "",
    );
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(
        std::fs::read_to_string(&out).unwrap().trim(),
        "cfk_the-secret",
        "a rotation may take the place of the old key"
    );
    let lines: Vec<String> = played
        .join()
        .unwrap()
        .into_iter()
        .map(|seen| seen.line)
        .collect();
    assert_eq!(
        lines[1],
        "GET /admin/v1/api-keys?limit=1000&cursor=c HTTP/1.1"
    );
    assert_eq!(
        lines[2],
        "POST /admin/v1/api-keys/key_AQEBAQEBAQEBAQEB/rotate HTTP/1.1"
    );

    let (url, played) = server(vec![answer(
        200,
        &json!({"index": 7, "position": "7f3ac210.7"}),
    )]);
    let ran = keyed.run(&url, &["api-keys", "revoke", "key_AQEBAQEBAQEBAQEB"], "");
    assert!(
        ran.code == 0 && ran.out.contains("revoked at position 7f3ac210.7"),
        "{ran:?}"
    );
    assert_eq!(
        played.join().unwrap()[0].line,
        "DELETE /admin/v1/api-keys/key_AQEBAQEBAQEBAQEB HTTP/1.1"
    );

    let (url, played) = server(vec![answer(200, &second)]);
    let ran = keyed.run(&url, &["api-keys", "revoke", "nobody"], "");
    assert!(ran.code == 1 && ran.err.contains("nobody"), "{ran:?}");
    drop(played);
}

#[test]
fn reset_root_refuses_an_admin_url() {
    let ran = curfew(&[
        "api-keys",
        "--admin-url",
        "http://10.0.0.1:7401",
        "reset-root",
    ]);
    assert!(ran.code == 2 && ran.err.contains("--data-dir"), "{ran:?}");
}

#[test]
fn api_keys_are_listed_as_a_table() {
    let keyed = KeyFileDir::new();
    let (url, played) = server(vec![answer(
        200,
        &json!({"api_keys": [made_key()["api_key"]], "next_cursor": "more"}),
    )]);
    let key = keyed.path("key");
    let ran = curfew(&[
        "api-keys",
        "--admin-url",
        &url,
        "--key-file",
        key.to_str().unwrap(),
        "list",
    ]);
    assert!(
        ran.code == 0
            && ran.out.contains("billing")
            && ran.out.contains("sessions:read")
            && ran.err.contains("--cursor more"),
        "{ran:?}"
    );
    assert_eq!(
        played.join().unwrap()[0].line,
        "GET /admin/v1/api-keys?limit=100 HTTP/1.1"
    );
}

#[test]
fn next_command_reads_what_start_printed() {
    let started = json!({"session": session(json!({"attributes": {"session token": "cft_other"}})),
        "session_token": "cft_secret", "session_jwt": "eyJ.x.y", "jwt_expires_at": "2026-01-01T10:05:00.000Z"});
    let revoked = json!({"revoked": 1, "index": 7, "position": "7f3ac210.7", "elapsed_ms": 2});
    let answers = [&started, &started, &revoked].repeat(2);
    let (url, played) = server(answers.iter().map(|body| answer(200, body)).collect());
    let keyed = KeyFileDir::new();
    for form in [
        &["session", "start", "u"][..],
        &["session", "start", "u", "--json"],
    ] {
        let printed = keyed.run(&url, form, "").out;
        assert_eq!(
            keyed
                .run(
                    &url,
                    &["session", "authenticate", "--token-file", "-"],
                    &printed
                )
                .code,
            0,
            "{printed}"
        );
        assert_eq!(
            keyed
                .run(&url, &["session", "revoke", "--jwt-file", "-"], &printed)
                .code,
            0,
            "{printed}"
        );
    }
    let bodies: Vec<_> = played
        .join()
        .unwrap()
        .into_iter()
        .map(|seen| seen.body)
        .collect();
    let (token, jwt) = (
        json!({"session_token": "cft_secret"}),
        json!({"session_jwt": "eyJ.x.y"}),
    );
    assert_eq!(
        [&bodies[1..3], &bodies[4..6]].concat(),
        [token.clone(), jwt.clone(), token, jwt]
    );
}

#[test]
fn key_file_reads_what_create_printed() {
    let (url, played) = server(vec![
        answer(201, &made_key()),
        answer(201, &made_key()),
        answer(200, &json!({"generation": 1, "keys": []})),
        answer(200, &json!({"generation": 1, "keys": []})),
    ]);
    let keyed = KeyFileDir::new();
    let (key, kept) = (keyed.path("key"), keyed.path("kept"));
    let flags = ["--admin-url", &url, "--key-file", key.to_str().unwrap()];
    let json = keyed.run(&url, &[CREATE, &["--json"]].concat(), "").out;
    let (mut table, mut err) = (Vec::new(), Vec::new());
    let mut terminal = Console {
        out: &mut table,
        err: &mut err,
        input: &mut io::empty(),
        is_terminal: true,
    };
    let args = [&["curfew"], CREATE, &flags]
        .concat()
        .into_iter()
        .map(OsString::from);
    run_on(&mut terminal, args, |_, _| {
        panic!("nothing was to be served")
    });
    for printed in [json.into_bytes(), table] {
        std::fs::write(&kept, &printed).unwrap();
        let ran = curfew(&[
            "keys",
            "list",
            "--admin-url",
            &url,
            "--key-file",
            kept.to_str().unwrap(),
        ]);
        assert_eq!(ran.code, 0, "{ran:?}");
    }
    let seen = played.join().unwrap();
    assert!(
        seen[2..]
            .iter()
            .all(|seen| seen.header("authorization") == Some("Bearer cfk_the-secret")),
        "{seen:?}"
    );
}

#[test]
fn revoking_everybody_asks_on_a_terminal() {
    const BEFORE: &str = "2026-01-01T10:00:00.000Z";
    let revoked = answer(
        200,
        &json!({"revoked": 12, "index": 7, "position": "7f3ac210.7", "elapsed_ms": 2}),
    );
    let args = ["session", "revoke", "--issued-before", BEFORE];
    let (url, played) = server(vec![revoked; 6]);
    let keyed = KeyFileDir::new();
    let refused = keyed.run_from(&url, &args, &mut Typed(b"no\n"));
    assert!(
        refused.code == 1
            && refused.err.contains("revokes 12 sessions")
            && refused.err.contains("no changes were made"),
        "{refused:?}"
    );
    assert_eq!(keyed.run_from(&url, &args, &mut Typed(b"yes\n")).code, 0);
    let silent = keyed.run_from(&url, &[&args[..], &["--yes"]].concat(), &mut Typed(b""));
    assert_eq!((silent.code, silent.err.as_str()), (0, ""));
    assert_eq!(
        keyed.run(&url, &args, "").code,
        0,
        "a script goes on as it is"
    );
    let of_user = keyed.run_from(
        &url,
        &[&args[..], &["--user", "ada"]].concat(),
        &mut Typed(b""),
    );
    assert_eq!(
        (of_user.code, of_user.err.as_str()),
        (0, ""),
        "that ends the sessions of one user only"
    );
    let bodies: Vec<_> = played
        .join()
        .unwrap()
        .into_iter()
        .map(|seen| seen.body)
        .collect();
    let (count, revoke) = (
        json!({"issued_before": BEFORE, "dry_run": true}),
        json!({"issued_before": BEFORE}),
    );
    assert_eq!(
        bodies,
        [
            count.clone(),
            count,
            revoke.clone(),
            revoke.clone(),
            revoke,
            json!({"issued_before": BEFORE, "user_id": "ada"})
        ]
    );
}

#[test]
fn withdrawing_a_key_asks_on_a_terminal() {
    let (url, played) = server(vec![]);
    played.join().unwrap();
    let ran = KeyFileDir::new().run_from(&url, &["keys", "withdraw", "abc"], &mut Typed(b"no\n"));
    assert!(
        ran.code == 1 && ran.err.contains("no changes were made"),
        "{ran:?}"
    );
}

#[test]
fn with_json_errors_are_json_too() {
    let problem = json!({"type": "urn:curfew:problem:conflict", "title": "T", "status": 409, "detail": "d", "code": "conflict", "request_id": "r-9"});
    let (url, played) = server(vec![
        answer(409, &problem),
        answer(409, &problem),
        answer(502, &json!("<html>")),
    ]);
    let keyed = KeyFileDir::new();
    let said = |ran: &Ran| -> Value {
        serde_json::from_str(&ran.err).unwrap_or_else(|error| panic!("{error}: {ran:?}"))
    };
    let ran = keyed.run(&url, &["session", "show", "ses_1", "--json"], "");
    assert_eq!((ran.code, said(&ran)), (1, problem.clone()));
    let ran = keyed.run(&url, &["policy", "diff", "a=1", "--json"], "");
    assert_eq!(
        (ran.code, said(&ran)),
        (2, problem),
        "exit code 1 says that something differs"
    );
    let ran = keyed.run(&url, &["session", "show", "ses_1", "--json"], "");
    assert!(
        ran.code == 1 && said(&ran)["code"] == "cli_refused",
        "{ran:?}"
    );
    played.join().unwrap();
    // With no responses to serve, the server closes immediately.
    let (closed, played) = server(vec![]);
    played.join().unwrap();
    for (args, code, name) in [
        (&["session", "show", "--json"][..], 2, "cli_usage"),
        (
            &["session", "show", "ses_1", "--json", "--url", "https://x"],
            2,
            "cli_usage",
        ),
        (
            &["config", "check", "--json", "--config", "/nonexistent"],
            2,
            "cli_config",
        ),
        (
            &[
                "revocations",
                "follow",
                "--json",
                "--url",
                &closed,
                "--key-file",
                keyed.path("key").to_str().unwrap(),
            ],
            1,
            "cli_failed",
        ),
    ] {
        let ran = curfew(args);
        let error = said(&ran);
        assert!(
            ran.code == code && error["code"] == name && error["detail"].is_string(),
            "{args:?}: {ran:?}"
        );
    }
}

#[test]
fn broken_settings_follow_the_log_format() {
    let keyed = KeyFileDir::new();
    let file = keyed.path("curfew.toml");
    std::fs::write(&file, "[node]\nid = 0\n[log]\nformat = 'json'").unwrap();
    let ran = curfew(&["serve", "--config", file.to_str().unwrap()]);
    let event: Value = serde_json::from_str(&ran.err).unwrap();
    assert!(
        ran.code == 2
            && event["level"] == "ERROR"
            && event["message"].as_str().unwrap().contains("node.id"),
        "{ran:?}"
    );
    for wrong in ["--bogus", "--data-dir"] {
        let ran = curfew(&["serve", wrong, "--config", file.to_str().unwrap()]);
        assert!(
            ran.code == 2
                && serde_json::from_str::<Value>(&ran.err).unwrap()["message"].is_string(),
            "{ran:?}"
        );
    }
    let ran = curfew(&["verifier", "--log-format", "json", "--node", "nowhere"]);
    assert!(
        ran.code == 2 && serde_json::from_str::<Value>(&ran.err).unwrap()["message"].is_string(),
        "{ran:?}"
    );
}

#[test]
fn unreadable_response_fails_except_as_json() {
    let later = json!({"session": session(json!({"started_at": 1}))});
    let (url, _) = server(vec![answer(200, &later); 3]);
    let keyed = KeyFileDir::new();
    let ran = keyed.run(&url, &["session", "show", SESSION_ID], "");
    assert!(
        ran.code == 1 && ran.out.is_empty() && ran.err.contains("cannot be read"),
        "{ran:?}"
    );
    let ran = keyed.run(&url, &["session", "show", SESSION_ID, "--json"], "");
    assert_eq!((ran.code, ran.out), (0, format!("{later}\n")));
    let ran = keyed.run(&url, CREATE, "");
    assert!(
        ran.code == 1 && ran.err.contains("may have been created without its secret"),
        "{ran:?}"
    );
}

#[test]
fn claims_are_sent_as_typed() {
    let (url, played) = server(vec![answer(201, &json!({"session": session(json!({}))}))]);
    let ran = KeyFileDir::new().run(
        &url,
        &[
            "session",
            "start",
            "u",
            "--claims",
            r#"{"n": 12345678901234567890123}"#,
        ],
        "",
    );
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(
        played.join().unwrap()[0]
            .text
            .contains(r#"{"n": 12345678901234567890123}"#)
    );
}

#[test]
fn incomplete_backup_is_not_saved() {
    let keyed = KeyFileDir::new();
    let out = keyed.path("state.backup");
    let args = ["backup", "--out", out.to_str().unwrap()];
    // The body is shorter than its `Content-Length`, as if the node had been killed.
    let lost = "HTTP/1.1 200 OK\r\nContent-Length: 5000\r\n\r\nCURFBKUP";
    for answer in [
        "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nthesis".to_owned(),
        lost.to_owned(),
        answer(403, &json!({"title": "no"})),
    ] {
        let (url, played) = server(vec![answer]);
        let ran = keyed.run(&url, &args, "");
        assert!(
            ran.code == 1 && ran.out.is_empty() && !ran.err.is_empty(),
            "{ran:?}"
        );
        assert!(
            played.join().unwrap()[0]
                .line
                .starts_with("POST /admin/v1/backup ")
        );
        assert_eq!(
            std::fs::read_dir(keyed.dir.path()).unwrap().count(),
            1,
            "only the API key is left"
        );
    }
    std::fs::write(&out, "an earlier backup").unwrap();
    let ran = keyed.run("http://127.0.0.1:1", &args, "");
    assert!(ran.code == 2 && ran.err.contains("add --force"), "{ran:?}");
    assert_eq!(std::fs::read_to_string(&out).unwrap(), "an earlier backup");
}

#[test]
fn export_from_a_backup_asks_for_all_changes() {
    let keyed = KeyFileDir::new();
    let protection = Protection::by_passphrase();
    let (cluster, at) = (ClusterId(0x7f3a_c210), Timestamp(1_767_261_600_000));
    let header = BackupHeader {
        after: None,
        made_with: None,
        cluster,
        index: 5,
        at,
        release: "0.1.0".to_owned(),
        content_bytes: 1,
        protection,
        salt: [7; 32],
    };
    let key = BackupKey::derive(&header, None, Some("correct horse battery")).unwrap();
    let mut backup = Vec::new();
    curfew_backup::write(&b"x"[..], &header, &key, &mut backup).unwrap();
    std::fs::write(keyed.path("state.backup"), backup).unwrap();
    let part = json!({"after": "7f3ac210.5", "position": "7f3ac210.5", "until": at.to_string(), "revocations": [], "sessions": [], "api_keys": [],
        "policy": {"version": 1, "session_ttl_max_ms": 1, "idle_timeout_max_ms": 1}});
    let (url, played) = server(vec![answer(200, &part)]);
    let (from, out) = (keyed.path("state.backup"), keyed.path("ended.jsonl"));
    let args = [
        "revocations",
        "export",
        "--once",
        "--backup",
        from.to_str().unwrap(),
        "--out",
        out.to_str().unwrap(),
    ];
    let ran = keyed.run(&url, &args, "");
    assert_eq!(ran.code, 0, "{ran:?}");
    // The request must omit `until`, which would limit the response to the changes that the node
    // has retained.
    assert_eq!(
        played.join().unwrap()[0].line,
        "GET /v1/revocations/export?after=7f3ac210.5 HTTP/1.1"
    );
}

#[test]
fn backup_goes_only_to_an_ordinary_file() {
    let keyed = KeyFileDir::new();
    // This server should never receive a request.
    let (url, _unasked) = server(vec![answer(404, &json!({})); 3]);
    let device = keyed.path("device");
    std::os::unix::fs::symlink("/dev/null", &device).unwrap();
    for out in [
        "-",
        device.to_str().unwrap(),
        keyed.dir.path().to_str().unwrap(),
    ] {
        let ran = keyed.run(&url, &["backup", "--force", "--out", out], "");
        assert!(
            ran.code == 2 && ran.err.contains("is not an ordinary file"),
            "{out}: {ran:?}"
        );
    }
}

#[test]
fn passphrase_is_sent_in_the_body() {
    let keyed = KeyFileDir::new();
    let (out, file) = (keyed.path("state.backup"), keyed.path("passphrase"));
    std::fs::write(&file, "correct horse\n").unwrap();
    let (url, played) = server(vec![answer(403, &json!({"title": "no"}))]);
    keyed.run(
        &url,
        &[
            "backup",
            "--out",
            out.to_str().unwrap(),
            "--passphrase-file",
            file.to_str().unwrap(),
        ],
        "",
    );
    assert_eq!(
        played.join().unwrap()[0].body,
        json!({"passphrase": "correct horse"})
    );
    let argument = keyed.run(
        &url,
        &[
            "backup",
            "--out",
            out.to_str().unwrap(),
            "--passphrase",
            "correct horse",
        ],
        "",
    );
    assert_eq!(argument.code, 2);
}

fn replaced(at: &Value, by_this_request: bool) -> String {
    answer(
        200,
        &json!({"secret_id": "02", "replaced_at": at, "by_this_request": by_this_request, "api_keys": ["billing"], "members": [],
            "ended": {"signing_keys": 2, "sessions": 4, "api_keys": 1, "invitations": 0}, "index": 42, "position": "7f3ac210.42",
            "given_away": {"session_keys": 0, "shown_tokens": 0}}),
    )
}

#[test]
fn earlier_release_is_not_trusted_with_stored_sessions() {
    let keyed = KeyFileDir::new();
    let earlier = || {
        let body = json!({"secret_id": "02", "replaced_at": null, "by_this_request": false, "api_keys": [], "members": [],
            "ended": {"signing_keys": 2, "sessions": 0, "api_keys": 0, "invitations": 0}, "kids": ["abc"], "rewrapped": ["abc"],
            "index": 42, "position": "7f3ac210.42"});
        answer(200, &body)
    };
    let keep = [REPLACE, &["--yes", "--keep-sessions"]].concat();
    for command in [&keep[..], &["secret", "rewrap"]] {
        let (url, played) = server(vec![earlier()]);
        let ran = keyed.run(&url, command, "");
        assert!(
            ran.code == 1 && ran.err.contains("runs an earlier release"),
            "{ran:?}"
        );
        assert_eq!(played.join().unwrap().len(), 1);
    }
}

const REPLACE: &[&str] = &["secret", "replace", "--leaked"];

#[test]
fn only_the_hash_of_root_key_is_sent() {
    let keyed = KeyFileDir::new();
    let (url, played) = server(vec![
        replaced(&Value::Null, false),
        replaced(&json!("2026-01-01T10:00:00.000Z"), true),
    ]);
    let ran = keyed.run(&url, &[REPLACE, &["--yes", "--keep-sessions"]].concat(), "");
    assert_eq!(ran.code, 0, "{ran:?}");
    let key = ran.out.trim();
    assert!(
        key.starts_with(curfew_crypto::tokens::API_KEY_PREFIX) && !ran.err.contains(key),
        "{ran:?}"
    );
    assert!(
        ran.err.contains("4 sessions")
            && ran
                .err
                .contains("api-keys rotate NAME --out FILE`: billing"),
        "{ran:?}"
    );
    let seen = played.join().unwrap();
    assert_eq!(
        seen[0].body,
        json!({"keep_sessions": true, "keep_api_keys": false, "rewrapped": false, "dry_run": true})
    );
    let hash: Option<[u8; 32]> =
        curfew_model::domain::decode_exact(seen[1].body["root_key_hash"].as_str().unwrap());
    assert_eq!(hash, Some(curfew_crypto::tokens::hash_key(key).0));
    assert!(
        seen.iter().all(|seen| !seen.text.contains(key)) && seen[1].body["dry_run"] == json!(false)
    );
}

#[test]
fn secret_is_replaced_only_after_a_yes() {
    let keyed = KeyFileDir::new();
    let (url, played) = server(vec![replaced(&Value::Null, false)]);
    let ran = keyed.run(&url, REPLACE, "no\n");
    assert!(
        ran.code == 1
            && ran.out.is_empty()
            && ran.err.contains("4 sessions")
            && ran.err.contains("no changes were made"),
        "{ran:?}"
    );
    assert_eq!(played.join().unwrap().len(), 1);
    for (args, needle) in [
        (&["secret", "replace"][..], "secret rewrap"),
        (&["secret", "replace", "--leaked", "--json"], "--out FILE"),
    ] {
        let ran = keyed.run("http://127.0.0.1:9", args, "");
        assert!(ran.code == 2 && ran.err.contains(needle), "{ran:?}");
    }
}

#[test]
fn refused_replacement_leaves_no_key_file() {
    let keyed = KeyFileDir::new();
    let file = keyed.path("new-root.key");
    let problem = answer(
        409,
        &json!({"title": "A node lacks the cluster secret", "detail": "node 3", "code": "cluster_secret_lacking", "status": 409}),
    );
    let (url, played) = server(vec![replaced(&Value::Null, false), problem]);
    let ran = keyed.run(
        &url,
        &[REPLACE, &["--yes", "--out", file.to_str().unwrap()]].concat(),
        "",
    );
    assert!(
        ran.code == 1 && !file.exists() && ran.err.contains("the old one still is"),
        "{ran:?}"
    );
    drop(played);
}
