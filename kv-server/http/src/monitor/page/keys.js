// View of the keys: a search, one page of the keys that it finds, and the key that is selected.

const PAGE_KEYS = 100;
/** Up to this number, the keys are counted again with every page. A larger count rests between two runs. */
const CHEAP_COUNT_MAX = 1000;
/** Number of the largest folders and keys whose space is asked for. */
const SPACE_CHILDREN = 500;
/** Number of the fullest quotas that are shown. */
const QUOTAS_SHOWN = 5;

function keyLink(item, query, selected) {
  const key = bytesOf(item, 'key');
  const value = bytesOf(item, 'value');
  const name = toAddress(key);
  return h('li', {}, h('a', { href: address('keys', { ...query, key: name }), 'aria-current': name === selected && 'true' },
    h('span', { className: 'key' }, shown(key)),
    h('span', { className: 'value' }, value === null ? h('em', {}, 'large value') : value.length === 0 ? h('em', {}, 'empty') : shown(value))));
}

function spaceSize(bytes) {
  const unit = [[2 ** 30, 'GiB'], [2 ** 20, 'MiB'], [2 ** 10, 'KiB']].find(([size]) => bytes >= size);
  return unit ? `${(bytes / unit[0]).toFixed(1)} ${unit[1]}` : `${bytes} B`;
}

function spaceText({ keys, bytes, history_bytes }) {
  const present = `${plural(keys, 'key')}, ${spaceSize(bytes)}`;
  return history_bytes > 0 ? `${present}, history ${spaceSize(history_bytes)}` : present;
}

/** Returns the use of a quota's fuller limit. A limit of 0 is always full. */
function quotaPercent({ keys, keys_max, bytes, bytes_max }) {
  const share = (used, max) => max === null ? 0 : max === 0 ? 100 : Math.floor(100 * used / max);
  return Math.max(share(keys, keys_max), share(bytes, bytes_max));
}

function quotaLine(quota) {
  const percent = quotaPercent(quota);
  const limits = [
    quota.keys_max !== null && `${number(quota.keys)} of ${plural(quota.keys_max, 'key')}`,
    quota.bytes_max !== null && `${spaceSize(quota.bytes)} of ${spaceSize(quota.bytes_max)}`,
  ];
  const name = quota.prefix ? h('span', { className: 'mono' }, shown(encoder.encode(quota.prefix))) : 'all keys';
  return h('p', { className: percent >= 100 ? 'bad' : percent > 80 ? 'warn' : 'quiet' },
    'Quota of ', name, ` is ${percent}% full: ${limits.filter(Boolean).join(', ')}`);
}

function quotaLines(quotas) {
  const fullest = [...quotas].sort((a, b) => quotaPercent(b) - quotaPercent(a));
  const rest = fullest.splice(QUOTAS_SHOWN);
  return [...fullest.map(quotaLine), rest.length > 0 && h('p', { className: 'quiet' }, plural(rest.length, 'more quota'))];
}

function folderLink(folder, prefix) {
  const name = bytesOf(folder, 'key');
  return h('li', { className: 'measured' },
    h('a', { className: 'folder', href: address('keys', { find: toAddress(name) }) }, shown(name.slice(prefix))),
    h('span', { className: 'space' }));
}

/** Returns the folder around a folder. */
const outer = folder => folder.slice(0, folder.slice(0, -1).lastIndexOf('/') + 1);

/** Returns whether a page has all keys with its prefix. */
const isWhole = page => !page.from && !page.next && !page.folders?.length;

function keysView(root) {
  const search = h('input', { type: 'search', placeholder: 'Find keys', 'aria-label': 'Find keys',
    spellcheck: false, autocomplete: 'off', autocapitalize: 'off' });
  const anywhere = h('input', { type: 'checkbox' });
  const found = h('p', { role: 'status' }, 'Loading');
  const rights = h('p', { className: 'rights' });
  const limits = h('div', { className: 'quotas' });
  const list = h('ol', { className: 'list' });
  const pages = h('nav', { className: 'pages', 'aria-label': 'Pages of keys' });
  const detail = h('section', { className: 'detail', 'aria-label': 'Selected key' });
  const create = h('a', { className: 'button', href: '#' }, 'New key');
  const browser = h('section', { className: 'browser', 'aria-label': 'Keys' },
    h('div', { className: 'tools' }, search, create), rights, limits,
    h('div', { className: 'found' }, found, h('label', {}, anywhere, 'anywhere in the key')), list, pages);
  root.append(h('div', { className: 'panes' }, browser, detail));

  const before = new Map();
  // Figures of the folders that were measured last, by their addresses.
  let spaces = new Map(), quotas = [], measured = null;
  // `page` is what was found last, and `counted` the last number of keys with a prefix.
  let query = {}, page = null, counted = { find: null, text: '' }, pane = null, opened = '', turn = 0, is_stale = false, rest_until = 0;

  const load = async () => {
    const mine = ++turn, begun = Date.now();
    // A change does not restart a search that is still running.
    [is_stale, rest_until] = [false, Infinity];
    const { find = '', from = '', any } = query;
    const is_search = Boolean(any && find);
    // A search for the beginning of a key lists all keys that it finds; the rest are shown as folders.
    const is_folder = !is_search && (find === '' || find.endsWith('/'));
    const ask = from => read(`/keys?readable&${is_search ? 'contains' : 'prefix'}=${find}&from=${from}&limit=${PAGE_KEYS}${is_folder ? '&folders' : ''}`);
    try {
      let part = await ask(from);
      // One request looks at a part of the keys only.
      while (mine === turn && part.keys.length === 0 && !part.folders?.length && part.next) part = await ask(toAddress(bytesOf(part.next, 'key')));
      if (mine !== turn) return;
      // A page is cheap, and follows every change. Only a search in all keys rests.
      const now = Date.now();
      rest_until = is_search ? now + LOAD_REST * (now - begun) : 0;
      page = { ...part, find, from, any, is_search, is_folder };
      // A number that is not needed now is not kept up to date.
      if (is_search || isWhole(page)) counted = { find: null, text: '' };
      else if (counted.find !== find || counted.is_cheap) count.run();
      if (measured !== find) measure.run();
      show();
    } catch (error) {
      if (mine !== turn) return;
      rest_until = 0;
      is_stale = true;
      if (error instanceof Silence) return;
      page = null;
      found.className = 'bad';
      update(found, error.message, () => `The keys cannot be read. ${error.message}`);
    }
  };

  // Counting reads all keys with the prefix, so the list does not wait for it.
  const count = repeated(async () => {
    if (page === null || page.is_search || isWhole(page)) return;
    const { find } = page;
    try {
      const { count, more } = await read(`/keys?readable&prefix=${find}&limit=1&count`);
      counted = { find, text: more ? `${number(count)}+ keys` : plural(count, 'key'), is_cheap: count <= CHEAP_COUNT_MAX };
      show();
    } catch { /* `load` reports the error. */ }
  });

  // The node measures only a prefix that the user may read completely.
  const measure = repeated(async () => {
    if (!page?.is_folder) return;
    const { find } = page;
    if (measured !== find) quotas = [];
    measured = find;
    try {
      const is_readable = covers(account.read, rangeOfPrefix(fromAddress(find)));
      const space = is_readable ? await read(`/du?prefix=${find}&limit=${SPACE_CHILDREN}`) : { children: [] };
      quotas = space.quotas ?? [];
      spaces = new Map(space.children.map(child => [toAddress(bytesOf(child, 'key')), spaceText(child)]));
      show();
    } catch { /* The list is of use without the figures. */ }
  });

  /** Reads the list again at once, because the editor shows something newer. */
  const changed = async () => {
    await load();
    count.run();
    measure.run();
  };

  const summary = () => {
    const { find, from, is_search, keys, next } = page;
    if (is_search) return `${plural(keys.length, 'key')}${next || from ? ' on this page' : ''}`;
    if (!isWhole(page)) return counted.find === find ? counted.text : 'Counting';
    if (keys.length > 0) return plural(keys.length, 'key');
    if (account.read.length === 0) return 'You may not read any key. An administrator can grant you a role.';
    if (!readsAll()) return find ? 'None of your keys begins with this.' : 'You have no keys yet.';
    return find ? 'No key begins with this.' : 'There are no keys yet.';
  };

  const show = () => {
    update(rights, account.answer, rightsLinks);
    create.hidden = account.write.length === 0;
    if (page === null) return;
    const { find, from, any, is_search } = page;
    const is_empty = find !== '' && !is_search && isWhole(page) && page.keys.length === 0;
    found.className = '';
    update(found, [summary(), is_empty && find], () => [
      summary(), is_empty && h('a', { href: address('keys', { find, any: '1' }) }, ' Search anywhere'),
    ]);
    const applying = page.is_folder && measured === find ? quotas : [];
    update(limits, applying, () => quotaLines(applying));
    const prefix = page.folders ? fromAddress(find).length : 0;
    update(list, [page.keys, page.folders, find, from, any, query.key, account.answer], () => [
      page.folders && find && find !== toAddress(homeFolder()) && h('li', {}, h('a', { className: 'folder', href: address('keys', { find: outer(find) }) }, '../')),
      (page.folders ?? []).map(folder => folderLink(folder, prefix)),
      page.keys.map(item => keyLink(item, { find, any, from }, query.key)),
    ].flat());
    // The figures change often, and must not replace a link under the pointer.
    for (const [index, figures] of list.querySelectorAll('.space').entries()) {
      const text = spaces.get(toAddress(bytesOf(page.folders[index], 'key'))) ?? '';
      if (figures.textContent !== text) figures.textContent = text;
    }
    const next = page.next && toAddress(bytesOf(page.next, 'key'));
    if (next) before.set(`${find} ${next}`, from);
    update(pages, [find, any, from, next], () => [
      from && h('a', { href: address('keys', { find, any, from: before.get(`${find} ${from}`) ?? '' }) }, 'Previous'),
      next && h('a', { href: address('keys', { find, any, from: next }) }, is_search ? 'Search on' : 'Next'),
    ]);
  };

  const seek = () => {
    const find = toAddress(encoder.encode(search.value));
    history.replaceState(null, '', address('keys', { find, any: anywhere.checked && '1', key: query.key }));
    navigate();
  };
  search.addEventListener('input', seek);
  anywhere.addEventListener('change', seek);
  walk(browser, search, list);

  return {
    focus: () => search.focus(),
    open(parameters) {
      const is_search = turn === 0 || ['find', 'from', 'any'].some(name => parameters[name] !== query[name]);
      query = parameters;
      const { find = '', from = '', any, key, create: is_new } = query;
      anywhere.checked = Boolean(any);
      if (document.activeElement !== search) search.value = line(fromAddress(find));
      create.href = address('keys', { find, any, from, create: '1' });
      for (const link of list.querySelectorAll('a')) {
        const is_current = link.hash.endsWith(`&key=${key}`) || link.hash.endsWith(`?key=${key}`);
        if (is_current) link.setAttribute('aria-current', 'true');
        else link.removeAttribute('aria-current');
      }
      const wanted = is_new ? 'new' : key === undefined ? null : `key ${key}`;
      if (wanted !== opened) {
        opened = wanted;
        pane = wanted && (is_new ? newKeyPane({ find, any, from }, changed) : keyPane(key, { find, any, from }, changed));
        detail.replaceChildren(pane ? pane.element : h('p', { className: 'hint' }, 'Select a key to see its value and its history.',
          h('br'), h('kbd', {}, '/'), ' search  ', h('kbd', {}, '↓'), ' next key'));
        root.firstChild.classList.toggle('open', pane !== null);
        pane?.refresh();
        pane?.focus?.();
      }
      if (is_search) load();
    },
    rightsChanged() {
      changed();
      pane?.refresh();
    },
    refresh({ is_changed }) {
      is_stale ||= is_changed;
      if (is_stale && Date.now() > rest_until) load();
      if (is_changed) pane?.refresh();
      count.follow(is_changed);
      measure.follow(is_changed);
      show();
    },
  };
}
