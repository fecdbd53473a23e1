/** Detects platforms that can't run background work between requests. */
export function isServerless(): boolean {
  const isWorkerd =
    (globalThis as { navigator?: { userAgent?: string } }).navigator?.userAgent === "Cloudflare-Workers";
  return isWorkerd || isLambda();
}

/** Unlike Workers, Lambda can follow the feed while a function is running. */
export function isLambda(): boolean {
  return Boolean(process.env.AWS_LAMBDA_FUNCTION_NAME);
}
