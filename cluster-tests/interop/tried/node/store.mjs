// The options of ioredis: those of the manual for Curfew, and only the address for Redis.
import { existsSync, readFileSync, renameSync } from "node:fs";
import { resolve } from "node:path";
import { setTimeout } from "node:timers/promises";
import { Redis } from "ioredis";

const { CURFEW_API_KEY, CURFEW_CA_FILE, REDIS_SENTINEL_NAME, REDIS_SENTINELS, REDIS_URL } = process.env;

function address(text) {
  const { hostname, port, password } = new URL(text);
  return { host: hostname, port: Number(port), ...(password && { password }) };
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

// Pauses one request after it has read its session, as `pause` in relay.py describes.
const [request, paused] = [resolve("pause-node"), resolve("paused")];
const { sendCommand } = Redis.prototype;
Redis.prototype.sendCommand = function (command, ...rest) {
  const reply = command.resolve;
  command.resolve = async (value) => {
    if (command.name === "get" && value && existsSync(request)) {
      renameSync(request, paused);
      while (existsSync(paused)) await setTimeout(20);
    }
    reply(value);
  };
  return sendCommand.call(this, command, ...rest);
};
