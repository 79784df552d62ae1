// The lines that differ between two texts, by Myers's algorithm.

export interface Line {
  mark: '+' | '-' | ' ';
  /** With its line break, if it has one. */
  text: string;
  /** In the new text or, if it was removed, in the old one. */
  number: number;
}

/** Time and memory grow with the square of this. */
export const MAX_EDITS = 2000;
const CONTEXT = 3;

/** Every line of both texts; undefined if more than `MAX_EDITS` differ. */
export function compare(before: string, after: string): Line[] | undefined {
  const [old = [], now = []] = [before, after].map((text) => text.match(/[^\n]*\n|[^\n]+/g) ?? []);
  // For each number of edits, and each diagonal x - y that they reach: the furthest x, a position in the old text.
  const rounds: Int32Array[] = [];
  const furthest = (edits: number, diagonal: number) => rounds[edits]?.[(diagonal + edits) / 2] ?? -1;
  const lastEdit = (edits: number, diagonal: number) => {
    const [added, removed] = [furthest(edits - 1, diagonal + 1), furthest(edits - 1, diagonal - 1) + 1];
    return { adds: added >= removed, x: Math.max(added, removed) };
  };
  while (furthest(rounds.length - 1, old.length - now.length) < old.length) {
    const edits = rounds.length;
    if (edits > MAX_EDITS) return undefined;
    const round = new Int32Array(edits + 1).map((_, at) => {
      const diagonal = 2 * at - edits;
      let { x } = lastEdit(edits, diagonal);
      while (x < old.length && old[x] === now[x - diagonal]) x++;
      return x;
    });
    rounds.push(round);
  }

  const lines: Line[] = [];
  for (let [edits, x, y] = [rounds.length - 1, old.length, now.length]; edits >= 0; edits--) {
    const edit = lastEdit(edits, x - y);
    for (; x > edit.x; x--) lines.push({ mark: ' ', number: y, text: now[--y] ?? '' });
    if (edits === 0) break;
    lines.push(
      edit.adds ? { mark: '+', number: y, text: now[--y] ?? '' } : { mark: '-', number: x, text: old[--x] ?? '' },
    );
  }
  return lines.reverse();
}

/** The runs of changed lines, each with a few lines around it. */
export function hunks(lines: Line[]): Line[][] {
  const found: Line[][] = [[]];
  for (const [at, line] of lines.entries()) {
    if (lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(({ mark }) => mark !== ' '))
      found.at(-1)?.push(line);
    else if (found.at(-1)?.length) found.push([]);
  }
  return found.filter((hunk) => hunk.length > 0);
}
