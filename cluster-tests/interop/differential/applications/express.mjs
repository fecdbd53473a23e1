import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { promisify } from "node:util";
import passport from "passport";
import { createClient } from "redis";

const { GATE_URL, OPTIONS, PORT, REDIS_URL } = process.env;
const hasOption = (name) => OPTIONS.split(" ").includes(name);
const call = (object, method, ...values) => promisify(object[method]).apply(object, values);

const client = await createClient({ url: REDIS_URL }).on("error", console.error).connect();
const app = express();
app.use(
  session({
    store: new RedisStore({ client }),
    name: "session",
    secret: "a secret of the application",
    cookie: { maxAge: 86_400_000 },
    resave: hasOption("resave"),
    rolling: hasOption("resave"),
    saveUninitialized: hasOption("resave"),
  }),
);
app.use(passport.session());
passport.serializeUser((user, done) => done(null, user.id));
passport.deserializeUser((id, done) => done(null, { id }));

const withPassport = {
  async login(request, id) {
    await call(request, "login", { id });
    request.session.org = id;
  },
  logout: (request) => call(request, "logout"),
  renew: (request) => request.user && call(request, "login", request.user, { keepSessionInfo: true }),
};
const withoutPassport = {
  async login(request, id) {
    if (!hasOption("keeps-id")) await call(request.session, "regenerate");
    Object.assign(request.session, { userId: id, org: id });
  },
  async logout({ session }) {
    delete session.userId;
    delete session.org;
    if (!hasOption("keeps-key")) await call(session, "destroy");
  },
  async renew(request) {
    const fields = { ...request.session };
    await call(request.session, "regenerate");
    Object.assign(request.session, fields);
  },
};
const actions = {
  ...(hasOption("passport") ? withPassport : withoutPassport),
  wait: (_, gate) => fetch(GATE_URL + gate),
  write: ({ session }) => (session.visits = (session.visits ?? 0) + 1),
  save: ({ session }) => call(session, "save"),
  async password(request, hash) {
    await actions.renew(request);
    request.session.passwordHash = hash;
  },
};

app.get("/", async (request, response) => {
  for (const [step, argument] of Object.entries(request.query)) await actions[step](request, argument);
  // express-session delays the last byte until it has saved the session, so the body must not be empty.
  response.send(request.user?.id ?? request.session?.userId ?? "nobody");
});
app.listen(PORT, "127.0.0.1");
