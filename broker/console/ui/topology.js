// A picture of servers and their links. Each cluster is a ring, and the rings stand in rows.

/** @import { Tone } from './widgets.js' */
import { plural } from '../model/format.js';
import { h } from './dom.js';

const NODE = { width: 148, height: 60 };
const PADDING = 18;
const CAPTION_HEIGHT = 20;
const GROUP_GAP = 84;
const ROW_GAP = 28;
/** Up to this many nodes are drawn in one column, which fits beside another card. */
export const COLUMN_NODES_MAX = 5;
const ROW_WIDTH_MAX = 1100;
const NODES_MAX = 48;
/** With more links than this, only those with a fault are labelled. */
const LABELS_MAX = 10;

/**
 * @typedef {{name: string, group: string, tone: Tone | 'plain', note: string, role?: string}} Node
 * @typedef {{from: string, to: string, kind: string, tone: Tone | 'plain', label: string}} Edge
 * @typedef {{x: number, y: number}} Place
 * @typedef {ReturnType<typeof ring> & {name: string, x: number, members: Node[]}} Ring
 */

/** @type {(text: string, length: number) => string} */
const clip = (text, length) => (text.length > length ? `${text.slice(0, length - 6)}…${text.slice(-5)}` : text);

/**
 * Places nodes on an ellipse whose bounding box starts at the origin.
 * @param {number} count
 */
function ring(count) {
  const radius = count < 2 ? 0 : 0.5 / Math.sin(Math.PI / count);
  const start = count === 2 ? Math.PI : -Math.PI / 2 - (count % 2 ? 0 : Math.PI / count);
  const raw = Array.from({ length: count }, (_, index) => {
    const angle = start + (2 * Math.PI * index) / count;
    return { x: Math.cos(angle) * radius * (NODE.width + 96), y: Math.sin(angle) * radius * (NODE.height + 84) };
  });
  const [left, top] = [Math.min(...raw.map(({ x }) => x)), Math.min(...raw.map(({ y }) => y))];
  const places = raw.map(({ x, y }) => ({
    x: x - left + PADDING + NODE.width / 2,
    y: y - top + PADDING + CAPTION_HEIGHT + NODE.height / 2,
  }));
  const width = Math.max(...places.map(({ x }) => x)) + NODE.width / 2 + PADDING;
  return { places, width, height: Math.max(...places.map(({ y }) => y)) + NODE.height / 2 + PADDING };
}

/** @param {Node[]} nodes */
function layout(nodes) {
  const widthMax = nodes.length > COLUMN_NODES_MAX ? Math.min(ROW_WIDTH_MAX, innerWidth) : 0;
  /** @type {{width: number, height: number, rings: Ring[]}[]} */
  const rows = [];
  for (const name of new Set(nodes.map(({ group }) => group))) {
    const members = nodes.filter(({ group }) => group === name);
    const shape = ring(members.length);
    let row = rows.at(-1);
    if (!row || row.width + GROUP_GAP + shape.width > widthMax)
      rows.push((row = { width: -GROUP_GAP, height: 0, rings: [] }));
    row.rings.push({ ...shape, name, members, x: row.width + GROUP_GAP });
    [row.width, row.height] = [row.width + GROUP_GAP + shape.width, Math.max(row.height, shape.height)];
  }
  const width = Math.max(0, ...rows.map((row) => row.width));
  /** @type {Map<string, Place>} */
  const places = new Map();
  const boxes = [];
  let top = 0;
  for (const row of rows) {
    for (const { name, members, ...shape } of row.rings) {
      const [x, y] = [shape.x + (width - row.width) / 2, top + (row.height - shape.height) / 2];
      for (const [index, place] of shape.places.entries())
        places.set(members[index]?.name ?? '', { x: x + place.x, y: y + place.y });
      boxes.push({ name, x, y, width: shape.width, height: shape.height });
    }
    top += row.height + ROW_GAP;
  }
  return { places, boxes, width, height: Math.max(0, top - ROW_GAP) };
}

/**
 * @param {Node} node
 * @param {Place} place
 */
function drawNode({ name, tone, note, role }, { x, y }) {
  const pill = (role?.length ?? 0) * 6 + 16;
  return h(
    'g.node',
    { class: tone, transform: `translate(${x - NODE.width / 2} ${y - NODE.height / 2})` },
    h('title', {}, `${name}: ${note}`),
    h('rect', { ...NODE, rx: 10 }),
    h('circle', { cx: 17, cy: 23, r: 4.5 }),
    h('text.name', { x: 29, y: 27.5 }, clip(name, 14)),
    h('text.note', { x: 12, y: 46 }, clip(note, 23)),
    role &&
      h(
        'g.role',
        { transform: `translate(${NODE.width - pill - 8} -9)` },
        h('rect', { width: pill, height: 18, rx: 9 }),
        h('text', { x: pill / 2, y: 12.5 }, role),
      ),
  );
}

/**
 * @param {Node[]} allNodes
 * @param {Edge[]} allEdges
 */
export function topology(allNodes, allEdges) {
  const nodes = allNodes.slice(0, NODES_MAX);
  const { places, boxes, width, height } = layout(nodes);
  const edges = allEdges.flatMap((edge) => {
    const [a, b] = [places.get(edge.from), places.get(edge.to)];
    return a && b ? [{ ...edge, a, b }] : [];
  });
  const labelled = edges.filter(({ label, tone }) => label && (edges.length <= LABELS_MAX || tone !== 'plain'));
  const summary = nodes.map(({ name, role, note }) => [name, role, note].filter(Boolean).join(', ')).join('; ');
  return h(
    'div.topology',
    {},
    h(
      'svg',
      {
        viewBox: `-1 -1 ${width + 2} ${height + 2}`,
        role: 'img',
        'aria-label': summary,
        style: { 'max-width': `${width}px` },
      },
      boxes.map(({ name, ...box }) =>
        h('g.group', {}, h('rect', { ...box, rx: 14 }), h('text', { x: box.x + 14, y: box.y + 21 }, clip(name, 22))),
      ),
      edges.map(({ a, b, kind, tone }) =>
        h('path.edge', { class: `${kind} ${tone}`, d: `M${a.x} ${a.y}L${b.x} ${b.y}` }),
      ),
      labelled.map(({ a, b, label, tone }) =>
        h(
          'g.label',
          { class: tone, transform: `translate(${(a.x + b.x) / 2} ${(a.y + b.y) / 2})` },
          h('rect', { x: -label.length * 3.1 - 7, y: -10, width: label.length * 6.2 + 14, height: 20, rx: 10 }),
          h('text', { y: 4 }, label),
        ),
      ),
      nodes.map((node) => drawNode(node, places.get(node.name) ?? { x: 0, y: 0 })),
    ),
    allNodes.length > nodes.length &&
      h('p.muted', {}, `${plural(allNodes.length - nodes.length, 'server')} not drawn.`),
  );
}
