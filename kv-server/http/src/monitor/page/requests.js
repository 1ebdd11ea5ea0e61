// Requests to the node that served this page, and the outcomes of writes.

// What changes all the time is read again after so many times the time that reading it took.
const LOAD_REST = 20;
// Larger values are written with a plain request, because etcd's API takes only 1.5 MiB by default.
const TXN_VALUE_SIZE_MAX = 1024 * 1024;

/** The node did not answer. */
class Silence extends Error {}
/** The node refused a request. It had no effect. */
class Refusal extends Error {}

// The token stays in this tab: it is gone when the tab is closed.
const token = {
  get: () => sessionStorage.getItem('token') ?? '',
  set: text => sessionStorage.setItem('token', text),
  forget: () => sessionStorage.removeItem('token'),
};

/** Sends a request: GET without a body, PUT with bytes, else POST with JSON. Returns any answer. */
async function send(path, body, conditions = {}) {
  const headers = { ...conditions, ...token.get() && { authorization: `Bearer ${token.get()}` } };
  const request = { headers, cache: 'no-store', signal: AbortSignal.timeout(20000) };
  if (body instanceof Uint8Array) Object.assign(request, { method: 'PUT', body });
  else if (body !== undefined) Object.assign(request, { method: 'POST', body: JSON.stringify(body) });
  let answer, text;
  try {
    answer = await fetch(path, request);
    text = await answer.text();
  } catch {
    throw new Silence('The node does not answer.');
  }
  if (answer.status === 401) {
    askForToken();
    throw new Refusal('The token is missing, wrong, or has ended.');
  }
  const is_json = /^application\/json(;|$)/.test(answer.headers.get('content-type'));
  return { ok: answer.ok, status: answer.status, headers: answer.headers, text, body: is_json ? JSON.parse(text) : text };
}

/** Returns a token for a user with a password. */
async function logIn(name, password) {
  const request = { method: 'POST', body: JSON.stringify({ name, password }), cache: 'no-store' };
  const answer = await fetch('/v3/auth/authenticate', request);
  const said = await answer.json();
  if (!answer.ok) throw new Refusal(sentence(said.message));
  return said.token;
}

const sentence = text => {
  const plain = String(text).replace(/^etcdserver: /, '');
  return `${plain[0]?.toUpperCase() ?? ''}${plain.slice(1)}${/[.!?]$/.test(plain) ? '' : '.'}`;
};

/** Sends a request that must succeed. Returns the whole answer. */
async function readAnswer(path, body) {
  const answer = await send(path, body);
  if (!answer.ok) throw new Refusal(sentence(answer.body.message ?? answer.body));
  return answer;
}

/** Sends a request that reads. Returns the body of the answer. */
const read = async (path, body) => (await readAnswer(path, body)).body;

/**
 * Returns a task that never runs twice at the same time. `run` begins it, or lets it run once more. `follow` begins it
 * if the store has changed meanwhile and the task has rested.
 */
function repeated(task) {
  let running = null, is_wanted = false, is_stale = false, rest_until = 0;
  const work = async () => {
    while (is_wanted) {
      const begun = Date.now();
      is_wanted = is_stale = false;
      await task();
      rest_until = Date.now() + LOAD_REST * (Date.now() - begun);
    }
  };
  const run = () => {
    is_wanted = true;
    running ??= work().finally(() => { running = null; });
    return running;
  };
  const follow = is_changed => {
    is_stale ||= is_changed;
    if (is_stale && running === null && Date.now() > rest_until) run();
  };
  return { run, follow };
}

/** Returns a key as it is, or as it was at a revision; `null` if it did not exist. */
async function readKey(key, revision = 0) {
  const { kvs = [] } = await read('/v3/kv/range', { key: toBase64(key), revision: String(revision) });
  return kvs.length === 0 ? null : itemOf(kvs[0]);
}

const itemOf = kv => ({
  value: fromBase64(kv.value ?? ''),
  revision: Number(kv.mod_revision),
  created: Number(kv.create_revision),
  version: Number(kv.version),
  lease: kv.lease ? BigInt(kv.lease).toString(16) : null,
});

/**
 * Changes a key if its last write is still `revision`, or if there is no key for 0. So no write of another client
 * is lost, and a second attempt does no harm. `value` is `null` to remove the key.
 */
async function write(key, revision, value, has_lease) {
  try {
    const is_plain = value?.length > TXN_VALUE_SIZE_MAX;
    return await (is_plain ? writePlain(key, revision, value) : writeTxn(key, revision, value, has_lease));
  } catch (error) {
    if (error instanceof Refusal) return { outcome: 'not_committed', reason: error.message };
    return { outcome: 'unknown', token: null };
  }
}

/** Sends a write. A proxy that reports a failure of the node cannot know whether the write was applied. */
async function sendWrite(path, body, conditions) {
  const answer = await send(path, body, conditions);
  const { outcome, code } = answer.body ?? {};
  // The node names an outcome, or one of gRPC's codes. A proxy may answer in JSON too.
  const is_from_node = outcome !== undefined || (Number.isInteger(code) && code <= 16);
  if (answer.status >= 500 && !is_from_node) throw new Silence('The node does not answer.');
  return answer;
}

async function writePlain(key, revision, value) {
  const condition = revision === 0 ? { 'if-none-match': '*' } : { 'if-match': `"${revision}"` };
  // With a plain slash, the browser would take a `..` in the key for a part of the path.
  const { body: said } = await sendWrite(`/kv/${toAddress(key).replaceAll('/', '%2f')}`, value, condition);
  if (said.outcome === 'committed') return { outcome: 'committed', revision: said.rev };
  if (said.outcome === 'unknown') return { outcome: 'unknown', token: said.token };
  if (said.reason === 'condition_failed') return { outcome: 'not_committed', present: await readKey(key) };
  return { outcome: 'not_committed', reason: sentence(said.message ?? said) };
}

async function writeTxn(key, revision, value, has_lease) {
  const name = toBase64(key);
  const condition = revision === 0 ? { target: 'CREATE', create_revision: '0' } : { target: 'MOD', mod_revision: String(revision) };
  const change = value === null ? { request_delete_range: { key: name } }
    : { request_put: { key: name, value: toBase64(value), ignore_lease: has_lease } };
  const body = { compare: [{ key: name, ...condition }], success: [change], failure: [{ request_range: { key: name } }] };
  const { ok, body: said } = await sendWrite('/v3/kv/txn', body);
  if (ok && said.succeeded) return { outcome: 'committed', revision: Number(said.header.revision) };
  if (ok) {
    const [found] = said.responses?.[0]?.response_range?.kvs ?? [];
    return { outcome: 'not_committed', present: found ? itemOf(found) : null };
  }
  // DEADLINE_EXCEEDED is the code of an unknown outcome, with the token that settles it. INTERNAL names the revision.
  if (said.code === 4) return { outcome: 'unknown', token: said.details?.[0]?.metadata?.token ?? null };
  const committed = said.code === 13 && /committed at revision (\d+)/.exec(said.message);
  if (committed) return { outcome: 'committed', revision: Number(committed[1]) };
  return { outcome: 'not_committed', reason: sentence(said.message ?? said) };
}

/** Settles a write of unknown outcome. */
async function resolve(token) {
  try {
    const { body } = await send(`/resolve/${token}`, {});
    if (body.outcome === 'committed') return { outcome: 'committed', revision: body.rev };
    if (body.outcome === 'not_committed') return { outcome: 'not_committed', reason: sentence(body.message) };
    return { outcome: 'unknown', token: body.token, reason: sentence(body.message ?? 'it cannot be settled now') };
  } catch (error) {
    return { outcome: 'unknown', token, reason: error.message };
  }
}
