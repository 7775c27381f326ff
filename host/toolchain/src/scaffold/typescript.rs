//! The TypeScript project template: a module, its tests, and the SDK in `aspen-guest/`.

use super::template::{Template, sdk_files};

/// The files in the `aspen-guest` directory.
const SDK: &[(&str, &[u8])] = sdk_files!(
    "typescript/aspen-guest",
    [
        "build.mjs",
        "call.ts",
        "columns.ts",
        "context.ts",
        "engine-licenses.txt",
        "engine.wasm",
        "functions.ts",
        "globals.ts",
        "index.ts",
        "json.ts",
        "keys.ts",
        "native.ts",
        "random.ts",
        "record.ts",
        "rows.ts",
        "stack.d.mts",
        "stack.mjs",
        "store.ts",
        "tables.ts",
        "test.mjs",
        "testing.ts",
        "text.ts",
        "timers.ts",
        "tsconfig.json",
        "types.ts",
        "values.ts",
        "wit.mjs",
    ]
);

/// The versions must match [`LOCK`].
const PACKAGE: &str = r#"{
  "name": "NAME",
  "private": true,
  "type": "module",
  "scripts": {
    "build": "aspen build",
    "test": "aspen test"
  },
  "devDependencies": {
    "@types/node": "20.19.43",
    "core-js": "3.52.0",
    "oxlint": "1.99.0",
    "oxlint-tsgolint": "7.1.2000",
    "rolldown": "1.3.2",
    "typescript": "7.0.2"
  }
}
"#;

/// The lock file of the JavaScript example, which has the same dependencies as this template.
const LOCK: &str = include_str!("../../../../examples/bank-js/package-lock.json");

const COMPILER: &str = r#"{
  "compilerOptions": {
    "strict": true,
    "noUncheckedIndexedAccess": true,
    "target": "es2024",
    "module": "esnext",
    "moduleResolution": "bundler",
    "allowImportingTsExtensions": true,
    "noEmit": true,
    "skipLibCheck": true,
    "types": ["node"]
  },
  "include": ["*.ts", "aspen-guest/*.ts"]
}
"#;

const CODE: &str = r#"// Named counters. Run the tests with `aspen test`.
import { mutation, store, t } from './aspen-guest/index.ts';

export const add = mutation({
  description: 'Adds `amount` to the named counter and returns the new value.',
  args: { name: t.string, amount: t.u64 },
  returns: t.u64,
  tag: 'name',
  handler({ name, amount }) {
    const total = (store.getU64(name) ?? 0n) + amount;
    if (total >= 1n << 64n) throw 'overflow';
    store.putU64(name, total);
    return total;
  },
});
"#;

const TESTS: &str = r#"import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Harness } from './aspen-guest/testing.ts';
import type * as app from './app.ts';

test('counter increments', async () => {
  const shard = new Harness<typeof app>();
  assert.equal(await shard.call('add', { name: 'hits', amount: 2n }), 2n);
  assert.equal(await shard.call('add', { name: 'hits', amount: 3n }), 5n);
});

test('overflow changes nothing', async () => {
  const shard = new Harness<typeof app>();
  await shard.call('add', { name: 'hits', amount: 2n });
  await assert.rejects(shard.call('add', { name: 'hits', amount: (1n << 64n) - 1n }), /overflow/);
  assert.equal(await shard.call('add', { name: 'hits', amount: 0n }), 2n);
});
"#;

/// Returns the project files for a new function called `name`.
pub(super) fn template(name: &str) -> Template {
    let own = [
        ("app.ts".into(), CODE.into()),
        ("app.test.ts".into(), TESTS.into()),
        ("package.json".into(), PACKAGE.into()),
        ("package-lock.json".into(), LOCK.replace("\"bank-js\"", "\"NAME\"")),
        ("tsconfig.json".into(), COMPILER.into()),
        (".gitignore".into(), "node_modules\nbuild\n/*.wasm\n".into()),
    ];
    Template {
        own: own.into(),
        sdk_directory: "aspen-guest",
        sdk: SDK,
        component: format!("{name}.wasm"),
    }
}
