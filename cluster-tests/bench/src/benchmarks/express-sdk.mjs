// The benchmarked pages of interop/applications/express.mjs, with the SDK instead of express-session.
import express from "express";
import passport from "passport";

const { curfew } = await import(process.env.SDK_PATH);

const app = express();
app.use(curfew({ session: true }));
app.use(passport.session());
passport.serializeUser((user, done) => done(null, user.id));
passport.deserializeUser((id, done) => done(null, { id }));

app.get("/", (request, response) => {
  request.session.visits = (request.session.visits ?? 0) + 1;
  response.send(`visits=${request.session.visits} user=${request.user?.id ?? ""}`);
});
app.get("/account", (request, response) => response.status(request.user ? 200 : 401).send(request.user?.id));
app.get("/login", (request, response, next) => {
  request.login({ id: request.query.user }, (error) => (error ? next(error) : response.send("logged in")));
});
app.listen(process.env.PORT, "127.0.0.1");
