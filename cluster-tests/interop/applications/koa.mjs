// Koa. Its sessions are in the store at REDIS_URL.
import Koa from "koa";
import redisStore from "koa-redis";
import { createSession } from "koa-session";
import { randomUUID } from "node:crypto";
import { setTimeout as wait } from "node:timers/promises";

// store: begin
const store = redisStore({ url: process.env.REDIS_URL });
// store: end

const app = new Koa();
app.keys = ["a secret of the application"];
const genid = (context) => context.state.renamedTo ?? randomUUID();
app.use(createSession({ store, genid }, app));

const show = (context) => {
  context.session.visits = (context.session.visits ?? 0) + 1;
  context.body = `visits=${context.session.visits} user=${context.session.userId ?? ""}`;
};
const routes = {
  "/": show,
  "/slow": async (context) => {
    await wait(Number(context.query.ms));
    show(context);
  },
  "/login": async (context) => {
    context.session.userId = Number(context.query.user) || context.query.user;
    await context.session.regenerate();
    context.body = "logged in";
  },
  "/logout": (context) => {
    context.session = null;
    context.body = "logged out";
  },
  "/new-id": async (context) => {
    await wait(Number(context.query.ms));
    await context.session.regenerate();
    context.body = "new id";
  },
  "/rename": async (context) => {
    await wait(Number(context.query.before));
    const id = randomUUID();
    await store.client.rename(context.session.externalKey, id);
    await wait(Number(context.query.after));
    context.state.renamedTo = id;
    await context.session.regenerate();
    context.body = "new id";
  },
};
app.use((context) => routes[context.path]?.(context));
app.listen(process.env.PORT, "127.0.0.1");
