// Reports how many users Curfew has identified in the sessions stored through the Redis-compatible endpoint.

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

/** The counts and warnings for each application. Renders nothing if there are no reports. */
export const storedSessions = (reports) =>
  reports?.length > 0 && h('div', { class: 'card row' }, h('ul', { class: 'checks' }, reports.map(report)));

/** For an empty search result: the warnings for applications whose users Curfew may not have identified. */
export const unseenUsers = () =>
  storedSessions(health.cluster?.stored_sessions?.filter(({ warnings }) => warnings.length > 0));
