import { json } from "node:stream/consumers";
import cors from "cors";
import { curfew, devices, requireLogin } from "curfew/express";
import { CORS, GUARDS, PORT, run, SETTINGS, write } from "./shop.mjs";
import { addSockets } from "./sockets.mjs";

const { default: express } = await import(process.argv[2]);
const app = express();
const middleware = curfew(SETTINGS);
// CORS comes second, so Curfew must add CORS headers to its own rejections.
app.use(middleware, cors(CORS));
app.use("/devices", devices());
for (const [route, options] of Object.entries(GUARDS)) app.use(`/${route}`, requireLogin(options));
app.use((req, res, next) => {
  run(req.url, req.curfew, { makeGuard: requireLogin, json: () => json(req) }).then(
    (response) => write(res, response),
    next,
  );
});
addSockets(app.listen(PORT, "127.0.0.1"), middleware.sessions);
