/** Cases that the test vectors cannot express: invalid UTF-8, and input at the size limits. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { JWKS_MAX_BYTES, parseJwks, InvalidKeySet } from "../../src/verifier/tokens/keys.js";
import { Message, InvalidMessage } from "../../src/verifier/feed/messages.js";
import { EventParser, InvalidStream } from "../../src/verifier/feed/sse.js";

const MIB = 1024 * 1024;

test("events before bytes that are not UTF-8 count", () => {
  const events = new EventParser().read(Buffer.from("data: a\n\n: \xff\n\ndata: b\n\n", "latin1"));
  assert.equal(events.next().value?.data, "a");
  assert.throws(() => events.next(), InvalidStream);
});

test("the limit counts all lines of one event", () => {
  const text = (bytes: number): string => `:${"x".repeat(bytes - 8)}\r\ndata:é\r\n\r\n`;
  assert.equal([...new EventParser().read(Buffer.from(text(MIB).repeat(2)))].length, 2);
  assert.throws(() => [...new EventParser().read(Buffer.from(text(MIB + 1)))], InvalidStream);
});

test("a response that is not UTF-8 is refused", () => {
  assert.throws(() => Message.parse(Buffer.from('{"user_id":"\xff"}', "latin1")), InvalidMessage);
});

test("a key set above its limit is refused", () => {
  const jwks = (bytes: number): Buffer => Buffer.from('{"keys":[]}'.padEnd(bytes));
  assert.equal(parseJwks(jwks(JWKS_MAX_BYTES)).size, 0);
  assert.throws(() => parseJwks(jwks(JWKS_MAX_BYTES + 1)), InvalidKeySet);
});
