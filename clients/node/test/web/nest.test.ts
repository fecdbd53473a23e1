/** Tests NestJS caching and misconfigured guards. */
import "reflect-metadata";
import { cluster } from "../../src/testing.js";
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { CACHE_MANAGER, CacheInterceptor, CacheModule } from "@nestjs/cache-manager";
import {
  type CanActivate,
  Controller,
  Get,
  type INestApplication,
  Module,
  type ModuleMetadata,
  UseGuards,
  UseInterceptors,
} from "@nestjs/common";
import { APP_GUARD, APP_INTERCEPTOR, NestFactory, Reflector } from "@nestjs/core";
import * as forExpress from "../../src/express.js";
import * as forFastify from "../../src/fastify.js";
import { CurfewModule, CurrentSession, perSession, type RequestSession, requireLogin } from "../../src/nest.js";
import { Browser } from "./support/browser.js";
import { assertRedirectsOnlyAfterLogout } from "./support/replaced-cookie.js";
import { collectWarnings } from "./support/warnings.js";

interface AppOptions extends ModuleMetadata {
  decorators?: MethodDecorator[];
  prepare?: (app: INestApplication) => void;
}

/** Starts an application whose only route returns the user, the role, and its call count. */
async function start(t: TestContext, { decorators = [], prepare, ...metadata }: AppOptions): Promise<Browser> {
  let calls = 0;
  class Pages {
    page({ userId, claims }: RequestSession): string {
      return `${String(userId)} ${String(claims?.role)} ${++calls}`;
    }
  }
  CurrentSession()(Pages.prototype, "page", 0);
  Reflect.decorate(
    [Get(), ...decorators],
    Pages.prototype,
    "page",
    Object.getOwnPropertyDescriptor(Pages.prototype, "page"),
  );
  Controller()(Pages);
  const module = Module({
    imports: [CurfewModule.forRoot(), CacheModule.register()],
    controllers: [Pages],
    ...metadata,
  });
  // eslint-disable-next-line @typescript-eslint/no-extraneous-class -- A Nest module has only metadata.
  class App {}
  module(App);
  // eslint-disable-next-line @typescript-eslint/no-unsafe-class-instance-assignment -- Nest declares its options as a class.
  const app = await NestFactory.create(App, { logger: false, abortOnError: false });
  t.after(() => app.close());
  prepare?.(app);
  await app.listen(0, "127.0.0.1");
  return new Browser(await app.getUrl());
}

test("perSession caches pages separately for each session", async (t) => {
  const warnings = collectWarnings(t);
  const shops: AppOptions[] = [
    { decorators: [UseInterceptors(perSession(CacheInterceptor))] },
    { providers: [{ provide: APP_INTERCEPTOR, useClass: perSession(CacheInterceptor) }] },
  ];
  for (const shop of shops) {
    const browser = await start(t, shop);
    const ada = cluster.login("ada", { claims: { role: "admin" } });
    const bob = cluster.login("bob");
    const pages = [];
    for (const headers of [ada.headers, bob.headers, {}, ada.headers, {}])
      pages.push((await browser.get("/", headers)).text);
    assert.deepEqual(pages, ["ada admin 1", "bob undefined 2", "null undefined 3", "ada admin 1", "null undefined 3"]);
    cluster.change(ada, { claims: { role: "buyer" } });
    const { text, headers } = await browser.get("/", ada.headers);
    assert.deepEqual([text, headers["cache-control"]], ["ada buyer 4", "private, no-store"]);
    const anonymous = { cookie: `__Host-session-browser=${"a".repeat(32)}` };
    for (const calls of [5, 6]) assert.equal((await browser.get("/", anonymous)).text, `null undefined ${calls}`);
  }
  assert.deepEqual(warnings, []);
});

test("perSession rejects a class without trackBy", () => {
  class Other {
    intercept(): never {
      throw new Error("unused");
    }
  }
  assert.throws(() => perSession(Other), { name: "SettingsError" });
});

test("a plain CacheInterceptor emits a warning at startup", async (t) => {
  const warnings = collectWarnings(t);
  await start(t, { decorators: [UseInterceptors(CacheInterceptor)] });
  await start(t, { providers: [{ provide: APP_INTERCEPTOR, useClass: CacheInterceptor }] });
  await start(t, {
    prepare: (app) => app.useGlobalInterceptors(new CacheInterceptor(app.get(CACHE_MANAGER), new Reflector())),
  });
  assert.equal(warnings.filter((warning) => warning.includes("perSession(CacheInterceptor)")).length, 3);
});

const uncalled = requireLogin as unknown as CanActivate;
const MISTAKES: Record<string, AppOptions> = {
  "without the module": { imports: [], decorators: [UseGuards(requireLogin())] },
  "that is not called": { decorators: [UseGuards(uncalled)] },
  "provider that is not called": { providers: [{ provide: APP_GUARD, useValue: uncalled }] },
  "that is global and not called": { prepare: (app) => app.useGlobalGuards(uncalled) },
  "from Express": { decorators: [UseGuards(forExpress.requireLogin())] },
  "from Fastify": { decorators: [UseGuards(forFastify.requireLogin())] },
};

for (const [name, shop] of Object.entries(MISTAKES)) {
  test(`a guard ${name} fails closed`, async (t) => {
    collectWarnings(t);
    const browser = await start(t, shop).catch(() => null);
    assert.ok(browser === null || (await browser.get("/")).status >= 400);
  });
}

test("a guard doesn't redirect a browser whose session is active", async (t) => {
  await assertRedirectsOnlyAfterLogout(
    await start(t, { decorators: [UseGuards(requireLogin({ loginPage: "/login" }))] }),
    "get",
  );
});
