// Maps the engine's stack traces from the bundle to the sources, for the build and for calls.
// The types are in stack.d.mts.

export function framesOf(stack, { files, lines }) {
  const frames = [];
  for (const frame of String(stack ?? '').split('\n')) {
    const found = /^\s*at (?:(.*) \()?bundle\.js:(\d+)/.exec(frame);
    if (!found) continue;
    const at = 7 * (Number(found[2]) - 1);
    const file = files[parseInt(lines.slice(at, at + 3), 36)];
    if (!file || file.startsWith('aspen-guest/') || file.startsWith('build/')) continue;
    const line = parseInt(lines.slice(at + 3, at + 7), 36);
    frames.push({ name: found[1] || '<anonymous>', place: `${file}:${line}` });
  }
  return frames;
}
