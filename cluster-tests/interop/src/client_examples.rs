//! Runs the examples in `clients/examples/` and `docs/use/http.md`, which don't use a Curfew SDK.

use super::manual::{code_block, read_example};
use super::{
    ChildGuard, ExampleFn, ExampleResult, GO_PACKAGES, create_scoped_key, fetch_package,
    find_program, run_command, write_file,
};
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_until;
use serde_json::json;
use std::fs::File;
use std::path::Path;
use std::process::Command;

pub(crate) const USER: &str = "ada";

pub(crate) struct ExampleEnv {
    pub(crate) issuer: String,
    pub(crate) jwt: String,
}

pub(crate) const ALL: &[(&str, ExampleFn)] = &[
    ("Go", |cluster, dir| {
        check_output(run_go(&prepare_env(cluster, "/"), dir))
    }),
    ("Java", |cluster, dir| {
        check_output(run_java(&prepare_env(cluster, "/"), dir))
    }),
    ("Follow the revocation feed", run_feed_example),
];

/// Sets the issuer to node 1's URL plus `suffix`, and starts a session.
pub(crate) fn prepare_env(cluster: &TestCluster, suffix: &str) -> ExampleEnv {
    let client = cluster.client("interop");
    // The examples fetch keys from the issuer URL, so it must point to a node.
    let issuer = format!("http://{}{suffix}", cluster.api(1));
    client
        .admin_write(
            1,
            "PATCH",
            "/admin/v1/policy",
            Some(&json!({"issuer": issuer})),
        )
        .expect_applied("setting the issuer");
    let response = client
        .request(1, "POST", "/v1/sessions", Some(&json!({"user_id": USER})))
        .expect("request failed");
    ExampleEnv {
        issuer,
        jwt: response.body["session_jwt"]
            .as_str()
            .expect("a JWT")
            .to_owned(),
    }
}

fn check_output(result: Result<String, ExampleResult>) -> Result<(), ExampleResult> {
    let output = result?;
    if output == USER {
        Ok(())
    } else {
        Err(ExampleResult::Failed(format!("it printed {output}")))
    }
}

fn run_with_env(env: &ExampleEnv, mut command: Command) -> Result<String, ExampleResult> {
    run_command(command.env("ISSUER", &env.issuer).env("JWT", &env.jwt))
}

fn run_go(env: &ExampleEnv, dir: &Path) -> Result<String, ExampleResult> {
    let go = find_program("go")?;
    let program = read_example("clients/examples/verify.go");
    let mut command = Command::new(&go);
    command.env("HOME", dir).current_dir(dir);
    // Debian packages an earlier version of the library, with a shorter import path and the same
    // functions.
    if Path::new(GO_PACKAGES)
        .join("src/github.com/coreos/go-oidc")
        .is_dir()
    {
        write_file(
            dir,
            "verify.go",
            &program.replace("go-oidc/v3/oidc", "go-oidc"),
        );
        command.env("GO111MODULE", "off").env("GOPATH", GO_PACKAGES);
    } else {
        write_file(dir, "verify.go", &program);
        for arguments in [
            &["mod", "init", "verify"][..],
            &["get", "github.com/coreos/go-oidc/v3/oidc"],
        ] {
            fetch_package(
                Command::new(&go)
                    .args(arguments)
                    .env("HOME", dir)
                    .current_dir(dir),
            )?;
        }
    }
    command.args(["run", "verify.go"]);
    run_with_env(env, command)
}

fn run_java(env: &ExampleEnv, dir: &Path) -> Result<String, ExampleResult> {
    const PACKAGE: &str = "-Dartifact=com.nimbusds:nimbus-jose-jwt:11.0";
    let java = find_program("java")?;
    let maven = find_program("mvn")?;
    let program = write_file(
        dir,
        "Verify.java",
        &read_example("clients/examples/Verify.java"),
    );
    fetch_package(
        Command::new(maven)
            .args([
                "--quiet",
                "--batch-mode",
                "dependency:copy",
                PACKAGE,
                "-DoutputDirectory=.",
            ])
            .current_dir(dir),
    )?;
    let mut command = Command::new(java);
    command
        .arg("-cp")
        .arg(dir.join("nimbus-jose-jwt-11.0.jar"))
        .arg(program);
    run_with_env(env, command)
}

/// Revokes sessions until the example prints a revocation.
fn run_feed_example(cluster: &TestCluster, dir: &Path) -> Result<(), ExampleResult> {
    let node = find_program("node")?;
    let program = write_file(
        dir,
        "feed.mjs",
        &code_block("http.md", "Follow the revocation feed", "js"),
    );
    fetch_package(
        Command::new(find_program("npm")?)
            .args(["install", "--silent", "eventsource"])
            .current_dir(dir),
    )?;
    let output_path = dir.join("output");
    let output = File::create(&output_path).expect("failed to create the output file");
    let key = create_scoped_key(cluster, "feed", "feed", &["revocations:read"]);
    let mut command = Command::new(node);
    command
        .arg(program)
        .env("CURFEW_NODE", format!("http://{}", cluster.api(1)))
        .env("CURFEW_API_KEY", key)
        .stdout(output);
    let _follower = ChildGuard::start(&mut command)?;
    let client = cluster.client("interop");
    wait_until("the program prints a revocation", || {
        client.revoke_with_retry(2, &client.start_with_retry(1, USER));
        let output = std::fs::read_to_string(&output_path).unwrap_or_default();
        if output.lines().next() == Some("session ada") {
            Ok(())
        } else {
            Err(output)
        }
    });
    Ok(())
}
