// A card with the newest value of one figure, and a line of its last five minutes. The pointer shows earlier values.

import { element, update } from "./dom.js";

const SPAN_MS_MAX = 300_000;
const SPAN_MS_MIN = 30_000;

/** @param {string} tag @param {Record<string, string>} attributes */
function svgElement(tag, attributes) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  return made;
}

export class LineChart {
  /** A value of NaN is a gap in the line. @type {{ time: number, value: number }[]} */
  #points = [];
  /** The place of the pointer, from 0 to 1. @type {number | null} */
  #pointer = null;
  #plot = svgElement("svg", { viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": "true" });
  #head = element("div");
  #axis = element("div.bar");

  /** @param {string} title @param {(value: number) => string} format @param {number} [top] A fixed end of the scale. */
  constructor(title, format, top) {
    this.format = format;
    this.top = top;
    this.card = element("div.card.chart", element("h2", title), this.#head, this.#plot, this.#axis);
    this.#plot.onpointermove = this.#plot.onpointerleave = (event) => {
      const { left, width } = this.#plot.getBoundingClientRect();
      this.#pointer = event.type === "pointermove" ? (event.clientX - left) / width : null;
      this.#draw();
    };
  }

  /** @param {number} value */
  add(value) {
    const time = Date.now();
    this.#points = [...this.#points.filter((point) => point.time > time - SPAN_MS_MAX), { time, value }];
    this.#draw();
  }

  #draw() {
    const end = this.#points[this.#points.length - 1].time;
    const span = Math.max(end - this.#points[0].time, SPAN_MS_MIN);
    const top = this.top ?? 1.25 * Math.max(1, ...this.#points.map((point) => point.value || 0));
    const points = this.#points.map((point) => ({
      ...point,
      x: 1 - (end - point.time) / span,
      y: 1 - point.value / top,
    }));
    let [line, area] = ["", ""];
    points.forEach(({ x, y }, at) => {
      if (Number.isNaN(y)) return;
      const [isFirst, isLast] = [at - 1, at + 1].map((other) => !Number.isFinite(points[other]?.y));
      line += `${isFirst ? `M${x} ${y}` : ""}L${x} ${y}`;
      area += `${isFirst ? `M${x} 1` : ""}L${x} ${y}${isLast ? "V1Z" : ""}`;
    });
    const wanted = this.#pointer ?? 1;
    const shown = points.reduce((best, point) =>
      Math.abs(point.x - wanted) < Math.abs(best.x - wanted) ? point : best,
    );
    const paths = { area, line, cursor: this.#pointer === null ? "" : `M${shown.x} 0V1` };
    this.#plot.replaceChildren(...Object.entries(paths).map(([name, d]) => svgElement("path", { class: name, d })));
    const time = this.#pointer === null ? "" : new Date(shown.time).toLocaleTimeString();
    const value = Number.isNaN(shown.value) ? "–" : this.format(shown.value);
    update(this.#head, element("strong", value), element("div.bar", element("span", time), this.format(top)));
    update(this.#axis, element("span", `${Math.round(span / 1000)} s ago`), "now");
  }
}
