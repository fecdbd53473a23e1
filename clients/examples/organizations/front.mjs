// The front end of docs/use/organizations.md. It logs users in, and calls the Go service with their JWTs.
import { randomBytes, scrypt, timingSafeEqual } from "node:crypto";
import { promisify } from "node:util";
import { curfew, requireLogin } from "curfew/express";
import express from "express";

// These maps take the place of a database. Everyone's password is "password", and their one-time password is "123456".
const initialPassword = await hashPassword("password");
const account = (roles) => ({ password: initialPassword, code: "123456", roles: new Map(Object.entries(roles)) });
const accounts = new Map([
  ["ada", account({ acme: "admin", globex: "admin" })],
  ["bob", account({ acme: "viewer", globex: "viewer" })],
  ["sam", account({ support: "staff" })],
]);
const organizations = new Map(["acme", "globex", "support"].map((name) => [name, { limits: {}, devicesMax: 100 }]));

async function hashPassword(password, salt = randomBytes(16)) {
  return { salt, hash: await promisify(scrypt)(String(password), salt, 32) };
}

async function checkPassword(user, password) {
  const { salt, hash } = accounts.get(user).password;
  allow(timingSafeEqual(hash, (await hashPassword(password, salt)).hash));
}

function allow(condition) {
  if (!condition) throw Object.assign(new Error("not allowed"), { status: 403 });
}

function membership(user, org, actor) {
  const role = accounts.get(user)?.roles.get(org);
  allow(role && !accounts.get(user).isDisabled && !organizations.get(org).isSuspended);
  const tags = actor ? [`org:${org}`, `staff:${actor}`] : [`org:${org}`];
  return { tags, claims: { org, role }, ...organizations.get(org).limits };
}

const middleware = curfew();
const { client } = middleware.sessions;
const app = express().use(middleware, express.json());

app.post("/login", async (req, res) => {
  const { user, password, org } = req.body;
  const fields = membership(user, org);
  await checkPassword(user, password);
  const plan = { sessions_per_user_max: organizations.get(org).devicesMax, sessions_per_user_tag: `org:${org}` };
  await req.curfew.login(user, { ...fields, ...plan, factors: ["pwd"] });
  res.json({ jwt: req.curfew.jwt });
});

app.use(requireLogin());

app.get("/me", (req, res) => res.json({ jwt: req.curfew.jwt }));

app.post("/switch/:org", async (req, res) => {
  await req.curfew.switchTo(membership(req.curfew.userId, req.params.org, req.curfew.actor));
  res.json({ jwt: req.curfew.jwt });
});

app.post("/second-factor", async (req, res) => {
  allow(req.body.code === accounts.get(req.curfew.userId).code);
  await req.curfew.addFactor("otp");
  res.json({ jwt: req.curfew.jwt });
});

app.post("/password", async (req, res) => {
  const user = req.curfew.userId;
  allow(req.curfew.actor === null);
  await checkPassword(user, req.body.current);
  accounts.get(user).password = await hashPassword(req.body.password);
  await req.curfew.logoutEverywhere({ keepThis: true, confirm: "everywhere" });
  res.json({ jwt: req.curfew.jwt });
});

app.all("/api/:route", async (req, res) => {
  const url = `${process.env.SERVICE_URL}/${encodeURIComponent(req.params.route)}`;
  const response = await fetch(url, { method: req.method, headers: { authorization: `Bearer ${req.curfew.jwt}` } });
  res.status(response.status).json(await response.json());
});

app.use("/staff", (req, res, next) => {
  allow(req.curfew.claims.role === "staff");
  next();
});

app.post("/staff/set-role", async (req, res) => {
  const { user, org, role } = req.body;
  accounts.get(user).roles.set(org, role);
  await client.changeClaims({ user_id: user, tag: `org:${org}` }, { role }, { confirm: "everywhere" });
  res.end();
});

app.post("/staff/remove-member", async (req, res) => {
  const { user, org } = req.body;
  accounts.get(user).roles.delete(org);
  await client.revoke({ user_id: user, tag: `org:${org}`, confirm: "everywhere" });
  res.end();
});

app.post("/staff/suspend", async (req, res) => {
  const { org } = req.body;
  organizations.get(org).isSuspended = true;
  await client.revoke({ tag: `org:${org}`, confirm: "everywhere" });
  res.end();
});

app.post("/staff/set-timeouts", async (req, res) => {
  const { org, idleSeconds, maxAgeSeconds } = req.body;
  const limits = { idle_timeout_seconds: idleSeconds, max_age_seconds: maxAgeSeconds };
  organizations.get(org).limits = limits;
  await client.changeSessions({ tag: `org:${org}`, ...limits, confirm: "everywhere" });
  res.end();
});

app.post("/staff/disable", async (req, res) => {
  const { user } = req.body;
  accounts.get(user).isDisabled = true;
  await client.revoke({ user_id: user, confirm: "everywhere" });
  res.end();
});

app.post("/staff/impersonate", async (req, res) => {
  const { user, org, reason } = req.body;
  await req.curfew.login(user, { ...membership(user, org, req.curfew.userId), actor: { reason } });
  res.json({ jwt: req.curfew.jwt });
});

app.post("/staff/end-impersonations", async (req, res) => {
  const { staff } = req.body;
  await client.revoke({ tag: `staff:${staff}`, confirm: "everywhere" });
  res.end();
});

// Only on loopback, because the passwords are public.
app.listen(process.env.PORT ?? 8080, "127.0.0.1", (error) => {
  if (error) throw error;
});
