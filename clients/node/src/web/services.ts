import type { Client } from "../client/client.js";
import type { Verifier } from "../verifier/verifier.js";
import type { SessionChecker } from "./identity/checker.js";
import type { CrossSitePolicy } from "./cookies/cross-site.js";
import type { SessionCookie } from "./cookies/session-cookie.js";

/** What the sessions of all requests share. */
export interface Services {
  readonly client: Client;
  readonly verifier: Verifier;
  readonly checker: SessionChecker;
  readonly cookie: SessionCookie;
  readonly refreshCookie: SessionCookie;
  readonly crossSite: CrossSitePolicy;
  /** The audience of the sessions that a login starts, if the application has one of its own. */
  readonly loginDefaults: { readonly audience?: string[] };
}
