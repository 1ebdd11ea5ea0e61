// Which view is shown, and what keeps it up to date.

const POLL_MS = 2000;
const views = { cluster: clusterView, keys: keysView, leases: leasesView, flows: flowsView };
const place = { view: document.getElementById('view'), link: document.getElementById('link'), alarm: document.getElementById('alarm') };
const known = { cluster: null, ready: 'ok', lost_at: null, is_changed: false };
const flows_link = document.querySelector('nav a[href="#/flows"]');
let view = null, view_name = null, may_have_flows = true;

/** Returns the address of a view. The parameters are parts of an address already. */
function address(name, parameters = {}) {
  const given = Object.entries(parameters).filter(([, value]) => value);
  return `#/${name}${given.length > 0 ? '?' : ''}${given.map(([key, value]) => `${key}=${value}`).join('&')}`;
}

function navigate() {
  const [name, query = ''] = location.hash.slice(2).split('?');
  const wanted = name in views ? name : 'cluster';
  const parameters = Object.fromEntries(query.split('&').filter(Boolean).map(pair => pair.split('=')));
  if (wanted !== view_name) {
    view_name = wanted;
    place.view.replaceChildren();
    place.view.className = wanted;
    view = views[wanted](place.view);
    for (const link of document.querySelectorAll('header nav a')) {
      if (link.hash === `#/${wanted}`) link.setAttribute('aria-current', 'page');
      else link.removeAttribute('aria-current');
    }
  }
  view.open?.(parameters);
  show();
}

function show() {
  const { cluster, lost_at, ready } = known;
  place.link.textContent = lost_at ? 'No connection' : cluster ? 'Live' : 'Connecting';
  document.body.classList.toggle('lost', lost_at !== null);
  const [level, title, detail] = cluster ? state(cluster, ready) : ['good'];
  place.link.className = lost_at ? 'bad' : cluster ? level : '';
  const alarm = lost_at ? `This node has not answered since ${clock.format(lost_at)}. What you see is from then. The page keeps trying.`
    : level !== 'good' && view_name !== 'cluster' ? `${title} ${detail}` : '';
  if (place.alarm.textContent !== alarm) place.alarm.textContent = alarm;
  place.alarm.hidden = alarm === '';
  place.alarm.className = lost_at ? 'bad' : level;
  if (cluster && !lost_at) view.refresh?.(known);
}

/** Shows the link to the flows if there are any. A user who may not read them does not see it. */
const findFlows = repeated(async () => {
  try {
    const { ok, status, text } = await send('/flows?all&limit=1');
    if (ok) flows_link.hidden = text === '';
    may_have_flows = ![403, 404].includes(status);
  } catch { /* The next change leads to another attempt. */ }
});

async function poll() {
  try {
    const cluster = await read('/cluster');
    known.is_changed = cluster.rev !== known.cluster?.rev || known.lost_at !== null || known.ready !== 'ok';
    Object.assign(known, { cluster, lost_at: null });
    // Without a quorum, the answer takes long, and the state of the cluster does not wait for it.
    if (known.is_changed && known.ready === 'ok' && flows_link.hidden && may_have_flows) findFlows.run();
  } catch (error) {
    if (error instanceof Silence) known.lost_at ??= Date.now();
  }
  show();
}

/** Repeats a task while the page can be seen. */
async function repeat(task) {
  for (;;) {
    if (document.hidden) await new Promise(seen => document.addEventListener('visibilitychange', seen, { once: true }));
    await task();
    await new Promise(later => setTimeout(later, POLL_MS));
  }
}

/** Asks for the token of the port, or for a user, and starts again with it. */
function askForToken() {
  if (document.querySelector('dialog')) return;
  const name = h('input', { 'aria-label': 'User', placeholder: 'User (none for a token)', autocomplete: 'username' });
  const input = h('input', { type: 'password', 'aria-label': 'Token', placeholder: 'Password or token', required: true, autocomplete: 'off' });
  const problem = h('p', { className: 'bad', role: 'alert' });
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
    h('h1', {}, token.get() ? 'This is not the token, or it has ended' : 'This port needs a token or a user'),
    h('p', {}, 'The token is in the file that the node was started with (', h('code', {}, '--http-token-file'), '). This tab forgets it when it is closed.'),
    name, input, problem, h('div', { className: 'actions' }, h('button', { className: 'main' }, 'Open'))));
  document.body.append(dialog);
  dialog.showModal();
}

document.addEventListener('keydown', event => {
  if (event.key !== '/' || event.ctrlKey || event.metaKey || /^(INPUT|TEXTAREA)$/.test(document.activeElement.tagName)) return;
  event.preventDefault();
  if (!view.focus) {
    history.pushState(null, '', '#/keys');
    navigate();
  }
  view.focus();
});
document.title = `${location.host} · kv`;
window.addEventListener('hashchange', navigate);
navigate();
repeat(poll);
repeat(async () => {
  try {
    const { ok, body } = await send('/readyz/linearizable_read');
    known.ready = ok ? 'ok' : body.replace(/^.*? failed: /, '').trim();
  } catch { /* `poll` tells that there is no connection. */ }
});
