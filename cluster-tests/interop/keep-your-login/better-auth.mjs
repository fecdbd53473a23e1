// Better Auth with the plugin. clients/suite/keep_your_login.py describes the routes and the accounts.
import { DatabaseSync } from "node:sqlite";
import { betterAuth } from "better-auth";
import { getMigrations } from "better-auth/db/migration";
import { fromNodeHeaders } from "better-auth/node";
import { admin, organization, twoFactor } from "better-auth/plugins";
import { Client } from "curfew";
import { curfew } from "curfew/better-auth";
import express from "express";

const password = "password";
const confirm = "everywhere";
const client = new Client();
const orgOf = (user) => user.slice(0, -1);
let lastCode;

const plugin = curfew({
  loginOptions: ({ org }) =>
    org ? { max_age_seconds: 3600, sessions_per_user_max: 2, sessions_per_user_tag: `org:${org}` } : {},
});
const options = {
  baseURL: `http://127.0.0.1:${process.env.PORT}`,
  secret: crypto.randomUUID(),
  database: new DatabaseSync(":memory:"),
  emailAndPassword: { enabled: true, password: { hash: (text) => text, verify: (login) => login.hash === login.password } },
  databaseHooks: {
    session: { create: { before: (session) => ({ data: { activeOrganizationId: orgOf(session.userId) } }) } },
  },
  plugins: [plugin, organization(), admin(), twoFactor({ otpOptions: { sendOTP: ({ otp }) => (lastCode = otp) } })],
};
await (await getMigrations(options)).runMigrations();
const auth = betterAuth(options);
const { adapter } = await auth.$context;

async function addRow(model, row) {
  if (await adapter.findOne({ model, where: [{ field: "id", value: row.id }] })) return;
  await adapter.create({ model, data: { ...row, createdAt: new Date(), updatedAt: new Date() }, forceAllowId: true });
}

async function addMember(userId, org) {
  await addRow("user", { id: userId, name: userId, email: `${userId}@example.com`, role: "admin" });
  await addRow("account", { id: userId, userId, accountId: userId, providerId: "credential", password });
  await addRow("organization", { id: org, name: org, slug: org });
  await addRow("member", { id: `${userId}-${org}`, userId, organizationId: org, role: "admin" });
}

const app = express();

/** `handle` gets the query and the request's headers, and may return a response from Better Auth. */
function route(path, handle) {
  app.post(path, async (request, response) => {
    const result = await handle(request.query, { headers: fromNodeHeaders(request.headers), asResponse: true });
    if (!(result instanceof Response)) return response.end();
    response.status(result.status).set("set-cookie", result.headers.getSetCookie()).send(await result.text());
  });
}

app.get("/jwt", async (request, response) => {
  const result = await auth.api.getCurfewJwt({ headers: fromNodeHeaders(request.headers), asResponse: true });
  response.status(result.status).send(result.ok ? (await result.json()).jwt : "");
});
route("/login", async ({ username }, call) => {
  await addMember(username, orgOf(username));
  return auth.api.signInEmail({ ...call, body: { email: `${username}@example.com`, password } });
});
route("/logout", (_, call) => auth.api.signOut(call));
route("/switch", async ({ org }, call) => {
  await addMember((await auth.api.getSession({ headers: call.headers })).user.id, org);
  return auth.api.setActiveOrganization({ ...call, body: { organizationId: org } });
});
route("/second-factor", async (_, call) => {
  await auth.api.enableTwoFactor({ ...call, body: { password } });
  await auth.api.sendTwoFactorOTP({ ...call, body: {} });
  return auth.api.verifyTwoFactorOTP({ ...call, body: { code: lastCode } });
});
route("/impersonate", async ({ user }, call) => {
  await adapter.update({ model: "user", where: [{ field: "id", value: user }], update: { role: "user" } });
  return auth.api.impersonateUser({ ...call, body: { userId: user } });
});
route("/set-role", async ({ user, org, role }) => {
  await adapter.update({ model: "member", where: [{ field: "id", value: `${user}-${org}` }], update: { role } });
  await client.changeClaims({ user_id: user, tag: `org:${org}` }, { role }, { confirm });
});
route("/set-max-age", ({ org, seconds }) =>
  client.changeSessions({ tag: `org:${org}`, max_age_seconds: Number(seconds), confirm }),
);
route("/suspend", ({ org }) => client.revoke({ tag: `org:${org}`, confirm }));
app.use((error, _request, response, _next) => response.status(500).send(error.stack));
app.listen(process.env.PORT, "127.0.0.1");
