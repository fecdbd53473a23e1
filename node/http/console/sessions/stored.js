// What Curfew sees in the sessions that applications keep by the Redis protocol.

import { h } from '../parts/dom.js';
import { health } from '../requests/health.js';
import { sign } from '../parts/icons.js';
import { named, withCode } from '../parts/parts.js';

const warning = (text) => h('p', { class: 'quiet' }, withCode(text));

const report = ({ summary, warnings }) =>
  h(
    'li',
    {},
    sign(warnings.length > 0 ? 'warn' : 'good'),
    h('div', {}, h('strong', {}, named(summary)), warnings.map(warning)),
  );

/** The counts of each application, with what to do; nothing if there are none. */
export const storedSessions = (reports) =>
  reports?.length > 0 && h('div', { class: 'card row' }, h('ul', { class: 'checks' }, reports.map(report)));

/** For a search without a result: the warnings of applications whose users Curfew may not see. */
export const unseenUsers = () =>
  storedSessions(health.cluster?.stored_sessions?.filter(({ warnings }) => warnings.length > 0));
