import { readFileSync } from "./builtins.js";
import { ApiKeyRefused, SettingsError } from "./errors.js";
import { markRealClusterUsed, activeFakeCluster } from "./fake-cluster-hook.js";
import { Reloadable } from "./http/reloadable.js";

/**
 * The settings shared by the client, the verifier, and the web integrations. Each has a default, and most can be set in
 * the environment.
 */
export interface Settings {
  /**
   * The node addresses. Default: `CURFEW_URL`, separated by commas or spaces, or `http://127.0.0.1:7400` if it is
   * unset.
   */
  nodes?: string | readonly string[] | undefined;
  /** The API key. Default: `CURFEW_API_KEY` or the contents of the file in `CURFEW_KEY_FILE`, which must not differ. */
  apiKey?: string | undefined;
  /** The accepted issuers, as an array or a comma-separated string. Default: `CURFEW_ISSUER`, or the issuer that a node reports. */
  issuer?: string | readonly string[] | undefined;
  /** The name that a JWT's `aud` claim must contain. Default: `CURFEW_AUDIENCE`, or `curfew` if it is unset. */
  audience?: string | undefined;
  /** How long a JWT is accepted after it expires, to allow for clock skew: 0 to 10 seconds. Default: 5. */
  leewaySeconds?: number | undefined;
  /** The timeout for an entire call across all nodes, in milliseconds. Default: 10,000. */
  timeoutMs?: number | undefined;
  /** A private CA certificate (PEM) to trust in addition to the Node.js CAs. Default: the file in `CURFEW_CA_FILE`. */
  ca?: string | Uint8Array | undefined;
  /**
   * What a stale verifier does. With `accept`, it keeps accepting unexpired JWTs for `acceptSeconds`, and may therefore
   * accept a revoked one. Default: `CURFEW_STALE`, or `fail_closed` if it is unset.
   */
  stale?: "fail_closed" | "accept" | undefined;
  /** How long the `accept` mode lasts: 1 to 86,400 seconds. Default: `CURFEW_ACCEPT_SECONDS`. */
  acceptSeconds?: number | undefined;
}

/** The settings after the defaults and the environment have been applied. */
export interface ResolvedSettings {
  readonly nodes: readonly URL[];
  readonly apiKey: Reloadable<string>;
  /** If empty, the verifier asks a node for the issuer. */
  readonly issuers: readonly string[];
  readonly audience: string;
  readonly leewaySeconds: number;
  readonly timeoutMs: number;
  readonly ca: Reloadable<string | null>;
  /** 0 if the verifier fails closed. */
  readonly acceptSeconds: number;
}

const DEFAULT_NODE = "http://127.0.0.1:7400";
const NODES_MAX = 64;
const ACCEPT_SECONDS_MAX = 86_400;

/** Includes the web settings, so that one object can configure every class. */
const SETTING_NAMES = [
  ...["nodes", "apiKey", "issuer", "audience", "leewaySeconds", "timeoutMs", "ca", "stale", "acceptSeconds"],
  ...["cookie", "secure", "domain", "sameSite", "trustedOrigins", "crossSitePaths", "passivePaths", "feed", "onOutage"],
  ...["lifetimeSeconds", "idleTimeoutSeconds", "remember", "partitioned"],
];

/** Applies environment variables and defaults. Throws if a setting is invalid. */
export function resolveSettings(settings: Settings = {}, env = process.env): ResolvedSettings {
  validateTypes(settings);
  const usesRealCluster = activeFakeCluster() === null;
  // A reload must see changes to the files, but not to the settings or the environment.
  const { apiKey, ca } = settings;
  const variables = {
    CURFEW_API_KEY: env.CURFEW_API_KEY,
    CURFEW_KEY_FILE: env.CURFEW_KEY_FILE,
    CURFEW_CA_FILE: env.CURFEW_CA_FILE,
  };
  const resolved = {
    nodes: readNodes(settings.nodes ?? normalize(env.CURFEW_URL)),
    apiKey: new Reloadable(() => (usesRealCluster ? readApiKey(apiKey, { ...env, ...variables }) : "")),
    issuers: readIssuers(settings.issuer) ?? readIssuers(env.CURFEW_ISSUER) ?? [],
    audience: normalize(settings.audience) ?? normalize(env.CURFEW_AUDIENCE) ?? "curfew",
    leewaySeconds: readNumber("leewaySeconds", settings.leewaySeconds ?? 5, 0, 10),
    timeoutMs: readNumber("timeoutMs", settings.timeoutMs ?? 10_000, 1, 86_400_000),
    ca: new Reloadable(() => (usesRealCluster ? readCa(ca, { ...env, ...variables }) : null)),
    acceptSeconds: readAcceptSeconds(settings, env),
  };
  if (usesRealCluster) markRealClusterUsed();
  return resolved;
}

/** JavaScript callers can pass values of any type. */
function validateTypes(settings: unknown): void {
  if (typeof settings !== "object" || settings === null || "headers" in settings) {
    throw new SettingsError("the settings must be an object; as middleware, write `curfew()` with its parentheses");
  }
  for (const [name, value] of Object.entries(settings)) {
    const strings: unknown[] = ["nodes", "issuer"].includes(name)
      ? [value].flat()
      : ["apiKey", "audience"].includes(name)
        ? [value]
        : [];
    if (strings.some((text) => text != null && typeof text !== "string"))
      throw new SettingsError(`${name} must be a string`);
    if (!SETTING_NAMES.includes(name))
      throw new SettingsError(`there is no setting ${name}; the valid settings are ${SETTING_NAMES.join(", ")}`);
  }
}

/** Strips the byte order mark, whitespace, and quotes that editors and shells add. */
function normalize(value: string | undefined): string | undefined {
  const text = value?.replace(/^\uFEFF/, "").trim();
  const unquoted = text?.replace(/^(["'])(.*)\1$/s, "$2").trim();
  return unquoted === "" ? undefined : unquoted;
}

/** Returns `undefined` if the setting is unset or blank. */
export function readIssuers(setting: Settings["issuer"]): string[] | undefined {
  const entries = typeof setting === "string" ? normalize(setting)?.split(/[\s,]+/) : setting;
  const issuers = entries?.map((entry) => normalize(entry)?.replace(/^["']|["']$/g, "") ?? "").filter(Boolean);
  if (issuers?.length === 0)
    throw new SettingsError("the list of issuers is empty; specify at least one, or remove the setting");
  return issuers;
}

function readNodes(setting: string | readonly string[] = DEFAULT_NODE): URL[] {
  const addresses = typeof setting === "string" ? (normalize(setting) ?? "").split(/[\s,]+/) : setting;
  const urls = addresses.flatMap((text) => normalize(text) ?? []).map(readNode);
  if (urls.length === 0) throw new SettingsError(`nodes is empty; specify an address, such as ${DEFAULT_NODE}`);
  if (urls.length > NODES_MAX)
    throw new SettingsError(`${urls.length} nodes are too many; specify at most ${NODES_MAX}`);
  return urls;
}

/** Error messages omit the full URL, because it may contain a password. */
function readNode(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || (url.protocol !== "http:" && url.protocol !== "https:")) {
    throw new SettingsError(
      "the address of a node must begin with http:// or https://, for example http://10.0.0.1:7400",
    );
  }
  if (url.username !== "" || url.password !== "") {
    throw new SettingsError(
      `the address of the node ${url.host} contains a username or password; remove it, and set the API key`,
    );
  }
  if (url.pathname !== "/" || url.search !== "" || url.hash !== "") {
    throw new SettingsError(`the address of the node ${url.host} has a path; write only ${url.origin}`);
  }
  return url;
}

function readApiKey(setting: string | undefined, env: NodeJS.ProcessEnv): string {
  const key = normalize(setting) ?? readEnvironmentKey(env);
  if (key === undefined) {
    const isTest = [env.JEST_WORKER_ID, env.VITEST, env.NODE_TEST_CONTEXT].some(Boolean) || env.NODE_ENV === "test";
    const message =
      "no API key in CURFEW_API_KEY or CURFEW_KEY_FILE; run `curfew applications add NAME > NAME.env`, " +
      "then start the application with these variables, as in `node --env-file=NAME.env`" +
      (isTest ? '. A test needs no key if it imports "curfew/testing" before the application' : "");
    throw new ApiKeyRefused(message, { code: "api_key_missing", status: 401 });
  }
  if (!/^[\x21-\x7e]+$/.test(key)) {
    throw new SettingsError("the API key contains whitespace or other invalid characters; copy it again");
  }
  return key;
}

function readEnvironmentKey(env: NodeJS.ProcessEnv): string | undefined {
  const [fromVariable, fromFile] = [normalize(env.CURFEW_API_KEY), readFile("CURFEW_KEY_FILE", env)];
  if (fromVariable !== undefined && fromFile !== undefined && fromVariable !== fromFile)
    throw new SettingsError("CURFEW_API_KEY and the file in CURFEW_KEY_FILE contain different keys; unset one of them");
  return fromVariable ?? fromFile;
}

function readFile(variable: string, env: NodeJS.ProcessEnv): string | undefined {
  const path = normalize(env[variable]);
  if (path === undefined) return undefined;
  try {
    const content = readFileSync(path);
    // PowerShell writes UTF-16.
    return normalize(content.toString(content[0] === 0xff && content[1] === 0xfe ? "utf16le" : "utf8"));
  } catch (cause) {
    const reason = (cause as NodeJS.ErrnoException).code ?? "unknown error";
    throw new SettingsError(`cannot read the file in ${variable}, ${path}: ${reason}`);
  }
}

function readNumber(name: string, value: number, min: number, max: number): number {
  if (typeof value === "number" && value >= min && value <= max) return value;
  throw new SettingsError(`${name} must be a number from ${min} to ${max}`);
}

function readAcceptSeconds({ stale, acceptSeconds }: Settings, env: NodeJS.ProcessEnv): number {
  const mode = stale ?? normalize(env.CURFEW_STALE) ?? "fail_closed";
  if (mode === "fail_closed") {
    if (acceptSeconds === undefined && (stale !== undefined || normalize(env.CURFEW_ACCEPT_SECONDS) === undefined))
      return 0;
    throw new SettingsError(
      'acceptSeconds (CURFEW_ACCEPT_SECONDS) has no effect unless stale (CURFEW_STALE) is "accept"',
    );
  }
  if (mode !== "accept") throw new SettingsError('stale (CURFEW_STALE) must be "fail_closed" or "accept"');
  const seconds = acceptSeconds ?? Number(normalize(env.CURFEW_ACCEPT_SECONDS));
  if (Number.isInteger(seconds) && seconds >= 1 && seconds <= ACCEPT_SECONDS_MAX) return seconds;
  throw new SettingsError(
    `acceptSeconds (CURFEW_ACCEPT_SECONDS) must be a whole number from 1 to ${ACCEPT_SECONDS_MAX}`,
  );
}

function readCa(ca: string | Uint8Array | undefined, env: NodeJS.ProcessEnv): string | null {
  if (ca === undefined && normalize(env.CURFEW_CA_FILE) === undefined) return null;
  const text = ca instanceof Uint8Array || Buffer.isBuffer(ca) ? Buffer.from(ca).toString("utf8") : ca;
  const pem =
    text === undefined ? readFile("CURFEW_CA_FILE", env) : typeof text === "string" ? normalize(text) : undefined;
  if (pem?.includes("-----BEGIN CERTIFICATE-----") === true) return pem;
  if (ca === undefined) throw new SettingsError("the file in CURFEW_CA_FILE contains no PEM certificate");
  throw new SettingsError("`ca` must be the contents of a PEM certificate, not a file path");
}
