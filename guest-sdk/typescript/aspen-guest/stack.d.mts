// The types of stack.mjs, which Node.js runs without a compiler.

/** The source of each line of the bundle: 3 base-36 digits for its file, and 4 for its line. */
export interface SourceLines {
  files: string[];
  lines: string;
}

/** Returns the frames of a stack that are outside of the SDK, by source file and line. */
export function framesOf(stack: unknown, sources: SourceLines): { name: string; place: string }[];
