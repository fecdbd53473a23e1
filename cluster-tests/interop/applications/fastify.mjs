// Fastify. Its sessions are in the store at REDIS_URL.
import cookie from "@fastify/cookie";
import session from "@fastify/session";
import { RedisStore } from "connect-redis";
import Fastify from "fastify";
import { randomUUID } from "node:crypto";
import { setTimeout as wait } from "node:timers/promises";
import { promisify } from "node:util";

// store: begin
import { Redis } from "ioredis";

const client = new Redis(process.env.REDIS_URL);
client.on("error", console.error);
// store: end
const store = new RedisStore({ client });

const app = Fastify();
app.register(cookie);
app.register(session, {
  store,
  secret: "a secret of the application, 32 characters or more",
  cookie: { secure: false, maxAge: 86_400_000 },
});

const show = ({ session }) => {
  session.visits = (session.visits ?? 0) + 1;
  return `visits=${session.visits} user=${session.userId ?? ""}`;
};
app.get("/", async (request) => show(request));
app.get("/slow", async (request) => {
  await wait(Number(request.query.ms));
  return show(request);
});
app.get("/login", async (request) => {
  await request.session.regenerate();
  request.session.userId = Number(request.query.user) || request.query.user;
  return "logged in";
});
app.get("/logout", async (request) => {
  await request.session.destroy();
  return "logged out";
});
app.get("/new-id", async (request) => {
  await wait(Number(request.query.ms));
  await request.session.regenerate(["userId", "visits"]);
  return "new id";
});
app.get("/rename", async (request) => {
  await wait(Number(request.query.before));
  const id = randomUUID();
  await client.rename(store.prefix + request.session.sessionId, store.prefix + id);
  await wait(Number(request.query.after));
  const signed = cookie.sign(id, "a secret of the application, 32 characters or more");
  await promisify(app.decryptSession)(signed, request);
  request.session.renamedAt = Date.now();
  return "new id";
});
await app.listen({ port: Number(process.env.PORT), host: "127.0.0.1" });
