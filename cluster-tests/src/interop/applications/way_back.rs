//! Takes the sessions of an application from Curfew back into Redis.

use super::browser::CookieBrowser;
use super::programs::{node, python};
use super::{ApplicationServer, ApplicationStart, EXPRESS, application_key};
use crate::cluster::{PATIENCE, TestCluster};
use crate::facts::wait_until;
use crate::interop::{ExampleResult, Running, free_port, installed, printed_by};
use std::path::Path;
use std::process::{Command, Stdio};

const PASSWORD: &str = "the-password-of-redis";

/// A browser that logged in while the sessions were in Curfew is still logged in afterwards.
pub(super) fn way_back(cluster: &TestCluster, folder: &Path) -> Result<(), ExampleResult> {
    let (redis, store) = (installed("redis-server")?, free_port());
    let api_key = application_key(cluster, "way-back", false);
    std::fs::create_dir_all(folder).expect("there is room for a folder");
    let before = ApplicationStart::new(cluster, folder, &api_key);
    let application = ApplicationServer::start(node("express.mjs", &EXPRESS, &before)?, &before)?;
    let mut browser = CookieBrowser::new(before.listen);
    wait_until("the application answers", PATIENCE, || browser.open("/"));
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
        api_key: PASSWORD,
        ..ApplicationStart::new(cluster, folder, &api_key)
    };
    let mut copy = python("to-redis.py", &["redis==8.*"], &after)?;
    copy.env("CURFEW_REDIS_URL", before.redis_url())
        .env("REDIS_URL", after.redis_url());
    wait_until("Redis takes the sessions", PATIENCE, || {
        printed_by(&mut copy).map_err(|result| format!("{result:?}"))
    });
    let _application = ApplicationServer::start(node("express.mjs", &EXPRESS, &after)?, &after)?;
    browser.move_to(after.listen);
    let page = wait_until("the application answers", PATIENCE, || browser.open("/"));
    if page.ends_with("user=4790") {
        Ok(())
    } else {
        Err(ExampleResult::Failed(format!("Redis has {page:?}")))
    }
}
