// Formats and parses the values of policy settings. An entry is the `text` in a field and the `size` of its unit.

import { UNITS, amount, number, plain, unitOf } from '../parts/format.js';

export const hasUnits = (setting) => Object.hasOwn(UNITS, setting.unit ?? '');

/** "30 days", "No limit", "Revoke the oldest session". */
export function inWords(setting, value) {
  if (value === null) return setting.none;
  if (hasUnits(setting)) return amount(value, setting.unit);
  if (value.within_seconds) return `Within ${amount(value.within_seconds, 'seconds')}`;
  const option = setting.options?.find(([one]) => one === value);
  return option?.[1] ?? (typeof value === 'number' ? number(value) : plain(value));
}

/** What the field of a setting shows for a value. */
export function entryOf(setting, value) {
  if (value === null) return { text: '', size: hasUnits(setting) ? 60 : 1 };
  if (setting.options) return { text: JSON.stringify(value), size: 1 };
  const [, size] = hasUnits(setting) ? unitOf(value, setting.unit) : [null, 1];
  return { text: typeof value === 'number' ? number(value / size) : plain(value), size };
}

/** Parses an entry and returns its `value` or an `error`. `present`, the current value, determines the type. */
export function valueOf(setting, { text, size }, present) {
  const typed = text.trim();
  if (typed === '') return setting.nullable ? { value: null } : { error: 'Enter a value.' };
  if (typeof present === 'string' && !setting.options) return { value: typed };
  if (setting.unit || typeof present === 'number') return numberOf(setting, typed, size);
  try {
    return { value: JSON.parse(typed) };
  } catch {
    return { error: 'Enter valid JSON.' };
  }
}

function numberOf(setting, typed, size) {
  // A comma may only separate thousands. "1,5" must not become 15.
  if (!/^(\d+|\d{1,3}([, ]\d{3})+)(\.\d+)?$/.test(typed)) return { error: 'Enter a number, such as 12 or 1.5.' };
  const exact = Number(typed.replace(/[, ]/g, '')) * size;
  const value = Math.round(exact);
  if (Math.abs(value - exact) > 1e-6)
    return { error: `Enter a whole number${hasUnits(setting) ? ` of ${setting.unit}` : ''}.` };
  const { minimum = 0, maximum = Number.MAX_SAFE_INTEGER } = setting;
  if (value < minimum) return { error: `The minimum is ${inWords(setting, minimum)}.` };
  if (value > maximum) return { error: `The maximum is ${inWords(setting, maximum)}.` };
  return { value };
}

/**
 * Splits the node's error message by setting: "a: too small; b: above a (60)". Setting names are replaced with labels,
 * and seconds are given units. Text that doesn't start with a setting name is stored under the empty key.
 */
export function refusals(detail, settings) {
  const byName = (name) => settings.find((setting) => setting.name === name);
  const found = new Map();
  let name = '';
  for (const part of detail.split('; ')) {
    const first = /^\w*/.exec(part)[0];
    if (byName(first)) name = first;
    const words = (byName(first) ? part.slice(first.length).replace(/^:? /, '') : part).replace(/\w+/g, (word) => {
      if (word.includes('_') && byName(word)) return `“${byName(word).label}”`;
      return /^\d{2,}$/.test(word) && byName(name)?.unit === 'seconds' ? amount(Number(word), 'seconds') : word;
    });
    found.set(name, [found.get(name), words].filter(Boolean).join('; '));
  }
  return found;
}
