//! Migrates an application's sessions from Curfew back to Redis.

use super::catalog::EXPRESS;
use super::runtimes::{python_command, source_path};
use super::server::{ApplicationServer, ServerConfig};
use crate::{ChildGuard, ExampleResult, find_program, run_command};
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_until;
use std::path::Path;
use std::process::{Command, Stdio};
use test_support::free_address;

const PASSWORD: &str = "the-password-of-redis";

/// Checks that a user stays logged in after the migration.
pub(super) fn migrate_to_redis(cluster: &TestCluster, dir: &Path) -> Result<(), ExampleResult> {
    let redis = find_program("redis-server")?;
    let store = free_address();
    let curfew_config = ServerConfig::new(cluster, dir, &EXPRESS);
    let application = ApplicationServer::start(&curfew_config)?;
    let mut browser = application.browser();
    wait_until("the application responds", || browser.open("/"));
    let login = browser
        .open("/login?user=4790")
        .and_then(|_| browser.open("/"));
    login.map_err(ExampleResult::Failed)?;
    drop(application);

    let mut server = Command::new(redis);
    server
        .args(["--port", &store.port().to_string()])
        .args([
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--requirepass",
            PASSWORD,
        ])
        .current_dir(dir)
        .stdout(Stdio::null());
    let _redis = ChildGuard::start(&mut server)?;
    let redis_config = ServerConfig {
        store,
        api_key: PASSWORD.to_owned(),
        ..curfew_config.clone()
    };
    let mut copy = python_command("to-redis.py", "redis==8.*")?;
    copy.arg(source_path("to-redis.py"))
        .env("CURFEW_REDIS_URL", curfew_config.redis_url())
        .env("REDIS_URL", redis_config.redis_url());
    wait_until("the sessions are copied to Redis", || {
        run_command(&mut copy).map_err(|result| format!("{result:?}"))
    });
    let application = ApplicationServer::start(&redis_config)?;
    browser.set_address(application.listen);
    let page = wait_until("the application responds", || browser.open("/"));
    if page.ends_with("user=4790") {
        Ok(())
    } else {
        Err(ExampleResult::Failed(format!("Redis has {page:?}")))
    }
}
