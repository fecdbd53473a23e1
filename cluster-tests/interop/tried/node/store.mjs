// The options of ioredis: those of the manual for Curfew, and only the address for Redis.
import { readFileSync } from "node:fs";

const { CURFEW_API_KEY, CURFEW_CA_FILE, REDIS_SENTINEL_NAME, REDIS_SENTINELS, REDIS_URL } = process.env;

function address(text) {
  const { hostname, port } = new URL(text);
  return { host: hostname, port: Number(port) };
}

function forCurfew() {
  const tls = { ca: readFileSync(CURFEW_CA_FILE) };
  return {
    name: REDIS_SENTINEL_NAME,
    sentinels: REDIS_SENTINELS.split(",").map((it) => address(`redis://${it}`)),
    password: CURFEW_API_KEY,
    tls,
    sentinelTLS: tls,
    enableTLSForSentinelMode: true,
    connectTimeout: 500,
    sentinelCommandTimeout: 300,
    socketTimeout: 1500,
    reconnectOnError: (error) => error.message.startsWith("LOADING") && 2,
  };
}

export const options = REDIS_SENTINELS ? forCurfew() : address(REDIS_URL);
