// server.mjs
import { fileURLToPath } from "node:url";
import express from "express";
import { CurfewError } from "curfew";
import { curfew, requireLogin } from "curfew/express";

const app = express();
app.use(express.json(), curfew());

const tokens = (session) => ({ jwt: session.jwt, refresh_token: session.refreshToken });
const login = (rotation) => async (req, res) => {
  await req.curfew.login("ada", { factors: ["pwd"], rotation }); // Check the password first.
  res.json(tokens(req.curfew));
};

app.post("/auth/login", login("cookie"));
app.post("/auth/mobile-login", login("body"));
app.post("/auth/refresh", async (req, res) => {
  await req.curfew.refresh(req.body?.refresh_token); // Defaults to the cookie.
  res.json(tokens(req.curfew));
});
app.post("/auth/otp", async (req, res) => {
  await req.curfew.addFactor("otp"); // Check the code first.
  res.json(tokens(req.curfew));
});
app.post("/auth/logout", async (req, res) => {
  await req.curfew.logout({ refreshToken: req.body?.refresh_token });
  res.sendStatus(204);
});
app.get("/api/hello", requireLogin(), (req, res) => res.json(`Hello ${req.curfew.userId}`));

const file = (name) => (req, res) => res.sendFile(fileURLToPath(import.meta.resolve(name)), { dotfiles: "allow" });
app.get("/", file("./index.html"));
app.get("/curfew.js", file("curfew/browser"));

app.use((error, req, res, next) => {
  if (error instanceof CurfewError) res.status(error.statusCode).json({ code: error.code });
  else next(error);
});
app.listen(process.env.PORT ?? 8080, "127.0.0.1");
