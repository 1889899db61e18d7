// Line charts of the tab's history. The lines stretch with the window, so the labels are HTML.

/** @import { Point } from '../model/history.js' */
import { bytes, clock } from '../model/format.js';
import { h } from './dom.js';
import { card } from './widgets.js';

/** The time axis grows from this length as samples arrive. */
const SPAN_MS_MIN = 15_000;
const SPARKLINE_POINTS = 24;

/** @typedef {{name: string, points: Point[]}} Series */

/** The chart under the pointer, and the pointer's place on its time axis from 0 to 1. */
let pointer = { title: '', share: 0 };

/** The next of 2, 4, 6, 8, 10, 20, …, whose half is a round number too. @param {number} value */
function roundUp(value) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return ([2, 4, 6, 8].find((factor) => factor * unit >= value) ?? 10) * unit;
}

/**
 * @param {Point[]} points
 * @param {(point: Point) => [x: number, y: number]} place From 0 to 100.
 */
function line(points, place) {
  const places = points.map(place);
  const [first, last] = [places[0], places.at(-1)];
  if (!first || !last) return undefined;
  const d = `M${places.map(([x, y]) => `${x.toFixed(2)} ${y.toFixed(2)}`).join('L')}h0`;
  return [h('path.area', { d: `${d}L${last[0]} 100H${first[0]}z` }), h('path.line', { d })];
}

/**
 * @param {string} title
 * @param {Series[]} series
 * @param {(value: number) => string} format
 * @param {() => void} redraw
 */
export function chart(title, series, format, redraw) {
  const all = series.flatMap(({ points }) => points);
  const end = all.length > 0 ? Math.max(...all.map(({ time }) => time)) : Date.now();
  const start = Math.min(end - SPAN_MS_MIN, ...all.map(({ time }) => time));
  const peak = Math.max(1, ...all.map(({ value }) => value)) * 1.05;
  const unit = format === bytes ? 1024 ** Math.floor(Math.log2(peak) / 10) : 1;
  const top = roundUp(peak / unit) * unit;
  /** @type {(point: Point) => [number, number]} */
  const place = ({ time, value }) => [((time - start) / (end - start)) * 100, 100 - (value / top) * 100];
  const isPointed = pointer.title === title;
  const at = isPointed ? start + pointer.share * (end - start) : end;
  const shown = series.map(({ points }) => points.toSorted((a, b) => Math.abs(a.time - at) - Math.abs(b.time - at))[0]);
  /** @param {PointerEvent} event */
  const point = (event) => {
    const { left, width } = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    pointer = { title: event.type === 'pointerleave' ? '' : title, share: (event.clientX - left) / width };
    redraw();
  };
  const legend = series.map(({ name }, index) =>
    h(
      'span.legend',
      { class: `series-${index}` },
      name,
      h('strong', {}, shown[index] ? format(shown[index].value) : '–'),
    ),
  );
  const dots = shown.map(
    (dot, index) =>
      dot &&
      h('span.dot', { class: `series-${index}`, style: { left: `${place(dot)[0]}%`, top: `${place(dot)[1]}%` } }),
  );
  return card(
    title,
    legend,
    h(
      'div.chart',
      { 'aria-hidden': 'true' },
      h(
        'div.y-axis',
        {},
        [top, top / 2, 0].map((value) => h('span', {}, format(value))),
      ),
      h(
        'div.plot',
        { onpointermove: point, onpointerleave: point },
        h(
          'svg',
          { viewBox: '0 0 100 100', preserveAspectRatio: 'none' },
          h('path.grid', { d: 'M0 0H100M0 50H100M0 100H100' }),
          series.map(({ points }, index) => h('g', { class: `series-${index}` }, line(points, place))),
        ),
        dots,
        all.length === 0 && h('span.waiting', {}, 'Measuring…'),
      ),
      h(
        'div.x-axis',
        {},
        h('span', {}, clock(start)),
        h('strong', {}, isPointed && shown[0] && clock(shown[0].time)),
        h('span', {}, clock(end)),
      ),
    ),
  );
}

/** @param {Point[]} history */
export function sparkline(history) {
  const points = history.slice(-SPARKLINE_POINTS);
  const [start, end] = [points[0]?.time ?? 0, points.at(-1)?.time ?? 0];
  const top = Math.max(1e-9, ...points.map(({ value }) => value));
  return h(
    'svg.sparkline',
    {
      class: points.some(({ value }) => value > 0) ? 'series-0' : 'idle',
      viewBox: '0 0 100 100',
      preserveAspectRatio: 'none',
      'aria-hidden': 'true',
    },
    end > start &&
      line(points, ({ time, value }) => [((time - start) / (end - start)) * 100, 100 - (value / top) * 90]),
  );
}
