/**
 * Types for `client.component('echo')`. Written by `aspen client-gen --lang typescript`: make them again instead of changing them.
 *
 * Made from the WIT world `example:echo/echo`.
 */

/** The integers, with their smallest and largest values. */
export type Numbers = {
  a: number;
  b: number;
  c: number;
  d: number;
  e: number;
  f: number;
  g: bigint;
  h: bigint;
};

export type Others = {
  truth: boolean;
  letter: string;
  text: string;
  single: number;
  double: number;
  bytes: Uint8Array;
};

/** Red, green and blue. */
export type Color =
  | 'red'
  | 'green'
  | 'blue';

/**
 * The rights of somebody. Written as
 *
 * ```
 * // a code block: to rustdoc it is Rust
 * ```
 */
export type Rights = {
  /** Look. */
  read?: boolean;
  write?: boolean;
  grantAll?: boolean;
};

/** A point of a plane. */
export type Point = {
  x: number;
  y: number;
};

/** A figure. */
export type Figure =
  /** Just a point. */
  | { tag: 'dot'; val: Point }
  | { tag: 'polygon'; val: Point[] }
  | { tag: 'painted'; val: [Color, Point[]] }
  | { tag: 'nothing' };

/** Names that Rust keeps for itself. */
export type Keywords = {
  type: string;
  self: boolean;
  async?: Color | undefined;
};

export type Choice =
  | { tag: 'some'; val: Color }
  | { tag: 'none' };

/** Cents. */
export type Cents = bigint;

/** Why it does not give back what it got. */
export type Problem =
  /** It had to say no. */
  | { tag: 'refused' }
  | { tag: 'too-much'; val: Cents }
  | { tag: 'because'; val: Others };

/** Gives back what it gets: a function for each kind of type that Aspen has values for. */
export type Echo = {
  numbers(numbers: Numbers): Numbers;
  others(others: Others): Others;
  colors(color: Color, others: Color[]): Color[];
  rights(rights: Rights): Rights;
  figure(figure: Figure): Figure;
  points(points: Point[]): Point[];
  keywords(type: Keywords, self: Choice): [Keywords, Choice];
  nested(deep: { tag: 'none' } | { tag: 'some'; val: (string | undefined)[] | undefined }): { tag: 'none' } | { tag: 'some'; val: (string | undefined)[] | undefined };
  tuples(one: [number], two: [number, [string, boolean]]): [[number], [number, [string, boolean]]];
  results(items: ({ tag: 'ok'; val: Cents } | { tag: 'err'; val: { tag: 'ok' } | { tag: 'err' } })[], bare: { tag: 'ok' } | { tag: 'err'; val: string }, ok: { tag: 'ok'; val: number } | { tag: 'err' }): [({ tag: 'ok'; val: Cents } | { tag: 'err'; val: { tag: 'ok' } | { tag: 'err' } })[], { tag: 'ok' } | { tag: 'err'; val: string }, { tag: 'ok'; val: number } | { tag: 'err' }];
  optional(text: string | undefined, bytes: Uint8Array | undefined, call: string[]): [string | undefined, Uint8Array | undefined, string[]];
  /** Bytes alone take a way of their own. */
  raw(bytes: Uint8Array): Uint8Array;
  /**
   * Gives the cents back unless there is a problem.
   *
   * @throws {FunctionError} with a value of the type `Problem`
   */
  check(cents: Cents, problem: Problem | undefined): Cents;
  /**
   * An error without a payload.
   *
   * @throws {FunctionError}
   */
  bare(good: boolean): void;
  /** Ends in a fault. */
  panic(): void;
};
