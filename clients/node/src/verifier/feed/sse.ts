/**
 * An incremental parser for Server-Sent Events, as defined by the HTML standard. The input can be split at any byte.
 */
import { isUtf8 } from "../../builtins.js";

/** Excludes line terminators. Nodes never send a larger event. */
const EVENT_MAX_BYTES = 1024 * 1024;
const LF = 0x0a;
const CR = 0x0d;

export interface ServerEvent {
  readonly name: string;
  readonly data: string;
  readonly id: string | null;
}

/** The stream is malformed, and the rest of it must be discarded. */
export class InvalidStream extends Error {}

export class EventParser {
  #lineChunks: Buffer[] = [];
  #eventBytes = 0;
  /** Lets a CRLF span two chunks. */
  #isAfterCr = false;
  #isFirstLine = true;
  #name = "";
  #data: string[] = [];
  #id: string | null = null;

  /** Yields each event that this chunk completes. Throws {@link InvalidStream}. */
  *read(bytes: Buffer): Generator<ServerEvent, void, undefined> {
    let start = 0;
    for (let index = 0; index < bytes.length; index++) {
      const byte = bytes[index];
      const isCrlf = this.#isAfterCr && byte === LF;
      this.#isAfterCr = byte === CR;
      if (isCrlf) start = index + 1;
      else if (byte === LF || byte === CR) {
        this.#append(bytes.subarray(start, index));
        start = index + 1;
        const event = this.#endLine();
        if (event !== null) yield event;
      }
    }
    this.#append(bytes.subarray(start));
  }

  #append(chunk: Buffer): void {
    if (chunk.length === 0) return;
    this.#eventBytes += chunk.length;
    if (this.#eventBytes > EVENT_MAX_BYTES) throw new InvalidStream(`an event is longer than ${EVENT_MAX_BYTES} bytes`);
    // Copy the chunk, so that a small slice doesn't retain the entire network buffer.
    this.#lineChunks.push(Buffer.from(chunk));
  }

  #endLine(): ServerEvent | null {
    const bytes = Buffer.concat(this.#lineChunks);
    this.#lineChunks = [];
    if (!isUtf8(bytes)) throw new InvalidStream("an event is not UTF-8");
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

  /** Returns `null` for an event without data. */
  #endEvent(): ServerEvent | null {
    const event = this.#data.length === 0 ? null : { name: this.#name, data: this.#data.join("\n"), id: this.#id };
    this.#name = "";
    this.#data = [];
    this.#id = null;
    this.#eventBytes = 0;
    return event;
  }
}
