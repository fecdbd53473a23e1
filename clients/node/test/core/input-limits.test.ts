/** Cases that the test vectors cannot express: invalid UTF-8, and input at the size limits. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { JWKS_MAX_BYTES, parseJwks, InvalidKeySet } from "../../src/verifier/tokens/keys.js";
import { Message, InvalidMessage } from "../../src/verifier/feed/messages.js";
import { EventParser, InvalidStream } from "../../src/verifier/feed/sse.js";

const MIB = 1024 * 1024;

test("events that precede invalid UTF-8 are delivered", () => {
  const events = new EventParser().read(Buffer.from("data: a\n\n: \xff\n\ndata: b\n\n", "latin1"));
  assert.equal(events.next().value?.data, "a");
  assert.throws(() => events.next(), InvalidStream);
});

test("the size limit covers all lines of an event", () => {
  const text = (bytes: number): string => `:${"x".repeat(bytes - 8)}\r\ndata:é\r\n\r\n`;
  assert.equal([...new EventParser().read(Buffer.from(text(MIB).repeat(2)))].length, 2);
  assert.throws(() => [...new EventParser().read(Buffer.from(text(MIB + 1)))], InvalidStream);
});

test("a response with invalid UTF-8 is rejected", () => {
  assert.throws(() => Message.parse(Buffer.from('{"user_id":"\xff"}', "latin1")), InvalidMessage);
});

test("an oversized key set is rejected", () => {
  const jwks = (bytes: number): Buffer => Buffer.from('{"keys":[]}'.padEnd(bytes));
  assert.equal(parseJwks(jwks(JWKS_MAX_BYTES)).size, 0);
  assert.throws(() => parseJwks(jwks(JWKS_MAX_BYTES + 1)), InvalidKeySet);
});
