// The last section of the page: sample code for the user's application, and the link to the
// console.

import { LOGIN, works } from './guide.js';
import { WAYS } from './programs.js';

const FRAMEWORKS = ['express', 'fastify', 'fastapi', 'flask'];
const EXAMPLES = WAYS.flatMap((way) => way.frameworks)
  .filter(({ id }) => FRAMEWORKS.includes(id))
  .map(({ title, listings: [[, code]] }) => ({ framework: title, code }));

const byId = (id) => document.getElementById(id);

export async function showWaysOn(act) {
  const { key } = await fetch('/console-key', { method: 'POST' }).then((answer) => answer.json());
  byId('frameworks').append(...EXAMPLES.map(choice));
  byId('frameworks').querySelector('input').checked = true;
  showProgram(EXAMPLES[0].code);
  byId('key').value = key;
  byId('key').onfocus = () => byId('key').select();
  byId('console').onclick = () => {
    copy(key, 'The API key');
    // The walkthrough ends with a logout, so log in again to have a session to revoke in the
    // console.
    act(LOGIN.paths);
  };
  byId('copy-program').onclick = () => copy(byId('program').textContent, 'The code');
}

/** The console of a dead node does not load, and that of a node that is cut off refuses the key. */
export function showConsoleLink({ nodes }) {
  byId('console').href = (nodes.find(works) ?? nodes.find((node) => node.running) ?? nodes[0]).console;
}

function choice({ framework, code }) {
  const onchange = () => showProgram(code);
  const label = document.createElement('label');
  label.append(Object.assign(document.createElement('input'), { type: 'radio', name: 'framework', onchange }));
  label.append(framework);
  return label;
}

/** Marks the comments, and the lines that use Curfew. */
function showProgram(code) {
  const part = (className, textContent) => Object.assign(document.createElement('span'), { className, textContent });
  const parts = code.split('\n').flatMap((line) => {
    const [, statement, comment = ''] = line.match(/^(.*?)((?:^| )(?:\/\/|#) .*)?$/);
    const usesCurfew = /curfew|session\.|requireLogin|login_required/i.test(statement);
    return [part(usesCurfew ? 'marked' : '', statement), part('comment', comment), '\n'];
  });
  byId('program').replaceChildren(...parts);
}

async function copy(text, what) {
  const isCopied = await navigator.clipboard?.writeText(text).then(() => true, () => false);
  byId('copied').textContent = isCopied ? `${what} was copied.` : `${what} could not be copied. Select it and copy it manually.`;
}
