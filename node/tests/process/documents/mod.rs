//! Runs the commands in README.md and `docs/`, and compares their output with the documented
//! output.
//!
//! Each page runs from top to bottom in its own [`Sandbox`]. Every code block must be checked here,
//! checked by another test, or listed in [`NOT_RUN`].

mod curl_examples;
mod markdown;
mod sandbox;
mod tours;

use markdown::{CodeBlock, Section};
use parking_lot::Mutex;
use sandbox::Sandbox;
use std::net::TcpListener;
use std::thread;
use test_support::repository::{pages, root};

const CONCURRENT_PAGES: usize = 2;

const REQUIRED_PROGRAMS: &[&str] = &["bash", "curl", "jq", "openssl"];

/// Commands and code blocks to skip, as (page, substring, reason).
const NOT_RUN: &[(&str, &str, &str)] = &[
    (
        "README.md",
        "cargo test --workspace",
        "scripts/verify runs it",
    ),
    (
        "docs/use/better-auth.md",
        "curfew/better-auth",
        "it needs the application's database; clients/node/test/web/better-auth.test.ts uses the plugin",
    ),
    (
        "docs/run/apply.md",
        "[applications.shop]",
        "node/tests/process/application_setup/apply.rs applies it",
    ),
    (
        "docs/run/apply.md",
        "[providers.sso]",
        "node/tests/process/application_setup/apply.rs plans it",
    ),
    (
        "docs/run/apply.md",
        "api_keys.prometheus: create",
        "it is part of that file's plan",
    ),
    (
        "docs/run/apply.md",
        "--exit-code",
        "node/tests/process/application_setup/apply.rs runs it",
    ),
    (
        "docs/run/install.md",
        "cargo install",
        "the test runs the binary that cargo built",
    ),
    (
        "docs/run/install.md",
        "scripts/build deb",
        "it builds a release; scripts/test deb tests the package",
    ),
    (
        "docs/run/containers.md",
        "scripts/build image",
        "it builds a release",
    ),
    ("docs/run/containers.md", "docker ", "it needs containers"),
    ("docs/run/containers.md", "podman", "it needs containers"),
    ("docs/run/containers.md", "kubectl", "it needs Kubernetes"),
    (
        "docs/run/containers.md",
        "helm ",
        "scripts/lib/check-helm runs it",
    ),
    ("docs/run/install.md", "sudo ", "it changes the machine"),
    ("docs/run/cluster.md", "sudo ", "it changes the machine"),
    (
        "docs/run/backup.md",
        "sudo ",
        "it changes the machine; scripts/test service runs it",
    ),
    (
        "docs/run/disaster-recovery.md",
        "sudo ",
        "it needs root; the tests in backup/ run the same restores",
    ),
    (
        "docs/run/disaster-recovery.md",
        "7f3ac210",
        "it is the output of those commands",
    ),
    (
        "docs/run/backup.md",
        "AWS_ACCESS_KEY_ID",
        "the environment of the next command",
    ),
    (
        "docs/run/cluster.md",
        "10.0.1.",
        "it needs machines with new addresses; cluster-tests/tests/cluster/members/address_change.rs has them",
    ),
    (
        "docs/run/cluster.md",
        "curfew-nodes.internal",
        "it needs DNS; cluster-tests/tests/cluster/members/self_repair.rs joins through a list",
    ),
    (
        "docs/contribute/benchmarks.md",
        "cargo build --release",
        "it builds a release",
    ),
    (
        "docs/contribute/benchmarks.md",
        "perf stat",
        "it needs root, perf, and a running benchmark",
    ),
    (
        "docs/contribute/simulator.md",
        "scripts/simulate",
        "it needs a separate build; scripts/interop runs the simulator",
    ),
    (
        "docs/run/failed-entry.md",
        "4711",
        "it needs an injected fault; cluster-tests/tests/cluster/disks/failed_entry.rs has one",
    ),
    (
        "docs/run/failed-entry.md",
        "disabled_tasks",
        "it needs an injected fault; cluster-tests/tests/cluster/disks/failed_entry.rs has one",
    ),
    (
        "docs/run/monitoring.md",
        "scrape_configs:",
        "it needs Prometheus",
    ),
    (
        "docs/reference/benchmarks.md",
        "scripts/install-tools",
        "it changes the machine",
    ),
    (
        "docs/reference/benchmarks.md",
        "scripts/bench",
        "it takes minutes, and needs other programs",
    ),
    (
        "docs/reference/benchmarks.md",
        "curfew bench revocation",
        "it takes 30 s; cluster-tests/tests/cluster/tools/bench.rs runs it for 2 s",
    ),
    (
        "docs/use/import.md",
        "CURFEW_IMPORT_PASSWORD",
        "the password of the next command",
    ),
    (
        "docs/use/import.md",
        "curfew import",
        "it needs a Redis; node/tests/http/admin/import.rs imports sessions",
    ),
    (
        "docs/use/keycloak.md",
        "curfew providers add",
        "cluster-tests/interop/tried/keycloak.py runs it",
    ),
    (
        "docs/use/keycloak.md",
        "spring.security",
        "cluster-tests/interop/tried/keycloak.py runs it",
    ),
    (
        "docs/use/keycloak.md",
        "OIDC_",
        "cluster-tests/interop/tried/keycloak.py runs it",
    ),
    (
        "docs/use/keycloak.md",
        "events_requested",
        "it is a request to Keycloak",
    ),
    ("docs/use/providers.md", "curfew ", "it needs a provider"),
    ("docs/use/webhooks.md", "curfew ", "it needs a receiver"),
    ("docs/use/webhooks.md", "{\"type\"", "a receiver gets it"),
    (
        "docs/use/providers.md",
        "[outbound]",
        "it needs a custom CA",
    ),
    (
        "docs/use/single-page-apps.md",
        "npm ",
        "it installs packages",
    ),
    (
        "docs/use/single-page-apps.md",
        "node --env-file",
        "clients/node/test/web/rotation.test.ts runs the example",
    ),
    ("docs/use/java.md", "mvn ", "it needs Maven"),
    (
        "docs/use/java.md",
        ". ./shop.env",
        "clients/suite/java_manual.py runs the service",
    ),
    (
        "docs/use/java.md",
        "127.0.0.1:8080",
        "clients/suite/java_manual.py runs the service",
    ),
    ("docs/use/node.md", "npm ", "it installs packages"),
    (
        "docs/use/node.md",
        "node --env-file",
        "clients/node/test/web/examples.test.ts runs the program",
    ),
    ("docs/use/python.md", "pip install", "it installs packages"),
    (
        "docs/use/python.md",
        ". ./shop.env",
        "the environment of the next command",
    ),
    (
        "docs/use/python.md",
        "uvicorn fastapi_app",
        "the tests in clients/python/tests/web run the program",
    ),
    (
        "verifier/docs/feed-protocol.md",
        "{\"revocations\":[",
        "verifier/tests/vectors/main.rs reads it",
    ),
    (
        "verifier/docs/feed-protocol.md",
        "as_of =",
        "these are formulas; the test vectors check them",
    ),
    (
        "verifier/docs/freshness.md",
        "scripts/test cluster",
        "scripts/verify runs these tests",
    ),
];

/// Pages covered by other tests, as (page, test file). A block counts as covered if the test
/// mentions its heading and language, or reads all blocks in that language.
const OTHER_TESTS: &[(&str, &str)] = &[
    (
        "docs/getting-started.md",
        "cluster-tests/interop/tests/applications/getting_started.rs",
    ),
    (
        "docs/use/verifiers.md",
        "clients/node/test/web/support/examples.ts",
    ),
    ("docs/use/verifiers.md", "clients/python/tests/web/page.py"),
    (
        "docs/use/node.md",
        "clients/node/test/web/support/examples.ts",
    ),
    ("docs/use/python.md", "clients/python/tests/web/page.py"),
    (
        "docs/use/serverless.md",
        "clients/node/test/serverless/function.ts",
    ),
    (
        "docs/use/single-page-apps.md",
        "clients/node/test/web/support/single-page-app.ts",
    ),
    (
        "docs/use/single-page-apps.md",
        "clients/python/tests/web/page.py",
    ),
    ("docs/use/go.md", "clients/suite/go_manual.py"),
    (
        "docs/use/organizations.md",
        "clients/suite/organizations.py",
    ),
    ("docs/use/java.md", "clients/suite/java_manual.py"),
    ("docs/use/rust.md", "clients/suite/rust_manual.py"),
    ("docs/use/aspnet.md", "clients/suite/aspnet.py"),
    ("docs/use/spring.md", "clients/suite/spring.py"),
    (
        "docs/use/http.md",
        "cluster-tests/interop/src/client_examples.rs",
    ),
    (
        "docs/use/keep-your-login.md",
        "clients/suite/keep_your_login.py",
    ),
    (
        "docs/use/better-auth.md",
        "clients/suite/keep_your_login.py",
    ),
    (
        "docs/use/redis-clients.md",
        "cluster-tests/interop/src/applications/mod.rs",
    ),
    (
        "docs/use/redis-clients.md",
        "cluster-tests/interop/src/applications/runtimes.rs",
    ),
    (
        "docs/use/import.md",
        "cluster-tests/interop/src/applications/mod.rs",
    ),
];

/// Pages that start their own nodes. All others begin with a running three-node cluster.
const PAGES_THAT_START_NODES: &[&str] = &[
    "README.md",
    "docs/run/node.md",
    "docs/run/cluster.md",
    CLUSTER_SETUP_PAGE,
];

/// The page whose commands form that cluster.
const CLUSTER_SETUP_PAGE: &str = "docs/reference/membership.md";

/// Prerequisites to run before a section, as (page, heading, commands).
const SETUP_COMMANDS: &[(&str, &str, &str)] = &[
    (
        "docs/concepts/guarantees.md",
        "Confirm a revocation everywhere",
        "curfew session start user-123",
    ),
    (
        "docs/run/audit.md",
        "Read the audit log",
        "curfew api-keys create billing --scope sessions:read,sessions:revoke --out billing.key
         curfew session revoke --user ann --reason logout --key-file billing.key",
    ),
    (
        "docs/run/backup.md",
        "Verify the file",
        "export CURFEW_CLUSTER_SECRET=$(cat cluster.secret)",
    ),
    (
        "docs/run/backup.md",
        "Restore one file",
        "rm -rf curfew-data  # machines 1, 2 and 3",
    ),
    (
        "docs/run/secrets.md",
        "Respond to a leaked API key",
        "curfew session start ada --key-file billing.key",
    ),
    (
        "docs/run/secrets.md",
        "Rotate the cluster secret",
        "curfew secret new --out new.secret
         cat ../1/new.secret >> cluster.secret  # machines 1, 2 and 3
         curfew serve --config curfew.toml  # machine 1
         curfew serve --config curfew.toml  # machine 2
         curfew serve --config curfew.toml  # machine 3
         tac cluster.secret > turned; cat turned > cluster.secret  # machines 1, 2 and 3
         curfew serve --config curfew.toml  # machine 1
         curfew serve --config curfew.toml  # machine 2
         curfew serve --config curfew.toml  # machine 3",
    ),
    (
        "docs/run/secrets.md",
        "Recover from a compromise",
        "curfew api-keys create shop-prod --all-applications --scope sessions:write --out shop.key
         curfew secret new --out after-theft.secret
         cat cluster.secret > old.secret  # machines 1, 2 and 3
         cat ../1/after-theft.secret old.secret > cluster.secret  # machines 1, 2 and 3
         curfew serve --config curfew.toml  # machine 1
         curfew serve --config curfew.toml  # machine 2
         curfew serve --config curfew.toml  # machine 3",
    ),
    (
        "docs/run/secrets.md",
        "Certificate authority",
        "cat curfew.toml | sed 's/^\\[node]$/&\\ntls = true/' > tls.toml
         curfew serve --config tls.toml",
    ),
    (
        "docs/use/verifiers.md",
        "Verify JWTs in a service",
        "curfew applications add shop --out shop.key",
    ),
    (
        "docs/use/verifiers.md",
        "Run `curfew verifier` as a sidecar",
        "curfew policy set issuer=http://127.0.0.1:7410
         curfew session start user-123 --key-file shop.key",
    ),
];

/// Returns a page's sections, without the blocks that are skipped or covered elsewhere.
fn runnable_sections(page: &str) -> Vec<Section> {
    let mut sections = markdown::parse_sections(&root().join(page));
    sections.retain(|section| !tours::covers(page, &section.heading));
    for section in &mut sections {
        section
            .blocks
            .retain(|block| !is_covered_elsewhere(page, &section.heading, &block.language));
        for block in &mut section.blocks {
            let should_run = |text: &String| {
                !NOT_RUN.iter().any(|(entry_page, substring, _)| {
                    *entry_page == page && text.contains(substring)
                })
            };
            let parts = if block.language == "sh" {
                markdown::split_commands(&block.text)
            } else {
                vec![block.text.clone()]
            };
            block.text = parts.into_iter().filter(should_run).collect();
        }
        section.blocks.retain(|block| !block.text.is_empty());
    }
    sections.retain(|section| !section.blocks.is_empty());
    sections
}

fn is_covered_elsewhere(page: &str, heading: &str, language: &str) -> bool {
    OTHER_TESTS
        .iter()
        .filter(|(entry_page, _)| *entry_page == page)
        .any(|(_, test)| {
            let source = std::fs::read_to_string(root().join(test)).expect("file exists");
            let mentions = |name: &str| source.contains(&format!("{name:?}"));
            source.contains(&format!("```{language}\\n")) || mentions(heading) && mentions(language)
        })
}

fn check_sections(page: &str, sections: Vec<Section>, sandbox: &mut Sandbox) -> Result<(), String> {
    for Section { heading, blocks } in sections {
        for (_, _, commands) in SETUP_COMMANDS
            .iter()
            .filter(|(entry_page, entry_heading, _)| {
                *entry_page == page && *entry_heading == heading
            })
        {
            sandbox
                .run(commands, None)
                .map_err(|error| format!("{page}, before section {heading:?}: {error}"))?;
        }
        let mut blocks = blocks.iter().peekable();
        while let Some(block) = blocks.next() {
            let result = match &*block.language {
                "sh" => sandbox.run(&block.text, blocks.next_if(|next| next.is_output())),
                "toml" => sandbox.configure(&block.text),
                _ if block.is_output() => sandbox.expect_output(block),
                _ => Err("This test cannot check this language.".to_owned()),
            };
            result.map_err(|error| format_failure(page, &heading, block, &error))?;
        }
    }
    Ok(())
}

fn format_failure(
    page: &str,
    heading: &str,
    CodeBlock { language, text }: &CodeBlock,
    error: &str,
) -> String {
    format!(
        "{page}, section {heading:?}:\n```{language}\n{text}```\n{error}\nCorrect the page. If the block cannot run in a test, add it to NOT_RUN \
         in node/tests/process/documents/mod.rs, with the reason.\n"
    )
}

fn check_page(page: &str) -> Result<(), String> {
    // `curl_examples` runs the API's examples, and the CLI's unit tests parse those in its help.
    if page.starts_with("docs/reference/api/") || page == "docs/reference/commands.md" {
        return Ok(());
    }
    let sections = runnable_sections(page);
    if sections.is_empty() {
        return Ok(());
    }
    let mut sandbox = Sandbox::new();
    if !PAGES_THAT_START_NODES.contains(&page) {
        let cluster_setup = runnable_sections(CLUSTER_SETUP_PAGE);
        check_sections(CLUSTER_SETUP_PAGE, cluster_setup, &mut sandbox)?;
    }
    check_sections(page, sections, &mut sandbox)
}

#[test]
fn documented_commands_produce_documented_output() {
    if test_support::skip_unless_installed(REQUIRED_PROGRAMS) {
        return;
    }
    if TcpListener::bind("127.0.0.2:0").is_err() {
        return test_support::skip("this system has only one loopback address");
    }
    let pages = Mutex::new(pages());
    let failures = Mutex::new(String::new());
    let next_page = || pages.lock().pop();
    thread::scope(|scope| {
        for _ in 0..CONCURRENT_PAGES {
            scope.spawn(|| {
                while let Some(page) = next_page() {
                    let error = check_page(&page).err().unwrap_or_default();
                    *failures.lock() += &error;
                }
            });
        }
    });
    let failures = failures.into_inner();
    assert!(failures.is_empty(), "\n{failures}");
}

#[test]
fn skip_and_setup_lists_have_no_stale_entries() {
    for (page, substring, reason) in NOT_RUN {
        for test in reason
            .split_whitespace()
            .filter(|word| word.ends_with(".rs"))
        {
            assert!(
                root().join(test).exists(),
                "{test} should run {substring:?} of {page}, but does not exist: correct NOT_RUN"
            );
        }
        let has_match = |section: &Section| {
            section
                .blocks
                .iter()
                .any(|block| block.text.contains(substring))
        };
        assert!(
            markdown::parse_sections(&root().join(page))
                .iter()
                .any(has_match),
            "{page} has no code with {substring:?}: remove it from NOT_RUN"
        );
    }
    for (page, heading, _) in SETUP_COMMANDS {
        assert!(
            runnable_sections(page)
                .iter()
                .any(|section| section.heading == *heading),
            "{page} has nothing to run under {heading:?}: correct SETUP_COMMANDS"
        );
    }
}
