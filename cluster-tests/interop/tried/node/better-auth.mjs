// Better Auth with its users in memory, and its sessions and rate limits in the store.
import { createServer } from "node:http";
import { redisStorage } from "@better-auth/redis-storage";
import { betterAuth } from "better-auth";
import { memoryAdapter } from "better-auth/adapters/memory";
import { toNodeHandler } from "better-auth/node";
import { Redis } from "ioredis";
import { options } from "./store.mjs";

const client = new Redis(options).on("error", console.error);
const many = { window: 60, max: 100_000 };
const auth = betterAuth({
  baseURL: `http://127.0.0.1:${process.env.PORT}`,
  secret: crypto.randomUUID(),
  telemetry: { enabled: false },
  database: memoryAdapter({ user: [], account: [], session: [], verification: [] }),
  secondaryStorage: redisStorage({ client }),
  // A real hash would only cost time.
  emailAndPassword: {
    enabled: true,
    autoSignIn: false,
    password: { hash: async (text) => text, verify: async ({ hash, password }) => hash === password },
  },
  // Each page saves the session.
  session: { updateAge: 0 },
  rateLimit: {
    enabled: true,
    storage: "secondary-storage",
    ...many,
    customRules: { "/sign-in/email": many, "/sign-up/email": many, "/ok": { window: 600, max: 3 } },
  },
});
const handle = toNodeHandler(auth);
createServer(async (request, response) => {
  if (request.url === "/") return response.end();
  await handle(request, response).catch((error) => response.writeHead(500).end(error.message));
}).listen(process.env.PORT, "127.0.0.1");
