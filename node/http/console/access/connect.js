// The page of an application, `#/application/<name>`: what to paste into it, and whether its sessions arrive.

import { href, withQuery } from '../frame/address.js';
import { loadApplication } from './applications.js';
import { can } from '../requests/caller.js';
import { caDownload, environmentFile, environmentLines, shellWord, variable, warnings } from './connection.js';
import { h } from '../parts/dom.js';
import { sign } from '../parts/icons.js';
import { copies, heading, named, quiet, section, sessionCount, withCode } from '../parts/parts.js';
import { WAYS } from './programs.js';

export const application = {
  title: 'Application',
  keepsScroll: true,
  everyMs: () => 2000,
  load: ({ id }) => loadApplication(id),
  draw: ({ application: shown, connection }, { query }) => [
    heading(named(shown.name), 'Paste the environment and the code, start the application, and log in.'),
    arrivals(shown),
    environment(shown.name, connection),
    code(shown.name, connection, query.code),
  ],
};

/** Whether the first session and the first user have arrived. */
function arrivals({ name, sessions, sessions_with_user: withUser }) {
  const step = (level, title, text) =>
    h('li', {}, sign(level), h('div', {}, h('strong', {}, title), text && h('p', { class: 'quiet' }, text)));
  const noUser = withCode(
    'Log in once. If users are logged in, and the application uses the Redis address, a revocation misses them: ' +
      `run \`curfew applications fields ${shellWord(name)}\` to name the field of the user.`,
  );
  return h(
    'div',
    { class: 'card row', role: 'status', 'data-key': 'arrivals' },
    h(
      'ul',
      { class: 'checks' },
      sessions > 0
        ? step('good', 'The first session has arrived', `${sessionCount(sessions)}, active or ended.`)
        : step('plain', 'Waiting for the first session'),
      withUser > 0 &&
        step('good', 'The first user has arrived', [
          `${sessionCount(withUser)} with a user. `,
          can('sessions:read') && h('a', { href: href('sessions') }, 'Show the newest logins'),
        ]),
      withUser === 0 &&
        (sessions > 0
          ? step('warn', 'Curfew sees no user in its sessions', noUser)
          : step('plain', 'Waiting for the first user')),
    ),
  );
}

/** Lines to copy, below the name of their place. */
const listing = (place, text) =>
  h(
    'div',
    { class: 'card listing' },
    h('div', {}, quiet(place), copies('Copy', text)),
    h('pre', { tabindex: 0, role: 'group', 'aria-label': place }, text),
  );

const environment = (name, connection) =>
  section(
    'Environment',
    {
      about: [
        'Curfew shows an API key only once. Put it in the place of YOUR_API_KEY, or get another one by Rotate in ',
        h('a', { href: href('api-keys') }, 'API keys'),
        '.',
      ],
    },
    h(
      'div',
      { class: 'stack' },
      listing(environmentFile(name), environmentLines(connection)),
      caDownload(connection),
      warnings(connection),
    ),
  );

function code(name, connection, wanted) {
  const all = WAYS.flatMap((way) => way.frameworks.map((framework) => ({ way, framework })));
  const { way, framework: chosen } = all.find(({ framework }) => framework.id === wanted) ?? all[0];
  const link = ({ id, title }) =>
    h('li', {}, h('a', { href: withQuery({ code: id }), 'aria-current': id === chosen.id && 'true' }, title));
  const choices = ({ title, about, frameworks }) =>
    h(
      'nav',
      { 'aria-label': title },
      h('h3', {}, title),
      h('p', { class: 'quiet' }, about),
      h('ul', { class: 'chips' }, frameworks.map(link)),
    );
  const isPossible = !way.needs || variable(connection, way.needs);
  const note = (text) => h('p', {}, withCode(text.replaceAll('ENV_FILE', environmentFile(name))));
  return section(
    'Code',
    {},
    h(
      'div',
      { class: 'stack' },
      h('div', { class: 'halves' }, WAYS.map(choices)),
      !isPossible && warnings({ warnings: [way.otherwise] }),
      note(chosen.before),
      chosen.listings.map(([place, text]) => listing(place, text)),
      note(chosen.after),
    ),
  );
}
