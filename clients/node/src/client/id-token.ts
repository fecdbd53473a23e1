/**
 * Throws unless the ID token is omitted or a non-empty string. A node treats `null` as omitted and would not link the
 * login.
 */
export function checkIdToken(name: string, value: unknown): void {
  if (value === undefined || (typeof value === "string" && value !== "")) return;
  const kind = value === "" ? "empty" : value === null ? "null" : `of type ${typeof value}`;
  throw new TypeError(
    `${name} is ${kind}; pass the ID token as the string that the identity provider sent, or omit it`,
  );
}

/** Converts the `idToken` login option to its HTTP API field. */
export function idTokenField(idToken: string | undefined): { id_token?: string } {
  checkIdToken("login: idToken", idToken);
  return idToken === undefined ? {} : { id_token: idToken };
}
