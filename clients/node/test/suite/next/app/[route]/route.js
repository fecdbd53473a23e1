import { configure, devices, protect, route } from "curfew/next";
import { GUARDS, run, SETTINGS, toResponse } from "../../../shop.mjs";

configure(SETTINGS);

const handle = route(async (request, session, { params }) => {
  const name = (await params).route;
  if (name in GUARDS) session.require(GUARDS[name]);
  return toResponse(await run(request.url, session, { makeGuard: protect, json: () => request.json() }));
});

export const GET = (request, context) =>
  (request.nextUrl.pathname === "/devices" ? devices().GET : handle)(request, context);
export const POST = GET;
