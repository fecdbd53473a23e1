// Renders an application's `connection` field: its environment variables, the CA certificate, and any warnings.

import { h } from '../parts/dom.js';
import { sign } from '../parts/icons.js';
import { quiet, withCode } from '../parts/parts.js';

/** Quotes a value so that both a shell and `node --env-file` can read it. */
export const shellWord = (text) => (/^[\w@%+=:,./[\]-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

export const environmentFile = (name) => `${name.replace(/[^\w.-]/g, '_')}.env`;

export const environmentLines = ({ environment }) =>
  environment.map(({ name, value }) => `${name}=${shellWord(value)}`).join('\n');

export const variable = ({ environment }, wanted) => environment.find(({ name }) => name === wanted)?.value;

/** The CA as a file to download; nothing if the cluster has none. */
export function caDownload(connection) {
  if (!connection.ca_pem) return null;
  const download = variable(connection, 'CURFEW_CA_FILE');
  const href = `data:application/x-pem-file,${encodeURIComponent(connection.ca_pem)}`;
  return h(
    'p',
    { class: 'download' },
    h('a', { class: 'button', href, download }, `Download ${download}`),
    quiet('This is the cluster CA certificate. Save it in the working directory of your application.'),
  );
}

export const warnings = ({ warnings: all }) =>
  all.length > 0 &&
  h(
    'ul',
    { class: 'checks' },
    all.map((text) => h('li', {}, sign('warn'), h('div', {}, withCode(text)))),
  );
