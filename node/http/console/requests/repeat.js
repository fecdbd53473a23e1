// Repeats a task while the page needs it.

/** A tab that the reader does not see asks so many times less often. */
const HIDDEN_FACTOR = 5;

/**
 * Runs `task` now, and again `ms` after each run. The task gets a function that says whether it is still wanted.
 * `ms` may be a function. Returns `now`, which runs it at once, and `stop`.
 */
export function repeat(ms, task) {
  let timer;
  let [isRunning, isDue, isStopped] = [false, false, false];
  const now = async () => {
    isDue = isRunning;
    if (isStopped || isRunning) return;
    clearTimeout(timer);
    isRunning = true;
    try {
      await task(() => !isStopped);
    } finally {
      isRunning = false;
      const pause = typeof ms === 'function' ? ms() : ms;
      timer = setTimeout(now, isDue ? 0 : pause * (document.hidden ? HIDDEN_FACTOR : 1));
    }
  };
  const onVisible = () => document.hidden || now();
  document.addEventListener('visibilitychange', onVisible);
  now();
  const stop = () => {
    isStopped = true;
    document.removeEventListener('visibilitychange', onVisible);
  };
  return { now, stop };
}
