/** @param {unknown} value */
export function dumpResult(value: unknown): string;
/** @param {string} stored */
export function loadResult(stored: string): any;
