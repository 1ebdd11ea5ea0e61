// Lines over the last five minutes.

const CHART_MS = 300000;
const svg = (tag, attributes) => {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
};

/** Returns the smallest of 1, 2, 5, 10, 20, .. that is not below a value. */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 2, 5, 10].map(step => step * power).find(top => top >= value);
}

/**
 * Returns a figure. The samples have their age in `age_ms`, oldest first; `series` names their fields. A field that is
 * null is a gap in its line. Under the pointer, the numbers beside the names are those of that time.
 */
function chart(title, all, series, format) {
  // The node keeps a fixed number of samples, and the first of them can be older than the left edge.
  const samples = all.filter(sample => sample.age_ms <= CHART_MS);
  const top = ceiling(Math.max(...samples.flatMap(sample => series.map(([field]) => sample[field] ?? 0))));
  const x = sample => 100 - sample.age_ms / CHART_MS * 100;
  const path = field => samples.reduce((path, sample, index) => {
    if (sample[field] === null) return path;
    const is_begin = index === 0 || samples[index - 1][field] === null;
    return `${path}${is_begin ? 'M' : 'L'}${x(sample).toFixed(2)} ${(100 - sample[field] / top * 100).toFixed(2)}`;
  }, '');
  const plot = svg('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' });
  for (const y of [0, 50, 100]) plot.append(svg('path', { class: 'grid', d: `M0 ${y}H100` }));
  const cursor = svg('path', { class: 'cursor' });
  plot.append(cursor, ...series.map(([field], index) => svg('path', { class: `line line${index}`, d: path(field) })));

  const values = series.map(() => h('b'));
  const when = h('span', { className: 'when' });
  const tell = (sample, is_past) => {
    series.forEach(([field], index) => { values[index].textContent = sample ? format(sample[field]) : '–'; });
    when.textContent = is_past ? `${duration(sample.age_ms)} ago` : '';
    cursor.setAttribute('d', is_past ? `M${x(sample)} 0V100` : '');
  };
  const latest = samples.at(-1);
  tell(latest, false);
  const move = event => {
    const { left, width } = plot.getBoundingClientRect();
    const age = (1 - (event.clientX - left) / width) * CHART_MS;
    const distance = sample => Math.abs(sample.age_ms - age);
    const nearest = samples.reduce((best, sample) => distance(sample) < distance(best) ? sample : best, latest);
    tell(nearest, nearest !== latest);
  };
  const names = series.map(([, name], index) => h('span', { className: `name name${index}` }, name, ' ', values[index]));
  const empty = samples.length === 0 && h('p', { className: 'hint' }, 'The first numbers come within 10 seconds.');
  return h('figure', {},
    h('figcaption', {}, h('h2', {}, title), ...names, when),
    h('div', { className: 'plot', onpointermove: event => latest && move(event), onpointerleave: () => tell(latest, false) },
      plot, h('span', { className: 'top' }, format(top)), empty),
    h('div', { className: 'axis' }, h('span', {}, '5 min ago'), h('span', {}, 'now')));
}
