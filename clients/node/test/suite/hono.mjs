import { serve } from "@hono/node-server";
import { devicesPage, Sessions } from "curfew/web";
import { Hono } from "hono";
import { cors } from "hono/cors";
import { CORS, PORT, runGuarded, SETTINGS, toResponse } from "./shop.mjs";
import { addSockets } from "./sockets.mjs";

const sessions = new Sessions(SETTINGS);
const app = new Hono();
app.use(cors(CORS));
app.use(async (c, next) => {
  const open = async (session) => {
    c.set("curfew", session);
    await next();
    return c.res;
  };
  const response = await sessions.fetch(c.req.raw, open, { httpVersion: c.env.incoming.httpVersion });
  c.res = undefined;
  c.res = response;
});
app.all("*", async (c) =>
  toResponse(
    await runGuarded(c.req.url, c.var.curfew, () => devicesPage(c.var.curfew, c.req.raw), { json: () => c.req.json() }),
  ),
);
addSockets(serve({ fetch: app.fetch, hostname: "127.0.0.1", port: PORT }), sessions);
