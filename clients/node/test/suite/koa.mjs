import { Readable } from "node:stream";
import { json } from "node:stream/consumers";
import cors from "@koa/cors";
import { devicesPage, Sessions } from "curfew/web";
import Koa from "koa";
import { CORS, PORT, runGuarded, SETTINGS } from "./shop.mjs";
import { addSockets } from "./sockets.mjs";

const sessions = new Sessions(SETTINGS);
const app = new Koa();
app.use((ctx, next) => sessions.handle(ctx.req, ctx.res, (session) => ((ctx.curfew = session), next()), ctx));
app.use(cors(CORS));
app.use(async (ctx) => {
  const { status, headers, body } = await runGuarded(ctx.url, ctx.curfew, () => devicesPage(ctx.curfew, ctx.req), {
    json: () => json(ctx.req),
  });
  ctx.body = typeof body === "string" ? body : Readable.from(body);
  ctx.status = status;
  ctx.set(headers);
});
addSockets(app.listen(PORT, "127.0.0.1"), sessions);
