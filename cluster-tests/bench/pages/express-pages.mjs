// The benchmarked pages in Express. SESSIONS is `redis`, `login` (Curfew without a session object), or `object`.
import { randomBytes } from "node:crypto";
import { RedisStore } from "connect-redis";
import express from "express";
import expressSession from "express-session";
import { createClient } from "redis";

const { SESSIONS, SDK_PATH, REDIS_URL, PORT } = process.env;

async function sessions() {
  if (SESSIONS === "redis") {
    const store = new RedisStore({
      client: await createClient({ url: REDIS_URL }).connect(),
    });
    return expressSession({
      store,
      secret: randomBytes(32).toString("hex"),
      resave: false,
      saveUninitialized: false,
    });
  }
  const { curfew } = await import(SDK_PATH);
  return SESSIONS === "login"
    ? curfew()
    : curfew({ session: true, userKey: "user" });
}

express()
  .use(await sessions())
  .get("/login/:items/:user", ({ session, params }, response) => {
    session.user = params.user;
    session.visits = 0;
    for (let index = 0; index < Number(params.items); index++) {
      session[`item${index}`] = { note: randomBytes(190).toString("hex") };
    }
    response.send("logged in");
  })
  .get("/user", (request, response) => {
    response.send(
      (SESSIONS === "login"
        ? request.curfew.userId
        : request.session.user
      ).toUpperCase(),
    );
  })
  .get("/read", ({ session }, response) =>
    response.send(session.item0.note.slice(0, 16)),
  )
  .get("/write", ({ session }, response) =>
    response.send(session.item0.note.slice(0, 16) + ++session.visits),
  )
  .listen(PORT, "127.0.0.1");
