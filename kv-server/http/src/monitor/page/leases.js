// View of the leases, and of the locks and elections among them.

// Locks whose queue is looked up.
const LOCKS_MAX = 50;

/** Returns the name of the lock that a key stands for: it is followed by the lease. */
function lockOf(key, lease) {
  const name = line(key);
  return name.endsWith(`/${lease}`) ? name.slice(0, -lease.length - 1) : null;
}

/** Returns the locks among the leases, each with its queue. The key that was created first holds it. */
async function locksOf(leases) {
  const names = new Map();
  for (const { lease, keys } of leases) {
    for (const key of keys.map(entry => bytesOf(entry, 'key'))) {
      if (lockOf(key, lease) !== null) names.set(toAddress(key.subarray(0, key.length - lease.length)), null);
    }
  }
  const find = async prefix => {
    const { keys } = await read(`/keys?prefix=${prefix}&limit=500&readable`);
    const queue = keys.filter(item => item.lease && lockOf(bytesOf(item, 'key'), item.lease) !== null);
    return { prefix, queue: queue.sort((one, other) => one.create_rev - other.create_rev) };
  };
  const locks = await Promise.all([...names.keys()].slice(0, LOCKS_MAX).map(find));
  return locks.filter(({ queue }) => queue.length > 0);
}

function lockRow({ prefix, queue: [holder, ...waiting] }, leases) {
  const value = bytesOf(holder, 'value');
  const lease = leases.find(({ lease }) => lease === holder.lease);
  return h('tr', {},
    h('th', { scope: 'row', className: 'mono' }, h('a', { href: address('keys', { find: prefix }) }, shown(fromAddress(prefix).slice(0, -1)))),
    h('td', { 'data-name': 'Held by', className: 'mono' }, value?.length ? shown(value) : `lease ${holder.lease}`),
    h('td', { 'data-name': 'Fencing token' }, String(holder.create_rev)),
    h('td', { 'data-name': 'Waiting' }, waiting.length === 0 ? '–' : number(waiting.length)),
    h('td', { 'data-name': 'Ends in' }, lease ? duration(lease.left_ms) : '–',
      lease && h('small', {}, `renewed ${duration(Math.max(lease.ttl_ms - lease.left_ms, 0))} ago`)));
}

function leaseRow({ lease, ttl_ms, left_ms, count, keys }) {
  const link = entry => {
    const key = bytesOf(entry, 'key');
    return h('a', { href: address('keys', { key: toAddress(key) }) }, shown(key));
  };
  const rest = count - Math.min(keys.length, 3);
  return h('tr', {},
    h('th', { scope: 'row', className: 'mono' }, lease),
    h('td', { 'data-name': 'Ends in' }, duration(left_ms), h('small', {}, `of ${duration(ttl_ms)}`)),
    h('td', { 'data-name': 'Keys', className: 'mono links' }, keys.slice(0, 3).map(link), rest > 0 && h('small', {}, keys.length > 0 ? `and ${number(rest)} more` : `${plural(rest, 'key')} that you may not read`),
      count === 0 && '–'));
}

const table = (columns, rows) => h('table', {}, h('thead', {}, h('tr', {}, columns.map(name => h('th', { scope: 'col' }, name)))), h('tbody', {}, rows));

function leasesView(root) {
  const locks = h('section', {}, h('h2', {}, 'Locks and elections'), h('p', { className: 'hint' }, 'Loading'));
  const all = h('section');
  root.append(locks, all);
  const load = async () => {
    try {
      const page = await read('/leases?limit=200&readable');
      const found = await locksOf(page.leases);
      update(locks, [found, page.leases, readsAll()], () => [
        h('h2', {}, 'Locks and elections'),
        found.length === 0
          ? h('p', { className: 'hint' }, readsAll() ? 'No lock is held. ' : 'No lock is held among your keys. ', h('code', {}, 'kv-client lock NAME -- COMMAND'), ' takes one.')
          : table(['Name', 'Held by', 'Fencing token', 'Waiting', 'Ends in'], found.map(lock => lockRow(lock, page.leases))),
      ]);
      update(all, page.leases, () => [
        h('h2', {}, 'Leases'),
        page.leases.length === 0
          ? h('p', { className: 'hint' }, 'There are no leases. A key with a lease is removed when no client renews it.')
          : table(['Lease', 'Ends in', 'Keys'], page.leases.map(leaseRow)),
        page.next && h('p', { className: 'hint' }, 'These are the first 200 leases.'),
      ]);
    } catch (error) {
      if (!(error instanceof Silence)) {
        update(locks, error.message, () => [h('h2', {}, 'Locks and elections'), h('p', { className: 'hint bad' }, `The leases cannot be read. ${error.message}`)]);
      }
    }
  };
  return { open: load, refresh: load };
}
