const SESSION_PROPERTIES = [
  "userId",
  "sessionId",
  "claims",
  "jwt",
  "sessionToken",
  "refreshToken",
  "actor",
  "ended",
  "data",
];

/** Turns a missing `await` into an error. Otherwise `userId` would be `undefined`, which passes a `!== null` check. */
export function mustBeAwaited<Result>(call: string, promise: Promise<Result>): Promise<Result> {
  const get = (): never => {
    throw new TypeError(`this is a promise, not a session; write \`await ${call}\``);
  };
  return Object.defineProperties(promise, Object.fromEntries(SESSION_PROPERTIES.map((name) => [name, { get }])));
}
