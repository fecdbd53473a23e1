/** express-session is the specification of `req.session`. Every scenario runs on it, and then on Curfew with a real node. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, describe, test } from "node:test";
import { SettingsError } from "../../src/errors.js";
import { curfew, type ExpressSettings } from "../../src/express.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";
import {
  call,
  type Handler,
  load,
  onCurfew,
  original,
  passportSession,
  type SessionRequest,
  Visitor,
} from "./support/session-libraries.js";
import { collectWarnings } from "./support/warnings.js";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const PASSPORT = "passport.user";

interface Scenario {
  readonly options?: ExpressSettings;
  /** Default: `user`. */
  readonly userKey?: string;
  /** `pass` moves the clock of the browser and the application forward. */
  readonly run: (visitor: Visitor, pass: (ms: number) => void) => Promise<unknown>;
  readonly result: unknown;
  /** Curfew's result, if it differs. The manual's table lists each of these differences. */
  readonly stricter?: unknown;
}

const minutes = (ms: number | false | null): number | null => (typeof ms === "number" ? Math.round(ms / MINUTE) : null);
const regenerate = (request: SessionRequest): Promise<unknown> => call((done) => request.session.regenerate(done));
const id: Handler = ({ session }) => session.id;
const user: Handler = (request) => request.user;
const logIn = (request: SessionRequest, keepSessionInfo = false): Promise<unknown> =>
  call((done) => {
    request.login("ada", { keepSessionInfo }, done);
  });
const login: Handler = (request) => logIn(request);
const lifetime: Handler = ({ session: { cookie } }) => [minutes(cookie.maxAge), minutes(cookie.originalMaxAge)];
const loginCookie = async (visitor: Visitor, name: string): Promise<unknown> =>
  (await visitor.send(login)).cookie?.[name] ?? null;

/** Returns the values that the browser, and a copy of its earlier cookies, find after the handler. */
const afterwards =
  (handler: Handler): Scenario["run"] =>
  async (visitor) => {
    await visitor.store({ user: "ada", cart: ["tea"] });
    const thief = visitor.thief();
    return [await visitor.run(handler), await visitor.values(), await thief.values()];
  };
const ADA = { user: "ada", cart: ["tea"] };

/** Stores `values`, and then returns whether they exist after each pause. */
const whileWaiting =
  (values: object, pauses: number[], handler: Handler = () => null): Scenario["run"] =>
  async (visitor, pass) => {
    await visitor.store(values);
    const found = [];
    for (const pause of pauses) {
      pass(pause * MINUTE);
      const exists = Object.keys((await visitor.values()) as object).length > 0;
      if (exists) await visitor.run(handler);
      found.push(exists);
    }
    return found;
  };

const disconnect: Handler = (request, response) => {
  request.socket.destroy();
  return once(response, "close");
};

/** Each change, and the values that it leaves. */
const CHANGES: Record<string, [Handler, object]> = {
  "an assignment": [({ session }) => (session.step = 2), { ...ADA, step: 2 }],
  "a nested change": [({ session }) => (session.cart as string[]).pop(), { ...ADA, cart: [] }],
  destroy: [({ session }) => session.destroy(), {}],
  regenerate: [regenerate, {}],
};

/** Each way in which a request can go wrong, and the status that its client gets. */
const FAILURES: Record<string, [Handler, number | null]> = {
  "an exception": [() => Promise.reject(new Error("failed")), 500],
  "an error status": [(_, response) => response.sendStatus(404), 404],
  "an exception after the response": [
    (_, response) => {
      response.sendStatus(201);
      throw new Error("failed");
    },
    null,
  ],
  "a second response": [(_, response) => response.status(401).json(1).status(200).json(2), null],
  "an aborted request": [disconnect, null],
};

const SCENARIOS: Record<string, Scenario> = {
  "values are stored as JSON": {
    run: async (visitor) => {
      await visitor.store({ at: new Date(0), none: null, missing: undefined, nested: { list: [1, NaN] }, "": "é" });
      return visitor.values();
    },
    result: { at: "1970-01-01T00:00:00.000Z", none: null, nested: { list: [1, null] }, "": "é" },
  },
  "nested changes, deletions, and defined properties are saved": {
    run: async (visitor) => {
      await visitor.store({ cart: { items: [] }, a: 1, b: 2 });
      await visitor.run(({ session }) => {
        (session.cart as { items: string[] }).items.push("tea");
        delete session.a;
        session.b = undefined;
        Object.defineProperty(session, "c", { value: 3, enumerable: true });
      });
      return visitor.values();
    },
    result: { cart: { items: ["tea"] }, c: 3 },
  },
  "an object that changes after a save is saved again": {
    run: async (visitor) => {
      await visitor.run(async ({ session }) => {
        const cart = (session.cart = ["tea"]);
        await call((done) => session.save(done));
        cart.push("milk");
      });
      return visitor.values();
    },
    result: { cart: ["tea", "milk"] },
  },
  "a value that JSON would lose": {
    run: async (visitor) => (await visitor.store({ seen: new Set([1]) })).status,
    result: 200,
    stricter: 500,
  },
  "an unchanged session sets no cookie": {
    run: async (visitor) => [
      (await visitor.send(({ session }) => session.cart)).cookie,
      (await visitor.send(({ session }) => void (session.cookie.maxAge = HOUR))).cookie,
    ],
    result: [null, null],
  },
  "changes are saved after the response has started": {
    run: async (visitor) => {
      await visitor.store({ step: 1 });
      await visitor.run(({ session }, response) => {
        response.write("a");
        session.step = 2;
        response.end();
      });
      return visitor.values();
    },
    result: { step: 2 },
  },
  "assigning an equal value overwrites a concurrent change": {
    run: async (visitor) => {
      await visitor.store({ step: 1 });
      await visitor.run(async ({ session }) => {
        await visitor.store({ step: 2 });
        Object.assign(session, { step: 1, other: true });
      });
      return visitor.values();
    },
    result: { step: 1, other: true },
  },
  "concurrent requests change different keys": {
    run: async (visitor) => {
      await visitor.store({ a: 0 });
      await visitor.run(async ({ session }) => {
        await visitor.store({ b: 1 });
        session.a = 1;
      });
      return visitor.values();
    },
    result: { a: 1 },
    stricter: { a: 1, b: 1 },
  },
  "the methods return the session": {
    run: (visitor) =>
      visitor.run(({ session }) =>
        [session.touch(), session.resetMaxAge(), session.regenerate(() => undefined)].map(
          (result) => result === session,
        ),
      ),
    result: [true, true, true],
  },

  "regenerate empties the session and ends the old one": {
    run: afterwards(async (request) => [await regenerate(request), request.session.cart]),
    result: [[null, null], {}, {}],
  },
  "regenerate keeps what is assigned afterward, even if it is equal": {
    run: afterwards(async (request) => {
      const { cart } = request.session;
      await regenerate(request);
      Object.assign(request.session, { user: "bob", cart });
    }),
    result: [null, { user: "bob", cart: ["tea"] }, {}],
  },
  "regenerate ends an anonymous session": {
    run: async (visitor) => {
      await visitor.store({ cart: 1 });
      const thief = visitor.thief();
      await visitor.run(async (request) => {
        await regenerate(request);
        request.session.step = 2;
      });
      return [await visitor.values(), await thief.values()];
    },
    result: [{ step: 2 }, {}],
  },
  "the object from before regenerate no longer matters": {
    run: afterwards(async (request) => {
      const old = request.session;
      await regenerate(request);
      old.step = 2;
      return old.cart;
    }),
    result: [["tea"], {}, {}],
  },
  "regenerate resets the lifetime": {
    userKey: PASSPORT,
    options: { cookie: { maxAge: HOUR } },
    run: async (visitor) => {
      await visitor.run(
        ({ session }) =>
          void Object.assign(session, { a: 1, cookie: Object.assign(session.cookie, { maxAge: 2 * HOUR }) }),
      );
      return [await visitor.run(lifetime), await loginCookie(visitor, "minutes"), await visitor.run(lifetime)];
    },
    result: [[120, 120], 60, [60, 60]],
  },
  "destroy ends the session and removes req.session": {
    run: afterwards(async (request) => [await call((done) => request.session.destroy(done)), typeof request.session]),
    result: [[null, "undefined"], {}, {}],
  },
  "destroy needs no callback": { run: afterwards(({ session }) => void session.destroy()), result: [null, {}, {}] },
  "destroy works after the response": {
    run: async (visitor) => {
      await visitor.store(ADA);
      let destroyed: Promise<unknown> | undefined;
      await visitor.run(({ session }, response) => {
        response.json(null);
        destroyed = call((done) => session.destroy(done));
      });
      return [await destroyed, await visitor.values(), (await visitor.store(ADA)).status];
    },
    result: [null, {}, 200],
  },
  ...Object.fromEntries(
    Object.entries<Handler>({
      "setting req.session to null": (request) => void Object.assign(request, { session: null }),
      "deleting req.session": (request) => void Reflect.deleteProperty(request, "session"),
    }).flatMap(([name, handler]): [string, Scenario][] => [
      [
        `${name}, with unset: "destroy"`,
        { options: { unset: "destroy" }, run: afterwards(handler), result: [null, {}, {}] },
      ],
      [name, { run: afterwards(handler), result: [null, ADA, ADA], stricter: [null, {}, {}] }],
    ]),
  ),
  "removing the user": {
    run: afterwards(({ session }) => void Object.assign(session, { user: null, flash: "Goodbye" })),
    result: [null, ...Array<object>(2).fill({ user: null, cart: ["tea"], flash: "Goodbye" })],
    stricter: [null, { user: null, flash: "Goodbye" }, {}],
  },
  "a second user gets only what the login assigns": {
    run: async (visitor) => {
      await visitor.store({ ...ADA, needsCode: true, tries: 0, mfa: { pending: true } });
      await visitor.run(({ session }) => {
        session.needsCode = true;
        session.mfa = session.mfa ?? {};
        session.user = "bob";
        session.tries ??= 0;
      });
      return visitor.values();
    },
    result: { user: "bob", cart: ["tea"], needsCode: true, tries: 0, mfa: { pending: true } },
    stricter: { user: "bob", needsCode: true, tries: 0, mfa: { pending: true } },
  },
  ...Object.fromEntries(
    [{ needsCode: true }, { isVerified: false }, { mfa: { isPending: true } }].map((flag): [string, Scenario] => [
      `a second user's login follows the flag ${JSON.stringify(flag)}`,
      {
        run: async (visitor) => {
          await visitor.store({ user: "ada" });
          await visitor.store(flag);
          const logIn = async (): Promise<unknown> => [
            (await visitor.store({ user: "bob" })).status,
            await visitor.values(),
          ];
          return [await logIn(), await logIn()];
        },
        result: Array<unknown>(2).fill([200, { user: "bob", ...flag }]),
        stricter: [
          [409, {}],
          [200, { user: "bob" }],
        ],
      },
    ]),
  ),
  "a second user's login deletes the first one's flag": {
    run: async (visitor) => {
      await visitor.store({ user: "ada", isAdmin: true });
      await visitor.run(({ session }) => {
        session.user = "bob";
        delete session.isAdmin;
      });
      return visitor.values();
    },
    result: { user: "bob" },
  },
  ...Object.fromEntries(
    [{}, { method: "pwd" }].map((auth): [string, Scenario] => [
      `a second user's login writes to the object ${JSON.stringify(auth)} that it took earlier`,
      {
        run: async (visitor) => {
          await visitor.store({ user: "ada", auth, unused: { list: [1] } });
          await visitor.run(({ session }) => {
            const [held] = [session.auth as object, session.unused];
            session.user = "bob";
            Object.assign(held, { needsCode: true });
            Object.assign(session.auth as object, { tries: 0 });
          });
          return visitor.values();
        },
        result: { user: "bob", auth: { ...auth, needsCode: true, tries: 0 }, unused: { list: [1] } },
        stricter: { user: "bob", auth: { needsCode: true, tries: 0 } },
      },
    ]),
  ),
  "a second user's login adds an item that the first one's list had": {
    run: async (visitor) => {
      await visitor.store({ user: "ada", pending: ["otp", "terms"] });
      await visitor.run(({ session }) => {
        (session.pending as string[]).push("otp");
        session.user = "bob";
      });
      return visitor.values();
    },
    result: { user: "bob", pending: ["otp", "terms", "otp"] },
    stricter: { user: "bob", pending: ["otp"] },
  },
  ...Object.fromEntries(
    (
      [
        [{ card: "Ada's" }, { auth: { id: "bob" } }],
        [{ isAdmin: true }, {}],
      ] as const
    ).map(([fields, stricter]): [string, Scenario] => [
      `a second user's ID is assigned alongside ${JSON.stringify(fields)}`,
      {
        userKey: "auth.id",
        run: async (visitor) => {
          await visitor.store({ auth: { id: "ada", ...fields } });
          await visitor.run(({ session }) => Object.assign((session.auth = session.auth ?? {}), { id: "bob" }));
          return visitor.values();
        },
        result: { auth: { id: "bob", ...fields } },
        stricter,
      },
    ]),
  ),
  "a logout leaves the application's own objects unchanged": {
    run: async (visitor) => {
      const defaults = { theme: "dark" };
      await visitor.store(ADA);
      await visitor.run(async ({ session }) => {
        session.preferences = defaults;
        await call((done) => session.save(done));
        delete session.user;
      });
      return defaults;
    },
    result: { theme: "dark" },
  },
  "a change of user keeps the lifetime": {
    options: { cookie: { maxAge: HOUR } },
    run: async (visitor) => {
      await visitor.run(({ session }) => void (Object.assign(session, ADA).cookie.maxAge = 10 * MINUTE));
      return [(await visitor.store({ user: "bob" })).cookie?.minutes, await visitor.run(lifetime)];
    },
    result: [10, [10, 10]],
  },
  "a cookie from before a login": {
    run: async (visitor) => {
      await visitor.store({ cart: ["tea"] });
      const thief = visitor.thief();
      await visitor.store({ user: "ada" });
      return [await visitor.values(), await thief.values()];
    },
    result: [ADA, ADA],
    stricter: [ADA, {}],
  },

  "save stores the session before the response": {
    run: async (visitor) => {
      await visitor.store({ step: 1 });
      return visitor.run(async ({ session }) => {
        session.step = 2;
        return [await call((done) => session.save(done)), await visitor.values()];
      });
    },
    result: [null, { step: 2 }],
  },
  "reload discards changes and sees other requests": {
    run: async (visitor) => {
      await visitor.store({ a: 1, b: 1 });
      const seen = await visitor.run(async (request) => {
        request.session.a = 2;
        await visitor.store({ b: 2 });
        const error = await call((done) => request.session.reload(done));
        request.session.c = 3;
        return [error, request.session.a, request.session.b];
      });
      return [seen, await visitor.values()];
    },
    result: [[null, 1, 2], { a: 1, b: 2, c: 3 }],
  },
  "reload doesn't undo regenerate": {
    run: afterwards(async (request) => {
      await regenerate(request);
      return (await call((done) => request.session.reload(done))) instanceof Error;
    }),
    result: [true, {}, {}],
  },
  "a second user is built in steps": {
    run: afterwards(({ session }) => void Object.assign((session.user = {}), { id: "bob" })),
    result: [null, ...Array<object>(2).fill({ user: { id: "bob" }, cart: ["tea"] })],
    stricter: [null, { user: { id: "bob" } }, {}],
  },
  "reload fails until the session is saved": {
    run: (visitor) =>
      visitor.run(async (request) => {
        const first = (await call((done) => request.session.reload(done))) as Error;
        request.session.a = 1;
        await call((done) => request.session.save(done));
        return [first.message, await call((done) => request.session.reload(done)), request.session.a];
      }),
    result: ["failed to load session", null, 1],
  },
  ...Object.fromEntries(
    Object.entries({ "a login": ADA, "a guessed login": { userId: 7 }, "an anonymous session": { cart: 1 } }).flatMap(
      ([kind, values]): [string, Scenario][] => {
        const overlapLogout =
          (finish: Handler): Scenario["run"] =>
          async (visitor) => {
            await visitor.store(values);
            const thief = visitor.thief();
            const result = await thief.run(async (request, response) => {
              await visitor.run(({ session }) => call((done) => session.destroy(done)));
              return finish(request, response);
            });
            return [result, await thief.values()];
          };
        return [
          [
            `reload fails after the end of ${kind}`,
            {
              run: overlapLogout(async ({ session }) => (await call((done) => session.reload(done))) instanceof Error),
              result: [true, {}],
            },
          ],
          [
            `a save follows the end of ${kind}`,
            {
              run: overlapLogout(({ session }) => void (session.late = 1)),
              result: [null, { ...values, late: 1 }],
              stricter: [401, {}],
            },
          ],
          [
            `${kind} ends with the browser by default`,
            {
              run: async (visitor) => {
                await visitor.store(values);
                const before = await visitor.values();
                visitor.restart();
                return [before, await visitor.values()];
              },
              result: [values, {}],
            },
          ],
          [
            `${kind} with maxAge outlasts the browser, and a copy of its cookie expires too`,
            {
              options: { cookie: { maxAge: HOUR } },
              run: async (visitor, pass) => {
                await visitor.store(values);
                visitor.restart();
                const [before, thief] = [await visitor.values(), visitor.thief()];
                pass(61 * MINUTE);
                return [before, await thief.values(), await visitor.values()];
              },
              result: [values, {}, {}],
            },
          ],
          [
            `reading or touching ${kind} doesn't restart maxAge`,
            {
              options: { cookie: { maxAge: HOUR } },
              run: whileWaiting(values, [40, 40], ({ session }) => void session.touch()),
              result: [true, false],
            },
          ],
          [
            `changing ${kind} restarts maxAge`,
            {
              options: { cookie: { maxAge: HOUR } },
              run: whileWaiting(values, [40, 40, 61], ({ session }) => void (session.at = Date.now())),
              result: [true, true, false],
            },
          ],
          [
            `with rolling, every request restarts the maxAge of ${kind}`,
            {
              options: { cookie: { maxAge: HOUR }, rolling: true },
              run: whileWaiting(values, [40, 40, 40, 61]),
              result: [true, true, true, false],
            },
          ],
          [
            `a later request gives ${kind} a lifetime, and another removes it`,
            {
              run: async (visitor) => {
                await visitor.store(values);
                const seen = [];
                for (const expires of [new Date(Date.now() + HOUR), false] as const) {
                  await visitor.run(({ session }) => void Object.assign(session.cookie, { expires }));
                  seen.push(await visitor.run(lifetime));
                }
                return seen;
              },
              result: [
                [60, 60],
                [null, null],
              ],
            },
          ],
        ];
      },
    ),
  ),

  ...Object.fromEntries(
    Object.entries(FAILURES).flatMap(([failure, [fail, status]]) =>
      Object.entries(CHANGES).map(([change, [handler, values]]): [string, Scenario] => [
        `${change} is followed by ${failure}`,
        {
          run: async (visitor) => {
            await visitor.store(ADA);
            const reply = await visitor
              .send(async (request, response) => {
                await handler(request, response);
                await fail(request, response);
              })
              // Express may close the connection before or after the response, so there is no status to compare.
              .catch(() => null);
            const expected = JSON.stringify(values, Object.keys(values).sort());
            await waitUntil("the change is saved", async () => {
              const found = (await visitor.values()) as object;
              return JSON.stringify(found, Object.keys(found).sort()) === expected;
            });
            return status === null ? null : reply?.status;
          },
          result: status,
        },
      ]),
    ),
  ),
  "an error page reads and changes the session": {
    run: async (visitor) => {
      await visitor.store(ADA);
      const { status, value } = await visitor.send(({ session }) => {
        session.step = 2;
        const page: Handler = (request, response) => {
          request.session.flash = "Sorry";
          response.status(500).json([request.session.user, request.session.step]);
        };
        throw Object.assign(new Error("failed"), { page });
      });
      return [status, value, await visitor.values()];
    },
    result: [500, ["ada", 2], { ...ADA, step: 2, flash: "Sorry" }],
  },
  "an exception follows a login": {
    run: async (visitor) => {
      const { status } = await visitor.send(({ session }) => {
        Object.assign(session, { user: "ada", needsCode: true });
        throw new Error("failed");
      });
      return [status, await visitor.values()];
    },
    result: [500, { user: "ada", needsCode: true }],
  },
  "an aborted request that never responds saves nothing": {
    run: async (visitor) => {
      await visitor.store(ADA);
      const abort: Handler = async (request, response) => {
        request.session.step = 2;
        await disconnect(request, response);
        await new Promise(() => undefined);
      };
      await assert.rejects(visitor.send(abort));
      return visitor.values();
    },
    result: ADA,
  },

  "the ID is stable, and equals req.sessionID": {
    run: async (visitor) => {
      const first = await visitor.run((request) => (request.session.ids = [request.session.id, request.sessionID]));
      return new Set([...(first as string[]), await visitor.run(id)]).size;
    },
    result: 1,
  },
  "regenerate changes the ID at once, and a login keeps the new one": {
    run: async (visitor) => {
      await visitor.store({ a: 1 });
      const old = await visitor.run(id);
      const fresh = await visitor.run(async (request) => {
        await regenerate(request);
        request.session.user = "ada";
        return request.sessionID;
      });
      return [fresh === old, fresh === (await visitor.run(id))];
    },
    result: [false, true],
  },
  "a login without regenerate changes the ID": {
    run: async (visitor) => {
      await visitor.run(async (request) => [await regenerate(request), (request.session.a = request.sessionID)]);
      const old = await visitor.run(id);
      await visitor.store({ user: "ada" });
      return old !== (await visitor.run(id));
    },
    result: false,
    stricter: true,
  },
  "the ID can't be assigned": {
    run: (visitor) => visitor.run(({ session }) => Reflect.set(session, "id", "x")),
    result: false,
  },

  "the default cookie": {
    userKey: PASSPORT,
    run: async (visitor) => (await visitor.send(login)).cookie,
    result: { name: "connect.sid", path: "/", httponly: "" },
    stricter: { name: "__Host-session", path: "/", httponly: "", secure: "", samesite: "Lax" },
  },
  ...Object.fromEntries(
    (
      [
        [{ name: "sid" }, "name", "sid"],
        [{ key: "sid" }, "name", "sid"],
        [{ cookie: { domain: "example.com" } }, "domain", "example.com"],
        [{ cookie: { secure: true } }, "secure", ""],
        [{ cookie: { secure: "auto" } }, "secure", ""],
        [{ cookie: { secure: false } }, "secure", null],
        [{ cookie: { sameSite: true } }, "samesite", "Strict"],
        [{ cookie: { sameSite: "Strict" } }, "samesite", "Strict"],
        [{ cookie: { sameSite: "lax" } }, "samesite", "Lax"],
        [{ cookie: { sameSite: "none", secure: true } }, "samesite", "None"],
        [{ cookie: { sameSite: false } }, "samesite", null, "Lax"],
        [{ cookie: { httpOnly: true, path: "/", partitioned: false } }, "path", "/"],
        [{ cookie: { partitioned: true, secure: true, sameSite: "none" } }, "partitioned", ""],
        [{ cookie: { maxAge: 14 * 24 * HOUR } }, "minutes", 14 * 24 * 60],
        [{ cookie: { maxAge: 365 * 24 * HOUR } }, "minutes", 365 * 24 * 60, 30 * 24 * 60],
        [{ cookie: { maxAge: null } }, "minutes", null],
        [{ cookie: { expires: false, maxAge: HOUR } }, "minutes", 60],
        [{ cookie: { maxAge: HOUR, expires: false } }, "minutes", null],
        [{ resave: false, saveUninitialized: false }, "minutes", null],
      ] as [ExpressSettings, string, unknown, unknown?][]
    ).map(([options, attribute, result, stricter]): [string, Scenario] => [
      `the options ${JSON.stringify(options)}`,
      { options, userKey: PASSPORT, run: (visitor) => loginCookie(visitor, attribute), result, stricter },
    ]),
  ),
  "req.session.cookie shows the settings and the time left": {
    options: { cookie: { maxAge: HOUR, secure: true, sameSite: "strict" } },
    run: (visitor, pass) =>
      visitor.run(({ session }) => {
        const { cookie } = session;
        pass(20 * MINUTE);
        const left = [minutes(cookie.maxAge), minutes(Number(cookie.expires) - Date.now())];
        session.touch();
        const { expires, ...json } = JSON.parse(JSON.stringify(cookie)) as { expires: string; originalMaxAge: number };
        return [
          left,
          minutes(cookie.maxAge),
          typeof expires,
          { ...json, originalMaxAge: minutes(json.originalMaxAge) },
        ];
      }),
    result: [
      [40, 40],
      60,
      "string",
      { originalMaxAge: 60, path: "/", httpOnly: true, secure: true, sameSite: "strict" },
    ],
  },
  "rolling sets the cookie in every response": {
    userKey: PASSPORT,
    options: { cookie: { maxAge: HOUR }, rolling: true },
    run: async (visitor) => [await loginCookie(visitor, "minutes"), (await visitor.send(() => null)).cookie?.minutes],
    result: [60, 60],
  },
  "maxAge must be a number": {
    run: (visitor) => visitor.run(({ session }) => void Object.assign(session.cookie, { maxAge: "1h" })),
    result: 500,
  },
  "a handler changes an attribute": {
    run: (visitor) => visitor.run(({ session }) => void Object.assign(session.cookie, { httpOnly: false })),
    result: null,
    stricter: 500,
  },
  "a maxAge of zero ends the session": {
    run: afterwards(
      ({ session }) => void Object.assign(session, { a: 1, cookie: Object.assign(session.cookie, { maxAge: 0 }) }),
    ),
    result: [null, {}, {}],
  },
  ...Object.fromEntries(
    (
      [
        [null, 600],
        [HOUR, 600],
        [HOUR, 10],
        [HOUR, null],
      ] as const
    ).map(([maxAge, chosen]): [string, Scenario] => [
      `a login changes a maxAge of ${String(minutes(maxAge))} minutes to ${String(chosen)}`,
      {
        options: { cookie: { maxAge } },
        userKey: PASSPORT,
        run: async (visitor) => {
          const { cookie } = await visitor.send(async (request) => {
            await logIn(request);
            request.session.cookie.maxAge = chosen && chosen * MINUTE;
          });
          visitor.restart();
          return [cookie?.minutes ?? null, await visitor.run(user)];
        },
        result: [chosen, chosen && "ada"],
      },
    ]),
  ),

  "Passport logs in and out": {
    userKey: PASSPORT,
    run: async (visitor) => {
      await visitor.store({ cart: 1 });
      await visitor.run(login);
      const [values, thief] = [await visitor.values(), visitor.thief()];
      await visitor.run((request) =>
        call((done) => {
          request.logout({}, done);
        }),
      );
      return [values, await visitor.run(user), await thief.run(user)];
    },
    result: [{ passport: { user: "ada" } }, null, null],
  },
  "Passport's keepSessionInfo follows another user": {
    userKey: PASSPORT,
    run: async (visitor) => {
      await visitor.store({ passport: { user: "bob" }, cart: 1 });
      await visitor.run((request) => logIn(request, true));
      return visitor.values();
    },
    result: { cart: 1, passport: { user: "ada" } },
    stricter: { passport: { user: "ada" } },
  },
  "Passport's keepSessionInfo keeps a visitor's values and lifetime": {
    userKey: PASSPORT,
    run: async (visitor) => {
      await visitor.store({ cart: 1 });
      const { cookie } = await visitor.send((request) => {
        request.session.cookie.maxAge = HOUR;
        return logIn(request, true);
      });
      return [cookie?.minutes, await visitor.values()];
    },
    result: [60, { cart: 1, passport: { user: "ada" } }],
  },
};

describe("express-session and Curfew", { skip: missingBinary }, () => {
  let cluster: Cluster;
  before(async () => (cluster = await Cluster.start()));
  after(() => cluster.stop());

  for (const [name, { options = {}, userKey = "user", run, result, stricter = result }] of Object.entries(SCENARIOS)) {
    test(name, async (t) => {
      collectWarnings(t);
      const now = Date.now.bind(Date);
      let offsetMs = 0;
      t.mock.method(Date, "now", () => now() + offsetMs);
      const pass = (ms: number): void => void (offsetMs += ms);
      assert.deepEqual(
        await run(await Visitor.of(t, [original(options), passportSession()]), pass),
        result,
        "express-session",
      );
      for (const framework of ["express", "express4"]) {
        offsetMs = 0;
        const layers = [onCurfew(t, cluster, { session: true, userKey, ...options }), passportSession()];
        assert.deepEqual(await run(await Visitor.of(t, layers, framework), pass), stricter);
      }
    });
  }
});

test("the options that Curfew can't honor fail at startup, by name", () => {
  const options = {
    secret: "x",
    store: new (load("express-session") as { MemoryStore: new () => object }).MemoryStore(),
    genid: () => "id",
    proxy: true,
    resave: true,
    saveUninitialized: true,
    unset: "keep",
    cookie: () => ({}),
  };
  const attributes = { httpOnly: false, path: "/shop", priority: "high", sameSite: "auto", maxAge: 0 };
  for (const [name, settings] of [
    ...Object.entries(options).map(([key, value]) => [key, { [key]: value }] as const),
    ...Object.entries(attributes).map(([key, value]) => [key, { cookie: { [key]: value } }] as const),
  ]) {
    original(settings);
    const isNamed = (error: unknown): boolean => error instanceof SettingsError && error.message.includes(name);
    assert.throws(() => curfew({ apiKey: "key", session: true, ...settings }), isNamed, name);
  }
});
