import assert from "node:assert/strict";
import { createHash, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { DatabaseSync } from "node:sqlite";
import { after, before, describe, test } from "node:test";
import { passkey } from "@better-auth/passkey";
import { betterAuth, type BetterAuthOptions } from "better-auth";
import { APIError } from "better-auth/api";
import { applySetCookies } from "better-auth/cookies";
import { getMigrations } from "better-auth/db/migration";
import {
  admin,
  anonymous,
  bearer,
  emailOTP,
  genericOAuth,
  magicLink,
  organization,
  phoneNumber,
  twoFactor,
} from "better-auth/plugins";
import { decodeJwt } from "jose";
import { curfew, type PluginOptions } from "../../src/better-auth/index.js";
import { Client, Refused, type Settings, Verifier } from "../../src/index.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";

const ORIGIN = "http://localhost";
const password = "a long password";

async function createSite(settings: PluginOptions) {
  const database = new DatabaseSync(":memory:");
  const codes: string[] = [];
  const sendOTP = ({ otp }: { otp: string }): void => void codes.push(otp);
  const provider = {
    providerId: "company",
    clientId: "shop",
    authorizationUrl: `${ORIGIN}/authorize`,
    tokenUrl: `${ORIGIN}/token`,
    getToken: () => Promise.resolve({ accessToken: "unused" }),
    getUserInfo: () =>
      Promise.resolve({ id: randomUUID(), name: "Ada", email: `${randomUUID()}@example.com`, emailVerified: true }),
  };
  const options = {
    baseURL: ORIGIN,
    secret: "9d41c7b0e25f4a8c93b6f1d07e5a2c48",
    database,
    logger: { disabled: true },
    emailAndPassword: {
      enabled: true,
      password: {
        hash: (text) => Promise.resolve(text),
        verify: (login) => Promise.resolve(login.hash === login.password),
      },
    },
    plugins: [
      curfew(settings),
      organization(),
      admin(),
      twoFactor({ otpOptions: { sendOTP } }),
      bearer(),
      anonymous(),
      emailOTP({
        sendVerificationOTP: ({ otp }) => {
          codes.push(otp);
          return Promise.resolve();
        },
      }),
      genericOAuth({ config: [provider] }),
      magicLink({ sendMagicLink: ({ token }) => void codes.push(token) }),
      passkey(),
      phoneNumber({
        sendOTP: ({ code }) => void codes.push(code),
        signUpOnVerification: { getTempEmail: (number) => `${number}@example.com` },
      }),
    ],
  } satisfies BetterAuthOptions;
  await (await getMigrations(options)).runMigrations();
  return { auth: betterAuth(options), database, codes };
}

type Site = Awaited<ReturnType<typeof createSite>>;

class Browser {
  readonly headers = new Headers({ origin: ORIGIN, "content-type": "application/json", "user-agent": "Firefox" });
  readonly #site: Site;
  readonly email: string;
  userId = "";

  constructor(site: Site, email = `${randomUUID()}@example.com`) {
    this.#site = site;
    this.email = email;
  }

  async send(path: string, body?: object): Promise<Response> {
    const init = { headers: this.headers, ...(body && { method: "POST", body: JSON.stringify(body) }) };
    const response = await this.#site.auth.handler(new Request(`${ORIGIN}/api/auth${path}`, init));
    applySetCookies(this.headers, response.headers.getSetCookie());
    return response;
  }

  async call<Result>(path: string, body?: object): Promise<Result> {
    const response = await this.send(path, body);
    assert.equal(response.status, 200, `${path}: ${await response.clone().text()}`);
    return (await response.json()) as Result;
  }

  async signUp(): Promise<this> {
    const account = { name: "Ada", email: this.email, password };
    this.userId = (await this.call<{ user: { id: string } }>("/sign-up/email", account)).user.id;
    return this;
  }

  async signInElsewhere(): Promise<Browser> {
    const other = new Browser(this.#site, this.email);
    await other.call("/sign-in/email", { email: this.email, password });
    return other;
  }

  async jwt(): Promise<string> {
    return (await this.call<{ jwt: string }>("/curfew/jwt")).jwt;
  }

  async claims(...names: string[]): Promise<unknown[]> {
    const claims = decodeJwt(await this.jwt());
    return names.map((name) => claims[name]);
  }

  async isLoggedIn(): Promise<boolean> {
    return (await this.call("/get-session")) !== null;
  }
}

/** Registers an Ed25519 passkey, and signs a challenge as an authenticator would. */
async function signInWithPasskey(site: Site, userId: string, isUserVerified: boolean): Promise<Browser> {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519");
  const coseHeader = Buffer.from("a4010103272006215820", "hex");
  const coseKey = Buffer.concat([coseHeader, publicKey.export({ type: "spki", format: "der" }).subarray(-32)]);
  const id = randomUUID();
  const row = {
    userId,
    credentialID: id,
    publicKey: coseKey.toString("base64"),
    counter: 0,
    deviceType: "multiDevice",
    backedUp: false,
  };
  await (await site.auth.$context).adapter.create({ model: "passkey", data: row });

  const browser = new Browser(site);
  const { challenge } = await browser.call<{ challenge: string }>("/passkey/generate-authenticate-options");
  const sha256 = (data: Buffer | string): Buffer => createHash("sha256").update(data).digest();
  const clientData = Buffer.from(JSON.stringify({ type: "webauthn.get", challenge, origin: ORIGIN }));
  const data = Buffer.concat([sha256("localhost"), Buffer.of(isUserVerified ? 0x05 : 0x01), Buffer.alloc(4)]);
  const response = {
    clientDataJSON: clientData.toString("base64url"),
    authenticatorData: data.toString("base64url"),
    signature: sign(null, Buffer.concat([data, sha256(clientData)]), privateKey).toString("base64url"),
  };
  await browser.call("/passkey/verify-authentication", { response: { id, rawId: id, type: "public-key", response } });
  return browser;
}

describe("Better Auth", { skip: missingBinary }, () => {
  let cluster: Cluster;
  let client: Client;
  let verifier: Verifier;
  let settings: Settings;
  let site: Site;

  before(async () => {
    cluster = await Cluster.start();
    const { key } = (await cluster.admin("POST", "/admin/v1/applications", { name: "shop" })) as { key: string };
    settings = { nodes: cluster.urls, apiKey: key, audience: "shop" };
    client = new Client(settings);
    verifier = new Verifier(settings);
    await verifier.ready();
    site = await createSite(settings);
  });

  after(async () => {
    verifier.close();
    client.close();
    await cluster.stop();
  });

  const signUp = (): Promise<Browser> => new Browser(site).signUp();

  function isAccepted(jwt: string): boolean {
    try {
      verifier.verify(jwt);
      return true;
    } catch (error) {
      if (error instanceof Refused) return false;
      throw error;
    }
  }

  async function assertEnds(jwts: string[], action: () => Promise<unknown>): Promise<void> {
    for (const jwt of jwts) assert.ok(isAccepted(jwt));
    await action();
    for (const jwt of jwts) await waitUntil("the JWT is rejected", () => !isAccepted(jwt));
  }

  async function lifetimeSeconds(jwt: string): Promise<number> {
    const { session } = await client.authenticate({ session_jwt: jwt });
    return Math.floor((Date.parse(session.expires_at) - Date.parse(session.started_at)) / 1000);
  }

  async function signUpStaff(): Promise<Browser> {
    const staff = await signUp();
    site.database.prepare("UPDATE user SET role = 'admin' WHERE id = ?").run(staff.userId);
    return staff;
  }

  async function createTeam(): Promise<{ owner: Browser; member: Browser; org: string; memberId: string }> {
    const [owner, member] = [await signUp(), await signUp()];
    const { id: org } = await owner.call<{ id: string }>("/organization/create", { name: "A", slug: randomUUID() });
    const row = await site.auth.api.addMember({ body: { userId: member.userId, organizationId: org, role: "admin" } });
    await member.call("/organization/set-active", { organizationId: org });
    return { owner, member, org, memberId: row.id };
  }

  test("a login gets a JWT, which ends with a sign-out", async () => {
    const ada = await signUp();
    const other = await ada.signInElsewhere();
    assert.deepEqual(await ada.claims("sub", "amr", "user_role", "org"), [ada.userId, ["pwd"], "user", undefined]);
    const { jwt } = await site.auth.api.getCurfewJwt({ headers: ada.headers });
    await assertEnds([jwt], () => ada.call("/sign-out", {}));
    assert.equal((await ada.send("/curfew/jwt")).status, 401);
    assert.ok(isAccepted(await other.jwt()));
  });

  test("a revocation logs the user out, and a late save doesn't undo it", async () => {
    const ada = await signUp();
    const saved = await ada.call<{ session: { token: string } }>("/get-session");
    await client.revoke({ user_id: ada.userId, confirm: "everywhere" });
    await (await site.auth.$context).secondaryStorage?.set(saved.session.token, JSON.stringify(saved), 60);
    assert.equal(await ada.isLoggedIn(), false);
    assert.ok(await (await ada.signInElsewhere()).isLoggedIn());
  });

  test("Better Auth lists and revokes concurrent logins, and Curfew doesn't reveal their tokens", async () => {
    const ada = await signUp();
    const others = await Promise.all([1, 2, 3].map(() => ada.signInElsewhere()));
    const listed = await ada.call<{ token: string }[]>("/list-sessions");
    assert.equal(listed.length, 4);
    for (const { token } of listed) {
      const { session, data } = await client.authenticate({ session_token: token, with_data: true });
      assert.ok(!(JSON.stringify(session) + atob(data ?? "")).includes(token));
    }
    await assertEnds(await Promise.all(others.map((other) => other.jwt())), () =>
      ada.call("/revoke-other-sessions", {}),
    );
    assert.ok(await ada.isLoggedIn());
    await ada.call("/revoke-session", { token: "not a token" });
  });

  test("only the request's own session counts as used", async (context) => {
    const ada = await signUp();
    const other = await ada.signInElsewhere();
    const tokenOf = async (browser: Browser): Promise<string> =>
      (await browser.call<{ session: { token: string } }>("/get-session")).session.token;
    const expected = new Map([
      [await tokenOf(ada), true],
      [await tokenOf(other), false],
    ]);
    const spy = context.mock.method(Client.prototype, "authenticate");
    await ada.call("/list-sessions");
    const checks = spy.mock.calls.map(({ arguments: [request] }) => [request.session_token, request.touch] as const);
    assert.deepEqual(new Map(checks), expected);
  });

  test("a password change can revoke the other sessions", async () => {
    const ada = await signUp();
    const change = { currentPassword: password, newPassword: "another password", revokeOtherSessions: true };
    await assertEnds([await (await ada.signInElsewhere()).jwt()], () => ada.call("/change-password", change));
    assert.ok(isAccepted(await ada.jwt()));
  });

  test("a renewal extends the Curfew session", async () => {
    const { session } = await (await signUp()).call<{ session: { token: string } }>("/get-session");
    const expiresAt = new Date(Date.now() + 20 * 86_400_000);
    await (await site.auth.$context).internalAdapter.updateSession(session.token, { expiresAt });
    const renewed = await client.authenticate({ session_token: session.token });
    assert.ok(Date.parse(renewed.session.expires_at) > Date.now() + 19 * 86_400_000);
  });

  test("a bearer token gets a JWT", async () => {
    const ada = await signUp();
    const { session } = await ada.call<{ session: { token: string } }>("/get-session");
    const app = new Browser(site);
    app.headers.set("authorization", `Bearer ${session.token}`);
    assert.deepEqual(await app.claims("sub"), [ada.userId]);
  });

  test("the JWT follows the active organization and the member's role", async () => {
    const { owner, member, org, memberId } = await createTeam();
    assert.deepEqual(await member.claims("org", "role"), [org, "admin"]);
    await assertEnds([await member.jwt()], () =>
      owner.call("/organization/update-member-role", { memberId, role: "member" }),
    );
    assert.deepEqual(await member.claims("org", "role"), [org, "member"]);
    await assertEnds([await member.jwt()], () => member.call("/organization/create", { name: "B", slug: org }));
    assert.deepEqual(await member.claims("role"), ["owner"]);
    await client.revoke({ tag: `org:${org}`, confirm: "everywhere" });
    assert.deepEqual([await owner.isLoggedIn(), await member.isLoggedIn()], [false, true]);
  });

  for (const route of ["remove-member", "leave", "delete"])
    test(`${route} takes the organization out of every device's JWT`, async () => {
      const { owner, member, org, memberId } = await createTeam();
      const other = await member.signInElsewhere();
      await other.call("/organization/set-active", { organizationId: org });
      await assertEnds([await member.jwt(), await other.jwt()], () =>
        (route === "leave" ? member : owner).call(`/organization/${route}`, {
          organizationId: org,
          memberIdOrEmail: memberId,
        }),
      );
      assert.deepEqual(await other.claims("org", "role"), [undefined, undefined]);
    });

  test("the next JWT has a role that was changed in the database, and keeps other claims", async () => {
    const { member, memberId } = await createTeam();
    await client.changeClaims(member.userId, { plan: "pro" });
    site.database.prepare("UPDATE member SET role = 'member' WHERE id = ?").run(memberId);
    assert.deepEqual(await member.claims("role", "plan"), ["member", "pro"]);
  });

  test("a second factor counts at setup, at login, and as a step-up", async () => {
    const ada = await signUp();
    const earlier = await ada.signInElsewhere();
    const enterCode = async (browser: Browser): Promise<void> => {
      await browser.call("/two-factor/send-otp", {});
      await browser.call("/two-factor/verify-otp", { code: site.codes.at(-1) });
      const [acr, amr] = await browser.claims("acr", "amr");
      assert.equal(acr, "aal2");
      assert.ok(["pwd", "otp"].every((method) => (amr as string[]).includes(method)));
    };
    await ada.call("/two-factor/enable", { password });
    await enterCode(ada);

    const other = await ada.signInElsewhere();
    assert.equal((await other.send("/curfew/jwt")).status, 401);
    await enterCode(other);

    await earlier.call("/two-factor/send-otp", {});
    assert.equal((await earlier.send("/two-factor/verify-otp", { code: "wrong" })).status, 401);
    assert.deepEqual(await earlier.claims("amr"), [["pwd"]]);
    await enterCode(earlier);
    assert.equal((await ada.call<unknown[]>("/list-sessions")).length, 3);
  });

  const logins: [string, string[], (browser: Browser) => Promise<unknown>][] = [
    [
      "a social login",
      ["fed"],
      async (browser) => {
        const { url } = await browser.call<{ url: string }>("/sign-in/social", { provider: "company" });
        await browser.send(`/callback/company?code=unused&state=${new URL(url).searchParams.get("state") ?? ""}`);
      },
    ],
    [
      "a magic link",
      ["email"],
      async (browser) => {
        await browser.call("/sign-in/magic-link", { email: browser.email });
        await browser.call(`/magic-link/verify?token=${site.codes.at(-1) ?? ""}`);
      },
    ],
    [
      "an emailed code",
      ["otp"],
      async (browser) => {
        await browser.call("/email-otp/send-verification-otp", { email: browser.email, type: "sign-in" });
        await browser.call("/sign-in/email-otp", { email: browser.email, otp: site.codes.at(-1) });
      },
    ],
    [
      "a texted code",
      ["sms"],
      async (browser) => {
        await browser.call("/phone-number/send-otp", { phoneNumber: "2025550100" });
        await browser.call("/phone-number/verify", { phoneNumber: "2025550100", code: site.codes.at(-1) });
      },
    ],
    ["an unknown endpoint", [], (browser) => browser.call("/sign-in/anonymous", {})],
  ];
  for (const [name, methods, logIn] of logins)
    test(`${name} gives the factors [${methods.join()}]`, async () => {
      const browser = new Browser(site);
      await logIn(browser);
      const [acr, amr] = await browser.claims("acr", "amr");
      assert.deepEqual([acr, amr ?? []], ["aal1", methods]);
    });

  test("a passkey reaches aal2 only if it has verified the user", async () => {
    const { userId } = await signUp();
    assert.deepEqual(await (await signInWithPasskey(site, userId, false)).claims("acr", "amr"), ["aal1", ["swk"]]);
    const [acr, amr] = await (await signInWithPasskey(site, userId, true)).claims("acr", "amr");
    assert.equal(acr, "aal2");
    assert.ok(["swk", "user"].every((method) => (amr as string[]).includes(method)));
  });

  test("the callback's limits, claims, and tags apply to a login", async () => {
    const limitedSite = await createSite({
      ...settings,
      loginOptions: ({ session, user_role }) =>
        Promise.resolve({
          claims: { seen: [session.userId, user_role], user_role: "admin" },
          tags: ["plan:free"],
          max_age_seconds: 3600,
          sessions_per_user_max: 1,
          sessions_per_user_tag: "plan:free",
        }),
    });
    const ada = await new Browser(limitedSite).signUp();
    assert.deepEqual(await ada.claims("seen", "user_role"), [[ada.userId, "user"], "user"]);
    assert.ok((await lifetimeSeconds(await ada.jwt())) <= 3600);
    const staff = await new Browser(limitedSite).signUp();
    limitedSite.database.prepare("UPDATE user SET role = 'admin' WHERE id = ?").run(staff.userId);
    await staff.call("/admin/impersonate-user", { userId: ada.userId });
    await assertEnds([await ada.jwt()], () => ada.signInElsewhere());
    assert.equal(await ada.isLoggedIn(), false);
  });

  test("a switch replaces the callback's claims and tags, and applies its limits", async () => {
    const limitedSite = await createSite({
      ...settings,
      loginOptions: ({ org }) =>
        org === undefined
          ? { claims: { personal: true }, tags: ["personal"] }
          : { claims: { plan: "pro" }, tags: ["plan:pro"], max_age_seconds: 3600, sessions_per_user_max: 5 },
    });
    const ada = await new Browser(limitedSite).signUp();
    assert.ok((await lifetimeSeconds(await ada.jwt())) > 3600);
    const { id: org } = await ada.call<{ id: string }>("/organization/create", { name: "A", slug: randomUUID() });
    assert.deepEqual(await ada.claims("org", "role", "plan", "personal"), [org, "owner", "pro", undefined]);
    const { session } = await client.authenticate({ session_jwt: await ada.jwt() });
    assert.deepEqual(session.tags?.toSorted(), [`org:${org}`, "plan:pro"]);
    assert.ok((await lifetimeSeconds(await ada.jwt())) <= 3600);
    await ada.call("/organization/set-active", { organizationId: null });
    assert.deepEqual(await ada.claims("org", "role", "plan", "personal"), [undefined, undefined, undefined, true]);
  });

  test("a callback that throws stops a login, and a switch gets no JWT", async (context) => {
    context.mock.method(console, "error", () => undefined);
    let isSuspended = false;
    const loginOptions = () => (isSuspended ? Promise.reject(new APIError("FORBIDDEN")) : {});
    const suspendedSite = await createSite({ ...settings, loginOptions });
    const ada = await new Browser(suspendedSite).signUp();
    isSuspended = true;
    const other = new Browser(suspendedSite);
    assert.equal((await other.send("/sign-in/email", { email: ada.email, password })).status, 403);
    assert.equal(await other.isLoggedIn(), false);
    await ada.send("/organization/create", { name: "A", slug: randomUUID() });
    assert.equal((await ada.send("/curfew/jwt")).status, 403);
  });

  test("an impersonation has an actor, and ends with the staff member's login", async () => {
    const [staff, ada] = [await signUpStaff(), await signUp()];
    await staff.call("/admin/impersonate-user", { userId: ada.userId });
    assert.deepEqual(await staff.claims("sub", "act", "user_role"), [ada.userId, { sub: staff.userId }, "user"]);
    await assertEnds([await staff.jwt()], () => staff.call("/admin/stop-impersonating", {}));
    assert.deepEqual(await staff.claims("sub", "act", "user_role"), [staff.userId, undefined, "admin"]);
    await staff.call("/admin/impersonate-user", { userId: ada.userId });
    await assertEnds([await staff.jwt()], () => client.revoke({ user_id: staff.userId, confirm: "everywhere" }));
    assert.equal((await staff.send("/admin/stop-impersonating", {})).status, 401);
    assert.ok(await ada.isLoggedIn());
  });

  test("an administrator's changes end the user's JWTs", async () => {
    const [staff, ada, bob] = [await signUpStaff(), await signUp(), await signUp()];
    await assertEnds([await ada.jwt()], () => staff.call("/admin/set-role", { userId: ada.userId, role: "admin" }));
    assert.deepEqual(await ada.claims("user_role"), ["admin"]);
    await assertEnds([await ada.jwt()], () => staff.call("/admin/ban-user", { userId: ada.userId }));
    await assertEnds([await bob.jwt()], () => staff.call("/admin/remove-user", { userId: bob.userId }));
  });

  test("an outage fails a sign-in and a sign-out, and logs nobody out", async (context) => {
    context.mock.method(console, "error", () => undefined);
    await using fragile = await Cluster.start();
    const fragileSite = await createSite(fragile.settings);
    const ada = await new Browser(fragileSite).signUp();
    const { options } = fragileSite.auth;
    const plugins = options.plugins.with(0, curfew({ ...fragile.settings, timeoutMs: 100 })) as typeof options.plugins;
    fragileSite.auth = betterAuth({ ...options, plugins });
    await fragile.nodes[0]?.kill();
    const cookie = ada.headers.get("cookie");
    const responses = await Promise.all([
      ada.send("/sign-out", {}),
      ada.send("/get-session"),
      ada.send("/curfew/jwt"),
      ada.send("/sign-in/email", { email: ada.email, password }),
    ]);
    assert.deepEqual(
      responses.map(({ status }) => status),
      [503, 500, 500, 500],
    );
    assert.equal(ada.headers.get("cookie"), cookie);
  });

  test("during an outage, a request for a JWT fails within the timeout of one check", async (context) => {
    context.mock.method(console, "error", () => undefined);
    await using fragile = await Cluster.start();
    const ada = await new Browser(await createSite(fragile.settings)).signUp();
    await fragile.nodes[0]?.kill();
    const checks = context.mock.method(Client.prototype, "authenticate").mock;
    assert.equal((await ada.send("/curfew/jwt")).status, 500);
    assert.deepEqual(
      checks.calls.map((call) => call.arguments[1]?.timeoutMs),
      [3000],
    );
  });

  test("a conflicting setting fails at startup", async () => {
    const conflicts: [BetterAuthOptions, RegExp][] = [
      [{ session: { storeSessionInDatabase: true } }, /remove session.storeSessionInDatabase/],
      [{ session: { cookieCache: { enabled: true } } }, /remove session.cookieCache/],
      [{ secondaryStorage: (await site.auth.$context).secondaryStorage }, /remove secondaryStorage/],
      [{ verification: { storeInDatabase: false } }, /remove verification.storeInDatabase/],
      [{ rateLimit: { storage: "secondary-storage" } }, /set rateLimit.storage/],
      [{ database: undefined }, /set database/],
    ];
    for (const [conflict, message] of conflicts)
      await assert.rejects(
        betterAuth({ ...site.auth.options, plugins: [curfew(cluster.settings)], ...conflict }).$context,
        message,
      );
  });
});
