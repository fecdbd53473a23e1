// The UI components that the views share.

import { goToDialog, here, href, withQuery } from '../frame/address.js';
import { h, visible } from './dom.js';
import { count, number, sentence } from './format.js';

/** The heading of a view, with an optional description and buttons. */
export const heading = (title, about, ...actions) =>
  h(
    'div',
    { class: 'heading', 'data-key': 'heading' },
    h('div', {}, h('h1', { tabindex: -1 }, title), about && h('p', { class: 'quiet' }, about)),
    actions.flat().some(Boolean) && h('div', { class: 'actions' }, actions),
  );

/** A section of a view. `about` is a description below the title, and `action` is a button next to it. */
export const section = (title, { about, action }, ...content) =>
  h(
    'section',
    { 'data-key': title },
    h(
      'div',
      { class: 'heading' },
      h('div', {}, h('h2', {}, title), about && h('p', { class: 'quiet' }, about)),
      action,
    ),
    content,
  );

/** Secondary text. */
export const quiet = (...words) => h('span', { class: 'quiet' }, words);

/** A colored status label. `level` is `good`, `bad`, `warn`, or `plain`. */
export const badge = (level, text) => h('span', { class: `badge ${level}` }, text);

/** The placeholder for an empty list. */
export const empty = (title, ...text) =>
  h('div', { class: 'card empty' }, h('strong', {}, title), text.length > 0 && h('p', {}, text));

/** The message of an error. Screen readers read it aloud. */
export const problem = (failure) => h('p', { class: 'problem', role: 'alert' }, withCode(failure.message));

/** A long ID on one line. If it doesn't fit, it is truncated with "…" and shown in full on hover. */
export const shortId = (text) => h('code', { class: 'cut', title: text }, text);

/** Words longer than this may break anywhere, so that they don't widen their table. */
const WORD_MAX = 24;

/** Allows line breaks between words and after a slash, but not inside a name or an address. */
const wholeWords = (text) =>
  text
    .split(/( +)|(?<=[^/]\/)(?!\/)/)
    .filter(Boolean)
    .map((part) => (part.trim() && part.length <= WORD_MAX ? h('span', { class: 'word' }, part) : part));

/** Only ASCII text is split into words, because separate boxes could reorder right-to-left text. */
const isPlain = (text) => /^[!-~]([ -~]*[!-~])?$/.test(text);

/** A command, a name or an address. */
export const code = (text) => h('code', {}, isPlain(text) ? wholeWords(text) : text);

/** Untrusted text, isolated so that its writing direction doesn't affect the surrounding words. */
export const named = (text) =>
  h('bdi', {}, typeof text !== 'string' ? text : isPlain(text) ? wholeWords(text) : visible(text, true));

export const userLink = (id) =>
  id === null ? 'an anonymous visitor' : h('a', { href: href('sessions', id) }, named(id));

/** Parts of a line, with a dot between them. */
export const dotted = (...parts) => parts.filter(Boolean).map((part, at) => [at > 0 && ' · ', part]);

export const tagLinks = (tags) => dotted(...tags.map((tag) => h('a', { href: href('tag', tag) }, named(tag))));

/** A message from the node, with its commands formatted as code. */
export const withCode = (text) =>
  sentence(text)
    .split('`')
    .map((part, at) => (at % 2 ? code(part) : part));

/** A button that opens the dialog `name`. */
export const opens = (text, name, parameters = {}, attributes = {}) =>
  h('button', { type: 'button', onclick: () => goToDialog(name, parameters), ...attributes }, text);

/** The temporary label of each Copy button, keyed by the copied text, so that it survives a redraw. */
const copied = new Map();

/** A button that copies `text` to the clipboard. */
export function copies(label, text) {
  const copy = async ({ currentTarget: button }) => {
    const isCopied = await navigator.clipboard.writeText(text).then(
      () => true,
      () => false,
    );
    button.textContent = isCopied ? 'Copied' : 'Copy failed';
    copied.set(text, button.textContent);
    setTimeout(() => {
      copied.delete(text);
      button.textContent = label;
    }, 2000);
  };
  return h('button', { type: 'button', onclick: copy, 'aria-live': 'polite' }, copied.get(text) ?? label);
}

/**
 * A table whose rows become cards on narrow screens. Each row is a key followed by its cells, in the order of
 * `columns`. The header of an "Actions" column is hidden.
 */
export function table(caption, columns, rows) {
  const kind = (name) => (name === 'Actions' ? 'last' : null);
  const head = (name) =>
    h('th', { scope: 'col', role: 'columnheader' }, h('span', { class: kind(name) && 'unseen' }, name));
  const cell = (content, at) =>
    h('td', { 'data-label': columns[at], role: 'cell', class: kind(columns[at]) }, content && h('div', {}, content));
  const row = ([key, ...cells]) => h('tr', { role: 'row', 'data-key': key }, cells.map(cell));
  return h(
    'div',
    { class: 'card table' },
    h(
      'table',
      { role: 'table' },
      h('caption', { class: 'unseen' }, caption),
      h('thead', { role: 'rowgroup' }, h('tr', { role: 'row' }, columns.map(head))),
      h('tbody', { role: 'rowgroup' }, rows.map(row)),
    ),
  );
}

/** A list of name-value pairs, one per line. */
export const facts = (pairs) =>
  h(
    'dl',
    {},
    pairs.filter(Boolean).map(([name, ...value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))),
  );

/** A collapsed section for details that are rarely needed. */
export const folded = (summary, ...content) => h('details', {}, h('summary', {}, summary), content);

/** A card with one statistic and its label. */
export const tile = (name, value, ...more) =>
  h('div', { class: 'card tile' }, h('div', { class: 'quiet' }, name), h('div', { class: 'figure' }, value), more);

/** A labeled input. Dialogs write the node's validation error into its last element. */
export function field(label, attributes, hint) {
  const id = `field-${attributes.name}`;
  return h(
    'div',
    { class: 'field' },
    h('label', { for: id }, label),
    h('input', {
      id,
      autocomplete: 'off',
      'aria-describedby': `${id}-error${hint ? ` ${id}-hint` : ''}`,
      ...attributes,
    }),
    hint && h('small', { id: `${id}-hint` }, hint),
    h('small', { id: `${id}-error`, class: 'error', role: 'alert' }),
  );
}

/** A labeled drop-down list. Each option is a value and a label. `none` is the label of an optional empty choice. */
export function choice(label, name, options, none) {
  const id = `field-${name}`;
  return h(
    'div',
    { class: 'field' },
    h('label', { for: id }, label),
    h(
      'select',
      { id, name, required: !none },
      h('option', { value: '' }, none ?? 'Select …'),
      options.map(([value, text]) => h('option', { value }, text)),
    ),
  );
}

/** A labeled checkbox, or a radio button if `type` says so. */
export const check = (label, attributes, hint) =>
  h(
    'label',
    { class: 'check' },
    h('input', { type: 'checkbox', ...attributes }),
    h('span', {}, label, hint && h('small', {}, hint)),
  );

// The address stores the cursor of every page up to the current one, so "Previous" still works after a reload.
const cursors = (query) => query.after?.split('~') ?? [];

/** The query string that fetches the page specified in the address. */
export function pageQuery(query, parameters) {
  const cursor = cursors(query).at(-1);
  return new URLSearchParams({ ...parameters, ...(cursor && { cursor }) });
}

/** Links to the previous and the next page of a list; nothing if it has one page. */
export function pager(next) {
  const { query } = here();
  const trail = cursors(query);
  if (!next && trail.length === 0) return null;
  const link = (text, to) =>
    h(
      'a',
      {
        class: 'button',
        href: to && withQuery({ ...query, after: to.join('~') }),
        role: 'link',
        'aria-disabled': !to && 'true',
      },
      text,
    );
  return h(
    'nav',
    { class: 'actions pager', 'aria-label': 'Pages', 'data-key': 'pager' },
    link('Previous', trail.length > 0 && trail.slice(0, -1)),
    quiet(`Page ${number(trail.length + 1)}`),
    link('Next', next && [...trail, next]),
  );
}

export const sessionCount = (value) => count(value, 'session');
