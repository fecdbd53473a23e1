//! G1, G2, G3: three machines form a cluster from only a peer list and a cluster secret.
//!
//! 1. Each machine has one network link, and each node listens for applications on its loopback
//!    interface. All three soon become voters.
//! 2. A session created on one machine is active on another. After it is revoked on the third, the
//!    first rejects it.
//! 3. The traffic captured on one link does not contain the user, token, root key, or cluster
//!    secret.
//! 4. A client that does not use TLS is rejected, and the rejection is logged.
//! 5. A link is disconnected. Its node becomes stale while the others keep serving, and becomes
//!    fresh again when the link is restored.

use cluster_tests::binary;
use cluster_tests::conditions::wait_until;
use cluster_tests::machines::{VirtualNetwork, combined_output, contains_text};
use serde_json::Value;
use std::path::Path;
use std::process::Output;

const SECRET: &str = "a-cluster-secret-that-must-not-be-on-the-wire";
const USER: &str = "ada-must-not-be-on-the-wire";

#[test]
fn three_machines_form_an_encrypted_cluster() {
    let mut machines = match VirtualNetwork::start(3) {
        Ok(machines) => machines.with_relaxed_timers(),
        Err(reason) => return test_support::skip(&reason),
    };
    machines.start_capture(1);
    for machine in 1..=3 {
        std::fs::write(
            machines.home(machine).join("curfew.toml"),
            settings(machine),
        )
        .expect("the settings are written");
        std::fs::write(machines.home(machine).join("secret"), SECRET)
            .expect("the secret is written");
        machines.spawn(
            machine,
            Path::new("sh"),
            &[
                "-c",
                "chmod 0600 secret && exec \"$0\" serve --config curfew.toml",
                &binary_path(),
            ],
        );
    }

    let root_key = wait_until("the first node has made the root key", || {
        std::fs::read_to_string(machines.home(1).join("curfew-data/root.key"))
            .map_err(|error| format!("{error}; {}", machines.log(1)))
    });
    for machine in 1..=3 {
        std::fs::write(machines.home(machine).join("key"), &root_key).expect("the key is written");
        wait_until("all three vote", || check_three_voters(&machines, machine));
    }

    let output = run_curfew(&machines, 1, &["session", "start", USER, "--json"]);
    let token = parse_json(&output)["session_token"]
        .as_str()
        .expect("a session token")
        .to_owned();
    for machine in 1..=3 {
        std::fs::write(machines.home(machine).join("token"), &token).expect("the token is written");
    }
    let authenticate = [
        "session",
        "authenticate",
        "--strict",
        "--token-file",
        "token",
    ];
    assert!(run_curfew(&machines, 3, &authenticate).status.success());
    assert!(
        run_curfew(
            &machines,
            2,
            &["session", "revoke", "--token-file", "token"]
        )
        .status
        .success()
    );
    let rejection = run_curfew(&machines, 1, &authenticate);
    assert!(
        !rejection.status.success() && combined_output(&rejection).contains("session_revoked"),
        "{}",
        combined_output(&rejection)
    );

    let traffic = machines.finish_capture(2);
    for (label, needle) in [
        ("user", USER),
        ("token", token.as_str()),
        ("root key", root_key.trim()),
        ("cluster secret", SECRET),
    ] {
        assert!(
            !contains_text(&traffic, needle),
            "the {label} was sent in plaintext"
        );
    }
    cluster_tests::machines::wait_for_log(&machines, 1, "does not speak TLS");

    let new_token = combined_output(&run_curfew(&machines, 1, &["session", "start", USER]));
    machines.set_link_up(3, false);
    wait_until("the disconnected node is stale", || {
        let output = combined_output(&run_curfew(
            &machines,
            3,
            &["session", "authenticate", "--token-file", "token"],
        ));
        if output.contains("node_stale") {
            Ok(())
        } else {
            Err(output)
        }
    });
    std::fs::write(machines.home(2).join("token"), new_token).expect("the token is written");
    wait_until("the others keep serving", || {
        check_success(&run_curfew(&machines, 2, &authenticate))
    });
    machines.set_link_up(3, true);
    wait_until("the reconnected node is fresh", || {
        let output = combined_output(&run_curfew(
            &machines,
            3,
            &["session", "authenticate", "--token-file", "token"],
        ));
        if output.contains("session_revoked") {
            Ok(())
        } else {
            Err(output)
        }
    });
}

fn settings(machine: u64) -> String {
    let peer = |id| {
        format!(
            "{{ id = {id}, peer = \"{}:7402\", api = \"127.0.0.1:7400\" }}",
            VirtualNetwork::address(id)
        )
    };
    let peers: Vec<String> = (1..=3).map(peer).collect();
    format!(
        "[node]\nid = {machine}\n\n[cluster]\nsecret_file = \"secret\"\npeers = [{}]\n",
        peers.join(", ")
    )
}

fn binary_path() -> String {
    binary::with_faults()
        .to_str()
        .expect("a UTF-8 path")
        .to_owned()
}

/// Runs `curfew` on a machine against its own node.
fn run_curfew(machines: &VirtualNetwork, machine: u64, arguments: &[&str]) -> Output {
    let args: Vec<&str> = arguments
        .iter()
        .copied()
        .chain(["--key-file", "key"])
        .collect();
    machines.run(
        machine,
        Path::new("sh"),
        &[
            &[
                "-c",
                "chmod 0600 key token 2>/dev/null; exec \"$0\" \"$@\"",
                &binary_path(),
            ],
            &*args,
        ]
        .concat(),
    )
}

fn check_three_voters(machines: &VirtualNetwork, machine: u64) -> Result<(), String> {
    let status = run_curfew(machines, machine, &["cluster", "status", "--json"]);
    check_success(&status)?;
    let status = parse_json(&status);
    let voters = status["members"].as_array().map_or(0, |members| {
        members
            .iter()
            .filter(|member| member["voter"] == true)
            .count()
    });
    if voters == 3 && status["leader"].is_object() {
        Ok(())
    } else {
        Err(status.to_string())
    }
}

fn check_success(output: &Output) -> Result<(), String> {
    if output.status.success() {
        Ok(())
    } else {
        Err(combined_output(output))
    }
}

fn parse_json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", combined_output(output)))
}
