// Express with express-openid-connect. Its sessions are in the store at REDIS_URL. It has no code for Curfew.
import { RedisStore } from "connect-redis";
import express from "express";
import openid from "express-openid-connect";
import { createClient } from "redis";

const { ISSUER, CLIENT_ID, CLIENT_SECRET, REDIS_URL, PORT } = process.env;

const client = createClient({ url: REDIS_URL });
client.on("error", console.error);
await client.connect();

const app = express();
app.use(
  openid.auth({
    issuerBaseURL: ISSUER,
    baseURL: `http://127.0.0.1:${PORT}`,
    clientID: CLIENT_ID,
    clientSecret: CLIENT_SECRET,
    secret: "a secret of the application",
    authRequired: false,
    authorizationParams: { response_type: "code", scope: "openid email" },
    session: { store: new RedisStore({ client }) },
  }),
);
app.get("/", (request, response) => response.status(request.oidc.user ? 200 : 401).send(request.oidc.user?.sub));
app.listen(PORT, "127.0.0.1");
