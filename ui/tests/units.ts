// The parts of the page that need neither a browser nor a hub.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { freeKey, keysOfOthers } from '../src/actions/secret-keys.ts';
import { compare, hunks, MAX_EDITS } from '../src/diff.ts';
import {
  ago,
  briefly,
  bytes,
  command,
  csvField,
  duration,
  messageOf,
  optionFlag,
  plural,
  withControls,
  withoutRepeats,
} from '../src/format.ts';
import { hasOtherProtocol, protocolHeader } from '../src/hub/protocol.ts';
import { appliedChanges, causeLines, changesText, writtenText } from '../src/outcome.ts';

test('a command shows no secret that is typed under Options', () => {
  const keys = 'secret_access_key source.access_key_id target.access aws.secretKey sas_token credential private_key';
  for (const key of keys.split(' '))
    assert.match(optionFlag([key, 'hunter2']).join(' '), /^--secret-option \S+=env:\w+$/);
  assert.deepEqual(optionFlag(['endpoint', 'https://ann:hunter2@host']), ['--secret-option', 'endpoint=env:ENDPOINT']);
  for (const pair of [
    ['', 'hunter2'],
    ['hunter2', '='],
    ['password: hunter2', 'x'],
  ] as const)
    assert.deepEqual(optionFlag(pair), []);
  for (const key of ['endpoint', 'credentials', 'host_key', 'server_side_encryption_aws_kms_key_id'])
    assert.deepEqual(optionFlag([key, 'http://host:9000/a@b']), ['--option', `${key}=http://host:9000/a@b`]);
});

test('a command shows no secret that is typed into a URI', () => {
  for (const password of ['hunter2', 'hun:ter2', 'hun/ter@2', '1234'])
    assert.equal(command('sync', `ftp://ann:${password}@host/data`), "fluvial sync 'ftp://ann:…@host/data'");
  assert.equal(command('https://host/a?sig=hunter2&v=1'), "fluvial 'https://host/a?sig=…&v=1'");
  for (const uri of ['http://host:9000/a@b', 'abfss://box@account/data', 'file:///a:b@c'])
    assert.ok(command(uri).includes(uri), uri);
});

test('new credentials of one source overwrite none that another source uses', () => {
  const token = (key: string, name = 'd-options') => [{ name: 'token', valueFrom: { secretKeyRef: { name, key } } }];
  const keyOfFirst = (options: ReturnType<typeof token>[], sharedEncryptOptions?: ReturnType<typeof token>) => {
    const mounts = options.map((encryptOptions) => ({ mountPoint: 's3://bucket', encryptOptions }));
    return freeKey('token', keysOfOthers({ mounts, sharedEncryptOptions }, 0, 'd-options'));
  };
  assert.equal(keyOfFirst([token('token')]), 'token');
  assert.equal(keyOfFirst([token('token'), token('token', 'another')]), 'token');
  assert.equal(keyOfFirst([token('token'), token('token')]), '2.token');
  assert.equal(keyOfFirst([token('2.token'), token('token')]), '2.token');
  assert.equal(keyOfFirst([[], token('2.token')], token('token')), '3.token');
});

test('a conflict says only its reason', () => {
  assert.equal(messageOf(new Error('Operation cannot be fulfilled on datasets.data.fluid.io "a": in use')), 'in use');
});

test('saved CSV has no formulas', () => {
  assert.deepEqual(['=SUM("a")', ' @x', '-1.5', 'a=b'].map(csvField), [`"'=SUM(""a"")"`, `"' @x"`, '"-1.5"', '"a=b"']);
});

test('the page keeps the protocol number of its first answer', () => {
  const answer = (number?: string) => new Response('', { headers: number ? { 'fluvial-protocol': number } : {} });
  const differs = [undefined, '7', '7', undefined, '8'].map((number) => hasOtherProtocol(answer(number)));
  assert.deepEqual(differs, [false, false, false, false, true]);
  assert.deepEqual(protocolHeader(), { 'fluvial-protocol': '7' });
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
  assert.equal(briefly('file:///my disk/p is up to date: 1 added', 'one'), 'the copy in one is up to date: 1 added');
  assert.equal(briefly('s3://b/p is up to date, except for 2 entries'), 'the copy is up to date, except for 2 entries');
  assert.equal(briefly('s3://b/p cannot be listed', 'one'), 's3://b/p cannot be listed');
});

test('the advice to repair names the control, in the words of any hub', () => {
  for (const advice of ['run again with --repair', 'see `fluvial op report x`, and run again with --repair'])
    assert.equal(withControls(`it is damaged; ${advice}`), 'it is damaged; the dataset’s “Verify” can repair it');
});

// The cases are those of model/kinds/src/display.rs and model/base/src/helpers/text.rs.
test('sizes, times and counts read as on the command line', () => {
  const sizes = [0, 1023, 1024, 64_614, 120_376_525, 2 ** 30 - 1].map(bytes);
  assert.deepEqual(sizes, ['0 B', '1023 B', '1.0 KiB', '63.1 KiB', '115 MiB', '1.0 GiB']);
  assert.deepEqual([1280, 1792, 102_912].map(bytes), ['1.2 KiB', '1.8 KiB', '100 KiB']);
  const times = [0.26, 9.96, 59.6, 3590, 11_100, 345_600].map(duration);
  assert.deepEqual(times, ['0.3 s', '10 s', '1 min', '1 h', '3 h 5 min', '4 days']);
  const past = [-5, 45, 600].map((seconds) => ago(new Date(Date.now() - seconds * 1000).toISOString()));
  assert.deepEqual(past, ['just now', 'just now', '10 min ago']);
  const counts = [0, 1, 999, 1000, 12_004_050].map((value) => plural(value, 'file'));
  assert.deepEqual(counts, ['0 files', '1 file', '999 files', '1,000 files', '12,004,050 files']);
});

test('each cause has a line, and the other differences are counted', () => {
  const secret = { reason: 'Unreadable', count: 1, outcome: 'failed', example: 'a\n\u202e', remedy: 'exclude it' };
  const pipes = { reason: 'Unsupported', count: 1200, outcome: 'left out', example: 'p', message: 'it is a fifo' };
  const report = { reasons: { Unreadable: 1, Refused: 3, Added: 5 }, causes: [secret] };
  assert.deepEqual(causeLines({ report, sourceReport: { reasons: { Unsupported: 1200 }, causes: [pipes] } }), [
    String.raw`1 failed: "a\n\u{202e}"; exclude it`,
    '1,200 left out, such as "p" (it is a fifo)',
    'and 3 more for other causes',
  ]);
  assert.deepEqual(causeLines({ report: { reasons: { Added: 5 } } }), []);
});

test('changes count the removals that took place', () => {
  const changes = { added: 4822, removed: 2, removedForeign: 1, compared: 3, bytes: 2048, serverSide: 1024 };
  assert.equal(changesText(changes), '4,822 added, 3 removed, 3 to compare');
  assert.equal(changesText(appliedChanges({ changes, account: {} }), true), '4,822 added, 3 found equal');
  assert.equal(writtenText(changes), '2.0 KiB, 1.0 KiB copied inside the store');
});
