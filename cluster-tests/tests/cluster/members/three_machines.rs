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
use cluster_tests::facts::wait_until;
use cluster_tests::machines::{NetworkMachines, holds, said_by};
use serde_json::Value;
use std::path::Path;
use std::process::Output;

const SECRET: &str = "a-cluster-secret-that-must-not-be-on-the-wire";
const USER: &str = "ada-must-not-be-on-the-wire";

#[test]
fn three_machines_form_an_encrypted_cluster() {
    let mut machines = match NetworkMachines::start(3) {
        Ok(machines) => machines.with_relaxed_timers(),
        Err(why) => return test_support::skip(&why),
    };
    machines.capture(1);
    for machine in 1..=3 {
        std::fs::write(
            machines.home(machine).join("curfew.toml"),
            settings(machine),
        )
        .expect("the settings are written");
        std::fs::write(machines.home(machine).join("secret"), SECRET)
            .expect("the secret is written");
        machines.serve(
            machine,
            Path::new("sh"),
            &[
                "-c",
                "chmod 0600 secret && exec \"$0\" serve --config curfew.toml",
                &node(),
            ],
        );
    }

    let root_key = wait_until("the first node has made the root key", || {
        std::fs::read_to_string(machines.home(1).join("curfew-data/root.key"))
            .map_err(|error| format!("{error}; {}", machines.log(1)))
    });
    for machine in 1..=3 {
        std::fs::write(machines.home(machine).join("key"), &root_key).expect("the key is written");
        wait_until("all three vote", || votes(&machines, machine));
    }

    let started = curfew(&machines, 1, &["session", "start", USER, "--json"]);
    let token = json(&started)["session_token"]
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
    assert!(curfew(&machines, 3, &authenticate).status.success());
    assert!(
        curfew(
            &machines,
            2,
            &["session", "revoke", "--token-file", "token"]
        )
        .status
        .success()
    );
    let refused = curfew(&machines, 1, &authenticate);
    assert!(
        !refused.status.success() && said_by(&refused).contains("session_revoked"),
        "{}",
        said_by(&refused)
    );

    let bytes = machines.captured(2);
    for (what, needle) in [
        ("user", USER),
        ("token", token.as_str()),
        ("root key", root_key.trim()),
        ("cluster secret", SECRET),
    ] {
        assert!(
            !holds(&bytes, needle),
            "the {what} went over the wire as it is"
        );
    }
    cluster_tests::machines::said(&machines, 1, "does not speak TLS");

    let last = said_by(&curfew(&machines, 1, &["session", "start", USER]));
    machines.plug(3, false);
    wait_until("the node without a cable is stale", || {
        let seen = said_by(&curfew(
            &machines,
            3,
            &["session", "authenticate", "--token-file", "token"],
        ));
        if seen.contains("node_stale") {
            Ok(())
        } else {
            Err(seen)
        }
    });
    std::fs::write(machines.home(2).join("token"), last).expect("the token is written");
    wait_until("the others go on", || {
        done(&curfew(&machines, 2, &authenticate))
    });
    machines.plug(3, true);
    wait_until("the node with its cable is fresh", || {
        let seen = said_by(&curfew(
            &machines,
            3,
            &["session", "authenticate", "--token-file", "token"],
        ));
        if seen.contains("session_revoked") {
            Ok(())
        } else {
            Err(seen)
        }
    });
}

fn settings(machine: u64) -> String {
    let peer = |id| {
        format!(
            "{{ id = {id}, peer = \"{}:7402\", api = \"127.0.0.1:7400\" }}",
            NetworkMachines::address(id)
        )
    };
    let peers: Vec<String> = (1..=3).map(peer).collect();
    format!(
        "[node]\nid = {machine}\n\n[cluster]\nsecret_file = \"secret\"\npeers = [{}]\n",
        peers.join(", ")
    )
}

fn node() -> String {
    binary::with_faults()
        .to_str()
        .expect("a path of ASCII")
        .to_owned()
}

/// Runs `curfew` on a machine against its own node.
fn curfew(machines: &NetworkMachines, machine: u64, arguments: &[&str]) -> Output {
    let with_key: Vec<&str> = arguments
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
                &node(),
            ],
            &*with_key,
        ]
        .concat(),
    )
}

fn votes(machines: &NetworkMachines, machine: u64) -> Result<(), String> {
    let status = curfew(machines, machine, &["cluster", "status", "--json"]);
    done(&status)?;
    let status = json(&status);
    let voters = status["members"].as_array().map_or(0, |all| {
        all.iter().filter(|member| member["voter"] == true).count()
    });
    if voters == 3 && status["leader"].is_object() {
        Ok(())
    } else {
        Err(status.to_string())
    }
}

fn done(output: &Output) -> Result<(), String> {
    if output.status.success() {
        Ok(())
    } else {
        Err(said_by(output))
    }
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", said_by(output)))
}
