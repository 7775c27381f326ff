/**
 * Types for `client.component('echo')`, generated from the WIT world `example:echo/echo`.
 *
 * Do not edit. Regenerate with `aspen function client-gen --lang typescript`.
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
 * A user's permissions. Written as
 *
 * ```
 * // a code block: to rustdoc it is Rust
 * ```
 */
export type Rights = {
  /** Read access. */
  read?: boolean;
  write?: boolean;
  grantAll?: boolean;
};

/** A point in a plane. */
export type Point = {
  x: number;
  y: number;
};

/** A geometric shape. */
export type Figure =
  /** Just a point. */
  | { tag: 'dot'; val: Point }
  | { tag: 'polygon'; val: Point[] }
  | { tag: 'painted'; val: [Color, Point[]] }
  | { tag: 'nothing' };

/** Names that are Rust keywords. */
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

/** The reason for an error. */
export type Problem =
  /** The request was rejected. */
  | { tag: 'refused' }
  | { tag: 'too-much'; val: Cents }
  | { tag: 'because'; val: Others };

/** Echoes its arguments, with one function for each supported WIT type. */
export type Echo = {
  numbers(numbers: Numbers): Numbers;
  others(others: Others): Others;
  colors(color: Color, others: Color[]): Color[];
  rights(rights: Rights): Rights;
  figure(figure: Figure): Figure;
  points(points: Point[]): Point[];
  keywords(type: Keywords, self: Choice): [Keywords, Choice];
  nested(deep?: { tag: 'none' } | { tag: 'some'; val: (string | undefined)[] | undefined }): { tag: 'none' } | { tag: 'some'; val: (string | undefined)[] | undefined };
  tuples(one: [number], two: [number, [string, boolean]]): [[number], [number, [string, boolean]]];
  results(items: ({ tag: 'ok'; val: Cents } | { tag: 'err'; val: { tag: 'ok' } | { tag: 'err' } })[], bare: { tag: 'ok' } | { tag: 'err'; val: string }, ok: { tag: 'ok'; val: number } | { tag: 'err' }): [({ tag: 'ok'; val: Cents } | { tag: 'err'; val: { tag: 'ok' } | { tag: 'err' } })[], { tag: 'ok' } | { tag: 'err'; val: string }, { tag: 'ok'; val: number } | { tag: 'err' }];
  optional(text: string | undefined, bytes: Uint8Array | undefined, call: string[]): [string | undefined, Uint8Array | undefined, string[]];
  /** Plain bytes, which are copied as a whole. */
  raw(bytes: Uint8Array): Uint8Array;
  /**
   * Returns the amount unless a problem is given.
   *
   * @throws {FunctionError} with a value of type `Problem`
   */
  check(cents: Cents, problem?: Problem | undefined): Cents;
  /**
   * An error without a payload.
   *
   * @throws {FunctionError}
   */
  bare(good: boolean): void;
  /** Always faults. */
  panic(): void;
};
