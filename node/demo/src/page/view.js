// Renders the demo's state. Elements are updated in place to preserve the focus and any selection.

import { FAULTS, isGone, works } from './guide.js';

/** The lifetime of a JWT in the default policy. */
const JWT_SECONDS = 300;

const byId = (id) => document.getElementById(id);
const fromTemplate = (id) => byId(id).content.firstElementChild.cloneNode(true);
const milliseconds = (ms) => (ms < 100 ? ms.toFixed(1) : ms.toFixed(0));
const duration = (ms) => (ms < 1000 ? `${milliseconds(ms)}\u00a0ms` : `${(ms / 1000).toFixed(1)}\u00a0s`);

for (const device of document.querySelectorAll('.case')) device.append(fromTemplate('screen'));

export function showGuide({ title, text, label, paths, target, chapter }, act) {
  fill(byId('story'), { strong: title, span: text });
  const action = paths ? () => act(paths) : target && (() => goTo(byId(target)));
  setButton(byId('go'), label, action);
  [...byId('steps').children].forEach((step, at) => (step.ariaCurrent = at === chapter ? 'step' : null));
}

export function showProblem(text) {
  setText(byId('problem'), text);
}

export function showScenario(scenario, act) {
  for (const name of ['laptop', 'phone']) showDevice(name, scenario, act);
  showFigure(scenario);
  showOrdinary(scenario);
  showCluster(scenario, act);
  FAULTS.forEach((fault, at) => {
    const [step, ms] = [byId('steps').children[at], scenario.logouts.ms_by_fault[fault]];
    step.classList.toggle('done', ms !== undefined);
    fill(step, { '.result': ms === undefined ? '' : duration(ms) });
  });
}

function showDevice(name, scenario, act) {
  const [device, { status, code, user }] = [byId(name), scenario[name]];
  const canCheck = status === 200 || status === 401;
  const [state, icon, title, subtitle] = user
    ? ['in', 'person', `Hello, ${user}`, 'Logged in']
    : canCheck
      ? ['out', 'lock', 'Logged out', 'JWT rejected']
      : ['paused', 'pause', 'Please wait', 'Cannot check'];
  const answer = status === 200 && user ? '200 accepted' : code ? `${status} ${code.replace(/^\w+?_/, '')}` : '';
  device.dataset.state = state;
  device.querySelector('use').setAttribute('href', `#${icon}`);
  fill(device, { '.title': title, '.subtitle': subtitle, '.answer': answer });
  const logout = name === 'phone' ? 'Log out all' : 'Log out everywhere';
  const [label, path] = state === 'in' ? [logout, 'logout'] : ['Log in', 'login'];
  setButton(device.querySelector('button'), label, scenario.settled && (() => act([`/devices/${name}/${path}`])));
}

function showFigure({ logouts: { last }, laptop, phone }) {
  const measure = byId('measure');
  if (!last) {
    measure.dataset.state = 'empty';
    const detail = 'It runs from the logout until the shop rejects both devices.';
    return fill(measure, { '.label': 'The stopwatch is ready', '.number': '0.0', '.detail': detail, '.note': '' });
  }
  const isOver = laptop.status !== 401 || phone.status !== 401;
  const devices = last.devices === 1 ? 'one device' : 'both devices';
  const cluster = { none: 'all three nodes', killed: 'one node down', cut: 'one node partitioned' }[last.fault];
  measure.dataset.state = isOver ? 'past' : 'good';
  fill(measure, {
    '.label': isOver ? 'The last logout took' : 'Rejected after',
    '.number': milliseconds(last.ms),
    '.detail': `Measured on ${devices}, with ${cluster}.`,
    '.note': confirmationText(last.confirmation),
  });
}

function confirmationText({ state, ms, waited_for: waitedFor }) {
  if (state === 'waiting') return 'Curfew is still waiting for the last node to confirm …';
  if (state === 'failed') return 'The cluster could not confirm this for every node.';
  if (!waitedFor?.length) return `Every node and verifier confirmed it after ${duration(ms)}.`;
  const silent = waitedFor.find(({ why }) => why === 'no_answer' || why === 'behind');
  const who = silent ? `Node ${silent.node_id}` : 'A node or a verifier';
  return `${who} was silent. Confirmed after ${duration(ms)}, when its lease expired.`;
}

function showOrdinary({ ordinary: { verdict, seconds_left: left = 0 }, phone }) {
  const isRevoked = phone.code === 'session_revoked';
  const [state, label, detail] =
    verdict === 'expired' ? ['past', 'Finally rejects it', 'The phone’s JWT has expired.']
    : verdict === 'invalid' ? ['past', 'Has no valid JWT', 'Log in on the phone.']
    : isRevoked ? ['bad', 'Still accepts for', 'The phone’s JWT is revoked, but its signature is still valid.']
    : ['past', 'Accepts the phone’s JWT for', 'It checks the signature and the expiry, and nothing else.'];
  const time = `${Math.floor(left / 60)}:${String(left % 60).padStart(2, '0')}`;
  const panel = byId('ordinary');
  panel.dataset.state = state;
  fill(panel, { '.label': label, '.number': time, '.detail': detail });
  panel.querySelector('.bar div').style.width = `${Math.min(100, (100 * left) / JWT_SECONDS)}%`;
}

function showCluster({ nodes }, act) {
  const list = byId('nodes');
  nodes.forEach((node, at) => showNode(list.children[at] ?? list.appendChild(fromTemplate('node')), node, act));
  const working = nodes.filter(works).length;
  const outlook = ['Logins need a quorum.', 'Logins continue.', 'Any one can fail.'][Math.max(0, working - 1)];
  setText(byId('verdict'), `${working} of 3 nodes ${working === 1 ? 'is healthy' : 'are healthy'}. ${outlook}`);
}

function showNode(item, node, act) {
  const { id, running, plugged, ready, leads } = node;
  const [state, text] =
    !running ? ['dead', 'Down']
    : !plugged ? ['cut', ready ? 'Partitioned' : 'Stale']
    : ready ? ['ready', 'Ready']
    : ['waiting', 'Not ready'];
  item.dataset.state = state;
  item.classList.toggle('unplugged', !plugged);
  item.querySelector('.leader').hidden = !leads || isGone(node);
  fill(item, { h3: `Node ${id}`, '.state': text });
  const offer = (selector, label, action) => {
    const button = item.querySelector(selector);
    setButton(button, label, () => act([`/nodes/${id}/${action}`]));
    button.ariaLabel = `${label}: node ${id}`;
  };
  offer('.power', ...(running ? ['Kill', 'kill'] : ['Start', 'start']));
  offer('.plug', ...(plugged ? ['Pull cable', 'unplug'] : ['Plug in', 'plug']));
}

function goTo(section) {
  section.focus({ preventScroll: true });
  section.scrollIntoView({ behavior: matchMedia('(prefers-reduced-motion)').matches ? 'instant' : 'smooth' });
}

/** A button without an action can keep the focus, which `disabled` would take away. */
function setButton(button, label, action) {
  setText(button, label);
  button.ariaDisabled = action ? null : 'true';
  // The second click of a double click would meet the next action.
  button.onclick = action ? (event) => event.detail < 2 && action() : null;
}

function fill(parent, texts) {
  for (const [selector, text] of Object.entries(texts)) setText(parent.querySelector(selector), text);
}

/** A screen reader would read an unchanged status again if it were replaced. */
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}
