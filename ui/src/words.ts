// Finds the words of a search in a text, in any case and without accents.

const fold = (text: string) => text.normalize('NFKD').replace(/\p{M}/gu, '').toLowerCase();
const wordsOf = (search: string) => fold(search).match(/[^\s*]+/g) ?? [];

/** Returns the test whether a text has all the words. */
export function hasWords(search: string): (text: string) => boolean {
  const words = wordsOf(search);
  return (text) => {
    const folded = fold(text);
    return words.every((word) => folded.includes(word));
  };
}

/** Cuts a text into pieces, of which those at odd positions are words of the search. */
export function splitAtWords(text: string, search: string): string[] {
  const letters = text.match(/\P{M}\p{M}*|\p{M}+/gu) ?? [];
  const folded = letters.map(fold);
  /** The letter that each position in the folded text has come from. */
  const origins = folded.flatMap((letter, at) => Array<number>(letter.length).fill(at));
  const [whole, found] = [folded.join(''), new Set<number>()];
  for (const word of wordsOf(search)) {
    for (let at = whole.indexOf(word); at >= 0; at = whole.indexOf(word, at + word.length)) {
      for (const origin of origins.slice(at, at + word.length)) found.add(origin);
    }
  }
  const pieces = [''];
  letters.forEach((letter, at) => {
    const continues = found.has(at) === (pieces.length % 2 === 0);
    pieces.push((continues ? (pieces.pop() ?? '') : '') + letter);
  });
  return pieces;
}
