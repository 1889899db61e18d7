// The forms of a sequence or time that the user can type.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseEnd, parsePosition } from '../../../broker/console/model/position.js';

process.env.TZ = 'Europe/Berlin';
const NOW = Date.parse('2027-01-04T12:00:00Z');

test('a time is RFC 3339, local or an age', () => {
  for (const [text, time] of Object.entries({
    '2027-01-03T15:00:05Z': '2027-01-03T15:00:05Z',
    '2027-01-03t15:00:05z': '2027-01-03T15:00:05Z',
    '2027-01-03 15:00:05.123456789-05:00': '2027-01-03T20:00:05.123456789Z',
    '2027-01-03 15:00': '2027-01-03T14:00:00.000Z',
    '2027-01-03 15:00:05': '2027-01-03T14:00:05.000Z',
    '2027-07-03T15:00': '2027-07-03T13:00:00.000Z',
    '2027-01-03': '2027-01-02T23:00:00.000Z',
    '90m': '2027-01-04T10:30:00.000Z',
    '1h30m': '2027-01-04T10:30:00.000Z',
    '1.5h': '2027-01-04T10:30:00.000Z',
    '2h': '2027-01-04T10:00:00.000Z',
    '1d': '2027-01-03T12:00:00.000Z',
    '1s500ms': '2027-01-04T11:59:58.500Z',
  }))
    assert.deepEqual(parsePosition(text, 5, NOW), { time }, text);
});

test('a time that does not exist, or any other text, is refused', () => {
  const dates = ['2027-02-30', '2027-02-30T00:00:00Z', '2027-01-03 24:00', '2027-03-28 02:30', '2027-01-03 15'];
  for (const text of [...dates, '2027-01-03T15:00:05+25:00', '', 'h', '1h30', '-2h', '2w', '99999999999d', '1.5'])
    assert.throws(() => parsePosition(text, 5, NOW), /neither a sequence nor a time/, text);
});

test('an end includes the second or the fraction that it names', () => {
  for (const [text, time] of Object.entries({
    '2027-01-03 15:00:59': '2027-01-03T14:01:00.000Z',
    '2027-01-03T15:00:05.012345678Z': '2027-01-03T15:00:05.012345679Z',
    '2027-01-03T15:00:05.999Z': '2027-01-03T15:00:06.000Z',
    '2027-01-03': '2027-01-02T23:00:00.000Z',
    '2h': '2027-01-04T10:00:00.000Z',
  }))
    assert.deepEqual(parseEnd(text, 5, NOW), { time }, text);
});

test('spaces around a position, and commas between thousands, do not count', () => {
  assert.deepEqual(parsePosition(' 2h ', 5, NOW), { time: '2027-01-04T10:00:00.000Z' });
  assert.deepEqual(parsePosition('1,234,567 ', 5), { seq: 1_234_567 });
  for (const text of ['1,5', '1,2345', '1,000,00']) assert.throws(() => parsePosition(text, 5), /neither/, text);
});

test('a Unix time is no sequence, unless the stream has it', () => {
  for (const text of ['1798758000', '1798758000000'])
    assert.throws(() => parsePosition(text, 5), /If that is a Unix time, enter 2027-01-01 00:00:00\./);
  for (const text of ['1798758000000000', '1798758000000000000'])
    assert.throws(() => parsePosition(text, 5), /neither a sequence nor a time/);
  assert.deepEqual(parsePosition('1798758000', 2e9), { seq: 1_798_758_000 });
  assert.deepEqual(parsePosition('1000', 5), { seq: 1000 });
});
