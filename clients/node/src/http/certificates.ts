import type { SecureContext } from "node:tls";
import { readFileSync, tls } from "../builtins.js";

/** CA bundle locations used by Linux distributions and OpenSSL. */
const SYSTEM_CA_FILES = [
  "/etc/ssl/certs/ca-certificates.crt",
  "/etc/pki/tls/certs/ca-bundle.crt",
  "/etc/ssl/ca-bundle.pem",
  "/etc/ssl/cert.pem",
];

/** Cloudflare Workers lack this function. */
type GetCertificates = (type: "default" | "system") => readonly string[];

/** Trusts `ca` in addition to the Node.js and system CAs. */
export function secureContext(ca: string | null): SecureContext {
  return tls.createSecureContext({ ca: trustedCertificates(ca) });
}

export function trustedCertificates(ca: string | null): string[] {
  return [...new Set([...defaultCertificates(), ...(ca === null ? [] : [ca])])];
}

function defaultCertificates(): readonly string[] {
  const getCertificates = (tls as { getCACertificates?: GetCertificates }).getCACertificates;
  if (getCertificates !== undefined) return [...getCertificates("default"), ...getCertificates("system")];
  const { NODE_EXTRA_CA_CERTS, SSL_CERT_FILE } = process.env;
  const system = [SSL_CERT_FILE, ...SYSTEM_CA_FILES].map(readFileOrEmpty).find((pem) => pem !== "");
  return [...tls.rootCertificates, ...[readFileOrEmpty(NODE_EXTRA_CA_CERTS), system ?? ""].filter((pem) => pem !== "")];
}

function readFileOrEmpty(path: string | undefined): string {
  try {
    return path === undefined ? "" : readFileSync(path, "utf8");
  } catch {
    return "";
  }
}
