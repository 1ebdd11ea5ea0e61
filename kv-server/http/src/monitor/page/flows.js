// View of the flows: a search, one page of the flows that it finds, and the one that is selected with its steps.

const PAGE_FLOWS = 100;
const FLOW_STATES = { '': 'Not ended', stuck: 'Stuck', sleeping: 'Sleeping', running: 'Running', waiting: 'Waiting', undoing: 'Undoing',
  done: 'Done', undone: 'Undone', abandoned: 'Abandoned', all: 'All' };
const UNFINISHED = 'state=waiting&state=running&state=undoing';

const day = new Intl.DateTimeFormat('en-GB', { dateStyle: 'medium' });
const minute = new Intl.DateTimeFormat('en-GB', { timeStyle: 'short' });
const age = ms => duration(Math.max(Date.now() - ms, 0));

/** Returns a time of this day as its minute, and any other as its day. */
const moment = ms => (day.format(ms) === day.format(Date.now()) ? minute : day).format(ms);

/** Quotes a word for a shell, if necessary. */
const quote = word => /^[\w./:=,@%+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

/** Reads JSON with data of programs. Integers that a number cannot hold stay as they are written, if the browser can do that. */
const parseData = text => JSON.parse(text, (_, value, written) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) && JSON.rawJSON ? JSON.rawJSON(written.source) : value);

/** Returns the flows of an answer, and the begin of the next page. */
async function readFlows(query) {
  const { text, headers } = await readAnswer(`/flows?${query}&limit=${PAGE_FLOWS}`);
  return { flows: text.split('\n').filter(Boolean).map(parseData), next: headers.get('kv-next') };
}

/** Returns how bad the state of a flow is. */
const levelOf = flow => flow.state === 'stuck' ? 'bad' : flow.ended_ms === null && flow.reason !== undefined ? 'warn' : '';

/** Returns the state of a flow in a word, or a few. */
function stateOf({ state, sleeps_in, wakes_ms }) {
  if (sleeps_in === undefined) return state;
  return wakes_ms === undefined ? 'sleeping' : `sleeping until ${moment(wakes_ms)}`;
}

/** Returns where a flow is, why it is there, or what came out. */
function placeOf({ step, reason, sleeps_in, last_step, result }) {
  if (reason !== undefined) return [step, reason].filter(Boolean).join(': ');
  return sleeps_in ?? last_step ?? (result === undefined || result === null ? '' : JSON.stringify(result).slice(0, 200));
}

function flowLink({ id, kind, state, place, age, level }, query, selected) {
  return h('li', {}, h('a', { href: address('flows', { ...query, flow: toAddress(encoder.encode(id)) }), 'aria-current': id === selected && 'true' },
    h('span', { className: 'key' }, textOf(id)), h('span', { className: `state ${level}` }, textOf(state)),
    h('span', { className: 'value' }, textOf(kind), place && ' · ', textOf(place)), h('span', { className: 'value' }, age)));
}

function flowsView(root) {
  const search = h('input', { type: 'search', placeholder: 'Id, error or result', 'aria-label': 'Find flows',
    spellcheck: false, autocomplete: 'off', autocapitalize: 'off' });
  const states = h('select', { 'aria-label': 'State' }, Object.entries(FLOW_STATES).map(([value, name]) => h('option', { value }, name)));
  const found = h('p', { role: 'status' }, 'Loading');
  const list = h('ol', { className: 'list' });
  const pages = h('nav', { className: 'pages', 'aria-label': 'Pages of flows' });
  const detail = h('section', { className: 'detail', 'aria-label': 'Selected flow' });
  const browser = h('section', { className: 'browser', 'aria-label': 'Flows' },
    h('div', { className: 'tools' }, search, states), h('div', { className: 'found' }, found), list, pages);
  root.append(h('div', { className: 'panes' }, browser, detail));

  const before = new Map();
  // `wanted` is what is searched for, and `page` what was found last.
  let query = {}, wanted = null, page = null, pane = null, opened = '';

  const load = repeated(async () => {
    const mine = wanted;
    const { find = '', state = '', from = '' } = mine;
    // The first page begins with the flows that are stuck.
    const has_stuck = state === '' && from === '';
    const ask = (states, from) => readFlows(`${states}&text=${find}${from && `&from=${from}`}`);
    try {
      const states = state === '' ? UNFINISHED : state === 'all' ? 'all' : `state=${state}`;
      let [stuck, rest] = await Promise.all([has_stuck ? ask('state=stuck', '') : { flows: [], next: null }, ask(states, from)]);
      // One request looks at a part of the flows only.
      while (mine === wanted && rest.flows.length === 0 && rest.next) rest = await ask(states, rest.next);
      if (mine !== wanted) return;
      page = { find, state, from, flows: [...stuck.flows, ...rest.flows], next: rest.next, has_more_stuck: stuck.next !== null };
      show();
    } catch (error) {
      if (mine !== wanted || error instanceof Silence) return;
      page = null;
      update(found, error.message, () => h('span', { className: 'bad' }, `The flows cannot be read. ${error.message}`));
      update(list, null, () => []);
      update(pages, null, () => []);
    }
  });

  const show = () => {
    if (page === null) return;
    const { find, state, from, flows, next, has_more_stuck } = page;
    const is_part = next !== null || from !== '' || has_more_stuck;
    update(found, [find, state, from, flows.length, is_part], () => [
      flows.length > 0 || from !== '' ? `${plural(flows.length, 'flow')}${is_part ? ' on this page' : ''}`
        : find !== '' ? 'No such flow.' : state === '' ? 'All flows have ended.' : 'No flow has this state.',
      flows.length === 0 && from === '' && state !== 'all' && h('a', { href: address('flows', { find, state: 'all' }) }, find ? ' Search all' : ' Show all'),
    ]);
    const rows = flows.map(flow => ({ id: flow.id, kind: flow.kind, state: stateOf(flow), place: placeOf(flow), age: age(flow.started_ms), level: levelOf(flow) }));
    const selected = query.flow && decoder.decode(fromAddress(query.flow));
    update(list, [rows, find, state, from, selected], () => rows.map(row => flowLink(row, { find, state, from }, selected)));
    const key = place => `${find} ${state} ${place}`;
    if (next !== null && !before.has(key(next))) before.set(key(next), from);
    update(pages, [find, state, from, next, has_more_stuck], () => [
      from && h('a', { href: address('flows', { find, state, from: before.get(key(from)) ?? '' }) }, 'Previous'),
      next !== null && h('a', { href: address('flows', { find, state, from: next }) }, find ? 'Search on' : 'Next'),
      has_more_stuck && h('a', { href: address('flows', { find, state: 'stuck' }) }, 'All that are stuck'),
    ]);
  };

  const seek = () => {
    const find = toAddress(encoder.encode(search.value));
    history.replaceState(null, '', address('flows', { find, state: states.value, flow: query.flow }));
    navigate();
  };
  search.addEventListener('input', seek);
  states.addEventListener('change', seek);
  walk(browser, search, list);

  return {
    focus: () => search.focus(),
    open(parameters) {
      const is_search = wanted === null || ['find', 'state', 'from'].some(name => parameters[name] !== query[name]);
      query = parameters;
      const { find = '', state = '', from = '', flow = null } = query;
      states.value = state in FLOW_STATES ? state : '';
      if (document.activeElement !== search) search.value = line(fromAddress(find));
      if (flow !== opened) {
        opened = flow;
        pane = flow && flowPane(decoder.decode(fromAddress(flow)), { find, state, from }, load.run);
        detail.replaceChildren(pane ? pane.element : h('p', { className: 'hint' }, 'Select a flow to see its steps.'));
        root.firstChild.classList.toggle('open', pane !== null);
        pane?.load.run();
      }
      if (is_search) {
        wanted = { find, state: states.value, from };
        load.run();
      } else show();
    },
    refresh({ is_changed }) {
      // The ages grow.
      show();
      load.follow(is_changed);
      pane?.load.follow(is_changed);
    },
  };
}

/** Returns the parts of the sentence that says how a flow is. */
function conditionOf(flow) {
  const { state, kind, step, reason, sleeps_in, wakes_ms, ended_ms } = flow;
  const at = step ? [' at step ', h('b', {}, textOf(step))] : [];
  if (state === 'stuck') return ['It is stuck', at, ': ', shownLines(encoder.encode(reason))];
  if (state === 'abandoned') return ['It is abandoned', at, ': ', shownLines(encoder.encode(reason))];
  if (ended_ms !== null) return [state === 'done' ? 'It is done. Its result:' : 'It is undone. Its error:'];
  const trouble = reason === undefined ? [] : [' Its last error', at, ': ', shownLines(encoder.encode(reason))];
  const now = sleeps_in !== undefined ? ['It sleeps in step ', h('b', {}, textOf(sleeps_in)), wakes_ms === undefined ? '.' : ` until ${clock.format(wakes_ms)}.`]
    : state === 'waiting' ? ['It waits for a worker that serves ', h('b', {}, textOf(kind)), '.']
      : [state === 'undoing' ? 'Its steps are being undone.' : 'It runs.'];
  return [...now, ...trouble];
}

/** Returns the rows of a step: its numbers, and below them its last error and the command that settles it. */
function stepRows(step, flow) {
  const { name, state, began_ms, ended_ms, undone_ms, failures, trouble } = step;
  const is_open = flow.state === 'stuck' || flow.ended_ms === null;
  const is_in_doubt = is_open && state === 'running' && (trouble !== null || flow.state === 'stuck' && flow.step === name);
  const notes = [
    trouble !== null && h('p', {}, shownLines(encoder.encode(trouble))),
    is_in_doubt && h('p', {}, 'To settle it by hand: ', h('code', {}, textOf(`kv-client flow settle ${quote(flow.id)} ${quote(name)}`))),
  ].filter(Boolean);
  const ends = undone_ms ?? ended_ms;
  return [
    h('tr', {},
      h('th', { scope: 'row', className: 'mono' }, textOf(name)),
      h('td', { 'data-name': 'State', className: is_in_doubt ? levelOf(flow) : '' }, is_in_doubt ? 'in doubt' : state),
      h('td', { 'data-name': 'Began' }, clock.format(began_ms)),
      h('td', { 'data-name': 'Took' }, ends === null ? '–' : duration(Math.max(ends - began_ms, 0))),
      h('td', { 'data-name': 'Failed attempts' }, failures === 0 ? '–' : number(failures))),
    notes.length > 0 && h('tr', { className: 'notes' }, h('td', { colSpan: 5 }, notes)),
  ];
}

/** Returns the pane of one flow. `changed` is called after the user has changed it. */
function flowPane(id, query, changed) {
  const outcome = h('div', { className: 'outcome', role: 'status' });
  const meta = h('p', { className: 'quiet' }, 'Loading');
  const condition = h('div', { className: 'condition' });
  const retry = action('Retry', () => change('retry', 'It continues where it stopped, as soon as a worker takes it.'), 'main');
  const cancel = action('Cancel', () => ask());
  const actions = h('div', { className: 'actions' }, retry, cancel);
  const steps = h('div', { className: 'steps' });
  const element = h('article', {}, h('a', { className: 'back', href: address('flows', query) }, 'All flows'),
    h('h1', { className: 'mono' }, textOf(id)), meta, condition, actions, outcome, steps);
  const path = `/flows/${encodeURIComponent(id)}`;
  let flow = null, is_busy = false, is_told = false;

  const buttons = () => {
    retry.hidden = flow?.state !== 'stuck';
    cancel.hidden = flow === null || flow.state === 'undoing' || flow.ended_ms !== null && flow.state !== 'stuck';
    retry.disabled = cancel.disabled = is_busy;
  };
  const tell = (level, ...text) => {
    outcome.className = `outcome ${level}`;
    outcome.replaceChildren(...text);
  };
  const change = async (verb, done) => {
    is_busy = true;
    buttons();
    tell('', 'Waiting for a majority');
    try {
      const { ok, status, body } = await send(`${path}/${verb}`, {});
      // The node gives its reason as one word. A proxy that reports a failure cannot know the outcome.
      const is_unknown = body.error === 'unknown' || status === 504 || (status >= 500 && !/^[a-z_]+$/.test(body.error ?? ''));
      if (ok) tell('committed', h('b', {}, verb === 'retry' ? 'Continued. ' : 'Cancelled. '), done);
      else if (is_unknown) tell('unknown', h('b', {}, 'Unknown. '), 'The flow may have been changed. It is safe to try again.');
      else tell('not_committed', h('b', {}, 'Not changed. '), sentence(body.message ?? body));
      is_told = ok;
    } catch (error) {
      if (!(error instanceof Refusal)) tell('unknown', h('b', {}, 'Unknown. '), 'The node did not answer. It is safe to try again.');
      else tell('not_committed', h('b', {}, 'Not changed. '), error.message);
    }
    is_busy = false;
    buttons();
    await Promise.all([load.run(), changed()]);
  };
  const ask = () => {
    tell('', h('p', {}, 'Cancel this flow? Its steps are undone, the last one first, as after an error.'),
      action('Cancel the flow', () => change('cancel', 'A worker undoes its steps.'), 'danger'), action('Let it run', () => tell('')));
    outcome.querySelector('button').focus();
  };

  const load = repeated(async () => {
    if (id === '.' || id === '..') return meta.replaceChildren('A browser cannot ask for this id. This shows it: ', h('code', {}, `kv-client flow show ${id}`));
    try {
      flow = parseData((await readAnswer(path)).text);
    } catch (error) {
      if (!(error instanceof Silence)) meta.textContent = `The flow cannot be read. ${error.message}`;
      return;
    }
    const { kind, state, started_ms, ended_ms, result } = flow;
    const end = ended_ms === null ? '' : ` · ${state === 'stuck' ? 'stuck since' : 'ended'} ${clock.format(ended_ms)}`;
    meta.replaceChildren(...textOf(kind), ` · started ${clock.format(started_ms)}`, end);
    // The end of a sleep is a few milliseconds off in each answer.
    update(condition, { ...flow, wakes_ms: flow.wakes_ms && clock.format(flow.wakes_ms) }, () => {
      const data = result !== undefined && shownLines(encoder.encode(JSON.stringify(result, null, 2)));
      return [h('p', { className: levelOf(flow) }, conditionOf(flow).flat()), data && h('pre', {}, data)];
    });
    // The message about the last change is out of date.
    if (is_told && ended_ms !== null) tell('');
    buttons();
    update(steps, [flow.steps, flow.state, flow.step], () => flow.steps.length === 0 ? [] : h('table', {},
      h('thead', {}, h('tr', {}, ['Step', 'State', 'Began', 'Took', 'Failed attempts'].map(name => h('th', { scope: 'col' }, name)))),
      h('tbody', {}, flow.steps.flatMap(step => stepRows(step, flow)))));
  });
  buttons();
  return { element, load };
}
