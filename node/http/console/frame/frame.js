// The layout around every view: the menu, the search box, the cluster status, and the name of the API key.

import { address, here, href } from './address.js';
import { caller, can } from '../requests/caller.js';
import { fill, h } from '../parts/dom.js';
import { searchBox } from './find.js';
import { health } from '../requests/health.js';
import { icon, logo } from '../parts/icons.js';
import { VIEWS } from './routes.js';
import { outageNote, statusLink } from './status.js';

function menu() {
  const view = here().view || 'overview';
  const marked = VIEWS[view]?.under ?? view;
  const items = Object.entries(VIEWS).filter(([, item]) => item.menu && can(...item.scopes));
  return items.map(([name, item]) =>
    h(
      'li',
      {},
      h('a', { href: href(name), 'aria-current': name === marked && 'page' }, icon(item.menu), item.view.title),
    ),
  );
}

function drawFrame() {
  if (!document.querySelector('#menu')) return;
  fill(document.querySelector('#menu'), menu());
  fill(document.querySelector('#status'), statusLink());
  fill(document.querySelector('#connection'), outageNote());
  document.body.classList.toggle('outage', Boolean(health.outage));
}

const opener = () => document.querySelector('.opener');
const isMenuOpen = () => opener()?.getAttribute('aria-expanded') === 'true';

/** On a phone, the menu is behind a button. */
const showMenu = (isOpen) => opener()?.setAttribute('aria-expanded', isOpen);

function closeMenuOnEscape({ key }) {
  if (key !== 'Escape' || !isMenuOpen()) return;
  showMenu(false);
  opener().focus();
}

/** Returns the elements of the frame, with an empty `main`. */
export function frame(signOut) {
  const skip = (event) => {
    event.preventDefault();
    document.querySelector('main h1')?.focus();
  };
  return h(
    'div',
    { class: 'frame', onkeydown: closeMenuOnEscape },
    h(
      'header',
      {},
      h('a', { class: 'skip', href: '#main', onclick: skip }, 'Skip to content'),
      h('a', { class: 'brand', href: href('overview') }, logo(), h('span', {}, 'Curfew')),
      can('sessions:read') && searchBox(),
      h('div', { id: 'status' }, statusLink()),
      h(
        'button',
        { class: 'opener', 'aria-label': 'Menu', 'aria-expanded': 'false', onclick: () => showMenu(!isMenuOpen()) },
        icon('menu'),
      ),
    ),
    h(
      'nav',
      { class: 'menu', 'aria-label': 'Views' },
      h('ul', { id: 'menu', onclick: () => showMenu(false) }, menu()),
      h(
        'div',
        { class: 'who' },
        h('span', { class: 'cut quiet', title: `${caller.key_name}: ${caller.scopes.join(', ')}` }, caller.key_name),
        h('button', { class: 'small', onclick: signOut }, 'Sign out'),
      ),
    ),
    h('div', { class: 'content' }, h('div', { id: 'connection', role: 'status' }), h('main', { id: 'main' })),
  );
}

address.addEventListener('moved', drawFrame);
address.addEventListener('moved', () => showMenu(false));
health.addEventListener('checked', drawFrame);
