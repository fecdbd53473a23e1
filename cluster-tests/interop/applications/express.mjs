// Express with Passport. Its sessions are in the store at REDIS_URL.
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { randomUUID } from "node:crypto";
import { setTimeout as wait } from "node:timers/promises";
import passport from "passport";

// store: begin
import { Redis } from "ioredis";

const client = new Redis(process.env.REDIS_URL);
client.on("error", console.error);
// store: end
const store = new RedisStore({ client });

const app = express();
const genid = (request) => request.renamedTo ?? randomUUID();
app.use(session({ store, genid, secret: "a secret of the application", resave: false, saveUninitialized: false }));
app.use(passport.session());
passport.serializeUser((user, done) => done(null, user.id));
passport.deserializeUser((id, done) => done(null, { id }));

const show = (request, response) => {
  request.session.visits = (request.session.visits ?? 0) + 1;
  response.send(`visits=${request.session.visits} user=${request.user?.id ?? ""}`);
};
app.get("/", show);
app.get("/account", (request, response) => response.status(request.user ? 200 : 401).send(request.user?.id));
app.get("/slow", (request, response) => setTimeout(show, request.query.ms, request, response));
app.get("/login", (request, response, next) => {
  const id = Number(request.query.user) || request.query.user;
  request.login({ id }, (error) => (error ? next(error) : response.send("logged in")));
});
app.get("/logout", (request, response, next) => {
  request.logout((error) => (error ? next(error) : response.send("logged out")));
});

const regenerate = (request, response, next) => {
  request.login(request.user, { keepSessionInfo: true }, (error) => (error ? next(error) : response.send("new id")));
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

// The JWT with which the browser calls other services.
app.get("/jwt", async (request, response) => {
  for (const node of process.env.CURFEW_URL.split(",")) {
    const answer = await fetch(`${node}/v1/sessions/authenticate`, {
      method: "POST",
      headers: { authorization: `Bearer ${process.env.CURFEW_API_KEY}`, "content-type": "application/json" },
      body: JSON.stringify({ session_token: store.prefix + request.sessionID }),
      signal: AbortSignal.timeout(3000),
    }).catch(console.error);
    if (!answer || answer.status >= 500) continue;
    const { session_jwt, code } = await answer.json();
    if (answer.ok && !session_jwt) return response.status(401).send("no known user");
    return response.status(answer.status).send(session_jwt ?? code);
  }
  response.sendStatus(503);
});
app.listen(process.env.PORT, "127.0.0.1");
