import { Sessions } from "curfew/web";
import { SETTINGS } from "../../shop.mjs";

let sessions;

export function init() {
  sessions = new Sessions(SETTINGS);
}

export function handle({ event, resolve }) {
  // Without `ORIGIN`, the adapter assumes HTTPS.
  const forwarded = { secure: false, httpVersion: event.platform.req.httpVersion };
  return sessions.fetch(event.request, (session) => ((event.locals.curfew = session), resolve(event)), forwarded);
}
