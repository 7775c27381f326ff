/**
 * Types for `client.component('shop')`, generated from the component
 * `sha256:b13425b1255f9f0788aaf9ccf84355336df49c4b080ecfe231e250ee8ce6fdb2`.
 *
 * Do not edit. Regenerate with `aspen function client-gen --lang typescript`.
 */

/** An item's unit price and its stock. */
export type Product = {
  item: string;
  cents: number;
  free: number;
  held: number;
  sold: bigint;
};

/** The units of one item in a cart. */
export type Hold = {
  item: string;
  cart: string;
  units: number;
  /** The expiry time in milliseconds since the Unix epoch. */
  expires: bigint;
};

/** A completed checkout. Each cart numbers its receipts from 1. */
export type Receipt = {
  cart: string;
  number: bigint;
  cents: bigint;
};

export type Shop = {
  /**
   * Lists an item, sets its price and adds units.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  restock(item: string, cents: number, units: number): Product;
  /**
   * Adds one unit to a cart. The cart's units of this item are released after `for_ms`.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  reserve(item: string, cart: string, forMs: number): Hold;
  /**
   * Removes an item from a cart. Returns the number of units that became free.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  release(item: string, cart: string): number;
  /**
   * Sells everything in a cart.
   *
   * @throws {FunctionError} with a value of type `string`
   */
  checkout(cart: string): Receipt;
  /** Returns every item. All subscribers share one evaluation. */
  products(): Product[];
  /** Returns the contents of a cart. */
  holds(cart: string): Hold[];
};

export type HoldRow = {
  item: string;
  cart: string;
  units: number;
  expires: bigint;
};

export type HoldTable = import('aspen').Table<
  HoldRow,
  [item: string, cart: string],
  {},
  {}
>;

/** Returns a handle that reads and watches the table `hold`. */
export function holdTable(client: import('aspen').Client): HoldTable {
  const schema =
    '{"name":"hold","version":1,"fields":[{"name":"item","type":"string"},' +
    '{"name":"cart","type":"string"},{"name":"units","type":"u32"},{"name":"expires",' +
    '"type":"u64"}],"key":["item","cart"],"indexes":[]}';
  return client.table('hold', { schema });
}

export type ListingRow = {
  catalog: string;
  item: string;
};

export type ListingTable = import('aspen').Table<
  ListingRow,
  [catalog: string, item: string],
  {},
  {}
>;

/** Returns a handle that reads and watches the table `listing`. */
export function listingTable(client: import('aspen').Client): ListingTable {
  const schema =
    '{"name":"listing","version":1,"fields":[{"name":"catalog","type":"string"},' +
    '{"name":"item","type":"string"}],"key":["catalog","item"],"indexes":[]}';
  return client.table('listing', { schema });
}

export type ProductRow = {
  item: string;
  cents: number;
  free: number;
  held: number;
  sold: bigint;
};

export type ProductTable = import('aspen').Table<
  ProductRow,
  [item: string],
  {},
  {}
>;

/** Returns a handle that reads and watches the table `product`. */
export function productTable(client: import('aspen').Client): ProductTable {
  const schema =
    '{"name":"product","version":1,"fields":[{"name":"item","type":"string"},' +
    '{"name":"cents","type":"u32"},{"name":"free","type":"u32"},{"name":"held",' +
    '"type":"u32"},{"name":"sold","type":"u64"}],"key":["item"],"indexes":[]}';
  return client.table('product', { schema });
}

export type ReceiptRow = {
  cart: string;
  number: bigint;
  cents: bigint;
};

export type ReceiptTable = import('aspen').Table<
  ReceiptRow,
  [cart: string, number: bigint],
  {},
  {}
>;

/** Returns a handle that reads and watches the table `receipt`. */
export function receiptTable(client: import('aspen').Client): ReceiptTable {
  const schema =
    '{"name":"receipt","version":1,"fields":[{"name":"cart","type":"string"},' +
    '{"name":"number","type":"u64"},{"name":"cents","type":"u64"}],"key":["cart",' +
    '"number"],"indexes":[]}';
  return client.table('receipt', { schema });
}
