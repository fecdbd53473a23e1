// Reads a secret and a message as JSON. Prints the verified payload, or null if the library refuses the message.
import { json } from "node:stream/consumers";
import { Webhook, WebhookVerificationError } from "standardwebhooks";

const { secret, body, headers } = await json(process.stdin);
try {
  console.log(JSON.stringify(new Webhook(secret).verify(body, headers)));
} catch (error) {
  if (!(error instanceof WebhookVerificationError)) throw error;
  console.log("null");
}
