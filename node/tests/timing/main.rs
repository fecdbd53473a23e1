//! Tests that assert an upper bound on elapsed time. They use the default timers, and must run one
//! at a time on an otherwise idle machine.

use curfew_platform::clock::Clock;
use serde_json::Value;
use std::net::TcpListener;
use test_support::{ServeProcess, clean_command, free_address};

#[test]
fn silent_addresses_are_tried_at_once() {
    let curfew = || clean_command(env!("CARGO_BIN_EXE_curfew"));
    let (folder, sentinel) = (tempfile::tempdir().expect("a folder"), free_address());
    let node = ServeProcess::start(
        curfew()
            .env("CURFEW__REDIS__LISTEN", free_address().to_string())
            .env("CURFEW__SENTINEL__LISTEN", sentinel.to_string()),
        &folder.path().join("curfew-data"),
    );
    let admin = format!("http://{}", node.admin);
    let added = curfew()
        .args(["applications", "add", "shop", "--admin-url", &admin])
        .current_dir(&folder)
        .output()
        .expect("the command starts");
    assert!(added.status.success(), "{added:?}");

    let listener = TcpListener::bind(free_address()).expect("a free port");
    let silent = listener.local_addr().expect("it is bound");
    let settings = format!(
        "{}CURFEW_URL=http://{}{}\nREDIS_SENTINELS={sentinel},{silent}\n",
        String::from_utf8_lossy(&added.stdout),
        node.api,
        format!(",http://{silent}").repeat(8),
    );
    std::fs::write(folder.path().join("shop.env"), settings).expect("written");

    let clock = Clock::system();
    let start = clock.boot();
    let output = curfew()
        .args(["doctor", "--json", "--env-file", "shop.env"])
        .current_dir(&folder)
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
