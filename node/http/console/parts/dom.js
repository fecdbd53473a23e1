// Builds and updates DOM elements. Strings always become text nodes, so untrusted text is never parsed as HTML.
// Invisible characters are shown as escape sequences.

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

/** Highlights the escape sequences in a string, to distinguish them from a user ID that merely looks like one. */
export const visible = (text, isWhole) =>
  escaped(text, isWhole).map((part, at) => (at % 2 ? h('span', { class: 'escape' }, part) : part));

/** Creates an element. It leaves out attributes and children that are `null` or `false`. */
export const h = (tag, attributes = {}, ...children) => filled(document.createElement(tag), attributes, children);

/** Like `h`, for SVG elements. */
export const svg = (tag, attributes = {}, ...children) =>
  filled(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

/**
 * Patches `shown` to match `wanted`, changing only what differs, so that a live page keeps its focus and selection.
 * Elements with `data-key` are matched by key, so a focused button is never reused for a different session.
 */
function update(shown, wanted) {
  if (shown.nodeName !== wanted.nodeName || shown.id !== wanted.id) return shown.replaceWith(wanted);
  if (shown.nodeType === Node.TEXT_NODE) {
    if (shown.data !== wanted.data) shown.data = wanted.data;
    return;
  }
  // Keep `open`, because the operator may have expanded a `details` element.
  for (const { name } of [...shown.attributes]) {
    if (!wanted.hasAttribute(name) && name !== 'open') shown.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  }
  for (const handler of HANDLERS) shown[handler] = wanted[handler];
  updateChildren(shown, [...wanted.childNodes]);
}

/** Patches the children of `parent`, as `update` does. */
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
    // Moving an element takes away its focus, so remove the nodes in front of it instead.
    while (old && next !== old && !keyOf(next)) removeNext();
    if (old && old === next) next = next.nextSibling;
    else parent.insertBefore(old || child, next);
    if (old) update(old, child);
  }
  while (next) removeNext();
}

/** Patches the content of `parent`, as `update` does. It accepts the same children as `h`. */
export const fill = (parent, ...content) => updateChildren(parent, [...h('div', {}, content).childNodes]);
