// View of the cluster: its members, and their load.

// Age from which a backup is shown as a warning: a minute more than the longest `backup_every`.
const BACKUP_AGE_LATE_MS = 360000;

/** Returns a member as the subject of a sentence. If any member has a name other than the id of its node, all go by their names. */
function labelOf(members, id) {
  const name = members.find(member => member.id === id)?.name;
  return name && members.some(member => member.name && member.name !== String(member.id)) ? `Member ${name}` : `Node ${id}`;
}

/** Returns the state of the cluster in two sentences, with how bad it is, and what to type if it stays so. */
function state({ members, node, description, standby, faults_enabled }, ready) {
  const { leader, term, unreached, not_ready } = description;
  const label = id => labelOf(members, id);
  const voters = members.filter(member => member.voter);
  const answering = voters.filter(member => member.answers).length;
  const quorum = Math.floor(voters.length / 2) + 1;
  const silent = members.filter(member => !member.answers);
  const silence = silent.map(member => `${label(member.id)} does not answer.`).join(' ');
  if (members.length === 0) return ['warn', 'This node has no cluster yet.', 'It waits for the other members.'];
  if (answering < quorum && leader === null) {
    const unknown = 'This node serves only stale reads. The others may be down, or may still serve on the other side of a partition.';
    return ['bad', 'This node cannot reach a quorum.', `${silence} ${unknown}`, ['To ask all members:', 'kv-client status']];
  }
  if (leader === null) return ['warn', 'There is no leader.', 'An election takes a moment. Requests wait for it.'];
  if (standby?.state === 'fenced') return ['warn', 'This cluster is fenced.', 'Its standby is taking over, or has done so. It serves no client.'];
  if (standby?.state === 'halted') return ['bad', 'Following has halted.', 'It keeps its copy, and serves stale reads.', ['To see what you can do:', 'kv-client follow status']];
  const own = not_ready.find(member => member.id === node);
  if (own) return ['bad', 'This node is not ready.', `${sentence(own.reason)} ${label(leader)} leads in term ${term}.`];
  if (ready !== 'ok') return ['bad', 'Reads are not answered.', sentence(ready)];
  const spare = answering - quorum;
  const reserve = spare > 0 ? `The cluster can lose ${plural(spare, 'voter')}.`
    : voters.length === 1 ? 'There is no other copy of the data.' : 'The cluster cannot lose another voter.';
  const leads = `${label(leader)} leads in term ${term}. ${reserve}`;
  // The command has the id, because a name may need quotes or match another member.
  const lost = silent.find(member => unreached.some(link => link.from === leader && link.to === member.id));
  // A member can cut itself off, and no other one then knows of the fault.
  const remedy = faults_enabled ? ['An injected fault may be the cause. To list them:', 'kv-client fault show']
    : lost && [`If ${label(lost.id).replace(/^./, first => first.toLowerCase())} is gone for good:`, `kv-client member remove ${lost.id}`];
  if (silent.length > 0) return ['warn', silence, leads, remedy];
  const led = `${label(leader)} leads in term ${term}.`;
  if (not_ready.length > 0) return ['warn', `${label(not_ready[0].id)} is not ready.`, `${sentence(not_ready[0].reason)} ${led}`];
  if (unreached.length > 0) return ['warn', 'Some members do not reach each other.', led];
  const all = members.length === 1 ? 'The node answers.' : `All ${members.length} members answer.`;
  return ['good', all, leads];
}

/** Returns how far the backups reach, and why they fail if they do. */
function backupLine({ rev, age_ms, error, verified_rev, verify_error }) {
  const is_bad = error !== null || verify_error !== null || age_ms > BACKUP_AGE_LATE_MS;
  const reach = rev === null ? `No backup can be restored yet, after ${duration(age_ms)}.`
    : `The newest backup is ${age_ms < 1000 ? 'less than 1 s' : duration(age_ms)} old, and restores revision ${rev}.`;
  const verified = verified_rev === null ? ' No node has verified it yet.' : ` It is verified up to revision ${verified_rev}.`;
  return h('p', { className: `backup ${is_bad ? 'warn' : 'quiet'}` }, reach, rev !== null && verified,
    error !== null && ` The last attempt failed: ${error}`, verify_error !== null && ` The verification fails at ${verify_error}`);
}

/** Returns what the cluster follows, and how far it is behind. */
function standbyLine({ state, source, lag_ms, copied_keys, error }) {
  const lag = lag_ms === null ? 'The lag is not known yet.' : `It is ${lag_ms < 1000 ? 'less than 1 s' : duration(lag_ms)} behind.`;
  const step = { switching: 'A switch has begun.', ready: 'The source is fenced, and the switch waits for its last step.' }[state];
  const parts = [`This cluster follows ${source}, and takes no writes.`, copied_keys === null ? lag : `It has copied ${plural(copied_keys, 'key')} so far.`,
    step, error && sentence(error)];
  return h('p', { className: `standby ${error ? 'warn' : ''}` }, parts.filter(Boolean).join(' '));
}

function memberRow(member, own, label) {
  const role = member.answers ? member.role : 'no answer';
  const lag = member.lag === null ? '–' : member.lag === 0 ? '0' : plural(member.lag, 'entry', 'entries');
  const contact = member.contact_ms === null ? '–' : member.contact_ms < 2000 ? 'now' : `${duration(member.contact_ms)} ago`;
  const node = member.name && member.name !== String(member.id) && `node ${member.id}`;
  const notes = [node, member.id === own && 'this node', !member.voter && 'no vote'].filter(Boolean).join(', ');
  return h('tr', { className: member.answers ? '' : 'silent' },
    h('th', { scope: 'row' }, label(member.id), notes && h('small', {}, notes)),
    h('td', { className: `role ${role.replace(' ', '-')}`, 'data-name': 'Role' }, role),
    h('td', { 'data-name': 'Lag' }, lag),
    h('td', { 'data-name': 'Last contact' }, contact),
    h('td', { 'data-name': 'Running for' }, member.uptime_ms === null ? '–' : duration(member.uptime_ms)),
    h('td', { 'data-name': 'Version' }, member.version ?? '–'),
    h('td', { 'data-name': 'Memory' }, member.memory_bytes === null ? '–' : size(member.memory_bytes)),
    h('td', { 'data-name': 'Free disk' }, member.disk_free_bytes === null ? '–' : size(member.disk_free_bytes)),
    h('td', { 'data-name': 'Address', className: 'mono' }, member.address));
}

function clusterView(root) {
  const headline = h('section', { className: 'headline' });
  const members = h('section');
  // Unlike `:hover`, these events end when a finger leaves the screen.
  let is_pointed_at = false;
  const load = h('section', { className: 'charts', onpointerenter: () => { is_pointed_at = true; }, onpointerleave: () => { is_pointed_at = false; } });
  const network = h('section', { className: 'network' });
  root.append(headline, members, network, load);
  const columns = ['Member', 'Role', 'Lag', 'Last contact', 'Running for', 'Version', 'Memory', 'Free disk', 'Address'];
  return {
    refresh({ cluster, ready }) {
      const label = id => labelOf(cluster.members, id);
      const faults = injectedFaults(cluster.description, label);
      const [level, title, detail, advice] = state(cluster, ready);
      const remedy = faults.length > 0 ? ['To end them:', 'kv-client fault heal'] : advice;
      const is_open = cluster.members.some(member => member.encrypted === false);
      update(headline, [level, title, detail, remedy, faults, cluster.rev, is_open, cluster.backup, cluster.standby], () => [
        h('h1', { className: level }, title),
        h('p', {}, detail, ' ', h('span', { className: 'quiet' }, `Revision ${cluster.rev}.${is_open ? ' Traffic is not encrypted.' : ''}`)),
        faults.length > 0 && h('p', { className: 'injected warn' }, `Injected faults: ${faults.join('; ')}.`),
        remedy && h('p', { className: 'hint' }, `${remedy[0]} `, h('code', {}, remedy[1])),
        cluster.standby?.source && standbyLine(cluster.standby),
        cluster.backup && backupLine(cluster.backup),
      ]);
      update(members, [cluster.members, cluster.node], () => h('table', { className: 'members' },
        h('thead', {}, h('tr', {}, columns.map(name => h('th', { scope: 'col' }, name)))),
        h('tbody', {}, cluster.members.map(member => memberRow(member, cluster.node, label)))));
      network.hidden = cluster.members.length < 2;
      if (!network.hidden) network.replaceChildren(linksFigure(cluster, label), electionList(cluster.description, label));
      // A chart that is being read stays.
      if (is_pointed_at && load.hasChildNodes()) return;
      load.replaceChildren(
        chart('Requests per second', cluster.load, [['reads', 'reads'], ['writes', 'writes']], value => short.format(value)),
        chart('Latency', cluster.load, [['p50_us', 'p50'], ['p99_us', 'p99']], latency));
    },
  };
}
