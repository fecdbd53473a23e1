//! Runs the applications of `docs/existing-application.md`. Each is written as the users of its
//! framework write theirs, and keeps its sessions in Curfew.

mod browser;
mod journey;
mod programs;
mod way_back;

use super::{ExampleResult, ExampleRun, create_api_key, free_port, write};
use crate::binary;
use crate::cluster::TestCluster;
use journey::Journey;
use programs::{go, node, php, php_ini, python, ruby};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

const PAGE: &str = "existing-application.md";

/// The fields in which applications without a login library keep the user.
pub const USER_FIELDS: &[&str] = &["userId", "user_id"];

// The packages of the two applications that a story runs. `scripts/install-tools` installs them.
static EXPRESS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let list = include_str!("../../../applications/express.mjs.packages");
    list.lines().collect()
});
static DJANGO: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let list = include_str!("../../../applications/django-app.py.packages");
    list.lines().collect()
});

pub(super) const ALL: &[(&str, ExampleRun)] = &[
    ("Express", |cluster, folder| {
        let example = Example {
            gives_jwts: true,
            ..Example::new("4701")
        };
        example.run(cluster, folder, |it| node("express.mjs", &EXPRESS, it))
    }),
    ("Express with ioredis", |cluster, folder| {
        let packages = [
            "express@5",
            "express-session@1",
            "connect-redis@8",
            "ioredis@6",
        ];
        Example::new("4702").run(cluster, folder, |it| {
            node("express-ioredis.mjs", &packages, it)
        })
    }),
    ("Fastify", |cluster, folder| {
        let packages = [
            "fastify@5",
            "@fastify/cookie@11",
            "@fastify/session@11",
            "connect-redis@9",
            "redis@6",
        ];
        Example::new("4703").run(cluster, folder, |it| node("fastify.mjs", &packages, it))
    }),
    ("Koa", |cluster, folder| {
        let packages = ["koa@3", "koa-session@7", "koa-redis@4"];
        Example::new("4704").run(cluster, folder, |it| node("koa.mjs", &packages, it))
    }),
    ("Django", |cluster, folder| {
        Example::new("4711").run(cluster, folder, |it| python("django-app.py", &DJANGO, it))
    }),
    ("Django with django-redis", |cluster, folder| {
        Example::new("4712").run(cluster, folder, |it| {
            let command = python(
                "django-app.py",
                &[&DJANGO[..], &["django-redis==7.*"]].concat(),
                it,
            )?;
            let (built_in, other) = (
                "django.core.cache.backends.redis.RedisCache",
                "django_redis.cache.RedisCache",
            );
            let program = read(&programs::source("django-app.py"));
            write(
                it.folder,
                "django-app.py",
                &program.replace(built_in, other),
            );
            Ok(command)
        })
    }),
    ("Flask", |cluster, folder| {
        let packages = ["flask-session[redis]==0.8.*", "flask-login==0.6.*"];
        Example::new("4713").run(cluster, folder, |it| python("flask-app.py", &packages, it))
    }),
    ("Starlette", |cluster, folder| {
        let packages = ["starsessions[redis]==2.*", "starlette", "uvicorn"];
        let example = Example {
            new_key_at_login: true,
            ..Example::new("4714")
        };
        example.run(cluster, folder, |it| {
            python("starlette-app.py", &packages, it)
        })
    }),
    ("PHP", |cluster, folder| {
        Example::new("4721").run(cluster, folder, |it| php("php.php", &[], &php_ini(it), it))
    }),
    ("PHP that keeps its id", |cluster, folder| {
        let example = Example {
            login_option: "&keep_id",
            ..Example::new("4722")
        };
        example.run(cluster, folder, |it| php("php.php", &[], &php_ini(it), it))
    }),
    ("PHP with locking", |cluster, folder| {
        // The second page would wait for the lock of the first one.
        let example = Example {
            reads_between: false,
            ..Example::new("4723")
        };
        example.run(cluster, folder, |it| {
            let settings = php_ini(it) + "redis.session.locking_enabled = 1\n";
            php("php.php", &[], &settings, it)
        })
    }),
    ("Symfony", |cluster, folder| {
        let library = "/usr/share/php/Symfony/Component/Cache";
        Example::new("4724").run(cluster, folder, |it| php("symfony.php", &[library], "", it))
    }),
    ("Laravel", |cluster, folder| {
        let library = "/usr/share/php/Illuminate/Foundation";
        Example::new("4725").run(cluster, folder, |it| php("laravel.php", &[library], "", it))
    }),
    ("Rails", |cluster, folder| {
        let libraries = ["action_controller/railtie", "redis-actionpack", "warden"];
        Example::new("4731").run(cluster, folder, |it| ruby("rails.ru", &libraries, it))
    }),
    ("Rack", |cluster, folder| {
        Example::new("4732").run(cluster, folder, |it| ruby("rack.ru", &["redis-rack"], it))
    }),
    ("Go with scs", |cluster, folder| {
        let packages = [
            "github.com/alexedwards/scs/v2",
            "github.com/alexedwards/scs/redisstore",
        ];
        Example::new("4741").run(cluster, folder, |it| go("scs.go", &packages, it))
    }),
    ("Go with gorilla", |cluster, folder| {
        let packages = ["github.com/boj/redistore", "github.com/gorilla/sessions"];
        let example = Example {
            new_key_at_login: true,
            ..Example::new("4742")
        };
        example.run(cluster, folder, |it| go("gorilla.go", &packages, it))
    }),
    ("The way back", way_back::way_back),
];

/// Runs Express or Django on a cluster whose plan has [`USER_FIELDS`]. Installs nothing: without its
/// packages the application is skipped.
///
/// # Panics
/// When the name is another one.
#[must_use]
pub fn run(name: &str, cluster: &TestCluster) -> ExampleResult {
    let is_installed = match name {
        "Express" => programs::has_packages("express.mjs", &EXPRESS),
        "Django" => programs::has_packages("django-app.py", &DJANGO),
        _ => panic!("scripts/install-tools does not install {name}"),
    };
    if !is_installed {
        return ExampleResult::Skipped(
            "its packages are missing: run scripts/install-tools".to_owned(),
        );
    }
    let (_, example) = ALL
        .iter()
        .find(|(known, _)| *known == name)
        .unwrap_or_else(|| panic!("there is no application {name}"));
    let folder = tempfile::tempdir().expect("there is room for files");
    example(cluster, folder.path())
        .err()
        .unwrap_or(ExampleResult::Works)
}

/// What an application needs to start.
struct ApplicationStart<'a> {
    /// Where its own files may be.
    folder: &'a Path,
    listen: SocketAddr,
    /// The `redis` listener of a node.
    store: SocketAddr,
    api_key: &'a str,
    /// The `api` listener of the same node.
    url: String,
}

impl<'a> ApplicationStart<'a> {
    fn new(cluster: &TestCluster, folder: &'a Path, api_key: &'a str) -> Self {
        Self {
            folder,
            listen: free_port(),
            store: cluster.redis(1),
            api_key,
            url: format!("http://{}", cluster.api(1)),
        }
    }

    fn redis_url(&self) -> String {
        format!("redis://:{}@{}", self.api_key, self.store)
    }
}

/// Adds an application as the page does, and returns its API key.
fn application_key(cluster: &TestCluster, name: &str, new_key_at_login: bool) -> String {
    let body = json!({"name": name, "new_key_at_login": new_key_at_login});
    create_api_key(cluster, "/admin/v1/applications", &body)
}

/// How an application is used. No two examples share a user.
#[derive(Clone, Copy)]
struct Example {
    user: &'static str,
    login_option: &'static str,
    reads_between: bool,
    gives_jwts: bool,
    /// Whether the API key says that each login gets a new key.
    new_key_at_login: bool,
}

impl Example {
    fn new(user: &'static str) -> Self {
        Self {
            user,
            login_option: "",
            reads_between: true,
            gives_jwts: false,
            new_key_at_login: false,
        }
    }

    fn run(
        self,
        cluster: &TestCluster,
        folder: &Path,
        command: impl Fn(&ApplicationStart<'_>) -> Result<Command, ExampleResult>,
    ) -> Result<(), ExampleResult> {
        std::fs::create_dir_all(folder).expect("there is room for a folder");
        let api_key = application_key(
            cluster,
            &format!("application-{}", self.user),
            self.new_key_at_login,
        );
        let start = ApplicationStart::new(cluster, folder, &api_key);
        let _server = ApplicationServer::start(command(&start)?, &start)?;
        let journey = Journey {
            cluster,
            application: start.listen,
            user: self.user,
            login_option: self.login_option,
            reads_between: self.reads_between,
            gives_jwts: self.gives_jwts,
        };
        journey.run().map_err(|result| match result {
            ExampleResult::Failed(why) => {
                let log = read(&folder.join("log"));
                ExampleResult::Failed(format!("{why}\n{log}"))
            }
            other => other,
        })
    }
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).expect("the file is there")
}

/// A running application. Dropping this value ends its processes.
struct ApplicationServer(Child);

impl ApplicationServer {
    fn start(mut command: Command, start: &ApplicationStart<'_>) -> Result<Self, ExampleResult> {
        let log = File::create(start.folder.join("log")).expect("there is room for a file");
        command
            .env("PORT", start.listen.port().to_string())
            .env("REDIS_URL", start.redis_url())
            .env("CURFEW_URL", &start.url)
            .env("CURFEW_API_KEY", start.api_key)
            .stdin(Stdio::null())
            .stderr(log.try_clone().expect("a descriptor"))
            .stdout(log)
            // The workers of PHP do not end with their parent.
            .process_group(0);
        let started = binary::start(&mut command);
        started
            .map(Self)
            .map_err(|error| ExampleResult::Failed(error.to_string()))
    }
}

impl Drop for ApplicationServer {
    fn drop(&mut self) {
        if let Some(pid) = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process_group(pid, Signal::TERM);
        }
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::{PAGE, programs, read};
    use crate::interop::page::code;

    /// The sections of the page, and the applications that have their lines.
    const SHOWN: &[(&str, &str, &str)] = &[
        ("Express", "js", "express.mjs"),
        ("Fastify", "js", "fastify.mjs"),
        ("Koa", "js", "koa.mjs"),
        ("Django", "python", "django-app.py"),
        ("Flask", "python", "flask-app.py"),
        ("Starlette and FastAPI", "python", "starlette-app.py"),
        ("Laravel", "php", "laravel.php"),
        ("Rails", "ruby", "rails.ru"),
        ("Go", "go", "scs.go"),
        ("JWTs for other services", "js", "express.mjs"),
        ("The way back", "python", "to-redis.py"),
    ];

    #[test]
    fn page_shows_lines_of_applications() {
        for (heading, language, file) in SHOWN {
            let application = read(&programs::source(file));
            let lines: Vec<_> = application.lines().map(str::trim).collect();
            let block = code(PAGE, heading, language);
            let shown: Vec<_> = block.lines().map(str::trim).collect();
            assert!(
                lines.windows(shown.len()).any(|lines| lines == shown),
                "{file} does not have the lines under {heading}:\n{block}"
            );
        }
    }
}
