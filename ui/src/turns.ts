// Limits how many tasks run at a time.

/** Returns a function that runs a task once fewer than `slots` others run. Tasks start in the order of their arrival. */
export function takingTurns(slots: number) {
  const waiting: (() => void)[] = [];
  return async <T>(task: () => Promise<T>): Promise<T> => {
    if (slots > 0) slots--;
    else await new Promise<void>((turn) => waiting.push(turn));
    try {
      return await task();
    } finally {
      const next = waiting.shift();
      if (next) next();
      else slots++;
    }
  };
}
