// The title of the browser's tab: the view, and before it the verdict unless that is good.

import { caller } from '../requests/caller.js';
import { health } from '../requests/health.js';
import { present } from './status.js';

const SIGNS = { bad: '✕', warn: '⚠' };

let view = null;

function draw() {
  // Before the sign-in, the page knows only of outages.
  const { level, short } = caller || health.outage ? present() : {};
  document.title = [SIGNS[level] && `${SIGNS[level]} ${short}`, view, 'Curfew'].filter(Boolean).join(' – ');
}

export function nameTab(name) {
  view = name;
  draw();
}

health.addEventListener('checked', draw);
