// Elements, and numbers and times as text. Text from the store only ever becomes a text node.

/** Creates an element. Properties that begin with `on` are listeners; `null` and `false` children are left out. */
function h(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else if (name in element) element[name] = value;
    else if (value !== null && value !== false) element.setAttribute(name, value);
  }
  element.append(...children.flat().filter(child => child !== null && child !== false && child !== undefined));
  return element;
}

const action = (name, onclick, className = '') => h('button', { type: 'button', onclick, className }, name);

const grouped = new Intl.NumberFormat('en');
const short = new Intl.NumberFormat('en', { maximumSignificantDigits: 3, notation: 'compact' });
const clock = new Intl.DateTimeFormat('en-GB', { dateStyle: 'medium', timeStyle: 'medium' });

// Not for revisions and other names: people copy those into commands.
const number = value => grouped.format(value);
const plural = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

/** Returns a time in its largest unit. */
function duration(ms) {
  const units = [[86400000, 'd'], [3600000, 'h'], [60000, 'min'], [1000, 's']];
  const [size, name] = units.find(([size]) => ms >= size) ?? [1, 'ms'];
  const count = ms / size;
  return `${count < 10 && size === 1000 ? count.toFixed(1).replace('.0', '') : Math.floor(count)} ${name}`;
}

function latency(us) {
  if (us === null) return '–';
  return us < 1000 ? `${us} µs` : us < 1000000 ? `${short.format(us / 1000)} ms` : `${short.format(us / 1000000)} s`;
}

function size(bytes) {
  if (bytes < 1000) return plural(bytes, 'byte');
  const [unit, name] = [[1e9, 'GB'], [1e6, 'MB'], [1e3, 'kB']].find(([unit]) => bytes >= unit);
  return `${short.format(bytes / unit)} ${name}`;
}

/** Lets the arrow keys move between a search and the links of the list that it finds. */
function walk(browser, search, list) {
  browser.addEventListener('keydown', event => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step || event.target.tagName === 'SELECT') return;
    event.preventDefault();
    const all = [...list.querySelectorAll('a')], at = all.indexOf(document.activeElement);
    if (at + step < 0) search.focus();
    else all[Math.min(at + step, all.length - 1)]?.focus();
  });
}

/** Replaces the children of an element, unless they would be the same. The focus stays on the same link. */
function update(element, data, build) {
  const known = JSON.stringify(data);
  if (element.known === known) return;
  element.known = known;
  const focus = element.contains(document.activeElement) ? document.activeElement.getAttribute('href') : null;
  element.replaceChildren(...[build()].flat().filter(Boolean));
  if (focus) [...element.querySelectorAll('a')].find(link => link.getAttribute('href') === focus)?.focus();
}
