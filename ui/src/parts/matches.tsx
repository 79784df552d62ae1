// Shows where a search has matched.
import type { Match } from '../hub/search.ts';
import { splitAtWords } from '../words.ts';

export const Marked = ({ text, words }: { text: string; words: string }) => (
  <>{splitAtWords(text, words).map((piece, at) => (at % 2 ? <mark>{piece}</mark> : piece))}</>
);

export const MatchedField = ({ field, text, words }: Match & { words: string }) => (
  <span class="match">
    <span class="dim">{field === 'readme' ? 'README' : field}</span>{' '}
    <span>
      <Marked text={text} words={words} />
    </span>
  </span>
);
