// Evaluates the project in the engine, and prints the path of the engine's memory afterwards.
// `aspen build` runs this, and makes the component from that snapshot.
//
// Installs the packages of package.json if they differ from node_modules, checks the types and that
// promises are awaited, and bundles app.ts with the wrappers of call.ts. Also writes to build/:
//
//   functions.json   the signatures, in the order of the engine's wrappers
//   tables.jsonl     the schemas
//   derived.wit      the WIT, unless the project has its own
import { execFileSync, spawn } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import { basename, posix, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

import { framesOf } from './stack.mjs';
import { declarations, deriveWit, fromWit, witName } from './wit.mjs';

/** The web APIs that QuickJS lacks. A bundle includes one only if it mentions its name. */
const POLYFILLS = [
  [/\bURL(SearchParams)?\b/, 'core-js/stable/url'],
  // The entry in `stable` would also replace Map and Set with slower wrappers.
  [/\bstructuredClone\b/, 'core-js/modules/web.structured-clone.js'],
];

/** A failure whose message has already been printed. */
class Reported extends Error {}

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
try {
  console.log(await build());
} catch (error) {
  if (!(error instanceof Reported) && !error.status) console.error(error.message);
  process.exit(1);
}

async function build() {
  if (!process.env.ASPEN_FUNCTIONS) throw new Error('run this script with `aspen build`');
  const hasWit = existsSync('wit');
  const written = hasWit ? JSON.parse(process.env.ASPEN_FUNCTIONS).map(fromWit) : undefined;
  if (!isInstalled()) {
    console.error('installing dependencies from package.json');
    const options = ['--include=dev', '--no-audit', '--no-fund', '--loglevel', 'error'];
    execFileSync('npm', ['install', ...options], { stdio: ['ignore', 2, 2] });
  }
  mkdirSync('build', { recursive: true });
  writeFileSync('build/signatures.ts', written ? declarations(written) : '');

  // A type error explains a failure better than the bundler does.
  const [checked, bundled] = await Promise.allSettled([checkTypes(), bundle(written)]);
  for (const { status, reason } of [checked, bundled]) if (status === 'rejected') throw reason;
  const { code, sources } = bundled.value;
  await checkPromises(sources.files);
  const { memory, description } = evaluate(code, sources);

  const { functions, hasMigration, tables } = description;
  const world = worldName(hasWit);
  writeFileSync('build/functions.json', JSON.stringify({ functions, hasMigration }));
  writeFileSync('build/tables.jsonl', tables.map((table) => `${JSON.stringify(table)}\n`).join(''));
  rmSync('build/derived.wit', { force: true });
  if (!hasWit) writeFileSync('build/derived.wit', deriveWit(world, functions));
  writeFileSync(`build/${world}.snapshot`, memory);
  return resolve(`build/${world}.snapshot`);
}

function worldName(hasWit) {
  const file = hasWit && readdirSync('wit').find((name) => name.endsWith('.wit'));
  if (file) return basename(file, '.wit');
  const name = witName(basename(readJson('package.json').name ?? resolve('.')));
  return /^[a-z]/.test(name) ? name : `app-${name}`;
}

function readJson(path) {
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : {};
}

/** Returns true if package.json, package-lock.json and node_modules agree. */
function isInstalled() {
  const wanted = ({ dependencies, devDependencies } = {}) =>
    Object.entries({ ...dependencies, ...devDependencies })
      .sort()
      .join();
  const { '': locked, ...packages } = readJson('package-lock.json').packages ?? {};
  // npm writes this file last, so an interrupted install starts again.
  const installed = readJson('node_modules/.package-lock.json').packages ?? {};
  const isThere = ([path, { version, optional }]) =>
    installed[path] ? installed[path].version === version : optional;
  return (
    wanted(readJson('package.json')) === wanted(locked) && Object.entries(packages).every(isThere)
  );
}

/** Runs a program, whose output goes to standard error. */
function run(program, args) {
  return new Promise((succeed, fail) => {
    const child = spawn(program, args, { stdio: ['ignore', 2, 2] });
    child.on('error', fail);
    child.on('exit', (code) => (code === 0 ? succeed() : fail(new Reported())));
  });
}

function checkTypes() {
  return run('node_modules/.bin/tsc', ['--project', 'aspen-guest']);
}

/** Rejects promises that are never awaited or are used as a condition (always truthy). */
async function checkPromises(sources) {
  const isOwn = (path) => !/^(aspen-guest|build)\/|(^|\/)node_modules\//.test(path);
  const own = sources.filter((path) => isOwn(path) && existsSync(path));
  // The check takes as long as the rest of the build, and most functions have no promises.
  const hasPromises = (path) => /\b(async|await|Promise|then)\b/.test(readFileSync(path, 'utf8'));
  const hasPackages = sources.some((path) => /^node_modules\/(?!core-js\/)/.test(path));
  if (!hasPackages && !own.some(hasPromises)) return;

  const rules = { 'no-floating-promises': 'error', 'no-misused-promises': 'error' };
  const config = { plugins: ['typescript'], categories: { correctness: 'off' }, rules };
  writeFileSync('build/oxlint.json', JSON.stringify(config));
  const options = ['--type-aware', '--no-ignore', '--format=unix', '--config=build/oxlint.json'];
  await run('node_modules/.bin/oxlint', [...options, ...own.map((path) => resolve(path))]);
}

/** Writes build/bundle.js. Returns its code, and the source of each of its lines. */
async function bundle(written) {
  let { code, map } = await bundleWith([], written);
  const polyfills = POLYFILLS.filter(([name]) => name.test(code)).map(([, module]) => module);
  if (polyfills.length > 0) ({ code, map } = await bundleWith(polyfills, written));
  const sources = sourceLines(code, map);
  code += `\nconst ASPEN_SOURCE_LINES = ${JSON.stringify(sources)};\n`;
  writeFileSync('build/bundle.js', code);
  return { code, sources };
}

async function bundleWith(polyfills, written) {
  const { build } = await import('rolldown');
  // The first import replaces the globals before any other module is evaluated.
  const entry = [
    "import '../aspen-guest/globals.ts';",
    ...polyfills.map((module) => `import '${module}';`),
    "import { exportAll } from '../aspen-guest/call.ts';",
    "import * as app from '../app.ts';",
    `export default exportAll(app, ${JSON.stringify(written)});`,
  ];
  writeFileSync('build/exports.js', `${entry.join('\n')}\n`);
  const { output } = await build({
    input: 'build/exports.js',
    platform: 'browser',
    transform: { target: 'es2024' },
    onLog(level, log, print) {
      if (log.code !== 'EVAL') print(log.code === 'UNRESOLVED_IMPORT' ? 'error' : level, log);
    },
    write: false,
    // The engine keeps the text of each function, so comments would be part of the component.
    output: { file: 'build/bundle.js', codeSplitting: false, sourcemap: 'hidden', comments: false },
  });
  return output[0];
}

/** Returns the table with which stack.mjs maps a line of the bundle to its source. */
function sourceLines(code, map) {
  const sourceMap = new SourceMap(JSON.parse(map.toString()));
  const numbers = new Map(map.sources.map((source, number) => [source, number]));
  const digits = (number, width) => number.toString(36).padStart(width, '0');
  const lines = code.split('\n').map((line, index) => {
    const entry = sourceMap.findEntry(index, line.length - line.trimStart().length);
    const file = entry.generatedLine === index ? numbers.get(entry.originalSource) : undefined;
    return file === undefined ? 'zzz0000' : digits(file, 3) + digits(entry.originalLine + 1, 4);
  });
  const local = (source) => posix.join('build', source).replace(/^.*\/(?=node_modules\/)/, '');
  return { files: map.sources.map(local), lines: lines.join('') };
}

/** Runs the top level of the bundle. Returns the engine's memory, and what the bundle exports. */
function evaluate(code, sources) {
  const module = new WebAssembly.Module(readFileSync('aspen-guest/engine.wasm'));
  // The engine calls no import before the snapshot.
  const imports = {};
  for (const { module: from, name } of WebAssembly.Module.imports(module))
    (imports[from] ??= {})[name] = () => {};
  const engine = new WebAssembly.Instance(module, imports).exports;

  const text = Buffer.from(code);
  const start = engine.cabi_realloc(0, 0, 1, text.length);
  text.copy(Buffer.from(engine.memory.buffer), start);
  const at = engine.aspen_initialize(start, text.length);
  const memory = Buffer.from(engine.memory.buffer);
  const description = JSON.parse(memory.toString('utf8', at, memory.indexOf(0, at)));
  if (description.error !== undefined) {
    const frames = framesOf(description.stack, sources);
    const lines = frames.map(({ name, place }) => `\n    at ${name} (${place})`);
    throw new Error(`the top level of the module failed: ${description.error}${lines.join('')}`);
  }
  return { memory, description };
}
