/** Tells from the endpoint that created a session how its user authenticated. */
import type { GenericEndpointContext } from "better-auth";

const METHODS: Record<string, RegExp> = {
  pwd: /^\/(?:sign-in\/(?:email|username|phone-number)|sign-up\/email|change-password)$/,
  fed: /^\/(?:sign-in\/social|callback\/:id|one-tap\/callback)$/,
  email: /^\/(?:magic-link\/verify|verify-email)$/,
  otp: /^\/(?:sign-in\/email-otp|email-otp\/verify-email)$/,
  sms: /^\/phone-number\/verify$/,
};
/** The position of the flags in WebAuthn's authenticator data, and the flag for a PIN or a biometric check. */
const FLAGS_OFFSET = 32;
const USER_VERIFIED = 0x04;

/** Returns no method for an unknown endpoint. */
export function loginMethods(ctx: GenericEndpointContext | null): string[] {
  if (ctx?.path !== "/passkey/verify-authentication")
    return Object.keys(METHODS).filter((method) => METHODS[method]?.test(ctx?.path ?? ""));
  // Better Auth has checked this data's signature, but accepts a passkey that didn't verify its user.
  const { response } = ctx.body as { response: { response: { authenticatorData: string } } };
  const flags = Buffer.from(response.response.authenticatorData, "base64url").readUInt8(FLAGS_OFFSET);
  return flags & USER_VERIFIED ? ["swk", "user"] : ["swk"];
}
