// The URL fragment stores the view, its filters, its page, and the open dialog:
// `#/sessions/ann?status=ended&dialog=end&dialog.user=ann`. Browsers don't send the fragment to the node.

/** Emits `moved` whenever the address changes. */
export const address = new EventTarget();

const isOfDialog = (name) => name === 'dialog' || name.startsWith('dialog.');

function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/**
 * The address of a view. `id` identifies what the view shows. Empty `query` parameters are omitted, except for those
 * of a dialog, which might affect more without them.
 */
export function href(view, id = '', query = {}) {
  const search = String(new URLSearchParams(Object.entries(query).filter(([name, value]) => value || isOfDialog(name))));
  return `#/${view}${id === '' ? '' : `/${encodeURIComponent(id)}`}${search && `?${search}`}`;
}

/** The current address. `page` is the address without the dialog. */
export function here() {
  const [, view, id, search] = /^#?\/?([^/?]*)\/?([^?]*)\??(.*)$/s.exec(location.hash);
  const all = [...new URLSearchParams(search)];
  const query = Object.fromEntries(all.filter(([name]) => !isOfDialog(name)));
  const ofDialog = all.filter(([name]) => isOfDialog(name));
  const dialog = Object.fromEntries(ofDialog.map(([name, value]) => [name.slice('dialog.'.length) || 'name', value]));
  return { view, id: decode(id), query, page: href(view, decode(id), query), dialog: dialog.name ? dialog : null };
}

/** The address of the current view with different filters. */
export function withQuery(query) {
  const { view, id } = here();
  return href(view, id, query);
}

const tell = () => address.dispatchEvent(new Event('moved'));
addEventListener('hashchange', tell);

/** Goes to an address. The history entry keeps `state`, which is not in the URL. */
export function go(to, state = {}) {
  history[to === location.hash ? 'replaceState' : 'pushState'](state, '', to);
  tell();
}

/** The address of the current page with a dialog open. */
export function withDialog(name, parameters = {}) {
  const named = Object.entries(parameters).map(([key, value]) => [`dialog.${key}`, value ?? '']);
  return withQuery({ ...here().query, dialog: name, ...Object.fromEntries(named) });
}

/** Opens a dialog. It replaces any open dialog in the history, so that Back always returns to the page. */
export function goToDialog(name, parameters) {
  if (here().dialog) history.replaceState(history.state, '', withDialog(name, parameters));
  else history.pushState({ isOverPage: true }, '', withDialog(name, parameters));
  tell();
}

/** Removes the dialog from the address. If `next` is given, it replaces the dialog's history entry. */
export function leaveDialog(next) {
  if (!here().dialog) return;
  if (!next && history.state?.isOverPage) return history.back();
  history.replaceState(next ? {} : history.state, '', next ?? here().page);
  tell();
}
