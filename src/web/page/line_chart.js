// A card with one value of a figure, and its line over time. It shows the newest value, or the one under the pointer.

import { element, update } from "./dom.js";
import { moment, timeSpan } from "./format.js";

const LIVE_SPAN_MS_MIN = 30_000;

/** A value that is not finite is a gap in the line. @typedef {{ time: number, value: number }} Point */

/** @param {string} tag @param {Record<string, string>} attributes */
function svgElement(tag, attributes) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  return made;
}

export class LineChart {
  /** @type {Point[]} */
  #points = [];
  #limit = 0;
  /** The place of the pointer, from 0 to 1. @type {number | null} */
  #pointer = null;
  #plot = svgElement("svg", { viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": "true" });
  #head = element("div");
  #axis = element("div.bar");

  /**
   * @param {string} title
   * @param {(value: number) => string} format
   * @param {{ top?: number, isLive?: boolean }} options `top` is a fixed end of the scale. A live chart ends now, and
   *   its scale begins with 0.
   */
  constructor(title, format, { top, isLive = true } = {}) {
    this.format = format;
    this.top = top;
    this.isLive = isLive;
    this.card = element("div.card.chart", element("h2", title), this.#head, this.#plot, this.#axis);
    this.#plot.onpointermove = this.#plot.onpointerleave = (event) => {
      const { left, width } = this.#plot.getBoundingClientRect();
      this.#pointer = event.type === "pointermove" ? (event.clientX - left) / width : null;
      this.#draw();
    };
  }

  /** @param {Point[]} points Oldest first. @param {number} limit Gets a line of its own, unless it is 0. */
  show(points, limit = 0) {
    [this.#points, this.#limit] = [points, limit];
    this.#draw();
  }

  /** Returns the lowest and the highest value of the scale. */
  #scale() {
    const values = this.#points.map((point) => point.value).filter(Number.isFinite);
    if (this.isLive) return [0, this.top ?? 1.25 * Math.max(1, this.#limit, ...values)];
    return values.length ? [Math.min(...values), Math.max(...values)] : [0, 0];
  }

  #draw() {
    const [start, end] = [this.#points[0]?.time ?? 0, this.#points.at(-1)?.time ?? 0];
    const [span, [bottom, top]] = [Math.max(end - start, this.isLive ? LIVE_SPAN_MS_MIN : 1), this.#scale()];
    /** @param {number} value */
    const height = (value) => (top > bottom ? 1 - (value - bottom) / (top - bottom) : 0.5 + 0 * value);
    const points = this.#points.map((point) => ({
      ...point,
      x: 1 - (end - point.time) / span,
      y: height(point.value),
    }));
    let [line, area] = ["", ""];
    points.forEach(({ x, y }, at) => {
      if (!Number.isFinite(y)) return;
      const [isFirst, isLast] = [at - 1, at + 1].map((other) => !Number.isFinite(points[other]?.y));
      line += `${isFirst ? `M${x} ${y}` : ""}L${x} ${y}`;
      area += `${isFirst ? `M${x} 1` : ""}L${x} ${y}${isLast ? "V1Z" : ""}`;
    });
    const wanted = this.#pointer ?? 1;
    const shown = points.reduce(
      (best, point) => (Math.abs(point.x - wanted) < Math.abs(best.x - wanted) ? point : best),
      {
        time: end,
        value: Number.NaN,
        x: Infinity,
      },
    );
    const hasCursor = this.#pointer !== null && points.length > 0;
    const limit = this.#limit ? `M0 ${height(this.#limit)}H1` : "";
    const paths = { area, line, limit, cursor: hasCursor ? `M${shown.x} 0V1` : "" };
    this.#plot.replaceChildren(...Object.entries(paths).map(([name, d]) => svgElement("path", { class: name, d })));
    const time = !hasCursor ? "" : this.isLive ? new Date(shown.time).toLocaleTimeString() : moment(shown.time);
    const value = element("strong", Number.isNaN(shown.value) ? "–" : this.format(shown.value));
    const range = `${this.isLive ? "" : `${this.format(bottom)} to `}${this.format(top)}`;
    const scale = this.#limit ? element("span.bad", `limit ${this.format(this.#limit)}`) : range;
    update(this.#head, value, element("div.bar", element("span", time), scale));
    const ends = this.isLive
      ? [`${timeSpan(span)} ago`, "now"]
      : points.length
        ? [moment(start), moment(end)]
        : ["", ""];
    update(this.#axis, element("span", ends[0]), ends[1]);
  }
}
