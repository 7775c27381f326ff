// Builds the component and prints its path. `aspen build` runs this.
//
// Installs the packages of package.json if they differ from node_modules, checks the types, bundles
// app.ts with the wrapper of call.ts, checks that promises are awaited, and snapshots the bundle in
// the JavaScript engine. The last step is slow, and is skipped if its inputs are unchanged. The
// component imports nothing of WASI.
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import { join, posix, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

/**
 * Repairs of the bindings that componentize-js 0.23 generates. Without them a u32 result from 2^31
 * becomes another number, a negative s64 result traps, and a string loses a leading U+FEFF.
 */
const REPAIRS = [
  ['return val >>> 0;', 'return val | 0;'],
  ['return toInt64(', 'return BigInt.asUintN(64, '],
  ['new TextDecoder()', "new TextDecoder('utf-8', { ignoreBOM: true })"],
];

/** A custom section. It turns off the upload warnings about faults that the SDK repairs. */
const MARKER = Buffer.from('\x00\x0c\x0baspen-guest', 'latin1');

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
try {
  const world = readdirSync('wit')
    .find((name) => name.endsWith('.wit'))
    .slice(0, -4);
  if (!isInstalled()) {
    console.error('installing the packages of package.json in node_modules');
    run('npm', ['install', '--include=dev', '--no-audit', '--no-fund', '--loglevel', 'error']);
  }
  run('node_modules/.bin/tsc', ['--project', 'aspen-guest']);
  mkdirSync('build', { recursive: true });
  checkPromises(await bundle());
  console.log(await snapshot(world));
} catch (error) {
  // A program that exited with an error has printed its reason.
  if (!error.status) console.error(error.message);
  process.exit(1);
}

function run(program, args) {
  execFileSync(program, args, { stdio: ['ignore', 2, 2] });
}

/** Returns true if package.json, package-lock.json and node_modules agree. */
function isInstalled() {
  const read = (path) => (existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : {});
  const wanted = ({ dependencies, devDependencies } = {}) =>
    Object.entries({ ...dependencies, ...devDependencies })
      .sort()
      .join();
  const { '': locked, ...packages } = read('package-lock.json').packages ?? {};
  // npm writes this file last, so an interrupted install starts again.
  const installed = read('node_modules/.package-lock.json').packages ?? {};
  const isThere = ([path, { version, optional }]) =>
    installed[path] ? installed[path].version === version : optional;
  return wanted(read('package.json')) === wanted(locked) && Object.entries(packages).every(isThere);
}

/** Returns true for a source of the project, given relative to its directory. */
function isOwn(path) {
  return !/^(aspen-guest|build)\/|(^|\/)node_modules\//.test(path);
}

/**
 * Passes the promise of each async function to `aspenTrack` of promises.ts, and keeps the lines:
 * `async function f() {...}` becomes `function f() {return aspenTrack((async () => {...})())}`.
 */
function trackPromises(code, id) {
  const lang = /\.[cm]?([jt]sx?)$/.exec(id)?.[1];
  if (!lang || !isOwn(relative('.', id)) || !/\basync\b/.test(code)) return null;
  const edits = [];
  const visit = (node, parent) => {
    if (node?.async && node.body && !node.generator) {
      const isMethod = parent.type === 'MethodDefinition' || (parent.method && parent.value === node);
      const from = (isMethod ? parent : node).start;
      const isBlock = node.body.type === 'BlockStatement';
      edits.push([from + code.slice(from).search(/\basync\b/), 5, '']);
      edits.push([node.body.start, 0, `${isBlock ? '{return ' : ''}aspenTrack((async()=>${isBlock ? '' : '('}`]);
      visit(node.params, node);
      visit(node.body, node);
      edits.push([node.body.end, 0, isBlock ? ')())}' : '))())']);
    } else if (typeof node === 'object' && node !== null) {
      for (const child of Object.values(node)) visit(child, node.type ? node : parent);
    }
  };
  visit(this.parse(code, { lang }), {});
  let [result, at] = ['', 0];
  for (const [start, length, text] of edits.sort(([one], [other]) => one - other)) {
    result += code.slice(at, start) + text;
    at = start + length;
  }
  return { code: result + code.slice(at), map: null };
}

/** Refuses a promise that is dropped, or used as a condition: it is always true. */
function checkPromises(sources) {
  const own = sources.filter((path) => isOwn(path) && existsSync(path));
  const rules = { 'no-floating-promises': 'error', 'no-misused-promises': 'error' };
  const config = { plugins: ['typescript'], categories: { correctness: 'off' }, rules };
  writeFileSync('build/oxlint.json', JSON.stringify(config));
  const options = ['--type-aware', '--no-ignore', '--format=unix', '--config=build/oxlint.json'];
  run('node_modules/.bin/oxlint', [...options, ...own.map((path) => resolve(path))]);
}

/**
 * Writes build/bundle.js, whose exports are the wrapped functions of app.ts. Returns the paths of
 * its sources.
 */
async function bundle() {
  const { build } = await import('rolldown');
  if (!process.env.ASPEN_FUNCTIONS) throw new Error('run this script with `aspen build`');
  const signatures = JSON.parse(process.env.ASPEN_FUNCTIONS);
  const exports = signatures.map((signature, index) => {
    const name = signature.name.toLowerCase().replace(/-(.)/g, (_, letter) => letter.toUpperCase());
    return `import { ${name} as own${index} } from '../app.ts';
const wrapped${index} = wrap(own${index}, ${JSON.stringify(signature)});
export { wrapped${index} as ${name} };
`;
  });
  // The first import replaces the globals before any module of the function is evaluated.
  writeFileSync(
    'build/exports.js',
    `import { wrap } from '../aspen-guest/call.ts';\n${exports.join('')}`,
  );
  const {
    output: [{ code, map }],
  } = await build({
    input: 'build/exports.js',
    external: /^aspen:/,
    platform: 'browser',
    plugins: [{ name: 'track-promises', transform: trackPromises }],
    onLog(level, log, print) {
      print(log.code === 'UNRESOLVED_IMPORT' ? 'error' : level, log);
    },
    write: false,
    output: { file: 'build/bundle.js', codeSplitting: false, sourcemap: 'hidden' },
  });
  const table = sourceLines(code, map);
  const text = `${code}\nconst ASPEN_SOURCE_LINES = ${JSON.stringify(table)};\n`;
  writeFileSync('build/bundle.js', text);
  return table.files;
}

/** Returns the table with which call.ts maps a line of the bundle to its source. */
function sourceLines(code, map) {
  const sourceMap = new SourceMap(JSON.parse(map.toString()));
  const digits = (number, width) => number.toString(36).padStart(width, '0');
  const lines = code.split('\n').map((line, index) => {
    const entry = sourceMap.findEntry(index, line.length - line.trimStart().length);
    const file = entry.generatedLine === index ? map.sources.indexOf(entry.originalSource) : -1;
    return file < 0 ? 'zzz0000' : digits(file, 3) + digits(entry.originalLine + 1, 4);
  });
  const local = (source) => posix.join('build', source).replace(/^.*\/(?=node_modules\/)/, '');
  return { files: map.sources.map(local), lines: lines.join('') };
}

/** Evaluates the bundle in the engine, and returns the path of the resulting component. */
async function snapshot(world) {
  const output = join(process.cwd(), `build/${world}.component.wasm`);
  const wit = readdirSync('wit', { recursive: true })
    .filter((name) => name.endsWith('.wit'))
    .sort();
  const inputs = ['build/bundle.js', 'aspen-guest/build.mjs', 'package-lock.json'];
  const hash = createHash('sha256');
  for (const path of [...inputs, ...wit.map((name) => join('wit', name))])
    hash.update(readFileSync(path));
  const [stamp, digest] = [`${output}.inputs`, hash.digest('hex')];
  if (existsSync(output) && existsSync(stamp) && readFileSync(stamp, 'utf8') === digest)
    return output;
  writeFileSync(stamp, '');

  console.error(`building ${world} with the JavaScript engine; this takes a while`);
  const { componentize, version } = await import('@bytecodealliance/componentize-js');
  if (!version.startsWith('0.23.'))
    throw new Error(`the SDK needs componentize-js 0.23, not ${version}`);
  // componentize-js has no option to change its bindings, so the repairs wrap their generator.
  const main = import.meta.resolve('@bytecodealliance/componentize-js');
  const { splicer } = await import(new URL('../lib/spidermonkey-embedding-splicer.js', main));
  const { spliceBindings } = splicer;
  splicer.spliceBindings = (...args) => {
    const spliced = spliceBindings(...args);
    const repair = (code, [wrong, right]) => code.replaceAll(wrong, right);
    return { ...spliced, jsBindings: REPAIRS.reduce(repair, spliced.jsBindings) };
  };
  const { component } = await componentize({
    sourcePath: join(process.cwd(), 'build/bundle.js'),
    witPath: join(process.cwd(), 'wit'),
    worldName: world,
    disableFeatures: ['clocks', 'fetch-event', 'http', 'random', 'stdio'],
  });
  writeFileSync(output, Buffer.concat([component, MARKER]));
  writeFileSync(stamp, digest);
  return output;
}
