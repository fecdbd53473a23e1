// The search box in the header. It finds users, IP addresses, sessions, and receipts, and resolves a token or JWT to
// its session. Credentials are sent in the request body, never in a URL.

import { go, href } from './address.js';
import { Failure, SCAN, ask } from '../requests/api.js';
import { fill, h } from '../parts/dom.js';
import { count, sentence } from '../parts/format.js';
import { icon } from '../parts/icons.js';
import { named } from '../parts/parts.js';
import { unseenUsers } from '../sessions/stored.js';
import { unescaped } from '../parts/visible.js';

/** How long the search waits for the next keystroke. */
const PAUSE_MS = 100;
const SHOWN_MAX = 8;
const USER_ID_MAX_BYTES = 255;

/** The rules that apply to a session. Any other rule rejects the JWT itself, even if its session is active. */
const SESSION_RULES = ['absolute', 'idle', 'revoked', 'limit_eviction'];

const isJwt = (text) => /^eyJ[\w-]*\.[\w-]+\.[\w-]*$/.test(text);

/** Strips the quotes or the header name that people paste along with a credential. */
const cleaned = (text) =>
  text
    .trim()
    .replace(/^(authorization:\s*)?bearer\s+(?=cft_|eyJ)/i, '')
    .replace(/^(["'])((?:cft_|eyJ|ses_).*)\1$/, '$2');

/**
 * Finds users whose raw or escaped ID contains `text`, and sessions from the IP address `text`. An escape sequence can
 * be either a hidden character or literal text, so `isAmbiguous` is set if users of both kinds match.
 */
export async function search(text, limit) {
  const containing = (part) => ask('/admin/v1/search', { text: part, limit }, SCAN);
  const literal = await containing(text);
  if (unescaped(text) === text) return literal;
  const shown = await containing(unescaped(text));
  const users = [...new Map([...shown.users, ...literal.users].map((user) => [user.user_id, user])).values()];
  const isAmbiguous = users.length > 1 && shown.users.length > 0 && literal.users.length > 0;
  return { ...literal, users, more_users: shown.more_users || literal.more_users, isAmbiguous };
}

export const activeSessions = (number) => (number ? count(number, 'active session') : 'No active sessions');

/** Returns the `hits`, along with `none` (why there are no hits) or `doubt` (why no hit is preselected). */
async function find(text) {
  if (text.startsWith('cft_') || isJwt(text)) return ofCredential(text);
  if (text.startsWith('cfk_')) return { hits: [], none: 'This is an API key. Search for a user or session instead.' };
  const fits = new TextEncoder().encode(unescaped(text)).length <= USER_ID_MAX_BYTES;
  const found = fits ? await search(text, SHOWN_MAX) : { users: [], addresses: [] };
  const hits = [
    ...found.users.map(({ user_id: id, active_sessions: active }) => ({
      kind: 'user',
      title: id,
      about: activeSessions(active),
      to: href('sessions', id),
    })),
    ...found.addresses.map(({ ip_address: ip, active_sessions: active }) => ({
      kind: 'address',
      title: ip,
      about: activeSessions(active),
      to: href('address', ip),
    })),
  ];
  if (/^ses_[\w-]{22}$/.test(text))
    hits.push({ kind: 'device', title: text, about: 'Session', to: href('session', text) });
  if (/^[\da-f]{8}\.\d+$/.test(text))
    hits.push({ kind: 'log', title: text, about: 'Receipt', to: href('receipt', text) });
  if (found.more_users) {
    hits.push({ kind: 'search', title: 'More users …', about: '', to: href('sessions', '', { q: text }) });
  }
  if (found.isAmbiguous) return { hits, doubt: 'Select a user. <U+…> is a hidden character only if highlighted.' };
  // A session token supplied by an application has no recognizable prefix.
  const own = hits.length === 0 && /^[!-~]{20,256}$/.test(text) && (await ofCredential(text));
  if (own?.hits?.length) return own;
  const none = 'No such user. No user ID contains this text, and no session has this IP address.';
  return { hits, none: unseenUsers() ? `${none} Some users may be unidentified; see the overview.` : none };
}

async function ofCredential(text) {
  const kind = isJwt(text) ? 'JWT' : 'Session token';
  try {
    const explained = await ask('/v1/sessions/explain', { [isJwt(text) ? 'session_jwt' : 'session_token']: text });
    if (!explained.session_id) return { hits: [], none: sentence(explained.detail) };
    const title = `${kind} for ${explained.user_id ?? 'an anonymous visitor'}`;
    const isRejected = explained.status === 'active' && !SESSION_RULES.includes(explained.rule);
    const status = isRejected ? 'rejected' : explained.status;
    const state = { credential: { kind, status, detail: explained.detail } };
    return { hits: [{ kind: 'key', title, about: status, to: href('session', explained.session_id), state }] };
  } catch (failure) {
    if (failure.status !== 400 && failure.status !== 404) throw failure;
    return { hits: [], none: sentence(failure.message) };
  }
}

/** The search field and its results. Enter opens the selected hit. The best hit is preselected unless ambiguous. */
export function searchBox() {
  let [hits, marked, timer, latest] = [[], 0, null, null];
  let running = Promise.resolve();
  const list = h('ul', { id: 'hits', role: 'listbox', 'aria-label': 'Search results' });
  const note = h('p', { role: 'status' });
  const popup = h('div', { class: 'popup', hidden: true }, list, note);

  const draw = (isOpen) => {
    const hasHits = isOpen && hits.length > 0;
    popup.hidden = !isOpen;
    list.hidden = !hasHits;
    input.setAttribute('aria-expanded', hasHits);
    if (hasHits && marked >= 0) input.setAttribute('aria-activedescendant', `hit-${marked}`);
    else input.removeAttribute('aria-activedescendant');
    fill(
      list,
      hits.map((hit, at) =>
        h(
          'li',
          { id: `hit-${at}`, role: 'option', 'aria-selected': String(at === marked), onclick: () => open(hit) },
          icon(hit.kind),
          h('span', { class: 'cut' }, named(hit.title)),
          h('small', {}, hit.about),
        ),
      ),
    );
  };
  const clear = () => {
    [input.value, hits, latest] = ['', [], null];
    draw(false);
  };
  const open = ({ to, state }) => {
    clear();
    document.querySelector('main h1')?.focus();
    go(to, state);
  };
  /** Searches for the current text once. Returns whether the field still contains that text. */
  const look = () => {
    clearTimeout(timer);
    const text = cleaned(input.value);
    if (text === '') return void clear();
    if (latest?.text === text) return latest.done;
    const mine = { text };
    latest = mine;
    // A search scans all sessions, so only one runs at a time. Queued searches that are outdated are skipped.
    mine.done = running
      .then(() => latest === mine && find(text))
      .catch((failure) => {
        if (!(failure instanceof Failure)) throw failure;
        mine.text = null;
        return { hits: [], none: sentence(failure.message) };
      })
      .then((found) => {
        if (latest !== mine) return false;
        [hits, marked] = [found.hits, found.doubt ? -1 : 0];
        fill(note, hits.length === 0 ? found.none : found.doubt);
        draw(document.activeElement === input);
        return true;
      });
    running = mine.done.catch(reportError);
    return mine.done;
  };
  const type = () => {
    clearTimeout(timer);
    timer = setTimeout(() => (input.value === '' ? clear() : input.value.trim() && look()), PAUSE_MS);
  };
  const press = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.key === 'Escape') clear();
    if (step && hits.length > 0) {
      marked = marked < 0 ? 0 : (marked + step + hits.length) % hits.length;
      draw(true);
    }
    if (step || (event.key === '/' && input.value === '')) event.preventDefault();
  };
  const submit = async (event) => {
    event.preventDefault();
    if ((await look()) && hits[marked]) open(hits[marked]);
  };

  const input = h('input', {
    name: 'what',
    role: 'combobox',
    'aria-label': 'Search by user, session ID, token, JWT, or IP address',
    'aria-controls': 'hits',
    'aria-expanded': 'false',
    'aria-autocomplete': 'list',
    'aria-keyshortcuts': '/',
    placeholder: 'Search by user, token, or IP address',
    autocomplete: 'off',
    autocapitalize: 'none',
    spellcheck: 'false',
    maxlength: 16384,
    oninput: type,
    onkeydown: press,
  });
  input.addEventListener('blur', () => {
    latest = null;
    draw(false);
  });
  input.addEventListener('focus', type);
  // A click on a hit must not take the focus, or the list would close first.
  popup.addEventListener('mousedown', (event) => event.preventDefault());
  return h(
    'form',
    { class: 'find', role: 'search', onsubmit: submit },
    icon('search'),
    input,
    h('kbd', { 'aria-hidden': 'true' }, '/'),
    popup,
  );
}

export const focusSearch = () => document.querySelector('[name=what]')?.select();

addEventListener('keydown', (event) => {
  const isTyping = event.target.matches('textarea, select, input:not([type=checkbox], [type=radio])');
  if (event.key !== '/' || isTyping || event.ctrlKey || event.metaKey || document.querySelector('dialog')) return;
  event.preventDefault();
  focusSearch();
});
