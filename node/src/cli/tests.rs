//! Runs commands against a scripted HTTP server, and checks requests, output and exit codes.

use super::terminal::console::Input;
use super::*;
use curfew_backup::format::{BackupHeader, BackupKey, BackupKeySource};
use curfew_model::domain::{ClusterId, InvitationId, Timestamp};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::thread::JoinHandle;

const SESSION_ID: &str = "ses_AQEBAQEBAQEBAQEBAQEBAQ";
const TIMESTAMP: &str = "2026-01-01T10:00:00.000Z";

fn with_fields(mut object: Value, fields: Value) -> Value {
    let fields: serde_json::Map<_, _> = serde_json::from_value(fields).unwrap();
    object.as_object_mut().unwrap().extend(fields);
    object
}

fn session(fields: Value) -> Value {
    let active = json!({"session_id": SESSION_ID, "user_id": "u", "status": "active", "started_at": TIMESTAMP, "last_seen_at": TIMESTAMP, "expires_at": TIMESTAMP,
        "idle_expires_at": null, "attributes": {}, "factors": [], "claims": {}, "audience": ["curfew"], "version": 1});
    with_fields(active, fields)
}

/// A request that the server received.
#[derive(Debug)]
struct ReceivedRequest {
    request_line: String,
    headers: Vec<String>,
    raw_body: String,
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
fn spawn_server(responses: Vec<String>) -> (String, JoinHandle<Vec<ReceivedRequest>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        responses
            .into_iter()
            .map(|response| {
                let (stream, _) = listener.accept().unwrap();
                let request = read_request(&stream);
                (&stream).write_all(response.as_bytes()).unwrap();
                request
            })
            .collect()
    });
    (url, server)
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
    let mut request = ReceivedRequest {
        request_line: head.remove(0),
        headers: head,
        raw_body: String::new(),
        body: Value::Null,
    };
    if let Some(length) = request
        .header("content-length")
        .map(|length| length.parse().unwrap())
    {
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        request.body = serde_json::from_slice(&body).unwrap();
        request.raw_body = String::from_utf8(body).unwrap();
    }
    request
}

fn json_response(status: u16, body: &Value) -> String {
    let body = body.to_string();
    format!(
        "HTTP/1.1 {status} X\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn sse_response(frames: &str) -> String {
    format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n{frames}"
    )
}

#[derive(Debug)]
struct CommandOutput {
    code: u8,
    stdout: String,
    stderr: String,
}

/// Simulates a user typing at a terminal.
struct TerminalInput<'a>(&'a [u8]);

impl Read for TerminalInput<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.read(buf)
    }
}

impl Input for TerminalInput<'_> {
    fn is_interactive(&self) -> bool {
        true
    }
}

fn run_cli_with_serve(
    args: &[&str],
    input: &str,
    serve: impl FnOnce(Config) -> ExitCode,
) -> CommandOutput {
    run_cli_with_input(args, &mut input.as_bytes(), serve)
}

fn run_cli_with_input(
    args: &[&str],
    input: &mut dyn Input,
    serve: impl FnOnce(Config) -> ExitCode,
) -> CommandOutput {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let args = std::iter::once("curfew")
        .chain(args.iter().copied())
        .map(OsString::from);
    let exit_code = run_with_console(
        &mut Console {
            out: &mut out,
            err: &mut err,
            input,
            is_terminal: false,
        },
        None,
        args,
        |config, _| serve(config),
    );
    let code = (0..=u8::MAX)
        .find(|code| format!("{:?}", ExitCode::from(*code)) == format!("{exit_code:?}"))
        .unwrap();
    CommandOutput {
        code,
        stdout: String::from_utf8(out).unwrap(),
        stderr: String::from_utf8(err).unwrap(),
    }
}

fn run_cli(args: &[&str]) -> CommandOutput {
    run_cli_with_serve(args, "", |_| panic!("unexpected call to serve"))
}

/// A temporary directory with an API key file.
struct Fixture {
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("key"), "the-api-key\n").unwrap();
        Self { dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn run(&self, url: &str, args: &[&str], input: &str) -> CommandOutput {
        self.run_with_input(url, args, &mut input.as_bytes())
    }

    fn run_with_input(&self, url: &str, args: &[&str], input: &mut dyn Input) -> CommandOutput {
        let key = self.path("key");
        let flags = [
            "--url",
            url,
            "--admin-url",
            url,
            "--key-file",
            key.to_str().unwrap(),
        ];
        run_cli_with_input(&[args, &flags].concat(), input, |_| {
            panic!("unexpected call to serve")
        })
    }
}

#[test]
fn default_subcommand_is_serve() {
    for args in [&["--data-dir", "/x"][..], &["serve", "--data-dir", "/x"]] {
        let mut data_dir = None;
        let output = run_cli_with_serve(args, "", |config| {
            data_dir = Some(config.node.data_dir);
            ExitCode::from(7)
        });
        assert_eq!(
            (output.code, data_dir),
            (7, Some(PathBuf::from("/x"))),
            "{args:?}"
        );
    }
}

#[test]
fn usage_errors_print_reason_and_exit_with_status_2() {
    let fixture = Fixture::new();
    let missing_path = fixture.path("missing.toml").display().to_string();
    for (args, needle) in [
        (
            &["--config", &missing_path][..],
            "missing.toml): cannot be read",
        ),
        (
            &["config", "check", "--config", &missing_path],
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
                fixture.path("key").to_str().unwrap(),
            ],
            "--claims is not a JSON object",
        ),
        (
            &["cluster", "status", "--key-file", &missing_path],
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
        let output = run_cli(args);
        assert_eq!(output.code, 2, "{args:?}: {output:?}");
        assert!(
            output.stderr.contains(needle) && output.stdout.is_empty(),
            "{args:?}: {output:?} lacks {needle:?}"
        );
    }
}

#[test]
fn help_goes_to_standard_output() {
    let output = run_cli(&["--help"]);
    assert_eq!((output.code, output.stderr.as_str()), (0, ""));
    assert!(output.stdout.contains("Exit codes"), "{output:?}");
}

#[test]
fn version_command_matches_the_flag() {
    let output = run_cli(&["version"]);
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(
        output.stdout,
        format!("curfew {}\n", curfew_server::VERSION)
    );
    assert_eq!(output.stdout, run_cli(&["--version"]).stdout);
}

#[test]
fn health_succeeds_only_if_node_is_ready() {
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
        let (url, server) = spawn_server(vec![json_response(status, &body)]);
        let output = run_cli(&["health", "--admin-url", &url]);
        assert!(
            output.code == code
                && [output.stdout.as_str(), &output.stderr]
                    .concat()
                    .contains(expected),
            "{status}: {output:?}"
        );
        let requests = server.join().unwrap();
        assert!(
            requests[0].request_line.starts_with("GET /readyz?verbose ")
                && requests[0].header("authorization").is_none(),
            "{requests:?}"
        );
    }
    let unreachable_url = format!("http://{}", test_support::free_address());
    let output = run_cli(&["health", "--admin-url", &unreachable_url]);
    assert!(
        output.code == 1 && output.stderr.contains("cannot be reached"),
        "{output:?}"
    );
}

#[test]
fn config_check_prints_settings_without_starting_node() {
    let fixture = Fixture::new();
    let data_dir = fixture.path("data");
    let output = run_cli(&["config", "check", "--data-dir", data_dir.to_str().unwrap()]);
    assert_eq!(output.code, 0, "{output:?}");
    assert!(
        output.stdout.contains("a single-node cluster") && output.stdout.contains("127.0.0.1:7400"),
        "{output:?}"
    );
    assert!(!data_dir.exists());
    let file = fixture.path("curfew.toml");
    std::fs::write(
        &file,
        format!("[backup]\ndirectory = {:?}", fixture.path("missing")),
    )
    .unwrap();
    let output = run_cli(&[
        "config",
        "check",
        "--config",
        file.to_str().unwrap(),
        "--data-dir",
        data_dir.to_str().unwrap(),
    ]);
    assert!(
        output.code == 0
            && output
                .stderr
                .contains("no scheduled backups: backup.directory, "),
        "{output:?}"
    );
    let json = run_cli(&["config", "check", "--json"]);
    let mut expected = Config::default();
    expected.peer.listen = Some(expected.peer_listen());
    assert_eq!(
        serde_json::from_str::<Config>(&json.stdout).unwrap(),
        expected
    );
    assert!(json.stdout.contains("127.0.0.1:7402"), "{json:?}");
}

#[test]
fn reads_invitation_from_file_or_stdin() {
    let fixture = Fixture::new();
    let code = curfew_consensus::raft::InvitationCode {
        cluster: ClusterId(7),
        id: InvitationId([1; 12]),
        secret: [2; 32],
        addresses: vec!["10.0.0.1:7402".to_owned()],
    };
    let data_dir = fixture.path("data");
    let file = fixture.path("invitation");
    std::fs::write(&file, format!("\u{feff}\"{code}\"\r\n")).unwrap();
    let join = |extra_args: &[&str], input: &str| {
        let mut out = Vec::new();
        let mut err = Vec::new();
        let mut invitation = None;
        let mut console = Console {
            out: &mut out,
            err: &mut err,
            input: &mut input.as_bytes(),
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
        .chain(extra_args.iter().copied())
        .map(OsString::from);
        let _ = run_with_console(&mut console, None, args, |_, launch| {
            invitation = launch.invitation;
            ExitCode::SUCCESS
        });
        (invitation, String::from_utf8(err).unwrap())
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
    let (_, stderr) = join(&[], "cfi_AAAA");
    assert!(
        stderr.contains("standard input") && stderr.contains("copy it again"),
        "{stderr}"
    );
    let (_, stderr) = join(&[&code.to_string()], "");
    assert!(
        stderr.contains("paste the invitation") && !stderr.contains("cfi_"),
        "{stderr}"
    );
}

#[test]
fn connection_error_mentions_url_and_flag() {
    let unused_address = test_support::free_address();
    let url = format!("http://{unused_address}");
    let output = Fixture::new().run(&url, &["cluster", "status"], "");
    assert_eq!(output.code, 1);
    assert!(
        output
            .stderr
            .starts_with(&format!("error: {url} cannot be reached"))
            && output.stderr.contains("--admin-url"),
        "{output:?}"
    );
    let output = Fixture::new().run(&url, &["revocations", "follow"], "");
    assert_eq!(output.code, 1);
    assert!(
        output.stderr.contains("set another one with --url"),
        "{output:?}"
    );
}

#[test]
fn rejection_shows_code_and_request_id() {
    let problem = json!({"title": "Not Found", "status": 404, "detail": "there is no such session", "code": "session_not_found", "request_id": "r-9"});
    let (url, server) = spawn_server(vec![json_response(404, &problem)]);
    let output = Fixture::new().run(&url, &["session", "show", "ses/../x"], "");
    assert_eq!(
        (output.code, output.stderr.as_str()),
        (
            1,
            "error: there is no such session (session_not_found, request r-9)\n"
        )
    );
    let requests = server.join().unwrap();
    assert_eq!(
        requests[0].request_line,
        "GET /v1/sessions/ses%2F..%2Fx HTTP/1.1"
    );
    assert_eq!(
        requests[0].header("authorization"),
        Some("Bearer the-api-key")
    );
}

#[test]
fn session_start_prints_token() {
    let start_response = json!({"session": session(json!({"audience": ["billing"], "of_a_later_release": 1})),
        "session_token": "cft_secret", "session_jwt": "eyJ", "jwt_expires_at": "2026-01-01T10:05:00.000Z"});
    let (url, server) = spawn_server(vec![
        json_response(201, &start_response),
        json_response(201, &start_response),
    ]);
    let fixture = Fixture::new();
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
    let output = fixture.run(&url, &args, "");
    assert_eq!(output.code, 0, "{output:?}");
    assert!(
        output.stdout.contains("session token  cft_secret\n")
            && output.stdout.contains("idle until     -\n"),
        "{output:?}"
    );
    assert!(
        output.stderr.contains("cannot be shown again"),
        "{output:?}"
    );
    let raw = fixture.run(
        &url,
        &["session", "start", "u", "--json", "--idempotency-key", "k1"],
        "",
    );
    assert_eq!(
        serde_json::from_str::<Value>(&raw.stdout).unwrap(),
        start_response
    );
    let requests = server.join().unwrap();
    assert_eq!(
        requests[0].body,
        json!({"user_id": "u", "ttl_seconds": 60, "audience": ["billing"], "claims": {"role": "admin"}})
    );
    assert_eq!(requests[1].body, json!({"user_id": "u"}));
    assert_eq!(
        (
            requests[0].header("idempotency-key"),
            requests[1].header("idempotency-key")
        ),
        (None, Some("k1"))
    );
}

#[test]
fn reads_credentials_from_file_or_stdin() {
    let session =
        json!({"session": session(json!({})), "session_jwt": "eyJ", "jwt_expires_at": TIMESTAMP});
    let revoke_response =
        json!({"revoked": 1, "index": 7, "position": "7f3ac210.7", "elapsed_ms": 2});
    let (url, server) = spawn_server(vec![
        json_response(200, &session),
        json_response(200, &session),
        json_response(200, &revoke_response),
    ]);
    let fixture = Fixture::new();
    std::fs::write(fixture.path("jwt"), "eyJ.x.y").unwrap();
    let jwt = fixture.path("jwt").display().to_string();
    assert_eq!(
        fixture
            .run(
                &url,
                &["session", "authenticate", "--token-file", "-", "--strict"],
                "cft_1\n"
            )
            .code,
        0
    );
    assert_eq!(
        fixture
            .run(&url, &["session", "authenticate", "--jwt-file", &jwt], "")
            .code,
        0
    );
    let output = fixture.run(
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
        output.stdout,
        "1 session revoked at position 7f3ac210.7 in 2 ms\n"
    );
    let bodies: Vec<_> = server
        .join()
        .unwrap()
        .into_iter()
        .map(|request| request.body)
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
        let result = Fixture::new().run("http://127.0.0.1:0", &args, "");
        assert_eq!(result.code, 2, "{result:?}");
        assert!(result.stderr.contains("--user"), "{result:?}");
        assert!(!result.stderr.contains(value), "{result:?}");
    }
}

#[test]
fn revoke_prints_session_count() {
    let revoke_response =
        |n: u64| json!({"revoked": n, "index": 7, "position": "7f3ac210.7", "elapsed_ms": 2});
    let (url, server) = spawn_server(vec![
        json_response(200, &revoke_response(0)),
        json_response(200, &revoke_response(12)),
    ]);
    let fixture = Fixture::new();
    assert_eq!(
        fixture
            .run(&url, &["session", "revoke", SESSION_ID], "")
            .stdout,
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
        fixture.run(&url, &args, "").stdout,
        "12 sessions would be revoked; nothing was changed\n"
    );
    let requests = server.join().unwrap();
    assert_eq!(requests[0].body, json!({"session_id": SESSION_ID}));
    assert_eq!(
        requests[1].body,
        json!({"user_id": "u", "except_session_id": "ses_1", "dry_run": true})
    );
}

#[test]
fn session_show_prints_who_revoked_the_session() {
    let session = session(
        json!({"status": "revoked", "ended_at": TIMESTAMP, "revoked": {"at": TIMESTAMP, "by": "billing", "index": 4, "reason": "lost \"laptop\""}}),
    );
    let (url, _) = spawn_server(vec![json_response(200, &json!({"session": session}))]);
    let output = Fixture::new().run(&url, &["session", "show", "ses_1"], "");
    assert!(
        output
            .stdout
            .contains("revoked     by billing, index 4: lost \"laptop\"\n"),
        "{output:?}"
    );
}

#[test]
fn session_list_is_paginated() {
    let page = json!({"sessions": [session(json!({}))], "next_cursor": "c2"});
    let (url, server) = spawn_server(vec![json_response(200, &page)]);
    let output = Fixture::new().run(
        &url,
        &[
            "session", "list", "a/b", "--all", "--limit", "1", "--cursor", "c1",
        ],
        "",
    );
    assert!(
        output.stdout.contains(SESSION_ID) && output.stderr.contains("--cursor c2"),
        "{output:?}"
    );
    assert_eq!(
        server.join().unwrap()[0].request_line,
        "GET /v1/users/sessions?user_id=a%2Fb&status=all&limit=1&cursor=c1 HTTP/1.1"
    );
}

#[test]
fn empty_list_explains_unicode_escape_in_user_id() {
    let page = json!({"sessions": [], "next_cursor": null});
    for (user, is_explained) in [("ad<U+00AD>min", true), ("admin", false)] {
        let (url, _) = spawn_server(vec![json_response(200, &page)]);
        let output = Fixture::new().run(&url, &["session", "list", user], "");
        assert_eq!(
            output.stderr.contains("an invisible character"),
            is_explained,
            "{output:?}"
        );
    }
}

#[test]
fn list_shows_devices() {
    let agent = "Mozilla/5.0 (Windows NT 10.0; rv:133.0) Gecko/20100101 Firefox/133.0";
    let attributes =
        json!({"device_name": "Desk", "user_agent": agent, "ip": "192.0.2.7", "place": "Graz"});
    let sessions = [json!({ "attributes": attributes }), json!({})].map(session);
    let page = json!({"sessions": sessions, "next_cursor": null});
    let (url, _) = spawn_server(vec![json_response(200, &page)]);
    let output = Fixture::new().run(&url, &["session", "list", "u"], "");
    let last_cells: Vec<_> = output
        .stdout
        .lines()
        .flat_map(|line| line.rsplit("  ").next())
        .collect();
    assert_eq!(
        last_cells,
        ["device", "Desk, Firefox on Windows, 192.0.2.7, Graz", "-"]
    );
}

#[test]
fn invisible_characters_are_escaped_except_in_json() {
    let user = "evil\u{202e}gnp.exe";
    let body = json!({"session": session(json!({"user_id": user, "attributes": {"place": user}}))});
    let (url, _) = spawn_server(vec![json_response(200, &body), json_response(200, &body)]);
    let table = Fixture::new().run(&url, &["session", "show", SESSION_ID], "");
    assert_eq!(
        table.stdout.matches("evil<U+202E>gnp.exe").count(),
        2,
        "{table:?}"
    );
    let json = Fixture::new().run(&url, &["session", "show", SESSION_ID, "--json"], "");
    assert_eq!(serde_json::from_str::<Value>(&json.stdout).unwrap(), body);
}

#[test]
fn dot_segment_ids_are_rejected_locally() {
    // The server is closed, so sending a request would exit with status 1 instead of 2.
    let (unreachable_url, server) = spawn_server(vec![]);
    server.join().unwrap();
    for command in [
        &["session", "show"][..],
        &["keys", "withdraw"],
        &["cluster", "invitations", "revoke"],
    ] {
        for dots in [".", ".."] {
            let output = Fixture::new().run(&unreachable_url, &[command, &[dots]].concat(), "");
            let expected = format!("error: \"{dots}\" is not a valid ID\n");
            assert_eq!((output.code, output.stderr), (2, expected), "{command:?}");
        }
    }
}

fn member(fields: Value) -> Value {
    let leader = json!({"node_id": 1, "role": "leader", "voter": true, "peer": "127.0.0.1:7412", "api": "127.0.0.1:7410", "reachable": true,
        "store_uuid": curfew_model::domain::StoreUuid::default().to_string(), "matched_index": 4711, "lag_ms": 2, "clock_offset_ms": null, "version": "0.1.0"});
    with_fields(leader, fields)
}

fn cluster_status() -> Value {
    json!({"cluster_id": "7f3ac210", "position": "7f3ac210.4711", "node_id": 2, "leader": {"node_id": 1, "api": "127.0.0.1:7410"}, "term": 3,
        "recent_leaders": [], "findings": [],
        "failure_tolerance": 0, "members": [member(json!({})), member(json!({"node_id": 3, "role": "follower", "reachable": false}))],
        "node": {"role": "follower", "committed_index": 4711, "applied_index": 4710, "fresh": true, "staleness_ms": 12, "version": "0.1.0",
            "digest": {"index": 4710, "sha256": "00"}, "uptime_seconds": 5}})
}

#[test]
fn status_exits_nonzero_only_if_a_check_fails() {
    for (level, code) in [("ok", 0), ("warning", 0), ("failure", 1)] {
        let mut status = cluster_status();
        status["findings"] = json!([{"name": "of_a_later_release", "level": level, "summary": "", "title": "It is so",
            "effect": "", "remedy": ["Do that."]}]);
        for command in [
            &["cluster", "status"][..],
            &["cluster", "status", "--json"],
            &["status"],
        ] {
            let (url, _) = spawn_server(vec![json_response(200, &status)]);
            let output = Fixture::new().run(&url, command, "");
            assert_eq!(
                (output.code, output.stderr.as_str()),
                (code, ""),
                "{output:?}"
            );
            assert!(
                output.stdout.contains("It is so") && output.stdout.contains("Do that."),
                "{output:?}"
            );
        }
    }
}

#[test]
fn cluster_status_prints_summary_and_members() {
    let (url, server) = spawn_server(vec![json_response(200, &cluster_status())]);
    let output = Fixture::new().run(&url, &["cluster", "status"], "");
    assert_eq!(output.code, 0, "{output:?}");
    for needle in [
        "leader             node 1 at 127.0.0.1:7410",
        "2 (follower, fresh, staleness 12 ms)",
        "4710 of 4711",
        "0 of 2 voters",
        "1     leader ",
    ] {
        assert!(
            output.stdout.contains(needle),
            "{:?} lacks {needle:?}",
            output.stdout
        );
    }
    assert_eq!(
        server.join().unwrap()[0].request_line,
        "GET /admin/v1/cluster HTTP/1.1"
    );
}

/// A writer that fails with `BrokenPipe` after a given number of flushes.
struct ClosingPipe {
    remaining_flushes: usize,
    out: Vec<u8>,
}

impl Write for ClosingPipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.remaining_flushes == 0 {
            Err(io::ErrorKind::BrokenPipe.into())
        } else {
            self.out.write(bytes)
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.remaining_flushes -= 1;
        Ok(())
    }
}

#[test]
fn status_watch_continues_after_failed_request() {
    let fixture = Fixture::new();
    let key = fixture.path("key");
    let watch = |is_terminal: bool, remaining_flushes: usize, extra_args: &[&str]| {
        let stale = json!({"status": 503, "detail": "the node is starting", "code": "node_stale"});
        let (url, _) = spawn_server(vec![
            json_response(200, &cluster_status()),
            json_response(503, &stale),
            json_response(200, &cluster_status()),
        ]);
        let mut out = ClosingPipe {
            remaining_flushes,
            out: Vec::new(),
        };
        let mut err = Vec::new();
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
            extra_args,
        ]
        .concat();
        let exit_code = run_with_console(
            &mut console,
            None,
            args.into_iter().map(OsString::from),
            |_, _| panic!("unexpected call to serve"),
        );
        assert_eq!(format!("{exit_code:?}"), format!("{:?}", ExitCode::SUCCESS));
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
fn membership_commands_send_request_and_print_members() {
    let success = || json_response(200, &json!({"index": 9, "position": "7f3ac210.9"}));
    let learner =
        member(json!({"node_id": 2, "role": "learner", "voter": false, "peer": "node-2:7402"}));
    let status = || {
        json_response(
            200,
            &with_fields(cluster_status(), json!({"members": [learner]})),
        )
    };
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
        let (url, server) = spawn_server(vec![success(), status()]);
        let output = Fixture::new().run(&url, &[&["cluster"], args].concat(), "");
        assert!(
            output.code == 0
                && output.stdout.contains("node-2:7402")
                && output.stderr.contains("done at position 7f3ac210.9"),
            "{output:?}"
        );
        let requests = server.join().unwrap();
        assert_eq!(
            (requests[0].request_line.as_str(), &requests[0].body),
            (&*format!("{line} HTTP/1.1"), &body)
        );
    }
}

#[test]
fn member_removal_prompts_for_confirmation() {
    let (url, _) = spawn_server(vec![]);
    let output = Fixture::new().run_with_input(
        &url,
        &["cluster", "remove", "3"],
        &mut TerminalInput(b"no\n"),
    );
    assert!(
        output.code == 1
            && output
                .stderr
                .contains("This removes node 3 from the cluster permanently")
            && output.stderr.contains("no changes were made"),
        "{output:?}"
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
fn follow_fails_over_without_missing_revocations() {
    let heartbeat = |fresh: bool| {
        let freshness_fields = json!({"index": 6, "fresh": fresh, "staleness_ms": 1, "max_staleness_ms": 2000, "boot": "b", "t_ms": 1, "now": TIMESTAMP});
        format!("event: heartbeat\ndata: {freshness_fields}\n\n")
    };
    let revocation_event = |index: u64, scopes: &[Value]| {
        let revocation = |scope: &Value| {
            with_fields(
                json!({"index": index, "at": TIMESTAMP, "until": TIMESTAMP}),
                scope.clone(),
            )
        };
        let data = json!({"index": index, "revocations": scopes.iter().map(revocation).collect::<Vec<_>>()});
        format!("id: 7f3ac210.{index}\nevent: revocation\ndata: {data}\n\n")
    };
    let first_event = revocation_event(
        5,
        &[
            json!({"scope": "session", "session_id": SESSION_ID, "user_id": "u", "reason": "logout"}),
        ],
    );
    let second_event = revocation_event(
        6,
        &[
            json!({"scope": "user", "user_id": "v", "rev_below": 6}),
            json!({"scope": "all", "rev_below": 6}),
        ],
    );
    let rejection = json!({"detail": "the API key is not known", "code": "unauthorized"});
    let (first_url, first_server) = spawn_server(vec![
        sse_response(&format!(
            "retry: 1000\nid: 7f3ac210.4\nevent: hello\ndata: {{\"fresh\":false}}\n\n{first_event}{}",
            &second_event[..second_event.len() - 1]
        )),
        sse_response("event: resync\ndata: {\"position\":\"7f3ac210.9\"}\n\n"),
    ]);
    let (second_url, second_server) = spawn_server(vec![
        sse_response(&format!(
            "{second_event}{}{}{}",
            heartbeat(false),
            heartbeat(false),
            heartbeat(true)
        )),
        json_response(401, &rejection),
    ]);
    let output = Fixture::new().run(
        &second_url,
        &[
            "revocations",
            "follow",
            "--url",
            &first_url,
            "--after",
            "7f3ac210.3",
        ],
        "",
    );
    assert_eq!(
        output.stdout,
        format!(
            "{TIMESTAMP} 7f3ac210.5 session {SESSION_ID} of u: logout\n{TIMESTAMP} 7f3ac210.6 all sessions of v started before index 6\n{TIMESTAMP} 7f3ac210.6 all sessions started before index 6\n"
        )
    );
    let resume_positions: Vec<_> = first_server
        .join()
        .unwrap()
        .iter()
        .chain(&second_server.join().unwrap())
        .map(|request| request.header("last-event-id").map(str::to_owned))
        .collect();
    assert_eq!(
        resume_positions,
        ["7f3ac210.3", "7f3ac210.6", "7f3ac210.5", "7f3ac210.6"]
            .map(|position| Some(position.to_owned()))
    );
    assert_eq!(output.code, 1);
    for needle in [
        "reconnected to",
        "resync:",
        "error: the API key is not known (unauthorized)",
    ] {
        assert!(
            output.stderr.contains(needle),
            "{:?} lacks {needle:?}",
            output.stderr
        );
    }
    assert_eq!(
        output.stderr.matches("the node is not fresh").count(),
        1,
        "{:?}",
        output.stderr
    );
}

#[test]
fn broken_pipe_exits_quietly_but_full_disk_fails() {
    struct FailingStream(io::ErrorKind);
    impl Write for FailingStream {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    for (kind, code, expected) in [
        (io::ErrorKind::BrokenPipe, ExitCode::SUCCESS, ""),
        (
            io::ErrorKind::StorageFull,
            ExitCode::FAILURE,
            "not be written",
        ),
    ] {
        let mut err = Vec::new();
        let mut console = Console {
            out: &mut FailingStream(kind),
            err: &mut err,
            input: &mut io::empty(),
            is_terminal: false,
        };
        let exit_code = run_with_console(
            &mut console,
            None,
            ["curfew", "config", "check", "--json"].map(OsString::from),
            |_, _| ExitCode::from(9),
        );
        assert_eq!(format!("{exit_code:?}"), format!("{code:?}"), "{kind}");
        let err = String::from_utf8(err).unwrap();
        assert!(
            err.contains(expected) && err.is_empty() == expected.is_empty(),
            "{kind}: {err}"
        );
    }
}

fn policy_response(version: u64, changes: &Value) -> Value {
    json!({"policy": {"jwt_ttl_seconds": 300, "idle_timeout_seconds": null, "jwt_alg": "ES256"}, "version": version, "since": "2026-01-01T10:00:00.000Z",
        "lingering": [], "position": "7f3ac210.9", "changed": changes})
}

#[test]
fn policy_get_diff_and_set() {
    let fixture = Fixture::new();
    let changes = json!([{"name": "jwt_ttl_seconds", "from": 300, "to": 60}]);
    let responses = [
        policy_response(1, &Value::Null),
        policy_response(1, &changes),
        policy_response(1, &json!([])),
        policy_response(2, &changes),
    ];
    let (url, server) = spawn_server(
        responses
            .iter()
            .map(|body| json_response(200, body))
            .collect(),
    );
    let get_output = fixture.run(&url, &["policy", "get"], "");
    assert!(
        get_output.code == 0
            && get_output.stdout.contains("jwt_ttl_seconds       300")
            && get_output.stdout.contains("idle_timeout_seconds  null"),
        "{get_output:?}"
    );
    let diff = fixture.run(&url, &["policy", "diff", "jwt_ttl_seconds=60"], "");
    assert_eq!((diff.code, diff.stderr.as_str()), (1, ""), "{diff:?}");
    assert!(
        diff.stdout.contains("setting          is   wanted")
            && diff.stdout.contains("jwt_ttl_seconds  300  60"),
        "{diff:?}"
    );
    let file = r#"{"policy": {"jwt_ttl_seconds": 60}, "version": 1}"#;
    let empty_diff = fixture.run(&url, &["policy", "diff", "--file", "-"], file);
    assert!(
        empty_diff.code == 0 && empty_diff.stderr.contains("nothing differs"),
        "{empty_diff:?}"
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
    let set_output = fixture.run(&url, &args, "");
    assert!(
        set_output.code == 0 && set_output.stderr.contains("version 2"),
        "{set_output:?}"
    );
    let requests = server.join().unwrap();
    assert_eq!(requests[0].request_line, "GET /admin/v1/policy HTTP/1.1");
    assert_eq!(
        requests[1].body,
        json!({"jwt_ttl_seconds": 60, "dry_run": true})
    );
    assert_eq!(
        requests[2].body,
        json!({"jwt_ttl_seconds": 60, "dry_run": true})
    );
    assert_eq!(
        (
            requests[3].request_line.as_str(),
            requests[3].header("if-match")
        ),
        ("PATCH /admin/v1/policy HTTP/1.1", Some("\"1\""))
    );
    assert_eq!(
        requests[3].body,
        json!({"preset": "aal2", "jwt_ttl_seconds": 60, "jwt_alg": "RS256", "idle_timeout_seconds": null})
    );
}

#[test]
fn policy_set_accepts_output_of_policy_get() {
    let fixture = Fixture::new();
    let policy = json!({"jwt_ttl_seconds": 300, "idle_timeout_seconds": null, "acr": {"aal2": [["pwd", "otp"]], "aal3": []}, "jwt_typ": "JWT",
        "refresh_by_expired_jwt": {"within_seconds": 5}, "rotate_on_reauthentication": false});
    let mut body = policy_response(1, &json!([]));
    body["policy"] = policy.clone();
    let (url, server) = spawn_server(vec![json_response(200, &body); 4]);
    for extra_args in [&[][..], &["--json"]] {
        let get_output = fixture.run(&url, &[&["policy", "get"], extra_args].concat(), "");
        let set_output = fixture.run(&url, &["policy", "set", "--file", "-"], &get_output.stdout);
        assert_eq!(set_output.code, 0, "{set_output:?}");
    }
    let requests = server.join().unwrap();
    assert_eq!((&requests[1].body, &requests[3].body), (&policy, &policy));
}

#[test]
fn invalid_policy_arguments_are_rejected_locally() {
    let fixture = Fixture::new();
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
        let output = fixture.run("http://127.0.0.1:9", args, input);
        assert!(
            output.code == 2 && output.stderr.contains(needle),
            "{args:?}: {output:?}"
        );
    }
}

fn api_key_response() -> Value {
    json!({"api_key": {"id": "key_AQEBAQEBAQEBAQEB", "name": "billing", "application": "billing", "scopes": ["sessions:read"], "created_by": "root",
        "created_at": "2026-01-01T10:00:00.000Z", "expires_at": null, "rotated_at": null, "overlap_until": null, "last_used_at": null,
        "own_sessions": false, "new_key_at_login": false, "suspended": false},
        "key": "cfk_the-secret"})
}

const CREATE_KEY_ARGS: &[&str] = &[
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
    let fixture = Fixture::new();
    let out_dir = tempfile::tempdir().unwrap();
    let out = out_dir.path().join("billing.key");
    let args_with_out = |extra_args: &[&'static str]| {
        [
            CREATE_KEY_ARGS,
            &["--out", out.to_str().unwrap()],
            extra_args,
        ]
        .concat()
    };
    let (url, server) = spawn_server(vec![json_response(201, &api_key_response())]);
    let output = fixture.run(
        &url,
        &args_with_out(&["--expires-in", "90d", "--application", "shop"]),
        "",
    );
    assert_eq!(output.code, 0, "{output:?}");
    assert!(
        !output.stdout.contains("cfk_the-secret")
            && !output.stderr.contains("cfk_the-secret")
            && output.stdout.contains(out.to_str().unwrap()),
        "{output:?}"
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
    let request = server.join().unwrap().remove(0);
    assert_eq!(request.request_line, "POST /admin/v1/api-keys HTTP/1.1");
    let scopes = ["sessions:read", "sessions:write", "admin:read"];
    assert_eq!(
        request.body,
        json!({"name": "billing", "scopes": scopes, "application": "shop", "expires_in_seconds": 7_776_000})
    );
    // Nothing listens at this address, so sending a request would produce a different error.
    let output = fixture.run("http://127.0.0.1:1", &args_with_out(&[]), "");
    assert!(
        output.code == 2 && output.stderr.contains("exists"),
        "{output:?}"
    );
}

#[test]
fn piped_output_is_bare_api_key_or_json() {
    let fixture = Fixture::new();
    let (url, server) = spawn_server(vec![
        json_response(201, &api_key_response()),
        json_response(201, &api_key_response()),
    ]);
    let output = fixture.run(&url, CREATE_KEY_ARGS, "");
    assert_eq!(
        (output.code, output.stdout.as_str()),
        (0, "cfk_the-secret\n"),
        "{output:?}"
    );
    assert!(
        output.stderr.contains("billing") && !output.stderr.contains("cfk_the-secret"),
        "{output:?}"
    );
    let output = fixture.run(&url, &[CREATE_KEY_ARGS, &["--json"]].concat(), "");
    assert_eq!(
        serde_json::from_str::<Value>(&output.stdout).unwrap(),
        api_key_response()
    );
    drop(server);
}

#[test]
fn api_key_is_printed_to_stderr_if_stdout_fails() {
    struct FullStream;
    impl Write for FullStream {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::StorageFull.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let fixture = Fixture::new();
    for extra_args in [&[][..], &["--json"]] {
        let (url, server) = spawn_server(vec![json_response(201, &api_key_response())]);
        let key_file = fixture.path("key");
        let args = [
            &["curfew"],
            CREATE_KEY_ARGS,
            extra_args,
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
        let exit_code = run_with_console(
            &mut console,
            None,
            args.into_iter().map(OsString::from),
            |_, _| ExitCode::from(9),
        );
        assert_eq!(format!("{exit_code:?}"), format!("{:?}", ExitCode::FAILURE));
        let err = String::from_utf8(err).unwrap();
        assert!(
            err.lines().any(|line| line == "cfk_the-secret")
                && err.contains("Save the API key above"),
            "{err}"
        );
        server.join().unwrap();
    }
}

#[test]
fn unknown_outcome_prints_recovery_advice() {
    let fixture = Fixture::new();
    let key = "key_AQEBAQEBAQEBAQEB";
    let timeout_response = json_response(
        504,
        &json!({"title": "The outcome is unknown", "code": "outcome_unknown", "status": 504}),
    );
    let (url, server) = spawn_server(vec![timeout_response.clone(), timeout_response]);
    let cases = [
        (CREATE_KEY_ARGS, "revoke it"),
        (&["api-keys", "rotate", key][..], "rotate the key again"),
    ];
    for (args, advice) in cases {
        let output = fixture.run(&url, args, "");
        assert!(
            output.code == 1 && output.stderr.contains(advice),
            "{output:?}"
        );
    }
    server.join().unwrap();
    for (args, advice) in cases {
        let output = fixture.run(&url, args, "");
        assert!(
            output.code == 1
                && output.stderr.contains("cannot be reached")
                && !output.stderr.contains(advice),
            "expected a connection error: {output:?}"
        );
    }
}

#[test]
fn rejected_api_key_creation_leaves_no_file() {
    let fixture = Fixture::new();
    let out_dir = tempfile::tempdir().unwrap();
    let out = out_dir.path().join("billing.key");
    let problem = json!({"title": "The API key lacks a scope", "detail": "the API key lacks the scope admin:keys", "code": "insufficient_scope", "status": 403});
    let (url, server) = spawn_server(vec![json_response(403, &problem)]);
    let output = fixture.run(
        &url,
        &[CREATE_KEY_ARGS, &["--out", out.to_str().unwrap()]].concat(),
        "",
    );
    assert!(
        output.code == 1 && output.stderr.contains("admin:keys") && !out.exists(),
        "{output:?}"
    );
    drop(server);
}

#[test]
fn api_key_is_rotated_and_revoked_by_name() {
    let fixture = Fixture::new();
    let out_dir = tempfile::tempdir().unwrap();
    let out = out_dir.path().join("billing.key");
    std::fs::write(&out, "cfk_the-old-one").unwrap();
    let first_page = json!({"api_keys": [with_fields(api_key_response()["api_key"].take(), json!({"id": "key_AAAAAAAAAAAAAAAA", "name": "other"}))], "next_cursor": "c"});
    let second_page = json!({"api_keys": [api_key_response()["api_key"]], "next_cursor": null});
    let (url, server) = spawn_server(vec![
        json_response(200, &first_page),
        json_response(200, &second_page),
        json_response(200, &api_key_response()),
    ]);
    let output = fixture.run(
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
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(
        std::fs::read_to_string(&out).unwrap().trim(),
        "cfk_the-secret",
        "rotation should overwrite the old key file"
    );
    let lines: Vec<String> = server
        .join()
        .unwrap()
        .into_iter()
        .map(|request| request.request_line)
        .collect();
    assert_eq!(
        lines[1],
        "GET /admin/v1/api-keys?limit=1000&cursor=c HTTP/1.1"
    );
    assert_eq!(
        lines[2],
        "POST /admin/v1/api-keys/key_AQEBAQEBAQEBAQEB/rotate HTTP/1.1"
    );

    let (url, server) = spawn_server(vec![json_response(
        200,
        &json!({"index": 7, "position": "7f3ac210.7"}),
    )]);
    let output = fixture.run(&url, &["api-keys", "revoke", "key_AQEBAQEBAQEBAQEB"], "");
    assert!(
        output.code == 0 && output.stdout.contains("revoked at position 7f3ac210.7"),
        "{output:?}"
    );
    assert_eq!(
        server.join().unwrap()[0].request_line,
        "DELETE /admin/v1/api-keys/key_AQEBAQEBAQEBAQEB HTTP/1.1"
    );

    let (url, server) = spawn_server(vec![json_response(200, &second_page)]);
    let output = fixture.run(&url, &["api-keys", "revoke", "nobody"], "");
    assert!(
        output.code == 1 && output.stderr.contains("nobody"),
        "{output:?}"
    );
    drop(server);
}

#[test]
fn reset_root_rejects_admin_url() {
    let output = run_cli(&[
        "api-keys",
        "--admin-url",
        "http://10.0.0.1:7401",
        "reset-root",
    ]);
    assert!(
        output.code == 2 && output.stderr.contains("--data-dir"),
        "{output:?}"
    );
}

#[test]
fn api_keys_are_listed_as_a_table() {
    let fixture = Fixture::new();
    let (url, server) = spawn_server(vec![json_response(
        200,
        &json!({"api_keys": [api_key_response()["api_key"]], "next_cursor": "more"}),
    )]);
    let key = fixture.path("key");
    let output = run_cli(&[
        "api-keys",
        "--admin-url",
        &url,
        "--key-file",
        key.to_str().unwrap(),
        "list",
    ]);
    assert!(
        output.code == 0
            && output.stdout.contains("billing")
            && output.stdout.contains("sessions:read")
            && output.stderr.contains("--cursor more"),
        "{output:?}"
    );
    assert_eq!(
        server.join().unwrap()[0].request_line,
        "GET /admin/v1/api-keys?limit=100 HTTP/1.1"
    );
}

#[test]
fn session_start_output_is_accepted_as_credential_file() {
    let start_response = json!({"session": session(json!({"attributes": {"session token": "cft_other"}})),
        "session_token": "cft_secret", "session_jwt": "eyJ.x.y", "jwt_expires_at": "2026-01-01T10:05:00.000Z"});
    let revoke_response =
        json!({"revoked": 1, "index": 7, "position": "7f3ac210.7", "elapsed_ms": 2});
    let responses = [&start_response, &start_response, &revoke_response].repeat(2);
    let (url, server) = spawn_server(
        responses
            .iter()
            .map(|body| json_response(200, body))
            .collect(),
    );
    let fixture = Fixture::new();
    for args in [
        &["session", "start", "u"][..],
        &["session", "start", "u", "--json"],
    ] {
        let stdout = fixture.run(&url, args, "").stdout;
        assert_eq!(
            fixture
                .run(
                    &url,
                    &["session", "authenticate", "--token-file", "-"],
                    &stdout
                )
                .code,
            0,
            "{stdout}"
        );
        assert_eq!(
            fixture
                .run(&url, &["session", "revoke", "--jwt-file", "-"], &stdout)
                .code,
            0,
            "{stdout}"
        );
    }
    let bodies: Vec<_> = server
        .join()
        .unwrap()
        .into_iter()
        .map(|request| request.body)
        .collect();
    let token = json!({"session_token": "cft_secret"});
    let jwt = json!({"session_jwt": "eyJ.x.y"});
    assert_eq!(
        [&bodies[1..3], &bodies[4..6]].concat(),
        [token.clone(), jwt.clone(), token, jwt]
    );
}

#[test]
fn api_key_create_output_is_accepted_as_key_file() {
    let (url, server) = spawn_server(vec![
        json_response(201, &api_key_response()),
        json_response(201, &api_key_response()),
        json_response(200, &json!({"generation": 1, "keys": []})),
        json_response(200, &json!({"generation": 1, "keys": []})),
    ]);
    let fixture = Fixture::new();
    let key = fixture.path("key");
    let saved_key = fixture.path("kept");
    let flags = ["--admin-url", &url, "--key-file", key.to_str().unwrap()];
    let json = fixture
        .run(&url, &[CREATE_KEY_ARGS, &["--json"]].concat(), "")
        .stdout;
    let mut table = Vec::new();
    let mut err = Vec::new();
    let mut terminal = Console {
        out: &mut table,
        err: &mut err,
        input: &mut io::empty(),
        is_terminal: true,
    };
    let args = [&["curfew"], CREATE_KEY_ARGS, &flags]
        .concat()
        .into_iter()
        .map(OsString::from);
    let code = run_with_console(&mut terminal, None, args, |_, _| {
        panic!("unexpected call to serve")
    });
    assert_eq!(code, ExitCode::SUCCESS);
    for stdout in [json.into_bytes(), table] {
        std::fs::write(&saved_key, &stdout).unwrap();
        let output = run_cli(&[
            "keys",
            "list",
            "--admin-url",
            &url,
            "--key-file",
            saved_key.to_str().unwrap(),
        ]);
        assert_eq!(output.code, 0, "{output:?}");
    }
    let requests = server.join().unwrap();
    assert!(
        requests[2..]
            .iter()
            .all(|request| request.header("authorization") == Some("Bearer cfk_the-secret")),
        "{requests:?}"
    );
}

#[test]
fn revoking_all_sessions_prompts_for_confirmation() {
    const BEFORE: &str = "2026-01-01T10:00:00.000Z";
    let revoke_response = json_response(
        200,
        &json!({"revoked": 12, "index": 7, "position": "7f3ac210.7", "elapsed_ms": 2}),
    );
    let args = ["session", "revoke", "--issued-before", BEFORE];
    let (url, server) = spawn_server(vec![revoke_response; 6]);
    let fixture = Fixture::new();
    let declined_output = fixture.run_with_input(&url, &args, &mut TerminalInput(b"no\n"));
    assert!(
        declined_output.code == 1
            && declined_output.stderr.contains("revokes 12 sessions")
            && declined_output.stderr.contains("no changes were made"),
        "{declined_output:?}"
    );
    assert_eq!(
        fixture
            .run_with_input(&url, &args, &mut TerminalInput(b"yes\n"))
            .code,
        0
    );
    let forced_output = fixture.run_with_input(
        &url,
        &[&args[..], &["--yes"]].concat(),
        &mut TerminalInput(b""),
    );
    assert_eq!((forced_output.code, forced_output.stderr.as_str()), (0, ""));
    assert_eq!(
        fixture.run(&url, &args, "").code,
        0,
        "non-interactive use should not prompt"
    );
    let user_output = fixture.run_with_input(
        &url,
        &[&args[..], &["--user", "ada"]].concat(),
        &mut TerminalInput(b""),
    );
    assert_eq!(
        (user_output.code, user_output.stderr.as_str()),
        (0, ""),
        "revoking a single user's sessions should not prompt"
    );
    let bodies: Vec<_> = server
        .join()
        .unwrap()
        .into_iter()
        .map(|request| request.body)
        .collect();
    let dry_run = json!({"issued_before": BEFORE, "dry_run": true});
    let revoke = json!({"issued_before": BEFORE});
    assert_eq!(
        bodies,
        [
            dry_run.clone(),
            dry_run,
            revoke.clone(),
            revoke.clone(),
            revoke,
            json!({"issued_before": BEFORE, "user_id": "ada"})
        ]
    );
}

#[test]
fn withdrawing_signing_key_prompts_for_confirmation() {
    let (url, server) = spawn_server(vec![]);
    server.join().unwrap();
    let output = Fixture::new().run_with_input(
        &url,
        &["keys", "withdraw", "abc"],
        &mut TerminalInput(b"no\n"),
    );
    assert!(
        output.code == 1 && output.stderr.contains("no changes were made"),
        "{output:?}"
    );
}

#[test]
fn json_flag_formats_errors_as_json() {
    let problem = json!({"type": "urn:curfew:problem:conflict", "title": "T", "status": 409, "detail": "d", "code": "conflict", "request_id": "r-9"});
    let (url, server) = spawn_server(vec![
        json_response(409, &problem),
        json_response(409, &problem),
        json_response(502, &json!("<html>")),
    ]);
    let fixture = Fixture::new();
    let parse_stderr = |output: &CommandOutput| -> Value {
        serde_json::from_str(&output.stderr).unwrap_or_else(|error| panic!("{error}: {output:?}"))
    };
    let output = fixture.run(&url, &["session", "show", "ses_1", "--json"], "");
    assert_eq!((output.code, parse_stderr(&output)), (1, problem.clone()));
    let output = fixture.run(&url, &["policy", "diff", "a=1", "--json"], "");
    assert_eq!(
        (output.code, parse_stderr(&output)),
        (2, problem),
        "exit code 1 is reserved for differences"
    );
    let output = fixture.run(&url, &["session", "show", "ses_1", "--json"], "");
    assert!(
        output.code == 1 && parse_stderr(&output)["code"] == "cli_refused",
        "{output:?}"
    );
    server.join().unwrap();
    // With no responses to serve, the server closes immediately.
    let (unreachable_url, server) = spawn_server(vec![]);
    server.join().unwrap();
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
                &unreachable_url,
                "--key-file",
                fixture.path("key").to_str().unwrap(),
            ],
            1,
            "cli_failed",
        ),
    ] {
        let output = run_cli(args);
        let error = parse_stderr(&output);
        assert!(
            output.code == code && error["code"] == name && error["detail"].is_string(),
            "{args:?}: {output:?}"
        );
    }
}

#[test]
fn startup_errors_use_configured_log_format() {
    let fixture = Fixture::new();
    let file = fixture.path("curfew.toml");
    std::fs::write(&file, "[node]\nid = 0\n[log]\nformat = 'json'").unwrap();
    let output = run_cli(&["serve", "--config", file.to_str().unwrap()]);
    let event: Value = serde_json::from_str(&output.stderr).unwrap();
    assert!(
        output.code == 2
            && event["level"] == "ERROR"
            && event["message"].as_str().unwrap().contains("node.id"),
        "{output:?}"
    );
    for invalid_arg in ["--bogus", "--data-dir"] {
        let output = run_cli(&["serve", invalid_arg, "--config", file.to_str().unwrap()]);
        assert!(
            output.code == 2
                && serde_json::from_str::<Value>(&output.stderr).unwrap()["message"].is_string(),
            "{output:?}"
        );
    }
    let output = run_cli(&["verifier", "--log-format", "json", "--node", "nowhere"]);
    assert!(
        output.code == 2
            && serde_json::from_str::<Value>(&output.stderr).unwrap()["message"].is_string(),
        "{output:?}"
    );
}

#[test]
fn unparsable_response_fails_unless_output_is_json() {
    let incompatible_body = json!({"session": session(json!({"started_at": 1}))});
    let (url, _) = spawn_server(vec![json_response(200, &incompatible_body); 3]);
    let fixture = Fixture::new();
    let output = fixture.run(&url, &["session", "show", SESSION_ID], "");
    assert!(
        output.code == 1 && output.stdout.is_empty() && output.stderr.contains("cannot be read"),
        "{output:?}"
    );
    let output = fixture.run(&url, &["session", "show", SESSION_ID, "--json"], "");
    assert_eq!(
        (output.code, output.stdout),
        (0, format!("{incompatible_body}\n"))
    );
    let output = fixture.run(&url, CREATE_KEY_ARGS, "");
    assert!(
        output.code == 1
            && output
                .stderr
                .contains("may have been created without its secret"),
        "{output:?}"
    );
}

#[test]
fn claims_are_sent_verbatim() {
    let (url, server) = spawn_server(vec![json_response(
        201,
        &json!({"session": session(json!({}))}),
    )]);
    let output = Fixture::new().run(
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
    assert_eq!(output.code, 0, "{output:?}");
    assert!(
        server.join().unwrap()[0]
            .raw_body
            .contains(r#"{"n": 12345678901234567890123}"#)
    );
}

#[test]
fn incomplete_backup_is_not_saved() {
    let fixture = Fixture::new();
    let out = fixture.path("state.backup");
    let args = ["backup", "--out", out.to_str().unwrap()];
    // The body is shorter than its `Content-Length`, as if the node had been killed.
    let truncated_response = "HTTP/1.1 200 OK\r\nContent-Length: 5000\r\n\r\nCURFBKUP";
    for response in [
        "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nthesis".to_owned(),
        truncated_response.to_owned(),
        json_response(403, &json!({"title": "no"})),
    ] {
        let (url, server) = spawn_server(vec![response]);
        let output = fixture.run(&url, &args, "");
        assert!(
            output.code == 1 && output.stdout.is_empty() && !output.stderr.is_empty(),
            "{output:?}"
        );
        assert!(
            server.join().unwrap()[0]
                .request_line
                .starts_with("POST /admin/v1/backup ")
        );
        assert_eq!(
            std::fs::read_dir(fixture.dir.path()).unwrap().count(),
            1,
            "only the API key is left"
        );
    }
    std::fs::write(&out, "an earlier backup").unwrap();
    let output = fixture.run("http://127.0.0.1:1", &args, "");
    assert!(
        output.code == 2 && output.stderr.contains("add --force"),
        "{output:?}"
    );
    assert_eq!(std::fs::read_to_string(&out).unwrap(), "an earlier backup");
}

#[test]
fn export_from_backup_requests_all_changes() {
    let fixture = Fixture::new();
    let key_source = BackupKeySource::passphrase();
    let cluster = ClusterId(0x7f3a_c210);
    let at = Timestamp(1_767_261_600_000);
    let header = BackupHeader {
        history: None,
        after: None,
        config_fingerprint: None,
        cluster,
        index: 5,
        at,
        release: "0.1.0".to_owned(),
        content_bytes: 1,
        key_source,
        salt: [7; 32],
    };
    let key = BackupKey::derive(&header, None, Some("correct horse battery")).unwrap();
    let mut backup = Vec::new();
    curfew_backup::format::write(&b"x"[..], &header, &key, &mut backup).unwrap();
    std::fs::write(fixture.path("state.backup"), backup).unwrap();
    let part = json!({"after": "7f3ac210.5", "position": "7f3ac210.5", "until": at.to_string(), "revocations": [], "sessions": [], "api_keys": [],
        "policy": {"version": 1, "session_ttl_max_ms": 1, "idle_timeout_max_ms": 1}});
    let (url, server) = spawn_server(vec![json_response(200, &part)]);
    let backup_path = fixture.path("state.backup");
    let out = fixture.path("ended.jsonl");
    let args = [
        "revocations",
        "export",
        "--once",
        "--backup",
        backup_path.to_str().unwrap(),
        "--out",
        out.to_str().unwrap(),
    ];
    let output = fixture.run(&url, &args, "");
    assert_eq!(output.code, 0, "{output:?}");
    // The request must omit `until`, which would limit the response to the changes that the node
    // has retained.
    assert_eq!(
        server.join().unwrap()[0].request_line,
        "GET /v1/revocations/export?after=7f3ac210.5 HTTP/1.1"
    );
}

#[test]
fn backup_output_must_be_a_regular_file() {
    let fixture = Fixture::new();
    // This server should never receive a request.
    let (url, _server) = spawn_server(vec![json_response(404, &json!({})); 3]);
    let device = fixture.path("device");
    std::os::unix::fs::symlink("/dev/null", &device).unwrap();
    for out in [
        "-",
        device.to_str().unwrap(),
        fixture.dir.path().to_str().unwrap(),
    ] {
        let output = fixture.run(&url, &["backup", "--force", "--out", out], "");
        assert!(
            output.code == 2 && output.stderr.contains("is not an ordinary file"),
            "{out}: {output:?}"
        );
    }
}

#[test]
fn passphrase_is_sent_in_the_body() {
    let fixture = Fixture::new();
    let out = fixture.path("state.backup");
    let file = fixture.path("passphrase");
    std::fs::write(&file, "correct horse\n").unwrap();
    let (url, server) = spawn_server(vec![json_response(403, &json!({"title": "no"}))]);
    fixture.run(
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
        server.join().unwrap()[0].body,
        json!({"passphrase": "correct horse"})
    );
    let output = fixture.run(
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
    assert_eq!(output.code, 2);
}

fn replace_secret_response(replaced_at: &Value, by_this_request: bool) -> String {
    json_response(
        200,
        &json!({"secret_id": "02", "replaced_at": replaced_at, "by_this_request": by_this_request, "api_keys": ["billing"], "members": [],
            "ended": {"signing_keys": 2, "sessions": 4, "api_keys": 1, "invitations": 0, "cas": 0}, "index": 42, "position": "7f3ac210.42",
            "given_away": {"session_keys": 0, "shown_tokens": 0}}),
    )
}

const REPLACE_SECRET_ARGS: &[&str] = &["secret", "replace", "--leaked"];

#[test]
fn secret_replace_sends_only_root_key_hash() {
    let fixture = Fixture::new();
    let (url, server) = spawn_server(vec![
        replace_secret_response(&Value::Null, false),
        replace_secret_response(&json!("2026-01-01T10:00:00.000Z"), true),
    ]);
    let output = fixture.run(
        &url,
        &[REPLACE_SECRET_ARGS, &["--yes", "--keep-sessions"]].concat(),
        "",
    );
    assert_eq!(output.code, 0, "{output:?}");
    let key = output.stdout.trim();
    assert!(
        key.starts_with(curfew_crypto::tokens::API_KEY_PREFIX) && !output.stderr.contains(key),
        "{output:?}"
    );
    assert!(
        output.stderr.contains("4 sessions")
            && output
                .stderr
                .contains("api-keys rotate NAME --out FILE`: billing"),
        "{output:?}"
    );
    let requests = server.join().unwrap();
    assert_eq!(
        requests[0].body,
        json!({"keep_sessions": true, "keep_api_keys": false, "rewrapped": false, "dry_run": true})
    );
    let hash: Option<[u8; 32]> =
        curfew_model::domain::decode_exact(requests[1].body["root_key_hash"].as_str().unwrap());
    assert_eq!(hash, Some(curfew_crypto::tokens::hash_api_key(key).0));
    assert!(
        requests
            .iter()
            .all(|request| !request.raw_body.contains(key))
            && requests[1].body["dry_run"] == json!(false)
    );
}

#[test]
fn secret_replace_requires_confirmation() {
    let fixture = Fixture::new();
    let (url, server) = spawn_server(vec![replace_secret_response(&Value::Null, false)]);
    let output = fixture.run(&url, REPLACE_SECRET_ARGS, "no\n");
    assert!(
        output.code == 1
            && output.stdout.is_empty()
            && output.stderr.contains("4 sessions")
            && output.stderr.contains("no changes were made"),
        "{output:?}"
    );
    assert_eq!(server.join().unwrap().len(), 1);
    for (args, needle) in [
        (&["secret", "replace"][..], "secret rewrap"),
        (&["secret", "replace", "--leaked", "--json"], "--out FILE"),
    ] {
        let output = fixture.run("http://127.0.0.1:9", args, "");
        assert!(
            output.code == 2 && output.stderr.contains(needle),
            "{output:?}"
        );
    }
}

#[test]
fn rejected_secret_replacement_leaves_no_key_file() {
    let fixture = Fixture::new();
    let file = fixture.path("new-root.key");
    let problem = json_response(
        409,
        &json!({"title": "A node lacks the cluster secret", "detail": "node 3", "code": "cluster_secret_lacking", "status": 409}),
    );
    let (url, server) = spawn_server(vec![replace_secret_response(&Value::Null, false), problem]);
    let output = fixture.run(
        &url,
        &[
            REPLACE_SECRET_ARGS,
            &["--yes", "--out", file.to_str().unwrap()],
        ]
        .concat(),
        "",
    );
    assert!(
        output.code == 1 && !file.exists() && output.stderr.contains("the old one still is"),
        "{output:?}"
    );
    drop(server);
}

fn problem_response(status: u16, code: &str) -> String {
    json_response(
        status,
        &json!({"status": status, "code": code, "detail": "try later"}),
    )
}

#[test]
fn apply_waits_for_a_cluster_that_is_starting_or_upgrading() {
    let fixture = Fixture::new();
    let file = fixture.path("cluster.toml");
    std::fs::write(&file, "").unwrap();
    let done = json_response(
        200,
        &json!({"changes": {}, "undeclared": [], "warnings": []}),
    );
    let (url, _) = spawn_server(vec![
        problem_response(503, "not_formed"),
        problem_response(503, "node_stale"),
        done,
    ]);
    let output = fixture.run(&url, &["apply", file.to_str().unwrap(), "--wait", "1m"], "");
    assert_eq!(output.code, 0, "{output:?}");
}

#[test]
fn session_write_fails_over_with_one_idempotency_key() {
    let ok = json_response(200, &json!({}));
    let (silent, first) = spawn_server(vec![ok.clone(), String::new()]);
    let (healthy, second) = spawn_server(vec![ok]);
    let urls = format!("http://{},{silent},{healthy}", test_support::free_address());
    let output = Fixture::new().run(&urls, &["session", "revoke", SESSION_ID, "--json"], "");
    assert_eq!(output.code, 0, "{output:?}");
    let [first, second] = [first, second].map(|server| server.join().unwrap().pop().unwrap());
    assert_eq!(
        first.header("idempotency-key").unwrap(),
        second.header("idempotency-key").unwrap()
    );
}

#[test]
fn admin_write_fails_over_only_if_it_was_not_applied() {
    let ok = json_response(200, &json!({}));
    for (response, code) in [
        (problem_response(503, "no_leader"), 0),
        (problem_response(504, "outcome_unknown"), 1),
        (String::new(), 1),
    ] {
        let (failing, server) = spawn_server(vec![ok.clone(), response]);
        let (healthy, _) = spawn_server(vec![ok.clone()]);
        let output = Fixture::new().run(
            &format!("{failing},{healthy}"),
            &["applications", "remove", "shop", "--json"],
            "",
        );
        assert_eq!(output.code, code, "{output:?}");
        assert_eq!(server.join().unwrap()[1].header("idempotency-key"), None);
    }
}

#[test]
fn later_rejection_does_not_hide_an_unknown_outcome() {
    for status in [401, 503] {
        let (silent, _) = spawn_server(vec![json_response(200, &json!({})), String::new()]);
        let (rejecting, _) = spawn_server(vec![problem_response(status, "rejected")]);
        let output = Fixture::new().run(
            &format!("{silent},{rejecting}"),
            &["session", "revoke", SESSION_ID],
            "",
        );
        assert!(
            output.stderr.contains("may have taken effect"),
            "{output:?}"
        );
    }
}

#[test]
fn usage_errors_point_to_the_right_command() {
    for (args, hint) in [
        (&["frobnicate"][..], "doctor"),
        (&["sessions", "kill"], "revoke"),
        (&["cluster", "add"], "curfew cluster invite"),
    ] {
        let output = run_cli(args);
        assert!(
            output.code == 2 && output.stderr.contains(hint),
            "{output:?}"
        );
    }
}

#[test]
fn policy_set_asks_before_it_shortens_sessions() {
    let effects =
        json!({"sessions_shortened": 12, "warnings": ["it shortens 12 existing sessions"]});
    let response = json_response(
        200,
        &with_fields(
            policy_response(2, &json!([{"name": "a", "from": 2, "to": 1}])),
            effects,
        ),
    );
    let (url, server) = spawn_server(vec![response; 5]);
    let fixture = Fixture::new();
    let args = ["policy", "set", "--preset", "aal3"];
    let declined = fixture.run_with_input(&url, &args, &mut TerminalInput(b"no\n"));
    assert!(
        declined.code == 1 && declined.stderr.contains("will shorten: 12"),
        "{declined:?}"
    );
    for output in [
        fixture.run_with_input(&url, &args, &mut TerminalInput(b"yes\n")),
        fixture.run_with_input(
            &url,
            &[&args[..], &["--yes"]].concat(),
            &mut TerminalInput(b""),
        ),
        fixture.run(&url, &[&args[..], &["--json"]].concat(), ""),
    ] {
        assert!(
            output.code == 0 && output.stderr.contains("warning: it shortens 12"),
            "{output:?}"
        );
    }
    let requests = server.join().unwrap();
    let dry_runs: Vec<_> = requests
        .iter()
        .map(|request| request.body["dry_run"] == true)
        .collect();
    assert_eq!(dry_runs, [true, true, false, false, false]);
}

#[test]
fn policy_saved_by_an_earlier_release_turns_later_settings_off() {
    let names = curfew_model::domain::SETTINGS
        .iter()
        .map(|setting| setting.name);
    let current: serde_json::Map<_, _> = names.map(|name| (name.to_owned(), json!(1))).collect();
    let mut saved = current.clone();
    let later =
        json!({"session_max_age_seconds": null, "voters": null, "replace_after_seconds": 20});
    saved.retain(|name, _| later.get(name).is_none());
    saved.insert("audit_retention_seconds".to_owned(), json!(5));
    let mut partial = saved.clone();
    partial.remove("jwt_ttl_seconds");

    let response = with_fields(policy_response(1, &json!([])), json!({"policy": current}));
    let (url, server) = spawn_server(vec![json_response(200, &response); 3]);
    for policy in [&saved, &partial] {
        let file = json!({"policy": policy, "version": 1}).to_string();
        let output = Fixture::new().run(&url, &["policy", "set", "--file", "-"], &file);
        assert_eq!(output.code, 0, "{output:?}");
    }
    let requests = server.join().unwrap();
    assert_eq!(requests[1].body, with_fields(saved.into(), later));
    assert_eq!(requests[2].body, Value::from(partial));
}
