// The text of an Error, for the caller of the function.
import { log } from 'aspen:function/context@0.1.1';

/** Returns the function, which now logs an Error that ends the call: its caller gets the text then. */
export function logged<Args extends unknown[], Result>(work: (...args: Args) => Result): (...args: Args) => Result {
  return (...args) => {
    try {
      return work(...args);
    } catch (error) {
      if (error instanceof Error) log(`failed: ${error}`);
      throw error;
    }
  };
}
