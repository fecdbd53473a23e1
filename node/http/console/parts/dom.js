// Builds the elements of the page. Texts become text nodes, so no text from outside can become HTML. Their
// invisible characters become escapes.

import { escaped } from './visible.js';

/** The attributes that a person reads or hears. */
const WORDED = ['title', 'aria-label'];
const HANDLERS = ['onclick', 'onsubmit', 'onchange', 'oninput', 'onkeydown', 'onpointerdown'];

function filled(element, attributes, children) {
  const isThere = (value) => value !== null && value !== undefined && value !== false;
  for (const [name, value] of Object.entries(attributes)) {
    if (HANDLERS.includes(name)) element[name] = value;
    else if (WORDED.includes(name) && typeof value === 'string') element.setAttribute(name, escaped(value).join(''));
    else if (isThere(value)) element.setAttribute(name, value === true ? '' : value);
  }
  const shown = (child) => (typeof child === 'string' ? visible(child) : child);
  element.append(...children.flat(Infinity).filter(isThere).flatMap(shown));
  return element;
}

/** A text with its escapes. They have a colour, so a user id that only spells an escape looks different. */
export const visible = (text, isWhole) =>
  escaped(text, isWhole).map((part, at) => (at % 2 ? h('span', { class: 'escape' }, part) : part));

/** Creates an element. It leaves out attributes and children that are `null` or `false`. */
export const h = (tag, attributes = {}, ...children) => filled(document.createElement(tag), attributes, children);

/** The same for an element of a drawing. */
export const svg = (tag, attributes = {}, ...children) =>
  filled(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

/**
 * Makes `shown` look like `wanted`, and changes only what differs. So a live page keeps its focus and its selection.
 * An element with `data-key` stays with its key: a focused button never becomes the button of another session.
 */
function update(shown, wanted) {
  if (shown.nodeName !== wanted.nodeName || shown.id !== wanted.id) return shown.replaceWith(wanted);
  if (shown.nodeType === Node.TEXT_NODE) {
    if (shown.data !== wanted.data) shown.data = wanted.data;
    return;
  }
  // The reader has opened a `details`, so `open` stays.
  for (const { name } of [...shown.attributes]) {
    if (!wanted.hasAttribute(name) && name !== 'open') shown.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  }
  for (const handler of HANDLERS) shown[handler] = wanted[handler];
  updateChildren(shown, [...wanted.childNodes]);
}

/** Gives `parent` these children, in the way of `update`. */
function updateChildren(parent, children) {
  const keyOf = (node) => node.dataset?.key;
  const wantedKeys = new Set(children.map(keyOf));
  const kept = new Map();
  for (const child of [...parent.childNodes].filter(keyOf)) {
    if (wantedKeys.has(keyOf(child))) kept.set(keyOf(child), child);
    else child.remove();
  }
  let next = parent.firstChild;
  const removeNext = () => {
    const gone = next;
    next = next.nextSibling;
    gone.remove();
  };
  for (const child of children) {
    const old = keyOf(child) ? kept.get(keyOf(child)) : next && !keyOf(next) && next;
    kept.delete(keyOf(child));
    // An element loses the focus when it moves. So what stands before it goes.
    while (old && next !== old && !keyOf(next)) removeNext();
    if (old && old === next) next = next.nextSibling;
    else parent.insertBefore(old || child, next);
    if (old) update(old, child);
  }
  while (next) removeNext();
}

/** Gives `parent` this content in the way of `update`. The content may be all that `h` takes as children. */
export const fill = (parent, ...content) => updateChildren(parent, [...h('div', {}, content).childNodes]);
