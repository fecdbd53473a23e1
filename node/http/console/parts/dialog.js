// Dialogs that ask before something changes. The element `dialog` keeps the focus inside, and Escape closes it.

import { fill, h } from './dom.js';
import { sentence } from './format.js';
import { copies, field, problem } from './parts.js';

/** Returns the focus to an element of the page, or to the heading if that element is gone. */
export const focusPage = (element) =>
  (element?.isConnected && element !== document.body ? element : document.querySelector('main h1'))?.focus({
    preventScroll: true,
  });

/**
 * Removes the dialogs of the page that the reader leaves. A dialog stays while it waits for the node, because the
 * answer may have a secret, and until the reader has stored the secret. With `keepsReceipts`, receipts stay too.
 */
export function removeDialogs(keepsReceipts = false) {
  const stays = `.waits, :has(.once)${keepsReceipts ? ', :has(.receipt)' : ''}`;
  const all = [...document.querySelectorAll(`dialog:not(${stays})`)];
  all.forEach((dialog) => dialog.remove());
  if (all.length > 0) focusPage(all[0].openedFrom);
}

/** A secret that the node cannot show again. Its dialog stays until the reader says that it is stored. */
export const secret = (about, text, ...more) =>
  h(
    'div',
    { class: 'once' },
    h('p', {}, about),
    h('pre', { class: 'secret', tabindex: 0, 'data-first': true }, text),
    copies('Copy', text),
    more,
  );

addEventListener('beforeunload', (event) => {
  if (document.querySelector('dialog .once')) event.preventDefault();
});

/**
 * Opens a dialog. `content` says what will happen. Without `act`, the dialog only shows it.
 *
 * `act` gets the form's data, and a function that draws the progress. The dialog shows what `act` returns, or closes.
 * An error stays in the dialog, beside its field if it names one, so that the reader can change the form.
 *
 * With `danger`, Enter in a field does not confirm: the reader has to choose the button. With `typed`, the reader also
 * has to type this number. `onClose` runs when the reader has closed the dialog, or `act` has.
 */
export function openDialog({ title, content = [], button, cancel = 'Cancel', danger, typed, act, onClose }) {
  const [heading, body] = [h('h2', { id: 'dialog-title' }, title), h('div', {})];
  const dialog = h('dialog', { 'aria-labelledby': heading.id }, heading, body);
  dialog.openedFrom = document.activeElement;
  let hasResult = false;
  const close = () => dialog.close();
  dialog.addEventListener('close', () => {
    // Escape closes a dialog too. But a request that is sent cannot be cancelled, and its answer may have a secret.
    const isDue = dialog.matches('.waits') && !hasResult;
    if (isDue || dialog.querySelector('.once')) return dialog.showModal();
    dialog.remove();
    focusPage(dialog.openedFrom);
    onClose?.();
  });
  const focusFirst = () => (body.querySelector('[data-first], input, select') ?? body.querySelector('button'))?.focus();

  const showResult = (result) => {
    // A receipt has a heading of its own.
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

/** The button below a result. One more Enter must not give up a secret, so that button does not get the focus. */
function lastButton(result, close) {
  if (!result.matches('.once')) return h('button', { type: 'button', 'data-first': true, onclick: close }, 'Close');
  const stored = ({ target }) => {
    target.closest('dialog').querySelector('.once').classList.remove('once');
    close();
  };
  return h('button', { type: 'button', class: 'main', onclick: stored }, 'I have saved it');
}

/** Shows an error beside the field whose name it begins with, else above the buttons. `null` removes all errors. */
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
