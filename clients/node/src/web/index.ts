export { CrossSiteRequest } from "../problem.js";
export { returnPath } from "./cross-site.js";
export type { SessionData, SessionValues } from "./data.js";
export { type DevicesOptions, devicesPage } from "./devices.js";
export type { StepUp } from "./jwt.js";
export type { LoginOptions } from "./login.js";
export type { Forwarded } from "./request.js";
export { type Membership, RequestSession, type SessionChanges } from "./session.js";
export { type LifetimeSettings, Sessions, type WebSettings } from "./sessions.js";
