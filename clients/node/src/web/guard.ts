import { SettingsError, unauthorized } from "../errors.js";
import { type PlainResponse, reportProblem } from "../problem.js";
import type { RequestContext } from "./context.js";
import { readStepUp, type StepUp } from "./jwt.js";
import type { RequestSession } from "./session.js";
import { activeLoginWarning } from "./state.js";

const LOGIN_PAGE_DELAY_SECONDS = 10;

/** Guard options shared by all frameworks. */
export interface GuardOptions extends StepUp {
  /** Where to redirect a browser that isn't logged in, such as `/login`. Default: return 401. */
  loginPage?: string | undefined;
}

/** A guard returns a rejection response, or `null` to allow the request. Throws `SettingsError` for an invalid option. */
export function makeGuard(options: GuardOptions) {
  const stepUp = readStepUp(options, ["loginPage"]);
  const { loginPage } = options;
  if (loginPage !== undefined && (typeof loginPage !== "string" || loginPage === ""))
    throw new SettingsError("loginPage must be a path, such as /login");
  return (session: RequestSession | null | undefined, accept: string | undefined): PlainResponse | null => {
    if (session == null)
      throw new SettingsError("the request has no session; add `curfew` to the application before the guard");
    const needsLogin = session.userId === null && !session.isUnavailable;
    if (needsLogin && loginPage && accept?.includes("text/html")) return redirectToLogin(session.context, loginPage);
    try {
      session.require(stepUp);
      return null;
    } catch (error) {
      return reportProblem(error);
    }
  };
}

/**
 * Redirects unless the browser's session is still active. The request may be a logout, which the login page would make
 * look successful. Revoking the session instead would log out a user whose request merely overlapped a step-up
 * or a new login.
 */
export function redirectToLogin({ state, cookies }: RequestContext, loginPage: string): PlainResponse {
  const warning = activeLoginWarning(state);
  if (warning === undefined) {
    cookies.ensureBrowserId();
    return redirect(loginPage);
  }
  const { status, headers } = reportProblem(unauthorized("session_not_found", warning));
  const refresh = `${LOGIN_PAGE_DELAY_SECONDS}; url=${loginPage}`;
  // The Next.js router passes the message to an action's caller only with this exact content type.
  return { status, headers: { ...headers, refresh, "content-type": "text/plain" }, body: warning };
}

export function redirect(location: string): PlainResponse {
  return { status: 303, headers: { location, "cache-control": "no-store" }, body: "" };
}
