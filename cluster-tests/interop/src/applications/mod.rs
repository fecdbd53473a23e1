//! Runs the applications from `docs/use/redis-clients.md`. Each one is idiomatic for its framework
//! and stores its sessions in Curfew.

mod browser;
mod catalog;
mod express;
mod failover;
mod lifecycle;
mod redis_migration;
mod runtimes;
mod server;

pub use express::install_express;

use super::ExampleResult;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use failover::FailoverPlan;
use lifecycle::LifecycleTest;
use runtimes::Runtime;
use server::{ApplicationServer, ServerConfig};
use std::path::Path;

const MANUAL_PAGE: &str = "redis-clients.md";

/// The fields in which applications without a login library keep the user.
const USER_FIELDS: &[&str] = &["userId", "user_id"];

// The manual's setups that use Sentinel.
const NODE_REDIS: ConnectionMode = ConnectionMode::Sentinels(&[("With node-redis", "js")]);
const IOREDIS: ConnectionMode = ConnectionMode::Sentinels(&[("Express", "js")]);
const KOA: ConnectionMode = ConnectionMode::Sentinels(&[("Express", "js"), ("Koa", "js")]);
const REDIS_PY: (&str, &str) = ("Python", "python");
const DJANGO: ConnectionMode = ConnectionMode::Sentinels(&[REDIS_PY, ("Django", "python")]);
const DJANGO_REDIS: ConnectionMode =
    ConnectionMode::Sentinels(&[REDIS_PY, ("With django-redis", "python")]);
const FLASK: ConnectionMode = ConnectionMode::Sentinels(&[REDIS_PY, ("Flask", "python")]);
const STARLETTE: ConnectionMode = ConnectionMode::Sentinels(&[("Starlette and FastAPI", "python")]);
const PREDIS: ConnectionMode = ConnectionMode::Sentinels(&[("PHP", "php")]);
const SYMFONY: ConnectionMode = ConnectionMode::Sentinels(&[("Symfony", "yaml")]);
const LARAVEL: ConnectionMode = ConnectionMode::Sentinels(&[("Laravel", "php")]);
const RUBY: ConnectionMode = ConnectionMode::Sentinels(&[("Rails and Rack", "ruby")]);

pub fn cluster_plan(scenario: &str) -> ClusterPlan {
    ClusterPlan::new(scenario, 3)
        .production_timers()
        .redis(USER_FIELDS)
        .sentinels()
}

/// Runs the Express or Django lifecycle test against one node. Skips it if its packages aren't
/// installed.
///
/// # Panics
/// When there is no such application.
pub fn run(name: &str, cluster: &TestCluster) -> ExampleResult {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    find_installed(name, |mode| mode == ConnectionMode::SingleNode)
        .and_then(|application| application.run_lifecycle_test(cluster, dir.path()))
        .err()
        .unwrap_or(ExampleResult::Passed)
}

/// Runs the failover test without latency limits. Skips applications whose packages aren't
/// installed.
///
/// # Panics
/// When there is no such application.
pub fn run_failover(
    names: &[&str],
    cluster: &TestCluster,
    on_result: &mut impl FnMut(&str, &ExampleResult),
) {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let mut applications = Vec::new();
    for name in names {
        match find_installed(name, |mode| mode != ConnectionMode::SingleNode) {
            Ok(application) => applications.push(application),
            Err(result) => on_result(name, &result),
        }
    }
    failover::run(
        cluster,
        dir.path(),
        &applications,
        FailoverPlan::QUICK,
        on_result,
    );
}

/// Runs each selected lifecycle test, followed by a combined failover test.
pub(crate) fn run_all(
    cluster: &TestCluster,
    dir: &Path,
    is_selected: impl Fn(&str) -> bool,
    on_result: &mut impl FnMut(&str, &ExampleResult),
) {
    let mut report = |name: &str, run: &dyn Fn(&Path) -> Result<(), ExampleResult>| {
        if is_selected(name) {
            let result = run(&dir.join(name));
            on_result(
                &format!("{name:46}"),
                &result.err().unwrap_or(ExampleResult::Passed),
            );
        }
    };
    for application in catalog::ALL
        .iter()
        .filter(|application| application.mode != ConnectionMode::HaProxy)
    {
        report(&format!("Journey {}", application.title()), &|dir| {
            application.run_lifecycle_test(cluster, dir)
        });
    }
    report("Migrate back to Redis", &|dir| {
        redis_migration::migrate_to_redis(cluster, dir)
    });
    let failover_applications: Vec<_> = catalog::ALL
        .iter()
        .filter(|application| {
            application.mode != ConnectionMode::SingleNode && application.login_query.is_empty()
        })
        .filter(|application| is_selected(&failover::title(application)))
        .collect();
    failover::run(
        cluster,
        dir,
        &failover_applications,
        FailoverPlan::FULL,
        on_result,
    );
}

fn find_installed(
    name: &str,
    matches_mode: impl Fn(ConnectionMode) -> bool,
) -> Result<&'static Application, ExampleResult> {
    let entry = catalog::ALL
        .iter()
        .find(|application| application.name == name && matches_mode(application.mode));
    let application = entry.unwrap_or_else(|| panic!("there is no application {name}"));
    let missing = "its packages are missing: run scripts/install-tools";
    runtimes::has_packages(application)
        .then_some(application)
        .ok_or_else(|| ExampleResult::Skipped(missing.to_owned()))
}

/// How an application reaches the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConnectionMode {
    SingleNode,
    /// Through HAProxy, using `configs/haproxy-redis.cfg`.
    HaProxy,
    /// As a Redis Cluster client, with every node as a seed.
    RedisCluster,
    /// Through Sentinel, using the manual's code blocks with these headings and languages.
    Sentinels(&'static [(&'static str, &'static str)]),
}

/// A test application in `cluster-tests/interop/applications`.
#[derive(Clone, Copy)]
struct Application {
    name: &'static str,
    file: &'static str,
    runtime: Runtime,
    /// The package directory under `target/applications`.
    packages_dir: &'static str,
    /// A string in the source file, and its replacement for this application.
    replacement: Option<(&'static str, &'static str)>,
    mode: ConnectionMode,
    /// Appended to the login URL.
    login_query: &'static str,
    allows_concurrent_requests: bool,
    has_jwt_route: bool,
    /// Whether a late save restores a deleted anonymous session, as it does with Redis.
    stores_anonymous_late_saves: bool,
    /// Whether to register the application with `new_key_at_login`.
    new_key_at_login: bool,
}

impl Application {
    const fn new(name: &'static str, file: &'static str, runtime: Runtime) -> Self {
        Self {
            name,
            file,
            runtime,
            packages_dir: file,
            replacement: None,
            mode: ConnectionMode::SingleNode,
            login_query: "",
            allows_concurrent_requests: true,
            has_jwt_route: false,
            stores_anonymous_late_saves: false,
            new_key_at_login: false,
        }
    }

    const fn via(self, mode: ConnectionMode) -> Self {
        Self { mode, ..self }
    }

    fn title(&self) -> String {
        match self.mode {
            ConnectionMode::SingleNode => self.name.to_owned(),
            ConnectionMode::HaProxy => format!("{}, HAProxy", self.name),
            ConnectionMode::RedisCluster => format!("{}, seeds", self.name),
            ConnectionMode::Sentinels(_) => format!("{}, Sentinel", self.name),
        }
    }

    fn run_lifecycle_test(&self, cluster: &TestCluster, dir: &Path) -> Result<(), ExampleResult> {
        let config = ServerConfig::new(cluster, dir, self);
        let server = ApplicationServer::start(&config)?;
        let test = LifecycleTest {
            cluster,
            application: self,
            listen: server.listen,
            user: &config.user,
        };
        test.run().map_err(|error| config.failure(&error))
    }
}

fn read_file(file: &Path) -> String {
    std::fs::read_to_string(file).expect("the file exists")
}

#[cfg(test)]
mod tests {
    use super::server::SENTINELS_VARIABLE;
    use super::{ConnectionMode, MANUAL_PAGE, catalog, read_file, runtimes};
    use crate::manual::code_block;

    /// The page, heading, language, and source file of each excerpt in the manual.
    const EXCERPTS: &[(&str, &str, &str, &str)] = &[
        (MANUAL_PAGE, "Fastify", "js", "fastify.mjs"),
        (MANUAL_PAGE, "Go", "go", "scs.go"),
        (
            "import.md",
            "Migrate back to Redis",
            "python",
            "to-redis.py",
        ),
    ];

    #[test]
    fn manual_excerpts_match_application_sources() {
        for (page, heading, language, file) in EXCERPTS {
            let application = read_file(&runtimes::source_path(file));
            let lines: Vec<_> = application.lines().map(str::trim).collect();
            let block = code_block(page, heading, language);
            let excerpt: Vec<_> = block.lines().map(str::trim).collect();
            assert!(
                lines.windows(excerpt.len()).any(|lines| lines == excerpt),
                "{file} does not have the lines under {heading}:\n{block}"
            );
        }
    }

    #[test]
    fn each_setup_lists_three_sentinels() {
        for application in catalog::ALL {
            if let ConnectionMode::Sentinels(blocks) = application.mode {
                let setup = runtimes::setup_code(blocks);
                for node in ["node-1", "node-2", "node-3"] {
                    let is_listed = setup.contains(node) || setup.contains(SENTINELS_VARIABLE);
                    assert!(is_listed, "{node} is not in:\n{setup}");
                }
            }
        }
    }
}
