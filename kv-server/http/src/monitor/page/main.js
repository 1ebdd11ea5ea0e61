// Which view is shown, and what keeps it up to date.

const POLL_MS = 2000;
const ACCOUNT_POLL_MS = 10000;
const views = { cluster: clusterView, keys: keysView, leases: leasesView, flows: flowsView, load: loadView };
const place = { view: document.getElementById('view'), link: document.getElementById('link'), alarm: document.getElementById('alarm') };
const known = { cluster: null, ready: 'ok', lost_at: null, is_changed: false };
const keys_link = document.querySelector('nav a[href="#/keys"]');
const flows_link = document.querySelector('nav a[href="#/flows"]');
let view = null, view_name = null, may_have_flows = true, are_flows_stale = false;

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
      if (link.hash.split('?')[0] === `#/${wanted}`) link.setAttribute('aria-current', 'page');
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
  // A view that is opened later loads after this change.
  known.is_changed = false;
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
    are_flows_stale ||= known.is_changed;
    if (are_flows_stale && known.ready === 'ok' && flows_link.hidden && may_have_flows) {
      are_flows_stale = false;
      findFlows.run();
    }
  } catch (error) {
    if (error instanceof Silence) known.lost_at ??= Date.now();
  }
  show();
}

/** Repeats a task while the page can be seen. */
async function repeat(task, pause = () => POLL_MS) {
  for (;;) {
    if (document.hidden) await new Promise(seen => document.addEventListener('visibilitychange', seen, { once: true }));
    await task();
    await new Promise(later => setTimeout(later, pause()));
  }
}

/** Shows the user, and follows changes of the rights, which have no revision. */
async function pollAccount() {
  const is_first = account.answer === null;
  try {
    if (!await readAccount()) return;
  } catch {
    // `poll` tells that there is no connection.
    return;
  }
  update(document.getElementById('account'), account.user, accountLine);
  keys_link.href = address('keys', { find: toAddress(homeFolder()) });
  // A user with rights for some keys has come for those.
  if (is_first && !readsAll() && ['', '#/', '#/keys'].includes(location.hash)) {
    history.replaceState(null, '', keys_link.href);
    navigate();
  }
  // Nothing changes for the usual user with all rights.
  if (!is_first || !covers(account.write, EVERY_KEY) || !readsAll()) view.rightsChanged?.();
}

document.addEventListener('keydown', event => {
  if (event.key !== '/' || event.ctrlKey || event.metaKey || /^(INPUT|TEXTAREA)$/.test(document.activeElement.tagName)) return;
  event.preventDefault();
  if (!view.focus) {
    history.pushState(null, '', keys_link.href);
    navigate();
  }
  view.focus();
});
document.title = `${location.host} · kv`;
window.addEventListener('hashchange', navigate);
navigate();
repeat(poll);
repeat(pollAccount, () => account.answer === null ? POLL_MS : ACCOUNT_POLL_MS);
repeat(async () => {
  try {
    const { ok, body } = await send('/readyz/linearizable_read');
    known.ready = ok ? 'ok' : body.replace(/^.*? failed: /, '').trim();
  } catch { /* `poll` tells that there is no connection. */ }
});
