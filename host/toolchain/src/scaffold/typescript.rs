//! The TypeScript project template: a module, its tests, and the SDK in `aspen-guest/`.

use super::template::{Template, WIT};

/// The files in the `aspen-guest` directory.
const SDK: &[(&str, &str)] = &[
    ("build.mjs", include_str!("../../../../guest-sdk/typescript/aspen-guest/build.mjs")),
    ("call.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/call.ts")),
    ("columns.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/columns.ts")),
    ("context.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/context.ts")),
    ("entry.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/entry.ts")),
    ("globals.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/globals.ts")),
    ("host.d.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/host.d.ts")),
    ("index.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/index.ts")),
    ("json.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/json.ts")),
    ("keys.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/keys.ts")),
    ("promises.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/promises.ts")),
    ("record.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/record.ts")),
    ("rows.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/rows.ts")),
    ("store.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/store.ts")),
    ("tables.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/tables.ts")),
    ("test.mjs", include_str!("../../../../guest-sdk/typescript/aspen-guest/test.mjs")),
    ("testing.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/testing.ts")),
    ("timers.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/timers.ts")),
    ("tsconfig.json", include_str!("../../../../guest-sdk/typescript/aspen-guest/tsconfig.json")),
    ("values.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/values.ts")),
    ("wit.ts", include_str!("../../../../guest-sdk/typescript/aspen-guest/wit.ts")),
    (
        "without-host.mjs",
        include_str!("../../../../guest-sdk/typescript/aspen-guest/without-host.mjs"),
    ),
];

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
    "@bytecodealliance/componentize-js": "0.23.0",
    "@bytecodealliance/preview2-shim": "0.25.0",
    "@types/node": "20.19.43",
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
import { store } from './aspen-guest/index.ts';

export function add(name: string, amount: bigint): bigint {
  const total = (store.getU64(name) ?? 0n) + amount;
  if (total >= 1n << 64n) throw 'overflow';
  store.putU64(name, total);
  return total;
}
"#;

const TESTS: &str = r#"import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Harness } from './aspen-guest/testing.ts';
import type * as app from './app.ts';

test('counter increments', async () => {
  const shard = new Harness<typeof app>();
  assert.equal(await shard.call('add', 'hits', 2n), 2n);
  assert.equal(await shard.call('add', 'hits', 3n), 5n);
});

test('overflow changes nothing', async () => {
  const shard = new Harness<typeof app>();
  await shard.call('add', 'hits', 2n);
  await assert.rejects(shard.call('add', 'hits', (1n << 64n) - 1n), /overflow/);
  assert.equal(await shard.call('add', 'hits', 0n), 2n);
});
"#;

/// Returns the project files for a new function called `name`.
pub(super) fn template(name: &str) -> Template {
    let own = [
        ("app.ts".into(), CODE.into()),
        ("app.test.ts".into(), TESTS.into()),
        (format!("wit/{name}.wit"), WIT.into()),
        (
            "wit/deps/aspen-function/aspen.wit".into(),
            include_str!("../../../../wit/aspen.wit").into(),
        ),
        ("package.json".into(), PACKAGE.into()),
        ("package-lock.json".into(), LOCK.replace("\"bank-js\"", "\"NAME\"")),
        ("tsconfig.json".into(), COMPILER.into()),
        (".gitignore".into(), "node_modules\nbuild\n*.wasm\n".into()),
    ];
    Template {
        own: own.into(),
        sdk_directory: "aspen-guest",
        sdk: SDK,
        component: format!("{name}.wasm"),
    }
}
