import { greatestTotal, lines, move } from './tables.ts';

export const transfer = move;
export const page = (shop: string, limit: number) => lines.scan(shop).page(limit).rows;
export const tally = greatestTotal;
