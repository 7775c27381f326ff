/**
 * Types for `client.component('inventory')`. Written by `aspen client-gen --lang typescript`: make them again instead of changing them.
 *
 * Made from the WIT world `example:inventory/inventory`.
 */

/** Units of an item. Reservations whose time is over count as free, up to 300 of them at a time. */
export type Levels = {
  free: bigint;
  reserved: bigint;
  sold: bigint;
};

/** Stock that is reserved for a while, then sold or given back. */
export type Inventory = {
  /**
   * Adds units to an item. Returns its new levels.
   *
   * @throws {FunctionError} with a value of the type `string`
   */
  restock(item: string, units: bigint): Levels;
  /**
   * Reserves units for an order, for `for-ms`. Returns the end of the reservation (ms since 1970). A
   * repeat for the same order returns the first answer.
   *
   * @throws {FunctionError} with a value of the type `string`
   */
  reserve(item: string, order: string, units: bigint, forMs: bigint): bigint;
  /**
   * Sells the units that are reserved for an order. A repeat changes nothing.
   *
   * @throws {FunctionError} with a value of the type `string`
   */
  confirm(item: string, order: string): Levels;
  /**
   * Gives back the units that are reserved for an order. Returns true if a reservation existed.
   *
   * @throws {FunctionError} with a value of the type `string`
   */
  release(item: string, order: string): boolean;
  /**
   * Returns the levels of an item. Only reads.
   *
   * @throws {FunctionError} with a value of the type `string`
   */
  show(item: string): Levels;
  /**
   * Gives back up to 300 reservations whose time is over. Returns their number. Each `reserve` does the
   * same: this function is for an item where more reservations lapse at a time.
   *
   * @throws {FunctionError} with a value of the type `string`
   */
  giveBack(item: string): number;
};
