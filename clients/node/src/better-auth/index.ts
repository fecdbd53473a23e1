/** A Better Auth plugin that stores its sessions in Curfew, and issues JWTs for them. */
import type { BetterAuthOptions, BetterAuthPlugin, GenericEndpointContext, HookEndpointContext } from "better-auth";
import {
  APIError,
  type AuthEndpoint,
  createAuthEndpoint,
  createAuthMiddleware,
  getSessionFromCtx,
  isAPIError,
} from "better-auth/api";
import { setSessionCookie } from "better-auth/cookies";
import type { StartRequest } from "../client/api.js";
import { Client } from "../client/client.js";
import { SettingsError } from "../errors.js";
import { resolveSettings, type Settings } from "../settings.js";
import { CircuitBreaker } from "../web/circuit-breaker.js";
import { loginMethods } from "./factors.js";
import { type AuthSession, type LoginOptionsCallback, Store } from "./store.js";

const SECOND_FACTOR_PATH = /^\/two-factor\/verify-(?:totp|otp|backup-code)$/;
const MEMBER_PATH = /^\/organization\/(?:update-member-role|remove-member|leave)$/;

export interface PluginOptions extends Settings {
  /** Returns a login's limits, and its additional claims and tags. It runs again when the organization or a role changes. */
  loginOptions?: LoginOptionsCallback | undefined;
}

export interface CurfewPlugin extends BetterAuthPlugin {
  id: "curfew";
  endpoints: {
    getCurfewJwt: AuthEndpoint<
      "/curfew/jwt",
      { method: "GET"; requireHeaders: true },
      { jwt: string; expiresAt: string }
    >;
  };
}

/**
 * Stores Better Auth's sessions in Curfew, and adds `auth.api.getCurfewJwt({ headers })`.
 *
 * ```js
 * const auth = betterAuth({ database, plugins: [curfew(), organization()] });
 * ```
 */
export function curfew({ loginOptions, ...settings }: PluginOptions = {}): CurfewPlugin {
  const client = new Client(settings);
  const breaker = new CircuitBreaker(resolveSettings(settings).timeoutMs, () => false);
  let store: Store;
  const startSession = async (session: AuthSession, ctx: GenericEndpointContext | null): Promise<void> => {
    await store.start(session, await describeLogin(store, session, ctx));
  };
  return {
    id: "curfew",
    init(context) {
      checkOptions(context.options);
      store = new Store(client, breaker, context, loginOptions);
      const options = {
        secondaryStorage: store.storage,
        verification: { storeInDatabase: true },
        session: { storeSessionInDatabase: false, cookieCache: { enabled: false } },
        databaseHooks: { session: { create: { after: startSession } } },
      };
      return { options, context: { secondaryStorage: store.storage } };
    },
    endpoints: {
      getCurfewJwt: createAuthEndpoint("/curfew/jwt", { method: "GET", requireHeaders: true }, async (ctx) => {
        // Better Auth finds no session during an outage, whereas `sync` throws.
        const login = await store.sync(await readToken(ctx));
        if (login === null || (await getSessionFromCtx(ctx)) === null) throw new APIError("UNAUTHORIZED");
        ctx.setHeader("Cache-Control", "no-store");
        return ctx.json({ jwt: login.session_jwt, expiresAt: login.jwt_expires_at });
      }),
    },
    hooks: {
      after: [
        afterSuccess(MEMBER_PATH, async (_, result: { userId: string; member?: { userId: string } }) => {
          await store.syncAll((result.member ?? result).userId);
        }),
        afterSuccess(/^\/organization\/delete$/, (_, { id }: { id: string }) => store.syncAll({ tag: `org:${id}` })),
        afterSuccess(SECOND_FACTOR_PATH, (ctx, result: { token?: string }) => stepUp(store, ctx, result)),
        afterSuccess(/^\/sign-out$/, (ctx) => confirmSignOut(store, ctx)),
      ],
    },
  };
}

function checkOptions({ database, secondaryStorage, session, verification, rateLimit }: BetterAuthOptions): void {
  const problems = [
    !database && "set database, which stores the users",
    session?.storeSessionInDatabase && "remove session.storeSessionInDatabase, whose copy would outlive a revocation",
    session?.cookieCache?.enabled && "remove session.cookieCache, whose copy would outlive a revocation",
    secondaryStorage && "remove secondaryStorage, which the plugin replaces",
    verification?.storeInDatabase === false && "remove verification.storeInDatabase",
    rateLimit?.storage === "secondary-storage" && 'set rateLimit.storage to "database" or "memory"',
  ].filter((problem) => typeof problem === "string");
  if (problems.length > 0) throw new SettingsError(`to use Curfew with Better Auth, ${problems.join("; ")}`);
}

function afterSuccess(paths: RegExp, handle: (ctx: GenericEndpointContext, result: never) => Promise<void>) {
  return {
    matcher: ({ path }: { path?: string | undefined }) => paths.test(path ?? ""),
    handler: createAuthMiddleware(async (ctx) => {
      const { returned } = ctx.context;
      if (returned != null && !isAPIError(returned)) await handle(ctx, returned as never);
    }),
  };
}

async function describeLogin(
  store: Store,
  session: AuthSession,
  ctx: GenericEndpointContext | null,
): Promise<Pick<StartRequest, "actor" | "factors">> {
  const path = ctx?.path ?? "";
  const token = ctx?.context.session?.session.token ?? "";
  if (session.impersonatedBy) return { actor: { session_token: token, reason: "Better Auth's admin plugin" } };
  if (!path.startsWith("/two-factor/")) return { factors: loginMethods(ctx).map((method) => ({ method })) };
  // The two-factor plugin either completes a password login, or replaces the current session when it is set up.
  const earlier = token === "" ? [{ method: "pwd" }] : (await store.find(token))?.session.factors;
  if (earlier === undefined) throw new APIError("UNAUTHORIZED");
  if (!SECOND_FACTOR_PATH.test(path)) return { factors: earlier };
  return { factors: [...earlier.filter(({ method }) => method !== "otp"), { method: "otp" }] };
}

/** Adds the factor if a user who was already logged in has entered a code. */
async function stepUp(store: Store, ctx: GenericEndpointContext, result: { token?: string }): Promise<void> {
  const current = ctx.context.session;
  const login = current && (await store.find(current.session.token));
  if (!login || login.session.actor) return;
  result.token = await store.addFactor(login, "otp");
  await setSessionCookie(ctx, { ...current, session: { ...current.session, token: result.token } });
}

/** Better Auth reports a sign-out as successful even if the store failed to delete the session. */
async function confirmSignOut(store: Store, ctx: GenericEndpointContext): Promise<void> {
  try {
    await store.storage.delete(await readToken(ctx));
  } catch (cause) {
    (ctx as HookEndpointContext).context.responseHeaders?.delete("set-cookie");
    throw new APIError("SERVICE_UNAVAILABLE", { message: "Failed to sign out. Try again.", cause });
  }
}

async function readToken(ctx: GenericEndpointContext): Promise<string> {
  const token = await ctx.getSignedCookie(ctx.context.authCookies.sessionToken.name, ctx.context.secret);
  return typeof token === "string" ? token : "";
}
