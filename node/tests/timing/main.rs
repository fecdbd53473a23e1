//! Tests that assert on measured time. They use the default timers, and must run one at a time
//! on an otherwise idle machine.

use curfew_platform::clock::Clock;
use curfew_service::json::parse_object;
use rustix::time::{ClockId, clock_gettime};
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use test_support::http::send;
use test_support::{ServeProcess, clean_command, connect, free_address};

#[test]
fn doctor_probes_unresponsive_addresses_concurrently() {
    let curfew = || clean_command(env!("CARGO_BIN_EXE_curfew"));
    let dir = tempfile::tempdir().expect("create temp directory");
    let sentinel = free_address();
    let node = ServeProcess::start(
        curfew()
            .env("CURFEW__REDIS__LISTEN", free_address().to_string())
            .env("CURFEW__SENTINEL__LISTEN", sentinel.to_string()),
        &dir.path().join("curfew-data"),
    );
    let admin = format!("http://{}", node.admin);
    let add_output = curfew()
        .args(["applications", "add", "shop", "--admin-url", &admin])
        .current_dir(&dir)
        .output()
        .expect("the command starts");
    assert!(add_output.status.success(), "{add_output:?}");

    let listener = TcpListener::bind(free_address()).expect("a free port");
    let unresponsive = listener.local_addr().expect("local address");
    let settings = format!(
        "{}CURFEW_URL=http://{}{}\nREDIS_SENTINELS={sentinel},{unresponsive}\n",
        String::from_utf8_lossy(&add_output.stdout),
        node.api,
        format!(",http://{unresponsive}").repeat(8),
    );
    std::fs::write(dir.path().join("shop.env"), settings).expect("write file");

    let clock = Clock::system();
    let start = clock.boot();
    let output = curfew()
        .args(["doctor", "--json", "--env-file", "shop.env"])
        .current_dir(&dir)
        .output()
        .expect("the command starts");
    let elapsed_ms = clock.boot().ms_since(start);

    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let findings = report["findings"].as_array().expect("findings").iter();
    let failed = findings.filter(|finding| finding["name"] == "address_fails");
    assert_eq!(
        (output.status.code(), failed.count()),
        (Some(0), 9),
        "{report}"
    );
    // Tried sequentially, the nine addresses would take 27 seconds.
    assert!(elapsed_ms < 15_000, "{elapsed_ms} ms");
}

#[test]
fn large_number_does_not_slow_down_json_parsing() {
    let items = "\"a\",{\"b\":[]},".repeat(4_000);
    let nested = |number: &str| {
        format!(
            "{}[{items}{number}]{}",
            "{\"a\":".repeat(28),
            "}".repeat(28)
        )
    };
    let small = parse_time_us(&nested("1"));
    let large = parse_time_us(&nested("1e30"));
    assert!(large < small * 2, "{large} us instead of {small} us");
}

/// Returns the lowest CPU time of several runs.
fn parse_time_us(json: &str) -> i64 {
    let run = |_| {
        let before = clock_gettime(ClockId::ThreadCPUTime);
        assert!(parse_object(json.as_bytes()).is_ok());
        let after = clock_gettime(ClockId::ThreadCPUTime);
        (after.tv_sec - before.tv_sec) * 1_000_000 + (after.tv_nsec - before.tv_nsec) / 1_000
    };
    (0..10).map(run).min().unwrap_or_default()
}

#[test]
fn system_clock_reports_no_jump() {
    let clock = Clock::system();
    for _ in 0..3 {
        assert_eq!(clock.read().jumps, 0);
    }
}

#[test]
fn confirmation_waits_for_unresponsive_verifier_lease_to_expire() {
    let directory = tempfile::tempdir().expect("a directory");
    let data_dir = directory.path().join("curfew-data");
    let node = ServeProcess::start(&mut clean_command(env!("CARGO_BIN_EXE_curfew")), &data_dir);
    let key = std::fs::read_to_string(data_dir.join("root.key")).expect("the root API key");
    let bearer = format!("Bearer {}", key.trim());
    let headers = [
        ("Authorization", bearer.as_str()),
        ("Content-Type", "application/json"),
    ];
    let request =
        |method, path, body: &str| send(node.api, method, path, &headers, body.as_bytes());
    request("POST", "/v1/sessions", r#"{"user_id": "ada"}"#).expect(201, "");
    let lease_ms = request("GET", "/v1/revocations", "").body["max_staleness_ms"]
        .as_u64()
        .expect("the lease duration");

    let mut verifier = connect(node.api).expect("a connection");
    write!(
        verifier,
        "GET /v1/revocations/stream?ack=1&stale=ask HTTP/1.1\r\nCurfew-Scopes: change, application\r\nHost: localhost\r\nAuthorization: {bearer}\r\n\r\n"
    ).expect("the request is sent");
    let mut lines = BufReader::new(&verifier).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains(r#""fresh":true"#)));

    let body = r#"{"user_id": "ada", "confirm": "everywhere"}"#;
    let response = request("POST", "/v1/sessions/revoke", body).expect(200, "");
    assert!(
        response.body["elapsed_ms"].as_u64() >= Some(lease_ms),
        "{response:?}"
    );
}
