import { devicesPage } from "curfew/web";
import { runGuarded, toResponse } from "../../../../shop.mjs";

export async function GET({ request, locals: { curfew } }) {
  return toResponse(
    await runGuarded(request.url, curfew, () => devicesPage(curfew, request), { json: () => request.json() }),
  );
}

export const POST = GET;
