// The functions that the tests call. Most tests send a snippet to `evaluate`, so that one component
// serves them all.
import { Key, context, parts, store, timers } from './aspen-guest/index.ts';
import { migrateRows } from './aspen-guest/tables.ts';
import * as tables from './tables.ts';

export { checkVector } from './vectors.ts';

/** What libraries such as uuid, nanoid and ulid keep when they are imported. */
const captured = {
  random: Math.random,
  now: Date.now,
  Date,
  getRandomValues: crypto.getRandomValues.bind(crypto),
  randomUUID: crypto.randomUUID.bind(crypto),
};

/** What the top level of a module sees. */
const atBuild = { time: Date.now(), random: Math.random(), uuid: '', calls: 0 };
try {
  atBuild.uuid = crypto.randomUUID();
} catch (error) {
  atBuild.uuid = String(error);
}

/** One async function per syntax form. Each rejects amounts above 1. */
async function debit(amount: number): Promise<number> {
  if (amount > 1) throw 'insufficient';
  return amount;
}
class Till {
  readonly fee = 0;
  static async debit(amount: number) {
    return debit(amount);
  }
  async debit(amount: number) {
    return (await debit(amount)) + this.fee;
  }
}
const debits = [
  debit,
  Till.debit,
  (amount: number) => new Till().debit(amount),
  async (amount: number) => ({ amount: await debit(amount) }).amount,
  {
    async of(amount: number) {
      return debit(amount);
    },
  }.of,
];

/** The build adds these globals only to a bundle that mentions them. */
const web = { URL, structuredClone };

function run(code: string): any {
  const sdk = { Key, context, parts, store, timers, migrateRows };
  const scope = { ...sdk, ...web, captured, atBuild, debits, tables };
  return new Function(...Object.keys(scope), 'code', 'return eval(code)')(
    ...Object.values(scope),
    code,
  );
}

export const evaluate = async (code: string) => String(await run(code));

function inner(): never {
  throw new RangeError('too deep', { cause: new Error('the reason') });
}

export function failDeep(): void {
  inner();
}

export function add(name: string, amount: bigint): bigint {
  const total = (store.getU64(name) ?? 0n) + amount;
  store.putU64(name, total);
  return total;
}

export const less = (a: bigint, b: bigint) => a - b;
export const halves = (numbers: number[]) => numbers.map((number) => number / 2);

/** Also stores its argument, which fails unless it consists of plain objects. */
export function sameRow(row: unknown): any {
  store.putAs('k', row);
  return store.getAs('k');
}

const same = (value: any) => value;
export { same as sameU32, same as sameS64, same as sameF64, same as sameText };
export { same as sameAmount, same as sameRest, same as sameExact };
export { run as asU8, run as asBool, run as asF32, run as asList, run as asRow };
export { run as asOutcome, run as asNothing, run as asDecimal };
