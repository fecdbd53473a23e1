/**
 * An incremental parser for Server-Sent Events, as defined by the HTML standard. The input can be split at any byte.
 */
import { isUtf8 } from "../../builtins.js";

/** The largest event that is read, in bytes: all its lines, without their ends. No node sends a larger one. */
const EVENT_MAX_BYTES = 1024 * 1024;
const LF = 0x0a;
const CR = 0x0d;

/** One event. */
export interface ServerEvent {
  readonly name: string;
  readonly data: string;
  readonly id: string | null;
}

/** The stream cannot be read, so nothing after this may count. */
export class UnreadableStream extends Error {}

export class EventParser {
  /** The pieces of the line that is still incomplete. */
  #line: Buffer[] = [];
  /** How many bytes the incomplete event has so far. */
  #bytes = 0;
  /** A line feed after a carriage return belongs to the same line end. */
  #isAfterReturn = false;
  #isFirstLine = true;
  #name = "";
  #data: string[] = [];
  #id: string | null = null;

  /** Returns the events that these bytes complete, one by one. Throws {@link UnreadableStream}. */
  *read(bytes: Buffer): Generator<ServerEvent, void, undefined> {
    let start = 0;
    for (let at = 0; at < bytes.length; at++) {
      const byte = bytes[at];
      const isRest = this.#isAfterReturn && byte === LF;
      this.#isAfterReturn = byte === CR;
      if (isRest) start = at + 1;
      else if (byte === LF || byte === CR) {
        this.#keep(bytes.subarray(start, at));
        start = at + 1;
        const event = this.#endLine();
        if (event !== null) yield event;
      }
    }
    this.#keep(bytes.subarray(start));
  }

  #keep(piece: Buffer): void {
    if (piece.length === 0) return;
    this.#bytes += piece.length;
    if (this.#bytes > EVENT_MAX_BYTES) throw new UnreadableStream(`an event is longer than ${EVENT_MAX_BYTES} bytes`);
    // A copy, so that a short rest does not keep a whole network buffer.
    this.#line.push(Buffer.from(piece));
  }

  #endLine(): ServerEvent | null {
    const bytes = Buffer.concat(this.#line);
    this.#line = [];
    if (!isUtf8(bytes)) throw new UnreadableStream("an event is not UTF-8");
    const line = this.#isFirstLine ? bytes.toString("utf8").replace(/^\uFEFF/, "") : bytes.toString("utf8");
    this.#isFirstLine = false;
    if (line === "") return this.#endEvent();
    const colon = line.indexOf(":");
    const field = colon < 0 ? line : line.slice(0, colon);
    const value = colon < 0 ? "" : line.slice(line[colon + 1] === " " ? colon + 2 : colon + 1);
    if (field === "event") this.#name = value;
    else if (field === "data") this.#data.push(value);
    else if (field === "id" && !value.includes("\0")) this.#id = value;
    return null;
  }

  /** An event without data is none. */
  #endEvent(): ServerEvent | null {
    const event = this.#data.length === 0 ? null : { name: this.#name, data: this.#data.join("\n"), id: this.#id };
    [this.#name, this.#data, this.#id, this.#bytes] = ["", [], null, 0];
    return event;
  }
}
