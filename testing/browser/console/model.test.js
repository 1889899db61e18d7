// The console's logic that needs no browser, including states that a test cannot bring a real server into.

/** @import { Reader, Stored } from '../../../broker/console/api/messages.js' */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { PAGE_BYTES_MAX, readBackward, readForward } from '../../../broker/console/api/messages.js';
import { blockedKeys, keyOf } from '../../../broker/console/api/ordering.js';
import { Search } from '../../../broker/console/api/search.js';
import { natsCommand } from '../../../broker/console/model/command.js';
import { formatsOf, indentJson } from '../../../broker/console/model/payload.js';
import { serverProblems } from '../../../broker/console/model/server-problems.js';
import { toYaml } from '../../../broker/console/model/yaml.js';
import { toBytes, toText } from '../../../broker/console/nats/bytes.js';
import { Parser, encodePublish } from '../../../broker/console/nats/protocol.js';
import { checkLiteral, matches, permits } from '../../../broker/console/nats/subjects.js';

/** @type {(seq: number, subject: string, more?: Partial<Stored>) => Stored} */
const stored = (seq, subject, more) => ({
  seq,
  subject,
  time: '',
  headers: [],
  data: new Uint8Array(),
  size: 10,
  ...more,
});

/**
 * A stream in memory, which counts its requests.
 * @param {Stored[]} messages
 */
function fakeStream(messages) {
  const stream = {
    requests: 0,
    /** @type {Reader} */
    get: async (request) => {
      const { seq, next_by_subj: filter } = /** @type {{seq: number, next_by_subj?: string}} */ (request);
      stream.requests++;
      return messages.find((message) =>
        filter ? message.seq >= seq && matches(filter, message.subject) : message.seq === seq,
      );
    },
  };
  return stream;
}

/** @type {(changes: object) => any} */
const consumer = (changes) => ({
  stream_name: 'S',
  name: 'c',
  config: {},
  created: '2026-01-01T00:00:00Z',
  ts: '2026-01-01T01:00:00Z',
  delivered: { consumer_seq: 1, stream_seq: 1, last_active: '2026-01-01T01:00:00Z' },
  ack_floor: { consumer_seq: 0, stream_seq: 0 },
  num_pending: 0,
  num_ack_pending: 0,
  num_redelivered: 0,
  num_waiting: 1,
  ...changes,
});

test('the parser gives the same operations wherever the frames end', () => {
  const wire = toBytes(
    'INFO {"a": 1}\r\nMSG é 1 reply 6\r\nPING\r\n\r\nHMSG b 2 22 24\r\nNATS/1.0 503\r\nA: b\r\n\r\nhi\r\nPONG\r\n',
  );
  for (let size = 1; size <= wire.length; size++) {
    const parser = new Parser();
    const operations = [];
    for (let at = 0; at < wire.length; at += size) operations.push(...parser.push(wire.subarray(at, at + size)));
    assert.deepEqual(
      operations.map(({ verb, message: m }) => (m ? [m.subject, m.reply, m.status, m.headers, toText(m.data)] : verb)),
      ['INFO', ['é', 'reply', 0, [], 'PING\r\n'], ['b', '', 503, [['A', 'b']], 'hi'], 'PONG'],
    );
  }
});

test('subjects and headers cannot add protocol lines', () => {
  for (const subject of ['a b', 'a\r\nPING', 'a\tb', '', 'a..b', 'a.*', '>'])
    assert.throws(() => checkLiteral(subject), /subject/);
  assert.throws(() => encodePublish('a', [['A', 'b\r\nC: d']], new Uint8Array(), 100), /header "A"/);
  assert.throws(() => encodePublish('a', [], new Uint8Array(101), 100), /at most 100/);
});

test('a deny rule wins, and an allow list excludes the rest', () => {
  const rules = { allow: ['a.>', 'b.*'], deny: ['a.secret'] };
  assert.deepEqual(
    ['a.x.y', 'b.x', 'a', 'b.x.y', 'a.secret'].map((subject) => permits(rules, subject)),
    [true, true, false, false, false],
  );
});

test('a subject that ends in > is permitted if one subject below it is', () => {
  for (const allow of ['>', 'kv.>', 'kv.b.>', 'kv.b.*', 'kv.b.team.>', 'kv.*.team.a'])
    assert.ok(permits({ allow: [allow], deny: ['kv.b.*', 'kv.b.secret.>'] }, 'kv.b.>'), allow);
  for (const allow of ['kv.b', 'kv.c.>', '*']) assert.ok(!permits({ allow: [allow] }, 'kv.b.>'), allow);
  for (const deny of ['>', 'kv.*.>', 'kv.b.>']) assert.ok(!permits({ deny: [deny] }, 'kv.b.>'), deny);
});

test('pages in both directions have each match once, within their limits', async () => {
  const sequences = [
    ...Array.from({ length: 300 }, (_, at) => at + 5),
    9000,
    9001,
    ...Array.from({ length: 70 }, (_, at) => 1e7 + at * at),
  ];
  const messages = sequences.map((seq) =>
    stored(seq, seq % 7 ? 'often' : 'rarely', { size: seq % 40 < 12 ? 1 << 20 : 10 }),
  );
  for (const filter of ['>', 'often', 'rarely', 'never']) {
    for (const isForward of [true, false]) {
      const stream = fakeStream(messages);
      const seen = [];
      /** @type {number | undefined} */
      let next = isForward ? 1 : 2e7;
      while (next !== undefined) {
        /** @type {import('../../../broker/console/api/messages.js').Page} */
        const page = await (isForward
          ? readForward(stream.get, { filter, first: next, last: 2e7 })
          : readBackward(stream.get, { filter, first: 1, last: next }));
        assert.ok(
          page.messages.length <= 50 &&
            page.messages.reduce((size, message) => size + message.size, 0) <= PAGE_BYTES_MAX,
        );
        seen.push(...page.messages);
        next = page.next;
      }
      assert.deepEqual(
        isForward ? seen : seen.toReversed(),
        messages.filter(({ subject }) => matches(filter, subject)),
      );
      assert.ok(stream.requests <= 10 * messages.length, `${stream.requests} requests for ${filter}`);
    }
  }
});

test('the blocking message is the last before the waiting one with the same key', async () => {
  assert.deepEqual(keyOf('tokens:3,2', stored(1, 'a.b.c.d')), { key: 'c.b', filters: ['*.b.c', '*.b.c.>'] });
  assert.deepEqual(keyOf('tokens:5', stored(1, 'a.b')), { key: 'a.b', filters: ['a.b'] });
  const rows = [
    ['o.7.new', 'x'],
    ['o.7.paid', 'y'],
    ['other.7.skipped', 'y'],
    ['o.8.new', 'x'],
    ['o.8.paid', 'z'],
    ['o.7.sent', 'x'],
  ];
  const { get } = fakeStream(
    rows.map(([subject = '', id = ''], at) => stored(at + 1, subject, { headers: [['Id', id]] })),
  );
  for (const [rule, key, seq] of [
    ['tokens:2', '7', 2],
    ['header:Id', 'x', 4],
    ['subject', 'o.7.sent', undefined],
  ]) {
    const info = consumer({
      config: { ordering_key: rule, filter_subject: 'o.>' },
      subjects_ack_pending: { busiest: [{ held_back: 1, first_seq: 6 }] },
    });
    const [found] = await blockedKeys(get, info, []);
    assert.deepEqual([found?.key, found?.blocker?.seq], [key, seq]);
  }
});

test('a page of large messages reads each once', async () => {
  const stream = fakeStream(Array.from({ length: 60 }, (_, at) => stored(at + 1, 'a', { size: 256 << 10 })));
  const page = await readBackward(stream.get, { filter: '>', first: 1, last: 60 });
  // The oldest message, and the first that does not fit, are read too.
  assert.deepEqual([page.messages.length, stream.requests], [32, 34]);
});

test('a search ends at its limits, and when it is stopped', async () => {
  /** @type {(size: number, stopAt?: number) => Promise<number>} */
  const searched = async (size, stopAt = Infinity) => {
    const [search, page] = [new Search(), { messages: [stored(1, 'a', { size })], next: 2 }];
    await search.run(
      'x',
      page,
      async () => page,
      () => (search.isRunning &&= search.searched < stopAt),
    );
    return search.searched;
  };
  assert.deepEqual([await searched(1), await searched(1 << 20), await searched(1, 5)], [10_000, 64, 5]);
});

test('a shell reads each word of a command as it was', () => {
  const words = ['orders.>', '$KV.a', "it's `a` $(b); c", 'two\nlines\u202e\\', '', '--flag'];
  const output = execFileSync(
    'bash',
    ['-c', `nats() { printf '%s\\0' "$@"; }; ${natsCommand('publish', words, ['--quiet'])}`],
    { encoding: 'utf8' },
  );
  assert.deepEqual(output.split('\0').slice(0, -1), ['publish', '--quiet', '--', ...words]);
});

test('payloads and configurations keep their values', () => {
  const json = '{"id":12345678901234567890,"id":[],"text":"a,\\"}"}';
  assert.equal(
    indentJson(json)
      .map(({ text }) => text)
      .join(''),
    '{\n  "id": 12345678901234567890,\n  "id": [],\n  "text": "a,\\"}"\n}',
  );
  assert.deepEqual(
    [toBytes(json), toBytes('plain'), Uint8Array.of(0, 255)].map((data) => formatsOf(data)[0]),
    ['JSON', 'Text', 'Hex'],
  );
  assert.equal(
    toYaml({ a: ['x.>', { b: 'no', c: 1 }], d: {}, e: 2n ** 63n - 1n, f: '\u0085' }),
    'a:\n  - "x.>"\n  - b: "no"\n    c: 1\nd: {}\ne: 9223372036854775807\nf: "\\u0085"\n',
  );
});

test('a server has the problems that it reports, and is unchecked without a report', () => {
  const shown = (/** @type {unknown} */ jetstream) =>
    serverProblems(/** @type {any} */ ({ name: 'a', jetstream })).map((it) => `${it.tone} ${it.where} ${it.label}`);
  const problems = [{ severity: 'critical', kind: 'BackupBehind', detail: 'late' }];
  assert.deepEqual([{ problems }, { problems: [] }, {}, undefined].map(shown), [
    ['bad a Backup behind'],
    [],
    ['info a Unchecked'],
    [],
  ]);
});

test('the blocking message is found if only one of the subjects ends with the key', async () => {
  for (const subjects of [
    ['o.7.new', 'o.7', 'o.7.paid'],
    ['o.7', 'o.7.paid', 'o.7'],
  ]) {
    const { get } = fakeStream(subjects.map((subject, at) => stored(at + 1, subject)));
    const info = consumer({
      config: { ordering_key: 'tokens:2' },
      subjects_ack_pending: { busiest: [{ held_back: 1, first_seq: 3 }] },
    });
    assert.equal((await blockedKeys(get, info, []))[0]?.blocker?.seq, 2);
  }
});

test("a fair consumer's header key names no blocking message, because an earlier one may be waiting too", async () => {
  const { get } = fakeStream(
    ['o.a', 'o.b', 'o.c'].map((subject, at) => stored(at + 1, subject, { headers: [['Id', 'x']] })),
  );
  const info = consumer({
    config: { ordering_key: 'header:Id', fairness_key: 'tokens:2' },
    subjects_ack_pending: { busiest: [{ held_back: 1, first_seq: 2 }] },
  });
  assert.deepEqual(await blockedKeys(get, info, []), [{ key: 'x', held_back: 1, first_seq: 2 }]);
});
