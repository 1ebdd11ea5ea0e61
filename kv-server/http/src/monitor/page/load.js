// View of the last minute: the times of each member, and the busiest clients and prefixes.

/** Returns a table. `columns` has a function for each heading, which gives the cell of a row. The first one names the row. */
function reportTable(rows, columns) {
  const [[, name], ...others] = Object.entries(columns);
  return table(Object.keys(columns), rows.map(row => h('tr', {},
    h('th', { scope: 'row', className: 'mono' }, name(row)),
    others.map(([heading, cell]) => h('td', { 'data-name': heading }, cell(row))))));
}

function timesTable({ members, names }) {
  const trips = members.flatMap(member => member.round_trips);
  const time = stage => ({ [stage]: { count, mean_us, max_us } }) =>
    count === 0 ? '–' : [latency(mean_us), h('small', {}, `up to ${latency(max_us)}`)];
  return reportTable(members, {
    Member: member => [names[member.id] ?? member.address, member.leader && h('small', {}, 'leader')],
    Read: time('read'),
    Write: time('write'),
    Admission: time('admission'),
    Forward: time('forward'),
    Sync: time('sync'),
    'Round trip': member => latency(trips.find(trip => trip.to === member.id)?.time_us ?? null),
    Apply: time('apply'),
    Processor: time('processor'),
  });
}

function loadReport(slow, { clients, prefixes }) {
  const counts = {
    Requests: row => number(row.counts.requests),
    Refused: row => number(row.counts.refused),
    Read: row => size(row.counts.read_bytes),
    Written: row => size(row.counts.written_bytes),
  };
  const section = (title, rows, columns) => h('section', {}, h('h2', {}, title),
    rows.length === 0 ? h('p', { className: 'hint' }, 'There were none in the last minute.') : reportTable(rows, columns));
  return [
    h('section', {},
      h('h2', {}, 'Times of the last minute'),
      h('p', { className: slow.verdict.cause ? 'hint bad' : 'hint' }, slow.verdict.message),
      slow.missing.map(member => h('p', { className: 'hint bad' }, `${member.address} is not included: ${member.reason}`)),
      timesTable(slow)),
    section('Busiest clients', clients,
      { Client: row => [row.client, h('small', {}, row.address)], ...counts, Watches: row => number(row.watches) }),
    section('Busiest prefixes', prefixes, { Prefix: row => row.prefix, ...counts }),
  ];
}

function loadView(root) {
  const report = h('div', {}, h('section', {}, h('p', { className: 'hint' }, 'Loading')));
  root.append(report);
  const { run } = repeated(async () => {
    try {
      const answers = await Promise.all([read('/slow'), read('/top')]);
      update(report, answers, () => loadReport(...answers));
    } catch (error) {
      if (error instanceof Silence) return;
      update(report, error.message, () => h('section', {}, h('p', { className: 'hint bad' }, `The load cannot be read. ${error.message}`)));
    }
  });
  return { open: run, refresh: run };
}
