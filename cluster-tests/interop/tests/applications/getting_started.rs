//! G1, G3: the six commands in the getting started guide set up a three-node cluster and an Express
//! application that survives the loss of any node.
//!
//! 1. Machine 1 starts with `--tls --redis` and creates an invitation. Machines 2 and 3 join
//!    without flags.
//! 2. `curfew applications add shop` prints no warning. Its two files are copied to machine 4.
//! 3. Machine 4 runs two applications with these files alone: one stores its sessions through the
//!    Redis-compatible endpoint, and the other uses the SDK. Ada logs in to both.
//! 4. Each node is killed in turn. Ada stays logged in, even if the applications restart. Another
//!    user logs in and is revoked. The node restarts without flags.
//! 5. A revocation logs Ada out.
//! 6. Neither the API key nor a user id crossed machine 1's network link unencrypted.

use cluster_interop::ExampleResult;
use cluster_interop::applications::install_express;
use cluster_tests::binary;
use cluster_tests::conditions::wait_until;
use cluster_tests::machines::{VirtualNetwork, combined_output, contains_text};
use cluster_tests::machines::{create_invitation, voters, wait_for_log};
use std::path::Path;

const APP_MACHINE: u64 = 4;
/// The user in the example in `docs/use/node.md`.
const ADA: &str = "ada";
const REDIS_APP_URL: &str = "http://localhost:8081";
const SDK_APP_URL: &str = "http://localhost:8080";

#[test]
fn documented_setup_survives_loss_of_any_node() {
    let mut machines = match VirtualNetwork::start(4) {
        Ok(machines) => machines,
        Err(reason) => return test_support::skip(&reason),
    };
    match install_express(&machines.home(APP_MACHINE)) {
        Err(ExampleResult::Skipped(reason)) => return test_support::skip(&reason),
        result => result.expect("the applications are installed"),
    }
    machines.start_capture(1);
    let curfew = binary::with_faults();
    let address = VirtualNetwork::address(1);
    machines.spawn(
        1,
        curfew,
        &["serve", "--advertise", &address, "--tls", "--redis"],
    );
    let invitation = create_invitation(&machines, 2);
    machines.join(2, &invitation, "");
    machines.join(3, &invitation, "");
    for machine in [2, 3] {
        wait_for_log(&machines, machine, "is ready");
        machines.copy_root_key(machine);
    }
    let env_file = add_application(&machines);
    start_applications(&mut machines);
    log_in(&machines, REDIS_APP_URL, ADA);
    log_in(&machines, SDK_APP_URL, ADA);

    for stopped_node in 1..=3 {
        let survivor = stopped_node % 3 + 1;
        wait_until("all three vote", || match voters(&machines, survivor) {
            Ok(voters) if voters == [1, 2, 3] => Ok(()),
            other => Err(format!("{other:?}")),
        });
        machines.stop(stopped_node);
        assert_ada_is_logged_in(&machines, &format!("without node {stopped_node}"));
        start_applications(&mut machines);
        assert_ada_is_logged_in(
            &machines,
            &format!("after a start without node {stopped_node}"),
        );
        let user = format!("user-who-leaves-{stopped_node}");
        log_in(&machines, REDIS_APP_URL, &user);
        revoke(&machines, survivor, &user);
        assert!(
            !is_logged_in(&machines, REDIS_APP_URL, &user),
            "without node {stopped_node}"
        );
        machines.spawn(stopped_node, curfew, &["serve"]);
        wait_for_log(&machines, stopped_node, "is ready");
    }

    machines.stop(2);
    assert_ada_is_logged_in(&machines, "with a restarted node");
    revoke(&machines, 1, ADA);
    for application in [REDIS_APP_URL, SDK_APP_URL] {
        assert!(!is_logged_in(&machines, application, ADA), "{application}");
    }

    let key = env_file
        .lines()
        .find_map(|line| line.strip_prefix("CURFEW_API_KEY="));
    let bytes = machines.finish_capture(APP_MACHINE);
    assert!(
        !contains_text(&bytes, key.expect("a key")) && !contains_text(&bytes, "user-who-leaves")
    );
}

#[test]
fn guide_matches_tested_commands() {
    let guide = include_str!("../../../../docs/getting-started.md");
    let (_, section) = guide
        .split_once("Deploy a three-node cluster")
        .expect("the heading");
    let block = section.split("```").nth(1).expect("a block");
    let lines = block.lines().filter_map(|line| line.split('#').next());
    assert_eq!(
        lines.map(str::trim).collect::<Vec<_>>(),
        [
            "sh",
            "curfew serve --advertise 10.0.0.1 --tls --redis",
            "curfew cluster invite --uses 2",
            "curfew join",
            "curfew applications add shop > shop.env",
            "node --env-file=shop.env app.js",
        ]
    );
}

/// Registers the application, copies its files to its machine, and returns the contents of
/// `shop.env`.
fn add_application(machines: &VirtualNetwork) -> String {
    let output = machines.curfew(1, &["applications", "add", "shop"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && !stderr.contains("warning"),
        "{stderr}"
    );
    let home = machines.home(APP_MACHINE);
    std::fs::write(home.join("shop.env"), &output.stdout).expect("failed to write shop.env");
    std::fs::copy(
        machines.home(1).join("curfew-ca.pem"),
        home.join("curfew-ca.pem"),
    )
    .expect("the command has written the CA");
    String::from_utf8(output.stdout).expect("text")
}

/// Starts or restarts both applications.
fn start_applications(machines: &mut VirtualNetwork) {
    machines.stop(APP_MACHINE);
    for command in [
        "PORT=8081 exec node --env-file=shop.env app.js >> applications.log 2>&1",
        "PORT=8080 exec node --env-file=shop.env shop.js >> applications.log 2>&1",
    ] {
        machines.spawn(APP_MACHINE, Path::new("sh"), &["-c", command]);
    }
}

fn log_in(machines: &VirtualNetwork, application: &str, user: &str) {
    let method = if application == REDIS_APP_URL {
        "GET"
    } else {
        "POST"
    };
    fetch_page(
        machines,
        user,
        method,
        &format!("{application}/login?user={user}"),
    );
    assert!(is_logged_in(machines, application, user), "{application}");
}

#[track_caller]
fn assert_ada_is_logged_in(machines: &VirtualNetwork, context: &str) {
    for application in [REDIS_APP_URL, SDK_APP_URL] {
        assert!(
            is_logged_in(machines, application, ADA),
            "{application}, {context}"
        );
    }
}

fn is_logged_in(machines: &VirtualNetwork, application: &str, user: &str) -> bool {
    let path = if application == REDIS_APP_URL {
        "/"
    } else {
        "/account"
    };
    fetch_page(machines, user, "GET", &format!("{application}{path}")).ends_with(user)
}

/// Fetches a page with the user's cookies, retrying while the application is unavailable.
fn fetch_page(machines: &VirtualNetwork, user: &str, method: &str, url: &str) -> String {
    let jar = format!("{user}.cookies");
    let curl_options = ["-sS", "--noproxy", "*", "-m", "15", "-b", &jar, "-c", &jar];
    let arguments = [
        &curl_options[..],
        &["-w", "%{stderr}%{http_code}", "-X", method, url],
    ]
    .concat();
    wait_until(url, || {
        let page = machines.run(APP_MACHINE, Path::new("curl"), &arguments);
        if page.status.success() && !page.stderr.starts_with(b"5") {
            return Ok(String::from_utf8_lossy(&page.stdout).into_owned());
        }
        let log = std::fs::read_to_string(machines.home(APP_MACHINE).join("applications.log"));
        Err(format!(
            "{}\n{}",
            combined_output(&page),
            log.unwrap_or_default()
        ))
    })
}

/// Revokes the user's sessions, and waits for all nodes and verifiers to confirm.
fn revoke(machines: &VirtualNetwork, machine: u64, user: &str) {
    wait_until("the revocation is confirmed", || {
        let output = machines.curfew(
            machine,
            &[
                "session",
                "revoke",
                "--user",
                user,
                "--confirm",
                "everywhere",
            ],
        );
        output
            .status
            .success()
            .then_some(())
            .ok_or_else(|| combined_output(&output))
    });
}
