import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { devicesPage, Sessions } from "curfew/web";
import { PORT, runGuarded, SETTINGS, write } from "./shop.mjs";
import { addSockets } from "./sockets.mjs";

const sessions = new Sessions(SETTINGS);
const server = createServer((req, res) =>
  sessions.handle(req, res, async (session) =>
    write(res, await runGuarded(req.url, session, () => devicesPage(session, req), { json: () => json(req) })),
  ),
);
addSockets(server.listen(PORT, "127.0.0.1"), sessions);
