// Framework-independent handlers shared by the clients/suite applications.
import { setTimeout as sleep } from "node:timers/promises";
import { Client, SettingsError } from "curfew";

export const TRUSTED_ORIGIN = "https://friend.example";
export const SETTINGS = {
  trustedOrigins: [TRUSTED_ORIGIN],
  crossSitePaths: ["/callback"],
  passivePaths: ["/poll*"],
  onOutage: "continue",
};
export const CORS = { origin: TRUSTED_ORIGIN, credentials: true };
export const PORT = Number(process.env.PORT);

/** Guard options by route. */
export const GUARDS = { me: {}, download: {}, events: {}, strong: { acr: "aal2", maxAgeSeconds: 300 } };

const JSON_TYPE = { "content-type": "application/json" };
const PUBLIC = { "cache-control": "public, max-age=60" };
let sharedClient;
const client = () => (sharedClient ??= new Client());

async function login({ session, query: { user, role, ttl, remember, limit } }) {
  const limits = { ttl_seconds: ttl && Number(ttl), sessions_per_user_max: limit && Number(limit) };
  await session.login(user, { factors: ["pwd"], claims: role ? { role } : {}, remember: remember !== "0", ...limits });
  return { headers: { ...PUBLIC, "set-cookie": "theme=dark" } };
}

async function rotation({ session, query: { action, user, mode, remember }, json }) {
  const refreshToken = (await json()).refresh_token;
  if (action === "login") await session.login(user, { factors: ["pwd"], rotation: mode, remember: remember !== "0" });
  if (action === "refresh") await session.refresh(refreshToken);
  if (action === "factor") await session.addFactor("otp");
  if (action === "logout") await session.logout({ refreshToken });
  return {
    headers: { ...JSON_TYPE, ...PUBLIC },
    body: JSON.stringify({ jwt: session.jwt, refresh_token: session.refreshToken }),
  };
}

async function data({ session, query }) {
  const steps = {
    get: (key) => session.data.get(key),
    set: (key, value) => session.data.set(key, value),
    remove: (key) => session.data.remove(key),
    append: (key, value) => session.data.update(key, (list = []) => [...list, value]),
    fill: (key, length) => session.data.set(key, "x".repeat(length)),
    login: (user) => session.login(user),
    logout: () => session.logout(),
    "logout-others": () => session.logoutEverywhere({ keepThis: true }),
    factor: () => session.addFactor("otp"),
    wait: (ms) => sleep(ms),
    revoke: async (session_id) => void (await client().revoke({ session_id })),
    "revoke-user": async (user_id) => void (await client().revoke({ user_id })),
    "wait-for-end": async (id) => {
      while ((await client().get(id)).session.status === "active") await sleep(20);
    },
    "login-with-tag": (user, tag) => session.login(user, { tags: [tag] }),
    "login-ignoring-overlap": (user) => session.login(user, { ignoreOverlap: true }),
    "set-tag": (tag) => session.change({ tags: [tag] }),
  };
  const results = [];
  for (const [name, ...values] of JSON.parse(query.steps)) results.push(await steps[name](...values));
  return { headers: JSON_TYPE, body: JSON.stringify({ results }) };
}

async function* streamLines(count, line) {
  for (let index = 0; index < count; index++) {
    yield Buffer.from(line());
    await sleep(100);
  }
}

const HANDLERS = {
  public: () => ({ headers: PUBLIC, body: "public" }),
  hello: ({ session }) => ({ headers: { vary: "Accept-Language" }, body: session.userId ?? "nobody" }),
  me: ({ session }) => ({
    headers: JSON_TYPE,
    body: JSON.stringify({ user_id: session.userId, session_id: session.sessionId, role: session.claims.role ?? null }),
  }),
  poll: async ({ session }) => ({ body: `${session.userId} ${await session.data.get("cart")}` }),
  jwt: ({ session }) => ({ body: session.jwt ?? "" }),
  strong: () => ({ body: "strong" }),
  checked: ({ session }) => {
    session.require({ acr: "aal2" });
    return { body: "checked" };
  },
  guard: ({ query, makeGuard }) => {
    try {
      makeGuard(JSON.parse(query.options.replace("max_age", "maxAgeSeconds")));
      return { body: "made" };
    } catch (error) {
      if (error instanceof SettingsError) return { body: "refused" };
      throw error;
    }
  },
  login,
  rotation,
  data,
  extend: ({ session, query }) => session.extend(Number(query.seconds)),
  role: async ({ query: { user, role } }) => ({
    headers: JSON_TYPE,
    body: JSON.stringify({ changed: await client().changeClaims(user, { role }) }),
  }),
  callback: login,
  logout: ({ session }) => session.logout(),
  "logout-everywhere": ({ session, query }) => session.logoutEverywhere({ keepThis: query.keep === "1" }),
  factor: ({ session }) => session.addFactor("otp"),
  download: ({ query }) => ({
    headers: { "content-type": "text/csv" },
    body: streamLines(Number(query.rows), () => "a,b\n"),
  }),
  events: ({ session }) => ({
    headers: { "content-type": "text/event-stream" },
    body: streamLines(Infinity, () => `data: ${session.claims.role}\n\n`),
  }),
  client: async ({ json }) => ({ headers: JSON_TYPE, body: JSON.stringify(await client().request(await json())) }),
};

export const ROUTES = Object.keys(HANDLERS);

/** Runs a route's handler. `body` is a string or an iterable of chunks. */
export async function run(url, session, { makeGuard, json } = {}) {
  const { pathname, searchParams } = new URL(url, "http://localhost");
  const query = Object.fromEntries(searchParams);
  if (query.wait) await sleep(Number(query.wait));
  // If the framework has no guard, `require` validates the options.
  const check = (options) => {
    try {
      session.require(options);
    } catch (error) {
      if (error.status !== 401) throw error;
    }
  };
  const { headers, body = "" } =
    (await HANDLERS[pathname.slice(1)]({ session, query, json, makeGuard: makeGuard ?? check })) ?? {};
  return { status: 200, headers: { "content-type": "text/plain", ...headers }, body };
}

/** Like `run`, but calls `require` for frameworks that have no guards. */
export async function runGuarded(url, session, devices, tools) {
  const route = new URL(url, "http://localhost").pathname.slice(1);
  if (route === "devices") return devices();
  if (route in GUARDS) session.require(GUARDS[route]);
  return run(url, session, tools);
}

export function toResponse({ status, headers, body }) {
  return new Response(typeof body === "string" ? body : ReadableStream.from(body), { status, headers });
}

/** Like a typical application, keeps writing until it sees that the response has closed. */
export async function write(response, { status, headers, body }) {
  response.writeHead(status, headers);
  for await (const chunk of typeof body === "string" ? [body] : body) {
    if (response.closed) return;
    response.write(chunk);
  }
  response.end();
}

export function chat(socket, session) {
  socket.on("message", () => socket.send(`${session.userId} ${session.claims.role}`));
}
