// Formats numbers, durations, and timestamps.

import { h } from './dom.js';

export const number = (value) => value.toLocaleString('en');

/** The form of `noun` that follows the number `value`. Unit symbols such as "KiB" have no plural. */
export const plural = (value, noun) => (value === 1 || noun.endsWith('iB') ? noun : `${noun}s`);

/** "1 node", "3 nodes". */
export const count = (value, noun) => `${number(value)} ${plural(value, noun)}`;

const AND = new Intl.ListFormat('en-GB');

/** "2, 3 and 5". */
export const listed = (parts) => AND.format(parts.map(String));

/** Each unit with its size, the largest first. */
export const UNITS = {
  seconds: [
    ['day', 86400],
    ['hour', 3600],
    ['minute', 60],
    ['second', 1],
  ],
  milliseconds: [
    ['second', 1000],
    ['millisecond', 1],
  ],
  bytes: [
    ['GiB', 2 ** 30],
    ['MiB', 2 ** 20],
    ['KiB', 2 ** 10],
    ['byte', 1],
  ],
};

/** The largest unit in which `value` is a whole number, and its size. */
export const unitOf = (value, kind) =>
  UNITS[kind].find(([, size]) => value && value % size === 0) ?? UNITS[kind].at(-1);

/** An exact amount with its unit: "30 days", "64 KiB". `kind` is a name in `UNITS`. */
export function amount(value, kind) {
  const [unit, size] = unitOf(value, kind);
  return count(value / size, unit);
}

/** An interval as it reads after "every": "day", "30 days". */
export const interval = (seconds) => amount(seconds, 'seconds').replace(/^1 /, '');

/** A duration, rounded to its largest unit: "3 minutes". */
export function duration(seconds) {
  const [unit, size] = UNITS.seconds.find(([, size]) => seconds >= size * 0.995) ?? UNITS.seconds.at(-1);
  return count(Math.round(seconds / size), unit);
}

/** Formats a latency: "0.8 ms", "13 ms", "2.1 s". */
export function elapsed(microseconds) {
  const ms = microseconds / 1000;
  if (ms >= 999.5) return `${(ms / 1000).toFixed(1)} s`;
  return `${ms < 1 ? Math.max(0.1, ms).toFixed(1) : Math.round(ms)} ms`;
}

// The locale is fixed because some locales put invisible characters in dates, which would appear as escape sequences.
const LOCAL = new Intl.DateTimeFormat('en-GB', { dateStyle: 'medium', timeStyle: 'long' });
const DAY = new Intl.DateTimeFormat('en-GB', { dateStyle: 'medium' });
const CLOCK = new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit', timeZoneName: 'short' });

/** The browser's time zone: "Europe/Lisbon". */
export const ZONE = LOCAL.resolvedOptions().timeZone;

export const utc = (moment) => `${new Date(moment).toISOString().slice(0, 19).replace('T', ' ')} UTC`;

/** "08:15 CET" in the browser's time zone, with the date unless it is today. */
export function clock(moment) {
  const date = new Date(moment);
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? CLOCK.format(date) : `${DAY.format(date)}, ${CLOCK.format(date)}`;
}

function hoverable(moment, text) {
  const date = new Date(moment);
  return h('time', { datetime: date.toISOString(), title: `${LOCAL.format(date)} (${utc(date)})` }, text);
}

const secondsUntil = (moment) => (new Date(moment) - Date.now()) / 1000;

/** A time in the past: "3 minutes ago". The exact time appears on hover. */
export function ago(moment) {
  if (!moment) return '–';
  const seconds = -secondsUntil(moment);
  return hoverable(moment, seconds < 60 ? 'just now' : `${duration(seconds)} ago`);
}

/** A time that may be in the future: "in 30 days". */
export function when(moment) {
  const seconds = moment ? secondsUntil(moment) : 0;
  return seconds >= 1 ? hoverable(moment, `in ${duration(seconds)}`) : ago(moment);
}

/** A timestamp in the browser's time zone, to the second. */
export const exactly = (moment) => hoverable(moment, LOCAL.format(new Date(moment)));

/** A message from the node, with its timestamps converted to the browser's time zone. */
export const prose = (text) =>
  text.split(/(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)/).map((part, at) => (at % 2 ? exactly(part) : part));

/** Capitalizes and punctuates a message from the node. An identifier such as `user_id` stays in lowercase. */
export const sentence = (text) =>
  text.replace(/^[a-z](?=[a-z]*\b(?![.:]))/, (first) => first.toUpperCase()).replace(/[^.!?]$/, '$&.');

/** Formats a JSON value. Strings are shown without quotes. */
export const plain = (value) => (typeof value === 'string' ? value : JSON.stringify(value));
