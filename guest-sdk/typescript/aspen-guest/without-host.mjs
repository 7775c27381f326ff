// A bundler plugin that lets Node.js evaluate modules which import the host's functions.

const HOST_FUNCTIONS = [
  ...'get getValue getMany exists scan put delete expire execute set cancel'.split(' '),
  ...'revision timeMs seed caller principal roles log'.split(' '),
];

/** Returns a plugin that replaces each host function with one that throws, giving `reason`. */
export function withoutHost(reason) {
  const code = `
    function fail() {
      throw new Error('tables, store and context ${reason}');
    }
    export { ${HOST_FUNCTIONS.map((name) => `fail as ${name}`)} };`;
  return {
    name: 'without host',
    resolveId: (source) => (source.startsWith('aspen:') ? '\0host' : undefined),
    load: (id) => (id === '\0host' ? code : undefined),
  };
}
