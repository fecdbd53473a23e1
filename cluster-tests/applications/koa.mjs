// Koa. Its sessions are in the store at REDIS_URL.
import Koa from "koa";
import redisStore from "koa-redis";
import { createSession } from "koa-session";
import { setTimeout as wait } from "node:timers/promises";

// store: begin
const store = redisStore({ url: process.env.REDIS_URL });
// store: end

const app = new Koa();
app.keys = ["a secret of the application"];
app.use(createSession({ store }, app));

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
};
app.use((context) => routes[context.path]?.(context));
app.listen(process.env.PORT, "127.0.0.1");
