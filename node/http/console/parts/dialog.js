// Confirmation dialogs. The native `dialog` element traps the focus and closes on Escape.

import { fill, h } from './dom.js';
import { sentence } from './format.js';
import { copies, field, problem } from './parts.js';

/** Returns the focus to an element of the page, or to the heading if that element is gone. */
export const focusPage = (element) =>
  (element?.isConnected && element !== document.body ? element : document.querySelector('main h1'))?.focus({
    preventScroll: true,
  });

/**
 * Removes the current page's dialogs. A dialog stays open while its request is in flight, because the response may
 * contain a secret, and then until the secret has been saved. With `keepsReceipts`, receipts also stay open.
 */
export function removeDialogs(keepsReceipts = false) {
  const stays = `.waits, :has(.once)${keepsReceipts ? ', :has(.receipt)' : ''}`;
  const all = [...document.querySelectorAll(`dialog:not(${stays})`)];
  all.forEach((dialog) => dialog.remove());
  if (all.length > 0) focusPage(all[0].openedFrom);
}

/** A secret that the node can't show again. Its dialog stays open until the operator confirms saving it. */
export const secret = (about, text, ...more) =>
  h(
    'div',
    { class: 'once' },
    h('p', {}, about),
    h('pre', { class: 'secret', tabindex: 0, 'data-first': true }, text),
    copies('Copy', text),
    more,
  );

/** The node's warnings about a change, if there are any. */
export const consequences = (warnings) =>
  warnings?.length > 0 &&
  h(
    'div',
    {},
    warnings.map((warning) => h('p', {}, h('strong', {}, 'Warning: '), sentence(warning))),
  );

addEventListener('beforeunload', (event) => {
  if (document.querySelector('dialog .once')) event.preventDefault();
});

/**
 * Opens a dialog. `content` describes what will happen. Without `act`, the dialog is informational.
 *
 * `act` receives the form data and a function that draws progress. The dialog shows what `act` returns, or closes if it
 * returns nothing. An error appears next to the field that it refers to, so that the operator can correct it.
 *
 * With `danger`, pressing Enter in a field doesn't confirm; the operator has to select the button. With `typed`, the
 * operator also has to type that number. `onClose` runs after the operator or `act` closes the dialog.
 */
export function openDialog({ title, content = [], button, cancel = 'Cancel', danger, typed, act, onClose }) {
  const [heading, body] = [h('h2', { id: 'dialog-title' }, title), h('div', {})];
  const dialog = h('dialog', { 'aria-labelledby': heading.id }, heading, body);
  dialog.openedFrom = document.activeElement;
  let hasResult = false;
  const close = () => dialog.close();
  dialog.addEventListener('close', () => {
    // Escape also closes a dialog, but a request in flight can't be canceled, and its response may contain a secret.
    const isDue = dialog.matches('.waits') && !hasResult;
    if (isDue || dialog.querySelector('.once')) return dialog.showModal();
    dialog.remove();
    focusPage(dialog.openedFrom);
    onClose?.();
  });
  const focusFirst = () => (body.querySelector('[data-first], input, select') ?? body.querySelector('button'))?.focus();

  const showResult = (result) => {
    // A receipt has its own heading.
    heading.classList.toggle('unseen', result.matches('.receipt'));
    if (!hasResult) body.replaceChildren();
    fill(body, result, h('div', { class: 'actions' }, lastButton(result, close)));
    if (!hasResult) focusFirst();
    hasResult = true;
  };

  const run = async () => {
    if (dialog.matches('.waits')) return;
    showFailure(form, null);
    dialog.classList.add('waits');
    try {
      const result = await act(new FormData(form), showResult);
      if (result) showResult(result);
      else if (dialog.isConnected) close();
    } catch (failure) {
      if (hasResult) showResult(problem(failure));
      else showFailure(form, failure);
    } finally {
      dialog.classList.remove('waits');
    }
  };
  const submit = (event) => {
    event.preventDefault();
    if (!danger) run();
  };
  const form =
    act &&
    h(
      'form',
      { onsubmit: submit },
      content,
      typed && typedField(typed),
      h('div', { class: 'failure' }),
      h(
        'div',
        { class: 'actions' },
        h('button', { type: 'button', onclick: close }, cancel),
        danger
          ? h('button', { type: 'button', class: 'main danger', onclick: () => form.reportValidity() && run() }, button)
          : h('button', { class: 'main' }, button),
      ),
    );

  document.body.append(dialog);
  dialog.showModal();
  if (!form) return showResult(content instanceof Element ? content : h('div', {}, content));
  body.append(form);
  focusFirst();
}

const typedField = (number) =>
  field(`To confirm, type ${number}`, {
    name: 'typed',
    required: true,
    pattern: String(number),
    title: String(number),
    inputmode: 'numeric',
  });

/** The button below a result. It doesn't get the focus for a secret, so an extra Enter can't discard the secret. */
function lastButton(result, close) {
  if (!result.matches('.once')) return h('button', { type: 'button', 'data-first': true, onclick: close }, 'Close');
  const stored = ({ target }) => {
    target.closest('dialog').querySelector('.once').classList.remove('once');
    close();
  };
  return h('button', { type: 'button', class: 'main', onclick: stored }, 'I have saved it');
}

/** Shows an error next to the field that its message starts with, or above the buttons. `null` clears all errors. */
function showFailure(form, failure) {
  form.querySelectorAll('.error, .failure').forEach((place) => place.replaceChildren());
  form.querySelectorAll('[aria-invalid]').forEach((input) => input.removeAttribute('aria-invalid'));
  if (!failure) return;
  const name = failure.field ?? /^\w*/.exec(failure.message)[0];
  const place = form.querySelector(`#field-${name}-error`);
  if (!place) return form.querySelector('.failure').append(problem(failure));
  fill(place, sentence(failure.message.replace(/^\w+: /, '')));
  const input = form.querySelector(`#field-${name}`);
  input.setAttribute('aria-invalid', 'true');
  input.focus();
}
