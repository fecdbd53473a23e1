/** Throws unless the ID token is absent or a text. A node takes `null` for absent, and would not link the login. */
export function checkIdToken(name: string, value: unknown): void {
  if (value === undefined || (typeof value === "string" && value !== "")) return;
  const kind = value === "" ? "empty" : value === null ? "null" : `of type ${typeof value}`;
  throw new TypeError(`${name} is ${kind}; pass the ID token as the string that the identity provider sent, or omit it`);
}

/** The member of the HTTP API for the option `idToken` of a login. A node of an earlier release refuses the member. */
export function idTokenMember(idToken: string | undefined): { id_token?: string } {
  checkIdToken("login: idToken", idToken);
  return idToken === undefined ? {} : { id_token: idToken };
}
