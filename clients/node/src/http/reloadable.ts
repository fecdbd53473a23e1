/** A setting that may come from a file. The file is read again when its value is rejected, so a rotation needs no restart. */
export class Reloadable<Value> {
  #value: Value;
  readonly #read: () => Value;
  #hasWarned = false;

  /** Throws if the first read fails. */
  constructor(read: () => Value) {
    this.#value = read();
    this.#read = read;
  }

  get value(): Value {
    return this.#value;
  }

  /** Returns whether there is now a different value to try. If the file is invalid, the previous value stays in use. */
  reload(rejected: Value): boolean {
    try {
      this.#value = this.#read();
      this.#hasWarned = false;
    } catch (error) {
      if (!this.#hasWarned) process.emitWarning(`Curfew cannot reload a setting: ${(error as Error).message}`);
      this.#hasWarned = true;
    }
    return this.#value !== rejected;
  }
}
