// The reader of Markdown, and the marking of a search's words.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type MarkdownElement, type MarkdownNode, parseMarkdown } from '../src/formats/markdown.ts';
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

test('Markdown that costs far more than its length is shown as it is', () => {
  const costly = {
    'short rows of a wide table': `${'|a'.repeat(409)}\n${'|-'.repeat(409)}\n${'a\n'.repeat(2457)}`,
    'a long address that is used often': `[a]: https://example.org/${'b'.repeat(5000)}\n\n${'[a] '.repeat(1000)}`,
    'nested emphasis around a long text': `${'**'.repeat(40)}${'a '.repeat(5000)}b${'**'.repeat(40)}`,
  };
  for (const [name, text] of Object.entries(costly)) {
    const { nodes } = parseMarkdown(text, '');
    assert.ok(JSON.stringify(nodes) === JSON.stringify([{ tag: 'pre', children: [text] }]), name);
  }
});

test('long Markdown with dense tables and nested lists is rendered', () => {
  const cells = (text: string, tag: string) => parsed(text).filter((it) => it.tag === tag).length;
  assert.equal(cells(`|a|b|c|\n|-|-|-|\n${'|1||3|\n'.repeat(10_000)}`, 'td'), 30_000);
  assert.equal(cells('- a\n  - b\n    - **[c](d)**\n'.repeat(3000), 'li'), 9000);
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
