// Auth.js with its users, accounts and sessions in the store.
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { Auth } from "@auth/core";
import { UnstorageAdapter } from "@auth/unstorage-adapter";
import { createStorage } from "unstorage";
import redisDriver from "unstorage/drivers/redis";
import { options } from "./store.mjs";

const { ISSUER, PORT } = process.env;
const adapter = UnstorageAdapter(createStorage({ driver: redisDriver(options) }));
const client = { clientId: "shop", clientSecret: "unused", checks: ["state"] };
const config = {
  adapter,
  basePath: "/auth",
  secret: crypto.randomUUID(),
  trustHost: true,
  providers: [{ id: "company", name: "Company", type: "oidc", issuer: ISSUER, ...client }],
  // Each page saves the session.
  session: { strategy: "database", updateAge: 0 },
  callbacks: { session: ({ user, session }) => ({ user, expires: session.expires }) },
};

async function answer(request) {
  const url = new URL(request.url, `http://127.0.0.1:${PORT}`);
  const body = request.method === "POST" ? await text(request) : undefined;
  // What the provider for passkeys asks of the adapter.
  if (url.pathname === "/passkeys") {
    const userId = url.searchParams.get("user");
    if (body) await adapter.createAuthenticator({ ...JSON.parse(body), userId });
    return Response.json(await adapter.listAuthenticatorsByUserId(userId));
  }
  return Auth(new Request(url, { method: request.method, headers: request.headers, body }), config);
}

createServer(async (request, response) => {
  const result = await answer(request);
  response.writeHead(result.status, [...result.headers].flat()).end(await result.text());
}).listen(PORT, "127.0.0.1");
