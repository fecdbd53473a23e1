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
use cluster_tests::facts::wait_until;
use cluster_tests::machines::{NetworkMachines, holds, said_by};
use cluster_tests::machines::{invitation, said, voters};
use std::path::Path;

const APPLICATIONS: u64 = 4;
/// The user in the example in `docs/use/node.md`.
const ADA: &str = "ada";
const BY_REDIS: &str = "http://localhost:8081";
const BY_PACKAGE: &str = "http://localhost:8080";

#[test]
fn six_commands_connect_an_application() {
    let mut machines = match NetworkMachines::start(4) {
        Ok(machines) => machines,
        Err(why) => return test_support::skip(&why),
    };
    match install_express(&machines.home(APPLICATIONS)) {
        Err(ExampleResult::Skipped(why)) => return test_support::skip(&why),
        installed => installed.expect("the applications are installed"),
    }
    machines.capture(1);
    let (node, first) = (binary::with_faults(), NetworkMachines::address(1));
    machines.serve(
        1,
        node,
        &["serve", "--advertise", &first, "--tls", "--redis"],
    );
    let invitation = invitation(&machines, 2);
    machines.join(2, &invitation, "");
    machines.join(3, &invitation, "");
    for machine in [2, 3] {
        said(&machines, machine, "is ready");
        machines.share_root_key(machine);
    }
    let lines = add_application(&machines);
    start_applications(&mut machines);
    log_in(&machines, BY_REDIS, ADA);
    log_in(&machines, BY_PACKAGE, ADA);

    for lost in 1..=3 {
        let survivor = lost % 3 + 1;
        wait_until("all three vote", || match voters(&machines, survivor) {
            Ok(voters) if voters == [1, 2, 3] => Ok(()),
            other => Err(format!("{other:?}")),
        });
        machines.stop(lost);
        assert_ada_is_logged_in(&machines, &format!("without node {lost}"));
        start_applications(&mut machines);
        assert_ada_is_logged_in(&machines, &format!("after a start without node {lost}"));
        let user = format!("user-who-leaves-{lost}");
        log_in(&machines, BY_REDIS, &user);
        revoke(&machines, survivor, &user);
        assert!(
            !is_logged_in(&machines, BY_REDIS, &user),
            "without node {lost}"
        );
        machines.serve(lost, node, &["serve"]);
        said(&machines, lost, "is ready");
    }

    machines.stop(2);
    assert_ada_is_logged_in(&machines, "with a restarted node");
    revoke(&machines, 1, ADA);
    for application in [BY_REDIS, BY_PACKAGE] {
        assert!(!is_logged_in(&machines, application, ADA), "{application}");
    }

    let key = lines
        .lines()
        .find_map(|line| line.strip_prefix("CURFEW_API_KEY="));
    let bytes = machines.captured(APPLICATIONS);
    assert!(!holds(&bytes, key.expect("a key")) && !holds(&bytes, "user-who-leaves"));
}

#[test]
fn readme_has_the_commands_of_this_story() {
    let readme = include_str!("../../../../docs/getting-started.md");
    let (_, section) = readme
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
fn add_application(machines: &NetworkMachines) -> String {
    let added = machines.curfew(1, &["applications", "add", "shop"]);
    let notes = String::from_utf8_lossy(&added.stderr);
    assert!(
        added.status.success() && !notes.contains("warning"),
        "{notes}"
    );
    let home = machines.home(APPLICATIONS);
    std::fs::write(home.join("shop.env"), &added.stdout).expect("the lines are written");
    std::fs::copy(
        machines.home(1).join("curfew-ca.pem"),
        home.join("curfew-ca.pem"),
    )
    .expect("the command has written the CA");
    String::from_utf8(added.stdout).expect("text")
}

/// Starts or restarts both applications.
fn start_applications(machines: &mut NetworkMachines) {
    machines.stop(APPLICATIONS);
    for command in [
        "PORT=8081 exec node --env-file=shop.env app.js >> applications.log 2>&1",
        "PORT=8080 exec node --env-file=shop.env shop.js >> applications.log 2>&1",
    ] {
        machines.serve(APPLICATIONS, Path::new("sh"), &["-c", command]);
    }
}

fn log_in(machines: &NetworkMachines, application: &str, user: &str) {
    let method = if application == BY_REDIS {
        "GET"
    } else {
        "POST"
    };
    open(
        machines,
        user,
        method,
        &format!("{application}/login?user={user}"),
    );
    assert!(is_logged_in(machines, application, user), "{application}");
}

#[track_caller]
fn assert_ada_is_logged_in(machines: &NetworkMachines, when: &str) {
    for application in [BY_REDIS, BY_PACKAGE] {
        assert!(
            is_logged_in(machines, application, ADA),
            "{application}, {when}"
        );
    }
}

fn is_logged_in(machines: &NetworkMachines, application: &str, user: &str) -> bool {
    let path = if application == BY_REDIS {
        "/"
    } else {
        "/account"
    };
    open(machines, user, "GET", &format!("{application}{path}")).ends_with(user)
}

/// Fetches a page with the user's cookies, retrying while the application is unavailable.
fn open(machines: &NetworkMachines, user: &str, method: &str, url: &str) -> String {
    let jar = format!("{user}.cookies");
    let browser = ["-sS", "--noproxy", "*", "-m", "15", "-b", &jar, "-c", &jar];
    let arguments = [
        &browser[..],
        &["-w", "%{stderr}%{http_code}", "-X", method, url],
    ]
    .concat();
    wait_until(url, || {
        let page = machines.run(APPLICATIONS, Path::new("curl"), &arguments);
        if page.status.success() && !page.stderr.starts_with(b"5") {
            return Ok(String::from_utf8_lossy(&page.stdout).into_owned());
        }
        let log = std::fs::read_to_string(machines.home(APPLICATIONS).join("applications.log"));
        Err(format!("{}\n{}", said_by(&page), log.unwrap_or_default()))
    })
}

/// Revokes the user's sessions, and waits for all nodes and verifiers to confirm.
fn revoke(machines: &NetworkMachines, machine: u64, user: &str) {
    wait_until("the revocation is confirmed", || {
        let revoked = machines.curfew(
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
        revoked
            .status
            .success()
            .then_some(())
            .ok_or_else(|| said_by(&revoked))
    });
}
