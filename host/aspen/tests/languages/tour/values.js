export const sameU32 = (n) => n;
export const sameInResult = (n) => n;
export const showS64 = (n) => `${n}`;
export const showFirst = (numbers) => `${numbers[0]}`;
export const showMended = (n) => `${BigInt.asIntN(64, n)}`;
export const minusFive = () => -5n;
export const threeHundred = () => 300;
export const halfAPair = () => '\ud800';
export const chance = () =>
  `${Math.random()} ${crypto.randomUUID()} ${crypto.getRandomValues(new Uint8Array(8))}`;
export const timeNow = () => `${Date.now()}`;
export const prints = () => {
  console.log('hello');
  return 'printed';
};
export const importsLate = () => 'all is bundled';
