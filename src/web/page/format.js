// Formats numbers for people.

const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const TIME_UNITS_MS = { days: 86_400_000, h: 3_600_000, min: 60_000, s: 1000 };

/** @param {number} value @param {number} step @param {string[]} units */
function scaled(value, step, units) {
  const power = Math.min(Math.floor(Math.log(Math.max(value, 1)) / Math.log(step)), units.length - 1);
  return SHORT.format(value / step ** power) + units[power];
}

/** @param {number} value */
export const exact = (value) => value.toLocaleString("en");
/** @param {number} value */
export const count = (value) => scaled(Math.round(value), 1000, ["", "k", "M", "G"]);
/** @param {number} value */
export const bytes = (value) => scaled(value, 1024, [" B", " KB", " MB", " GB", " TB"]);
/** @param {number} us */
export const duration = (us) => scaled(us, 1000, [" µs", " ms", " s"]);
/** @param {number} value */
export const percent = (value) => `${SHORT.format(value)} %`;
/** @param {number} value */
export const decimal = (value) => String(Number(value.toPrecision(6)));
/** @param {number} value @param {string} noun */
export const counted = (value, noun) => `${exact(value)} ${value === 1 ? noun : `${noun.replace(/ry$/, "rie")}s`}`;
/** @param {number[]} values */
export const sum = (values) => values.reduce((total, value) => total + value, 0);

/** @param {number} ms */
export function timeSpan(ms) {
  const [unit, unitMs] = Object.entries(TIME_UNITS_MS).find(([, length]) => ms >= 2 * length) ?? ["ms", 1];
  return `${exact(Math.round(ms / unitMs))} ${unit}`;
}

/** @param {number} ms */
export const timeLeft = (ms) => `in ${timeSpan(ms)}`;

/** Returns a Unix time as a local time, or as a number if it is after the last date. @param {number} ms */
export const moment = (ms) => (Number.isNaN(new Date(ms).getTime()) ? String(ms) : new Date(ms).toLocaleString());

/** The format of each measure of slots. @type {Record<string, (value: number) => string>} */
export const MEASURES = {
  slots: (value) => counted(value, "slot"),
  keys: (value) => counted(value, "key"),
  memory: bytes,
  load: (value) => `${duration(value)} of CPU`,
};
