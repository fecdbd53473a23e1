/** Derives the claims that describe a login's strength and age, under a real cluster's default policy. */
import type { SessionShape } from "../client/api.js";

const SETS = {
  aal3: ["hwk pin", "hwk user", "pwd hwk"],
  aal2: ["mfa", "pwd otp", "pwd sms", "pwd swk", "swk pin", "swk user"],
};
/** Repeating one of these methods doesn't renew a level. */
const AGELESS_METHODS = ["pwd", "pin", "user"];

export function levelClaims({ factors, started_at }: SessionShape): object {
  const seconds = (at: string): number => Math.floor(Date.parse(at) / 1000);
  const counted = factors.map(({ method, at }) => ({ method: method.replace(/^[th]otp$/, "otp"), at }));
  const newest = (method?: string): number =>
    Math.max(...counted.filter((factor) => (method ?? factor.method) === factor.method).map(({ at }) => seconds(at)));
  const timeOf = (set: string): number =>
    Math.min(
      ...set
        .split(" ")
        .map((method) => (AGELESS_METHODS.includes(method) && newest(method) > 0 ? Infinity : newest(method))),
    );
  const aal3 = Math.max(...SETS.aal3.map(timeOf));
  const times = {
    aal3,
    aal2: Math.max(aal3, ...SETS.aal2.map(timeOf)),
    aal1: factors.length > 0 ? newest() : seconds(started_at),
  };
  const [acr, authTime] = Object.entries(times).find(([, at]) => at > -Infinity) ?? ["aal1", 0];
  const newer = Object.entries(times).filter(([, at]) => at > authTime);
  return {
    acr,
    auth_time: authTime,
    ...(factors.length > 0 && { amr: [...new Set(factors.map(({ method }) => method))] }),
    ...(newer.length > 0 && { curfew_acr_times: Object.fromEntries(newer) }),
  };
}
