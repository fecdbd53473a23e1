// The Policy page. The node validates each change, and the operator reviews its effect before saving.

import { Failure, ask, change, get } from '../requests/api.js';
import { can } from '../requests/caller.js';
import { openDialog } from '../parts/dialog.js';
import { h } from '../parts/dom.js';
import { UNITS, ago, count, plural, sentence } from '../parts/format.js';
import { code, heading, problem, quiet, section } from '../parts/parts.js';
import { redraw } from '../frame/router.js';
import { grouped } from './settings.js';
import { entryOf, hasUnits, inWords, refusals, valueOf } from './values.js';

const PATH = '/admin/v1/policy';

/** The policy that the page shows, and all its settings. */
let shown = { policy: {}, settings: [] };
/** The operator's input, keyed by setting name. `base` is the value that the operator saw while typing. */
const entries = new Map();
/** Validation errors, keyed by setting name. The empty key holds an error for the whole form. */
let errors = new Map();
/** The response to the last save, which is newer than the loaded policy until the next poll. */
let saved = null;
let isSaved = false;

export const policy = {
  title: 'Policy',
  everyMs: () => 5000,
  load: () => Promise.all([get(PATH), get(`${PATH}/settings`)]),
  draw([loaded, { settings }]) {
    const { policy: values, version, since } = saved?.version > loaded.version ? saved : loaded;
    const groups = grouped(settings);
    shown = { policy: values, settings: groups.flatMap(([, some]) => some) };
    return [
      heading('Policy', [`These settings apply to all nodes. Version ${version}, saved `, ago(since), '.']),
      h(
        'form',
        { class: 'policy', onsubmit: review, novalidate: true, 'data-key': 'policy' },
        groups.map(([title, some]) => section(title, {}, h('div', { class: 'card list' }, some.map(row)))),
        saveBar(),
      ),
    ];
  },
  hasChanges: () => changes().length > 0,
  discard() {
    entries.clear();
    [errors, isSaved] = [new Map(), false];
  },
};

const isSame = (one, other) => JSON.stringify(one) === JSON.stringify(other);

/** The settings whose input differs from the value that it replaces. Each has a `value` or an `error`. */
function changes() {
  const typed = shown.settings.filter(({ name }) => entries.has(name));
  return typed
    .map((setting) => ({ setting, ...valueOf(setting, entries.get(setting.name), shown.policy[setting.name]) }))
    .filter(({ setting: { name }, value }) =>
      [entries.get(name).base, shown.policy[name]].every((old) => !isSame(value, old)),
    );
}

/** Returns an error for each setting that someone else has changed since the operator typed. */
function conflicts(changed) {
  const overtaken = changed.filter(({ name, from }) => entries.has(name) && !isSame(from, entries.get(name).base));
  return overtaken.map(({ name, from }) => {
    const now = inWords(shown.settings.find((one) => one.name === name), from);
    return [name, `Someone else has changed this to ${now}. To replace their value, enter yours again.`];
  });
}

function row(setting) {
  const { name, label, about, effect } = setting;
  const [id, present, error] = [`policy-${name}`, shown.policy[name], errors.get(name)];
  const isChanged = changes().some((one) => one.setting === setting);
  const may = can('admin:write');
  return h(
    'div',
    { class: `setting${isChanged ? ' changed' : ''}`, 'data-key': name },
    h(
      'div',
      {},
      h(may ? 'label' : 'div', { for: may && id, class: 'title' }, label),
      h('div', { class: 'quiet', id: `${id}-about` }, about),
      h('small', {}, code(name)),
    ),
    h(
      'div',
      {},
      may ? control(setting, id, present, error) : inWords(setting, present),
      h(
        'div',
        { id: `${id}-note`, 'aria-live': 'polite' },
        error
          ? h('small', { class: 'error' }, sentence(error))
          : isChanged && h('small', {}, typeof present !== 'object' && `Current: ${inWords(setting, present)}. `, effect),
      ),
    ),
  );
}

function control(setting, id, present, error) {
  const { name, label, options, unit, none } = setting;
  // Input that changes nothing must not hide what someone else has saved since.
  const isOutdated = entries.has(name) && !isSame(entries.get(name).base, present);
  if (isOutdated && !changes().some((one) => one.setting === setting)) {
    entries.delete(name);
    queueMicrotask(() => document.querySelector('form.policy')?.reset());
  }
  const entry = entries.get(name) ?? entryOf(setting, present);
  const edit =
    (member) =>
    ({ target }) => {
      entries.set(name, { ...entry, base: present, [member]: member === 'size' ? Number(target.value) : target.value });
      errors.delete(name);
      isSaved = false;
      redraw();
    };
  const common = {
    id,
    name,
    oninput: edit('text'),
    onchange: check,
    'aria-invalid': error && 'true',
    'aria-describedby': `${id}-note ${id}-about`,
  };
  const option = (value, text, chosen) => h('option', { value, selected: value === chosen }, text);
  if (options) {
    const all = options.some(([value]) => value === present)
      ? options
      : [...options, [present, inWords(setting, present)]];
    return h(
      'select',
      common,
      all.map(([value, text]) => option(JSON.stringify(value), text, entry.text)),
    );
  }
  if (present !== null && typeof present === 'object')
    return h('textarea', { ...common, rows: 5, spellcheck: 'false' }, entry.text);
  const input = h('input', {
    ...common,
    value: entry.text,
    placeholder: none,
    inputmode: unit && 'decimal',
    autocomplete: 'off',
    spellcheck: 'false',
  });
  if (!hasUnits(setting)) return input;
  return h(
    'div',
    { class: 'amount-field' },
    input,
    h(
      'select',
      { name: `${name}.unit`, 'aria-label': `Unit for ${label}`, oninput: edit('size'), onchange: check },
      UNITS[unit].map(([word, size]) => option(size, plural(Number(entry.text), word), entry.size)),
    ),
  );
}

function saveBar() {
  const total = changes().length;
  if (total === 0 && !isSaved) return null;
  return h(
    'div',
    { class: 'card save', 'data-key': 'save' },
    h(
      'div',
      { role: 'status' },
      total > 0 ? count(total, 'unsaved change') : 'Saved. The policy applies on all nodes.',
      errors.has('') && problem({ message: errors.get('') }),
    ),
    total > 0 &&
      h(
        'div',
        { class: 'actions' },
        h('button', { type: 'button', onclick: () => reset(false) }, 'Discard'),
        h('button', { class: 'main' }, 'Review and save …'),
      ),
  );
}

/** Resets all fields to the current policy. */
function reset(hasSaved) {
  policy.discard();
  isSaved = hasSaved;
  redraw();
  document.querySelector('form.policy')?.reset();
}

/** Validates the changes and shows any errors. If there are none, returns the changes and the dry run's response. */
async function check() {
  const all = changes();
  const wanted = Object.fromEntries(all.map(({ setting, value }) => [setting.name, value]));
  let found = new Map(all.filter(({ error }) => error).map(({ setting, error }) => [setting.name, error]));
  let answer = null;
  try {
    if (all.length > 0 && found.size === 0) answer = await ask(PATH, { ...wanted, dry_run: true }, { method: 'PATCH' });
    if (answer) found = new Map(conflicts(answer.changed));
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    found = refusals(failure.message, shown.settings);
  }
  // The input may have changed while the request was in flight.
  if (!isSame(changes(), all)) return null;
  errors = found;
  redraw();
  return answer && found.size === 0 ? { wanted, answer } : null;
}

async function review(event) {
  event.preventDefault();
  const checked = await check();
  if (!checked) return document.querySelector('[aria-invalid]')?.focus();
  if (document.querySelector('dialog')) return;
  const difference = ({ name, from, to }) => {
    const setting = shown.settings.find((one) => one.name === name);
    return h(
      'li',
      {},
      h('div', { class: 'title' }, setting.label),
      h('div', {}, quiet(`${inWords(setting, from)} → `), h('strong', {}, inWords(setting, to))),
      h('div', { class: 'quiet' }, setting.effect),
    );
  };
  openDialog({
    title: 'Change the policy?',
    content: h(
      'ul',
      { class: 'card list' },
      checked.answer.changed.map(difference),
      (checked.answer.warnings ?? []).map((warning) => h('li', {}, h('strong', {}, 'Warning: '), `${warning}.`)),
    ),
    button: 'Save',
    async act() {
      saved = await change('PATCH', PATH, checked.wanted, { 'If-Match': `"${checked.answer.version}"` });
      reset(true);
    },
  });
}
