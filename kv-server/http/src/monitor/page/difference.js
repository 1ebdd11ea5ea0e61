// The difference between two values, line by line.

// Maximum number of pairs of lines that are compared. Beyond it, the changed part is shown as removed and added.
const PAIRS_MAX = 4000000;
// Number of unchanged lines around a change, and of all lines that are shown.
const CONTEXT_LINES = 3, DIFFERENCE_LINES_MAX = 2000;

/** Returns `[mark, line]` for the lines of both texts, with the mark `-`, `+` or a space. */
function markedLines(before, after) {
  let head = 0, tail = 0;
  const shorter = Math.min(before.length, after.length);
  while (head < shorter && before[head] === after[head]) head++;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const kept = lines => lines.map(text => [' ', text]);
  const middle = markedChanges(before.slice(head, before.length - tail), after.slice(head, after.length - tail));
  return [...kept(before.slice(0, head)), ...middle, ...kept(before.slice(before.length - tail))];
}

/** As `markedLines`, by the longest common subsequence. */
function markedChanges(before, after) {
  if (before.length * after.length > PAIRS_MAX) return [...before.map(text => ['-', text]), ...after.map(text => ['+', text])];
  // Number of lines that the rests of both texts have in common, for each pair of beginnings.
  const width = after.length + 1;
  const common = new Uint16Array((before.length + 1) * width);
  for (let i = before.length - 1; i >= 0; i--) {
    for (let j = after.length - 1; j >= 0; j--) {
      const at = i * width + j;
      common[at] = before[i] === after[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  const marked = [];
  for (let i = 0, j = 0; i < before.length || j < after.length;) {
    if (before[i] === after[j]) {
      marked.push([' ', before[i++]]);
      j++;
    } else if (j === after.length || i < before.length && common[(i + 1) * width + j] >= common[i * width + j + 1]) {
      marked.push(['-', before[i++]]);
    } else {
      marked.push(['+', after[j++]]);
    }
  }
  return marked;
}

/** Returns an element with the lines in which two values differ, and those around them. */
function differenceOf(before, after) {
  if (same(before, after)) return h('p', {}, 'The values are equal.');
  if (!isUtf8(before) || !isUtf8(after)) return h('p', {}, `The values are not text. They have ${size(before.length)} and ${size(after.length)}.`);
  const marked = markedLines(decoder.decode(before).split('\n'), decoder.decode(after).split('\n'));
  const isShown = at => marked.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1).some(([mark]) => mark !== ' ');
  const element = h('pre', { className: 'difference' });
  for (const [at, [mark, text]] of marked.entries()) {
    if (element.childElementCount >= DIFFERENCE_LINES_MAX) {
      element.append(h('em', {}, 'There are more lines. Download both versions to see all.'));
      break;
    }
    const tag = { '-': 'del', '+': 'ins', ' ': 'span' }[mark];
    const cut = text.length > SHOWN_SIZE_MAX && h('em', {}, ' and more');
    if (isShown(at)) element.append(h(tag, {}, `${mark} `, textOf(text.slice(0, SHOWN_SIZE_MAX)), cut));
    else if (at === 0 || isShown(at - 1)) element.append(h('em', {}, '…'));
  }
  return element;
}
