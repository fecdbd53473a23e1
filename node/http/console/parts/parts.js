// The parts that all views are made of.

import { goToDialog, here, href, withQuery } from '../frame/address.js';
import { h, visible } from './dom.js';
import { count, number, sentence } from './format.js';

/** The heading of a view, with a sentence below it and buttons beside it. */
export const heading = (title, about, ...actions) =>
  h(
    'div',
    { class: 'heading', 'data-key': 'heading' },
    h('div', {}, h('h1', { tabindex: -1 }, title), about && h('p', { class: 'quiet' }, about)),
    actions.flat().some(Boolean) && h('div', { class: 'actions' }, actions),
  );

/** A part of a view. `about` is a sentence below the title, `action` a button beside it. */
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

/** Words that matter less than those beside them. */
export const quiet = (...words) => h('span', { class: 'quiet' }, words);

/** A state as a word with a colour: `good`, `bad`, `warn` or `plain`. */
export const badge = (level, text) => h('span', { class: `badge ${level}` }, text);

/** Stands in place of a list that has nothing. */
export const empty = (title, ...text) =>
  h('div', { class: 'card empty' }, h('strong', {}, title), text.length > 0 && h('p', {}, text));

/** The message of an error. Screen readers read it aloud. */
export const problem = (failure) => h('p', { class: 'problem', role: 'alert' }, sentence(failure.message));

/** A long id on one line. If it does not fit, it ends with "…", and shows in full on hover. */
export const shortId = (text) => h('code', { class: 'cut', title: text }, text);

/** A longer word may break anywhere, or it would widen its table too much. */
const WORD_MAX = 24;

/** Lets a line break between the words of a text, and after a slash, but not inside a name or an address. */
const wholeWords = (text) =>
  text
    .split(/( +)|(?<=[^/]\/)(?!\/)/)
    .filter(Boolean)
    .map((part) => (part.trim() && part.length <= WORD_MAX ? h('span', { class: 'word' }, part) : part));

/** In other scripts, boxes around the words could change their order. */
const isPlain = (text) => /^[!-~]([ -~]*[!-~])?$/.test(text);

/** A command, a name or an address. */
export const code = (text) => h('code', {}, isPlain(text) ? wholeWords(text) : text);

/** A text from outside. Its writing direction does not change the words around it. */
export const named = (text) =>
  h('bdi', {}, typeof text !== 'string' ? text : isPlain(text) ? wholeWords(text) : visible(text, true));

export const userLink = (id) =>
  id === null ? 'an anonymous visitor' : h('a', { href: href('sessions', id) }, named(id));

/** Parts of a line, with a dot between them. */
export const dotted = (...parts) => parts.filter(Boolean).map((part, at) => [at > 0 && ' · ', part]);

/** A text of the node, with its commands set as code. */
export const withCode = (text) =>
  sentence(text)
    .split('`')
    .map((part, at) => (at % 2 ? code(part) : part));

/** A button that opens the dialog `name`. */
export const opens = (text, name, parameters = {}, attributes = {}) =>
  h('button', { type: 'button', onclick: () => goToDialog(name, parameters), ...attributes }, text);

/** What the buttons say for a moment after they have copied, by their text. A live view draws them again meanwhile. */
const copied = new Map();

/** A button that copies a text. */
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
 * A table whose rows become cards where it is narrow. Each row is a key and its cells, in the order of `columns`.
 * A column "Actions" has no visible name.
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

/** Names and values, one pair a line. */
export const facts = (pairs) =>
  h(
    'dl',
    {},
    pairs.filter(Boolean).map(([name, ...value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))),
  );

/** What the reader needs seldom. It opens on a click. */
export const folded = (summary, ...content) => h('details', {}, h('summary', {}, summary), content);

/** A figure with its name. */
export const tile = (name, value, ...more) =>
  h('div', { class: 'card tile' }, h('div', { class: 'quiet' }, name), h('div', { class: 'figure' }, value), more);

/** A labelled input. A dialog writes the node's error about it into the last element. */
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

/** A labelled list to choose from. Each option is a value and its text. With `none`, the reader may choose that. */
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

/** A labelled check box, or with `type` a radio button. */
export const check = (label, attributes, hint) =>
  h(
    'label',
    { class: 'check' },
    h('input', { type: 'checkbox', ...attributes }),
    h('span', {}, label, hint && h('small', {}, hint)),
  );

// The address holds the cursor of each page up to the present one. So "Previous" works after a reload too.
const cursors = (query) => query.after?.split('~') ?? [];

/** The query string for the page of a list that the address names. */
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
