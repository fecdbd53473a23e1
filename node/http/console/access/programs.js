// Sample code for each framework, shown in the console and by `curfew demo`. The samples are copied from
// `docs/use/node.md`, `python.md`, and `redis-clients.md`, where other tests run them. The `first_application` test
// fails if a copy differs.

const EXPRESS = `// shop.js
import express from "express";
import { curfew, requireLogin } from "curfew/express";

const app = express();
app.use(curfew());

app.post("/login", async (req, res) => {
  await req.curfew.login("ada"); // Check the password first.
  res.redirect("/account");
});
app.post("/logout", (req, res) => req.curfew.logout().then(() => res.redirect("/")));
app.post("/logout-everywhere", (req, res) => req.curfew.logoutEverywhere().then(() => res.redirect("/")));

app.get("/", (req, res) => res.send("Welcome"));
app.get("/account", requireLogin(), (req, res) => res.send(\`Hello \${req.curfew.userId}\`));
app.listen(process.env.PORT ?? 8080);`;

const FASTIFY = `// fastify-shop.js
import fastify from "fastify";
import { curfew, requireLogin } from "curfew/fastify";

const app = fastify();
await app.register(curfew);

app.post("/login", async (request, reply) => {
  await request.curfew.login("ada"); // Check the password first.
  return reply.redirect("/account", 303);
});
app.post("/logout", async (request, reply) => {
  await request.curfew.logout();
  return reply.redirect("/", 303);
});
app.get("/account", { preHandler: requireLogin() }, (request) => \`Hello \${request.curfew.userId}\`);

await app.listen({ port: process.env.PORT ?? 8080 });`;

const NEXT_LOGIN = `// app/page.js
import { redirect } from "next/navigation";
import { curfew } from "curfew/next";

async function login() {
  "use server";
  const session = await curfew();
  await session.login("ada"); // Check the password first.
  redirect("/account");
}

export default function Page() {
  return <form action={login}><button>Log in</button></form>;
}`;

const NEXT_ACCOUNT = `// app/account/page.js
import { redirect } from "next/navigation";
import { curfew } from "curfew/next";

async function logout() {
  "use server";
  const session = await curfew();
  await session.logout();
  redirect("/");
}

export default async function Page() {
  const session = await curfew();
  return <form action={logout}>Hello {session.userId} <button>Log out</button></form>;
}`;

const FASTAPI = `# fastapi_app.py
from curfew.fastapi import CurfewMiddleware, Session, UserId
from fastapi import FastAPI

app = FastAPI()
app.add_middleware(CurfewMiddleware)


@app.post("/login")
async def login(session: Session) -> None:
    await session.login("ada", factors=["pwd"])  # Check the password first.


@app.post("/logout")
async def logout(session: Session) -> None:
    await session.logout()


@app.post("/logout-everywhere")
async def logout_everywhere(session: Session) -> None:
    await session.logout_everywhere()


@app.get("/")
async def hello(user_id: UserId) -> str:
    return f"Hello {user_id}"`;

const DJANGO_SETTINGS = `# settings.py
MIDDLEWARE += ["curfew.django.CurfewMiddleware"]`;

const DJANGO_URLS = `# urls.py
from curfew.django import Request, login_required
from django.http import HttpResponse
from django.urls import path
from django.views.decorators.http import require_POST


@require_POST
def login(request: Request) -> HttpResponse:
    request.curfew.login("ada", factors=["pwd"])  # Check the password first.
    return HttpResponse()


@require_POST
async def logout(request: Request) -> HttpResponse:
    await request.curfew.alogout()
    return HttpResponse()


@require_POST
def logout_everywhere(request: Request) -> HttpResponse:
    request.curfew.logout_everywhere()
    return HttpResponse()


@login_required
def hello(request: Request) -> HttpResponse:
    return HttpResponse(f"Hello {request.curfew.user_id}")


urlpatterns = [
    path("", hello),
    path("login", login),
    path("logout", logout),
    path("logout-everywhere", logout_everywhere),
]`;

const FLASK = `# flask_app.py
from curfew.flask import Curfew, login_required
from flask import Flask, g

app = Flask(__name__)
Curfew(app)


@app.post("/login")
def login() -> str:
    g.curfew.login("ada", factors=["pwd"])  # Check the password first.
    return ""


@app.post("/logout")
def logout() -> str:
    g.curfew.logout()
    return ""


@app.post("/logout-everywhere")
def logout_everywhere() -> str:
    g.curfew.logout_everywhere()
    return ""


@app.get("/")
@login_required
def hello() -> str:
    return f"Hello {g.curfew.user_id}"`;

const NODE_CLIENT = `import { readFileSync } from "node:fs";
import { Redis } from "ioredis";

const { CURFEW_API_KEY, CURFEW_CA_FILE, REDIS_SENTINEL_NAME, REDIS_SENTINELS, REDIS_URL } = process.env;
const tls = REDIS_URL.startsWith("rediss:") ? { ca: CURFEW_CA_FILE && readFileSync(CURFEW_CA_FILE) } : undefined;
const addresses = REDIS_SENTINELS.split(",").map((address) => address.match(/^\\[?(.+?)\\]?:(\\d+)$/));
const client = new Redis({
  name: REDIS_SENTINEL_NAME,
  sentinels: addresses.map(([, host, port]) => ({ host, port: Number(port) })),
  password: CURFEW_API_KEY,
  tls,
  sentinelTLS: tls,
  enableTLSForSentinelMode: Boolean(tls),
  connectTimeout: 500,
  sentinelCommandTimeout: 300,
  socketTimeout: 1500,
  reconnectOnError: (error) => error.message.startsWith("LOADING") && 2, // 2 repeats the command
});
client.on("error", console.error);`;

const FASTIFY_STORE = `app.register(session, {
  store,
  secret: "a secret of the application, 32 characters or more",
  cookie: { secure: false, maxAge: 86_400_000 },
});`;

const PYTHON_CLIENT = `import os

import redis
from redis.backoff import ConstantBackoff, NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel, SentinelManagedConnection, SentinelManagedSSLConnection

has_tls = os.environ["REDIS_URL"].startswith("rediss:")
tls = {"ssl_ca_certs": os.environ.get("CURFEW_CA_FILE"), "ssl_check_hostname": True} if has_tls else {}


class FailoverConnection(SentinelManagedSSLConnection if has_tls else SentinelManagedConnection):
    def send_packed_command(self, *args, **kwargs):
        self.connect()
        super().send_packed_command(*args, **kwargs)


addresses = [address.rpartition(":") for address in os.environ["REDIS_SENTINELS"].split(",")]
nodes = [(host.strip("[]"), int(port)) for host, _, port in addresses]
ask_once = {"socket_timeout": 0.3, "socket_connect_timeout": 0.3, "retry": Retry(NoBackoff(), 0)}
sentinels = Sentinel(nodes, sentinel_kwargs={"ssl": has_tls, **tls, **ask_once})
service = os.environ["REDIS_SENTINEL_NAME"]
errors = (redis.ConnectionError, redis.TimeoutError)
options = {
    **tls,
    "connection_class": FailoverConnection,
    "password": os.environ["CURFEW_API_KEY"],
    "socket_connect_timeout": 0.3,
    "socket_timeout": 1.5,
    "retry": Retry(ConstantBackoff(0.1), 100, errors),
    "retry_on_error": errors,
}`;

const DJANGO_STORE = `pool = {"service_name": service, "sentinel_manager": sentinels, **options}
CACHES = {
    "default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
    "sessions": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": "redis://curfew",
        "OPTIONS": {"pool_class": "redis.sentinel.SentinelConnectionPool", **pool},
    },
}
SESSION_CACHE_ALIAS = "sessions"
SESSION_ENGINE = "django.contrib.sessions.backends.cache"`;

const FLASK_STORE = `app.config["SESSION_TYPE"] = "redis"
app.config["SESSION_REDIS"] = sentinels.master_for(service, **options)`;

const REPOSITORY = 'Replace URL with the URL of the Curfew Git repository, or with `file:///PATH` for a local clone.';
const npmInstall = (packages) => `Run \`npm install ${packages}\`. ${REPOSITORY}`;
const AS_MODULE = ' The code is an ES module, so in a new project, run `npm pkg set type=module`.';
const PIP = `Run \`pip install "git+URL#subdirectory=clients/python"\`. ${REPOSITORY}`;
const logIn = (port) => ` Log in with \`curl -X POST localhost:${port}/login\`.`;
const start = (command) => `Load the environment with \`set -a; . ./ENV_FILE; set +a\`, then run \`${command}\`.`;

/**
 * The two integrations. If one `needs` an environment variable that is missing, `otherwise` explains how to get it.
 * Each listing is a label and its code. `ENV_FILE` is replaced with the name of the environment file.
 */
export const WAYS = [
  {
    title: 'With the SDK',
    about: 'For a new login flow. The application verifies sessions in memory.',
    frameworks: [
      {
        id: 'express',
        title: 'Express',
        before: npmInstall('express "git+URL"') + AS_MODULE,
        listings: [['shop.js', EXPRESS]],
        after: 'Run `node --env-file=ENV_FILE shop.js`.' + logIn(8080),
      },
      {
        id: 'fastify',
        title: 'Fastify',
        before: npmInstall('fastify "git+URL"') + AS_MODULE,
        listings: [['fastify-shop.js', FASTIFY]],
        after: 'Run `node --env-file=ENV_FILE fastify-shop.js`.' + logIn(8080),
      },
      {
        id: 'next',
        title: 'Next.js',
        before: npmInstall('"git+URL"'),
        listings: [
          ['app/page.js', NEXT_LOGIN],
          ['app/account/page.js', NEXT_ACCOUNT],
        ],
        after: start('npx next dev'),
      },
      {
        id: 'fastapi',
        title: 'FastAPI',
        before: PIP,
        listings: [['fastapi_app.py', FASTAPI]],
        after: start('uvicorn fastapi_app:app') + logIn(8000),
      },
      {
        id: 'django',
        title: 'Django',
        before: PIP,
        listings: [
          ['settings.py', DJANGO_SETTINGS],
          ['urls.py', DJANGO_URLS],
        ],
        after: start('python manage.py runserver'),
      },
      {
        id: 'flask',
        title: 'Flask',
        before: PIP,
        listings: [['flask_app.py', FLASK]],
        after: start('flask --app flask_app run') + logIn(5000),
      },
    ],
  },
  {
    title: 'With the Redis-compatible endpoint',
    about: 'For an application that already uses sessions. Only the session store changes.',
    needs: 'REDIS_SENTINELS',
    otherwise: 'This code requires the Redis and Sentinel listeners. Start each node with `curfew serve --redis`.',
    frameworks: [
      {
        id: 'redis-express',
        title: 'Express',
        before: 'Requires `express-session`, `connect-redis@8`, and `ioredis`.' + AS_MODULE,
        listings: [['Redis client', NODE_CLIENT]],
        after: 'Use `new RedisStore({ client })` as the store. Start the application with `node --env-file=ENV_FILE`.',
      },
      {
        id: 'redis-fastify',
        title: 'Fastify',
        before:
          'Requires `@fastify/session`, `connect-redis@8`, and `ioredis`. Set `store` to `new RedisStore({ client })`.' +
          AS_MODULE,
        listings: [
          ['Redis client', NODE_CLIENT],
          ['Session setup', FASTIFY_STORE],
        ],
        after: 'Start the application with `node --env-file=ENV_FILE`.',
      },
      {
        id: 'redis-django',
        title: 'Django',
        before: 'Requires `redis`. Sessions need a dedicated cache and the `cache` session engine.',
        listings: [
          ['Redis client, in settings.py', PYTHON_CLIENT],
          ['Session setup, below the client', DJANGO_STORE],
        ],
        after: start('python manage.py runserver'),
      },
      {
        id: 'redis-flask',
        title: 'Flask',
        before: 'Requires `Flask-Session` and `redis`.',
        listings: [
          ['Redis client', PYTHON_CLIENT],
          ['Session setup, before Session(app)', FLASK_STORE],
        ],
        after: start('flask run'),
      },
    ],
  },
];
