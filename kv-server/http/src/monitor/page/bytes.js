// Bytes of keys and values: in JSON, in the address of the page, and as text that shows all that they contain.

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
const hex = byte => byte.toString(16).padStart(2, '0');

const same = (one, other) => one.length === other.length && one.every((byte, at) => byte === other[at]);

/** Compares bytes in the order of keys. Returns a number below 0 if the first ones come first. */
function compare(one, other) {
  const at = one.findIndex((byte, at) => byte !== other[at]);
  return at < 0 || at >= other.length ? one.length - other.length : one[at] - other[at];
}

function isUtf8(bytes) {
  try {
    new TextDecoder('utf-8', { fatal: true }).decode(bytes);
    return true;
  } catch {
    return false;
  }
}

const fromBase64 = text => Uint8Array.from(atob(text), character => character.charCodeAt(0));

function toBase64(bytes) {
  let text = '';
  for (let at = 0; at < bytes.length; at += 8192) text += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return btoa(text);
}

/** Returns the bytes of a field that has another name if they are not UTF-8. */
function bytesOf(object, name) {
  if (object[name] !== undefined) return encoder.encode(object[name]);
  return object[`${name}_b64`] === undefined ? null : fromBase64(object[`${name}_b64`]);
}

/** Returns bytes for a part of an address. Unlike `encodeURIComponent`, it takes any bytes. */
function toAddress(bytes) {
  return Array.from(bytes, byte => {
    const character = String.fromCharCode(byte);
    return /[A-Za-z0-9_~/-]/.test(character) ? character : `%${hex(byte)}`;
  }).join('');
}

function fromAddress(text) {
  const bytes = [];
  for (const [, code, character] of text.matchAll(/%([0-9a-f]{2})|(.)/gisu)) {
    bytes.push(...(code ? [parseInt(code, 16)] : encoder.encode(character)));
  }
  return Uint8Array.from(bytes);
}

/** Returns the length of the character of UTF-8 at a position, or 0 if there is none. */
function characterLength(bytes, at) {
  const [first, second] = [bytes[at], bytes[at + 1]];
  if (first < 0x80) return 1;
  const length = first >= 0xc2 && first < 0xe0 ? 2 : first >= 0xe0 && first < 0xf0 ? 3 : first >= 0xf0 && first < 0xf5 ? 4 : 0;
  if (length === 0 || at + length > bytes.length) return 0;
  for (let next = at + 1; next < at + length; next++) if ((bytes[next] & 0xc0) !== 0x80) return 0;
  // Longer than needed, a surrogate, or above the last character.
  const bad = { 0xe0: second < 0xa0, 0xed: second >= 0xa0, 0xf0: second < 0x90, 0xf4: second >= 0x90 }[first];
  return bad ? 0 : length;
}

// Characters that cannot be seen, or that change the order of others.
const hidden = /[\p{C}\p{Zl}\p{Zp}\u034f\u115f\u1160\u17b4\u17b5\u3164\uffa0]/u;
const short_escapes = { 9: '\\t', 10: '\\n', 13: '\\r' };

/** Returns parts of text, each with whether it stands for bytes that cannot be shown. */
function parts(bytes) {
  const found = [];
  let start = 0;
  const flush = end => end > start && found.push([decoder.decode(bytes.subarray(start, end)), false]);
  for (let at = 0; at < bytes.length;) {
    const length = characterLength(bytes, at);
    const is_plain = length === 1 ? bytes[at] >= 0x20 && bytes[at] !== 0x7f
      : length > 1 && !hidden.test(decoder.decode(bytes.subarray(at, at + length)));
    const end = at + (length || 1);
    if (!is_plain) {
      flush(at);
      const escape = short_escapes[bytes[at]] ?? Array.from(bytes.subarray(at, end), byte => `\\x${hex(byte)}`).join('');
      found.push([escape, true]);
      start = end;
    }
    at = end;
  }
  flush(bytes.length);
  return found;
}

/** Returns nodes that show bytes in one line. */
function shown(bytes) {
  return parts(bytes).map(([text, is_escape]) => is_escape ? h('i', {}, text) : text);
}

const textOf = text => shown(encoder.encode(text));

/** Returns nodes that show bytes in as many lines as they have. */
const shownLines = bytes => parts(bytes).map(([text, is_escape]) => !is_escape ? text : text === '\\n' ? '\n' : h('i', {}, text));

/** Returns bytes as one line of plain text, for titles. */
const line = bytes => parts(bytes).map(([text]) => text).join('');

/** Returns whether a text field can hold the bytes unchanged. */
const isText = bytes => parts(bytes).every(([text, is_escape]) => !is_escape || text === '\\n' || text === '\\t');

/** Returns bytes as text in which every other byte stands as `\xNN`. `unescaped` is its inverse. */
function escaped(bytes) {
  const plain = { '\\n': '\n', '\\t': '\t', '\\r': '\\x0d' };
  return parts(bytes).map(([text, is_escape]) => is_escape ? plain[text] ?? text : text.replaceAll('\\', '\\\\')).join('');
}

function unescaped(text) {
  const bytes = [];
  const tokens = /\\x([0-9a-f]{2})|\\(\\)|(\\)|([^\\]+)/gi;
  for (const token of text.matchAll(tokens)) {
    const [, code, backslash, bad, plain] = token;
    if (bad) throw new Error(`Write \\\\ for a backslash, and \\xNN for a byte (character ${token.index + 1}).`);
    const more = code ? [parseInt(code, 16)] : encoder.encode(backslash ?? plain);
    for (const byte of more) bytes.push(byte);
  }
  return Uint8Array.from(bytes);
}
