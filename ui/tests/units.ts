// The parts of the page that need neither a browser nor a hub.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { compare, hunks, MAX_EDITS } from '../src/diff.ts';
import { briefly, csvField, withoutRepeats } from '../src/format.ts';
import { refusalIn } from '../src/hub/old-messages.ts';
import { firstRows } from '../src/parquet.ts';

test('saved CSV has no formulas', () => {
  assert.deepEqual(['=SUM("a")', ' @x', '-1.5', 'a=b'].map(csvField), [`"'=SUM(""a"")"`, `"' @x"`, '"-1.5"', '"a=b"']);
});

test("an older hub's refusal is found in the message of a dry run", () => {
  const [planned, message] = ['planned only: nothing was copied', 'the source is empty; use --allow-empty'];
  assert.deepEqual(refusalIn(`${planned}; the real run would stop: ${message}`), { reason: 'SourceEmpty', message });
  assert.equal(refusalIn(`${planned}; the files could not be listed`), undefined);
});

test('a preview of Parquet has the values that PyArrow wrote', async () => {
  const { columns, rows } = await firstRows(new Uint8Array(readFileSync('tests/values.parquet')).buffer, 2);
  assert.deepEqual(Object.fromEntries(columns.map((name, at) => [name, rows.map((row) => row[at])])), {
    decimal: ['12345678901234567890.123456', '-0.000010'],
    time: ['01:02:03', '00:00:00.000001'],
    date: ['2026-01-02', null],
    utc: ['2026-01-02 03:04:05.123456789Z', '1969-12-31 23:59:59.999999999Z'],
    local: ['2026-01-02 03:04:00', '1970-01-01 00:00:00.01'],
    float: ['0.1', 'NaN'],
    unsigned: ['18446744073709551615', '0'],
    binary: ['\\x00ff', 'text'],
    list: ['[{"price": "1.50", "id": 1152921504606846977}, null]', '[]'],
    map: ['{"2026-01-02": "01:02:03"}', null],
  });
});

test('the changed lines give both texts back', () => {
  // Every text of up to five lines with two values.
  const texts = Array.from({ length: 63 }, (_, at) => (at + 1).toString(2).slice(1).replace(/./g, '$&\n'));
  for (const before of texts) {
    for (const after of texts) {
      const lines = compare(before, after);
      const without = (left: string) => lines?.map(({ mark, text }) => (mark === left ? '' : text)).join('');
      assert.deepEqual([without('+'), without('-')], [before, after]);
    }
  }
  const shown = hunks(compare('a\nb\nc\nd\ne\nf', 'a\nb\nc\nd\nE\nf') ?? []).flat();
  assert.equal(
    shown.map(({ number, mark, text }) => `${number}${mark}${text}`).join(''),
    '2 b\n3 c\n4 d\n5-e\n5+E\n6 f',
  );
  assert.equal(compare('', 'a\n'.repeat(MAX_EDITS + 1)), undefined);
});

test('an error of several clusters is said once', () => {
  assert.equal(
    withoutRepeats('a: NotFound: no /x; b: NotFound: no /x; c: Denied: /x; a hint'),
    'a, b: NotFound: no /x; c: Denied: /x; a hint',
  );
});

test('a list names a copy by its Storage, and keeps the URI of an error', () => {
  assert.equal(
    briefly('file:///my disk/p is up to date: 1 added, 163.00B transferred', 'one'),
    'the copy in one is up to date: 1 added, 163 B transferred',
  );
  assert.equal(briefly('s3://b/p cannot be listed', 'one'), 's3://b/p cannot be listed');
});
