//! Migrates an application's sessions from Curfew back to Redis.

use super::catalog::EXPRESS;
use super::programs::{python, source};
use super::server::{ApplicationServer, ApplicationStart};
use crate::{ExampleResult, Running, installed, printed_by};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::wait_until;
use std::path::Path;
use std::process::{Command, Stdio};
use test_support::free_address;

const PASSWORD: &str = "the-password-of-redis";

/// Checks that a user stays logged in after the migration.
pub(super) fn way_back(cluster: &TestCluster, folder: &Path) -> Result<(), ExampleResult> {
    let (redis, store) = (installed("redis-server")?, free_address());
    let before = ApplicationStart::new(cluster, folder, &EXPRESS);
    let application = ApplicationServer::start(&before)?;
    let mut browser = application.browser();
    wait_until("the application answers", || browser.open("/"));
    let logged_in = browser
        .open("/login?user=4790")
        .and_then(|_| browser.open("/"));
    logged_in.map_err(ExampleResult::Failed)?;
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
        .current_dir(folder)
        .stdout(Stdio::null());
    let _redis = Running::start(&mut server)?;
    let after = ApplicationStart {
        store,
        api_key: PASSWORD.to_owned(),
        ..before.clone()
    };
    let mut copy = python("to-redis.py", "redis==8.*")?;
    copy.arg(source("to-redis.py"))
        .env("CURFEW_REDIS_URL", before.redis_url())
        .env("REDIS_URL", after.redis_url());
    wait_until("Redis takes the sessions", || {
        printed_by(&mut copy).map_err(|result| format!("{result:?}"))
    });
    let application = ApplicationServer::start(&after)?;
    browser.move_to(application.listen);
    let page = wait_until("the application answers", || browser.open("/"));
    if page.ends_with("user=4790") {
        Ok(())
    } else {
        Err(ExampleResult::Failed(format!("Redis has {page:?}")))
    }
}
