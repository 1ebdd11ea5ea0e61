// The links between the members, and their recent elections.

/** Returns `up`, `down`, or `unknown` for a link about which no member that answers can tell. */
function linkState({ node, description }, one, other) {
  const ends = [one.id, other.id];
  if (description.injected.some(({ from, to, effect }) => effect === 'cut' && ends.includes(from) && ends.includes(to))) return 'down';
  if (description.unreached.some(({ from, to }) => ends.includes(from) && ends.includes(to))) return 'down';
  if (one.answers && other.answers) return 'up';
  if (ends.includes(node)) return 'down';
  return [one, other].some(member => member.answers && member.id === description.leader) ? 'up' : 'unknown';
}

/** Returns a phrase for each injected fault. One that is the same in both directions has a single phrase. */
function injectedFaults({ injected }, label) {
  return injected.flatMap(({ from, to, effect, amount }) => {
    const is_mutual = injected.some(other => other.from === to && other.to === from && other.effect === effect && other.amount === amount);
    if (is_mutual && from > to) return [];
    const what = { cut: 'is cut', loss: `loses ${amount / 10000}%`, delay: `is delayed by ${latency(amount)}` }[effect];
    return `${label(from)} ${is_mutual ? '↔' : '→'} ${label(to)} ${what}`;
  });
}

function linksFigure(cluster, label) {
  const { members, description } = cluster;
  const radius = members.length > 7 ? 13 : 22;
  const points = members.map((member, index) => {
    const angle = 2 * Math.PI * index / members.length;
    return { member, x: 160 + 120 * Math.sin(angle), y: 100 - 75 * Math.cos(angle) };
  });
  const height = Math.max(...points.map(point => point.y)) + 25;
  const drawing = svg('svg', { viewBox: `0 0 320 ${height}`, role: 'img', 'aria-label': 'Links between the members' });
  const broken = [];
  for (const [index, one] of points.entries()) {
    for (const other of points.slice(index + 1)) {
      // A learner talks only to the leader.
      const ends = [one.member, other.member];
      if (ends.some(end => !end.voter) && ends.every(end => end.id !== description.leader)) continue;
      const state = linkState(cluster, ...ends);
      drawing.append(svg('line', { x1: one.x, y1: one.y, x2: other.x, y2: other.y, class: state }));
      if (state === 'down') broken.push(ends.map(end => label(end.id)).join(' – '));
    }
  }
  for (const { member, x, y } of points) {
    const role = member.id === description.leader ? 'leads' : member.answers ? 'answers' : 'unknown';
    const text = svg('text', { x, y, class: role });
    text.textContent = member.name && member.name.length <= 5 ? member.name : member.id;
    drawing.append(svg('circle', { cx: x, cy: y, r: radius, class: role }), text);
  }
  const legend = broken.length === 0 ? 'No link is known to be down.' : `No answer: ${broken.join(', ')}.`;
  return h('div', { className: 'links' }, h('h2', {}, 'Links'), drawing,
    h('p', { className: 'quiet' }, legend, drawing.querySelector('line.unknown') && ' This node cannot see the dotted links.'));
}

function electionList({ elections }, label) {
  const item = ({ term, leader, age_ms }) =>
    h('li', {}, `Term ${term}: ${label(leader)}`, h('span', { className: 'quiet' }, `, first seen ${duration(age_ms)} ago`));
  return h('div', { className: 'elections' }, h('h2', {}, 'Recent elections'),
    elections.length === 0 ? h('p', { className: 'quiet' }, 'None is known here.') : h('ul', {}, elections.slice(0, 5).map(item)));
}
