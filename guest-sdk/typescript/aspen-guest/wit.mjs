// Translates between WIT and the types of types.ts, at build time.
//
// A project either declares its functions in TypeScript, from which `deriveWit` writes the WIT, or
// has hand-written WIT, from which `declarations` writes the types that its code must have.

/** The words that need a `%` in front of them. Source: the WIT specification, "Keywords". */
const KEYWORDS = `as async bool borrow char constructor enum error-context export f32 f64 flags from
  func future import include interface list map option own package record resource result s16 s32
  s64 s8 static stream string tuple type u16 u32 u64 u8 use variant with world`.split(/\s+/);

/** The records of `aspen:function/types`, which the host recognizes by their field. */
const EXACT_TYPES = {
  decimal: 'decimal-text: string',
  date: 'date-text: string',
  timestamp: 'unix-micros: s64',
  uuid: 'uuid-text: string',
};

const KEBAB_CASE = /^[a-z][a-z0-9]*(-[a-z0-9]+)*$/;
const ESCAPE = 'utf8-x';

const BIGINTS = ['u64', 's64', 'timestamp'];
const STRINGS = ['char', 'string', 'decimal', 'date', 'uuid'];

/** Returns the WIT of a world that exports the declared functions. */
export function deriveWit(world, functions) {
  const definitions = new Definitions(functions.map(({ name }) => name));
  const exports = functions.map(({ key, name, params, result, comment }) => {
    const list = params.members.map((param) => definitions.field(param, name, key));
    const returned = definitions.reference(result, name, key);
    const digits = params.members.flatMap((param) => digitsDirectives(param.name, param.type));
    const lines = [...comment, ...digits].map((line) => `    /// ${line}\n`).join('');
    return `${lines}    export ${identifier(name, key)}: func(${list.join(', ')}) -> ${returned};\n`;
  });
  const name = identifier(world, 'the package');
  const body = [...definitions.texts.values(), ...exports].join('\n');
  return `package component:${name};\n\nworld ${name} {\n${body}}\n`;
}

/** Declares the digits of the decimals in a parameter, so that the host checks its arguments. */
function digitsDirectives(path, { kind, members, digits }) {
  if (digits) return [`@digits ${path} ${digits.join(' ')}`];
  return members.flatMap(({ name, type }, position) => {
    if (!type) return [];
    if (['list', 'map', 'option'].includes(kind)) return digitsDirectives(path, type);
    return digitsDirectives(`${path}.${kind === 'tuple' ? position : caseLabel(name)}`, type);
  });
}

/** The named types of a world. A type without a name of its own is named after its first use. */
class Definitions {
  /** The definitions, by name. */
  texts = new Map();
  /** The names, by the content of their definitions. */
  #names = new Map();
  #reserved;

  constructor(functions) {
    this.#reserved = [...functions, ...Object.keys(EXACT_TYPES)];
  }

  /** Returns `name: type`. `place` is the path in JavaScript, for error messages. */
  field({ key, name, type }, owner, place) {
    const path = `${place}.${key}`;
    return `${identifier(name, path)}: ${this.reference(type, `${owner}-${name}`, path)}`;
  }

  /** Returns the WIT of a type. `use` is the name that it gets if it needs one. */
  reference(type, use, place) {
    const { kind, members } = type;
    const inner = (member, suffix = '') => this.reference(member.type, use + suffix, place);
    switch (kind) {
      case 'bytes':
        return 'list<u8>';
      case 'list':
      case 'map':
        return `list<${inner(members[0])}>`;
      case 'option':
        if (members[1].type.kind === 'option')
          throw new Error(`${place} is an option of an option; use t.variant`);
        return `option<${inner(members[1])}>`;
      case 'tuple':
        return `tuple<${members.map((member) => inner(member)).join(', ')}>`;
      case 'result': {
        const [ok, err] = members;
        return `result<${ok.type ? inner(ok, '-result') : '_'}, ${inner(err, '-error')}>`;
      }
      case 'record':
      case 'variant':
      case 'enum':
      case 'flags':
        return this.#define(type, use, place);
      default:
        if (kind in EXACT_TYPES) this.texts.set(kind, `    record ${kind} { ${EXACT_TYPES[kind]} }\n`);
        return kind;
    }
  }

  #define(type, use, place) {
    const wanted = type.name === undefined ? use : witName(type.name);
    const lines = type.members.map((member) => {
      if (type.kind === 'record') return this.field(member, wanted, place);
      if (type.kind === 'flags') return identifier(member.name, `${place}.${member.key}`);
      const label = caseLabel(member.name);
      if (!member.type) return label;
      const payload = witName(`${wanted}-${member.name}`);
      return `${label}(${this.reference(member.type, payload, place)})`;
    });
    const body = lines.map((line) => `        ${line},\n`).join('');
    const content = `${type.kind} ${type.name} ${body}`;
    if (!this.#names.has(content)) {
      let name = wanted;
      while (this.texts.has(name) || this.#reserved.includes(name)) name += `-${type.kind}`;
      this.texts.set(name, `    ${type.kind} ${identifier(name, place)} {\n${body}    }\n`);
      this.#names.set(content, name);
    }
    return identifier(this.#names.get(content), place);
  }
}

/** Returns a name in kebab case: `OrderLine` and `order_line` are `order-line`. */
export function witName(name) {
  const words = name.replace(/([a-z0-9])([A-Z])/g, '$1-$2').toLowerCase();
  return words.replace(/[^a-z0-9]+/g, '-').replace(/^-|-$/g, '');
}

/** Escapes a name that is not in kebab case. The host restores it; see Aspen's `aspen.wit`. */
function caseLabel(name) {
  if (KEBAB_CASE.test(name) && !name.startsWith(ESCAPE)) return identifier(name);
  return ESCAPE + Buffer.from(name).toString('hex');
}

function identifier(name, place) {
  if (!KEBAB_CASE.test(name)) {
    throw new Error(
      `${place} cannot be part of an exported function: a name must start with a letter, and have ` +
        'only ASCII letters, digits, and single separators between words',
    );
  }
  return KEYWORDS.includes(name) ? `%${name}` : name;
}

/** Converts a function of hand-written WIT, as `aspen build` describes it. */
export function fromWit({ name, params, result }) {
  const members = params.map((param) => fieldFromWit(param.name, typeFromWit(param.ty)));
  return { key: camelCase(name), name, params: { kind: 'tuple', members }, result: typeFromWit(result) };
}

function typeFromWit(type) {
  if (type === null) return null;
  if (typeof type === 'string') return { kind: type.toLowerCase(), members: [] };
  const [[kind, parts]] = Object.entries(type);
  switch (kind) {
    case 'List':
      if (parts === 'U8') return { kind: 'bytes', members: [] };
      return { kind: 'list', members: [caseFromWit('item', parts)] };
    case 'Tuple':
      return { kind: 'tuple', members: parts.map((part) => caseFromWit('item', part)) };
    case 'Record':
      return { kind: 'record', members: parts.map(({ name, ty }) => fieldFromWit(name, typeFromWit(ty))) };
    case 'Flags':
      return { kind: 'flags', members: parts.map((name) => fieldFromWit(name, null)) };
    case 'Enum':
      return { kind: 'enum', members: parts.map((name) => caseFromWit(name, null)) };
    case 'Variant':
      return { kind: 'variant', members: parts.map(([name, ty]) => caseFromWit(name, ty)) };
    case 'Result':
      return { kind: 'result', members: [caseFromWit('ok', parts[0]), caseFromWit('err', parts[1])] };
    case 'Option': {
      const members = [caseFromWit('none', null), caseFromWit('some', parts)];
      return { kind: members[1].type.kind === 'option' ? 'nested-option' : 'option', members };
    }
    default:
      throw new Error(`this SDK does not know the type ${kind}`);
  }
}

function fieldFromWit(name, type) {
  return { key: camelCase(name), name, stored: name, type };
}

function caseFromWit(name, type) {
  return { key: name, name, stored: name, type: typeFromWit(type) };
}

/** Returns the JavaScript name of a WIT name: `unit-price` is `unitPrice`, `get-URL` is `getUrl`. */
function camelCase(name) {
  return name.toLowerCase().replace(/-(.)/g, (_, letter) => letter.toUpperCase());
}

/** Returns TypeScript that compiles only if app.ts has the functions of hand-written WIT. */
export function declarations(functions) {
  const checks = functions.map(({ key, name, params, result }) => {
    const list = params.members.map((param) => `_${param.key}: ${typeScript(param.type, false)}`);
    let returned = result ? typeScript(result, true) : 'unknown';
    if (result?.kind === 'result') {
      const { type } = result.members[0];
      returned += ` | ${type ? typeScript(type, true) : 'void'}`;
    }
    const type = `(${list.join(', ')}) => Returned<${returned}>`;
    return `// The WIT function ${name}.\napp.${key} satisfies ${type};\n`;
  });
  const head = "import * as app from '../app.ts';\n\ntype Returned<T> = T | PromiseLike<T>;\n";
  return [head, ...checks].join('\n');
}

/** Returns the type of an argument, or else the wider one of the values that a result may be. */
function typeScript({ kind, members }, isResult) {
  const types = members.map(({ type }) => type && typeScript(type, isResult));
  const readonly = isResult ? 'readonly ' : '';
  switch (kind) {
    case 'bool':
      return 'boolean';
    case 'bytes':
      return isResult ? 'ArrayLike<number>' : 'Uint8Array<ArrayBuffer>';
    case 'list':
      return isResult ? `ArrayLike<${types[0]}>` : `Array<${types[0]}>`;
    case 'tuple':
      // TypeScript infers an array for a function that returns `[a, b]`.
      return isResult ? `readonly (${types.join(' | ')})[]` : `[${types.join(', ')}]`;
    case 'option':
      return `${types[1]} | undefined${isResult ? ' | null | void' : ''}`;
    case 'enum':
      return isResult ? 'string' : members.map(({ key }) => JSON.stringify(key)).join(' | ');
    case 'flags':
      return `{ ${members.map(({ key }) => `${key}${isResult ? '?' : ''}: boolean`).join('; ')} }`;
    case 'record': {
      const field = ({ key, type }, at) =>
        `${readonly}${key}${type.kind === 'option' ? '?' : ''}: ${types[at]}`;
      return `{ ${members.map(field).join('; ')} }`;
    }
    case 'variant':
    case 'result':
    case 'nested-option': {
      // It also infers `string` for a tag, and for a case of an enum.
      const tag = (key) => (isResult ? 'string' : JSON.stringify(key));
      const payload = (at) => (types[at] ? `; val: ${types[at]}` : '');
      return members.map(({ key }, at) => `{ tag: ${tag(key)}${payload(at)} }`).join(' | ');
    }
    default:
      if (STRINGS.includes(kind)) return kind === 'decimal' && isResult ? 'string | bigint' : 'string';
      if (isResult && /^[su]\d/.test(kind)) return 'number | bigint';
      return BIGINTS.includes(kind) ? 'bigint' : 'number';
  }
}
