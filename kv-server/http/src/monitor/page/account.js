// The user of this tab: login, logout, and the keys that the user may read and write.

const EVERY_KEY = { from: new Uint8Array(), to: null };
// Rights that are named above the list of keys.
const RIGHTS_SHOWN_MAX = 12;
const SLASH = 0x2f;

// The node decides what is allowed. The page only leaves out what it would refuse.
const account = { user: null, read: [EVERY_KEY], write: [EVERY_KEY], answer: null };

/** Asks the node for the user and the rights. Returns whether they have changed. */
async function readAccount() {
  const { body, text } = await readAnswer('/whoami');
  if (text === account.answer) return false;
  const range = ({ from, to }) => ({ from: bytesOf(from, 'key'), to: to && bytesOf(to, 'key') });
  Object.assign(account, { user: body.user, read: body.read.map(range), write: body.write.map(range), answer: text });
  return true;
}

const rangeOfKey = key => ({ from: key, to: Uint8Array.of(...key, 0) });

function rangeOfPrefix(prefix) {
  const last = prefix.findLastIndex(byte => byte !== 0xff);
  return { from: prefix, to: last < 0 ? null : Uint8Array.of(...prefix.subarray(0, last), prefix[last] + 1) };
}

const isWithin = (inner, outer) => compare(outer.from, inner.from) <= 0
  && (outer.to === null || inner.to !== null && compare(inner.to, outer.to) <= 0);
const isSameRange = (one, other) => isWithin(one, other) && isWithin(other, one);
const covers = (ranges, wanted) => ranges.some(range => isWithin(wanted, range));
const readsAll = () => covers(account.read, EVERY_KEY);
const mayWrite = key => covers(account.write, rangeOfKey(key));

/** Returns the innermost folder that has all keys that the user may read. */
function homeFolder() {
  const first = account.read[0]?.from ?? EVERY_KEY.from;
  for (let end = first.length; end > 0; end--) {
    if (first[end - 1] !== SLASH) continue;
    const folder = rangeOfPrefix(first.subarray(0, end));
    if (account.read.every(range => isWithin(range, folder))) return folder.from;
  }
  return EVERY_KEY.from;
}

/** Returns the name of a range, and the parameters with which the view of the keys shows it. */
function placeOfRange(range) {
  const { from, to } = range;
  if (isSameRange(range, EVERY_KEY)) return { name: h('em', {}, 'all keys'), query: {} };
  if (isSameRange(range, rangeOfKey(from))) return { name: shown(from), query: { key: toAddress(from) } };
  if (isSameRange(range, rangeOfPrefix(from))) {
    return { name: [...shown(from), from.at(-1) !== SLASH && h('em', {}, '…')], query: { find: toAddress(from) } };
  }
  const end = to === null ? [h('em', {}, ' and after')] : [h('em', {}, ' up to '), ...shown(to)];
  return { name: [...shown(from), ...end], query: { from: toAddress(from) } };
}

/** Returns links to the keys for which the user has rights, or nothing for a user with all rights. */
function rightsLinks() {
  const { read, write } = account;
  if (readsAll() && covers(write, EVERY_KEY)) return [];
  const ranges = [...read, ...write.filter(range => !read.some(other => isSameRange(range, other)))];
  const link = range => {
    const { name, query } = placeOfRange(range);
    if (!covers(read, range)) return h('span', { className: 'mono' }, name, h('small', {}, 'write only'));
    return h('a', { className: 'mono', href: address('keys', query) }, name, !covers(write, range) && h('small', {}, 'read only'));
  };
  const rest = ranges.length - RIGHTS_SHOWN_MAX;
  return [
    ranges.length > 0 && h('span', { className: 'quiet' }, 'Your keys'),
    ...ranges.slice(0, RIGHTS_SHOWN_MAX).map(link),
    rest > 0 && h('span', { className: 'quiet' }, `and ${number(rest)} more`),
  ];
}

/** Returns the name of the user, with a button to log out. A browser cannot be made to forget a certificate. */
function accountLine() {
  if (account.user === null) return [];
  return [
    h('span', { className: 'user', title: account.user }, h('span', { className: 'quiet' }, 'Logged in as '), h('b', {}, textOf(account.user))),
    token.get() ? action('Log out', logOut) : h('span', { className: 'quiet' }, 'by certificate'),
  ];
}

function logOut() {
  if (drafts.size > 0 && !confirm(`Log out and discard the unsaved changes to ${plural(drafts.size, 'key')}?`)) return;
  drafts.clear();
  token.forget();
  // The next user starts afresh, and not at a key of this one.
  location.replace(location.pathname);
}

/** Asks for the token of the port, or for a user, and starts again with it. */
function askForToken() {
  if (document.querySelector('dialog')) return;
  const name = h('input', { name: 'user', autocomplete: 'username', autocapitalize: 'off', spellcheck: false });
  const input = h('input', { name: 'password', type: 'password', required: true, autocomplete: 'off' });
  const problem = h('p', { className: 'bad', role: 'alert' }, token.get() && 'The token is wrong, or the login has expired.');
  const use = async event => {
    event.preventDefault();
    try {
      token.set(name.value ? await logIn(name.value, input.value) : input.value.trim());
      location.reload();
    } catch (error) {
      problem.textContent = error.message;
    }
  };
  const dialog = h('dialog', { oncancel: event => event.preventDefault() }, h('form', { onsubmit: use },
    h('h1', {}, 'Log in'),
    h('p', {}, 'Enter a user and a password, or only the token from the node’s ', h('code', {}, '--http-token-file'),
      '. The login ends when you close this tab.'),
    h('label', {}, 'User', name), h('label', {}, 'Password or token', input), problem,
    h('div', { className: 'actions' }, h('button', { className: 'main' }, 'Log in'))));
  document.body.append(dialog);
  dialog.showModal();
}
