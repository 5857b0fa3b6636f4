import { onAbort } from "./abort.js";
import { checkSignal, run } from "./bridge.js";

/**
 * An async iterator over a subscription or a watch.
 *
 * It is not a generator, whose `return` would wait for a pending `next`.
 * @template Native, T
 */
export class Feed {
  #source;
  #convert;
  #signal;
  #forget;
  #isClosed = false;
  #waits = 0;

  /**
   * @param {import("./native.js").Source<Native>} source
   * @param {(item: Native) => T} convert
   * @param {AbortSignal | undefined} signal
   */
  constructor(source, convert, signal) {
    checkSignal(signal);
    this.#source = source;
    this.#convert = convert;
    this.#signal = signal;
    this.#forget = signal && onAbort(signal, () => this.#release());
  }

  async ready() {
    await this.#wait(() => this.#source.ready());
    return this;
  }

  /** @returns {Promise<IteratorResult<T, undefined>>} */
  async next() {
    const item = await this.#wait(() => this.#source.next(), () => this.#source.nextBuffered());
    if (item !== undefined) return { done: false, value: this.#convert(item) };
    return this.return();
  }

  /** @returns {Promise<IteratorResult<T, undefined>>} */
  async return() {
    this.close();
    return { done: true, value: undefined };
  }

  close() {
    this.#isClosed = true;
    this.#release();
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  [Symbol.dispose]() {
    this.close();
  }

  /**
   * @template Result
   * @param {() => import("./native.js").Operation<Result>} start
   * @param {() => Result | undefined} [buffered] Returns the result if it needs no operation.
   */
  async #wait(start, buffered) {
    // An item must not overtake that of an earlier call.
    const isFirst = ++this.#waits === 1;
    try {
      if (this.#isClosed) return undefined;
      return (isFirst ? buffered?.() : undefined) ?? (await run(start, this.#signal));
    } catch (error) {
      // `for await` does not call `return` after an error.
      this.close();
      throw error;
    } finally {
      this.#waits--;
    }
  }

  #release() {
    this.#forget?.();
    this.#source.close();
  }
}
