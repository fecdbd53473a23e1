//! The applications and how each one connects to the cluster.

use super::runtimes::Runtime;
use super::{Application, ConnectionMode};

/// Lists each application with a single node, and then with its failover setups.
pub(super) const ALL: &[Application] = &[
    EXPRESS,
    EXPRESS.via(super::IOREDIS),
    NODE_REDIS,
    NODE_REDIS.via(super::NODE_REDIS),
    FASTIFY,
    FASTIFY.via(super::IOREDIS),
    KOA,
    KOA.via(super::KOA),
    DJANGO,
    DJANGO.via(super::DJANGO),
    DJANGO
        .with_redis_py("Django with redis-py 4", "django==6.1.* redis==4.*")
        .via(super::DJANGO),
    DJANGO
        .with_redis_py("Django with redis-py 7", "django==6.1.* redis==7.*")
        .via(super::DJANGO),
    DJANGO_REDIS,
    DJANGO_REDIS.via(super::DJANGO_REDIS),
    FLASK,
    FLASK.via(super::FLASK),
    STARLETTE,
    STARLETTE.via(super::STARLETTE),
    STARLETTE
        .with_redis_py(
            "Starlette with redis-py 4",
            "starsessions==2.* starlette uvicorn redis==4.*",
        )
        .via(super::STARLETTE),
    STARLETTE
        .with_redis_py(
            "Starlette with redis-py 7",
            "starsessions==2.* starlette uvicorn redis==7.*",
        )
        .via(super::STARLETTE),
    PHP,
    PHP.via(ConnectionMode::HaProxy),
    PHP.via(ConnectionMode::RedisCluster),
    PHP.via(super::PREDIS),
    PHP_WITH_ID_REUSE,
    PHP_WITH_ID_REUSE.via(super::PREDIS),
    PHP_WITH_LOCKING,
    SYMFONY,
    SYMFONY.via(super::SYMFONY),
    LARAVEL,
    LARAVEL.via(super::LARAVEL),
    RAILS,
    RAILS.via(super::RUBY),
    RACK,
    RACK.via(super::RUBY),
    SCS,
    SCS.via(ConnectionMode::HaProxy),
    GORILLA,
    GORILLA.via(ConnectionMode::HaProxy),
];

// `scripts/install-tools` installs the packages for these two, because cluster tests run them.
pub(super) const EXPRESS: Application = Application {
    has_jwt_route: true,
    stores_anonymous_late_saves: true,
    ..Application::new(
        "Express",
        "express.mjs",
        Runtime::Node(include_str!("../../applications/express.mjs.packages")),
    )
};
const DJANGO: Application = Application::new(
    "Django",
    "django-app.py",
    Runtime::Python(include_str!("../../applications/django-app.py.packages")),
);

const NODE_REDIS: Application = Application {
    stores_anonymous_late_saves: true,
    ..Application::new(
        "Express with node-redis",
        "express-node-redis.mjs",
        Runtime::Node("express@5 express-session@1 connect-redis@11 redis@6"),
    )
};
const FASTIFY: Application = Application {
    stores_anonymous_late_saves: true,
    ..Application::new(
        "Fastify",
        "fastify.mjs",
        Runtime::Node(
            "fastify@5 @fastify/cookie@11 @fastify/session@11.1.3 connect-redis@8 ioredis@6",
        ),
    )
};
const KOA: Application = Application {
    stores_anonymous_late_saves: true,
    ..Application::new(
        "Koa",
        "koa.mjs",
        Runtime::Node("koa@4 koa-session@7 koa-redis@4 ioredis@6"),
    )
};

const DJANGO_REDIS: Application = Application {
    name: "Django with django-redis",
    packages_dir: "django-redis-app.py",
    runtime: Runtime::Python("django==6.1.* redis==8.* django-redis==7.*"),
    replacement: Some((
        "django.core.cache.backends.redis.RedisCache",
        "django_redis.cache.RedisCache",
    )),
    ..DJANGO
};
const FLASK: Application = Application::new(
    "Flask",
    "flask-app.py",
    Runtime::Python("flask-session[redis]==0.8.* flask-login==0.6.*"),
);
const STARLETTE: Application = Application {
    new_key_at_login: true,
    ..Application::new(
        "Starlette",
        "starlette-app.py",
        Runtime::Python("starsessions[redis]==2.* starlette uvicorn"),
    )
};

const PHP: Application = Application {
    stores_anonymous_late_saves: true,
    ..Application::new("PHP", "php.php", php("", ""))
};
const PHP_WITH_ID_REUSE: Application = Application {
    name: "PHP that keeps its id",
    login_query: "&keep_id",
    ..PHP
};
const PHP_WITH_LOCKING: Application = Application {
    name: "PHP with locking",
    runtime: php("", "redis.session.locking_enabled = 1"),
    // A concurrent request would block on the session lock.
    allows_concurrent_requests: false,
    ..PHP
};
const SYMFONY: Application = Application::new(
    "Symfony",
    "symfony.php",
    php(
        "Symfony/Component/Cache Symfony/Component/Config Symfony/Component/DependencyInjection \
         Symfony/Component/Security/Core Symfony/Component/Yaml",
        "",
    ),
);
const LARAVEL: Application =
    Application::new("Laravel", "laravel.php", php("Illuminate/Foundation", ""));

const RAILS: Application = Application::new(
    "Rails",
    "rails.ru",
    Runtime::Ruby("action_controller/railtie redis-actionpack warden"),
);
const RACK: Application = Application::new("Rack", "rack.ru", Runtime::Ruby("redis-rack"));

const SCS: Application = Application::new(
    "Go with scs",
    "scs.go",
    Runtime::Go("github.com/alexedwards/scs/v2 github.com/alexedwards/scs/redisstore"),
);
const GORILLA: Application = Application {
    new_key_at_login: true,
    ..Application::new(
        "Go with gorilla",
        "gorilla.go",
        Runtime::Go("github.com/boj/redistore github.com/gorilla/sessions"),
    )
};

impl Application {
    /// Uses an older redis-py version, which has different retry defaults.
    const fn with_redis_py(self, name: &'static str, packages: &'static str) -> Self {
        Self {
            name,
            packages_dir: name,
            runtime: Runtime::Python(packages),
            ..self
        }
    }
}

const fn php(libraries: &'static str, settings: &'static str) -> Runtime {
    Runtime::Php {
        libraries,
        settings,
    }
}
