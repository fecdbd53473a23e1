import type { Client } from "../client/client.js";
import type { RequestScope } from "../client/request-scope.js";
import type { Verifier } from "../verifier/verifier.js";
import type { SessionChecker } from "./identity/checker.js";
import type { CrossSitePolicy } from "./cookies/cross-site.js";
import type { SessionCookie } from "./cookies/session-cookie.js";
import type { Lifetimes } from "./lifetimes.js";

/** Dependencies shared by all requests. Each request has its own `client` and `scope`. */
export interface Services {
  readonly client: Client;
  readonly scope: RequestScope;
  readonly verifier: Verifier;
  readonly checker: SessionChecker;
  readonly cookie: SessionCookie;
  readonly refreshCookie: SessionCookie;
  readonly browserCookie: SessionCookie;
  readonly crossSite: CrossSitePolicy;
  readonly lifetimes: Lifetimes;
  /** Whether requests to this path don't count as activity. */
  readonly isPassive: (path: string | undefined) => boolean;
  /** Sets the audience of new sessions if the application uses a custom one. */
  readonly loginDefaults: { readonly audience?: string[] };
}
