export * from "./errors.js";
export type { Settings } from "./settings.js";
export { Client } from "./client/client.js";
export type {
  ApiRequest,
  AuthenticatedSession,
  CallOptions,
  ListOptions,
  RotatingSession,
  StartedSession,
  VisitorSession,
  WriteOptions,
} from "./client/client.js";
export type {
  AuthenticateRequest,
  ChangeRequest,
  ChangeSessionsRequest,
  FactorRequest,
  FactorShape as Factor,
  RefreshRequest,
  RevokeRequest,
  SessionAnswer,
  SessionShape as Session,
  SessionsChanged,
  SessionsEnded,
  StartRequest,
} from "./client/api.js";
export type { Selector } from "./client/selector.js";
export { Verifier, type VerifierStatus } from "./verifier/verifier.js";
export type { Claims } from "./verifier/tokens/jwt.js";
export type { VerifiedSession } from "./verifier/session.js";
export type { WatchEndedCode } from "./verifier/watches.js";
