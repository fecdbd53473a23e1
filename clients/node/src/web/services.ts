import type { Client } from "../client/client.js";
import type { Verifier } from "../verifier/verifier.js";
import type { SessionChecker } from "./identity/checker.js";
import type { CrossSitePolicy } from "./cookies/cross-site.js";
import type { DataCookie } from "./cookies/data-cookie.js";
import type { SessionCookie } from "./cookies/session-cookie.js";

/** Dependencies shared by all requests. */
export interface Services {
  readonly client: Client;
  readonly verifier: Verifier;
  readonly checker: SessionChecker;
  readonly cookie: SessionCookie;
  readonly refreshCookie: SessionCookie;
  readonly anonymousCookie: SessionCookie;
  readonly logoutCookie: SessionCookie;
  readonly loginTimeCookie: SessionCookie;
  readonly dataCookie: DataCookie;
  readonly crossSite: CrossSitePolicy;
  /** Sets the audience of new sessions if the application uses a custom one. */
  readonly loginDefaults: { readonly audience?: string[] };
}
