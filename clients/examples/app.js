// An Express application that stores its sessions in Curfew over the Redis protocol.
// To run it, see "Deploy a three-node cluster" in docs/getting-started.md.
import { readFileSync } from "node:fs";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { Redis } from "ioredis";
import passport from "passport";

for (const name of ["COOKIE_SECRET", "CURFEW_API_KEY", "REDIS_SENTINEL_NAME", "REDIS_SENTINELS", "REDIS_URL"]) {
  if (!process.env[name]) throw new Error(`${name} is not set; add it to shop.env`);
}

// This client fails over between nodes. See docs/use/redis-clients.md.
const { CURFEW_API_KEY, CURFEW_CA_FILE, REDIS_SENTINEL_NAME, REDIS_SENTINELS, REDIS_URL } = process.env;
const tls = REDIS_URL.startsWith("rediss:") ? { ca: CURFEW_CA_FILE && readFileSync(CURFEW_CA_FILE) } : undefined;
const addresses = REDIS_SENTINELS.split(",").map((address) => address.match(/^\[?(.+?)\]?:(\d+)$/));
const client = new Redis({
  name: REDIS_SENTINEL_NAME,
  sentinels: addresses.map(([, host, port]) => ({ host, port: Number(port) })),
  password: CURFEW_API_KEY,
  tls,
  sentinelTLS: tls,
  enableTLSForSentinelMode: Boolean(tls),
  connectTimeout: 500,
  sentinelCommandTimeout: 300,
  socketTimeout: 1500,
  reconnectOnError: (error) => error.message.startsWith("LOADING") && 2, // 2 repeats the command
});
client.on("error", console.error);

const app = express();
const store = new RedisStore({ client });
app.use(session({ store, secret: process.env.COOKIE_SECRET, resave: false, saveUninitialized: false }));

// Curfew finds Passport's user in a session, so `curfew session revoke --user ada` needs no setting.
app.use(passport.session());
passport.serializeUser((user, done) => done(null, user.id));
passport.deserializeUser((id, done) => done(null, { id }));

const form = (action, label) => `<form method="post" action="${action}"><button>${label}</button></form>`;

app.get("/", (request, response) => {
  response.send(request.user ? `Hello ada ${form("/logout", "Log out")}` : form("/login", "Log in as ada"));
});
app.post("/login", (request, response, next) => {
  // Check the password first.
  request.login({ id: "ada" }, (error) => (error ? next(error) : response.redirect(303, "/")));
});
app.post("/logout", (request, response, next) => {
  request.logout((error) => (error ? next(error) : response.redirect(303, "/")));
});

// Only on loopback, because this login has no password.
const port = process.env.PORT ?? 8080;
app.listen(port, "127.0.0.1", (error) => {
  if (error) throw error;
  console.log(`open http://localhost:${port}`);
});
