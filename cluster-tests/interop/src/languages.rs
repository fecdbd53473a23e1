//! Runs the examples in `clients/examples/` and `docs/use/http.md`, which don't use a Curfew SDK.

use super::page::{code, example};
use super::{
    ExampleResult, ExampleRun, GO_PACKAGES, Running, api_key, fetched, installed, printed_by, write,
};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::wait_until;
use serde_json::json;
use std::fs::File;
use std::path::Path;
use std::process::Command;

pub(crate) const USER: &str = "ada";

pub(crate) struct ProgramEnvironment {
    pub(crate) issuer: String,
    pub(crate) jwt: String,
}

pub(crate) const ALL: &[(&str, ExampleRun)] = &[
    ("Go", |cluster, folder| {
        evaluate(go(&given(cluster, "/"), folder))
    }),
    ("Java", |cluster, folder| {
        evaluate(java(&given(cluster, "/"), folder))
    }),
    ("Follow the revocation feed", feed),
];

/// Sets the issuer to node 1's URL plus `suffix`, and starts a session.
pub(crate) fn given(cluster: &TestCluster, end: &str) -> ProgramEnvironment {
    let client = cluster.client("interop");
    // The examples fetch keys from the issuer URL, so it must point to a node.
    let issuer = format!("http://{}{end}", cluster.api(1));
    client
        .admin(
            1,
            "PATCH",
            "/admin/v1/policy",
            Some(&json!({"issuer": issuer})),
        )
        .done("another issuer");
    let started = client
        .ask(1, "POST", "/v1/sessions", Some(&json!({"user_id": USER})))
        .expect("a node answers");
    ProgramEnvironment {
        issuer,
        jwt: started.body["session_jwt"]
            .as_str()
            .expect("a JWT")
            .to_owned(),
    }
}

fn evaluate(ran: Result<String, ExampleResult>) -> Result<(), ExampleResult> {
    let printed = ran?;
    if printed == USER {
        Ok(())
    } else {
        Err(ExampleResult::Failed(format!("it printed {printed}")))
    }
}

fn with(given: &ProgramEnvironment, mut command: Command) -> Result<String, ExampleResult> {
    printed_by(command.env("ISSUER", &given.issuer).env("JWT", &given.jwt))
}

fn go(given: &ProgramEnvironment, folder: &Path) -> Result<String, ExampleResult> {
    let go = installed("go")?;
    let program = example("clients/examples/verify.go");
    let mut command = Command::new(&go);
    command.env("HOME", folder).current_dir(folder);
    // Debian packages an earlier version of the library, with a shorter import path and the same
    // functions.
    if Path::new(GO_PACKAGES)
        .join("src/github.com/coreos/go-oidc")
        .is_dir()
    {
        write(
            folder,
            "verify.go",
            &program.replace("go-oidc/v3/oidc", "go-oidc"),
        );
        command.env("GO111MODULE", "off").env("GOPATH", GO_PACKAGES);
    } else {
        write(folder, "verify.go", &program);
        for arguments in [
            &["mod", "init", "verify"][..],
            &["get", "github.com/coreos/go-oidc/v3/oidc"],
        ] {
            fetched(
                Command::new(&go)
                    .args(arguments)
                    .env("HOME", folder)
                    .current_dir(folder),
            )?;
        }
    }
    command.args(["run", "verify.go"]);
    with(given, command)
}

fn java(given: &ProgramEnvironment, folder: &Path) -> Result<String, ExampleResult> {
    const PACKAGE: &str = "-Dartifact=com.nimbusds:nimbus-jose-jwt:10.5";
    let (java, maven) = (installed("java")?, installed("mvn")?);
    let program = write(
        folder,
        "Verify.java",
        &example("clients/examples/Verify.java"),
    );
    fetched(
        Command::new(maven)
            .args([
                "--quiet",
                "--batch-mode",
                "dependency:copy",
                PACKAGE,
                "-DoutputDirectory=.",
            ])
            .current_dir(folder),
    )?;
    let mut command = Command::new(java);
    command
        .arg("-cp")
        .arg(folder.join("nimbus-jose-jwt-10.5.jar"))
        .arg(program);
    with(given, command)
}

/// Revokes sessions until the example prints a revocation.
fn feed(cluster: &TestCluster, folder: &Path) -> Result<(), ExampleResult> {
    let node = installed("node")?;
    let program = write(
        folder,
        "feed.mjs",
        &code("http.md", "Follow the revocation feed", "js"),
    );
    fetched(
        Command::new(installed("npm")?)
            .args(["install", "--silent", "eventsource"])
            .current_dir(folder),
    )?;
    let received = folder.join("told");
    let output = File::create(&received).expect("there is room for a file");
    let key = api_key(cluster, "feed", "feed", &["revocations:read"]);
    let mut command = Command::new(node);
    command
        .arg(program)
        .env("CURFEW_NODE", format!("http://{}", cluster.api(1)))
        .env("CURFEW_API_KEY", key)
        .stdout(output);
    let _follower = Running::start(&mut command)?;
    let client = cluster.client("interop");
    wait_until("the program tells of a revocation", || {
        client.revoke_with_retry(2, &client.start_with_retry(1, USER));
        let said = std::fs::read_to_string(&received).unwrap_or_default();
        if said.lines().next() == Some("session ada") {
            Ok(())
        } else {
            Err(said)
        }
    });
    Ok(())
}
