/** A faulty handler responds again while its first response waits for a save. */
import { cluster } from "../../src/testing.js";
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import type express from "express";
import { curfew, devices, type ExpressSession } from "../../src/express.js";
import { waitUntil } from "../support/cluster.js";
import { listen } from "./support/server.js";
import { collectWarnings } from "./support/warnings.js";

type Respond = (response: express.Response) => unknown;

const FIRST: Record<string, Respond> = {
  send: (response) => response.status(401).type("text/plain").send("denied"),
  writeHead: (response) => response.writeHead(401, { "content-type": "text/plain" }).end("denied"),
  write: (response) => {
    response.status(401).type("text/plain").write("den");
    response.end("ied");
  },
};

const SECOND: Record<string, Respond> = {
  json: (response) => response.status(200).json({ balance: 1_000_000 }),
  redirect: (response) => {
    response.cookie("welcome", "1").redirect("/account");
  },
  writeHead: (response) => response.writeHead(200, "Fine", { location: "/account" }).end("welcome"),
  write: (response) => response.write("welcome"),
  removeHeader: (response) => {
    response.removeHeader("content-type");
  },
  error: () => {
    throw new Error("the audit log is full");
  },
};

for (const name of ["express", "express4"]) {
  const framework = createRequire(__filename)(name) as typeof express;

  test(`${name}: nothing that follows a response alters it or logs the user in`, async (t) => {
    collectWarnings(t);
    const app = framework().use(curfew({ session: true, userKey: "userId" }));
    app.get("/:first/:second", (request, response) => {
      const { session } = request as unknown as { session: ExpressSession };
      session.attempts = 1;
      FIRST[request.params.first]?.(response);
      session.userId = "ada";
      SECOND[request.params.second]?.(response);
    });
    // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express counts the parameters.
    app.use((_error: unknown, _request: unknown, response: express.Response, _next: unknown) => {
      response.status(500).send("something went wrong");
    });
    const shop = await listen(app);
    t.after(shop.close);
    for (const path of Object.keys(FIRST).flatMap((first) => Object.keys(SECOND).map((next) => `/${first}/${next}`))) {
      const response = await fetch(shop.url + path, { redirect: "manual" });
      const { status, statusText, headers } = response;
      assert.deepEqual(
        [
          status,
          statusText,
          headers.get("content-type")?.split(";")[0],
          headers.get("location"),
          await response.text(),
        ],
        [401, "Unauthorized", "text/plain", null, "denied"],
        path,
      );
      assert.match(headers.getSetCookie().join(), /^[^,]*-browser=[^,]*$/, path);
      assert.equal(cluster.isLoggedIn("ada"), false, path);
    }
  });

  test(`${name}: the device page passes its error on if the response was already sent`, async (t) => {
    const errors: NodeJS.ErrnoException[] = [];
    const app = framework().use(curfew(), (_request, response, next) => {
      response.status(504).end();
      next();
    });
    // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express counts the parameters.
    app.use(devices(), (error: Error, _request: unknown, _response: unknown, _next: unknown) => errors.push(error));
    const shop = await listen(app);
    t.after(shop.close);
    assert.equal((await fetch(shop.url, { headers: cluster.login("bob").headers })).status, 504);
    await waitUntil("the error handler runs", () => errors.length > 0);
    assert.equal(errors[0]?.code, "ERR_HTTP_HEADERS_SENT");
  });
}
