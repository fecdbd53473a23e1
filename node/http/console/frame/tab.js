// The title of the browser tab: the name of the view, preceded by the cluster's status if there is a problem.

import { caller } from '../requests/caller.js';
import { health } from '../requests/health.js';
import { present } from './status.js';

const SIGNS = { bad: '✕', warn: '⚠' };

let view = null;

function draw() {
  // Before sign-in, the only status available is whether there is an outage.
  const { level, short } = caller || health.outage ? present() : {};
  document.title = [SIGNS[level] && `${SIGNS[level]} ${short}`, view, 'Curfew'].filter(Boolean).join(' – ');
}

export function nameTab(name) {
  view = name;
  draw();
}

health.addEventListener('checked', draw);
