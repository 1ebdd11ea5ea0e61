// Field for a value: text, JSON that can be formatted, or the bytes of a file.

const VALUE_SIZE_MAX = 2 * 1024 * 1024;
// Binary values up to this size are edited with escapes. Larger ones would fill the field with noise.
const ESCAPED_SIZE_MAX = 1024;
const DUMP_SIZE = 128;
// Deeper levels are not indented further: the text would grow with the square of the depth.
const INDENT_MAX = 32;

/**
 * Returns JSON with other white space: indented, or in one line. Numbers, escapes, and the order and repetition of
 * names stay as they are, which they would not with `JSON.stringify`. Fails if the text is not JSON.
 */
function layOut(text, is_indented) {
  JSON.parse(text);
  const tokens = text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g);
  if (!is_indented) return tokens.join('');
  let depth = 0;
  const opens = token => token === '{' || token === '[';
  const closes = token => token === '}' || token === ']';
  const newLine = () => `\n${'  '.repeat(Math.min(depth, INDENT_MAX))}`;
  return tokens.map((token, at) => {
    if (opens(token) && !closes(tokens[at + 1])) {
      depth++;
      return token + newLine();
    }
    if (closes(token) && !opens(tokens[at - 1])) {
      depth--;
      return newLine() + token;
    }
    return token === ',' ? token + newLine() : token === ':' ? ': ' : token;
  }).join('');
}

const isLargeBinary = bytes => bytes.length > ESCAPED_SIZE_MAX && (bytes.includes(0) || !isUtf8(bytes));

/** Returns the first bytes in hexadecimal, with their printable characters beside them. */
function dump(bytes) {
  const lines = [];
  for (let at = 0; at < DUMP_SIZE; at += 8) {
    const row = [...bytes.subarray(at, at + 8)];
    const characters = row.map(byte => byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : '.');
    lines.push(`${row.map(hex).join(' ')}  ${characters.join('')}`);
  }
  return `${lines.join('\n')}\nand ${plural(bytes.length - DUMP_SIZE, 'more byte')}`;
}

/** Saves bytes in a file that is named after the last part of the key. */
function download(key, bytes) {
  const name = line(key).split('/').findLast(Boolean) ?? 'value';
  // With this type, the browser never shows the value as a document of this origin.
  const href = URL.createObjectURL(new Blob([bytes], { type: 'application/octet-stream' }));
  h('a', { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}

/**
 * Returns the field for a value, and functions that read and set it. `edited` is called after the user has changed the
 * value, with the file if it is an upload. `reformatted` is called after a change of the layout of JSON.
 */
function valueField(edited, reformatted = () => {}) {
  // `binary` is the value while it is not shown as text. `layout` is the last choice of the button for JSON, until the
  // next edit. `is_reformatted` says that this choice has changed the text.
  let is_escaped = false, binary = null, layout = null, is_reformatted = false, is_read_only = false;

  const area = h('textarea', { spellcheck: false, 'aria-label': 'Value', rows: 8, oninput: () => {
    layout = null;
    explain();
    edited();
  } });
  const preview = h('pre', { className: 'dump', hidden: true });
  const note = h('p', { className: 'quiet', role: 'status' });
  const picker = h('input', { type: 'file', hidden: true, onchange: () => upload() });
  const choose = action('Upload', () => picker.click());
  const as_text = action('Show as text', () => showText(binary));
  const format = action('Format JSON', () => {
    try {
      arrange(layout === 'indented' ? 'compact' : 'indented');
      reformatted();
    } catch (error) {
      tell(`This is not valid JSON. ${error.message}`, 'bad');
    }
  });
  const tools = h('div', { className: 'value-tools' }, format, as_text, choose, picker);

  const tell = (text, className = 'quiet') => Object.assign(note, { textContent: text, className });
  const explain = () => {
    area.hidden = binary !== null;
    preview.hidden = as_text.hidden = binary === null;
    area.readOnly = choose.hidden = is_read_only;
    format.hidden = binary !== null || !/^\s*[{[]/.test(area.value);
    format.textContent = layout === 'indented' ? 'Compact JSON' : 'Format JSON';
    tell(binary === null && is_escaped ? 'The value has bytes that are not text. They are written as \\xNN, and a backslash as \\\\.' : '');
  };
  const showText = bytes => {
    binary = null;
    is_escaped = !isText(bytes);
    area.value = is_escaped ? escaped(bytes) : decoder.decode(bytes);
    area.rows = Math.min(Math.max(area.value.split('\n', 24).length + 1, Math.ceil(area.value.length / 80), 5), 22);
    explain();
  };
  const set = bytes => {
    layout = null;
    is_reformatted = false;
    if (!isLargeBinary(bytes)) return showText(bytes);
    binary = bytes;
    area.value = '';
    preview.textContent = dump(bytes);
    explain();
  };
  const get = () => binary ?? (is_escaped ? unescaped(area.value) : encoder.encode(area.value));
  const arrange = wanted => {
    const before = get();
    if (!isUtf8(before)) throw new Error('It has bytes that are not UTF-8.');
    const after = encoder.encode(layOut(decoder.decode(before), wanted === 'indented'));
    layout = wanted;
    is_reformatted ||= !same(before, after);
    showText(after);
  };
  const upload = async () => {
    const [file] = picker.files;
    // Otherwise, choosing the same file again would have no effect.
    picker.value = '';
    if (!file) return;
    if (file.size > VALUE_SIZE_MAX) return tell(`${file.name} has ${size(file.size)}, but a value can have at most 2 MiB.`, 'bad');
    try {
      set(new Uint8Array(await file.arrayBuffer()));
    } catch {
      return tell(`${file.name} cannot be read.`, 'bad');
    }
    tell(`${file.name} (${size(file.size)}) is not saved yet. ${note.textContent}`);
    edited(file);
  };

  return {
    elements: [tools, area, preview, note],
    /** Adds a button beside that for an upload. */
    addTool: button => choose.before(button),
    focus: () => area.focus(),
    set,
    /** Sets a newer version of the value, and keeps the layout that the user has chosen. */
    follow(bytes) {
      const chosen = layout;
      set(bytes);
      try {
        if (chosen) arrange(chosen);
      } catch { /* The new version is not JSON, and is shown as it is. */ }
    },
    /** Fails if an escape is not complete. */
    get,
    isReformatted: () => is_reformatted,
    setReadOnly(value) {
      if (value === is_read_only) return;
      is_read_only = value;
      explain();
    },
    draft: () => ({ text: area.value, is_escaped, binary }),
    restore(draft) {
      if (draft.binary) return set(draft.binary);
      is_escaped = draft.is_escaped;
      area.value = draft.text;
      explain();
    },
  };
}
