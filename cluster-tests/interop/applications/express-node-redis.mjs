// Express without a login library: the application stores the user in a custom session field.
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { randomUUID } from "node:crypto";
import { setTimeout as wait } from "node:timers/promises";

// store: begin
import { createClient } from "redis";

const client = createClient({ url: process.env.REDIS_URL });
client.on("error", console.error);
await client.connect();
// store: end
const store = new RedisStore({ client });

const app = express();
const genid = (request) => request.renamedTo ?? randomUUID();
app.use(session({ store, genid, secret: "a secret of the application", resave: false, saveUninitialized: true }));

const show = ({ session }, response) => {
  session.visits = (session.visits ?? 0) + 1;
  response.send(`visits=${session.visits} user=${session.userId ?? ""}`);
};
app.get("/", show);
app.get("/slow", (request, response) => setTimeout(show, request.query.ms, request, response));
app.get("/login", (request, response, next) => {
  request.session.regenerate((error) => {
    if (error) return next(error);
    request.session.userId = Number(request.query.user) || request.query.user;
    response.send("logged in");
  });
});
app.get("/logout", (request, response, next) => {
  request.session.destroy((error) => (error ? next(error) : response.send("logged out")));
});

const regenerate = (request, response, next) => {
  const { userId, visits } = request.session;
  request.session.regenerate((error) => {
    if (error) return next(error);
    Object.assign(request.session, { userId, visits });
    response.send("new id");
  });
};
app.get("/new-id", (request, response, next) => setTimeout(regenerate, request.query.ms, request, response, next));
app.get("/rename", async (request, response, next) => {
  await wait(Number(request.query.before));
  const id = randomUUID();
  await client.rename(store.prefix + request.sessionID, store.prefix + id);
  await wait(Number(request.query.after));
  request.renamedTo = id;
  regenerate(request, response, next);
});
app.listen(process.env.PORT, "127.0.0.1");
