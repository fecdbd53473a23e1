/** Code that compiled against an earlier release and must keep compiling. `npm run typecheck` checks it; it never runs. */
/* eslint-disable @typescript-eslint/no-unsafe-argument, @typescript-eslint/no-unsafe-return -- These programs use `any`. */
import type { Client, Session, SessionsEnded, Settings, StartedSession, StartRequest } from "../../src/index.js";
import type { TestCluster, TestLogin } from "../../src/testing.js";
import type { LoginOptions, RequestSession } from "../../src/web/index.js";

declare const client: Client;
declare const cluster: TestCluster;
declare const requestSession: RequestSession;
declare const json: string;
type StoreReport = NonNullable<SessionsEnded["stored_sessions"]>[number];

// Written before rotation existed.

const session: Session = {
  attributes: {},
  audience: [],
  claims: {},
  expires_at: "",
  factors: [],
  idle_expires_at: null,
  last_seen_at: "",
  session_id: "",
  started_at: "",
  status: "active",
  user_id: "ada",
  version: 1,
};
const report: StoreReport = {
  application: "shop",
  cut: 0,
  databases: [],
  plain_values: 0,
  reading_again: false,
  returned: 0,
  sessions: 0,
  summary: "",
  unreadable: 0,
  warnings: [],
  with_user: 0,
  without_lifetime: 0,
};
const started: StartedSession = { session, session_token: "", session_jwt: "", jwt_expires_at: "" };
export const ended: SessionsEnded = { elapsed_ms: 0, index: 0, position: "", revoked: 0, stored_sessions: [report] };
export const fakeClient: Pick<Client, "start" | "get"> = {
  start: () => Promise.resolve(started),
  get: () => Promise.resolve({ session }),
};
export const wrapper: Pick<TestCluster, "login"> = { login: (userId: string): TestLogin => cluster.login(userId) };
export const inferredWrapper: typeof cluster.login = (userId, options) => cluster.login(userId, options);
client.start = async (request) => {
  await client.revoke({ user_id: request.user_id ?? "" });
  return started;
};

export async function readSessionTokens(): Promise<string[]> {
  const { session_token } = await client.start(JSON.parse(json));
  const login = cluster.login("ada", JSON.parse(json));
  return [session_token, login.sessionToken, login.headers.cookie];
}

export async function logInWithRequestFields(
  fields: Omit<StartRequest, "user_id" | "actor" | "factors">,
): Promise<void> {
  await requestSession.login("ada", fields);
  await requestSession.login("ada", { ...fields, factors: ["pwd"] });
  cluster.login("ada", fields);
}

declare function recordLogin(userId: string, options?: LoginOptions): Promise<void>;
export const fakeSession: Pick<RequestSession, "login"> = { login: recordLogin };
export const inferredLogin: RequestSession["login"] = (userId, options) => recordLogin(userId, options);
export const forwardLogin = (...args: Parameters<RequestSession["login"]>): Promise<void> => recordLogin(...args);
export const boundLogin: typeof recordLogin = requestSession.login.bind(requestSession);

// Written with rotation.

export const inferredFake: Client["start"] = (request) => {
  throw new Error(String(request.rotation));
};
export const isRotating = ({ rotation }: Session): boolean => rotation;
export const hasUsers = ({ has_visible_users }: StoreReport): boolean => has_visible_users;

export async function readRefreshTokens(): Promise<string[]> {
  const { refresh_token } = await client.start({ user_id: "ada", rotation: true });
  const parsed = await client.start({ ...JSON.parse(json), rotation: true });
  const login = cluster.login("ada", { ...JSON.parse(json), rotation: "body" });
  return [refresh_token, parsed.refresh_token, login.refreshToken, login.headers.authorization];
}

export const settings: Settings = { issuer: ["https://old.example", "https://new.example"] };
export const issuers =
  typeof settings.issuer === "string" ? [settings.issuer] : settings.issuer?.map((issuer) => issuer.trim());
export const loginByMode: RequestSession["login"] = (userId, options) =>
  ({ cookie: recordLogin, body: recordLogin })[options?.rotation ?? "body"](userId);
export const loginWithDefault: RequestSession["login"] = (userId, options) =>
  requestSession.login(userId, { rotation: "body", ...options });

export async function logInWithRotation(options: LoginOptions, isBrowser: boolean): Promise<void> {
  await requestSession.login("ada", options);
  await requestSession.login("ada", JSON.parse(json));
  await requestSession.login("ada", { rotation: isBrowser ? "cookie" : "body" });
  await requestSession.login("ada", { rotation: undefined });
  await requestSession.login("ada", isBrowser ? { rotation: "cookie" } : { rotation: "body", ttl_seconds: 60 });
  // @ts-expect-error A login must specify how the refresh token is delivered.
  await requestSession.login("ada", { rotation: true });
}

export async function mistakes(): Promise<[StartedSession, TestLogin, string]> {
  return [
    // @ts-expect-error A rotating session has no session token.
    await client.start({ user_id: "ada", rotation: true }),
    // @ts-expect-error A rotating login has no session token.
    cluster.login("ada", { rotation: "body" }),
    // @ts-expect-error Only a rotating session has a refresh token.
    (await client.start({ user_id: "ada" })).refresh_token,
  ];
}
