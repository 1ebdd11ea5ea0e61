// One key: its value, which can be changed, and its history.

// Texts that were changed but not saved, by key. They stay while other keys are looked at.
const drafts = new Map();
window.addEventListener('beforeunload', event => { if (drafts.size > 0) event.preventDefault(); });

// Part of an earlier version that is shown, in bytes.
const SHOWN_SIZE_MAX = 65536;

const back = query => h('a', { className: 'back', href: address('keys', query) }, 'All keys');

/** Shows the outcome of a write. `again` sends it once more, and `settled` gets the outcome that a token was settled to. */
function tellOutcome(place, result, again, settled) {
  const { outcome, revision, reason, token } = result;
  const texts = {
    committed: () => [h('b', {}, 'Committed'), ` at revision ${revision}.`],
    not_committed: () => [h('b', {}, 'Not committed. '), reason, ' ', action('Try again', again)],
    unknown: () => token ? [
      h('b', {}, 'Unknown. '), reason ?? 'The write may be applied now, later or never.', ' ',
      action('Settle it', async () => {
        place.replaceChildren('Settling');
        settled(await resolve(token));
      }),
    ] : [
      h('b', {}, 'Unknown. '), 'The node did not answer. It is safe to try again: the key is only written if it has not changed since. ',
      action('Try again', again),
    ],
  };
  place.className = `outcome ${outcome}`;
  place.replaceChildren(...texts[outcome]().filter(Boolean));
}

/** Returns the pane of one key. `changed` is called when it finds a new version, whichever client has written it. */
function keyPane(name, query, changed) {
  const key = fromAddress(name);
  const outcome = h('div', { className: 'outcome', role: 'status' });
  const meta = h('p', { className: 'quiet' }, 'Loading');
  const versions = h('div', { className: 'versions' });
  const keep = () => {
    drafts.set(name, { ...field.draft(), base });
    buttons();
  };
  // To format a value for reading is no change that would have to be saved or discarded.
  const field = valueField(keep, () => drafts.has(name) ? keep() : buttons());
  const export_value = action('Download', () => download(key, present.value));
  field.addTool(export_value);
  const save = action('Save', () => put(), 'main');
  const discard = action('Discard changes', () => take(present));
  const remove = action('Delete', () => ask());
  const form = h('div', { hidden: true }, ...field.elements, h('div', { className: 'actions' }, save, discard, remove));
  const element = h('article', {}, back(query), h('h1', { className: 'mono' }, shown(key)), meta, form, outcome, versions);

  // `present` is the key as last read. `base` is what the text began with: a save replaces nothing else.
  // In a conflict, the user chooses first.
  let present, base = null, is_busy = false, is_conflict = false, told = null;
  const nothing = { value: new Uint8Array(), revision: 0, lease: null };

  const buttons = () => {
    const is_changed = drafts.has(name);
    const is_read_only = !mayWrite(key);
    field.setReadOnly(is_read_only);
    export_value.hidden = present === null;
    save.hidden = is_read_only;
    save.disabled = is_read_only || is_busy || is_conflict || !is_changed && !field.isReformatted() && present !== null;
    save.textContent = present === null ? 'Create again' : 'Save';
    discard.hidden = !is_changed && !field.isReformatted();
    discard.textContent = is_changed ? 'Discard changes' : 'Show as stored';
    remove.hidden = is_read_only || is_changed || present === null;
    remove.disabled = is_busy;
  };
  const describe = () => {
    const { revision, version, created, lease, value } = present ?? nothing;
    meta.textContent = present === null ? 'This key does not exist.'
      : [size(value.length), `revision ${revision}`, `${plural(version, 'write')} since revision ${created}`,
        lease && `lease ${lease}`, !mayWrite(key) && 'read only'].filter(Boolean).join(' · ');
    form.hidden = false;
    buttons();
  };
  const take = item => {
    is_conflict = false;
    drafts.delete(name);
    base = item ?? nothing;
    field.set(base.value);
    outcome.replaceChildren();
    describe();
  };
  /** Returns whether the text stands for this value. */
  const isWritten = value => {
    try {
      return same(field.get(), value);
    } catch {
      return false;
    }
  };
  const tellWritten = () => {
    take(present);
    outcome.className = 'outcome';
    outcome.replaceChildren(present === null ? 'The key is gone already.' : `The key has this value since revision ${present.revision}.`);
  };
  /** Tells that another client has changed the key, and lets the user choose. */
  const conflict = is_refused => {
    is_conflict = true;
    buttons();
    const mine = () => {
      is_conflict = false;
      base = present ?? nothing;
      keep();
      put();
    };
    const what = present === null ? 'Another client has deleted the key.' : `Another client has written revision ${present.revision}.`;
    outcome.className = 'outcome not_committed';
    outcome.replaceChildren(is_refused ? h('b', {}, 'Not committed. ') : '', what, ' Your value is still here. ',
      action('Show the new value', () => take(present)), action('Save mine instead', mine));
  };
  const put = async () => {
    let value;
    try {
      value = field.get();
    } catch (error) {
      outcome.className = 'outcome not_committed';
      return outcome.replaceChildren(error.message);
    }
    if (field.isReformatted()) keep();
    await change(value);
  };
  const change = async value => {
    is_busy = true;
    buttons();
    outcome.className = 'outcome';
    outcome.replaceChildren('Waiting for a majority');
    const result = await write(key, base.revision, value, base.lease !== null);
    is_busy = false;
    const { outcome: word, present: found } = result;
    if (word === 'not_committed' && found !== undefined) {
      present = found;
      const is_done = value === null ? found === null : found !== null && same(found.value, value);
      if (!is_done) {
        // `refresh` must not tell the same conflict again, without the outcome.
        told = (present ?? nothing).revision;
        describe();
        conflict(true);
        changed();
      } else tellWritten();
      return refresh();
    }
    await finish(result, value);
  };
  const finish = async (result, value) => {
    if (result.outcome === 'committed') {
      drafts.delete(name);
      await refresh();
    }
    buttons();
    tellOutcome(outcome, result, () => change(value), settled => finish(settled, value));
    if (result.outcome === 'unknown') await refresh();
  };
  const ask = () => {
    outcome.className = 'outcome';
    outcome.replaceChildren('Delete this key? ', action('Delete it', () => change(null), 'danger'), action('Keep it', () => outcome.replaceChildren()));
    outcome.querySelector('button').focus();
  };

  const refresh = async () => {
    let found;
    try {
      found = await read(`/history?key=${name}&limit=50`);
      const newest = found.versions[0];
      const revision = !newest || newest.event === 'delete' ? 0 : newest.rev;
      if (present === undefined || (present?.revision ?? 0) !== revision) present = revision === 0 ? null : await readKey(key);
    } catch (error) {
      if (!(error instanceof Silence)) meta.textContent = `The key cannot be read. ${error.message}`;
      return;
    }
    const draft = drafts.get(name);
    if (!draft) {
      if (base?.revision !== (present ?? nothing).revision || form.hidden) {
        base = present ?? nothing;
        field.follow(base.value);
      }
    } else if (form.hidden) {
      base = draft.base;
      field.restore(draft);
    }
    describe();
    const newest = (present ?? nothing).revision;
    if (draft && !is_busy && base.revision !== newest && told !== newest) {
      // A write of unknown outcome may have been applied.
      if (present !== null && isWritten(present.value)) tellWritten();
      else conflict(false);
    }
    if (told !== null && told !== newest) changed();
    // What happens during a write is told after it.
    if (!is_busy) told = newest;
    const reuse = old => {
      field.set(old);
      keep();
      field.focus();
    };
    update(versions, [found, mayWrite(key)], () => historyOf(key, found, reuse));
  };
  element.addEventListener('keydown', event => {
    if ((event.ctrlKey || event.metaKey) && ['Enter', 's'].includes(event.key)) {
      event.preventDefault();
      if (!save.disabled) put();
    }
  });
  return { element, refresh };
}

/** Returns the list of versions. `reuse` puts an earlier value into the text field. */
function historyOf(key, { versions, more, oldest }, reuse) {
  const row = ({ event, rev, time_ms, by, size: length, ...entry }, place) => {
    const value = bytesOf(entry, 'value');
    const when = time_ms > 0 && clock.format(time_ms);
    const summary = h('summary', {}, h('span', { className: 'rev' }, String(rev)),
      h('span', { className: 'value' }, event === 'delete' ? h('em', {}, 'deleted') : value.length === 0 ? h('em', {}, 'empty') : shown(value)),
      (when || by) && h('time', {}, [when, by && `by ${by}`].filter(Boolean).join(' ')));
    if (event === 'delete') return h('div', { className: 'version' }, ...summary.childNodes);
    const whole = h('pre');
    const difference = h('div');
    const showDifference = async (earlier, later) => {
      try {
        const [before, after] = await Promise.all([readKey(key, earlier), readKey(key, later)]);
        difference.replaceChildren(h('p', { className: 'quiet' }, `From revision ${earlier} to ${later}`), differenceOf(before.value, after.value));
      } catch (error) {
        difference.replaceChildren(h('p', { className: 'bad' }, error.message));
      }
    };
    const open = async () => {
      if (whole.hasChildNodes()) return;
      try {
        const old = value.length === length ? value : (await readKey(key, rev)).value;
        if (isLargeBinary(old)) whole.append(dump(old));
        else for (const part of shownLines(old.subarray(0, SHOWN_SIZE_MAX))) whole.append(part);
        if (!isLargeBinary(old) && old.length > SHOWN_SIZE_MAX) whole.append(h('em', {}, ` and ${size(old.length - SHOWN_SIZE_MAX)} more`));
        whole.after(action('Download this version', () => download(key, old)));
        const previous = versions[place + 1];
        if (previous && previous.event !== 'delete') whole.after(action('Show what it changed', () => showDifference(previous.rev, rev)));
        if (place > 0 && versions[0].event !== 'delete') whole.after(action('Compare with the newest', () => showDifference(rev, versions[0].rev)));
        if (mayWrite(key)) whole.after(action('Edit this version', () => reuse(old)));
      } catch (error) {
        whole.replaceChildren(error.message);
      }
    };
    return h('details', { className: 'version', ontoggle: open }, summary, whole, difference);
  };
  if (versions.length === 0) return [];
  const rows = h('div', {}, versions.map(row));
  // After a restore, revisions have 13 digits.
  rows.style.setProperty('--digits', String(versions[0].rev).length);
  return [h('h2', {}, 'History'), rows,
    h('p', { className: 'quiet' }, more ? 'There are older versions.' : `History is kept from revision ${oldest} on.`)];
}

/** Returns the pane that creates a key. `changed` is called after that. */
function newKeyPane(query, changed) {
  const outcome = h('div', { className: 'outcome', role: 'status' });
  const name = h('input', { type: 'text', 'aria-label': 'Key', placeholder: 'Key, as in config/limit', spellcheck: false, autocomplete: 'off', autocapitalize: 'off' });
  // The key starts in the folder that is listed, if a text field can hold its name.
  const folder = fromAddress(query.any ? '' : query.find.slice(0, query.find.lastIndexOf('/') + 1));
  if (line(folder) === decoder.decode(folder)) name.value = line(folder);
  const field = valueField(file => {
    if (file && (name.value === '' || name.value.endsWith('/'))) name.value += file.name;
  });
  const create = async event => {
    event?.preventDefault();
    const key = encoder.encode(name.value);
    if (key.length === 0) {
      outcome.className = 'outcome not_committed';
      outcome.replaceChildren('A key has at least one character.');
      return name.focus();
    }
    let value;
    try {
      value = field.get();
    } catch (error) {
      outcome.className = 'outcome not_committed';
      return outcome.replaceChildren(error.message);
    }
    outcome.className = 'outcome';
    outcome.replaceChildren('Waiting for a majority');
    finish(await write(key, 0, value, false), address('keys', { ...query, key: toAddress(key) }));
  };
  const finish = (result, place) => {
    if (result.outcome === 'committed') {
      changed();
      return location.replace(place);
    }
    if (!result.present) return tellOutcome(outcome, result, () => create(), settled => finish(settled, place));
    outcome.className = 'outcome not_committed';
    outcome.replaceChildren(h('b', {}, 'Not committed. '), 'The key exists already. ', h('a', { href: place }, 'Show it'));
  };
  field.set(new Uint8Array());
  const element = h('form', { onsubmit: create }, back(query), h('h1', {}, 'New key'), name, ...field.elements,
    h('div', { className: 'actions' }, h('button', { className: 'main' }, 'Create')), outcome);
  return { element, refresh() {}, focus: () => name.focus() };
}
