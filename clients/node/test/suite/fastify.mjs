import { Readable } from "node:stream";
import cors from "@fastify/cors";
import websocket from "@fastify/websocket";
import { curfew, devices, requireLogin } from "curfew/fastify";
import fastify from "fastify";
import { chat, CORS, GUARDS, PORT, ROUTES, run, SETTINGS } from "./shop.mjs";

const app = fastify();
await app.register(websocket);
await app.register(curfew, SETTINGS);
await app.register(cors, CORS);
await app.register(devices, { path: "/devices" });
app.get("/socket", { websocket: true, preHandler: requireLogin() }, (socket, request) => chat(socket, request.curfew));
for (const route of ROUTES) {
  app.all(`/${route}`, { preHandler: route in GUARDS ? requireLogin(GUARDS[route]) : [] }, async (request, reply) => {
    const { headers, body } = await run(request.url, request.curfew, {
      makeGuard: requireLogin,
      json: () => request.body,
    });
    return reply.headers(headers).send(typeof body === "string" ? body : Readable.from(body));
  });
}
await app.listen({ port: PORT, host: "127.0.0.1" });
