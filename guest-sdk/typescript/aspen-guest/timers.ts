// Timers, which call an export of the same alias later.
//
// A change to a timer commits with the call's writes, and a timer fires exactly once and never
// early. A name is at most 512 bytes. Its `{tag}` determines the shard on which the export runs,
// and follows the same rules as the tag of a key.
import { type Bytes, toBytes } from './keys.ts';
import { native } from './native.ts';
import { encodeRecord } from './record.ts';
import { isPlain, milliseconds, refuse } from './values.ts';

/**
 * Creates or replaces a timer that calls the export `target` at `atMs`, in Unix milliseconds. With
 * `everyMs` (at least 1,000), the timer repeats. The current call faults if the export does not
 * exist, or would not accept `args`, which are in the order of its parameters. Options at the end
 * may be omitted.
 */
export function set(
  name: Bytes,
  atMs: number,
  target: string,
  args: readonly unknown[] = [],
  options: { everyMs?: number } = {},
): void {
  if (typeof target !== 'string') refuse(target, 'expected the name of an export', 'target');
  if (!isPlain(options as unknown)) refuse(options, 'expected an object', 'options');
  const { everyMs, ...unknown } = options;
  for (const option in unknown) throw new TypeError(`unknown option ${option}`);
  const every = everyMs === undefined ? undefined : milliseconds(everyMs, 'everyMs');
  const record = encodeRecord(plain(args));
  native.setTimer(toBytes(name, 'name'), milliseconds(atMs, 'atMs'), every, target, record);
}

/** Deletes a timer if it exists. */
export function cancel(name: Bytes): void {
  native.cancelTimer(toBytes(name, 'name'));
}

/** Converts a WIT value to the types of the record format. A variant's `tag` comes first. */
function plain(value: unknown): unknown {
  if (typeof value !== 'object' || value instanceof Uint8Array) return value ?? null;
  if (Array.isArray(value) || ArrayBuffer.isView(value))
    return Array.from(value as ArrayLike<unknown>, plain);
  if (!isPlain(value)) return value;
  // The object may be a map, whose keys include `__proto__` and those with an undefined value.
  const fields: Record<string, unknown> = Object.create(null);
  fields.tag = undefined;
  for (const name in value) fields[name] = plain(value[name]);
  return fields;
}
