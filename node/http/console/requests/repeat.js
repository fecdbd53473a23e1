// Repeats a task while the page needs it.

/** Hidden tabs poll less often by this factor. */
const HIDDEN_FACTOR = 5;

/**
 * Runs `task` now, and again `ms` after each run. The task receives a function that returns whether its result is still
 * needed. `ms` may be a function. Returns `now`, which runs the task immediately, and `stop`.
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
