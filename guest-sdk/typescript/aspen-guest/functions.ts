// Declares the functions that a component exports. `aspen build` derives the WIT from them.
//
// The types of the handler's argument and of its result are inferred from the declaration. A
// function returns `result<T, E>` in WIT: throwing a value that is not an `Error` returns it as the
// `E`, and discards the call's writes. Out of scope: running a function (`call.ts`).
import { Column, type Shape } from './rows.ts';
import { type Signature, kebabCase, memberOf, typeOf } from './types.ts';

/** Declares a function that may write. Export it from `app.ts`. */
export function mutation<Args extends Params = {}, Returns extends Column = Column<void>>(
  definition: Definition<Args, Returns>,
): Declared<Shape<Args>, Returns['value']> {
  return new Declared(definition, false);
}

/** Declares a function that only reads, which any replica can run. Export it from `app.ts`. */
export function query<Args extends Params = {}, Returns extends Column = Column<void>>(
  definition: Definition<Args, Returns>,
): Declared<Shape<Args>, Returns['value']> {
  return new Declared(definition, true);
}

/** The signature, the routing and the code of a function. */
export interface Definition<Args extends Params, Returns extends Column> {
  /** The comment that generated clients and `aspen function show` have. */
  description?: string;
  /** The type of each parameter, from `t`. Clients pass them in this order. */
  args?: Args;
  /** The type of the result, if there is one. */
  returns?: Returns;
  /** The type of the values that the function throws as its error. The default is `t.string`. */
  error?: Column;
  /** The call's tag: a parameter, a field of one such as `'order.shop'`, or `'"literal"'`. */
  tag?: NoInfer<(keyof Args & string) | `${keyof Args & string}.${string}` | `"${string}"`>;
  /** Allow keys and rows with any tag. */
  crossShard?: boolean;
  /** The code. An omitted option is not a property of `args`. */
  handler: NoInfer<(args: Shape<Args>) => Returns['value'] | Promise<Returns['value']>>;
}

/** A declared function. */
export class Declared<Args, Result> {
  /** The code, which other functions can call as part of their own transaction. */
  readonly handler: (args: Args) => Result | Promise<Result>;
  readonly #definition: Definition<Params, Column>;
  readonly #isReadOnly: boolean;

  constructor(definition: Definition<any, any>, isReadOnly: boolean) {
    const { description, args, returns, error, tag, crossShard, handler, ...unknown } = definition;
    for (const option in unknown) throw new TypeError(`unknown option ${option}`);
    if (typeof handler !== 'function') throw new TypeError('a function needs a handler');
    this.handler = handler as (args: Args) => Result;
    this.#definition = definition;
    this.#isReadOnly = isReadOnly;
  }

  /** @internal Returns the signature of the function if it is exported as `key`. */
  signature(key: string): Signature {
    const { description, args = {}, returns, error, tag, crossShard } = this.#definition;
    const params = Object.entries(args).map(([name, column]) => {
      if (column instanceof Column) return memberOf(name, column.type);
      const remedy = `for a default, use t.option, and { ${name} = ... } in the handler`;
      throw new TypeError(`parameter ${name} of ${key} must be a type from t; ${remedy}`);
    });
    const cases = [
      memberOf('ok', returns?.type ?? null),
      memberOf('err', error?.type ?? typeOf('string')),
    ];

    const comment = description?.split('\n') ?? [];
    if (tag) comment.push(`@tag ${tag.startsWith('"') ? tag : kebabCase(tag)}`);
    if (this.#isReadOnly) comment.push('@read-only');
    if (crossShard) comment.push('@cross-shard');
    return {
      key,
      name: kebabCase(key),
      params: { kind: 'record', members: params },
      result: { kind: 'result', members: cases },
      comment,
    };
  }
}

type Params = Record<string, Column>;
