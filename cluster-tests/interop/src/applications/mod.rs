//! Runs the applications from `docs/use/redis-clients.md`. Each one is idiomatic for its framework
//! and stores its sessions in Curfew.

mod browser;
mod catalog;
mod express;
mod failover;
mod journey;
mod programs;
mod server;
mod way_back;

pub use express::install_express;

use super::ExampleResult;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use failover::Demands;
use journey::Journey;
use programs::Runtime;
use server::{ApplicationServer, ApplicationStart};
use std::path::Path;

const PAGE: &str = "redis-clients.md";

/// The fields in which applications without a login library keep the user.
const USER_FIELDS: &[&str] = &["userId", "user_id"];

// The manual's setups that use Sentinel.
const NODE_REDIS: Route = Route::Sentinels(&[("With node-redis", "js")]);
const IOREDIS: Route = Route::Sentinels(&[("Express", "js")]);
const KOA: Route = Route::Sentinels(&[("Express", "js"), ("Koa", "js")]);
const REDIS_PY: (&str, &str) = ("Python", "python");
const DJANGO: Route = Route::Sentinels(&[REDIS_PY, ("Django", "python")]);
const DJANGO_REDIS: Route = Route::Sentinels(&[REDIS_PY, ("With django-redis", "python")]);
const FLASK: Route = Route::Sentinels(&[REDIS_PY, ("Flask", "python")]);
const STARLETTE: Route = Route::Sentinels(&[("Starlette and FastAPI", "python")]);
const PREDIS: Route = Route::Sentinels(&[("PHP", "php")]);
const SYMFONY: Route = Route::Sentinels(&[("Symfony", "yaml")]);
const LARAVEL: Route = Route::Sentinels(&[("Laravel", "php")]);
const RUBY: Route = Route::Sentinels(&[("Rails and Rack", "ruby")]);

#[must_use]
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
#[must_use]
pub fn run(name: &str, cluster: &TestCluster) -> ExampleResult {
    let folder = tempfile::tempdir().expect("there is room for files");
    installed(name, |route| route == Route::OneNode)
        .and_then(|application| application.journey(cluster, folder.path()))
        .err()
        .unwrap_or(ExampleResult::Works)
}

/// Runs the failover test without latency limits. Skips applications whose packages aren't
/// installed.
///
/// # Panics
/// When there is no such application.
pub fn run_failover(
    names: &[&str],
    cluster: &TestCluster,
    tell: &mut impl FnMut(&str, &ExampleResult),
) {
    let folder = tempfile::tempdir().expect("there is room for files");
    let mut applications = Vec::new();
    for name in names {
        match installed(name, |route| route != Route::OneNode) {
            Ok(application) => applications.push(application),
            Err(result) => tell(name, &result),
        }
    }
    failover::run(cluster, folder.path(), &applications, Demands::STORY, tell);
}

/// Runs each selected lifecycle test, followed by a combined failover test.
pub(crate) fn run_all(
    cluster: &TestCluster,
    folder: &Path,
    is_wanted: impl Fn(&str) -> bool,
    tell: &mut impl FnMut(&str, &ExampleResult),
) {
    let mut report = |name: &str, run: &dyn Fn(&Path) -> Result<(), ExampleResult>| {
        if is_wanted(name) {
            let ran = run(&folder.join(name));
            tell(
                &format!("{name:46}"),
                &ran.err().unwrap_or(ExampleResult::Works),
            );
        }
    };
    for application in catalog::ALL.iter().filter(|it| it.route != Route::HaProxy) {
        report(&format!("Journey {}", application.title()), &|folder| {
            application.journey(cluster, folder)
        });
    }
    report("Migrate back to Redis", &|folder| {
        way_back::way_back(cluster, folder)
    });
    let surviving: Vec<_> = catalog::ALL
        .iter()
        .filter(|it| it.route != Route::OneNode && it.login_option.is_empty())
        .filter(|it| is_wanted(&failover::title(it)))
        .collect();
    failover::run(cluster, folder, &surviving, Demands::PAGE, tell);
}

fn installed(
    name: &str,
    has_route: impl Fn(Route) -> bool,
) -> Result<&'static Application, ExampleResult> {
    let found = catalog::ALL
        .iter()
        .find(|it| it.name == name && has_route(it.route));
    let application = found.unwrap_or_else(|| panic!("there is no application {name}"));
    let missing = "its packages are missing: run scripts/install-tools";
    programs::has_packages(application)
        .then_some(application)
        .ok_or_else(|| ExampleResult::Skipped(missing.to_owned()))
}

/// How an application reaches the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    OneNode,
    /// Through HAProxy, using `configs/haproxy-redis.cfg`.
    HaProxy,
    /// As a Redis Cluster client, with every node as a seed.
    Seeds,
    /// Through Sentinel, using the manual's code blocks with these headings and languages.
    Sentinels(&'static [(&'static str, &'static str)]),
}

/// A test application in `cluster-tests/applications`.
#[derive(Clone, Copy)]
struct Application {
    name: &'static str,
    file: &'static str,
    runtime: Runtime,
    /// The package directory under `target/applications`.
    packages_folder: &'static str,
    /// A string in the source file, and its replacement for this application.
    replaces: Option<(&'static str, &'static str)>,
    route: Route,
    /// Appended to the login URL.
    login_option: &'static str,
    reads_between: bool,
    gives_jwts: bool,
    /// Whether a deleted anonymous session stays deleted after a late save.
    keeps_visitors_out: bool,
    /// Whether to register the application with `new_key_at_login`.
    new_key_at_login: bool,
}

impl Application {
    const fn new(name: &'static str, file: &'static str, runtime: Runtime) -> Self {
        Self {
            name,
            file,
            runtime,
            packages_folder: file,
            replaces: None,
            route: Route::OneNode,
            login_option: "",
            reads_between: true,
            gives_jwts: false,
            keeps_visitors_out: false,
            new_key_at_login: false,
        }
    }

    const fn by(self, route: Route) -> Self {
        Self { route, ..self }
    }

    fn title(&self) -> String {
        match self.route {
            Route::OneNode => self.name.to_owned(),
            Route::HaProxy => format!("{}, HAProxy", self.name),
            Route::Seeds => format!("{}, seeds", self.name),
            Route::Sentinels(_) => format!("{}, Sentinel", self.name),
        }
    }

    fn journey(&self, cluster: &TestCluster, folder: &Path) -> Result<(), ExampleResult> {
        let start = ApplicationStart::new(cluster, folder, self);
        let server = ApplicationServer::start(&start)?;
        let journey = Journey {
            cluster,
            application: self,
            listen: server.listen,
            user: &start.user,
        };
        journey.run().map_err(|why| start.failure(&why))
    }
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).expect("the file is there")
}

#[cfg(test)]
mod tests {
    use super::server::SENTINELS_VARIABLE;
    use super::{PAGE, Route, catalog, programs, read};
    use crate::page::code;

    /// The page, heading, language, and source file of each excerpt in the manual.
    const SHOWN: &[(&str, &str, &str, &str)] = &[
        (PAGE, "Fastify", "js", "fastify.mjs"),
        (PAGE, "Go", "go", "scs.go"),
        ("redis.md", "JWTs for other services", "js", "express.mjs"),
        (
            "import.md",
            "Migrate back to Redis",
            "python",
            "to-redis.py",
        ),
    ];

    #[test]
    fn page_shows_lines_of_applications() {
        for (page, heading, language, file) in SHOWN {
            let application = read(&programs::source(file));
            let lines: Vec<_> = application.lines().map(str::trim).collect();
            let block = code(page, heading, language);
            let shown: Vec<_> = block.lines().map(str::trim).collect();
            assert!(
                lines.windows(shown.len()).any(|lines| lines == shown),
                "{file} does not have the lines under {heading}:\n{block}"
            );
        }
    }

    #[test]
    fn each_set_up_names_three_sentinels() {
        for application in catalog::ALL {
            if let Route::Sentinels(blocks) = application.route {
                let set_up = programs::set_up(blocks);
                for node in ["node-1", "node-2", "node-3"] {
                    let is_named = set_up.contains(node) || set_up.contains(SENTINELS_VARIABLE);
                    assert!(is_named, "{node} is not in:\n{set_up}");
                }
            }
        }
    }
}
