// Express with Passport and connect-redis. clients/suite/keep_your_login.py describes the routes and the accounts.
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import passport from "passport";
import { createClient } from "redis";

const store = new RedisStore({ client: await createClient({ url: process.env.REDIS_URL }).connect() });
const app = express();
app.use(session({ store, secret: "a secret of the application", resave: false, saveUninitialized: false }));
app.use(passport.session());
passport.serializeUser((user, done) => done(null, user.id));
passport.deserializeUser((id, done) => done(null, { id }));

import { Client } from "curfew";

const curfew = new Client();

async function serviceJwt(request) {
  return (await curfew.authenticate({ session_token: store.prefix + request.sessionID })).session_jwt;
}

app.post("/login", (request, response, next) => {
  const user = { id: Number(request.query.username), org: request.query.username.slice(0, -1), role: "admin" };
  request.login(user, (error) => {
    if (error) return next(error);
    request.session.curfew = {
      user_id: String(user.id),
      login_id: crypto.randomUUID(),
      tags: [`org:${user.org}`],
      claims: { org: user.org, role: user.role },
    };
    request.session.save((error) => (error ? next(error) : response.end()));
  });
});
app.post("/logout", (request, response, next) => request.logout((error) => (error ? next(error) : response.end())));
app.get("/jwt", async (request, response) =>
  request.user ? response.send(await serviceJwt(request)) : response.sendStatus(401),
);
app.listen(process.env.PORT, "127.0.0.1");
