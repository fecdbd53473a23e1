// Express without a login library: the application keeps the user in a field of its own.
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";

// store: begin
import { Redis } from "ioredis";

const client = new Redis(process.env.REDIS_URL);
// store: end
const store = new RedisStore({ client });

const app = express();
app.use(session({ store, secret: "a secret of the application", resave: false, saveUninitialized: true }));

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
app.listen(process.env.PORT, "127.0.0.1");
