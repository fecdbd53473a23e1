const MEMBERS = ["userId", "sessionId", "claims", "jwt", "sessionToken", "actor", "ended"];

/** Makes a missing `await` an error. Else `userId` would be `undefined`, which passes a comparison with `null`. */
export function mustBeAwaited<Result>(call: string, promise: Promise<Result>): Promise<Result> {
  const get = (): never => {
    throw new TypeError(`this is a promise, not a session; write \`await ${call}\``);
  };
  return Object.defineProperties(promise, Object.fromEntries(MEMBERS.map((name) => [name, { get }])));
}
