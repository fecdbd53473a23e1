// The page for one application, `#/application/<name>`. It shows the settings and sample code, and reports when the
// first session arrives.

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
    heading(named(shown.name), 'Copy the environment variables and code, start your application, and log in.'),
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
    'Log in once. If users are already logged in through the Redis-compatible endpoint, revocations will miss them. ' +
      `Run \`curfew applications fields ${shellWord(name)}\` to specify which field contains the user ID.`,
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
          can('sessions:read') && h('a', { href: href('sessions') }, 'View recent logins'),
        ]),
      withUser === 0 &&
        (sessions > 0
          ? step('warn', 'No user ID found in any session', noUser)
          : step('plain', 'Waiting for the first user')),
    ),
  );
}

/** A code block with a Copy button. `place` says where the code belongs. */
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
        'Replace YOUR_API_KEY with the key that you saved. Keys are shown only once, so if you lost it, rotate it in ',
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
