/** Detects platforms that can't run background work between requests. */
export function isServerless(): boolean {
  const isWorkerd = (globalThis as { navigator?: { userAgent?: string } }).navigator?.userAgent === "Cloudflare-Workers";
  return isWorkerd || Boolean(process.env.AWS_LAMBDA_FUNCTION_NAME);
}
