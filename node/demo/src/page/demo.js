// Polls the demo for its state and sends the user's actions to it.

import { ENDED, nextStep } from './guide.js';
import { showConsoleLink, showWaysOn } from './next.js';
import { showGuide, showProblem, showScenario } from './view.js';

const POLL_MS = 250;
const POLL_AFTER_END_MS = 2000;

/** Counts the reads, so that a late response does not replace a newer one. */
let asked = 0;
let shown = 0;
let isActing = false;
let hasEnded = false;

async function refresh() {
  const number = ++asked;
  const scenario = await fetch('/story').then((answer) => answer.json()).catch(() => null);
  if (number < shown || isActing) return;
  shown = number;
  // A new demo on this port has another API key.
  if (scenario && hasEnded) return location.reload();
  hasEnded = !scenario;
  document.body.classList.remove('loading');
  document.body.classList.toggle('ended', hasEnded);
  showGuide(scenario ? nextStep(scenario) : ENDED, act);
  if (!scenario) return;
  showScenario(scenario, act);
  showConsoleLink(scenario);
}

/** Sends the requests of one action, then shows its result. */
async function act(paths) {
  if (isActing) return;
  isActing = true;
  document.body.classList.add('acting');
  let problem = '';
  for (const path of paths) problem ||= await post(path);
  showProblem(problem);
  // Reads that began before the end of the action are outdated.
  shown = asked + 1;
  isActing = false;
  await refresh();
  document.body.classList.remove('acting');
}

/** Returns what went wrong, or an empty text. */
async function post(path) {
  const answer = await fetch(path, { method: 'POST' }).catch(() => null);
  if (!answer || answer.ok) return '';
  const body = await answer.json().catch(() => ({}));
  return body.why ?? `The demo responded with status ${answer.status}. Try again.`;
}

async function poll() {
  if (!isActing && (!document.hidden || asked === 0)) await refresh();
  setTimeout(poll, hasEnded ? POLL_AFTER_END_MS : POLL_MS);
}

poll();
showWaysOn(act);
