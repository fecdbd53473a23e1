// Prints what the libraries for locks and rate limits answer, as JSON.
import { Redis } from "ioredis";
import { RedisStore } from "rate-limit-redis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import Redlock from "redlock";
import { options } from "./store.mjs";

const client = new Redis(options);
const tens = (milliseconds) => Math.ceil(milliseconds / 10_000) * 10;
const outcome = (promise) =>
  promise.then(
    () => "done",
    (error) => error.name,
  );

async function redlock() {
  const locks = new Redlock([client], { retryCount: 0 });
  const errors = [];
  locks.on("clientError", (error) => errors.push(error.message));
  const lock = await locks.lock("lock:one", 60_000);
  const seen = [await outcome(locks.lock("lock:one", 60_000))];
  await lock.extend(120_000);
  seen.push(tens(await client.pttl("lock:one")), await outcome(lock.unlock()), await outcome(lock.extend(1000)));
  const both = await locks.lock(["lock:one", "lock:two"], 60_000);
  seen.push(await outcome(locks.lock("lock:two", 60_000)), await outcome(both.unlock()));
  return [...seen, await client.exists("lock:one", "lock:two"), errors];
}

async function rateLimitRedis() {
  const store = new RedisStore({ prefix: "rate:", sendCommand: (...words) => client.call(...words) });
  await store.init({ windowMs: 60_000 });
  const brief = ({ totalHits, resetTime }) => [totalHits, tens(resetTime - Date.now())];
  const seen = [brief(await store.increment("a")), brief(await store.increment("a"))];
  await store.decrement("a");
  seen.push(brief(await store.get("a")));
  await store.resetKey("a");
  return [...seen, String((await store.get("a"))?.totalHits), brief(await store.increment("a"))];
}

async function rateLimiterFlexible() {
  const limiter = new RateLimiterRedis({ storeClient: client, keyPrefix: "rate", points: 2, duration: 60 });
  const brief = (it) => (it instanceof Error ? it.message : it && [it.consumedPoints, tens(it.msBeforeNext)]);
  const seen = [];
  for (const _ of [1, 2, 3]) seen.push(await limiter.consume("b").then(brief, (it) => ["refused", brief(it)]));
  seen.push(brief(await limiter.reward("b", 2)), brief(await limiter.penalty("b", 3)), brief(await limiter.get("b")));
  seen.push(brief(await limiter.block("b", 120)), await limiter.delete("b"), brief(await limiter.get("b")));
  return seen;
}

const libraries = { redlock, "rate-limit-redis": rateLimitRedis, "rate-limiter-flexible": rateLimiterFlexible };
const answers = {};
for (const [name, use] of Object.entries(libraries)) answers[name] = await use().catch(String);
console.log(JSON.stringify(answers));
client.disconnect();
