// The readers of Markdown and text, and the marking of a search's words.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { gzipSync, zstdCompressSync } from 'node:zlib';
import { decompressStart } from '../src/formats/compressed.ts';
import { type MarkdownElement, type MarkdownNode, parseMarkdown } from '../src/formats/markdown.ts';
import { decode } from '../src/formats/text.ts';
import { splitAtWords } from '../src/words.ts';

const elements = (nodes: MarkdownNode[]): MarkdownElement[] =>
  nodes.flatMap((node) => (typeof node === 'string' ? [] : [node, ...elements(node.children)]));
const parsed = (text: string) => elements(parseMarkdown(text, 'docs #1/README.md').nodes);

test('a link leads to the web, to a mail address, into the dataset, or nowhere', () => {
  const targets = {
    'https://example.org/?a=1&amp;b=2': 'https://example.org/?a=1&b=2',
    'mailto:ann@example.org': 'mailto:ann@example.org',
    'a%20b.csv?raw#top': 'docs #1/a b.csv',
    '../../data/': 'data/',
    '/LICENSE': 'LICENSE',
  };
  const nowhere = [
    'javascript:alert(1)',
    ' JaVa\tScript:alert(1)',
    'data:text/html,x',
    'file:///x',
    '//host/x',
    '#top',
  ];
  const targetsOf = (text: string) => parsed(text).flatMap(({ url, path }) => url ?? path ?? []);
  for (const mark of ['', '!']) {
    for (const [address, target] of Object.entries(targets))
      assert.deepEqual(targetsOf(`${mark}[x](<${address}>)`), [target]);
    for (const address of nowhere) assert.deepEqual(targetsOf(`${mark}[x](<${address}>)`), [], address);
  }
  assert.deepEqual(targetsOf('<javascript:alert(1)> [x][1]\n\n[1]: javascript:alert(1)'), []);
});

test('front matter is set apart, and a rule at the top is not taken for it', () => {
  assert.deepEqual(parseMarkdown('\ufeff---\r\ntags:\r\n- a\r\n---\r\nText', ''), {
    frontMatter: 'tags:\n- a',
    nodes: [{ tag: 'p', children: ['Text'] }],
  });
  assert.equal(parseMarkdown('---\nSome words\n\n---\n', '').frontMatter, undefined);
});

test("headings start below the page's own, and skip no level", () => {
  const tags = parsed('## a\n#### b\n### c\n# d').map(({ tag }) => tag);
  assert.deepEqual(tags, ['h3', 'h4', 'h4', 'h3']);
});

test('Markdown that is nested too deeply is shown as it is', () => {
  for (const text of ['>'.repeat(200), '>'.repeat(20_000)])
    assert.deepEqual(parsed(text), [{ tag: 'pre', children: [text] }]);
});

test('text is read in its encoding, even if a letter is cut', () => {
  assert.deepEqual(decode(Buffer.from('aä').subarray(0, 2), true), { text: 'a' });
  assert.deepEqual(decode(Buffer.from('café', 'latin1'), false), { text: 'café', encoding: 'Windows-1252' });
  assert.deepEqual(decode(Buffer.from('\ufeffä', 'utf16le'), false), { text: 'ä', encoding: 'UTF-16' });
  assert.equal(decode(Buffer.of(1, 0), false), undefined);
});

test('only the beginning of a compressed file is unpacked', () => {
  for (const [extension, compress] of [['gz', gzipSync] as const, ['zst', zstdCompressSync] as const]) {
    const read = (text: string) => {
      const { start, isCut } = decompressStart(compress(text), extension, true, 4);
      return [Buffer.from(start).toString(), isCut];
    };
    assert.deepEqual(read('abcd'), ['abcd', false]);
    assert.deepEqual(read('a'.repeat(10 << 20)), ['aaaa', true]);
  }
});

test('words are marked in any case and with any accents', () => {
  assert.deepEqual(splitAtWords('La Société (e\u0301te\u0301)', 'SOCIETE (ete'), [
    'La ',
    'Société',
    ' ',
    '(e\u0301te\u0301',
    ')',
  ]);
  assert.deepEqual(splitAtWords('a.csv', '*.csv'), ['a', '.csv']);
});
