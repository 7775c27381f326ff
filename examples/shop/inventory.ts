/**
 * Types for `client.component('inventory')`, generated from the WIT world `example:inventory/inventory`.
 *
 * Do not edit. Regenerate with `aspen function client-gen --lang typescript`.
 */

/** An item's stock levels. Up to 300 expired reservations are counted as free. */
export type Levels = {
  free: bigint;
  reserved: bigint;
  sold: bigint;
};

/** Inventory with expiring reservations. */
export type Inventory = {
  /**
   * Adds units to an item. Returns its new levels.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  restock(item: string, units: bigint): Levels;
  /**
   * Reserves units for `for-ms` milliseconds and returns the expiry time in Unix milliseconds.
   * Idempotent: repeating an order returns the original result.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  reserve(item: string, order: string, units: bigint, forMs: bigint): bigint;
  /**
   * Sells the units reserved for an order. Idempotent.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  confirm(item: string, order: string): Levels;
  /**
   * Releases an order's reservation. Returns true if it existed.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  release(item: string, order: string): boolean;
  /**
   * Returns the levels of an item. Read-only.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  show(item: string): Levels;
  /**
   * Releases up to 300 expired reservations and returns the count. `reserve` also does this, so
   * it is needed only when many reservations expire together.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  giveBack(item: string): number;
};
