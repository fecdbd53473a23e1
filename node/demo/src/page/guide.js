// Chooses the page's text and its main button's action, based on the state of the demo.
//
// A step has a `title` and a `text`, the `label` of the button, and the `paths` that the button requests.
// `chapter` is its place in the header.

export const FAULTS = ['none', 'killed', 'cut'];
export const LOGIN = { label: 'Log in again', paths: ['/devices/laptop/login', '/devices/phone/login'] };
const LOGOUT = { label: 'Log out everywhere', paths: ['/devices/laptop/logout'] };

export const ENDED = {
  title: 'The demo has ended.',
  text: 'To see it again, run “curfew demo” in a terminal.',
  label: 'Waiting for the demo',
};

export const isGone = (node) => !node.running || !node.plugged;
export const works = (node) => !isGone(node) && node.ready;

export function nextStep(scenario) {
  const gone = scenario.nodes.filter(isGone);
  const step = gone.length > 1 ? withoutMajority(gone) : gone.length ? withFault(scenario, gone[0]) : healthy(scenario);
  const open = FAULTS.findIndex((fault) => !(fault in scenario.logouts.ms_by_fault));
  const chapter = gone.length ? FAULTS.indexOf(faultOf(gone[0])) : open < 0 ? FAULTS.length : open;
  return { chapter, ...step };
}

function healthy(scenario) {
  const done = scenario.logouts.ms_by_fault;
  const leader = scenario.nodes.find((node) => node.leads);
  if (!scenario.settled || !scenario.nodes.every(works)) {
    return waiting('The nodes are connecting.', 'A node that was offline catches up on everything it missed.');
  }
  if (scenario.laptop.user && scenario.phone.user) {
    const title = 'You are logged in on your laptop and your phone.';
    return { title, text: 'Now your phone is stolen. How quickly can you lock it out?', ...LOGOUT };
  }
  if (scenario.laptop.user || scenario.phone.user) {
    return { title: 'You are logged in on one device.', text: 'Log in on the other one too.', ...LOGIN };
  }
  if (!scenario.logouts.last) return { title: 'You are logged out.', text: 'Log in to see a logout.', ...LOGIN };
  if (!('killed' in done)) {
    const ordinary = scenario.ordinary.verdict === 'accepted' ? 'does not' : 'needed minutes';
    return {
      title: `The shop rejects the stolen JWT. An ordinary service ${ordinary}.`,
      text: 'Does that still work when a server crashes? Kill the leader’s process to find out.',
      label: 'Kill the leader',
      paths: [`/nodes/${leader.id}/kill`],
    };
  }
  if (!('cut' in done)) {
    return {
      title: 'All three nodes are healthy again.',
      text: 'Now the harder case: a leader that is still running but cannot reach the other nodes.',
      label: 'Pull the leader’s cable',
      paths: [`/nodes/${leader.id}/unplug`],
    };
  }
  return {
    title: 'The logout worked through a node crash and a network partition.',
    text: 'Your application needs only a few lines for this. Or keep experimenting: what if two nodes fail?',
    label: 'Use it in your application',
    target: 'next',
  };
}

function withFault(scenario, node) {
  const title = `Node ${node.id} is ${node.running ? 'partitioned' : 'down'}.`;
  if (!scenario.settled) return waiting(title, 'The other two agree on a leader, and the verifiers fail over to them.');
  if (scenario.laptop.user && scenario.phone.user) {
    return { title: `${title} You are logged in.`, text: 'Is the logout still as fast?', ...LOGOUT };
  }
  if (scenario.logouts.last?.fault === faultOf(node) && !scenario.laptop.user && !scenario.phone.user) {
    const text = node.running
      ? `Node ${node.id} missed it, but stops accepting sessions within 2 seconds, so no attacker gets in.`
      : 'Bring the node back. It catches up on the logout before it serves a request.';
    return { title: `The logout did not need node ${node.id}.`, text, ...repair(node) };
  }
  const leader = scenario.nodes.find((it) => it.leads);
  return { title: `${title} Node ${leader.id} is the leader.`, text: 'Two of three nodes form a quorum.', ...LOGIN };
}

function withoutMajority(gone) {
  return {
    title: `${gone.length === 2 ? 'Two' : 'All'} nodes are unavailable, so logins and logouts stop.`,
    text: 'Within 2 seconds the shop returns 503 instead of guessing. No session is lost. Bring nodes back to continue.',
    ...repair(gone[0]),
  };
}

const faultOf = (node) => (node.running ? 'cut' : 'killed');
const waiting = (title, text) => ({ title, text, label: 'Waiting for the cluster' });

function repair({ id, running }) {
  return running
    ? { label: `Plug node ${id} in again`, paths: [`/nodes/${id}/plug`] }
    : { label: `Start node ${id} again`, paths: [`/nodes/${id}/start`] };
}
