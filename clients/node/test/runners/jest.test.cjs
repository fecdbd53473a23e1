// Runs with Jest's default configuration.
const express = require("express");
const request = require("supertest");

function makeApp() {
  const { curfew, requireLogin } = require("curfew/express");
  return express()
    .use(curfew())
    .get("/", requireLogin({ maxAgeSeconds: 60 }), (req, res) => res.send(req.curfew.claims.role));
}

test("the error for a missing API key suggests curfew/testing", () => {
  expect(makeApp).toThrow(/curfew\/testing/);
});

test("the fake cluster survives resetModules and follows fake timers", async () => {
  const { cluster } = require("curfew/testing");
  const ada = cluster.login("ada", { claims: { role: "admin" }, factors: ["pwd"], ttl_seconds: 3600 });
  jest.resetModules();
  const app = makeApp();
  await request(app).get("/").set(ada.headers).expect(200, "admin");
  await request(app).get("/").auth(ada.jwt, { type: "bearer" }).expect(200, "admin");
  jest.useFakeTimers({ doNotFake: ["nextTick", "setImmediate"] });
  jest.advanceTimersByTime(600_000);
  await request(app)
    .get("/")
    .set(ada.headers)
    .expect(401, /reauthentication_required/);
  jest.advanceTimersByTime(3_600_000);
  await request(app)
    .get("/")
    .set(ada.headers)
    .expect(401, /session_expired/);
});
