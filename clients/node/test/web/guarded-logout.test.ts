/** The login page looks like a successful logout, so nothing may redirect a browser whose session is active. */
import "../../src/testing.js";
import { test } from "node:test";
import express from "express";
import fastify from "fastify";
import * as forExpress from "../../src/express.js";
import * as forFastify from "../../src/fastify.js";
import { Browser } from "./support/browser.js";
import { assertRedirectsOnlyAfterLogout } from "./support/replaced-cookie.js";
import { listen } from "./support/server.js";

const OPTIONS = { loginPage: "/login" };

for (const method of ["get", "post"] as const) {
  for (const name of ["requireLogin", "devices"] as const) {
    test(`Express ${name} reports an active session to a ${method} request`, async (t) => {
      const server = await listen(
        express()
          .use(forExpress.curfew(), forExpress[name](OPTIONS))
          .use((_, response) => response.end()),
      );
      t.after(server.close);
      await assertRedirectsOnlyAfterLogout(new Browser(server.url), method);
    });
  }

  test(`Fastify reports an active session to a ${method} request`, async (t) => {
    const app = fastify();
    t.after(() => app.close());
    await app.register(forFastify.curfew);
    app.all("/", { onRequest: forFastify.requireLogin(OPTIONS) }, () => "");
    await assertRedirectsOnlyAfterLogout(new Browser(await app.listen({ port: 0, host: "127.0.0.1" })), method);
  });
}
