// Express Gateway with its accounts in memory, and only its sessions in the store.
import { cpSync, writeFileSync } from "node:fs";
import { Redis } from "ioredis";
import { options } from "./store.mjs";

const { EG_CONFIG_DIR, PASSWORD, PORT } = process.env;
cpSync(`${import.meta.dirname}/node_modules/express-gateway/lib/config`, EG_CONFIG_DIR, { recursive: true });
const settings = { http: { hostname: "127.0.0.1", port: Number(PORT) }, policies: ["oauth2"] };
writeFileSync(`${EG_CONFIG_DIR}/gateway.config.yml`, JSON.stringify(settings));

const load = async (name) => (await import(`express-gateway/lib/${name}index.js`)).default;
const { session } = (await load("config/")).systemConfig;
Object.assign(session, { storeProvider: "connect-redis", storeOptions: { client: new Redis(options) } });

const services = await load("services/");
const user = await services.user.insert({ username: "ada", firstname: "Ada", lastname: "Ada" });
await services.credential.insertCredential(user.id, "basic-auth", { password: PASSWORD });
const client = await services.application.insert({ name: "shop", redirectUri: "https://shop.example/" }, user.id);
writeFileSync(`${EG_CONFIG_DIR}/ids.json`, JSON.stringify({ user: user.id, client: client.id }));
await (await load(""))().run();
